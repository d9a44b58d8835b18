"""Runs blocking jobs on a small thread pool, and delivers their results on the event loop.

The loop puts jobs in one queue, from which the threads take them. Each thread appends its results
to a second queue and wakes the loop, which calls the jobs' `done` callbacks.

Two rare cases need more:

- A job may call `pause` to wait for a resource that only a later job will free. If every thread
  were paused, that later job would never run. So a temporary thread, a "stand-in", is started in
  place of a paused one. It runs queued jobs and ends when the queue is empty.
- The system may refuse to start a thread. An executor with no thread at all is "starved". If it was
  created by another executor's `dedicated` method, it passes its jobs to that executor, its
  "parent". Otherwise it tries again to start a thread after `START_AGAIN_S`.
"""

import asyncio
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from barnabas.ports import Bench
from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.host.subprocesses.workers import Workers

T = TypeVar("T")
_Job: TypeAlias = tuple[Callable[[], Any], Callable[[Any, BaseException | None], None]]
_Finished: TypeAlias = tuple[Callable[[Any, BaseException | None], None], Any, BaseException | None]

JOIN_TIMEOUT_S = 10.0
"""How long `close` waits for each thread, so that a hung disk doesn't hang the shutdown too."""
MAX_STAND_INS = 64
"""The most temporary threads that may run in place of paused ones."""
START_AGAIN_S = 0.1

log = get_logger("barnabas.host")
_current = threading.local()
"""Thread-local state. On an executor's thread, `_current.executor` is that executor."""


