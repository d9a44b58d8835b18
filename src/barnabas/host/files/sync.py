"""Syncs many files together, faster than one after another.

Each file gets its own sync call, because only that call reports exactly the errors of that file.
syncfs(2) is up to twice as fast. However, it reports the errors of every program on the volume,
including old errors, and it waits for everything that those programs have written.

On macOS, `fsync` only moves data into the drive's cache, and flushing that takes milliseconds. So a
round fsyncs each file, and then flushes each drive once: by Apple's fcntl(2), that persists all that
was fsynced on the device. Nothing in a round is durable, or in any order, before the round returns.
"""

import ctypes
import os
import sys
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from queue import SimpleQueue
from typing import Final

from barnabas.host.files.calls import sync_directory
from barnabas.host.files.file import HostFile

_SYNC_FILE_RANGE_WRITE: Final = 2


def _load_start_writing() -> Callable[[int], object]:
    """Return a function that starts writing a file's dirty pages to disk, without waiting.

    The call is only a hint, and does nothing outside Linux. Its errors are ignored, because the
    sync that follows reports them.
    """
    libc = ctypes.CDLL(None) if sys.platform == "linux" else None
    function = getattr(libc, "sync_file_range", None)
    if function is None:
        return lambda _: None
    function.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
    return lambda fd: function(fd, 0, 0, _SYNC_FILE_RANGE_WRITE)


class GroupSync:
    """Syncs a set of files on several threads.

    Write-back is started for all files before the first sync waits. The device therefore gets their
    writes together, and the file system commits their new sizes together.
    """

    __slots__ = ("_pool", "_start_writing", "_threads")

    def __init__(self, threads: int) -> None:
        self._threads = threads
        # The pool is created here and not on demand, because several threads may call `sync`
        # concurrently. Creating it starts no thread.
        self._pool = ThreadPoolExecutor(threads - 1, "barnabas-sync") if threads > 1 else None
        self._start_writing = _load_start_writing()

    def sync(self, files: Sequence[HostFile]) -> None:
        """Make all `files` durable. Raises the first `OSError`, after every file has been tried.

        If an earlier sync of one of the files has failed, it raises immediately and syncs nothing.
        """
        for file in files:
            file.check_not_failed()
        if len(files) == 1:
            files[0].sync()
            return
        # The file that is synced first is started last. When its data has arrived, so has that of
        # the others, and its commit covers them all.
        for file in reversed(files):
            self._start_writing(file.fileno())
        left, results = deque(files), SimpleQueue[BaseException | None]()
        if self._pool is not None:
            # If the system can't start a thread, the calling thread syncs more of the files.
            with suppress(RuntimeError):
                for _ in range(1, min(self._threads, len(files))):
                    self._pool.submit(_sync_each, left, results)
        _sync_each(left, results)
        for error in [results.get() for _ in files]:
            if error is not None:
                raise error
        if sys.platform == "darwin":
            try:
                for file in {os.fstat(each.fileno()).st_dev: each for each in files}.values():
                    file.sync()  # This flushes its drive for all of them.
            except OSError as error:
                for file in files:
                    file.mark_failed(error)
                raise

    def close(self) -> None:
        """End the threads; idempotent."""
        if self._pool is not None:
            self._pool.shutdown()


def sync_directories(paths: Sequence[str]) -> None:
    """Make the entries of all `paths` durable, in one round."""
    if sys.platform == "darwin":
        for path in paths:
            sync_directory(path, flush=False)
        paths = list({os.stat(path).st_dev: path for path in paths}.values())
    for path in paths:
        sync_directory(path)


def _sync_each(left: deque[HostFile], results: SimpleQueue[BaseException | None]) -> None:
    """Sync files from `left` until it is empty, and put each outcome in `results`."""
    while True:
        try:
            file = left.popleft()
        except IndexError:
            return
        try:
            file.sync(flush=sys.platform != "darwin")
        except BaseException as error:
            results.put(error)
        else:
            results.put(None)
