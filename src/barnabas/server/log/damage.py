"""Finds corruption in a stored segment, and describes which offsets cannot be read.

The check continues after a bad batch. The intact batches that follow may be the only copy, and a
replica that is damaged at other offsets needs them for its repair.
"""

import errno
from collections.abc import Iterator
from contextlib import closing
from struct import Struct
from typing import Final, NamedTuple

from barnabas.ports import Disk, File
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log import names, offset_index
from barnabas.server.log.checkpoints import read_file
from barnabas.server.log.index_check import TimeIndexCheck, TxnIndexCheck
from barnabas.server.log.rebuild import MAX_INDEX_BYTES
from barnabas.server.log.scan import Blocks, next_valid_batch, valid_batch
from barnabas.server.log.segment import Segment, read_fingerprint

STEP_BYTES: Final = 1 << 20
STEP_BATCHES: Final = 512
#: The base offset, leader epoch and magic of a batch. The batch's checksum covers none of them.
_UNCHECKED: Final = Struct(">q4xib")

BAD_BYTES: Final = "a batch is damaged or has a wrong checksum"
MISSING: Final = "a segment is missing or cut short"
FOREIGN: Final = "a segment was replaced by one with other records"
UNREADABLE: Final = "the disk cannot read a part of a segment"
BAD_INDEX: Final = "an offset index is damaged"
BAD_TIME_INDEX: Final = "a time index is damaged"
BAD_TXN_INDEX: Final = "a transaction index is missing or damaged"


class Damage(NamedTuple):
    """A damaged range of a log: the offsets from `start` up to `end` cannot be read.

    If the two are equal, no record is lost, and the segment only has to be rewritten. `base` is the
    segment's base offset. In its file, the bad bytes begin at `position`, and intact data continues
    at `resume`.
    """

    start: int
    end: int
    base: int
    position: int
    resume: int
    reason: str

    def __str__(self) -> str:
        lost = f"offsets {self.start} to {self.end - 1}" if self.start < self.end else "no offsets"
        return f"{self.reason} in {names.offset_name(self.base)}{names.LOG} ({lost})"


class IntactBatch(NamedTuple):
    """A batch whose checksum is right."""

    base: int
    last: int
    data: memoryview


