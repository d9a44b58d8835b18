"""Issues producer ids from blocks that the controller allocates (AllocateProducerIds, KIP-730)."""

import asyncio
from collections.abc import Awaitable, Callable

from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError

log = get_logger("barnabas.server")

Allocate = Callable[[], Awaitable[tuple[int, int]]]
"""Requests a block from the controller, and returns its first id and its size."""


class ProducerIdAllocator:
    """Issues the ids of the current block, and requests the next block when it is used up."""

    def __init__(self, allocate: Allocate) -> None:
        self._allocate = allocate
        #: Wraps each request for a block, and may reject the block by raising `KafkaError`.
        self.guard: Callable[[Allocate], Awaitable[tuple[int, int]]] = lambda get: get()
        self._next = 0
        self._end = 0
        self._lock = asyncio.Lock()

    async def ready(self) -> None:
        """Make sure that `take` has an id. Raises `KafkaError` if no block can be obtained."""
        if self._next >= self._end:
            async with self._lock:
                if self._next >= self._end:
                    start, count = await self.guard(self._allocate)
                    self._next, self._end = start, start + count

    async def next(self) -> int:
        """Return an id that was never issued before. Raises `KafkaError` as `ready` does."""
        await self.ready()
        return self.take()

    @property
    def at_hand(self) -> bool:
        """Whether the current block has an id left for `take`."""
        return self._next < self._end

    async def fetch(self) -> None:
        """Like `ready`, but logs a failure instead of raising it. For use in a background task."""
        try:
            await self.ready()
        except KafkaError as error:
            log.warning("no producer ids can be had at the moment: %s", error.code.name)

    def take(self) -> int:
        """Return the next id without waiting.

        If the block is used up, raises `KafkaError` COORDINATOR_LOAD_IN_PROGRESS, which clients
        retry.
        """
        if self._next >= self._end:
            raise KafkaError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        self._next += 1
        return self._next - 1
