"""Temporary files for records that wait to be sorted by time, and do not fit into memory."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from zlib import crc32

from barnabas.ports import Disk
from barnabas.streams.errors import RollbackNeeded
from barnabas.streams.topology.errors import StreamsError


class ScratchFiles:
    """A `Scratch` that stores each page of records in its own file.

    If a file is lost or damaged, the task rolls back and reads the records from the topic again.
    """

    def __init__(self, disk: Disk, path: str) -> None:
        self._disk = disk
        self._path = path
        self._checksums: dict[int, int] = {}

    def put(self, number: int, data: bytes, /) -> None:
        """Write a page to its file, and remember its checksum."""
        with self._reporting():
            self._disk.make_dirs(self._path)
            with closing(self._disk.open(f"{self._path}/{number}", create=True)) as file:
                written = 0
                while written < len(data):
                    written += file.pwritev([data[written:]], written)
        self._checksums[number] = crc32(data)

    def pop(self, number: int, /) -> bytes:
        """Return a page and delete its file. Raises `RollbackNeeded` if it is lost or damaged."""
        path = f"{self._path}/{number}"
        with self._reporting():
            with closing(self._disk.open(path)) as file:
                data = file.pread(file.size(), 0)
            self._disk.unlink(path)
        if crc32(data) != self._checksums.pop(number):
            raise RollbackNeeded(f"{path} is damaged")
        return data

    @contextmanager
    def _reporting(self) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError as error:
            raise RollbackNeeded(f"a file in {self._path} was deleted") from error
        except OSError as error:
            raise StreamsError(f"Cannot keep waiting records in {self._path}: {error}") from error
