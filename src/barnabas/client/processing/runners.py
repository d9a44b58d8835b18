"""Runs the handlers of `process`: on the event loop, in threads, or in processes.

No call sees the context variables that another call has set, except for connections
(`barnabas.context_variables`).

The grace time, in this file, is how long a stopping `process` waits for running handlers (see
`stopping`).
"""

import asyncio
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Container, Sequence
from contextvars import Context, copy_context
from functools import partial
from operator import is_
from typing import Any, Generic, Protocol, TypeAlias, TypeVar, cast

from barnabas.client.consumer.records import Event
from barnabas.client.errors import ClientError
from barnabas.client.handlers import runs_on_loop
from barnabas.client.health import Calls
from barnabas.client.processing.failures import check_result
from barnabas.client.processing.plan import ProcessSetup
from barnabas.client.processing.stopping import Interrupted
from barnabas.client.sentry import isolated
from barnabas.context_variables import (
    Variables,
    lasting,
    run_isolated,
    set_all,
    warn_of_forgetting,
)
from barnabas.host.clock import monotonic_ms
from barnabas.host.executor import HostExecutor
from barnabas.host.system.lifecycle import raised_by_signal

Handler: TypeAlias = Callable[[Event], Any]
SETTLE_S = 1.0
EXIT_MS = 5_000
"""How long idle processes get to exit, even if the grace time is over."""


class Work(Protocol):
    """One call of a handler."""

    @property
    def event(self) -> Any:
        """The handler's argument, a named tuple."""

    @property
    def size(self) -> int:
        """The size of the event's key and value, in bytes."""


W = TypeVar("W", bound=Work)
Ended: TypeAlias = Callable[[W, BaseException | None], None]
"""Called on the event loop when a handler ends, with its exception if it raised one."""


class Runner(Protocol[W]):
    """Runs one handler for many records."""

    @property
    def capacity(self) -> int:
        """How many calls the runner can run now or start soon."""

    async def open(self) -> None:
        """Check that the handler can run at all. Raises `ClientError`.

        Without this check, a setup error would count as a failure of the first records.
        """

    def start(self, works: Sequence[W]) -> None:
        """Start a call for each of `works`. The end of each is reported to the `Ended` callback."""

    def running(self) -> Calls:
        """Return a key for each call that is running. Any thread may call this."""

    def recall(self, works: Container[W]) -> list[W]:
        """Take back the calls that have not started. No result is reported for them."""

    def cancel(self, work: W) -> None:
        """Cancel the handler if possible; its result is not needed."""

    async def settle(self) -> None:
        """Deal with cancelled calls at the end of the grace time: wait briefly, or kill them."""

    async def close(self, grace_left_ms: Callable[[], int], /) -> None:
        """Free the runner's resources. Waits for idle processes, but not for running handlers."""


def runner_for(
    handler: Handler,
    loop: asyncio.AbstractEventLoop,
    concurrency: int,
    processes: int,
    ended: Ended[W],
    setup: ProcessSetup,
    timeout_ms: int | None = None,
) -> Runner[W]:
    """Create the runner that suits a handler.

    Raises `ValueError` for a coroutine function with `processes`. `timeout_ms` applies only to
    processes, because only their pool knows when a call really starts. For the other runners, the
    caller must enforce it.
    """
    if runs_on_loop(handler):
        if processes:
            raise ValueError("an async handler runs on the event loop: leave out processes")
        return CoroutineRunner(isolated(handler), loop, ended)
    if processes:
        return ProcessRunner(partial(_call, handler), loop, processes, ended, setup, timeout_ms)
    return ThreadRunner(isolated(handler), loop, concurrency, ended)


