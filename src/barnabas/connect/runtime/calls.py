"""Calls a connector's methods from a thread that may block, whether they are plain or async.

`in_thread` goes the other way: it lets the worker's event loop call a function that may block.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import TypeVar, TypeVarTuple, overload

from barnabas.host.background import LoopThread

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


class Caller:
    """Calls plain and async methods alike, and waits for their results.

    All async methods run on one event loop in a separate thread. That loop keeps running between
    calls, until the `with` block ends.
    """

    def __init__(self) -> None:
        self._thread: LoopThread | None = None

    def __enter__(self) -> Caller:
        return self

    def __exit__(self, *_: object) -> None:
        if self._thread is not None:
            self._thread.call(_cancel_others())
            self._thread.stop()

    @overload
    def __call__(
        self, method: Callable[[*Arguments], Awaitable[T]], *arguments: *Arguments
    ) -> T: ...

    @overload
    def __call__(
        self, method: Callable[[*Arguments], T | Awaitable[T]], *arguments: *Arguments
    ) -> T: ...

    @overload
    def __call__(
        self,
        method: Callable[[*Arguments], T | Awaitable[T]],
        *arguments: *Arguments,
        until: threading.Event,
    ) -> T | None: ...

    def __call__(
        self,
        method: Callable[[*Arguments], T | Awaitable[T]],
        *arguments: *Arguments,
        until: threading.Event | None = None,
    ) -> T | None:
        """Call `method` and return its result.

        If `until` is set while an async method runs, the method is cancelled and the result is
        None.
        """
        result = method(*arguments)
        if not isinstance(result, Awaitable):
            return result
        if self._thread is None:
            self._thread = LoopThread("barnabas-connect-loop")
        future = asyncio.run_coroutine_threadsafe(_awaited(result), self._thread.loop)
        while until is not None and not wait([future], 0.1).done:
            if until.is_set() and future.cancel():
                return None
        done: T = future.result()
        return done


async def _awaited(result: Awaitable[T]) -> T:
    return await result


async def _cancel_others() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    if others:
        await asyncio.wait(others, timeout=1)


async def in_thread(function: Callable[[], T]) -> T:
    """Run `function` in a new daemon thread, and return its result.

    Unlike with `asyncio.to_thread`, a plugin that hangs neither occupies a thread pool nor keeps
    the process from exiting.
    """
    future: Future[T] = Future()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                result = function()
            except Exception as error:
                with suppress(RuntimeError):  # the event loop has been closed
                    future.set_exception(error)
            else:
                with suppress(RuntimeError):
                    future.set_result(result)

    threading.Thread(target=run, name="barnabas-connect-call", daemon=True).start()
    return await asyncio.wrap_future(future)
