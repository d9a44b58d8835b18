"""Opens a connection to one node, logs in, and awaits responses. `channel.py` has its states."""

import asyncio
from collections.abc import Awaitable, Callable
from copy import copy
from functools import partial
from typing import Final, TypeVar, cast

from barnabas import __version__
from barnabas.client.channel import OVERDUE_MS, Callback, Channel
from barnabas.client.config import ClientConfig
from barnabas.client.errors import (
    AuthenticationFailed,
    CannotConnect,
    ClientError,
    ConnectionLost,
)
from barnabas.client.exchange import fallback_version
from barnabas.client.old_brokers import must_split, send_split
from barnabas.host.credentials.environment import current_security
from barnabas.ports import Ports, StreamProtocol
from barnabas.security.errors import LoginFailed, SecurityConfigError
from barnabas.security.settings import ClientSecurity
from barnabas.security.target import ADDRESS, file_of
from barnabas.wire.addresses import Address
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import MetadataResponse

Response = TypeVar("Response", bound=Message)
#: The fraction of a SASL session's lifetime after which the next request triggers a new login.
REAUTHENTICATE_AFTER: Final = 0.85
#: The timeout of a login request that is queued behind other requests. It is long because one of
#: those may be a JoinGroup, which can take minutes.
QUEUED_LOGIN_TIMEOUT_MS: Final = 600_000
#: How often a connection that is in use checks whether the program's file names another user.
FILE_CHECK_MS: Final = 1_000


def _pending() -> tuple[asyncio.Future[Message], Callback]:
    """Return a future, and the `Callback` that completes it."""
    future: asyncio.Future[Message] = asyncio.get_running_loop().create_future()

    def settle(message: Message | None, error: Exception | None) -> None:
        if future.done():
            return
        if error is not None:
            # Raising adds a traceback, whose frames refer to the connection. The connection keeps
            # its error, so raising that object would put it and its buffer in a cycle.
            future.set_exception(copy(error) if isinstance(error, ClientError) else error)
        elif message is not None:
            future.set_result(message)

    return future, settle


