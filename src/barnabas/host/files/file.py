"""The `ports.File` of a real machine: positional reads and writes, and syncs."""

import errno
import os
from collections.abc import Sequence
from time import perf_counter_ns
from typing import Final

from barnabas.host.files.calls import pread, pwrite, pwritev, sync_data
from barnabas.host.files.file_region import HostFileRegion
from barnabas.host.files.optional_calls import REFUSED
from barnabas.host.files.page_cache import cached_until, is_fully_cached, is_warm
from barnabas.ports import Buffer

IOV_MAX: Final = 1024
"""The most buffers that one pwritev call accepts on Linux and macOS (limits.h)."""

SCRATCH_BYTES: Final = 1 << 20
"""The size of the reusable buffers that `pread_nowait` reads into.

A new 1 MiB bytearray costs 0.6 ms in page faults. Reuse cuts a `pread_nowait` of 1 MiB from 655 µs
to 68 µs, and one of 64 KiB from 7.4 µs to 5.8 µs.
"""

CACHE_CHECK_BYTES: Final = 8192
"""`pread_nowait` checks the page cache before a read of at least this size.

Smaller reads are nearly always at the end of a log, which is cached.
"""

CACHE_CHECK_VALID_NS: Final = 20_000_000
"""How long a page-cache check stays valid, so that one check covers a dozen sequential reads."""

_RWF_NOWAIT: int | None = getattr(os, "RWF_NOWAIT", None)
"""The flag for a read that fails instead of blocking, or None if Python lacks it.

Even on Linux it is missing if Python was built against an old glibc, as conda-forge's is.
"""


class ScratchPool:
    """A pool of reusable read buffers for `pread_nowait`.

    It needs no lock, because a list's `pop` and `append` are atomic.
    """

    __slots__ = ("_free",)

    def __init__(self) -> None:
        self._free: list[memoryview] = []

    def take(self) -> memoryview:
        """Take a buffer of `SCRATCH_BYTES` for the caller's exclusive use."""
        try:
            return self._free.pop()
        except IndexError:
            return memoryview(bytearray(SCRATCH_BYTES))

    def give(self, buffer: memoryview) -> None:
        """Return a buffer to the pool."""
        self._free.append(buffer)


def read_start(path: str | os.PathLike[str], nbytes: int) -> bytes:
    """Read up to `nbytes` from the start of a file, expanding `~` in `path`. Raises `OSError`."""
    with open(os.path.expanduser(path), "rb") as file:
        return file.read(nbytes)


