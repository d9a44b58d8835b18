"""Runs a user's shell command, and ends all of its processes together.

The command knows nothing of our lifeline (`parents.py`), so this process watches that for it. The
command is first interrupted as by Ctrl-C, because a Python program then closes its clients, and its
group need not wait for a session to time out. SIGTERM and SIGKILL follow if that does not end it.
A second request to stop ends the waiting.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sized
from contextlib import suppress
from typing import Final

from barnabas.host.subprocesses.parents import OWN_GROUP, VARIABLES, watch_lifeline

_GRACE_S: Final = 30
"""As long as the running handlers of a worker may take, by the default of `revoke.timeout.ms`."""
_STEPS: Final = (
    ("SIGINT", 5, f"It is still running, and has {_GRACE_S} s more to stop."),
    ("SIGTERM", _GRACE_S, "It has not stopped, and is killed."),
)
"""Each signal, the seconds to wait after it, and what to say if they pass."""
_POLL_S: Final = 0.05


def _end(shell: subprocess.Popen[bytes], requests: Sized) -> None:
    if sys.platform == "win32":
        subprocess.run(["taskkill", "/T", "/F", "/PID", str(shell.pid)], capture_output=True)
        return
    # Signalling the group fails once it is empty. On macOS that is a PermissionError.
    with suppress(ProcessLookupError, PermissionError):
        for name, seconds, text in _STEPS:
            os.killpg(shell.pid, signal.Signals[name])
            deadline = time.monotonic() + seconds
            while time.monotonic() < deadline and len(requests) < 2:
                time.sleep(_POLL_S)
                shell.poll()
                os.killpg(shell.pid, 0)
            if len(requests) < 2:
                with suppress(OSError):  # The parent may have died.
                    os.write(2, f"{text}\n".encode())
        os.killpg(shell.pid, signal.SIGKILL)


def main(command: str) -> int:
    """Return the command's exit status, as a shell reports it."""
    asked: list[int] = []
    # A handler for SIGINT also undoes an inherited SIG_IGN, which would pass on to the command.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: asked.append(number))
    watch_lifeline()
    variables = json.loads(os.environ.pop(VARIABLES))
    shell = subprocess.Popen(command, shell=True, env=os.environ | variables, **OWN_GROUP)
    while shell.poll() is None and not asked:
        time.sleep(_POLL_S)
    _end(shell, asked)
    status = shell.wait()
    return 128 - status if status < 0 else status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
