"""`Slowness`: lengthens a node's timeouts for its peers while its own machine is slow.

A silent peer is either dead or slow, and a timeout cannot distinguish the two. But nodes that share
a busy machine are slow together. So a node that has recently been delayed itself adds extra time,
the *grace*, to its timeouts. Without such delays the timeouts are as configured. A refused
connection proves that a peer is dead, and is acted on without any grace.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from barnabas.ports import Clock, Timer

#: How long a delay keeps adding to the grace.
WINDOW_MS: Final = 10_000
#: The most that a timer is late on a healthy machine. Only lag beyond this counts as a delay.
USUAL_LAG_MS: Final = 50
#: The longest that a sync takes on a healthy disk. Only time beyond this counts as a delay.
USUAL_SYNC_MS: Final = 250
#: A delay adds this multiple of itself to the grace, because a busier peer is delayed for longer.
FACTOR: Final = 3
#: The most grace that one delay adds. One long pause says little about the next seconds.
MAX_SINGLE_MS: Final = 2_500
#: The most grace in total. It turns the short broker session of 2 s into Kafka's 9 s.
MAX_GRACE_MS: Final = 7_000


class Slowness:
    """Computes the grace from this node's delays in the last `WINDOW_MS`. Use it on the event loop."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        #: When each delay ended, and the grace that it adds.
        self._delays: deque[tuple[int, int]] = deque()

    def note(self, excess_ms: int) -> None:
        """Record that something has just taken `excess_ms` longer than on a healthy machine."""
        if excess_ms > 0:
            self._forget_old()
            self._delays.append((self._clock.monotonic_ms(), _grace_for(excess_ms)))

    @property
    def grace_ms(self) -> int:
        """The milliseconds to add to a timeout now."""
        if not self._delays:
            return 0
        self._forget_old()
        return min(sum(grace for _, grace in self._delays), MAX_GRACE_MS)

    def timeout(self, delay_ms: int, callback: Callable[[], None]) -> Timer:
        """Call `callback` after `delay_ms`, plus the grace that applies when that time is up."""
        return _Timeout(self._clock, self, delay_ms, callback)

    def _forget_old(self) -> None:
        horizon_ms = self._clock.monotonic_ms() - WINDOW_MS
        while self._delays and self._delays[0][0] < horizon_ms:
            self._delays.popleft()


def _grace_for(excess_ms: int) -> int:
    return min(FACTOR * max(excess_ms, 0), MAX_SINGLE_MS)


class _Timeout:
    """A timer that, when it expires, restarts itself for any grace that it has not yet waited.

    The grace counts from the time at which the timer actually fires. A process that wakes from a
    pause can therefore read its sockets before it declares a peer dead.
    """

    def __init__(
        self, clock: Clock, slowness: Slowness, delay_ms: int, callback: Callable[[], None]
    ) -> None:
        self._clock = clock
        self._slowness = slowness
        self._callback = callback
        self._granted_ms = 0
        self._start(delay_ms)

    def cancel(self) -> None:
        self._timer.cancel()

    def _start(self, delay_ms: int) -> None:
        self._due_ms = self._clock.monotonic_ms() + delay_ms
        self._timer = self._clock.call_later(delay_ms, self._expired)

    def _expired(self) -> None:
        # Count this timer's own lateness too, because its cause may not have been recorded yet.
        own_ms = _grace_for(self._clock.monotonic_ms() - self._due_ms - USUAL_LAG_MS)
        more_ms = max(self._slowness.grace_ms, own_ms) - self._granted_ms
        if more_ms > 0:
            self._granted_ms += more_ms
            self._start(more_ms)
        else:
            self._timer.cancel()  # a timer of asyncio that has fired still refers to this object
            self._callback()
