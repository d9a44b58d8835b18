"""The machine's clocks and the event loop's timers."""

import asyncio
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import BuiltinFunctionType
from typing import Final

from barnabas.ports import Timer

# Libraries such as freezegun freeze time in tests by replacing `time.monotonic_ns`. Timeouts must
# still expire, so this reads the clock through a function that they leave alone.
_monotonic_ns: Final[Callable[[], int]] = (
    partial(time.clock_gettime_ns, time.CLOCK_MONOTONIC)
    if hasattr(time, "clock_gettime_ns")
    # Windows has no `clock_gettime_ns`, and its performance counter is monotonic too.
    else partial(time.perf_counter_ns)
)


def monotonic_ms() -> int:
    """Monotonic milliseconds from an arbitrary start. For threads that have no event loop."""
    return _monotonic_ns() // 1_000_000


def wall_ms() -> int:
    """Milliseconds since the epoch, which may jump. For threads that have no event loop."""
    return time.time_ns() // 1_000_000


class _ThreadTimer:
    """A timer that waits in a thread, for use while a test has frozen the event loop's clock."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, delay_ms: int, callback: Callable[[], None]
    ) -> None:
        self._loop = loop
        self._callback: Callable[[], None] | None = callback
        self._timer = threading.Timer(delay_ms / 1000, self._due)
        self._timer.daemon = True
        self._timer.start()

    def _due(self) -> None:
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._run)

    def _run(self) -> None:
        if self._callback is not None:
            self._callback()

    def cancel(self) -> None:
        """Cancel the callback, even if it is already queued on the event loop."""
        self._callback = None
        self._timer.cancel()


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


class HostClock:
    """The `ports.Clock` that uses the operating system's clocks and one event loop's timers.

    uvloop rounds timers to milliseconds and counts from the start of the current loop iteration.
    Measured by `monotonic_ms`, a callback may therefore run up to one iteration early. A callback
    must check its deadline, and not assume that it has passed.
    """

    __slots__ = ("_freezable", "_loop", "monotonic_ns", "wall_ns")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        # Uvloop reads the clock in C, where a test can't freeze it.
        self._freezable = isinstance(loop, asyncio.BaseEventLoop)
        self.monotonic_ns = _monotonic_ns
        self.wall_ns = time.time_ns

    def wall_ms(self) -> int:
        """Milliseconds since the epoch; may jump."""
        return time.time_ns() // 1_000_000

    def monotonic_ms(self) -> int:
        """Milliseconds from an arbitrary start; never goes back."""
        return _monotonic_ns() // 1_000_000

    def _frozen(self) -> bool:
        """Whether a test has replaced `time.monotonic`, which asyncio's timers depend on."""
        return self._freezable and type(time.monotonic) is not BuiltinFunctionType

    def call_later(self, delay_ms: int, callback: Callable[[], None]) -> Timer:
        """Run `callback` on the event loop after `delay_ms`."""
        if self._frozen():
            return _ThreadTimer(self._loop, delay_ms, callback)
        return self._loop.call_later(delay_ms / 1000, callback)

    async def sleep(self, delay_ms: int) -> None:
        """Return after `delay_ms`."""
        if delay_ms <= 0 or not self._frozen():
            await asyncio.sleep(delay_ms / 1000)
            return
        future: asyncio.Future[None] = self._loop.create_future()
        timer = _ThreadTimer(self._loop, delay_ms, partial(_wake, future))
        try:
            await future
        finally:
            timer.cancel()
