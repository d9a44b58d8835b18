"""Helps a client to clean up when its process ends, and to detect exit and signal handlers."""

import atexit
import os
import signal
import sys
import threading
from collections.abc import Callable
from traceback import walk_tb
from types import FrameType
from typing import Any, Final, NoReturn

_IMPORTED_IN: Final = os.getpid()
_PF_FORKNOEXEC: Final = 0x40
"""Linux's flag for a process that was forked and has not called exec."""


class ExitHook:
    """Calls `callback` when the process ends.

    It normally uses `atexit`. But workers of multiprocessing, Celery and RQ end with `os._exit`,
    which skips `atexit`. So in a forked process, and only there, `install` wraps `os._exit` too.
    """

    def __init__(self, callback: Callable[[], None]) -> None:
        self._callback = callback
        self._wrapped = False
        atexit.register(callback)

    def install(self) -> None:
        """Make sure that the callback runs when the current process ends, even if it is a fork."""
        if self._wrapped or not _is_forked():
            return
        self._wrapped, end = True, os._exit

        def finish_and_exit(status: int) -> NoReturn:
            try:
                self._callback()
            finally:
                end(status)

        os._exit = finish_and_exit


def _is_forked() -> bool:
    multiprocessing = sys.modules.get("multiprocessing")
    if os.getpid() != _IMPORTED_IN or (multiprocessing and multiprocessing.parent_process()):
        return True
    try:
        with open("/proc/self/stat", "rb") as file:
            return bool(int(file.read().rpartition(b")")[2].split()[6]) & _PF_FORKNOEXEC)
    except OSError, IndexError, ValueError:
        return False


def in_exit_handler() -> bool:
    """Whether the caller is running in an `atexit` handler, after the main program has ended."""
    main = threading.main_thread()
    return threading.current_thread() is main and not main.is_alive()


def in_signal_handler() -> bool:
    """Whether the caller is running inside one of the installed signal handlers."""
    if threading.current_thread() is not threading.main_thread():
        return False
    handlers = {_code_of(signal.getsignal(number)) for number in signal.valid_signals()}
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_code not in handlers:
        frame = frame.f_back
    return frame is not None


def raised_by_signal(error: BaseException) -> bool:
    """Whether an exception that this thread has caught was raised by a signal handler."""
    if threading.current_thread() is not threading.main_thread():
        return False
    handlers = [signal.getsignal(number) for number in signal.valid_signals()]
    if isinstance(error, KeyboardInterrupt) and signal.default_int_handler in handlers:
        return True
    codes = set(map(_code_of, handlers))
    return any(frame.f_code in codes for frame, _ in walk_tb(error.__traceback__))


def _code_of(handler: Any) -> object:
    handler = getattr(handler, "func", handler)  # unwrap a `functools.partial`
    return getattr(handler, "__code__", None)
