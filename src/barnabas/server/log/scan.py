"""Reads a segment file batch by batch, either verifying each batch or reading only headers.

An "old message" is one of magic 0 or 1, the formats before record batches.
"""

from binascii import crc32
from collections.abc import Iterator
from struct import Struct
from typing import Final

from barnabas.ports import File
from barnabas.records.batch import (
    HEADER,
    HEADER_SIZE,
    MAGIC,
    BatchHeader,
    crc_valid,
    read_header,
)
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log import offset_index, time_index
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.segment import MIN_LENGTH, MIN_LENGTH_V2, OVERHEAD

MAGIC_AT: Final = 16
UNLIKELY_EPOCH_STEP: Final = 1 << 24
"""The smallest change of the last batch's leader epoch that can count as a flipped bit.

No later batch can confirm the last batch's epoch. So it counts as damaged if it differs from the
previous epoch in exactly one bit, and that bit is worth at least this much.

Recovery drops such a batch, on every replica that has it. So this must be well above any real step,
and a rollback of the metadata makes epochs skip by up to `MAX_EPOCH_SKIP` (`controller/restored.py`).
A smaller flip is found by comparison with other replicas, in `replicas/flipped_epoch.py`.
"""
BLOCK: Final = 1 << 20
"""Bytes per read, unless one batch is larger."""
MAX_BATCH: Final = 256 << 20
"""The largest batch that a log may hold, so that a damaged length cannot cause a huge read.

A leader therefore accepts no larger batch, whatever `max.message.bytes` says.
"""
_LENGTH: Final = Struct(">8xi")
_OLD: Final = Struct(">qiibbq")
"""The offset, size, CRC-32, magic, attributes and (with magic 1) timestamp of an old message."""


Valid = tuple[int, int, int, int, int]
"""(base offset, last offset, size, max timestamp, leader epoch) of a batch with a right checksum."""


class Blocks:
    """A read buffer that moves forward through a file, so that most bytes are read only once."""

    __slots__ = ("_block", "_end", "_file", "_start", "view")

    def __init__(self, file: File, end: int, block: int = BLOCK) -> None:
        self._file = file
        self._end = end
        self._block = block
        self.view = memoryview(b"")
        self._start = 0

    def find(self, position: int, n: int) -> int:
        """Load `n` bytes from the file position `position` into `view`, and return their index.

        Fewer bytes are loaded at the end of the file.
        """
        at = position - self._start
        if at < 0 or at + n > len(self.view):
            size = min(max(self._block, n), self._end - position)
            self.view = memoryview(self._file.pread(size, position))
            self._start, at = position, 0
        return at


def headers(file: File, position: int, end: int) -> Iterator[tuple[int, BatchHeader]]:
    """Yield (position, header) for each batch from `position` up to `end`, skipping old messages.

    Raises `LogDamaged` at bytes that cannot be the start of a batch.
    """
    blocks = Blocks(file, end)
    while position + OVERHEAD < end:
        at = blocks.find(position, HEADER_SIZE)
        size = _size_at(blocks.view, at)
        if not size:
            raise LogDamaged(f"no batch at {position} of {file.path}")
        if position + size > end:
            return
        if blocks.view[at + 16] == MAGIC:
            yield position, read_header(blocks.view, at)
        position += size


def whole_batches(
    file: File, position: int, end: int, block: int = BLOCK
) -> Iterator[tuple[int, memoryview]]:
    """Yield (position, bytes) for each batch or old message up to `end`, without checking CRCs.

    `block` is the size of each read. Raises `LogDamaged` at bytes that cannot be the start of a
    batch, or if a batch is incomplete.
    """
    blocks = Blocks(file, end, block)
    while position < end:
        at = blocks.find(position, HEADER_SIZE)
        size = _size_at(blocks.view, at)
        if not size or size > MAX_BATCH or position + size > end:
            raise LogDamaged(f"no batch at {position} of {file.path}")
        at = blocks.find(position, size)
        if at + size > len(blocks.view):
            raise LogDamaged(f"{file.path} ends within the batch at {position}")
        yield position, blocks.view[at : at + size]
        position += size


