"""Checks the base offsets of stored batches before they are served.

Each batch must end before the next one begins. No checksum covers a base offset, so a client could
not detect that one is damaged. An offset that is too low overlaps the batch before it. An offset
that is too high overlaps the batch after it, or the end of the segment. A gap alone proves nothing,
because compaction leaves gaps.

Recently written batches are not checked if they are sent from memory or with `sendfile` (`FRESH_MS`
in `server/log/read.py`).
"""

from typing import Final

from librt.strings import read_i32_be, read_i64_be

from barnabas.ports import File
from barnabas.records.batch import (
    LAST_DELTA_OFFSET,
    LENGTH_OFFSET,
    LOG_OVERHEAD,
    MAGIC,
    MAGIC_OFFSET,
)
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.lookup import Pread
from barnabas.server.log.segment import MIN_LENGTH, WALK_CHUNK

#: The part of a batch's header that the check needs: up to and including the last offset delta.
_HEAD_BYTES: Final = LAST_DELTA_OFFSET + 4
_MIN_LENGTH: Final[int] = MIN_LENGTH


def check_order(
    file: File, size: int, positions: range, offsets: range, pread: Pread, block: bytes = b""
) -> None:
    """Check the offsets of the batches that begin within `positions` of a file of `size` bytes.

    Their offsets must lie in `offsets`. If the last batch follows a gap, the batch after it is
    checked too, to confirm the jump. `block` holds any bytes that the caller has already read from
    the first position on. Raises `LogDamaged`, and whatever `pread` raises.
    """
    position: int = positions.start
    stop: int = positions.stop
    expected: int = offsets.start
    limit: int = offsets.stop
    start, last_head, length, unconfirmed = position, len(block) - _HEAD_BYTES, 0, False
    while position < stop or (unconfirmed and position < size):
        at = position - start
        if at > last_head:
            block = pread(file, WALK_CHUNK if 0 < length < WALK_CHUNK else _HEAD_BYTES, position)
            block = block.ljust(_HEAD_BYTES, b"\0")  # a message in the old format may be shorter
            start, at, last_head = position, 0, len(block) - _HEAD_BYTES
        last = base = int(read_i64_be(block, at))
        length = int(read_i32_be(block, at + LENGTH_OFFSET))
        if block[at + MAGIC_OFFSET] == MAGIC:
            last += int(read_i32_be(block, at + LAST_DELTA_OFFSET))
        if length < _MIN_LENGTH or position + LOG_OVERHEAD + length > size:
            raise LogDamaged(f"no whole batch at {position} of {file.path}")
        if not expected <= base <= last < limit:
            raise LogDamaged(f"the offsets at {position} of {file.path} are out of order")
        unconfirmed = base > expected and position < stop
        position += LOG_OVERHEAD + length
        expected = last + 1
