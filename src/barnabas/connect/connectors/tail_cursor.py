"""The log tailer's cursor: a position that survives when a file is renamed, copied or compressed.

File names and inode numbers are both reused, so neither identifies a file. A cursor instead keeps a
sample of the content: its first 256 bytes, and the 256 bytes before the position. A file "fits" a
cursor if it has the same bytes in both places. An offset stores a digest of the sample.

`tail_rotation.py` matches cursors to files in a "scan". A "live" file is the one that currently has
the log's name.
"""

import hashlib
import os
import time
import zlib
from collections.abc import Callable
from dataclasses import dataclass, field
from importlib import import_module
from itertools import compress
from pathlib import Path
from typing import IO, Final, NamedTuple, Self

from barnabas.connect.connectors.file_writers import has_writer
from barnabas.connect.connectors.tail_files import Found
from barnabas.host.files.calls import NO_WAIT, open_descriptor, pread

SAMPLE_BYTES: Final = 256
_MODULES: Final = {".gz": "gzip", ".bz2": "bz2", ".xz": "lzma"}


class Moved(Exception):
    """A file is not where the last scan saw it, or its content has changed. Another scan is needed."""


class Unreadable(Exception):
    """A file's content can't be read. The message gives the reason."""


class Sample(NamedTuple):
    """The first bytes of a file (`head`), and the last bytes before a position in it (`tail`)."""

    head: bytes = b""
    tail: bytes = b""

    def extended(self, data: bytes) -> Sample:
        """Return the sample for the position after `data`, which directly follows this sample."""
        head = self.head + data[: SAMPLE_BYTES - len(self.head)]
        return Sample(head, (self.tail + data[-SAMPLE_BYTES:])[-SAMPLE_BYTES:])

    @property
    def digest(self) -> str:
        """A short hash of the sample, which is what an offset stores."""
        return hashlib.sha256(self.head + self.tail).hexdigest()[:16]


