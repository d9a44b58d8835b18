"""How `process` stops, for the consumer and the share consumer, with and without asyncio.

`Stoppable.run` takes a processor through the same phases, whatever the cause of the stop:

| phase    | method   | what happens                                                           |
|----------|----------|------------------------------------------------------------------------|
| opening  | `_open`  | The runner and other resources are set up.                             |
| working  | `_turn`  | Runs after every change, until `_stopping` is set or an error occurs.  |
| draining | `_drain` | No new record starts. Running handlers get the grace time to finish.   |
|          |          | Their results are stored, and all other records are handed back.       |
| ending   | `_end`   | Handler processes exit, and resources are freed.                       |

The grace time is `revoke.timeout.ms`. Draining and ending also run after an error or a
cancellation, so that finished work is not repeated. The cause takes effect only afterwards:

| cause                                | effect                                                |
|--------------------------------------|-------------------------------------------------------|
| `stop_processing`, closing           | `process` returns.                                    |
| an error, or cancellation            | The exception is raised.                              |
| SIGTERM                              | The program exits, with status 0 if nothing failed.   |
| Ctrl-C                               | The signal has its usual effect.                      |

A second Ctrl-C ends the grace time. A second SIGTERM does not, because a wrapper process may
forward the same signal. Signals are deferred by `host/system/stop_signals.py`, which leaves the
program's own signal handlers alone.

A handler that fails after a stop signal does not use up its record's attempts. The signal may have
killed the handler's child processes too, which is not the record's fault.

`run_on_loop` runs a processor for the asyncio API. `run_blocking` runs it in another thread, and
keeps the calling thread free to handle signals.
"""

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Generic, TypeVar

from barnabas.host.background import Latch, LoopThread
from barnabas.host.clock import HostClock
from barnabas.host.system.stop_signals import sigint, sigterm
from barnabas.ports import Clock
from barnabas.telemetry import get_logger

T = TypeVar("T")


class Waiter:
    """Blocks the thread that called a blocking `process`, and lets it handle signals.

    Python runs signal handlers only in the main thread, and only when that thread is awake.
    """

    def __init__(self) -> None:
        self._calls: SimpleQueue[Latch] = SimpleQueue()
        self._is_released = False

    def wait(self) -> None:
        """Wait for `release`."""
        while not self._is_released:
            # Wake up every second, because a signal that the kernel delivers to another thread does
            # not end this wait.
            with suppress(Empty):
                self._calls.get(timeout=1).set()

    def release(self) -> None:
        """End `wait`."""
        self._is_released = True
        self._calls.put(Latch())

    def handle_signals(self) -> None:
        """Wake the waiting thread, and wait until it has handled any pending signals.

        Call this from another thread.
        """
        self._calls.put(awake := Latch())
        awake.wait(2)


