"""`Signal`: wakes the tasks that wait for a change."""

import asyncio
from collections.abc import Callable

from barnabas.ports import Clock


class Signal:
    """An event that can be waited for with a time-out on the node's clock."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waiters: dict[asyncio.Event, None] = {}

    def fire(self) -> None:
        """Wake the tasks that are waiting now. A task that starts waiting later is not woken."""
        for waiter in self._waiters:
            waiter.set()

    async def wait(self, timeout_ms: int | None = None) -> None:
        """Return at the next `fire`, or after `timeout_ms`."""
        waiter = asyncio.Event()
        self._waiters[waiter] = None
        timer = None if timeout_ms is None else self._clock.call_later(timeout_ms, waiter.set)
        try:
            await waiter.wait()
        finally:
            del self._waiters[waiter]
            if timer is not None:
                timer.cancel()

    async def until(self, holds: Callable[[], bool], timeout_ms: int) -> bool:
        """Wait until `holds()` is true, checking at each `fire`. Returns False after `timeout_ms`."""
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        while not holds():
            left_ms = deadline_ms - self._clock.monotonic_ms()
            if left_ms <= 0:
                return False
            await self.wait(left_ms)
        return True
