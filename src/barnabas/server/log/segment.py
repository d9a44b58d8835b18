"""`Segment`: the files and sizes of one log segment, and functions that read its batch headers."""

from collections.abc import Iterator
from contextlib import closing
from struct import Struct
from typing import Final

from barnabas.ports import Disk, File
from barnabas.server.log import names, offset_index, time_index
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.files import FilePool
from barnabas.server.log.lookup import Pread

UNKNOWN: Final = -2
"""Marks a value that has not been read from disk yet. It is not -1, which means "no timestamp"."""

UNKNOWN_TIME: Final = -(2**63)

OVERHEAD: Final = 12
MIN_LENGTH: Final = 14
"""The smallest valid length field, which is that of a magic 0 message without key and value."""
MIN_LENGTH_V2: Final = 49

PEEK: Final = Struct(">qi4xb6xi8xq")
"""The base offset, length, magic, last offset delta and max timestamp of a batch of magic 2."""
_V1_TIMESTAMP: Final = Struct(">q")
_FINGERPRINT: Final = Struct(">q9xI")
WALK_CHUNK: Final = 4096
"""The size of each read in `walk`. Most walks end within one index interval."""

BatchLocation = tuple[int, int, int, int, int]
"""(position, base offset, last offset, size, max timestamp) of one batch in a file."""


class Segment:
    """One segment of a log: the files that share a base offset.

    The sizes count only what has been written to the files, not batches that are still in memory.
    Sizes and timestamps may be `UNKNOWN` until they are loaded.

    Attributes:
        size: The bytes of data in the `.log` file.
        offset_bytes: The bytes of entries in the `.index` file.
        time_bytes: The bytes of entries in the `.timeindex` file.
        has_txns: Whether there is a `.txnindex` file.
        mark: An extra suffix on all its file names. It is `.swap` while the segment is being
            swapped in, and otherwise empty.
        first_timestamp: The max timestamp of its first batch.
        max_timestamp: The largest timestamp in the segment.
        max_timestamp_offset: The last offset of the batch with that timestamp.
    """

    __slots__ = (
        "base_offset",
        "created_ms",
        "fingerprint",
        "first_timestamp",
        "fresh_ms",
        "fresh_position",
        "has_txns",
        "jitter_ms",
        "listed_size",
        "mark",
        "max_timestamp",
        "max_timestamp_offset",
        "offset_bytes",
        "path",
        "size",
        "time_bytes",
        "txn_checksum",
    )

    def __init__(self, directory: str, base_offset: int) -> None:
        self.path = f"{directory}/{names.offset_name(base_offset)}"
        self.base_offset = base_offset
        self.size = 0
        #: A closed segment's size when the log was opened. A shorter file is damaged.
        self.listed_size = 0
        #: The CRC of the first batch, or 0 if unknown. The partition's stored list of segments
        #: (`manifest.py`) records it, to show whether the file was replaced by another.
        self.fingerprint = 0
        self.offset_bytes = 0
        self.time_bytes = 0
        self.has_txns = False
        #: The size and CRC of a closed segment's transaction index, cached for the manifest.
        self.txn_checksum: tuple[int, int] | None = None
        self.mark = ""
        self.first_timestamp = UNKNOWN
        self.max_timestamp = -1
        self.max_timestamp_offset = base_offset
        self.created_ms = 0
        #: The bytes from `fresh_position` on were written after the time `fresh_ms`.
        self.fresh_position = 0
        self.fresh_ms = UNKNOWN_TIME
        self.jitter_ms = 0

    def file(self, suffix: str) -> str:
        """The current path of the segment's file with this suffix."""
        return self.path + suffix + self.mark

    def file_names(self) -> list[str]:
        """Paths of the files that a segment may have, `.log` first."""
        return [self.file(suffix) for suffix in names.SEGMENT_SUFFIXES]

    def move_to(self, directory: str) -> None:
        """Update the path, after the partition's directory was renamed."""
        self.path = f"{directory}/{names.offset_name(self.base_offset)}"

    def load_sizes(self, pool: FilePool) -> None:
        """Load the file sizes if they are still `UNKNOWN`. This is cheap, as no data is read."""
        if self.size != UNKNOWN:
            return
        self.offset_bytes = whole(pool.get(self.file(names.OFFSET_INDEX)).size(), 8)
        self.time_bytes = whole(pool.get(self.file(names.TIME_INDEX), create=True).size(), 12)
        self.size = max(pool.get(self.file(names.LOG)).size(), self.listed_size)

    def forget(self, pool: FilePool) -> None:
        """Drop the segment's files from the pool. Call it before they are renamed or removed."""
        for path in self.file_names():
            pool.drop(path)


def read_fingerprint(disk: Disk, segment: Segment) -> int:
    """Read a segment's fingerprint, which is the CRC field of its first batch.

    Returns 0 if the file is missing, or does not begin with a batch at the base offset. Blocks.
    Raises `OSError`.
    """
    try:
        with closing(disk.open(segment.file(names.LOG))) as file:
            head = file.pread(_FINGERPRINT.size, 0)
    except FileNotFoundError:
        # The background check for damage reports the missing file.
        return 0
    base, checksum = _FINGERPRINT.unpack(head) if len(head) == _FINGERPRINT.size else (-1, 0)
    return checksum if base == segment.base_offset else 0


