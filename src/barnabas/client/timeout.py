"""A timeout that runs on the client's clock, so that the simulator controls it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from barnabas.ports import Clock


@asynccontextmanager
async def within(clock: Clock, limit_ms: int) -> AsyncIterator[None]:
    """Cancel the block after `limit_ms`. Raises `TimeoutError` then, as `asyncio.timeout` does."""
    async with asyncio.timeout(None) as scope:
        timer = clock.call_later(limit_ms, lambda: scope.reschedule(0))
        try:
            yield
        finally:
            timer.cancel()
