"""`PatientFile`: a file whose operations are retried if they fail for lack of a resource.

`PatientDisk` in `server/log/shortage.py` opens these files, and that module explains the retries.
This class is compiled because every write of new batches goes through it.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, final

from barnabas.ports import Buffer, File, Span
from barnabas.server.log.errors import DESCRIPTORS

Endure = Callable[..., Any]
"""The type of `Shortages.endure`, which repeats a failed call or raises its error."""


@final
class PatientFile:
    """A `ports.File` that passes errors to `endure`, which may repeat the call.

    Repeating a write is safe, because every write names its position.
    """

    __slots__ = ("_endure", "bare", "path")

    def __init__(self, bare: File, endure: Endure) -> None:
        self.bare = bare
        self.path: str = bare.path
        self._endure = endure

    def size(self) -> int:
        """The file's length in bytes."""
        try:
            size = self.bare.size()
        except OSError as error:
            size = self._endure(error, self.path, self.bare.size, reading=True)
        return size

    def pread(self, n: int, position: int) -> bytes:
        """Read up to `n` bytes from `position`."""
        try:
            data = self.bare.pread(n, position)
        except OSError as error:
            again = partial(self.bare.pread, n, position)
            data = self._endure(error, self.path, again, reading=True)
        return data

    def pread_nowait(self, n: int, position: int) -> bytes | None:
        """Read from the page cache only. Returns None on a miss or an error, which `pread` reports."""
        try:
            return self.bare.pread_nowait(n, position)
        except OSError:
            return None

    def span_nowait(self, n: int, position: int) -> Span | None:
        """Like `pread_nowait`, but returns a `Span` for `sendfile`."""
        return self.bare.span_nowait(n, position)

    def pwritev(self, buffers: Sequence[Buffer], position: int) -> int:
        """Write all `buffers` at `position`, and return the number of bytes written."""
        try:
            count = self.bare.pwritev(buffers, position)
        except OSError as error:
            count = self._endure(error, self.path, partial(self.bare.pwritev, buffers, position))
        return count

    def truncate(self, size: int) -> None:
        """Truncate or extend the file to `size` bytes."""
        try:
            self.bare.truncate(size)
        except OSError as error:
            self._endure(error, self.path, partial(self.bare.truncate, size))

    def sync(self) -> None:
        """Sync the file. A sync that has really failed is never repeated.

        Only a lack of file descriptors is retried. On Windows the file may have to be reopened
        before the sync.
        """
        try:
            self.bare.sync()
        except OSError as error:
            self._endure(error, self.path, self.bare.sync, DESCRIPTORS)

    def close(self) -> None:
        """Close the file."""
        self.bare.close()