class HostExecutor:
    """The `ports.Executor` that runs jobs on its own threads, which it starts on demand.

    Jobs that finish while the event loop is busy share one wake-up of the loop.

    It does not use `concurrent.futures`, whose future, condition and wait list cost more. Measured
    on uvloop, a single job takes 70 µs with `run`, 42 µs with `submit` and 87 µs with
    `run_in_executor`. With 20,000 jobs queued together, each takes 31 µs with `run` and 164 µs with
    `run_in_executor`.
    """

    __slots__ = (
        "_children",
        "_finished",
        "_idle",
        "_jobs",
        "_loop",
        "_max_threads",
        "_parent",
        "_paused",
        "_stand_ins",
        "_starved",
        "_threads",
        "_waking",
        "_workers",
    )

    def __init__(self, loop: asyncio.AbstractEventLoop, max_threads: int) -> None:
        if max_threads < 1:
            raise ValueError(f"max_threads must be at least 1, got {max_threads}")
        self._loop = loop
        self._max_threads = max_threads
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._finished: deque[_Finished] = deque()
        self._threads: list[threading.Thread] = []
        self._idle = 0
        self._waking = False
        self._workers: Workers | None = None
        self._children: list[HostExecutor] = []
        self._parent: HostExecutor | None = None
        #: The ids of the threads whose job has called `pause`. A thread counts as paused until its
        #: job ends, because an attempt between two pauses may block too. On Windows, for example,
        #: renaming a file that another program has open takes a second to fail.
        self._paused: set[int] = set()
        self._stand_ins: list[threading.Thread] = []
        #: Set the first time that this executor is left without a thread, so that the error is
        #: logged only once.
        self._starved = False

    def submit(
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Run `job` in a thread, then `done(result, error)` on the event loop.

        Call it from the event loop. Raises `RuntimeError` after `close`.
        """
        if self._max_threads == 0:
            raise RuntimeError("executor is closed")
        # `_idle` is the number of threads minus the unfinished jobs, so it is negative when jobs
        # have to queue. Only the event loop changes it.
        self._idle -= 1
        if self._idle < 0 and len(self._threads) < self._max_threads:
            self._start_thread()
        self._jobs.put((job, done))
        if not self._threads:
            self._starve()
        elif self._paused and self._idle < 0:
            self._stand_in()

    async def run(self, job: Callable[[], T]) -> T:
        """Run `job` in a thread, and return its result or raise its exception.

        If the caller is cancelled, the job still runs to its end, and its result is dropped.
        """
        future: asyncio.Future[T] = self._loop.create_future()

        def done(result: Any, error: BaseException | None) -> None:
            if future.done():
                return
            if error is not None:
                future.set_exception(error)
            else:
                future.set_result(result)

        self.submit(job, done)
        return await future

    @property
    def unfinished(self) -> int:
        """The number of jobs that are queued or running."""
        return len(self._threads) - self._idle

    def pause(self, delay_ms: int, meanwhile: Callable[[], None]) -> bool:
        """From inside a job, schedule `meanwhile` on the event loop and sleep for `delay_ms`.

        Returns False without sleeping if the caller is not a job, or if its executor or loop is
        closed. See `ports.Executor.pause`.
        """
        owner: HostExecutor | None = getattr(_current, "executor", None)
        if owner is None or not owner._max_threads:
            return False
        owner._paused.add(threading.get_ident())
        try:
            owner._loop.call_soon_threadsafe(owner._stand_in)
            owner._loop.call_soon_threadsafe(meanwhile)
        except RuntimeError:  # the loop is closed
            return False
        time.sleep(delay_ms / 1000)
        return True

    def dedicated(self) -> HostExecutor:
        """Create a separate executor with one thread. It is closed together with this executor."""
        self._children.append(HostExecutor(self._loop, 1))
        self._children[-1]._parent = self
        return self._children[-1]

    def stream(
        self,
        job: Callable[[Bench], Iterator[T]],
        item: Callable[[T], None],
        done: Callable[[BaseException | None], None],
        *,
        bytes_per_second: float,
    ) -> Callable[[], None]:
        """Run `job` in a worker process, as `ports.Executor.stream` describes.

        Call it from the event loop. Raises `RuntimeError` after `close`.
        """
        if self._max_threads == 0:
            raise RuntimeError("executor is closed")
        if self._workers is None:
            from barnabas.host.subprocesses.workers import Workers  # most nodes never need it

            self._workers = Workers(self._loop)
        return self._workers.stream(job, item, done, bytes_per_second)

    def close(self, *, wait: bool = True) -> None:
        """Let the queued jobs finish, then end the threads. Streamed jobs are aborted.

        The `done` callbacks of the remaining jobs might never be called. With `wait=False` this
        returns immediately, and the threads end when their jobs do.
        """
        self._max_threads = 0
        for child in self._children:
            child.close(wait=wait)
        if self._workers is not None:
            self._workers.close()
        for _ in self._threads:
            self._jobs.put(None)
        for thread in [*self._threads, *self._stand_ins] if wait else ():
            thread.join(JOIN_TIMEOUT_S)
        self._threads.clear()

    def _start_thread(self) -> None:
        if thread := self._new_thread(str(len(self._threads)), self._jobs.get):
            self._threads.append(thread)
            self._idle += 1

    def _new_thread(self, name: str, take: Callable[[], _Job | None]) -> threading.Thread | None:
        """Start a thread that runs the jobs that `take` returns. None if the system refuses."""
        # A daemon thread, so that one that hangs on a dead disk doesn't keep the process alive.
        name = f"barnabas-executor-{name}"
        thread = threading.Thread(target=self._work, args=(take,), name=name, daemon=True)
        try:
            thread.start()
        except RuntimeError:
            return None
        return thread

    def _starve(self) -> None:
        """Handle having no thread: pass the queued jobs to the parent, or else retry later."""
        if not self._starved:
            log.error(
                "the process is out of threads (ulimit -u, pids.max), so disk work is delayed"
            )
        self._starved = True
        if self._parent is None:
            self._loop.call_later(START_AGAIN_S, self._start_late)
            return
        while (entry := self._take_waiting()) is not None:
            self._idle += 1
            self._parent.submit(*entry)

    def _start_late(self) -> None:
        if self._max_threads and not self._threads:
            self._start_thread()
            if not self._threads:
                self._loop.call_later(START_AGAIN_S, self._start_late)

    def _stand_in(self) -> None:
        """Start a temporary thread if jobs are queued while a thread is paused.

        The paused job may be waiting for a resource that a queued job will free.
        """
        self._stand_ins = [each for each in self._stand_ins if each.is_alive()]
        working = len(self._threads) + len(self._stand_ins) - len(self._paused)
        needed = working < self._max_threads and not self._jobs.empty()
        if needed and len(self._stand_ins) < MAX_STAND_INS:
            self._stand_ins += filter(None, [self._new_thread("stand-in", self._take_waiting)])

    def _take_waiting(self) -> _Job | None:
        with suppress(Empty):
            if (entry := self._jobs.get_nowait()) is not None:
                return entry
            self._jobs.put(None)  # put back the stop signal, which is meant for one of `_threads`
        return None

    def _work(self, take: Callable[[], _Job | None]) -> None:
        _current.executor = self
        while (entry := take()) is not None:
            job, done = entry
            try:
                finished: _Finished = (done, job(), None)
            except BaseException as error:
                finished = (done, None, error)
            if self._paused:
                self._paused.discard(threading.get_ident())
            self._finished.append(finished)
            # `_waking` needs no lock. `_deliver` clears it before it drains the results, so a race
            # costs at most an extra wake-up.
            if not self._waking:
                self._waking = True
                try:
                    self._loop.call_soon_threadsafe(self._deliver)
                except RuntimeError:  # the loop is closed
                    return
            del entry, job, done, finished

    def _deliver(self) -> None:
        self._waking = False
        finished = self._finished
        while finished:
            done, result, error = finished.popleft()
            self._idle += 1
            try:
                done(result, error)
            except Exception as failure:
                self._loop.call_exception_handler(
                    {"message": "executor callback failed", "exception": failure}
                )
