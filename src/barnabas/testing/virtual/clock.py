"""A time shared by several event loops. It runs like the machine's, and jumps on request."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count
from threading import Lock

MS_NS = 1_000_000
TURNS = 16
"""Turns of a loop in which nothing came, went or was timed: then what began there is done.

A chain of tasks that wake each other without any of these is shorter.
"""
FORGET = 64
"""Cancelled timers that a clock keeps before it looks whether most of them are."""


class VirtualTime:
    """What the clocks show. While it is held it stands still and no timer runs by itself."""

    def __init__(self) -> None:
        self.lock = Lock()
        """Over the timers of all clocks: their loops have threads of their own."""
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
        """Show a later time; only while it is held."""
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
        """The clock of a loop, the same each time."""
        with self.lock:
            for clock in self._clocks:
                if clock.loop is loop:
                    return clock
            clock = LoopClock(self, loop)
            self._clocks.append(clock)
            return clock

    def clocks(self) -> list[LoopClock]:
        """Those whose loops are not closed."""
        with self.lock:
            self._clocks = [each for each in self._clocks if not each.loop.is_closed()]
            return list(self._clocks)


def _end(sleep: asyncio.Future[None]) -> None:
    if not sleep.done():
        sleep.set_result(None)


class VirtualTimer:
    """`ports.Timer`."""

    __slots__ = ("_callback", "_clock", "context")

    def __init__(self, clock: LoopClock, callback: Callable[[], None]) -> None:
        self._clock = clock
        self._callback: Callable[[], None] | None = callback
        self.context = copy_context()

    @property
    def cancelled(self) -> bool:
        """Whether there is nothing left to do."""
        return self._callback is None

    def cancel(self) -> None:
        """Forget the call; harmless when it already ran."""
        if self._callback is not None:
            self._callback = None
            self._clock.cancelled()

    def run(self) -> None:
        """Run the callback."""
        callback, self._callback = self._callback, None
        if callback is not None:
            callback()


class LoopClock:
    """`ports.Clock` of one loop."""

    def __init__(self, shared: VirtualTime, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.changes = 0
        """Counts what came, went or was timed on this loop."""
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
        """Run `callback` on the event loop after `delay_ms`, or when the time is moved past that."""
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
        """When the next timer is due. From any thread."""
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
        """A timer of this clock was cancelled."""
        self._cancelled += 1
        if self._cancelled > FORGET and self._cancelled * 2 > len(self._heap):
            with self._time.lock:
                self._heap = [each for each in self._heap if not each[2].cancelled]
                heapify(self._heap)
                self._cancelled = 0

    def arm(self) -> None:
        """See that the loop wakes when the next timer is due, if time runs."""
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
        """The time was moved: what the loop waits for may be due earlier."""
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None
        self.arm()

    def _due(self) -> None:
        self._handle = None
        if not self._time.held:  # else the holder fires the timers
            self.fire()

    # -- from other threads --

    def from_outside(self, callback: Callable[[], object]) -> bool:
        """Call `callback` on the loop; False when it is closed."""
        try:
            self.loop.call_soon_threadsafe(callback)
        except RuntimeError:
            return False
        return True

    def when_at_rest(self, callback: Callable[[int], object]) -> bool:
        """Call `callback`, on the loop, with `changes` when nothing was done there for `TURNS`
        turns; False when it is closed.
        """
        return self.from_outside(lambda: self._turn(TURNS, self.changes, callback))

    def _turn(self, left: int, seen: int, callback: Callable[[int], object]) -> None:
        if self.changes != seen:
            left, seen = TURNS, self.changes
        if left:
            self.loop.call_soon(self._turn, left - 1, seen, callback)
        else:
            callback(seen)
