"""Runs an event loop in a background thread, for the blocking APIs.

A signal handler may call this module while the code that it interrupted is inside this module too.
A waiting caller must therefore never hold a lock that the loop's thread needs. `threading.Event`
and `concurrent.futures.Future` do take such a lock, so `Latch` is used instead.
"""

import asyncio
import atexit
import os
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, TypeVar

from barnabas.host.exit_status import after_exit_handlers
from barnabas.host.loop import new_event_loop

T = TypeVar("T")

Lock = threading.Lock
RLock = threading.RLock
Thread = threading.Thread
current_thread = threading.current_thread
thread_id = threading.get_ident
process_id = os.getpid
at_exit = atexit.register
is_finalizing = sys.is_finalizing
"""Whether the exit handlers are over, as in a `__del__` at exit. No other thread will run again."""

EXIT_WAIT_S: Final = 60.0
"""How long an exiting program waits for an event loop that is still shutting down."""
_PARK_S: Final = 1.0
"""How long a loop pauses at exit. It is finite, so that a program which goes on does not hang."""


class Latch:
    """A one-shot event that any thread can set or wait for. Ctrl-C interrupts a wait."""

    __slots__ = ("_waiters", "error", "is_set")

    def __init__(self) -> None:
        self._waiters: list[threading.Lock] = []
        self.is_set = False
        self.error: BaseException | None = None

    def set(self, error: BaseException | None = None) -> None:
        """Wake all waiters. If `error` is given, they raise it."""
        self.error = error
        self.is_set = True
        while self._waiters:
            with suppress(IndexError):  # another thread took the last waiter
                self._waiters.pop().release()

    def wait(self, timeout: float | None = None) -> bool:
        """Wait up to `timeout` seconds for `set`. Returns False on a timeout.

        Raises the error that was given to `set`, if any.
        """
        if not self.is_set:
            _check_threads_run()
            waiter = Lock()
            waiter.acquire()
            self._waiters.append(waiter)
            limit = -1 if timeout is None else min(max(timeout, 0), threading.TIMEOUT_MAX)
            if not self.is_set and not waiter.acquire(timeout=limit):
                with suppress(ValueError):
                    self._waiters.remove(waiter)
                return False
        if self.error is not None:
            raise self.error
        return True


class LoopStopped(RuntimeError):
    """The event loop stopped before a call had finished."""


def _check_threads_run() -> None:
    if is_finalizing():
        raise LoopStopped("the program has ended, and its threads with it: use atexit, not __del__")


class _Call:
    """A coroutine that runs on the event loop while another thread waits for its result."""

    def __init__(self, work: Coroutine[Any, Any, Any]) -> None:
        self.latch = Latch()
        self.work = work
        self.task: asyncio.Task[Any] | None = None

    def start(self) -> None:
        self.task = asyncio.ensure_future(self.work)
        self.task.add_done_callback(self._done)

    def _done(self, task: asyncio.Task[Any]) -> None:
        self.latch.set(
            LoopStopped("the call was cancelled") if task.cancelled() else task.exception()
        )

    def cancel(self) -> None:
        if self.task is not None:
            self.task.cancel()


