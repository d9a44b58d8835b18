"""The timers of a coordinator's shards.

A *shard* is the coordinator's state machine for one partition of its internal topic.

Most timers are members' session timers. There are many of them, and they are postponed far more
often than they fire, so postponing is made cheap.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from itertools import islice
from typing import TYPE_CHECKING, Final, TypeAlias

from barnabas.ports import Clock, Timer

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import TimerKey

Name: TypeAlias = "tuple[int, TimerKey]"
"""Identifies a timer: (partition of the coordinator's topic, the shard's timer key)."""

#: The most timers that fire in one iteration of the event loop. The rest wait for the next.
FIRED_AT_ONCE: Final = 200
#: The most timers that are examined in one iteration of the event loop, which takes about 2 ms.
#: Most turn out to have been postponed.
EXAMINED_AT_ONCE: Final = 2_000
#: A distant deadline's bucket is rounded down to a multiple of this, so that many timers share one
#: heap entry.
COARSE_MS: Final = 1_024


class Timers:
    """The timers of all shards of a coordinator, kept in one heap and run by one clock callback.

    Each timer is in a *bucket*, which is a time at or before its deadline. Postponing a timer is
    one dictionary write: the timer moves to a later bucket only when the time of its current bucket
    comes. A cancelled timer is removed immediately, because a session's bucket may be half an hour
    away.

    `fire(partition, key)` is called on the event loop, after the timer is removed.
    """

    def __init__(self, clock: Clock, fire: Callable[[int, TimerKey], None]) -> None:
        self._clock = clock
        self._fire = fire
        self._deadlines: dict[Name, int] = {}
        self._buckets: dict[Name, int] = {}
        """Timer -> the time of its bucket."""
        self._names: dict[int, dict[Name, None]] = {}
        """The time of a bucket -> the timers in it."""
        self._times: list[int] = []
        """A heap of the buckets' times, which are the keys of `_names`."""
        self._wake: Timer | None = None
        self._wake_at = 0

    def __len__(self) -> int:
        return len(self._deadlines)

    def set(self, name: Name, at_ms: int) -> None:
        """Set the timer `name` to fire at this monotonic time, replacing its previous deadline."""
        self._deadlines[name] = at_ms
        place = self._buckets.get(name)
        if place is None or at_ms < place:
            self._remove(name)
            self._put(name, at_ms)
            self._arm()

    def cancel(self, name: Name) -> None:
        """Cancel a timer. Does nothing if it is not set."""
        if self._deadlines.pop(name, None) is not None:
            self._remove(name)

    def drop(self, partition: int) -> None:
        """Cancel all timers of a shard."""
        for name in [name for name in self._deadlines if name[0] == partition]:
            self.cancel(name)
        self._names = {at: names for at, names in self._names.items() if names}
        self._times = list(self._names)
        heapify(self._times)

    def close(self) -> None:
        """Cancel all timers of all shards."""
        if self._wake is not None:
            self._wake.cancel()
            self._wake = None
        self._deadlines.clear()
        self._buckets.clear()
        self._names.clear()
        self._times.clear()

    def _put(self, name: Name, deadline: int) -> None:
        at = deadline
        if at - self._clock.monotonic_ms() > 2 * COARSE_MS:
            at -= at % COARSE_MS
        self._buckets[name] = at
        if at not in self._names:
            self._names[at] = {}
            heappush(self._times, at)
        self._names[at][name] = None

    def _remove(self, name: Name) -> None:
        at = self._buckets.pop(name, None)
        if at is not None:
            del self._names[at][name]

    def _arm(self) -> None:
        if not self._times:
            return
        at = self._times[0]
        if self._wake is not None:
            if self._wake_at <= at:
                return
            self._wake.cancel()
        self._wake_at = at
        delay = max(0, at - self._clock.monotonic_ms())
        self._wake = self._clock.call_later(delay, self._run)

    def _run(self) -> None:
        self._wake = None
        now = self._clock.monotonic_ms()
        for name in self._due(now):
            # A timer that fired earlier in this loop may have cancelled or postponed this one.
            deadline = self._deadlines.get(name)
            if deadline is not None and deadline <= now:
                self.cancel(name)
                self._fire(*name)
        self._arm()

    def _due(self, now: int) -> list[Name]:
        """Take the due timers out of their buckets and return them. Postponed ones get new buckets."""
        due: list[Name] = []
        looks = EXAMINED_AT_ONCE
        while looks and len(due) < FIRED_AT_ONCE and self._times and self._times[0] <= now:
            names = self._names[self._times[0]]
            if not names:
                del self._names[heappop(self._times)]
                continue
            for name in list(islice(names, min(looks, FIRED_AT_ONCE - len(due)))):
                looks -= 1
                self._remove(name)
                deadline = self._deadlines[name]
                if deadline <= now:
                    due.append(name)
                else:
                    self._put(name, deadline)
        return due
