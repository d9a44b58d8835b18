"""A timeout that runs on the client's clock, so that the simulator controls it."""

import asyncio
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any

from barnabas.ports import Clock


def within(clock: Clock, limit_ms: int) -> AbstractAsyncContextManager[None, None]:
    """Cancel the block after `limit_ms`. Raises `TimeoutError` then, as `asyncio.timeout` does."""
    return _Within(clock, limit_ms)


class _Within:
    """It is no generator, since a loop that stops closes those before the blocks that they guard."""

    def __init__(self, clock: Clock, limit_ms: int) -> None:
        self._clock, self._limit_ms, self._scope = clock, limit_ms, asyncio.timeout(None)

    async def __aenter__(self) -> None:
        await self._scope.__aenter__()
        self._timer = self._clock.call_later(self._limit_ms, partial(self._scope.reschedule, 0))

    async def __aexit__(self, *exception: Any) -> None:
        self._timer.cancel()
        await self._scope.__aexit__(*exception)
