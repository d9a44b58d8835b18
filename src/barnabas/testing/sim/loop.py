"""An asyncio event loop with virtual time, a seeded order of callbacks, and no I/O.

The loop runs one callback per *step*. When no callback is ready, the time jumps to the next timer,
so waiting takes no real time.

To expose races, the loop can run ready callbacks in a random order. It keeps the order only within
a *lane*. The steps of one task form a lane, and so do the methods of one object. All other
callbacks share one lane.

A callback that belongs to a simulated host passes that host's `Gate` first. The gate drops it if
the host is dead, and holds it back if the host is paused.
"""

import asyncio
import contextvars
import gc
import heapq
import sys
from collections.abc import Awaitable, Callable, Coroutine, Generator
from random import Random
from typing import Any, TypeVar, TypeVarTuple, Unpack, cast

from barnabas.testing.sim.disk_faults import SimulatedCrash
from barnabas.testing.sim.guard import no_outside
from barnabas.testing.sim.refusals import RefusingLoop
from barnabas.testing.sim.schedule import FifoSchedule, RandomSchedule, Schedule
from barnabas.testing.sim.trace import Trace
from barnabas.testing.unstarted import close_unstarted

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

STEP_US = 1
"""Virtual time that a callback takes, so that a task that spins does not stop the clock."""
COLLECT_STEPS = 1 << 18
"""The number of steps between garbage collections.

Collecting at fixed points makes finalizers run at the same time in every run.
"""
MAX_CLOSES = 100
"""The most attempts to close or cancel a task at the end of a run.

A coroutine that awaits in `finally` needs another attempt for each of those awaits.
"""
MAX_STEPS = 50_000_000
"""A run that takes more steps than this counts as a livelock."""


class SimDeadlock(RuntimeError):
    """The run has not ended, but no callback is ready and no timer is set."""


class SimLivelock(RuntimeError):
    """The run took more than `max_steps` steps."""


class Gate:
    """Blocks the callbacks of a host that is dead or paused."""

    __slots__ = ("dead", "parked", "paused")

    def __init__(self) -> None:
        self.dead = False
        self.paused = False
        self.parked: list[Any] = []


GATE: contextvars.ContextVar[Gate | None] = contextvars.ContextVar("gate", default=None)
"""The gate of the host that the running code belongs to. Callbacks and tasks inherit it."""