class HostFile:
    """The `ports.File` for an open file descriptor.

    Close it only while no other thread is inside one of its methods. The kernel reuses descriptor
    numbers, so that thread could end up using another file.
    """

    __slots__ = (
        "_failed",
        "_fd",
        "_look_on_ns",
        "_path",
        "_scratch",
        "_seen",
        "_seen_ns",
    )

    def __init__(self, fd: int, path: str, scratch: ScratchPool) -> None:
        self._fd = fd
        self._path = path
        self._scratch = scratch
        self._failed: OSError | None = None
        #: The start and end of the range last found in the page cache, and the time of that check.
        self._seen = (0, 0)
        self._seen_ns = 0
        #: `_see` does not look ahead in the page cache until this time. It sets the time when a
        #: look-ahead finds nothing more that is cached.
        self._look_on_ns = 0

    @property
    def path(self) -> str:
        """The absolute path under which the file was opened."""
        return self._path

    def fileno(self) -> int:
        """The file descriptor; -1 after `close`."""
        return self._fd

    def size(self) -> int:
        """Current length in bytes."""
        return os.fstat(self._fd).st_size

    def pread(self, n: int, position: int) -> bytes:
        """Up to `n` bytes from `position`; fewer at the end of the file."""
        data = pread(self._fd, n, position)
        if len(data) == n or not data:
            return data
        parts = [data]
        got = len(data)
        while got < n and (data := pread(self._fd, n - got, position + got)):
            parts.append(data)
            got += len(data)
        return b"".join(parts)

    def pread_nowait(self, n: int, position: int) -> bytes | None:
        """Like `pread`, but returns None if the read would wait for the disk or start read-ahead.

        It always returns None if the platform (macOS) or the file system (tmpfs) can't report
        whether a read would wait.
        """
        if self._fd < 0:
            return None
        if _RWF_NOWAIT is None:
            size = self.size()
            n = min(n, size - position)
            cached = n > 0 and is_fully_cached(self._fd, n, position, size)
            return self.pread(n, position) if cached else None
        if n >= CACHE_CHECK_BYTES and not is_warm(self._fd, n, position, self.size()):
            return None
        scratch = self._scratch.take()
        try:
            if n <= SCRATCH_BYTES:
                got = self._read_cached(scratch[:n], position)
                return None if got is None else bytes(scratch[:got])
            return self._pread_nowait_large(scratch, n, position)
        finally:
            self._scratch.give(scratch)

    def span_nowait(self, n: int, position: int) -> HostFileRegion | None:
        """Like `pread_nowait`, but returns a file region for `Transport.sendfile`.

        Returns None unless the kernel confirms that every page is cached, because sendfile would
        otherwise wait for the disk. Linux can confirm that from version 6.5.
        """
        if self._fd < 0:
            return None
        first, end = self._seen
        if not (
            (
                first <= position
                and position + n <= end
                and perf_counter_ns() - self._seen_ns < CACHE_CHECK_VALID_NS
            )
            or self._see(n, position)
        ):
            return None
        try:
            return HostFileRegion(self._fd, n, position)
        except OSError:  # out of file descriptors
            return None

    def _see(self, n: int, position: int) -> bool:
        """Whether all `n` bytes at `position` are cached. If so, remember the range in `_seen`.

        For a sequential reader it also checks the bytes that follow, so the next reads need no
        check.
        """
        size = self.size()
        end = position + n
        if end > size or not is_fully_cached(self._fd, n, position, size):
            return False
        now_ns = perf_counter_ns()
        if position == self._seen[1] and now_ns >= self._look_on_ns:
            until = cached_until(self._fd, end, size)
            if until == end:
                self._look_on_ns = now_ns + CACHE_CHECK_VALID_NS
            end = until
        self._seen = (position, end)
        self._seen_ns = now_ns
        return True

    def _pread_nowait_large(self, scratch: memoryview, n: int, position: int) -> bytes | None:
        parts: list[bytes] = []
        while n > 0:
            wanted = min(n, SCRATCH_BYTES)
            got = self._read_cached(scratch[:wanted], position)
            if got is None:
                return None
            parts.append(bytes(scratch[:got]))
            if got < wanted:
                break
            position += got
            n -= got
        return b"".join(parts)

    def _read_cached(self, into: memoryview, position: int) -> int | None:
        """Read cached bytes into `into`, and return their number. None if a page is not cached.

        The buffer is filled completely, except at the end of the file.
        """
        assert _RWF_NOWAIT is not None
        try:
            got = os.preadv(self._fd, [into], position, _RWF_NOWAIT)
        except BlockingIOError, NotImplementedError:
            return None
        except OSError as error:
            if error.errno in REFUSED:
                return None
            raise
        # A read is short at the end of the file, or at the first uncached page. The file's size
        # shows which it was.
        if got == len(into) or position + got >= self.size():
            return got
        return None

    def pwritev(self, buffers: Sequence[Buffer], position: int) -> int:
        """Write all `buffers` at `position`, retrying short writes; returns the bytes written."""
        if len(buffers) > IOV_MAX:
            total = 0
            for at in range(0, len(buffers), IOV_MAX):
                total += HostFile.pwritev(self, buffers[at : at + IOV_MAX], position + total)
            return total
        if len(buffers) == 1:
            total = len(buffers[0])
            written = pwrite(self._fd, buffers[0], position) if total else 0
        else:
            total = sum(map(len, buffers))
            written = pwritev(self._fd, buffers, position) if total else 0
        if written < total:
            self._write_rest(buffers, position, written)
        return total

    def _write_rest(self, buffers: Sequence[Buffer], position: int, written: int) -> None:
        """Write the bytes that remain after a short write."""
        views = [memoryview(b) for b in buffers]
        first, offset = 0, written
        position += written
        while True:
            while first < len(views) and offset >= len(views[first]):
                offset -= len(views[first])
                first += 1
            if first == len(views):
                return
            batch = [views[first][offset:], *views[first + 1 :]]
            count = pwritev(self._fd, batch, position)
            if count == 0:
                raise OSError(errno.EIO, "write made no progress", self._path)
            position += count
            offset += count

    def truncate(self, size: int) -> None:
        """Shorten the file to `size`, or extend it with zeros."""
        self._seen = (0, 0)
        os.ftruncate(self._fd, size)

    def sync(self, *, flush: bool = True) -> None:
        """Make the file's contents durable (fdatasync).

        After a failure, every later call raises the same errno without syncing. Linux marks the
        pages as clean when it reports the error, so a retry would falsely succeed.

        With `flush=False`, the caller still has to flush the drive (`sync.py`).
        """
        self.check_not_failed()
        try:
            if self._fd < 0:  # os.fdatasync would raise ValueError
                raise OSError(errno.EBADF, os.strerror(errno.EBADF))
            (sync_data if flush else os.fsync)(self._fd)
        except OSError as error:
            error.filename, self._failed = self._path, error
            raise

    def mark_failed(self, error: OSError) -> None:
        """Refuse all later syncs, because a flush that should have covered this file has failed."""
        self._failed = error

    def check_not_failed(self) -> None:
        """Raise OSError when an earlier sync of this file failed."""
        if self._failed is not None:
            raise OSError(self._failed.errno, "an earlier sync of this file failed", self._path)

    def close(self) -> None:
        """Close the file. Idempotent."""
        fd, self._fd = self._fd, -1
        if fd >= 0:
            os.close(fd)
