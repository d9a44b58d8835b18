"""An open file of a simulated disk."""

import errno
from collections.abc import Sequence
from typing import TYPE_CHECKING

from barnabas.ports import Buffer
from barnabas.testing.sim.disk_model import FileNode, failure

if TYPE_CHECKING:
    from barnabas.testing.sim.disk import SimDisk


class SimSpan:
    """A `ports.Span`: a range of a file that stays readable after the file is closed or deleted."""

    __slots__ = ("_content", "_n", "_position")

    def __init__(self, content: FileNode, n: int, position: int) -> None:
        self._content = content
        self._n = n
        self._position = position

    def __len__(self) -> int:
        return self._n

    def read(self, start: int) -> bytes:
        """Read from `start` to the span's end. Raises `EOFError` if the file is now too short."""
        end = self._position + self._n
        with memoryview(self._content.data) as view:
            data = bytes(view[self._position + start : end])
        if start + len(data) < self._n:
            raise EOFError(f"the file ends {self._n - start - len(data)} bytes too early")
        return data

    def send(self, descriptor: int) -> int:
        """Raise `OSError`. Simulated sockets have no descriptors, and use `read` instead."""
        raise OSError(errno.EBADF, f"no descriptor {descriptor} here")


class SimFile:
    """A `ports.File` on a `SimDisk`. After the disk restarts, its I/O raises `OSError` (EBADF)."""

    __slots__ = ("_disk", "_failed", "_generation", "_path", "content", "node")

    def __init__(self, disk: SimDisk, node: int, content: FileNode, path: str) -> None:
        self._disk = disk
        self._generation = disk.generation
        self._path = path
        self._failed: int | None = None
        self.node = node
        self.content = content
        disk.handles[node] += 1

    @property
    def path(self) -> str:
        """The absolute path with which the file was opened."""
        return self._path

    def size(self) -> int:
        """Current length in bytes."""
        self._check_open()
        return len(self.content.data)

    def pread(self, n: int, position: int) -> bytes:
        """Read `n` bytes from `position`, or fewer at the end of the file."""
        self._check_open()
        self._disk.look("read", self._path)
        return self._cut(n, position)

    def pread_nowait(self, n: int, position: int) -> bytes | None:
        """Like `pread`, but return None at the disk's `cold_rate`, as if the page were not cached."""
        self._check_open()
        self._disk.look("read", self._path)
        faults = self._disk.faults
        if faults.cold_rate > 0 and self._disk.random.random() < faults.cold_rate:
            return None
        return self._cut(n, position)

    def span_nowait(self, n: int, position: int) -> SimSpan | None:
        """Like `pread_nowait`, but return a span for `Transport.sendfile` instead of the bytes."""
        self._check_open()
        faults = self._disk.faults
        cold = faults.cold_rate > 0 and self._disk.random.random() < faults.cold_rate
        return None if cold else SimSpan(self.content, n, position)

    def pwritev(self, buffers: Sequence[Buffer], position: int) -> int:
        """Write all `buffers` at `position`; returns the bytes written."""
        self._check_open()
        data = bytes(buffers[0]) if len(buffers) == 1 else b"".join(buffers)
        if data:
            self._disk.write(self, position, data)
        return len(data)

    def truncate(self, size: int) -> None:
        """Shorten the file to `size`, or extend it with zeros."""
        self._check_open()
        if size < 0:
            raise failure(errno.EINVAL, self._path)
        self._disk.truncate(self, size)

    def sync(self) -> None:
        """Make the bytes and the length durable. After a failed sync, every later one raises."""
        self._check_open()
        self.check_not_failed()
        try:
            self._disk.sync(self)
        except OSError as error:
            self._failed = error.errno or errno.EIO
            raise

    def check_not_failed(self) -> None:
        """Raise OSError when an earlier sync of this file failed."""
        if self._failed is not None:
            raise OSError(self._failed, "an earlier sync of this file failed", self._path)

    def close(self) -> None:
        """Close the file. It is safe to call this twice."""
        if self._generation == self._disk.generation:
            self._disk.handles[self.node] -= 1
        self._generation = -1

    def _check_open(self) -> None:
        if self._generation != self._disk.generation:
            raise failure(errno.EBADF, self._path)

    def _cut(self, n: int, position: int) -> bytes:
        if position < 0 or n < 0:
            raise failure(errno.EINVAL, self._path)
        with memoryview(self.content.data) as view:
            return bytes(view[position : position + n])
