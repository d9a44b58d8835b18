"""Closes a killed node's coroutines that never started.

Python would otherwise warn that they were never awaited, possibly during a later test.
"""

import gc
import inspect
from collections.abc import Coroutine


def close_unstarted(work: object) -> None:
    """Close `work` if it is a coroutine that has not started, and any such among its arguments.

    If `work` is an object that wraps a coroutine, the wrapped coroutine is closed.
    """
    if inspect.iscoroutine(work):
        if inspect.getcoroutinestate(work) == inspect.CORO_CREATED:
            for argument in inspect.getcoroutinelocals(work).values():
                close_unstarted(argument)
            work.close()
    elif isinstance(work, Coroutine):
        for wrapped in gc.get_referents(work):
            close_unstarted(wrapped)
