"""The `.index` file: a sparse map from offset to position in the segment.

An entry has two 32-bit numbers: a batch's last offset relative to the segment's base, and the
batch's position. Both are strictly increasing. A batch gets an entry if more than
`index.interval.bytes` were written since the last batch that got one.
"""

from struct import Struct
from typing import Final

from barnabas.ports import File
from barnabas.server.log.lookup import Pread, count, last_entry, narrow, search

WIDTH: Final = 8
ENTRY: Final = Struct(">ii")
_KEY: Final = Struct(">i")
MAX_RELATIVE: Final = 2**31 - 1


def max_entries(segment_index_bytes: int) -> int:
    """How many entries fit into `segment.index.bytes`. A full index makes the segment roll."""
    return segment_index_bytes // WIDTH


def lookup(file: File, nbytes: int, base: int, offset: int, pread: Pread) -> tuple[int, int]:
    """(offset, position) of the last entry at or below `offset`, else (base, 0)."""
    relative = offset - base
    if relative < 0 or nbytes < WIDTH:
        return base, 0
    before, _ = search(file, nbytes, WIDTH, _KEY, 0, min(relative, MAX_RELATIVE), pread)
    if before is None:
        return base, 0
    found, position = ENTRY.unpack(before)
    return base + found, position


def entry_before(file: File, nbytes: int, position: int, pread: Pread) -> int:
    """A byte position in the index, shortly before the last entry at or below `position`.

    `position` is a position in the segment's `.log` file.
    """
    low, _ = narrow(file, nbytes, WIDTH, _KEY, 4, position, pread)
    return low * WIDTH


def position_in(entries: bytes, position: int) -> int:
    """The highest log position in `entries` that is at or below `position`, or 0."""
    found = count(entries, WIDTH, _KEY, 4, position)
    return position_at(entries, (found - 1) * WIDTH) if found else 0


def position_at(entries: bytes, start: int) -> int:
    """The log position in the entry that begins at byte `start` of `entries`."""
    return int(_KEY.unpack_from(entries, start + 4)[0])


def upper_bound(file: File, nbytes: int, base: int, position: int, pread: Pread) -> int | None:
    """The offset of the first entry whose position is >= `position`, `None` when there is none."""
    if nbytes < WIDTH:
        return None
    _, after = search(file, nbytes, WIDTH, _KEY, 4, position - 1, pread)
    return None if after is None else base + int(ENTRY.unpack(after)[0])


def last(file: File, nbytes: int, base: int, pread: Pread) -> tuple[int, int]:
    """(offset, position) of the last entry, (base, 0) when there is none."""
    entry = last_entry(file, nbytes, WIDTH, pread)
    if entry is None:
        return base, 0
    relative, position = ENTRY.unpack(entry)
    return base + relative, position


def valid_prefix(data: bytes, limit: int, log_size: int) -> int:
    """How many leading bytes of `data` are plausible index entries.

    Offsets and positions must both increase. Relative offsets must be at most `limit`, and
    positions must be above 0 and inside the log. That excludes trailing zeros, which come from a
    crash or from Kafka's preallocation.
    """
    end, offset, position = 0, -1, 0
    for relative, place in ENTRY.iter_unpack(data[: len(data) // WIDTH * WIDTH]):
        if relative <= offset or place <= position or relative > limit or place >= log_size:
            break
        offset, position = relative, place
        end += WIDTH
    return end