class Connection(Channel):
    """A `ports.StreamProtocol` that sends requests and returns responses. Create one with `open`.

    A request that times out closes the connection, because later ones would wait behind it. While
    the node throttles this client (KIP-219), new requests are held back here.
    """

    _setup: asyncio.Timeout | None = None
    """The time limit of `open`, while that runs."""
    _is_slow_to_open = False
    _security: ClientSecurity
    """The TLS settings and the login. They differ from the config's after its file has changed."""
    _session_ends_ms: int | None = None
    """When the connection must log in again, if its session expires."""
    _file_check_ms = 0
    _is_old = False
    closes_when_old = True
    """False if the connection's owner replaces it; see `has_old_login`."""

    @classmethod
    async def open(
        cls,
        ports: Ports,
        config: ClientConfig,
        host: str,
        port: int,
        setup_ms: int | None = None,
        created: Callable[[Connection], None] | None = None,
    ) -> Connection:
        """Connect, negotiate API versions and log in. Raises `CannotConnect`.

        The time limit is `setup_ms`, by default the connection setup timeout in `config`. `created`
        gets the connection before it has a socket.
        """
        self = cls(ports, config, host, port)
        self._security = current_security(config.security)
        if created is not None:
            created(self)
        setup_s = (
            config.socket_connection_setup_timeout_ms if setup_ms is None else setup_ms
        ) / 1000
        timer = ports.network.call_later(OVERDUE_MS, self._opening_is_overdue)
        try:
            async with asyncio.timeout(setup_s) as self._setup:
                protocol = await self._secured()
                await ports.network.connect(host, port, lambda: protocol)
                await self._negotiate()
                await self._log_in()
        except (LoginFailed, SecurityConfigError) as error:
            self.close()
            raise AuthenticationFailed(f"{host}:{port}: {error}{config.origin}") from None
        except AuthenticationFailed as error:
            raise AuthenticationFailed(f"{error}{config.origin}") from None
        except TimeoutError:
            why = self._error or f"{host}:{port} did not answer within {setup_s:g} s"
            self.close()
            raise CannotConnect(str(why)) from None
        except (OSError, ClientError, KafkaError, ValueError, OverflowError, RuntimeError) as error:
            # ValueError and OverflowError come from a host name or port that the resolver rejects.
            # RuntimeError comes from an interpreter that is shutting down.
            self.close()
            reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
            if not reason.startswith(f"{host}:{port}"):
                reason = f"{host}:{port}: {reason}"
            if config.security.tls and self._peer_closed and self.peer_certificate is None:
                reason += (
                    " during the TLS handshake; a port without TLS needs "
                    "security.protocol=PLAINTEXT or SASL_PLAINTEXT"
                )
            raise CannotConnect(reason) from error
        except BaseException:  # cancelled
            self.close()
            raise
        finally:
            timer.cancel()
            self._setup, self._is_slow_to_open = None, False
        return self

    def _opening_is_overdue(self) -> None:
        self._is_slow_to_open = True
        if self.on_overdue is not None:
            self.on_overdue()

    @property
    def overdue(self) -> bool:
        """Whether a response is overdue, or opening the connection takes as long."""
        return (self._is_slow_to_open and not self.closed) or super().overdue

    @property
    def address(self) -> Address:
        """The host and the port."""
        return self.host, self.port

    @property
    def outstanding_keys(self) -> list[int]:
        """The API keys of the requests that wait for their response."""
        return [call.kind.API_KEY for call in self._exchange.tokens()]

    def give_up(self, error: ClientError) -> None:
        """See `Channel`. It also ends `open`, if that is still running."""
        super().give_up(error)
        if self._setup is not None and not self._setup.expired():
            self._setup.reschedule(0)

    async def _secured(self) -> StreamProtocol:
        """Return the socket's protocol: this connection, wrapped in TLS if configured."""
        settings = self._security.tls
        if settings is None:
            return self
        from barnabas.host.credentials.keystores import client_context
        from barnabas.host.net.tls import TlsStream

        context = self._security.tls_context
        if context is None:
            context = await self._ports.executor.run(partial(client_context, settings))
        return TlsStream(self, context, self.host, partial(setattr, self, "peer_certificate"))

    async def _log_in(self) -> None:
        settings = self._security.sasl
        if settings is None:
            return
        from barnabas.client.sasl import Login

        lifetime_ms = await Login(self._ports, settings, self.host, self._ask).run()
        due_ms = self._clock.monotonic_ms() + int(lifetime_ms * REAUTHENTICATE_AFTER)
        self._session_ends_ms = due_ms if lifetime_ms > 0 else None
        self._plan_login()

    def _ask(self, request: Message, response: type[Message]) -> Awaitable[Message]:
        """Send a request ahead of those that wait for the login."""
        future, settle = _pending()
        timeout_ms = QUEUED_LOGIN_TIMEOUT_MS if self._exchange.outstanding else None
        self._send(request, response, settle, timeout_ms, None)
        return future

    def _plan_login(self) -> None:
        due_ms = self._session_ends_ms
        if file_of(self._config.security.source.get(ADDRESS)):
            due_ms = min(due_ms or self._file_check_ms, self._file_check_ms)
        self._reauthenticate_ms = due_ms

    def has_old_login(self) -> bool:
        """Whether the program's file names another user or mechanism by now.

        A connection cannot change those, and its user may soon lose its rights. A new password is
        simply kept for the next login.
        """
        if (now_ms := self._clock.monotonic_ms()) >= self._file_check_ms:
            self._file_check_ms = now_ms + FILE_CHECK_MS
            security = current_security(self._config.security)
            old, new = self._security.sasl, security.sasl
            self._is_old = bool(
                old and new and (old.username, old.mechanism) != (new.username, new.mechanism)
            )
            self._security = self._security if self._is_old else security
        return self._is_old

    async def _renew_login(self) -> None:
        """Close the connection if its login is old, and log in again if its session ends."""
        ends_ms = self._session_ends_ms
        if self.has_old_login() and self.closes_when_old:
            # Responses come in order, so every earlier request has its own before this one.
            await self._ask(MetadataRequest(topics=[]), MetadataResponse)
            self._fail(ConnectionLost(f"{self.host}:{self.port}: the client has a new login"))
        elif ends_ms is not None and ends_ms <= self._clock.monotonic_ms():
            await self._log_in()
        else:
            self._plan_login()

    def _start_login(self) -> asyncio.Task[None]:
        def ended(task: asyncio.Task[None]) -> None:
            if task.cancelled() and self._error is None:
                self._fail(ConnectionLost(f"{self.host}:{self.port}: the login was cancelled"))

        (task := asyncio.ensure_future(self._reauthenticate())).add_done_callback(ended)
        return task

    async def _reauthenticate(self) -> None:
        try:
            await self._renew_login()
        except (LoginFailed, OSError, ClientError, KafkaError, ValueError) as error:
            # Only close this connection. The next one logs in again, and reports the error if it
            # persists.
            self._fail(
                ConnectionLost(f"{self.host}:{self.port}: re-authentication failed: {error}")
            )
        waiting, self._awaiting_login = self._awaiting_login or [], None
        for send, callback in waiting:
            try:
                send()
            except KafkaError as error:
                callback(None, error)

    @property
    def closed_on_first_request(self) -> bool:
        """Whether the node closed the connection at the first request after ApiVersions.

        A listener that requires a login does this to a client that has not logged in.
        """
        return self._error is not None and self.responses == 1 and self._peer_closed

    async def check_no_login_needed(self) -> None:
        """Raise `AuthenticationFailed` if the listener requires SASL and the client has no login.

        It finds out with a SaslHandshake request, which may raise `ClientError`.
        """
        from barnabas.wire.messages.sasl_handshake_request import SaslHandshakeRequest
        from barnabas.wire.messages.sasl_handshake_response import SaslHandshakeResponse

        if self._config.security.sasl is not None or not self.supports(SaslHandshakeRequest):
            return
        answer = await self.request(SaslHandshakeRequest(""), SaslHandshakeResponse)
        if answer.error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM:
            self.close()
            protocol = "SASL_SSL" if self._config.security.tls else "SASL_PLAINTEXT"
            raise AuthenticationFailed(
                f"{self.host}:{self.port} needs a login: set security.protocol={protocol}, "
                f"sasl.mechanism to one of {answer.mechanisms[:10]}, and the credentials"
                f"{self._config.origin}"
            )

    async def _negotiate(self) -> None:
        version: int | None = ApiVersionsRequest.VERSIONS[1]
        request = ApiVersionsRequest(
            client_software_name="barnabas", client_software_version=__version__
        )
        while version is not None:
            response = await self.request(request, ApiVersionsResponse, version=version)
            tried, version = version, fallback_version(response)
            if version == tried:
                raise ConnectionLost("the node refuses every version of ApiVersions")
        if response.error_code != ErrorCode.NONE:
            raise ConnectionLost(f"the node answered ApiVersions with {response.error_code}")
        self._exchange.negotiated(response)
        self.features = {
            feature.name: feature.max_version_level for feature in response.finalized_features
        }

    async def request(
        self,
        request: Message,
        response: type[Response],
        *,
        timeout_ms: int | None = None,
        version: int | None = None,
    ) -> Response:
        """Send a request and return its response.

        Raises `RequestTimedOut`, `ConnectionLost` or `UnsupportedVersion`.
        """
        if self._error is None:
            used = self.version(type(request)) if version is None else version
            if must_split(request, used):
                send = partial(self.request, response=response, timeout_ms=timeout_ms, version=used)
                return cast(Response, await send_split(request, send))
        future, settle = _pending()
        self.send(request, response, settle, timeout_ms=timeout_ms, version=version)
        try:
            return cast(Response, await future)
        finally:
            del future, settle  # an error's traceback refers to this frame
