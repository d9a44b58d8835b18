"""Detects whether a file is still open for writing, in which case its last line may be incomplete."""

import signal
import sys
from typing import IO, Final

WRITER_WAIT_MS: Final = 600_000
"""How long to wait for a writer that has stopped writing to close its file.

The wait needs a limit, because NFS may report a writer that does not exist.
"""


def has_writer(file: IO[bytes]) -> bool:
    """Return whether any process has the file open for writing.

    This works only on Linux, and only for the file's owner. Otherwise the result is False.
    """
    if sys.platform != "linux":
        return False
    import fcntl

    try:
        # Linux refuses a read lease on a file that has a writer. A writer that opens the file
        # during the lease triggers a signal. The default, SIGIO, would kill the worker.
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
