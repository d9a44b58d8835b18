"""Delays the large requests of client addresses that have blocked the event loop.

Some steps of a request cannot be split into time slices. The processor time that such a step takes
beyond 2 ms is charged to the client's address. An address may use 1 % of the event loop's time in
this way, with bursts of up to 0.1 s. Connections between nodes are never charged or delayed.
"""

from typing import TYPE_CHECKING, Final

from barnabas.server.scheduling.scheduler import CLIENT

if TYPE_CHECKING:
    from barnabas.ports import Clock
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.scheduling.meter import Longest

FREE_STEP_NS: Final = 2_000_000
#: An address may use one part in this many of the event loop's time.
SHARE: Final = 100
BURST_NS: Final = 100_000_000
MAX_DELAY_NS: Final = 5_000_000_000
MAX_ADDRESSES: Final = 1_000


class CpuThrottle:
    """A leaky bucket of processor time for each client address."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        #: For each address, the nanoseconds that it owes and when that was computed. The least
        #: recently charged address comes first.
        self._used: dict[str, tuple[int, int]] = {}

    def charge_longest(self, connection: Connection, longest: Longest) -> None:
        """Charge for the longest step that a request has taken so far."""
        longest.end()
        longest.begin()
        if longest.longest_ns > FREE_STEP_NS:
            self.charge(connection, longest.longest_ns - FREE_STEP_NS)

    def charge(self, connection: Connection, ns: int) -> None:
        """Charge a client's address for `ns` nanoseconds in which other clients had to wait."""
        if connection.traffic_class != CLIENT:
            return
        address = connection.peer[0]
        used_ns = self._owed(address) + ns
        self._used.pop(address, None)
        self._used[address] = (used_ns, self._clock.monotonic_ns())
        if len(self._used) > MAX_ADDRESSES:
            del self._used[next(iter(self._used))]

    async def wait(self, connection: Connection) -> None:
        """Wait until a large request of the connection may begin."""
        over_ns = self._owed(connection.peer[0]) - BURST_NS
        if over_ns > 0 and connection.traffic_class == CLIENT:
            await self._clock.sleep(min(over_ns * SHARE, MAX_DELAY_NS) // 1_000_000)

    def _owed(self, address: str) -> int:
        used_ns, since_ns = self._used.get(address, (0, 0))
        return max(0, used_ns - (self._clock.monotonic_ns() - since_ns) // SHARE)