class SimLoop(RefusingLoop):
    """The event loop of a simulated world.

    With `fifo`, ready callbacks run in order of arrival, as in asyncio. Otherwise each step draws a
    lane at random (see `lane_of`), and runs that lane's oldest callback.

    Unhandled errors are collected in `errors`. A run that leaves any has failed.
    """

    def __init__(self, seed: int | str = 0, *, fifo: bool = False, trace: Trace | None = None):
        self.now_us = 0
        self.trace = Trace() if trace is None else trace
        self.max_steps = MAX_STEPS
        self.errors: list[BaseException] = []
        self._random = Random(f"{seed}/loop")
        self._fifo = fifo
        self._ready: Schedule = FifoSchedule() if fifo else RandomSchedule(self._random)
        self._timers: list[tuple[int, float, int, Any]] = []
        self._sequence = 0
        self._task_count = 0
        self._tasks: dict[asyncio.Task[Any], Gate | None] = {}
        self._prune_at = 1000
        self._running = False
        self._stopping = False
        self._closed = False
        self._handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None = None

    # -- callbacks --------------------------------------------------------------------------

    def call_soon(
        self,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        """Queue `callback` behind the other ready callbacks of its lane."""
        self._check_closed()
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.add(lane_of(callback), handle)
        return handle

    def call_later(
        self,
        delay: float,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        """Run `callback` after `delay` virtual seconds."""
        when_us = self.now_us + max(0, round(delay * 1e6))
        return self._call_at_us(when_us, callback, args, context)

    def call_at(
        self,
        when: float,
        callback: Callable[[Unpack[Ts]], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        """Run `callback` when `time()` reaches `when` (seconds)."""
        return self._call_at_us(round(when * 1e6), callback, args, context)

    def call_later_us(
        self, delay_us: int, callback: Callable[..., object], *args: Any
    ) -> asyncio.TimerHandle:
        """Run `callback` after `delay_us` virtual microseconds, exactly."""
        return self._call_at_us(self.now_us + delay_us, callback, args, None)

    def _call_at_us(
        self,
        when_us: int,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        context: contextvars.Context | None,
    ) -> asyncio.TimerHandle:
        self._check_closed()
        timer = asyncio.TimerHandle(when_us / 1e6, callback, args, self, context)
        self._sequence += 1
        # Timers for the same instant fire in a random order, unless `fifo` is set.
        tie = 0.0 if self._fifo else self._random.random()
        heapq.heappush(self._timers, (when_us, tie, self._sequence, timer))
        return timer

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Called by asyncio for a cancelled timer, which is skipped when it falls due."""

    def time(self) -> float:
        """Virtual seconds since the world began."""
        return self.now_us / 1e6

    # -- futures and tasks ------------------------------------------------------------------

    def create_future(self) -> asyncio.Future[Any]:
        """A future of this loop."""
        return asyncio.Future(loop=self)

    def create_task(
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: object = None,
        context: contextvars.Context | None = None,
        **options: Any,
    ) -> asyncio.Task[T]:
        """Create a task. If it has no name, it gets one that is the same in every run."""
        self._check_closed()
        if name is None:
            self._task_count += 1
            name = f"{getattr(coro, '__qualname__', type(coro).__name__)}#{self._task_count}"
        task = asyncio.Task(coro, loop=self, name=str(name), context=context, **options)
        self._tasks[task] = GATE.get() if context is None else context.get(GATE)
        if len(self._tasks) >= self._prune_at:
            kept = {t: gate for t, gate in self._tasks.items() if not t.done() or t._log_traceback}
            self._tasks, self._prune_at = kept, 2 * len(kept) + 1000
        return task

    def pending_tasks(self) -> list[asyncio.Task[Any]]:
        """Return the unfinished tasks, oldest first, except those of dead hosts."""
        tasks = self._tasks.items()
        return [task for task, gate in tasks if not task.done() and not (gate and gate.dead)]

    def bury_dead_tasks(self) -> None:
        """Close the tasks of crashed hosts, ignoring errors from their clean-up code.

        That code finds a closed loop as the running one, so it can start nothing. If it found none,
        asyncio would create a real loop for it, which nobody closes.
        """
        previous, closed = asyncio._get_running_loop(), SimLoop()
        closed.close()
        asyncio._set_running_loop(closed)
        try:
            for task, gate in self._tasks.items():
                if gate is not None and gate.dead and not task.done():
                    _bury(task)
            gc.collect()  # finalizers run clean-up code too
        finally:
            asyncio._set_running_loop(previous)

    def unretrieved_errors(self) -> list[BaseException]:
        """Return the errors of finished tasks that nobody has awaited, oldest first."""
        failed = [task for task in self._tasks if task.done() and task._log_traceback]
        errors = [task.exception() for task in failed]
        return [e for e in errors if e is not None and not isinstance(e, SimulatedCrash)]

    # -- running ----------------------------------------------------------------------------

    def run_until_complete(self, future: Generator[Any, None, T] | Awaitable[T]) -> T:
        """Run until `future` is done; returns its result or raises its error.

        Raises SimDeadlock when nothing is left that could complete it, SimLivelock after
        `max_steps` callbacks.
        """
        own = not asyncio.isfuture(future)
        waited: asyncio.Future[T] = asyncio.ensure_future(cast(Awaitable[T], future), loop=self)
        try:
            self._run(waited)
        except BaseException:
            if own and waited.done() and not waited.cancelled():
                # Retrieve the task's exception, so that it is not also reported as unhandled.
                waited.exception()
            raise
        return waited.result()

    def run_forever(self) -> None:
        """Run until `stop`, or until nothing is left to do."""
        self._run(None)

    def end_tasks(self, limit_us: int) -> None:
        """Cancel all pending tasks and run until they are done, or for `limit_us` at most.

        A request that arrives meanwhile starts a new task, which is cancelled in turn.
        """
        until_us = self.now_us + limit_us
        for _ in range(MAX_CLOSES):
            if self.now_us >= until_us or not (pending := self.pending_tasks()):
                break
            for task in pending:
                task.cancel()
            left_s = (until_us - self.now_us) / 1e6
            waiter = self.create_task(asyncio.wait(pending, timeout=left_s), name="end")
            self._run(waiter)

    def _run(self, until: asyncio.Future[Any] | None) -> None:
        self._check_closed()
        if self._running:
            raise RuntimeError("the loop is already running")
        self._running, self._stopping = True, False
        hooks = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(finalizer=self._end_generator)
        previous = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        collecting = gc.isenabled()
        gc.disable()
        try:
            with no_outside(lambda: self.now_us):
                self._run_steps(until)
        finally:
            if collecting:
                gc.enable()
            asyncio._set_running_loop(previous)
            sys.set_asyncgen_hooks(*hooks)
            self._running = False

    def _run_steps(self, until: asyncio.Future[Any] | None) -> None:
        ready, timers = self._ready, self._timers
        steps = 0
        while not self._stopping and (until is None or not until.done()):
            if timers and timers[0][0] <= self.now_us:
                self._wake_timers()
            if ready:
                self._step(ready.take())
                steps += 1
                if steps % COLLECT_STEPS == 0:
                    gc.collect()
                if steps > self.max_steps:
                    raise SimLivelock(f"more than {self.max_steps} steps")
            elif timers:
                self.now_us = max(self.now_us, timers[0][0])
            elif until is None:
                return
            else:
                waiting = ", ".join(task.get_name() for task in self.pending_tasks()[:20])
                raise SimDeadlock(f"nothing left to run at {self.now_us} us; waiting: {waiting}")

    def _wake_timers(self) -> None:
        timers = self._timers
        while timers and timers[0][0] <= self.now_us:
            timer = heapq.heappop(timers)[3]
            if not timer._cancelled:
                self._ready.add(lane_of(timer._callback), timer)

    def _step(self, handle: Any) -> None:
        if handle._cancelled:
            return
        gate = handle._context.get(GATE)
        if gate is not None and (gate.dead or gate.paused):
            if not gate.dead:
                gate.parked.append(handle)
            return
        callback = handle._callback
        owner = getattr(callback, "__self__", None)
        if isinstance(owner, asyncio.Task):
            self.trace.event(self.now_us, "task", owner.get_name())
        else:
            label = getattr(callback, "__qualname__", None) or type(callback).__name__
            if owner is not None:  # a compiled method is named after its object's class
                label = f"{type(owner).__name__}.{label.rpartition('.')[2]}"
            self.trace.event(self.now_us, "call", label)
        handle._run()
        self.now_us += STEP_US

    def release(self, gate: Gate) -> None:
        """Unpause `gate`, and queue the callbacks that it held back, in their original order."""
        gate.paused = False
        parked, gate.parked = gate.parked, []
        for handle in parked:
            self._ready.add(lane_of(handle._callback), handle)

    def stop(self) -> None:
        """End `run_forever` after the current callback."""
        self._stopping = True

    def is_running(self) -> bool:
        """Whether callbacks are being run."""
        return self._running

    def is_closed(self) -> bool:
        """Whether `close` was called."""
        return self._closed

    def close(self) -> None:
        """Close the loop and drop its callbacks and timers. It is safe to call this twice."""
        if self._running:
            raise RuntimeError("cannot close a running event loop")
        self._closed = True
        self._timers.clear()
        while self._ready:
            self._ready.take()

    async def shutdown_asyncgens(self) -> None:
        """Nothing to do: async generators are ended when they are dropped."""

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """Nothing to do: there is no executor."""

    def _end_generator(self, generator: Any) -> None:
        if not self._closed:
            self.call_soon(self._close_generator, generator)

    def _close_generator(self, generator: Any) -> asyncio.Task[None]:
        """`aclose` is called only now, since it warns if a crash drops it before it is awaited."""
        return self.create_task(generator.aclose())

    def _check_closed(self) -> None:
        if self._closed:
            raise RuntimeError("Event loop is closed")

    # -- errors -----------------------------------------------------------------------------

    def get_debug(self) -> bool:
        """Return False, because debug mode is always off."""
        return False

    def set_debug(self, enabled: bool) -> None:
        """Has no effect: debug mode reads the real clock."""

    def get_exception_handler(
        self,
    ) -> Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None:
        """Return the custom handler of unhandled errors, if one is set."""
        return self._handler

    def set_exception_handler(
        self, handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object] | None
    ) -> None:
        """Pass unhandled errors to `handler` instead of collecting them in `errors`."""
        self._handler = handler

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Add the error to `errors`, which fails the run. A `SimulatedCrash` is ignored."""
        error = context.get("exception")
        if error is None:
            error = RuntimeError(context.get("message", "unknown error in the event loop"))
        if not isinstance(error, SimulatedCrash):
            self.errors.append(error)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Called by asyncio for an unhandled error."""
        if self._handler is None:
            self.default_exception_handler(context)
        else:
            self._handler(self, context)


def _bury(task: asyncio.Task[Any]) -> None:
    task._log_destroy_pending = False  # type: ignore[attr-defined]
    coro: Any = task.get_coro()
    close_unstarted(coro)
    _close(coro)


def _close(coro: Any) -> None:
    """Close a coroutine, beginning with the one that it awaits, even if their clean-up awaits more.

    Python would drop an inner one that does so, and report it when it is collected.
    """
    for _ in range(MAX_CLOSES):
        if asyncio.iscoroutine(inner := getattr(coro, "cr_await", None)):
            _close(inner)
        try:
            coro.close()
            break
        except BaseException:
            continue


def lane_of(callback: Any) -> Any:
    """Return the lane of `callback`. Callbacks in the same lane keep their order.

    The lane is the task or object that the callback is bound to, or None if it is unbound.
    """
    return getattr(callback, "__self__", None)
