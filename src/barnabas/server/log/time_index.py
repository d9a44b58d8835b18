"""The `.timeindex` file: a sparse map from timestamp to offset.

An entry holds the largest timestamp so far (64 bits), and the last offset of the batch that has it,
relative to the segment's base (32 bits). An entry is added together with an offset index entry, and
when the segment is rolled or closed, but only if the largest timestamp has grown. As in Kafka, the
index counts as full one entry early, to leave a slot for the entry at the roll.
"""

from struct import Struct
from typing import Final

from barnabas.ports import File
from barnabas.server.log.lookup import Pread, last_entry, search

WIDTH: Final = 12
ENTRY: Final = Struct(">qi")
_KEY: Final = Struct(">q")


def max_entries(segment_index_bytes: int) -> int:
    """The maximum number of entries, leaving one slot for the entry written at the roll."""
    return segment_index_bytes // WIDTH - 1


def lookup(file: File, nbytes: int, base: int, timestamp: int, pread: Pread) -> tuple[int, int]:
    """(timestamp, offset) of the last entry at or below `timestamp`, else (-1, base)."""
    if nbytes < WIDTH:
        return -1, base
    before, _ = search(file, nbytes, WIDTH, _KEY, 0, timestamp, pread)
    return _absolute(before, base)


def last(file: File, nbytes: int, base: int, pread: Pread) -> tuple[int, int]:
    """(timestamp, offset) of the last entry, (-1, base) when there is none."""
    return _absolute(last_entry(file, nbytes, WIDTH, pread), base)


def valid_prefix(data: bytes, limit: int) -> int:
    """How many leading bytes of `data` are plausible time index entries.

    Timestamps must increase. Relative offsets must not decrease, or exceed `limit`.
    """
    end, timestamp, offset = 0, -1, -1
    for when, relative in ENTRY.iter_unpack(data[: len(data) // WIDTH * WIDTH]):
        if when <= timestamp or relative < offset or relative > limit:
            break
        timestamp, offset = when, relative
        end += WIDTH
    return end


def is_torn(data: bytes, valid: int, limit: int) -> bool:
    """Whether entries up to `limit` were overwritten by zeros or other invalid bytes.

    `valid` is the result of `valid_prefix`. The lost timestamps can only be read from the log.
    """
    behind = data[valid : valid + WIDTH]
    return data.startswith(bytes(WIDTH)) or (
        len(behind) == WIDTH and ENTRY.unpack(behind)[1] <= limit
    )


def _absolute(entry: bytes | None, base: int) -> tuple[int, int]:
    if entry is None:
        return -1, base
    timestamp, relative = ENTRY.unpack(entry)
    return timestamp, base + relative
