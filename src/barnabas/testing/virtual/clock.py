"""A virtual time that several event loops share.

The time normally runs at the speed of the machine's clock. To make it jump, `Advance` *holds*
(stops) it, moves it forward, and releases it. Each event loop has a `LoopClock` with its own
timers.
"""

import asyncio
import time
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count
from threading import Lock

MS_NS = 1_000_000
IDLE_ITERATIONS = 16
"""How many iterations an event loop must run without activity before it counts as idle.

Activity is whatever `LoopClock.changes` counts. Tasks that only wake each other cause none, but
such a chain is shorter than this.
"""
MAX_CANCELLED_TIMERS = 64
"""A clock purges cancelled timers once it has more than this many, and they are the majority."""


class VirtualTime:
    """The time that all `LoopClock`s show.

    While it is held, it stands still and no timer fires by itself.
    """

    def __init__(self) -> None:
        self.lock = Lock()
        """Guards the timers of all clocks, because their event loops run in different threads."""
        self._epoch_ns = time.time_ns() - time.monotonic_ns()
        self._ahead_ns = 0
        self._held_ns: int | None = None
        self._clocks: list[LoopClock] = []

    def now_ns(self) -> int:
        """Monotonic nanoseconds."""
        held = self._held_ns
        return time.monotonic_ns() + self._ahead_ns if held is None else held

    def wall_ns(self) -> int:
        """Nanoseconds since 1970."""
        return self.now_ns() + self._epoch_ns

    @property
    def held(self) -> bool:
        """Whether the time is stopped."""
        return self._held_ns is not None

    def hold(self) -> None:
        """Stop the time."""
        self._held_ns = self.now_ns()

    def move(self, to_ns: int) -> None:
        """Move the time forward to `to_ns`. The time must be held."""
        assert self._held_ns is not None
        self._held_ns = max(self._held_ns, to_ns)

    def release(self) -> None:
        """Let the time run again."""
        assert self._held_ns is not None
        self._ahead_ns = self._held_ns - time.monotonic_ns()
        self._held_ns = None
        for clock in self.clocks():
            clock.from_outside(clock.rearm)

    def clock_of(self, loop: asyncio.AbstractEventLoop) -> LoopClock:
        """Return the clock of an event loop, creating it at the first call."""
        with self.lock:
            for clock in self._clocks:
                if clock.loop is loop:
                    return clock
            clock = LoopClock(self, loop)
            self._clocks.append(clock)
            return clock

    def clocks(self) -> list[LoopClock]:
        """Return the clocks whose event loops are not closed."""
        with self.lock:
            self._clocks = [each for each in self._clocks if not each.loop.is_closed()]
            return list(self._clocks)


def _end(sleep: asyncio.Future[None]) -> None:
    if not sleep.done():
        sleep.set_result(None)


class VirtualTimer:
    """The `ports.Timer` of a callback that is scheduled on a `LoopClock`."""

    __slots__ = ("_callback", "_clock", "context")

    def __init__(self, clock: LoopClock, callback: Callable[[], None]) -> None:
        self._clock = clock
        self._callback: Callable[[], None] | None = callback
        self.context = copy_context()

    @property
    def cancelled(self) -> bool:
        """Whether the timer was cancelled or has already run."""
        return self._callback is None

    def cancel(self) -> None:
        """Cancel the timer, unless it has already run."""
        if self._callback is not None:
            self._callback = None
            self._clock.cancelled()

    def run(self) -> None:
        """Run the callback."""
        callback, self._callback = self._callback, None
        if callback is not None:
            callback()