def whole(nbytes: int, width: int) -> int:
    """`nbytes` rounded down to entries of `width`."""
    return nbytes - nbytes % width


def listed(directory: str, base_offset: int, has_txns: bool) -> Segment:
    """A `Segment` for files that a directory listing showed. Its sizes are still `UNKNOWN`."""
    segment = Segment(directory, base_offset)
    segment.has_txns = has_txns
    segment.size = segment.offset_bytes = segment.time_bytes = UNKNOWN
    segment.max_timestamp = UNKNOWN
    return segment


def create_files(disk: Disk, segment: Segment) -> None:
    """Create the empty files of a new segment. Their names are durable after `sync_dir`.

    The indexes come first, because after a crash both Kafka and Barnabas would needlessly scan a
    `.log` file that has no index.
    """
    for suffix in (names.OFFSET_INDEX, names.TIME_INDEX, names.LOG):
        disk.open(segment.path + suffix, create=True).close()


def walk(file: File, position: int, end: int, pread: Pread) -> Iterator[BatchLocation]:
    """Yield each batch from `position` up to `end`, reading only the headers.

    `position` must be the start of a batch. The walk stops before a batch that extends past `end`.
    Raises `LogDamaged` at bytes that cannot be the start of a batch.
    """
    block, start = b"", position
    unpack = PEEK.unpack_from
    while position + OVERHEAD < end:
        at = position - start
        if at + PEEK.size > len(block):
            block, start, at = pread(file, min(WALK_CHUNK, end - position), position), position, 0
            if len(block) < PEEK.size:
                if len(block) < OVERHEAD + MIN_LENGTH:
                    return
                block += bytes(PEEK.size - len(block))  # pad a last message of magic 0 or 1
        base, length, magic, delta, timestamp = unpack(block, at)
        if magic == 2:
            damaged = length < MIN_LENGTH_V2 or delta < 0
        else:
            damaged = length < MIN_LENGTH or not 0 <= magic < 2
        if damaged:
            raise LogDamaged(f"no batch at {position} of {file.path}")
        size = length + OVERHEAD
        if position + size > end:
            return
        if magic < 2:
            delta = 0  # a compressed message of magic 0 or 1 stores its last offset
            timestamp = _V1_TIMESTAMP.unpack_from(block, at + 18)[0] if magic == 1 else -1
        yield position, base, base + delta, size, timestamp
        position += size


def locate(
    segment: Segment, log: File, index: File, offset: int, end: int, pread: Pread, floor: int = 0
) -> BatchLocation | None:
    """Find the first batch whose last offset is at least `offset`, or return None.

    Only the file positions from `floor` to `end` are searched. Raises `LogDamaged` if the batches
    stop before `end`, because any later ones would otherwise be skipped silently.
    """
    _, position = offset_index.lookup(
        index, segment.offset_bytes, segment.base_offset, offset, pread
    )
    position = max(position, floor)
    for place in walk(log, position, end, pread):
        if place[2] >= offset:
            return place
        position += place[3]
    if position < end:
        raise LogDamaged(f"no whole batch at {position} of {log.path}")
    return None


def load_max_timestamp(segment: Segment, pool: FilePool, pread: Pread) -> int:
    """The largest timestamp in a segment, or -1 if it has none.

    For a closed segment it is read from the last entry of the time index.
    """
    if segment.max_timestamp == UNKNOWN:
        segment.load_sizes(pool)
        file = pool.get(segment.file(names.TIME_INDEX))
        stamp, offset = time_index.last(file, segment.time_bytes, segment.base_offset, pread)
        segment.max_timestamp_offset = offset
        segment.max_timestamp = stamp
    return segment.max_timestamp


def confirm_max_timestamp(segment: Segment, pool: FilePool, pread: Pread) -> int:
    """Like `load_max_timestamp`, but verified, because no checksum covers the time index.

    The batch that the index names must have that timestamp, and the last batches must not have a
    later one. Otherwise the headers of all batches are read. Raises `LogDamaged`.
    """
    stamp = load_max_timestamp(segment, pool, pread)
    index = pool.get(segment.file(names.OFFSET_INDEX))
    offset, base = segment.max_timestamp_offset, segment.base_offset
    _, named = offset_index.lookup(index, segment.offset_bytes, base, max(offset, base), pread)
    _, tail = offset_index.last(index, segment.offset_bytes, base, pread)
    log = pool.get(segment.file(names.LOG))
    from_named = walk(log, named, segment.size, pread)
    found = next((place[4] for place in from_named if place[2] >= offset), None)
    if found != stamp or any(place[4] > stamp for place in walk(log, tail, segment.size, pread)):
        places = walk(log, 0, segment.size, pread)
        newest = max(places, key=lambda place: place[4], default=None)
        if newest is not None:
            segment.max_timestamp, segment.max_timestamp_offset = newest[4], newest[2]
    return segment.max_timestamp


def load_first_timestamp(segment: Segment, pool: FilePool, pread: Pread) -> int:
    """The max timestamp of a closed segment's first batch, or -1 if there is none."""
    if segment.first_timestamp == UNKNOWN:
        segment.load_sizes(pool)
        file = pool.get(segment.file(names.LOG))
        places = walk(file, 0, segment.size, pread)
        segment.first_timestamp = next((place[4] for place in places), -1)
    return segment.first_timestamp
