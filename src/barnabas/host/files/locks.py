"""File locks that exclude other processes, including an Apache Kafka broker."""

import errno
import os
import struct
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from barnabas.host.files.calls import open_descriptor
from barnabas.host.files.optional_calls import REFUSED

_OFD_SETLK: int | None = 37 if sys.platform == "linux" else None
"""F_OFD_SETLK, the fcntl command for a lock that belongs to one open file, not to the process.

macOS has the command too, but its `struct flock` has another layout.
"""

_held_by_process: set[tuple[int, int, int]] = set()
"""The (process id, device, inode) of each file on which we hold a plain POSIX lock.

Such a lock does not exclude the process that holds it. It is also lost when that process closes any
descriptor of the file. So `lock_file` checks this set before it opens a file.
"""
_guard = threading.Lock()


def lock_file(path: str, *, create: bool = True) -> Callable[[], None]:
    """Take the exclusive lock on `path`, and return the function that releases it.

    The lock conflicts with Kafka's lock on `.lock` (FileChannel.tryLock), and with other calls in
    this process. Raises `BlockingIOError` if the lock is already held, and `OSError` for any other
    failure.
    """
    with _guard:
        with suppress(FileNotFoundError):
            if _held_by_process and _identity(os.stat(path)) in _held_by_process:
                raise BlockingIOError(errno.EAGAIN, "locked by this process", path)
        fd = open_descriptor(path, os.O_RDWR | (os.O_CREAT if create else 0), 0o644)
        try:
            undo = _set_lock(fd)
        except BaseException as error:
            os.close(fd)
            if isinstance(error, OSError) and error.errno in (errno.EACCES, errno.EAGAIN):
                raise BlockingIOError(errno.EAGAIN, "locked by another process", path) from error
            raise
    held = [fd]

    def release() -> None:
        while held:
            with suppress(OSError):
                undo()
            os.close(held.pop())

    return release


def is_locked(path: str) -> bool:
    """Whether any process holds the lock on a file. False if the file can't be opened."""
    try:
        lock_file(path, create=False)()
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _identity(status: os.stat_result) -> tuple[int, int, int]:
    return os.getpid(), status.st_dev, status.st_ino


def _set_lock(fd: int) -> Callable[[], None]:
    """Lock the open file `fd`. Returns a function that must be called before `fd` is closed."""
    if sys.platform == "win32":
        from barnabas.host.files.windows import set_lock

        set_lock(fd, True)
        return lambda: set_lock(fd, False)
    import fcntl

    if _OFD_SETLK is not None:
        # struct flock: type, whence, start, length (0 = to the end), pid (must be 0)
        whole_file = struct.pack("hhqqi0q", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
        try:
            fcntl.fcntl(fd, _OFD_SETLK, whole_file)
        except OSError as error:
            # EACCES means that the lock is held, not that the call is unsupported.
            if error.errno == errno.EACCES or error.errno not in REFUSED:
                raise
        else:
            return lambda: None
    fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    identity = _identity(os.fstat(fd))
    _held_by_process.add(identity)
    return lambda: _held_by_process.discard(identity)


@contextmanager
def folder_locked(folder: Path) -> Iterator[None]:
    """Hold an exclusive lock on `folder` for the block, waiting while another process has it."""
    # Windows can lock only files.
    if sys.platform == "win32":
        with ExitStack() as stack:
            while True:
                with suppress(BlockingIOError):
                    stack.callback(lock_file(str(folder / ".barnabas.lock")))
                    break
                time.sleep(0.01)
            yield
    else:
        import fcntl

        fd = os.open(folder, os.O_RDONLY)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)
