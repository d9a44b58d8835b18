"""Shields a child process from its parent's Ctrl-C, and lets it detect the parent's death."""

import os
import sys
from typing import Any, Final

_CREATE_NEW_PROCESS_GROUP: Final = 0x200
_PR_SET_PDEATHSIG: Final = 1

OWN_GROUP: Final[dict[str, Any]] = (
    {"creationflags": _CREATE_NEW_PROCESS_GROUP}
    if sys.platform == "win32"
    else {"start_new_session": True}
)
"""Arguments for `Popen` that give the child its own process group.

Ctrl-C in a terminal then reaches only the parent.
"""

LIFELINE: Final = "BARNABAS_LIFELINE"
"""The environment variable that tells a child that its standard input is a lifeline.

A lifeline is a pipe that the parent keeps open, so EOF on it means "stop". See `watch_lifeline`.
"""

VARIABLES: Final = "BARNABAS_COMMAND_VARIABLES"
"""The environment variable with those of a user's command, as JSON. See `command_main.py`."""


class Parent:
    """The parent of this process, identified by the process id that it passed to us."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        if sys.platform == "win32":
            # On Windows, `getppid` doesn't change when the parent dies, and in a virtual
            # environment it returns the id of a launcher. So we watch a handle to the parent
            # instead.
            import _winapi

            try:
                self._handle: int | None = _winapi.OpenProcess(_winapi.SYNCHRONIZE, False, pid)
            except OSError:
                self._handle = None

    def is_alive(self) -> bool:
        """Whether the parent is still running."""
        if sys.platform == "win32":
            import _winapi

            handle = self._handle
            return handle is not None and _winapi.WaitForSingleObject(handle, 0) != 0
        return os.getppid() == self._pid

    def die_together(self) -> None:
        """Have the kernel kill this process when the thread that started it ends. Linux only."""
        if sys.platform == "linux":
            import ctypes
            import signal

            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def take_input() -> int:
    """Move standard input to a new descriptor and return it. The null device takes its place.

    On Windows, a blocked read of standard input also blocks any thread that loads a library that
    inspects standard input.
    """
    moved = os.dup(0)
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    return moved


def watch_lifeline() -> None:
    """If `children.start_child` started this process, send it SIGTERM when its input ends.

    The process therefore stops cleanly when its parent dies. On Windows, closing that input is also
    the only way for the parent to request a clean stop.
    """
    if not os.environ.pop(LIFELINE, None):
        return
    import signal
    import threading

    def wait(pipe: int) -> None:
        try:
            os.read(pipe, 1)
        finally:
            if sys.platform == "win32":
                # On Windows, `os.kill` would end the process without running its handler.
                signal.raise_signal(signal.SIGTERM)
            else:
                os.kill(os.getpid(), signal.SIGTERM)

    threading.Thread(target=wait, args=(take_input(),), name="lifeline", daemon=True).start()