class Stoppable(Generic[T]):
    """The base of both processors: one call of `process`, whose result is a T.

    It runs on the event loop on which it is created.
    """

    def __init__(self, clock: Clock, grace_ms: int) -> None:
        self.loop = asyncio.get_running_loop()
        self._clock = clock
        self._grace_ms = grace_ms
        self._on_change = asyncio.Event()
        self._finished = asyncio.Event()
        self.ended = Latch()
        """Set when `run` has ended. Other threads can wait for it."""
        self._woken = self._stopping = False
        self._deadline_ms: int | None = None
        self._error: BaseException | None = None
        self._task: asyncio.Task[object] | None = None
        self.terminated = self.interrupted = False
        self.waiter: Waiter | None = None

    # -- from any thread, and from signal handlers --

    def wake(self) -> None:
        """Schedule a call of `_turn`."""
        if not self._woken:
            self._woken = True
            with suppress(RuntimeError):  # the event loop is closed
                self.loop.call_soon_threadsafe(self._on_change.set)

    def stop(self) -> None:
        """Start no more handlers, and let `run` return."""
        self._stopping = True
        self.wake()

    def terminate(self) -> None:
        """Stop because of SIGTERM.

        A second call changes nothing, because a wrapper process may forward the same signal.
        """
        self.terminated = True
        self.stop()

    def interrupt(self) -> None:
        """Stop because of Ctrl-C.

        A second call ends the grace time, and restores the signal's usual action for a third
        Ctrl-C.
        """
        if self.interrupted:
            sigint.restore()
            self.hurry()
        self.interrupted = True
        self.stop()

    def hurry(self) -> None:
        """Stop, and end the grace time now."""
        self._deadline_ms = self._clock.monotonic_ms()
        self.stop()

    # -- on the event loop --

    async def stopped(self) -> None:
        """Stop, and wait until `run` has ended."""
        self.stop()
        await self._finished.wait()

    async def run(self) -> T:
        """Work until `stop`, cancellation or an error."""
        self._task = asyncio.current_task()
        try:
            await self._open()
            await self._until(self._work)
        except Exception as error:
            self._fail(error)
            raise
        finally:
            self._stopping = True
            try:
                await self._drain()
            finally:
                try:
                    await self._end()
                finally:
                    self._finished.set()
                    self.ended.set()
        if self._error is not None:
            raise self._error
        return self._result()

    def _work(self) -> bool:
        if not self._stopping:
            self._turn()
        return self._stopping

    async def _until(self, condition: Callable[[], bool]) -> None:
        while True:
            self._on_change.clear()
            self._woken = False
            if condition():
                return
            await self._on_change.wait()

    def _grace_left_ms(self) -> int:
        """Return the remaining grace time. The first call starts it."""
        if self._deadline_ms is None:
            self._deadline_ms = self._clock.monotonic_ms() + self._grace_ms
        return max(0, self._deadline_ms - self._clock.monotonic_ms())

    async def _within_grace(self, is_done: Callable[[], bool]) -> None:
        """Wait until `is_done()`, or the end of the grace time."""
        timer = self._clock.call_later(self._grace_left_ms(), self.hurry)
        try:
            await self._until(lambda: is_done() or not self._grace_left_ms())
        finally:
            timer.cancel()

    def _is_signalled(self) -> bool:
        """Whether SIGTERM or Ctrl-C has arrived.

        A handler's failure does not count then, because the signal may have killed the handler's
        child processes too.
        """
        if self.waiter is not None and not self._stopping:
            self.waiter.handle_signals()
        return self.terminated or self.interrupted

    def _is_cut_short(self, error: BaseException) -> bool:
        """Whether a handler's error came from a signal handler or from cancelling `process`.

        Such an error is not the record's failure. An exception from a signal handler also becomes
        the error that ends `process`.
        """
        if isinstance(error, Interrupted):
            self._fail(error.args[0])
            return True
        cancelling = self._task is not None and self._task.cancelling() > 0
        return cancelling and isinstance(error, asyncio.CancelledError)

    def _fail(self, error: BaseException) -> None:
        if self._error is None:
            self._error = error
        self.stop()

    async def _open(self) -> None:
        """Set up the runner and other resources, before the first `_turn`."""
        raise NotImplementedError

    def _turn(self) -> None:
        """React to new records, ended handlers and other changes. Called after each wake-up."""
        raise NotImplementedError

    async def _drain(self) -> None:
        """Wait for handlers with `_within_grace`, store their results, and hand back the rest."""
        raise NotImplementedError

    async def _end(self) -> None:
        """Free all resources."""
        raise NotImplementedError

    def _result(self) -> T:
        raise NotImplementedError


class Interrupted(Exception):
    """Wraps an exception that a signal handler raised while a coroutine handler was running."""


async def run_on_loop(processor: Stoppable[T]) -> T:
    """Run a processor in the caller's task, and defer SIGTERM and Ctrl-C until it has stopped.

    If Ctrl-C were not deferred, `asyncio.run` could cancel the handlers along with all other tasks.
    """
    status = 0
    try:
        with sigterm.calling(processor.terminate), sigint.calling(processor.interrupt):
            result = await processor.run()
    except Exception:
        status = 1
        # Log the error, because the program may exit before anything reports it.
        if processor.terminated or processor.interrupted:
            get_logger("barnabas.client").exception("process() failed while it stopped")
        raise
    finally:
        if processor.terminated and not sigterm.is_active:
            # Exit from an event loop callback, so that `asyncio.run` cancels every task and they
            # can clean up.
            processor.loop.call_soon(sys.exit, status)
        elif processor.interrupted and not sigint.is_active:
            sigint.deliver()
    if not (processor.terminated or processor.interrupted):
        return result
    # After a signal, the caller must not continue, so cancel it. First wait until no other
    # processor is still stopping, because cancelling the caller could end the program.
    while True:
        await HostClock(processor.loop).sleep(50)
        if not sigterm.is_active:
            raise asyncio.CancelledError


def run_blocking(create: Callable[[], Stoppable[T]]) -> T:
    """Create a processor on an event loop in another thread, and wait for it.

    If a signal handler raises an exception in the meantime, such as `KeyboardInterrupt`, the
    processor is stopped first, and the exception is raised afterwards. A second such exception ends
    the grace time.
    """
    thread, waiter = LoopThread("barnabas-process", survives_exit=True), Waiter()
    results: list[T] = []
    errors: list[BaseException] = []

    async def begin() -> Stoppable[T]:
        return create()

    async def run() -> None:
        try:
            results.append(await processor.run())
        except BaseException as error:  # a `SystemExit` would end the event loop
            errors.append(error)
        waiter.release()

    try:
        processor = thread.call(begin())
        processor.waiter = waiter
        with sigterm.calling(processor.terminate):
            asyncio.run_coroutine_threadsafe(run(), thread.loop)
            try:
                waiter.wait()
            except BaseException:
                try:
                    processor.interrupted = True
                    processor.stop()
                    waiter.wait()
                finally:
                    processor.hurry()
                    waiter.wait()
                if not errors:
                    raise
    finally:
        thread.stop()
    if errors:
        raise errors[0]
    if processor.terminated:
        sys.exit(0)
    return results[0]
