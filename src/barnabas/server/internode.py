"""Outgoing connections from one node to another: Raft, the controller channel, replica fetchers."""

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, Final, TypeVar

from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.client.errors import AuthenticationFailed, CannotConnect, ConnectionLost
from barnabas.client.link_failures import LinkFailures
from barnabas.client.node_status import Trouble
from barnabas.client.retry_log import RetryLog
from barnabas.ports import Ports, Transport
from barnabas.records.batch import MAX_INT32
from barnabas.security.errors import SecurityConfigError
from barnabas.server.config.listener_security import node_security
from barnabas.wire.backoff import backoff_ms
from barnabas.wire.message import Message

if TYPE_CHECKING:
    from ssl import SSLContext

    from barnabas.security.settings import TlsSettings
    from barnabas.server.config.broker import BrokerConfig

Response = TypeVar("Response", bound=Message)

#: The first and the longest reconnect backoff. They are shorter than a client's, because a node
#: that has come back must be noticed in a fraction of the failover time.
RECONNECT_MS: Final = 20
RECONNECT_MAX_MS: Final = 250
#: The longest backoff after a refused login. It is long because the other node logs each refusal.
REFUSED_LOGIN_MAX_MS: Final = 5_000
PROBE_INTERVAL_MS: Final = 25
PROBE_TIMEOUT_S: Final = 1.0


class Refused(CannotConnect):
    """The host is up, but nothing listens on the port."""


class Connector:
    """Opens every connection that a node makes to other nodes."""

    def __init__(self, ports: Ports, config: BrokerConfig) -> None:
        self.ports = ports
        #: Replaced when the node's configuration changes. The change applies to new connections.
        self.config = config
        self.failures = LinkFailures(ports.clock)
        #: The TLS contexts for key and trust stores that a listener has validated. They are used
        #: instead of the stores' files, which may since have been replaced with invalid ones.
        self.accepted: dict[TlsSettings, SSLContext] = {}
        self._retry_log = RetryLog()

    def peer(self, listener: str, host: str, port: int, *, purpose: str) -> Peer:
        """A connection to a listener of another node, opened at its first use.

        The client id is `broker-<node id>-<purpose>`, which identifies inter-node traffic.
        """
        return Peer(self, listener, host, port, purpose)

    async def open(self, listener: str, host: str, port: int, purpose: str) -> Connection:
        """Connect and agree on versions. Raises `CannotConnect`, or its subclass `Refused`."""
        address = f"{host}:{port}"
        try:
            settings = self._client_config(listener, purpose)
            connection = await Connection.open(self.ports, settings, host, port)
        except (AuthenticationFailed, SecurityConfigError) as error:
            self.failures.failed(Trouble.LOGIN_FAILS, address, f"listener {listener}: {error}")
            self._retry_log.failed(f"The login to listener {listener} of {host}:{port}", error)
            raise CannotConnect(str(error)) from error
        except CannotConnect as error:
            self.failures.failed(Trouble.CANNOT_CONNECT, address, str(error))
            if isinstance(error.__cause__, ConnectionRefusedError):
                raise Refused(str(error)) from error
            raise
        self.failures.worked(address)
        # A follower needs every batch, however long the link takes to carry it.
        connection.patient = True
        return connection

    def _client_config(self, listener: str, purpose: str) -> ClientConfig:
        config = self.config
        security = node_security(config, listener)
        if security.tls in self.accepted:
            security = replace(security, tls_context=self.accepted[security.tls])
        # Responses have no size limit. A leader may send any batch that it has accepted, and its
        # limits can differ from this node's.
        client_id = f"broker-{config.node_id}-{purpose}"
        return ClientConfig(client_id=client_id, security=security, max_response_bytes=MAX_INT32)

    async def probe(self, host: str, port: int) -> bool | None:
        """True if the port accepts a connection, False if it refuses, None on any other error."""
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                await self.ports.network.connect(host, port, _HangUp)
        except ConnectionRefusedError:
            return False
        except OSError, ValueError, OverflowError:
            return None
        return True

    async def refuses(self, host: str, port: int, within_ms: int = 200) -> bool:
        """Whether the port refuses a connection within `within_ms`, which shows that its process is
        gone.

        The probe is repeated, because the port of a process that was just killed may accept
        connections a little longer.
        """
        clock = self.ports.clock
        until_ms = clock.monotonic_ms() + within_ms
        while await self.probe(host, port) is not False:
            if clock.monotonic_ms() >= until_ms:
                return False
            await clock.sleep(PROBE_INTERVAL_MS)
        return True


class Peer:
    """One connection to a listener of another node. It reconnects with backoff after it is lost.

    Responses arrive in the order of the requests, so a request that may wait for long needs a
    separate `Peer`.
    """

    def __init__(
        self, connector: Connector, listener: str, host: str, port: int, purpose: str
    ) -> None:
        self.listener = listener
        self.address = (host, port)
        self._connector = connector
        self._purpose = purpose
        self._connection: Connection | None = None
        self._connecting = asyncio.Lock()
        self._failures = 0
        self._not_before_ms = 0
        self._closed = False

    async def connect(self) -> Connection:
        """Return the open connection, or make one attempt to open it. Raises `ClientError`."""
        async with self._connecting:
            if not self._closed and (self._connection is None or self._connection.closed):
                self._connection = await self._open()
            if self._closed or self._connection is None:
                self.close()
                raise ConnectionLost("the connection was closed")
            return self._connection

    async def _open(self) -> Connection:
        ports = self._connector.ports
        if (left_ms := self._not_before_ms - ports.clock.monotonic_ms()) > 0:
            await ports.clock.sleep(left_ms)
        try:
            connection = await self._connector.open(self.listener, *self.address, self._purpose)
        except CannotConnect as error:
            refused = isinstance(error.__cause__, AuthenticationFailed)
            most_ms = REFUSED_LOGIN_MAX_MS if refused else RECONNECT_MAX_MS
            pause = backoff_ms(self._failures, RECONNECT_MS, most_ms, ports.random.below)
            self._failures += 1
            self._not_before_ms = ports.clock.monotonic_ms() + pause
            raise
        self._failures = 0
        return connection

    async def request(
        self,
        request: Message,
        response: type[Response],
        *,
        timeout_ms: int | None = None,
        version: int | None = None,
    ) -> Response:
        """Send a request without retries, and return its response. `timeout_ms` excludes
        connecting.

        Raises `ClientError` (`CannotConnect`, `ConnectionLost`, `RequestTimedOut`) and
        `UnsupportedVersion`.
        """
        connection = self._connection
        if connection is None or connection.closed:
            connection = await self.connect()
        return await connection.request(request, response, timeout_ms=timeout_ms, version=version)

    def close(self) -> None:
        """Close the connection permanently. Requests in flight fail."""
        self._closed = True
        if self._connection is not None:
            self._connection.close()


class _HangUp:
    """A `ports.StreamProtocol` that closes its connection at once."""

    def connection_made(self, transport: Transport) -> None:
        transport.close()

    def get_buffer(self, sizehint: int) -> memoryview:
        del sizehint
        return memoryview(bytearray(64))

    def buffer_updated(self, nbytes: int) -> None:
        del nbytes

    def eof_received(self) -> None:
        return

    def connection_lost(self, error: BaseException | None) -> None:
        del error

    def pause_writing(self) -> None:
        return

    def resume_writing(self) -> None:
        return