class Reader:
    """Reads an open file at any position, and decompresses it if it is compressed."""

    def __init__(self, file: Found, allowed: Callable[[str], Path]) -> None:
        """Open the file. Raises `Moved` or `Unreadable`.

        `allowed` checks that the worker permits the path, and its errors are passed on.
        """
        suffix = os.path.splitext(file.path)[1]
        if file.compressed and suffix not in _MODULES:
            raise Unreadable(f"{suffix} files can't be unpacked; use gzip, or delaycompress")
        try:
            fd = open_descriptor(allowed(file.path), os.O_RDONLY | NO_WAIT)
        except FileNotFoundError:
            raise Moved from None
        except PermissionError as error:
            raise Unreadable(error.strerror) from None
        status = os.fstat(fd)
        if (status.st_dev, status.st_ino) != file.id:
            os.close(fd)
            raise Moved
        self._file = os.fdopen(fd, "rb", buffering=0)
        self._unpacked: IO[bytes] | None = None
        if file.compressed:
            self._unpacked = import_module(_MODULES[suffix]).open(self._file)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Release the descriptor."""
        if self._unpacked is not None:
            self._unpacked.close()
        self._file.close()

    def status(self) -> os.stat_result:
        """Return the status of the open file, even if it was renamed or deleted."""
        return os.fstat(self._file.fileno())

    def has_writer(self) -> bool:
        """Return whether a process has the file open for writing, as far as that can be detected."""
        return has_writer(self._file)

    def read(self, at: int, count: int) -> bytes:
        """Read `count` bytes at `at`, or fewer at the end of the file. Raises `Unreadable`."""
        if self._unpacked is None:
            return pread(self._file.fileno(), count, at)
        return b"" if self._unpack_to(at) < at else self._unpack(count)

    def size(self) -> int:
        """Return the length of the content after decompression. Raises `Unreadable`."""
        return self.status().st_size if self._unpacked is None else self._unpack_to(1 << 62)

    def sample(self, position: int) -> Sample | None:
        """Return the sample for `position`, or None if the file is shorter. Raises `Unreadable`."""
        size = min(position, SAMPLE_BYTES)
        sample = Sample(self.read(0, size), self.read(position - size, size))
        return sample if len(sample.tail) == size else None

    def _unpack_to(self, at: int) -> int:
        assert self._unpacked is not None
        if at < self._unpacked.tell():
            self._unpacked.seek(0)
        while (left := at - self._unpacked.tell()) and self._unpack(min(left, 1 << 20)):
            pass
        return self._unpacked.tell()

    def _unpack(self, count: int) -> bytes:
        assert self._unpacked is not None
        try:
            return self._unpacked.read(count)
        except (OSError, EOFError, zlib.error, import_module("lzma").LZMAError) as error:
            raise Unreadable(f"it is damaged or incomplete: {error}") from None


@dataclass(eq=False)
class Cursor:
    """The read position in one file of a log.

    Everything before `position` has been sent, or was skipped on purpose.
    """

    file: Found
    position: int = 0
    stored_digest: str | None = None
    """The digest that came from the offset. It is None if a user set the offset."""
    active: bool = False
    """The file may still be written to: it is live, or was only just rotated or deleted."""
    copy: bool = False
    """The file is a copy of the start of another file that is being read, so it is not read."""
    done: bool = False
    """The file is compressed and has been read or skipped. It is never read again."""
    refused: bool = False
    """The file is not text, so it is not read. It is checked again when the task restarts."""
    missing: bool = False
    """The last scan did not find the file."""
    sought: bool = False
    """A scan failed to find the content once. After a second failure it counts as gone."""
    sample: Sample | None = None
    """The sample at `position`. None until a file has been checked against `stored_digest`."""
    reader: Reader | None = None
    pending: bytes = b""
    """The bytes after `position` that have been read, but are not yet a complete record."""
    unread: bool = False
    """The file may have bytes that have not been read, so it must be opened."""
    sealed: bool = False
    """The cursor has moved to a copy that nothing writes to, so its last line is complete."""
    changed_at: float = field(default_factory=time.monotonic)

    @property
    def digest(self) -> str | None:
        """The digest that identifies the content up to the position, or None if it is unknown."""
        return self.stored_digest if self.sample is None else self.sample.digest

    @property
    def is_inside_line(self) -> bool:
        """Whether the position is in the middle of a line."""
        return self.sample is not None and self.sample.tail[-1:] not in (b"", b"\n")

    def fits(self, reader: Reader) -> bool:
        """Return whether `reader` has the content that this position refers to.

        If it does, the sample that was just read is saved in the cursor. Raises `Unreadable`.
        """
        sample = reader.sample(self.position)
        if sample is None or self.digest not in (None, sample.digest):
            return False
        self.sample = sample
        return True

    def is_intact(self) -> bool:
        """Return whether the open file still has the bytes that were read from it.

        A truncation makes this false.
        """
        if self.reader is None or self.sample is None or self.file.compressed:
            return True
        head, tail = self.sample
        recent = tail + self.pending[:SAMPLE_BYTES]
        return (
            self.reader.read(0, len(head)) == head
            and self.reader.read(self.position - len(tail), len(recent)) == recent
        )

    def seek(self, reader: Reader, position: int) -> None:
        """Skip everything before `position`. Raises `Moved` if the file is shorter than that."""
        if (sample := reader.sample(position)) is None:
            raise Moved
        self.position, self.sample, self.pending = position, sample, b""

    def advance(self, data: bytes) -> None:
        """Move the position past `data`, which has been sent."""
        self.position += len(data)
        self.sample = (self.sample or Sample()).extended(data)

    def close(self) -> None:
        """Release the file's descriptor, if it has one."""
        if self.reader is not None:
            self.reader.close()
            self.reader = None


_FLAGS: Final = ("active", "copy", "done", "missing")


class StoredCursor(NamedTuple):
    """A cursor as an offset stores it. The fields form a JSON array."""

    path: str
    position: int
    digest: str | None
    device: int
    inode: int
    size: int = -1
    modified: int = -1
    flags: str = ""

    @classmethod
    def of(cls, cursor: Cursor) -> Self:
        """Take the fields of a cursor that must survive a restart."""
        # A deleted file that is still open may have unread lines, so it is not stored as missing.
        missing = cursor.missing and cursor.reader is None
        states = cursor.active, cursor.copy, cursor.done, missing
        file, flags = cursor.file, " ".join(compress(_FLAGS, states))
        return cls(file.path, cursor.position, cursor.digest, *file.id, *file.stamp, flags)

    def cursor(self, log: str) -> Cursor:
        """Rebuild the cursor. This is the reverse of `of`."""
        file = Found(self.path, (self.device, self.inode), self.size, self.modified, log)
        active, copy, done, missing = (name in self.flags for name in _FLAGS)
        return Cursor(file, self.position, self.digest, active, copy, done, missing)