class Scan:
    """Verifies a segment from `position` on, and builds the index entries for its valid batches.

    The constructor runs the scan. Afterwards `end` is the position after the last valid batch, and
    `next_offset` the offset after it.

    Bad bytes normally end the scan, as a torn write. Below the offset `keep_below` they are
    corruption instead, so the scan resumes at the next valid batch if it can, and sets `has_holes`.

    No checksum covers a batch's base offset or leader epoch, so a jump in either is compared with
    the following batches. `known_epochs` are the checkpointed epochs. `dense` says that the segment
    was never compacted, so a gap before its last batch means a damaged offset.
    """

    def __init__(
        self,
        file: File,
        base_offset: int,
        interval: int,
        *,
        position: int = 0,
        max_timestamp: int = -1,
        max_timestamp_offset: int = -1,
        time_last: int = -1,
        keep_below: int = 0,
        dense: bool = False,
        known_epochs: LeaderEpochs | None = None,
    ) -> None:
        self._known_epochs = known_epochs
        self._dense = dense
        self.has_holes = False
        self._keep_below = keep_below
        self.offset_entries = bytearray()
        self.time_entries = bytearray()
        self.epochs: list[tuple[int, int]] = []
        """The (epoch, base offset) of each batch whose leader epoch is higher than any before."""
        self.first_timestamp: int | None = None
        """The max timestamp of the segment's first batch, if the scan included that batch."""
        self.max_timestamp = max_timestamp
        self.max_timestamp_offset = max_timestamp_offset
        self.time_last = time_last
        self.index_position = position
        self.end = position
        self.next_offset = base_offset
        self._base = base_offset
        self._interval = interval
        self._run(file, file.size())

    def _run(self, file: File, size: int) -> None:
        """Scan until bad bytes end the segment, like Kafka's `LogSegment.recover`."""
        blocks = Blocks(file, size)
        limit = self._base + offset_index.MAX_RELATIVE
        epoch = -1
        position = self.end
        while position + OVERHEAD < size:
            batch = valid_batch(blocks, position, size)
            if (
                batch
                and self._keep_below
                and batch[0] > self.next_offset
                and self._is_flipped(blocks, position, size, batch)
            ):
                batch = None
            if (
                batch
                and batch[4] > epoch
                and self.next_offset < self._keep_below
                and self._has_flipped_epoch(blocks, position, size, batch)
            ):
                batch = None
            if batch is None or batch[0] < self.next_offset or batch[1] > limit:
                if self.next_offset >= self._keep_below:
                    return
                # Resume only at an offset up to `keep_below`. A later batch may just be an
                # unacknowledged one that survived after a torn write.
                found = next_valid_batch(file, position, size, self.next_offset, limit + 1)
                if found is None or found[1] > self._keep_below:
                    return
                position, self.has_holes = found[0], True
                # Index the next batch, so reads can skip the hole.
                self.index_position = -self._interval
                continue
            base, last, nbytes, timestamp, batch_epoch = batch
            self._note(position, last, timestamp)
            # At or above `keep_below`, a batch with a flipped bit in its epoch is kept, but the
            # epoch is not recorded. The background check (`storage/scrubber.py`) finds it later.
            if batch_epoch > epoch and not self._has_flipped_epoch(blocks, position, size, batch):
                epoch = batch_epoch
                self.epochs.append((epoch, base))
            position = self.end = position + nbytes
            self.next_offset = last + 1

    def _is_flipped(self, blocks: Blocks, position: int, size: int, batch: Valid) -> bool:
        """Whether a gap in the offsets comes from a damaged base offset, which no checksum covers."""
        if position and self.next_offset == self._base:
            return False  # the scan starts at this batch, so there is no gap to judge
        behind = position + batch[2]
        if behind == size:
            # An old message (epoch -1) is exempt: a compressed one stores only its last offset.
            return self._dense and batch[4] >= 0
        self._dense = False  # if this gap is real, the topic was compacted once
        following = valid_batch(blocks, behind, size)
        return following is not None and self.next_offset <= following[0] <= batch[1]

    def _has_flipped_epoch(self, blocks: Blocks, position: int, size: int, batch: Valid) -> bool:
        """Whether a rise of the leader epoch comes from a flipped bit, which no checksum detects.

        An epoch that the epoch checkpoint confirms is always accepted.
        """
        if self._known_epochs is None:
            return False
        known = self._known_epochs.epoch_for_offset(batch[0])
        if batch[4] == known:
            return False
        behind = position + batch[2]
        following = valid_batch(blocks, behind, size) if behind < size else None
        before = max(known, self.epochs[-1][0] if self.epochs else -1)
        if following is not None:
            if not max(0, before) <= following[4] < batch[4]:
                return False
            # The next batch has a lower epoch, so one of the two is damaged. The third batch
            # decides.
            behind += following[2]
            third = valid_batch(blocks, behind, size) if behind < size else None
            return third is None or third[4] != batch[4]
        change = batch[4] ^ before
        return before >= 0 and change >= UNLIKELY_EPOCH_STEP and change.bit_count() == 1

    def _note(self, position: int, last: int, timestamp: int) -> None:
        """Update the timestamps and index entries for a batch, exactly as an append does."""
        if position == 0:
            self.first_timestamp = timestamp
        if timestamp > self.max_timestamp:
            self.max_timestamp = timestamp
            self.max_timestamp_offset = last
        if position - self.index_position > self._interval:
            self.offset_entries += offset_index.ENTRY.pack(last - self._base, position)
            self.index_position = position
            self.add_time_entry()

    def add_time_entry(self) -> None:
        """Add a time index entry for the largest timestamp so far, unless it already has one."""
        if self.max_timestamp > self.time_last:
            relative = self.max_timestamp_offset - self._base
            self.time_entries += time_index.ENTRY.pack(self.max_timestamp, relative)
            self.time_last = self.max_timestamp


