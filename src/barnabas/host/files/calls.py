"""File system calls that behave the same on Linux, macOS and Windows.

Code that works with file descriptors uses these functions instead of those in `os`, which differ
between systems:

- On Windows, a file from `os.open` translates line endings and ends at a Ctrl-Z.
- `pread` and `fdatasync` are missing on some systems.
- On macOS, `fsync` leaves the data in the drive's cache.

Every function here may raise `OSError`.
"""

import errno
import os
import sys
import time
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from barnabas.host.files.optional_calls import REFUSED
from barnabas.ports import Buffer

__all__ = [
    "NO_WAIT",
    "SHARING_VIOLATION",
    "native_path",
    "open_descriptor",
    "pread",
    "pwrite",
    "pwritev",
    "replace",
    "sync_data",
    "sync_directory",
    "volume_size",
    "when_not_held",
]

NO_WAIT: Final[int] = getattr(os, "O_NONBLOCK", 0)
"""A flag for `open_descriptor`: don't block until a named pipe has a writer."""

SHARING_VIOLATION: Final = 32
"""The Windows error code for opening a file that another program has opened without sharing."""

_T = TypeVar("_T")
_HELD_PAUSES_S: Final = (0.002, 0.01, 0.03, 0.06, 0.1, 0.3, 0.5)
_HELD_ERRORS: Final = (5, SHARING_VIOLATION, 33, 145)
"""The Windows error codes that can mean that a file is open in another program.

They are: access denied, sharing violation, lock violation, and directory not empty. The last occurs
because a deleted file stays in its directory until it is closed.
"""

if sys.platform == "win32":
    from barnabas.host.files.windows import (
        native_path,
        open_descriptor,
        pread,
        pwrite,
        pwritev,
        sync_data,
        sync_directory,
    )
else:

    def native_path(path: str | os.PathLike[str]) -> str:
        """Convert `path` to the form that should be passed to the functions of `os`."""
        return os.fspath(path)

    def open_descriptor(path: str | os.PathLike[str], flags: int, mode: int = 0o666) -> int:
        """`os.open` in binary mode. The file can be renamed while open. Don't pass O_TRUNC."""
        return os.open(path, flags, mode)

    def pread(fd: int, n: int, position: int) -> bytes:
        """Read up to `n` bytes at `position`.

        On Windows, no other thread may use `fd` during the call.
        """
        return os.pread(fd, n, position)

    def pwrite(fd: int, data: Buffer, position: int) -> int:
        """Write `data` at `position`, and return the number of bytes written.

        On Windows, no other thread may use `fd` during the call.
        """
        return os.pwrite(fd, data, position)

    def pwritev(fd: int, buffers: Sequence[Buffer], position: int) -> int:
        """Like `pwrite`, but writes several buffers consecutively."""
        return os.pwritev(fd, buffers, position)

    def sync_data(fd: int) -> None:
        """Return once the file's bytes and length would survive a power cut."""
        if sys.platform == "darwin":
            _sync_whole(fd)
        else:
            os.fdatasync(fd)

    def sync_directory(path: str | os.PathLike[str], *, flush: bool = True) -> None:
        """Return once the names in a directory would survive a power cut.

        With `flush=False`, the caller still has to flush the drive (`sync.py`).
        """
        fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            (_sync_whole if flush else os.fsync)(fd)
        except OSError as error:
            if error.errno != errno.EINVAL:  # some file systems have no fsync for directories
                raise
        finally:
            os.close(fd)

    def _sync_whole(fd: int) -> None:
        """Sync data and metadata. On macOS, also flush the drive's cache."""
        if sys.platform == "darwin":
            import fcntl

            try:
                fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
            except OSError as error:  # network file systems have only fsync
                if error.errno not in (*REFUSED, errno.ENOTTY):
                    raise
            else:
                return
        os.fsync(fd)


def when_not_held(
    change: Callable[[], _T], path: str | os.PathLike[str], errors: Sequence[int] = _HELD_ERRORS
) -> _T:
    """Run `change`, which opens, renames or deletes `path`, and return its result.

    On Windows it is retried for one second while another program has the file open, as virus
    scanners do with every new file. After that, `OSError` with EBUSY is raised.
    """
    pauses = iter(_HELD_PAUSES_S)
    while True:
        try:
            return change()
        except OSError as error:
            if getattr(error, "winerror", None) not in errors:
                raise
            if (pause := next(pauses, None)) is None:
                text = f"Another program has it open, or it is read-only ({error.strerror})"
                raise OSError(errno.EBUSY, text, os.fspath(path)) from error
        time.sleep(pause)


def replace(source: str | os.PathLike[str], target: str | os.PathLike[str]) -> None:
    """Atomically rename `source` to `target`, replacing it. Retries as `when_not_held` does."""
    when_not_held(lambda: os.replace(native_path(source), native_path(target)), source)


def volume_size(path: str) -> tuple[int, int]:
    """(total, usable) bytes of the volume that holds `path`."""
    if sys.platform == "win32":
        import shutil

        usage = shutil.disk_usage(native_path(path))
        return usage.total, usage.free
    volume = os.statvfs(path)
    return volume.f_blocks * volume.f_frsize, volume.f_bavail * volume.f_frsize
