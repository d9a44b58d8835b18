"""Opening connections, with pauses between attempts at an address that can't be reached."""

from __future__ import annotations

from collections.abc import Container

from barnabas.client.backoff import backoff_ms
from barnabas.client.config import ClientConfig
from barnabas.client.connection import Connection
from barnabas.client.errors import CannotConnect, ClientError
from barnabas.ports import Ports


class Dialer:
    """Remembers which addresses could not be reached, how often, and until when each has its rest."""

    def __init__(self, ports: Ports, config: ClientConfig) -> None:
        self._ports = ports
        self._config = config
        self._refused: dict[tuple[str, int], tuple[int, int]] = {}
        self._last: dict[tuple[str, int], Connection] = {}

    def rests_until(self, address: tuple[str, int]) -> int:
        """Until when it rests, in monotonic ms, also when that is over; 0: it did not fail."""
        return self._refused.get(address, (0, 0))[1]

    def forget(self, known: Container[tuple[str, int]]) -> None:
        """Remember nothing of addresses that are not `known` any more."""
        for address in [each for each in self._refused if each not in known]:
            del self._refused[address]
        self._last = {address: each for address, each in self._last.items() if address in known}

    def failed(self, host: str, port: int) -> None:
        """It could not be reached, or did not answer."""
        config, failures = self._config, self._refused.get((host, port), (0, 0))[0]
        pause = backoff_ms(
            failures,
            config.reconnect_backoff_ms,
            config.reconnect_backoff_max_ms,
            self._ports.random.below,
        )
        until = self._ports.clock.monotonic_ms() + pause
        self._refused[host, port] = (failures + 1, until)

    async def open(self, host: str, port: int) -> Connection:
        """Connect when the address has had its rest. Raises `CannotConnect`."""
        config, clock = self._config, self._ports.clock
        failures, until = self._refused.get((host, port), (0, 0))
        if (left := until - clock.monotonic_ms()) > 0:
            await clock.sleep(left)
        setup_ms = first = config.socket_connection_setup_timeout_ms
        if failures:
            most = max(first, config.socket_connection_setup_timeout_max_ms)
            setup_ms = backoff_ms(failures, first, most, self._ports.random.below)
        try:
            connection = await Connection.open(self._ports, config, host, port, setup_ms)
            await self._check_login(connection)
        except CannotConnect:
            self.failed(host, port)
            raise
        self._last[host, port] = connection
        self._refused.pop((host, port), None)
        return connection

    async def _check_login(self, connection: Connection) -> None:
        """A listener that wants a login says nothing and closes: ask it, if the last connection ended so."""
        last = self._last.get((connection.host, connection.port))
        if last is not None and last.turned_away:
            try:
                await connection.check_no_login_needed()
            except BaseException as error:
                connection.close()
                if isinstance(error, ClientError) and not isinstance(error, CannotConnect):
                    raise CannotConnect(str(error)) from error
                raise
