"""Opens connections, with a backoff between attempts at an address that can't be reached."""

from collections.abc import Callable, Container
from copy import copy
from functools import partial
from typing import Final, TypeAlias

from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.client.errors import AuthenticationFailed, CannotConnect, ClientError
from barnabas.host.credentials.environment import followed
from barnabas.ports import Ports
from barnabas.telemetry import get_logger
from barnabas.wire.backoff import backoff_ms

#: How long logins must be refused before that is reported. A shorter failure may be caused by a key
#: rotation, or by a node that is starting.
LOGIN_GRACE_MS: Final = 5_000

Watch: TypeAlias = Callable[[Connection], None]
"""Called with a new connection before it has a socket."""

_log = get_logger("barnabas.client")


class Dialer:
    """Opens connections, and tracks each address's failures, backoff and refused logins."""

    def __init__(self, ports: Ports, config: ClientConfig) -> None:
        self._ports = ports
        self._config = config
        self._file = followed(config.security.source)
        """Held while the client is open; see `ClientFile`."""
        self.refusal: tuple[AuthenticationFailed | None, int] = None, 0
        """The last refused login unless another has worked since, and until when it counts."""
        self.opened = 0
        self._connections: list[Connection] = []
        self._closed = False
        self._refused: dict[tuple[str, int], tuple[int, int]] = {}
        self._last: dict[tuple[str, int], Connection] = {}
        self._login_refused_ms: dict[tuple[str, int], int] = {}
        """For each address that refuses logins, the time of the first refusal."""
        self._login_errors: dict[tuple[str, int], AuthenticationFailed] = {}
        self.on_login_error: Callable[[AuthenticationFailed], None] = lambda _: None
        """Called at each refused login, once the refusals have lasted for `LOGIN_GRACE_MS`."""

    @property
    def login_error(self) -> AuthenticationFailed | None:
        """The error if a node has refused logins for at least `LOGIN_GRACE_MS`, otherwise None."""
        # Copy the values first, because other threads read this property too.
        return next(iter(tuple(self._login_errors.values())), None)

    def rests_until(self, address: tuple[str, int]) -> int:
        """Return when the address's backoff ends or ended, in monotonic ms; 0 if it has not failed."""
        return self._refused.get(address, (0, 0))[1]

    def forget(self, known: Container[tuple[str, int]]) -> None:
        """Drop the state of all addresses that are not in `known`."""
        for address in [each for each in self._refused if each not in known]:
            del self._refused[address]
            self._login_over(address)
        self._last = {address: each for address, each in self._last.items() if address in known}

    def failed(self, host: str, port: int) -> None:
        """Record that an address could not be reached or did not respond, and start its backoff."""
        config, failures = self._config, self._refused.get((host, port), (0, 0))[0]
        pause = backoff_ms(
            failures,
            config.reconnect_backoff_ms,
            config.reconnect_backoff_max_ms,
            self._ports.random.below,
        )
        until = self._ports.clock.monotonic_ms() + pause
        self._refused[host, port] = (failures + 1, until)

    def close(self) -> None:
        """Close every connection, whoever holds it and even if it is still opening. Open no more."""
        self._closed, self._file = True, None
        for connection in self._connections:
            connection.close()

    def _created(self, watch: Watch | None, connection: Connection) -> None:
        if self._closed:
            raise CannotConnect("the client is closed")
        self._connections = [*(each for each in self._connections if not each.closed), connection]
        if watch is not None:
            watch(connection)

    async def open_now(
        self, host: str, port: int, setup_ms: int | None = None, watch: Watch | None = None
    ) -> Connection:
        """Connect without a backoff. Raises `CannotConnect`."""
        created = partial(self._created, watch)
        return await Connection.open(self._ports, self._config, host, port, setup_ms, created)

    async def open(self, host: str, port: int, watch: Watch) -> Connection:
        """Wait until the address's backoff has ended, then connect. Raises `CannotConnect`."""
        config, clock = self._config, self._ports.clock
        failures, until = self._refused.get((host, port), (0, 0))
        if (left := until - clock.monotonic_ms()) > 0:
            await clock.sleep(left)
        setup_ms = first = config.socket_connection_setup_timeout_ms
        if failures:
            most = max(first, config.socket_connection_setup_timeout_max_ms)
            setup_ms = backoff_ms(failures, first, most, self._ports.random.below)
        try:
            connection = await self.open_now(host, port, setup_ms, watch)
            await self._check_login(connection)
        except CannotConnect as error:
            self.failed(host, port)
            if isinstance(error, AuthenticationFailed):
                self._login_refused((host, port), error)
            else:
                self._login_over((host, port))
            raise
        self._login_over((host, port))
        self._last[host, port], self.refusal = connection, (None, 0)
        self.opened += 1
        self._refused.pop((host, port), None)
        return connection

    def _login_refused(self, address: tuple[str, int], error: AuthenticationFailed) -> None:
        self.refusal = copy(error), self.rests_until(address) + LOGIN_GRACE_MS
        now_ms = self._ports.clock.monotonic_ms()
        if now_ms - self._login_refused_ms.setdefault(address, now_ms) < LOGIN_GRACE_MS:
            return
        if not self._login_errors:
            _log.error("The login no longer works, and is tried again: %s", error)
        self._login_errors[address] = error
        self.on_login_error(error)

    def _login_over(self, address: tuple[str, int]) -> None:
        self._login_refused_ms.pop(address, None)
        self._login_errors.pop(address, None)

    async def _check_login(self, connection: Connection) -> None:
        """Check whether the listener requires a login that the client is not configured for.

        The check runs only if the node closed the previous connection at its first request.
        """
        last = self._last.get((connection.host, connection.port))
        if last is not None and last.closed_on_first_request:
            try:
                await connection.check_no_login_needed()
            except BaseException as error:
                connection.close()
                if isinstance(error, ClientError) and not isinstance(error, CannotConnect):
                    raise CannotConnect(str(error)) from error
                raise