class CoroutineRunner(Generic[W]):
    """Runs the calls of a coroutine function in tasks.

    Creating a task costs more than a short call, so each `start` begins with one task for all its
    calls. That task continues with the next call as long as no call suspends or changes a context
    variable. Otherwise the remaining calls get a task each.
    """

    capacity = sys.maxsize

    def __init__(self, handler: Handler, loop: asyncio.AbstractEventLoop, ended: Ended[W]) -> None:
        self._handler = cast(Callable[[Event], Awaitable[object]], handler)
        self._loop = loop
        self._ended = ended
        self._tasks: dict[W, asyncio.Task[Any]] = {}
        self._queues: dict[asyncio.Task[None], deque[W]] = {}
        """The calls that have not begun yet, keyed by the task that `start` created for them."""
        self._idle: list[Variables] = []
        """The connections of tasks that have ended. Each new task borrows one set."""

    async def open(self) -> None:
        """Do nothing: this runner needs no setup."""

    def start(self, works: Sequence[W]) -> None:
        """Start one task for these calls, and arrange for more if it does not finish them."""
        if not works:
            return
        queue = deque(works)
        task = self._loop.create_task(self._run(queue))
        if queue:  # an eager task may have emptied the queue already
            self._queues[task] = queue
        if len(works) > 1:
            self._loop.call_soon(self._spread, task)

    def _spread(self, first: asyncio.Task[None]) -> None:
        """Start a task for each call that the first task has not reached."""
        queue = self._queues.pop(first, None)
        while queue:
            self.start([queue.popleft()])

    def recall(self, works: Container[W]) -> list[W]:
        """Take back those of `works` that have not started."""
        found = [
            (queue, work) for queue in self._queues.values() for work in queue if work in works
        ]
        for queue, work in found:
            queue.remove(work)
        return [work for _, work in found]

    def running(self) -> Calls:
        """Return the calls that have a task."""
        return self._tasks.copy().items()

    async def _run(self, queue: deque[W]) -> None:
        if borrowed := self._idle.pop() if self._idle else {}:
            set_all(borrowed)
        task, context = cast("asyncio.Task[None]", asyncio.current_task()), copy_context()
        tasks, handler, ended = self._tasks, self._handler, self._ended
        error: BaseException | None = None
        while queue and not task.cancelling() and _is_current(context):
            work = queue.popleft()
            tasks[work] = task
            error = None
            try:
                if (result := await handler(work.event)) is not None:
                    check_result(result)
            except (SystemExit, KeyboardInterrupt) as raised:
                error = Interrupted(raised) if raised_by_signal(raised) else raised
            except BaseException as raised:
                error = raised
            if error is not None:
                warn_of_forgetting(borrowed | lasting(context, copy_context()))
            if tasks.pop(work, None) is not None:
                ended(work, error)
            if error is not None and borrowed:
                break
        if not queue:
            self._queues.pop(task, None)
        if after := copy_context():
            borrowed |= lasting(context, after)
        if borrowed and error is None and not task.cancelling():
            self._idle.append(borrowed)
        del error  # Its traceback has this frame, and that cycle would keep a connection open.

    def cancel(self, work: W) -> None:
        """Cancel the call's task. The cancellation is reported like any other failure."""
        task = self._tasks.get(work)
        if task is not None and not task.cancel():
            self._tasks.pop(work, None)

    async def settle(self) -> None:
        """Wait up to `SETTLE_S` for the tasks. A handler that ignores cancellation runs on."""
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=SETTLE_S)

    async def close(self, _grace_left_ms: Callable[[], int]) -> None:
        """Cancel the remaining tasks, and drop the calls that have not started."""
        for task in self._tasks.values():
            task.cancel()
        self._tasks.clear()
        for queue in self._queues.values():
            queue.clear()


def _is_current(context: Context) -> bool:
    now = copy_context()
    return len(now) == len(context) and (not now or all(map(is_, now.values(), context.values())))