def batch_is_valid(file: File, position: int, size: int) -> bool:
    """Whether a whole batch with a good CRC begins at `position`."""
    return valid_batch(Blocks(file, size), position, size) is not None


def next_valid_batch(
    file: File, bad: int, end: int, lowest: int, limit: int
) -> tuple[int, int] | None:
    """Find the first valid batch after the bad bytes at the position `bad`.

    Its offsets must be at least `lowest` and below `limit`. Returns its position and base offset,
    or None.
    """
    blocks = Blocks(file, end)
    for position in _candidates(file, bad, end):
        at = blocks.find(position, HEADER_SIZE)
        if not lowest <= int.from_bytes(blocks.view[at : at + 8], "big") < limit:
            continue
        batch = valid_batch(blocks, position, end)
        if batch is not None and batch[1] < limit:
            return position, batch[0]
    return None


def _candidates(file: File, bad: int, end: int) -> Iterator[int]:
    """The positions at which a batch might begin after the bad bytes at `bad`.

    The end that the bad batch declares comes first, because a record's value inside it may look
    like a batch. Then comes every position with the right magic byte.
    """
    size = _size_at(memoryview(file.pread(HEADER_SIZE, bad)), 0)
    if size and bad + size < end:
        yield bad + size
    for start in range(bad + MAGIC_AT + 1, end, BLOCK):
        block, at = file.pread(min(BLOCK, end - start), start), -1
        while (at := block.find(MAGIC, at + 1)) >= 0:
            yield start + at - MAGIC_AT


def _size_at(view: memoryview, at: int) -> int:
    """The size that the batch at `at` declares, or 0 if its length or magic is impossible.

    The minimum length must be checked before any CRC, because a run of zeros would pass as an old
    message with a correct CRC.
    """
    if len(view) - at < OVERHEAD + MIN_LENGTH:
        return 0
    (length,) = _LENGTH.unpack_from(view, at)
    magic = view[at + 16]
    if magic > MAGIC or length < (MIN_LENGTH_V2 if magic == MAGIC else MIN_LENGTH):
        return 0
    return int(length) + OVERHEAD


def valid_batch(blocks: Blocks, position: int, end: int) -> Valid | None:
    """The batch at `position`, `None` when invalid."""
    at = blocks.find(position, HEADER_SIZE)
    size = _size_at(blocks.view, at)
    if not size or size > MAX_BATCH or position + size > end:
        return None
    at = blocks.find(position, size)
    view = blocks.view
    if view[at + 16] != MAGIC:
        return _valid_old(view[at : at + size])
    base, _, epoch, _, _, _, delta, _, timestamp, _, _, _, _ = HEADER.unpack_from(view, at)
    if delta < 0 or not crc_valid(view, at, size):
        return None
    return base, base + delta, size, timestamp, epoch


def _valid_old(view: memoryview) -> Valid | None:
    """Like `valid_batch`, for an old message. A compressed one stores only its last offset."""
    offset, _, crc, magic, _, timestamp = _OLD.unpack(bytes(view[: _OLD.size]).ljust(26, b"\0"))
    if crc32(view[16:]) != crc & 0xFFFFFFFF:
        return None
    return offset, offset, len(view), timestamp if magic == 1 else -1, -1