class SegmentCheck:
    """Reads one segment in steps, and collects what is wrong with it in `damage`.

    Args:
        disk: The file system.
        segment: The segment to check.
        size: The size that its `.log` file should have.
        limit: All of its offsets should be below this.
        lacks_tail: True if the file is already known to end too early.
        epochs: If given, the batches' leader epochs are compared with these.
        closed: True if the segment is no longer written to. Only then is its time index checked.
        compacted: True for a compacted topic, where `epochs` may be incomplete.
    """

    def __init__(
        self,
        disk: Disk,
        segment: Segment,
        size: int,
        limit: int,
        *,
        lacks_tail: bool = False,
        epochs: LeaderEpochs | None = None,
        closed: bool = False,
        compacted: bool = False,
    ) -> None:
        self._segment = segment
        self._closed = closed
        self._compacted = compacted
        self._times: TimeIndexCheck | None = None
        self._txns: TxnIndexCheck | None = None
        self._disk = disk
        self._path = segment.file(names.LOG)
        self._index_path = segment.file(names.OFFSET_INDEX)
        self._base = segment.base_offset
        self._size = size
        self._limit = limit
        self._lacks_tail = lacks_tail
        self._epochs = epochs
        self._epoch = -1
        self._position = 0
        self._next_offset = self._base
        self._entries: Iterator[tuple[int, int]] | None = None
        self._entry: tuple[int, int] | None = None
        self._index_bad = False
        self.damage: list[Damage] = []
        self.done = False

    def step(self) -> list[IntactBatch]:
        """Check about `STEP_BYTES` more, and return the intact batches. Blocks. Raises `OSError`."""
        found: list[IntactBatch] = []
        if self._entries is None:
            index = read_file(self._disk, self._index_path, MAX_INDEX_BYTES) or b""
            whole = len(index) - len(index) % offset_index.WIDTH
            self._entries = offset_index.ENTRY.iter_unpack(index[:whole])
            self._entry = next(self._entries, None)
            self._times = TimeIndexCheck(self._disk, self._segment) if self._closed else None
            self._txns = TxnIndexCheck(self._disk, self._segment, self._limit)
        if not self._disk.exists(self._path):
            self._finish(MISSING)
            return found
        with closing(self._disk.open(self._path)) as file:
            end = min(self._size, file.size())
            blocks, stop = Blocks(file, end), min(end, self._position + STEP_BYTES)
            while self._position < stop and len(found) < STEP_BATCHES:
                batch = self._take(blocks, end)
                if batch is not None and self._is_foreign(batch):
                    self._position, self._next_offset = 0, self._base
                    self._finish(FOREIGN)
                    return []
                if batch is not None:
                    found.append(batch)
                elif not self._pass_over(file, end):
                    self._finish(MISSING if end < self._size else BAD_BYTES)
                    return found
        if self._position >= end:
            self._finish(MISSING if end < self._size or self._lacks_tail else None)
        return found

    def step_or_give_up(self) -> list[IntactBatch]:
        """Like `step`, but after an I/O error the rest of the segment counts as damaged."""
        place = self._position, self._next_offset, list(self.damage)
        try:
            return self.step()
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            self._position, self._next_offset, self.damage = place
            self._finish(UNREADABLE)
            return []

    def run(self) -> list[Damage]:
        """Check the whole segment, and return its damage. Blocks. Raises `OSError`."""
        while not self.done:
            self.step()
        return self.damage

    def _is_foreign(self, batch: IntactBatch) -> bool:
        """Whether the file was replaced: its first batch is valid, but lacks the CRC recorded for
        it.
        """
        known = self._segment.fingerprint if batch.base == self._base else 0
        return bool(known) and read_fingerprint(self._disk, self._segment) not in (0, known)

    def _take(self, blocks: Blocks, end: int) -> IntactBatch | None:
        """Check the next batch and move past it. Returns None, without moving, if it is bad."""
        position = self._position
        valid = valid_batch(blocks, position, end)
        if valid is None:
            return None
        base, last, size, timestamp, epoch = valid
        if base < self._next_offset or last >= self._limit:
            return None
        at = blocks.find(position, size)
        batch = IntactBatch(base, last, blocks.view[at : at + size])
        unusual = base > self._next_offset or epoch != self._epoch
        if unusual and not self._fits(blocks, batch, epoch, position + size, end):
            return None
        while self._entry is not None and self._entry[1] < position + size:
            relative, where = self._entry
            # Two oddities of Kafka's indexes are not damage: an entry may name a later offset than
            # that of its batch, and an open index is padded with zeros.
            self._index_bad |= where != 0 and (where != position or self._base + relative < base)
            self._entry = next(self._entries or iter(()), None)
        if self._times is not None:
            self._times.take(last, timestamp)
        if self._txns is not None:
            self._txns.take(batch.data)
        self._position, self._next_offset, self._epoch = position + size, last + 1, epoch
        return batch

    def _fits(self, blocks: Blocks, batch: IntactBatch, epoch: int, behind: int, end: int) -> bool:
        """Whether a jump in offsets or epochs is real, judging by the batch that follows.

        False means that a bit has flipped in a field that no checksum covers. `behind` is the
        position of the following batch.
        """
        following = None
        if behind + _UNCHECKED.size <= end:
            at = blocks.find(behind, _UNCHECKED.size)
            following = _UNCHECKED.unpack_from(blocks.view, at)
        jumps = batch.base > self._next_offset
        if jumps and following is not None and self._next_offset <= following[0] <= batch.last:
            return False
        if self._epochs is None or epoch == -1:
            return True
        expected = self._epochs.epoch_for_offset(batch.base)
        if expected == -1 and following is not None and following[0] == batch.last + 1:
            # Recovery leaves a flipped epoch out of the epochs. If it was in the log's first
            # batch, they begin at the next batch, whose epoch can't be lower.
            return not 0 <= following[1] == self._epochs.epoch_for_offset(following[0]) < epoch
        if expected in (-1, epoch):
            return True
        # A replica of a compacted log may not know every epoch. So only check that the epochs of
        # its batches do not decrease.
        if self._compacted and (following or epoch <= self._epochs.latest):
            return self._epoch <= epoch and not (following and 0 <= following[1] < epoch)
        if following is None:
            return self._epoch != expected
        return bool(following[1] != self._epochs.epoch_for_offset(following[0]))

    def _pass_over(self, file: File, end: int) -> bool:
        """Record the bad bytes as damage, and skip them. Returns False if no valid batch follows."""
        found = next_valid_batch(file, self._position, end, self._next_offset, self._limit)
        if found is None:
            return False
        resume, base = found
        start, position = self._next_offset, self._position
        if self.damage and self.damage[-1].resume == position:
            start, _, _, position, _, _ = self.damage.pop()
        self.damage.append(Damage(start, base, self._base, position, resume, BAD_BYTES))
        self._position = resume
        while self._entry is not None and self._entry[1] < resume:
            self._entry = next(self._entries or iter(()), None)
        return True

    def _finish(self, tail: str | None) -> None:
        """End the check. `tail` is the reason why the rest of the segment is lost, if it is."""
        self.done = True
        start, base, position = self._next_offset, self._base, self._position
        if tail is not None:
            if self.damage and self.damage[-1].resume == position:
                start, _, _, position, _, _ = self.damage.pop()
            self.damage.append(Damage(start, self._limit, base, position, self._size, tail))
        elif not self.damage and (reason := self._bad_index()):
            self.damage.append(Damage(base, base, base, 0, 0, reason))

    def _bad_index(self) -> str | None:
        if self._txns is not None and not self._txns.agrees():
            return BAD_TXN_INDEX
        if self._times is not None and not self._times.agrees():
            return BAD_TIME_INDEX
        return BAD_INDEX if self._index_bad else None
