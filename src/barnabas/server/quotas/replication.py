"""Replication throttles (KIP-73): a limit in bytes per second for replicas that are catching up."""

from collections.abc import Collection
from typing import Final
from weakref import WeakKeyDictionary

from barnabas.server.quotas.rate import Rate

UNLIMITED: Final = 2**63 - 1
#: How much unused time `MoveThrottle` makes up for. After a pause, a replica may have to wait this
#: long for a parked Fetch to return.
CREDIT_MS: Final = 500


class Throttle:
    """The rate of all throttled replicas of one broker, in one direction."""

    def __init__(self, samples: int, window_ms: int) -> None:
        self.limit = UNLIMITED
        #: The bytes recorded since the broker started.
        self.total = 0
        self._rate = Rate(samples, window_ms, simple=True)

    def record(self, nbytes: int, now_ms: int) -> None:
        """Count bytes that a throttled replica sent or received."""
        self.total += nbytes
        self._rate.add(nbytes, now_ms)

    def delay_ms(self, now_ms: int) -> int:
        """How long until the rate is back at the limit; 0 when it is not above it."""
        if self.limit >= UNLIMITED:
            return 0
        self._rate.add(0, now_ms)
        return self._rate.throttle_ms(self.limit, now_ms)


class Backlog:
    """How far one of the balancer's new replicas is behind. Only its gains are throttled.

    A limit on all its bytes would never let it catch up with a partition that is written faster.
    Here the total delay is bounded by the backlog at the start, whatever is written meanwhile.
    """

    def __init__(self) -> None:
        self._least_lag: int | None = None
        self._end = self._size = 0

    def gained(self, end: int, size: int, lag: int) -> int:
        """Take the log's end offset, bytes and lag in offsets, and return the bytes of its gain."""
        offsets, nbytes = end - self._end, max(0, size - self._size)
        gain = 0 if self._least_lag is None else max(0, self._least_lag - lag)
        self._least_lag = lag if self._least_lag is None else self._least_lag - gain
        self._end, self._size = end, size
        return nbytes * min(gain, offsets) // offsets if offsets > 0 else 0


class MoveThrottle:
    """Spaces out the fetches of a broker's `Backlog`s, which take turns.

    Unlike `Throttle` it has no window of many seconds, whose first burst would delay clients.
    """

    def __init__(self) -> None:
        self._rate = 0
        self._free_ms = 0.0
        self._turns: WeakKeyDictionary[Backlog, float] = WeakKeyDictionary()

    def delay_ms(self, backlog: Backlog, nbytes: int, rate: int, now_ms: int) -> int:
        """Charge `nbytes` at `rate` bytes a second, and return how long this replica must wait."""
        if rate != self._rate or not self._turns:
            self._rate, self._free_ms = rate, now_ms
            self._turns.clear()
        if nbytes:
            self._free_ms = max(self._free_ms, now_ms - CREDIT_MS) + 1000 * nbytes / rate
            self._turns[backlog] = self._free_ms
        return max(0, int(self._turns.get(backlog, now_ms) - now_ms))


def is_listed(replicas: Collection[str], partition: int, broker_id: int) -> bool:
    """Whether a `*.replication.throttled.replicas` list names a replica."""
    return "*" in replicas or f"{partition}:{broker_id}" in replicas
