"""Sets a failing exit status when buffered records turn out to be lost during program exit.

An exit handler can set the status only with `os._exit`, which would skip the other handlers and
leave files unflushed. But Python itself exits with status 120 if its final flush of a standard
stream fails. That status means that buffered data was lost, which fits. So this module makes the
final flush of `sys.stderr` fail.
"""

import atexit
import os
import sys
from collections.abc import Callable
from typing import Any


class _FailsAtTheEnd:
    """A wrapper for `sys.stderr` whose `flush` fails during interpreter shutdown."""

    closed = False

    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        self._stream.flush()
        if sys.is_finalizing():
            raise OSError("records were not delivered")


_failed_in: set[int] = set()
"""The ids of the processes that must fail. A forked child would inherit a plain flag."""


def fail_at_exit() -> None:
    """Make the process exit with status 120. All exit handlers still run."""
    _failed_in.add(os.getpid())


def fails_at_exit() -> bool:
    """Whether this process has called `fail_at_exit`."""
    return os.getpid() in _failed_in


# Registered before the producer's exit handler, so it runs after that handler.
@atexit.register
def _apply() -> None:
    if fails_at_exit():
        sys.stderr = _FailsAtTheEnd(sys.stderr)


_last_callbacks: list[Callable[[], None]] = []


class _CallsWhenFreed:
    def __del__(self) -> None:
        while _last_callbacks:
            _last_callbacks.pop()()


def after_exit_handlers(callback: Callable[[], None]) -> None:
    """Call `callback` after all `atexit` handlers have run, even those registered earlier.

    This relies on CPython freeing the handlers' arguments after the last handler returns. Other
    threads are still running at that point. As with `atexit`, later callbacks run first.
    """
    if not _last_callbacks:
        atexit.register(id, _CallsWhenFreed())
    _last_callbacks.append(callback)