class ThreadRunner(Generic[W]):
    """Runs a blocking function in a pool of threads."""

    capacity = sys.maxsize

    def __init__(
        self, handler: Handler, loop: asyncio.AbstractEventLoop, threads: int, ended: Ended[W]
    ) -> None:
        self._handler = handler
        self._ended = ended
        self._threads = HostExecutor(loop, threads)
        self._calls: set[object] = set()

    async def open(self) -> None:
        """Do nothing: this runner needs no setup."""

    def start(self, works: Sequence[W]) -> None:
        """Submit each call to the thread pool."""
        for work in works:
            self._calls.add(call := partial(run_isolated, _checked, self._handler, work.event))
            self._threads.submit(call, partial(self._done, call, work))

    def running(self) -> Calls:
        """Return the calls that have a thread."""
        return self._calls.copy()

    def _done(self, call: object, work: W, _result: object, error: BaseException | None) -> None:
        self._calls.remove(call)
        self._ended(work, error)

    def recall(self, _works: Container[W]) -> list[W]:
        """Take back nothing, because each call gets a thread and starts immediately."""
        return []

    def cancel(self, work: W) -> None:
        """Do nothing, because a thread cannot be stopped."""

    async def settle(self) -> None:
        """Do nothing, because no call was cancelled."""

    async def close(self, _grace_left_ms: Callable[[], int]) -> None:
        """Close the pool. Wait for its threads only if no handler is still running."""
        self._threads.close(wait=self._threads.unfinished == 0)


class ProcessRunner(Generic[W]):
    """Runs a CPU-bound function in a pool of processes.

    The handler and its errors are pickled. Records are sent to the processes in chunks.
    """

    def __init__(
        self,
        call: Callable[[tuple[Any, ...]], None],
        loop: asyncio.AbstractEventLoop,
        processes: int,
        ended: Ended[W],
        setup: ProcessSetup,
        timeout_ms: int | None,
    ) -> None:
        # Imported here, because the import is slow and few consumers need it.
        from barnabas.host.subprocesses.processes import (
            Job,
            ProcessPool,
        )

        self._job = Job
        self._has_initializer = setup.initializer is not None
        self._pool = ProcessPool(
            loop,
            processes,
            call,
            ended,
            timeout_ms,
            initializer=setup.initializer,
            max_calls=setup.max_jobs,
        )

    @property
    def capacity(self) -> int:
        """How many calls the pool can run now or start soon."""
        return self._pool.capacity

    async def open(self) -> None:
        """Start a process and send it the handler. Raises `ClientError` if that fails."""
        try:
            await self._pool.open()
        except Exception as error:
            blame = (
                "the initializer has failed, or it or the handler"
                if self._has_initializer
                else "the handler"
            )
            raise ClientError(
                f"{blame} cannot run in a process: it has to be a function of a module that can "
                f"be imported, and a script has to begin its work below __main__ ({error!r})"
            ) from error

    def start(self, works: Sequence[W]) -> None:
        """Submit the calls to the pool."""
        self._pool.submit(
            self._job(work, (type(work.event), *work.event), work.size) for work in works
        )

    def running(self) -> Calls:
        """Return one call for each busy process."""
        return self._pool.running()

    def recall(self, works: Container[W]) -> list[W]:
        """Take back those of `works` that no process has started."""
        return self._pool.withdraw(works)

    def cancel(self, work: W) -> None:
        """Do nothing: the handler runs until it returns, or until `settle`."""

    async def settle(self) -> None:
        """Kill the processes that are still busy."""
        self._pool.kill_busy()

    async def close(self, grace_left_ms: Callable[[], int]) -> None:
        """Wait for idle processes to exit, for the grace time or at least `EXIT_MS`."""
        least_ms = monotonic_ms() + EXIT_MS
        await self._pool.finish(lambda: grace_left_ms() > 0 or monotonic_ms() < least_ms)


def _call(handler: Handler, fields: tuple[Any, ...]) -> None:
    """Call the handler, in the worker process.

    The event arrives as its class and its fields in a plain tuple, which is pickled in half the time.
    """
    event = tuple.__new__(fields[0], fields[1:])
    run_isolated(_checked, isolated(handler), event)


def _checked(handler: Handler, event: Event) -> None:
    if (result := handler(event)) is not None:
        check_result(result)