class LoopClock:
    """The `ports.Clock` of one event loop. It shows the shared time, and keeps that loop's timers."""

    def __init__(self, shared: VirtualTime, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.changes = 0
        """Counts this event loop's socket events, executor jobs, and timers set or fired."""
        self.monotonic_ns = shared.now_ns
        self.wall_ns = shared.wall_ns
        self._time = shared
        self._numbers = count()
        self._heap: list[tuple[int, int, VirtualTimer]] = []
        self._cancelled = 0
        self._handle: asyncio.TimerHandle | None = None
        self._armed_ns = 0

    # -- ports.Clock --

    def wall_ms(self) -> int:
        """Milliseconds since the epoch."""
        return self._time.wall_ns() // MS_NS

    def monotonic_ms(self) -> int:
        """Milliseconds from an arbitrary start; never goes back."""
        return self._time.now_ns() // MS_NS

    def call_later(
        self, delay_ms: int, callback: Callable[[], None]
    ) -> VirtualTimer | asyncio.Handle:
        """Run `callback` on the event loop after `delay_ms`, or once the time jumps past that."""
        self.changes += 1
        if delay_ms <= 0:
            return self.loop.call_soon(callback)
        timer = VirtualTimer(self, callback)
        at_ns = self._time.now_ns() + int(delay_ms * MS_NS)
        with self._time.lock:
            heappush(self._heap, (at_ns, next(self._numbers), timer))
        self.arm()
        return timer

    async def sleep(self, delay_ms: int) -> None:
        """Return after `delay_ms`."""
        over: asyncio.Future[None] = self.loop.create_future()
        timer = self.call_later(delay_ms, partial(_end, over))
        try:
            await over
        finally:
            timer.cancel()

    # -- timers --

    def next_ns(self) -> int | None:
        """Return the time at which the next timer is due, if any. Any thread may call this."""
        with self._time.lock:
            heap = self._heap
            while heap and heap[0][2].cancelled:
                heappop(heap)
                self._cancelled -= 1
            return heap[0][0] if heap else None

    def fire(self) -> None:
        """Run all timers that are due, the earliest first."""
        now_ns = self._time.now_ns()
        while True:
            at_ns = self.next_ns()
            if at_ns is None or at_ns > now_ns:
                break
            with self._time.lock:
                timer = heappop(self._heap)[2]
            self.changes += 1
            self.loop.call_soon(timer.run, context=timer.context)
        self.arm()

    def cancelled(self) -> None:
        """Count a cancelled timer, and purge the cancelled ones if there are many."""
        self._cancelled += 1
        if self._cancelled > MAX_CANCELLED_TIMERS and self._cancelled * 2 > len(self._heap):
            with self._time.lock:
                self._heap = [each for each in self._heap if not each[2].cancelled]
                heapify(self._heap)
                self._cancelled = 0

    def arm(self) -> None:
        """Schedule a real wake-up of the event loop for the next timer, unless the time is held."""
        at_ns = self.next_ns()
        if at_ns is None or self._time.held:
            return
        if self._handle is not None:
            if self._armed_ns <= at_ns:
                return
            self._handle.cancel()
        wait_ms = max(0, -((self._time.now_ns() - at_ns) // MS_NS))
        self._armed_ns = at_ns
        self._handle = self.loop.call_later(wait_ms / 1000, self._due)

    def rearm(self) -> None:
        """Schedule the wake-up again after a jump, because the next timer may now be due sooner."""
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None
        self.arm()

    def _due(self) -> None:
        self._handle = None
        if not self._time.held:  # while it is held, `Advance` fires the timers
            self.fire()

    # -- from other threads --

    def from_outside(self, callback: Callable[[], object]) -> bool:
        """Schedule `callback` on the event loop from any thread. Return False if it is closed."""
        try:
            self.loop.call_soon_threadsafe(callback)
        except RuntimeError:
            return False
        return True

    def when_at_rest(self, callback: Callable[[int], object]) -> bool:
        """Call `callback(changes)` on the event loop after `IDLE_ITERATIONS` iterations without activity.

        Returns False if the event loop is closed.
        """
        return self.from_outside(lambda: self._turn(IDLE_ITERATIONS, self.changes, callback))

    def _turn(self, left: int, seen: int, callback: Callable[[int], object]) -> None:
        if self.changes != seen:
            left, seen = IDLE_ITERATIONS, self.changes
        if left:
            self.loop.call_soon(self._turn, left - 1, seen, callback)
        else:
            callback(seen)
