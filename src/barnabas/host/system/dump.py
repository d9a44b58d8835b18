"""Dumps what the process is doing on SIGQUIT, as a JVM does.

First, faulthandler writes the stack of the interrupted thread to stderr. That is usually the event
loop's. It does so inside the signal handler, which works even if the loop is stuck in a call that
never returns. When the loop next runs, it adds all threads, its tasks and the program's state.

The signal handler must not read other threads' stacks. It does not hold the GIL, so they may free
their frames meanwhile, and the process would crash.
"""

import asyncio
import faulthandler
import logging
import signal
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import islice
from traceback import walk_stack
from types import FrameType
from typing import Any, Final, TypeAlias

from barnabas.telemetry import get_logger

Line: TypeAlias = tuple[str, Mapping[str, object]]
"""One log line of a dump: its message and its structured fields."""

TASKS_MAX: Final = 200
FRAMES_MAX: Final = 16
THREAD_FRAMES_MAX: Final = 100

log = get_logger("barnabas.dump")


@contextmanager
def dump_on_signal(
    loop: asyncio.AbstractEventLoop, more: Callable[[], Iterable[Line]]
) -> Iterator[None]:
    """Within the block, make SIGQUIT dump the threads, the tasks and the lines that `more` returns.

    `more` must limit the number of its lines.
    """
    # Windows has no SIGQUIT.
    if sys.platform == "win32":
        yield
        return
    # A dump is explicitly requested, so it is logged whatever the configured level.
    log.setLevel(logging.INFO)
    # The order matters. faulthandler chains to the handler installed before it, which wakes the
    # event loop.
    loop.add_signal_handler(signal.SIGQUIT, dump, loop, more)
    faulthandler.register(
        signal.SIGQUIT, file=sys.__stderr__ or sys.stderr, all_threads=False, chain=True
    )
    try:
        yield
    finally:
        faulthandler.unregister(signal.SIGQUIT)
        loop.remove_signal_handler(signal.SIGQUIT)


def dump(loop: asyncio.AbstractEventLoop, more: Callable[[], Iterable[Line]]) -> None:
    """Write the stacks of all threads, then log the tasks of `loop` and the lines of `more`."""
    stderr = sys.__stderr__ or sys.stderr
    stderr.write("\n".join(_thread_stacks()))
    stderr.flush()
    tasks = asyncio.all_tasks(loop)
    log.info("dump", extra={"tasks": len(tasks)})
    for task in islice(sorted(tasks, key=asyncio.Task.get_name), TASKS_MAX):
        log.info("task", extra={"task": task.get_name(), "stack": stack_of(task.get_coro())})
    for about, particulars in more():
        log.info(about, extra=dict(particulars))
    log.info("end of the dump")


def _thread_stacks() -> Iterator[str]:
    """Lines in faulthandler's format. It would itself end the list at a thread that is starting."""
    for thread, top in sys._current_frames().items():
        yield f"Thread {thread:#018x} (most recent call first):"
        for frame, line in islice(walk_stack(top), THREAD_FRAMES_MAX):
            yield f'  File "{frame.f_code.co_filename}", line {line} in {frame.f_code.co_name}'
        yield ""


def stack_of(coroutine: Any) -> str:
    """The stack of a suspended coroutine on one line: `file:line function`, outermost first."""
    frames: list[str] = []
    while coroutine is not None and len(frames) < FRAMES_MAX:
        frame: FrameType | None = getattr(coroutine, "cr_frame", None) or getattr(
            coroutine, "gi_frame", None
        )
        if frame is None:
            break
        name = frame.f_code.co_filename.rpartition("/barnabas/")[2].rpartition("/lib/")[2]
        frames.append(f"{name}:{frame.f_lineno} {frame.f_code.co_qualname}")
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "gi_yieldfrom", None)
    return " > ".join(frames)
