"""A follower's handling of fetch responses: append batches unchanged, find where to truncate."""

from typing import Final

from librt.strings import read_i32_be, read_i64_be

from barnabas.ports import Buffer
from barnabas.records import batch as layout
from barnabas.records.batch import (
    read_header,
)
from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.server.datapath.log.held import Source
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.epochs import NO_EPOCH, LeaderEpochs
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.producer_log import end_marker

MAX_OFFSET: Final = 2**63 - 2
_crc32c: Final = crc32c


class Overlap(Exception):
    """The leader's first batch begins below the end of the follower's log."""

    def __init__(self, base_offset: int) -> None:
        super().__init__(f"the leader's batch at offset {base_offset} overlaps this log")
        self.base_offset = base_offset


def append_fetched(
    log: Log,
    data: bytes,
    leader_epoch: int,
    start: int = 0,
    stop: int = -1,
    source: Source | None = None,
) -> int:
    """Append the complete batches in `data[start:stop]`, and return the number of bytes appended.

    `data` is the response to a fetch that was sent in `leader_epoch`. A `stop` of -1 means the end
    of `data`. Batches of a later epoch are left out, because the leader's log may have been
    truncated and rewritten while the response was being sent. All partitions of a response should
    pass the same `source` of `data`, so that its memory counts once.

    Each batch is charged to the free space as it is appended, so those in front of an invalid one
    count too.

    Raises `Overlap` before anything is appended, `CorruptRecord` after appending the valid batches
    in front of an invalid one, and `StorageError`.
    """
    at, stop = start, len(data) if stop < 0 else stop
    source = source or Source(data)
    while size := _whole_batch(data, at, stop):
        base = int(read_i64_be(data, at))
        epoch = int(read_i32_be(data, at + layout.LEADER_EPOCH_OFFSET))
        if epoch > leader_epoch:
            break
        last, end = base + int(read_i32_be(data, at + layout.LAST_DELTA_OFFSET)), at + size
        jumps = base > log.end_offset or epoch > log.latest_epoch
        if jumps and not _confirms(data, end, stop, last, epoch):
            raise CorruptRecord(f"the batch at offset {base} is out of order")
        crc: int = _crc32c(source.view[at + layout.ATTRIBUTES_OFFSET : end])
        if crc != int(read_i32_be(data, at + layout.CRC_OFFSET)) & 0xFFFFFFFF:
            raise CorruptRecord(f"the batch at offset {base} has a wrong checksum")
        if not 0 <= base <= last <= MAX_OFFSET:
            raise CorruptRecord(f"a batch has the offsets {base} to {last}")
        if base < log.end_offset:
            if at > start or last < log.end_offset:
                raise CorruptRecord(f"the batch at offset {base} is out of order")
            raise Overlap(base)
        if data[at + layout.ATTRIBUTES_OFFSET + 1] & layout.CONTROL_BIT:
            _check_marker(data[at:end])
        if base > log.end_offset:
            log.producers.gap_end = base
        log.append_from(data, at, base, epoch, source)
        log.volume.charge(size)
        at = end
    return at - start


def _whole_batch(data: bytes, at: int, stop: int) -> int:
    """The size of the batch at `at`; 0 if the response cuts it off. Raises `CorruptRecord`."""
    if stop - at < layout.LOG_OVERHEAD:
        return 0
    if stop - at > layout.MAGIC_OFFSET and data[at + layout.MAGIC_OFFSET] != layout.MAGIC:
        raise CorruptRecord(f"a batch has the magic {data[at + layout.MAGIC_OFFSET]}")
    size = layout.LOG_OVERHEAD + int(read_i32_be(data, at + layout.LENGTH_OFFSET))
    if size < layout.HEADER_SIZE:
        raise CorruptRecord(f"a batch has {size} bytes")
    return size if size <= stop - at else 0


def _confirms(data: bytes, at: int, stop: int, last_offset: int, epoch: int) -> bool:
    """Whether the next batch, at `at`, agrees with a jump in the offset or leader epoch before it.

    No checksum covers these two fields, so a jump could be damage. If the response has no next
    batch, the jump is accepted.
    """
    if stop - at < layout.MAGIC_OFFSET:
        return True
    next_epoch = int(read_i32_be(data, at + layout.LEADER_EPOCH_OFFSET))
    return int(read_i64_be(data, at)) > last_offset and not 0 <= next_epoch < epoch


def _check_marker(batch: Buffer) -> None:
    try:
        end_marker(read_header(batch), batch)
    except LogDamaged as damage:
        raise CorruptRecord(str(damage)) from damage


def truncation_offset(epochs: LeaderEpochs, log_end: int, epoch: int, end_offset: int) -> int:
    """Where to truncate when the leader reports that `epoch` ends at `end_offset` (KIP-279).

    If this log does not know that epoch, the next fetch may find an earlier divergence.
    """
    if end_offset < 0:
        return log_end
    own_epoch, own_end = epochs.end_offset_for(epoch, log_end)
    if own_epoch == NO_EPOCH:
        return min(end_offset, log_end)
    if own_epoch < epoch:
        return min(own_end, log_end)
    return min(own_end, end_offset, log_end)
