"""Finds offsets by timestamp, for ListOffsets. The searches run on the executor."""

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from barnabas.ports import Disk, Executor, File
from barnabas.records.batch import HEADER_SIZE, MAGIC, iter_batches, read_header
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Record, read_records
from barnabas.server.datapath.log.log import Log
from barnabas.server.log import names, offset_index, time_index
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.lookup import pread_blocking
from barnabas.server.log.scan import MAGIC_AT
from barnabas.server.log.segment import UNKNOWN, BatchLocation, Segment, walk

MAX_INFLATED: Final = 128 << 20
"""The limit on the decompressed size of a searched batch. A larger batch counts as unreadable."""


class TimestampOffset(NamedTuple):
    """A record that a search found. `leader_epoch` is -1 if its batch has none."""

    timestamp: int
    offset: int
    leader_epoch: int


Search = Callable[[], TimestampOffset | None]


async def run_search(
    log: Log, executor: Executor, make: Callable[[], Search]
) -> TimestampOffset | None:
    """Run the search that `make` builds. Repeat it if segments were replaced meanwhile.

    Raises `OSError`.
    """
    while True:
        replaced = log.files.replaced
        try:
            found = await executor.run(make())
        except Exception:
            if log.files.replaced == replaced:
                raise
        else:
            if log.files.replaced == replaced:
                return found


def by_timestamp(log: Log, timestamp: int) -> Search:
    """Build a search for the first record whose timestamp is `timestamp` or later.

    Call this on the event loop, and run the search on the executor. The search ignores records
    below the log start, and skips segments that retention removes meanwhile. It returns None if no
    record matches, and may raise `OSError`.
    """
    views = _views(log)
    disk, start = log.disk, log.log_start_offset

    def search() -> TimestampOffset | None:
        for view in views:
            found = view.first(disk, timestamp, start)
            if found is not None:
                return found
        return None

    return search


def by_max_timestamp(log: Log) -> Search:
    """Like `by_timestamp`, for the first record with the log's largest timestamp.

    ListOffsets requests this with the special timestamp -3 (KIP-734).
    """
    views = _views(log)
    disk = log.disk

    def search() -> TimestampOffset | None:
        best: _View | None = None
        for view in views:
            if view.largest(disk) > (-1 if best is None else best.max_timestamp):
                best = view
        return None if best is None else best.first(disk, best.max_timestamp, 0)

    return search


def _views(log: Log) -> list[_View]:
    views = [_View(segment) for segment in log.segments]
    views[log.segment_index(log.written_offset - 1)].unstored = log.unstored()
    return views


class _View:
    """A segment as it was when the search began."""

    __slots__ = (
        "base",
        "mark",
        "max_timestamp",
        "offset_bytes",
        "path",
        "size",
        "time_bytes",
        "unstored",
    )

    def __init__(self, segment: Segment) -> None:
        self.path = segment.path
        self.mark = segment.mark
        #: The newest batches of this segment, which are not in its file yet. On disk they are only
        #: in the log directory's journal (`journal.py`).
        self.unstored = b""
        self.base = segment.base_offset
        self.size = segment.size
        self.offset_bytes = segment.offset_bytes
        self.time_bytes = segment.time_bytes
        self.max_timestamp = segment.max_timestamp

    def largest(self, disk: Disk) -> int:
        """The segment's largest timestamp. For a closed segment, the last time index entry has it."""
        if self.max_timestamp == UNKNOWN:
            self.max_timestamp = -1
            for file in _opened(disk, self.path + names.TIME_INDEX + self.mark):
                nbytes = file.size() // time_index.WIDTH * time_index.WIDTH
                self.max_timestamp, _ = time_index.last(file, nbytes, self.base, pread_blocking)
        return self.max_timestamp

    def first(self, disk: Disk, timestamp: int, start: int) -> TimestampOffset | None:
        """The first record at or above offset `start` that is not older than `timestamp`."""
        if self.largest(disk) < timestamp:
            return None
        position = self._position(disk, timestamp, start)
        for log in _opened(disk, self.path + names.LOG + self.mark):
            size = log.size() if self.size == UNKNOWN else self.size
            try:
                for place in walk(log, position, size, pread_blocking):
                    if place[4] >= timestamp and place[2] >= start:
                        found = _in_batch(log.pread(place[3], place[0]), place, timestamp, start)
                        if found is not None:
                            return found
            except LogDamaged:
                return None
        for at, header in iter_batches(self.unstored):
            if header.max_timestamp >= timestamp and header.last_offset >= start:
                place = (
                    at,
                    header.base_offset,
                    header.last_offset,
                    header.size,
                    header.max_timestamp,
                )
                if found := _in_batch(
                    self.unstored[at : at + header.size], place, timestamp, start
                ):
                    return found
        return None

    def _position(self, disk: Disk, timestamp: int, start: int) -> int:
        """The file position at which to begin the search, according to the indexes."""
        offset = self.base
        for file in _opened(disk, self.path + names.TIME_INDEX + self.mark):
            nbytes = file.size() // 12 * 12 if self.time_bytes == UNKNOWN else self.time_bytes
            _, offset = time_index.lookup(file, nbytes, self.base, timestamp, pread_blocking)
        for file in _opened(disk, self.path + names.OFFSET_INDEX + self.mark):
            nbytes = file.size() // 8 * 8 if self.offset_bytes == UNKNOWN else self.offset_bytes
            target = max(offset, start)
            return offset_index.lookup(file, nbytes, self.base, target, pread_blocking)[1]
        return 0


def _opened(disk: Disk, path: str) -> Iterator[File]:
    """Yield the open file once, and close it afterwards. Yields nothing if it was removed."""
    try:
        file = disk.open(path)
    except FileNotFoundError:
        return
    try:
        yield file
    finally:
        file.close()


def _in_batch(
    data: bytes, place: BatchLocation, timestamp: int, start: int
) -> TimestampOffset | None:
    """Find the record within one batch.

    If its records cannot be decoded, return its first offset, so that a reader skips nothing.
    """
    _, base, last, size, max_timestamp = place
    if len(data) < min(size, HEADER_SIZE) or data[MAGIC_AT] != MAGIC:
        return TimestampOffset(max_timestamp, max(base, start), -1)
    header = read_header(data)
    try:
        records: list[Record] = read_records(data, limit=MAX_INFLATED)
    except CorruptRecord:
        return TimestampOffset(max_timestamp, max(base, start), header.leader_epoch)
    for record in records:
        if record.timestamp >= timestamp and start <= record.offset <= last:
            return TimestampOffset(record.timestamp, record.offset, header.leader_epoch)
    return None