class LoopThread:
    """Runs an event loop in a daemon thread until `stop` is called.

    The argument `stopped` creates the exception that `call` raises if the loop stops before the
    call has finished. With `survives_exit`, `sys.exit()` in a task fails only that task, and the
    loop keeps running.

    The constructor raises `RuntimeError` if gevent or eventlet has replaced Python's threads.
    """

    def __init__(
        self,
        name: str,
        stopped: Callable[[], Exception] | None = None,
        *,
        survives_exit: bool = False,
    ) -> None:
        _refuse_green_threads()
        _check_threads_run()
        self._survived = (SystemExit, KeyboardInterrupt) if survives_exit else ()
        self.loop = new_event_loop()
        self.loop.set_exception_handler(_report)
        self.pid = os.getpid()
        self._stopping = False
        self._stopped = stopped or (lambda: LoopStopped(f"{name} has stopped"))
        self._calls: set[_Call] = set()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        _running.add(self)
        try:
            while not self._stopping:
                with suppress(*self._survived):
                    self.loop.run_forever()
                    break
            self.loop.run_until_complete(self.loop.shutdown_asyncgens())
        finally:
            _running.discard(self)
            self.loop.close()
            for call in list(self._calls):
                if not call.latch.is_set:
                    call.latch.set(LoopStopped())

    @property
    def is_current(self) -> bool:
        """Whether the caller is running on the event loop's thread."""
        return threading.current_thread() is self._thread

    @property
    def alive(self) -> bool:
        """Whether the event loop is running. False after `stop`, and always in a forked child."""
        return not is_finalizing() and self.pid == os.getpid() and self._thread.is_alive()

    def soon(self, callback: Callable[[], object]) -> None:
        """Schedule `callback` on the event loop. Raises `RuntimeError` if the loop is closed."""
        _check_threads_run()
        self.loop.call_soon_threadsafe(callback)

    def call(self, work: Coroutine[Any, Any, T], timeout: float | None = None) -> T:
        """Run a coroutine on the event loop, and wait for its result.

        Ctrl-C cancels the coroutine. After `timeout` seconds it is cancelled too, and
        `TimeoutError` is raised.
        """
        if self.is_current:
            work.close()
            raise RuntimeError("a callback of the client must not wait for the client")
        call = _Call(work)
        self._calls.add(call)
        try:
            try:
                self.soon(call.start)
            except RuntimeError:
                work.close()
                raise LoopStopped from None
            if not call.latch.wait(timeout):
                raise TimeoutError
        except LoopStopped:
            raise self._stopped() from None
        except BaseException:
            with suppress(RuntimeError):
                self.soon(call.cancel)
            raise
        finally:
            self._calls.discard(call)
        assert call.task is not None
        result: T = call.task.result()
        return result

    def stop(self) -> None:
        """Stop the event loop and wait for its thread. Idempotent."""
        if self.alive and not self.is_current:
            with suppress(RuntimeError):  # the loop is closed already
                self.soon(self._stop_loop)
            self._thread.join()

    def _stop_loop(self) -> None:
        self._stopping = True
        self.loop.stop()

    def join_at_exit(self) -> None:
        """Make the program wait at exit for this event loop, which will stop by itself."""
        at_exit(self.join)

    def join(self, timeout_s: float = EXIT_WAIT_S) -> None:
        """Wait up to `timeout_s` seconds for an event loop that will stop by itself."""
        if self.alive:
            self._thread.join(timeout_s)

    def end_after(self, work: Coroutine[Any, Any, object]) -> None:
        """Run `work` on the event loop, then stop the loop.

        This method never blocks, so a finalizer may call it.
        """

        def start() -> None:
            self._last = self.loop.create_task(work)
            self._last.add_done_callback(lambda _: self._stop_loop())

        try:
            self.soon(start)
        except RuntimeError:
            work.close()


_running: set[LoopThread] = set()


def _park_running_loops() -> None:
    """Make each loop that still runs at exit wait in Python code, instead of in uvloop.

    A timer or a packet that wakes uvloop after the interpreter has gone crashes the process. A
    thread that wakes from `time.sleep` by then is ended safely, like any daemon thread.
    """

    def park(parked: Latch) -> None:
        parked.set()
        time.sleep(_PARK_S)

    latches = {each: Latch() for each in list(_running) if each.alive}
    for thread, latch in latches.items():
        with suppress(RuntimeError):  # The loop has closed meanwhile.
            thread.loop.call_soon_threadsafe(park, latch)
    for latch in latches.values():
        latch.wait(_PARK_S / 2 / len(latches))


after_exit_handlers(_park_running_loops)


def _report(
    loop: asyncio.AbstractEventLoop,
    context: dict[str, Any],
    # Bound here, because the module's globals are gone while the interpreter shuts down.
    finalizing: Callable[[], bool] = sys.is_finalizing,
) -> None:
    """The loop's exception handler: the default one, but silent during interpreter shutdown.

    A client that is still open at that point has unfinished tasks, and they are not errors.
    """
    if not finalizing():
        loop.default_exception_handler(context)


def _refuse_green_threads() -> None:
    """Raise `RuntimeError` if gevent or eventlet has replaced threads with greenlets.

    An event loop in a greenlet would block all other greenlets, or be blocked by them.
    """
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent is not None and gevent.is_module_patched("threading"):
        library = "gevent"
    elif eventlet is not None and eventlet.is_monkey_patched("thread"):
        library = "eventlet"
    else:
        return
    raise RuntimeError(
        f"{library} has replaced Python's threads, and this client needs a real one. Use it in a "
        f"process that {library} has not patched, such as a prefork or threaded worker."
    )


def at_fork(in_child: Callable[[], None]) -> None:
    """Call `in_child` in every child process that Python forks.

    A fork made by C code may skip the hook, so callers must also compare `process_id()`.
    """
    if hasattr(os, "register_at_fork"):  # not on Windows
        os.register_at_fork(after_in_child=in_child)


def held_by_caller(lock: Any) -> bool:
    """Whether the calling thread holds this `RLock`."""
    return bool(lock._is_owned())
