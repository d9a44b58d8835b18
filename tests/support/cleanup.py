"""A run leaves no process and no temporary file behind, however it ends.

Each run has one temporary folder, which all its processes inherit in their environment. A separate
process waits for the run to end, kills those that are left, and removes the folder. So this works
after `kill -9` of pytest too. Finding the processes needs Linux's /proc.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from select import select
from unittest.mock import patch

VARIABLE = "TEST_RUN_FOLDER"


@contextmanager
def run_folder() -> Iterator[Path]:
    """The temporary folder of this process and its descendants, until the block ends."""
    folder = Path(tempfile.mkdtemp(prefix="tests-"))
    folder.chmod(0o1777)  # like /tmp: databases run as other users
    if sys.platform == "win32":  # there a pipe can't be watched, and no process would be found
        yield folder
        shutil.rmtree(folder, ignore_errors=True)
        return
    command = [sys.executable, "-I", __file__, str(folder), str(os.getpid())]
    with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True) as cleaner:
        try:
            with (
                patch.dict(os.environ, dict.fromkeys((VARIABLE, "TMPDIR"), str(folder))),
                patch.object(tempfile, "tempdir", str(folder)),
            ):
                yield folder
        finally:
            cleaner.communicate(b"\n")


def _processes_of(folder: str) -> set[int]:
    """Those that inherited the folder, and their descendants, which may have dropped it."""
    found, parents = set(), {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            pid = int(process.name)
            parents[pid] = int((process / "stat").read_bytes().rpartition(b")")[2].split()[1])
            if f"{VARIABLE}={folder}".encode() in (process / "environ").read_bytes():
                found.add(pid)
    while more := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= more
    return found


def _clean_up_after(folder: str, run: int) -> None:
    # A fork of the run may hold the pipe open, so its end alone is not enough of a sign.
    while os.getppid() == run and not select([sys.stdin], [], [], 1)[0]:
        pass
    deadline = time.monotonic() + 10
    while (left := _processes_of(folder)) and time.monotonic() < deadline:
        for pid in left:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.05)
    shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    _clean_up_after(sys.argv[1], int(sys.argv[2]))
