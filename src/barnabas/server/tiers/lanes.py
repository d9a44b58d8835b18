"""`Lanes`: dedicated threads for calls to the object store.

A *lane* is one such thread. No other work uses them, so a store that hangs blocks nothing else.
"""

import asyncio
from collections.abc import Callable
from typing import TypeVar, cast

from barnabas.ports import Clock, Executor

T = TypeVar("T")


class Lanes:
    """Runs up to `count` blocking jobs at a time, each on its own thread.

    A lane stays busy until its job ends, even if the caller has stopped waiting for the result.
    """

    def __init__(self, executor: Executor, clock: Clock, count: int) -> None:
        self._clock = clock
        self._count = count
        self._free: asyncio.LifoQueue[Executor] = asyncio.LifoQueue()
        for _ in range(count):
            self._free.put_nowait(executor.dedicated())
        self._progress_ms = 0
        self.stopped = False

    @property
    def stalled_ms(self) -> int:
        """How long jobs have been running without any progress."""
        idle = self._free.qsize() == self._count
        return 0 if idle else self._clock.monotonic_ms() - self._progress_ms

    def progress(self) -> None:
        """Record that a job has made progress. A long job calls this between its steps.

        Raises `OSError` once the node is stopping, which ends the job.
        """
        if self.stopped:
            raise InterruptedError("the node stops")
        self._progress_ms = self._clock.monotonic_ms()

    async def run(self, job: Callable[[], T]) -> T:
        """Run `job` in the next free lane, and return its result or raise its error."""
        if self._free.qsize() == self._count:
            self._progress_ms = self._clock.monotonic_ms()
        lane = await self._free.get()
        ended: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def done(result: T | None, error: BaseException | None) -> None:
            self._progress_ms = self._clock.monotonic_ms()
            self._free.put_nowait(lane)
            if ended.done():
                return
            if error is None:
                ended.set_result(cast("T", result))
            else:
                ended.set_exception(error)

        lane.submit(job, done)
        return await ended
