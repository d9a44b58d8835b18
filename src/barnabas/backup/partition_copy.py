"""Copies one partition's batches into stored segments, continuing from an earlier backup.

An earlier copy is extended only while it is provably a prefix of the source's log. The partition is
copied again from its start in three cases:

- The copy's last batch is gone or different. The log was then truncated, trimmed or replaced.
- Compaction has reached records that were not copied yet. It may have removed a tombstone or an
  abort marker that the copy needs. `_accepts_gap` has the exceptions.
- The log start has moved back, so the copy lacks records.

The copy also tracks the transactions in its batches. It reports each as a `Piece`, which is what
one transaction wrote to this partition, so that `cut.py` can decide which to keep.
"""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from barnabas.backup.cut import Piece
from barnabas.backup.manifest import BatchId, CopyKey, OpenTransaction, PartitionBackup
from barnabas.backup.repository import Inventory, Repository, segment_key
from barnabas.backup.segment_index import Entry, appended, listed, object_of, trimmed
from barnabas.backup.source import PartitionReader, checked_batches, follows_gap, marker_kind
from barnabas.client.fetching.offsets import EARLIEST
from barnabas.records.batch import BatchHeader, iter_batches
from barnabas.records.control import ControlType
from barnabas.records.stored_segment import EpochStart, ObjectDigest, StoredSegment
from barnabas.wire import uuids
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import Buffer

SEGMENT_BYTES: Final = 7 << 20
"""The size at which a segment is uploaded.

A copy holds up to two segments in memory, since it fills one while it uploads the other.
"""
SEGMENT_OFFSETS: Final = 1 << 30
"""The most offsets that a stored segment spans, since a log's indexes count in 32 bits."""
MERGE_AT: Final = 8
"""The fewest small segments at the end of a partition that are merged into one."""


class Run(NamedTuple):
    """The state that all partition copies of one run share.

    Attributes:
        number: The number of the backup that the run takes.
        copied: Awaited with the size of each chunk that was read.
        stored: The keys of the objects that the run has stored.
        truncated: The partitions whose logs have lost records that were already copied.
        durable: The state of each copy as of its last upload, for the run's progress notes.
    """

    source: PartitionReader
    repository: Repository
    number: int
    copied: Callable[[int], Awaitable[None]]
    stored: Inventory
    truncated: set[TopicPartition]
    durable: dict[CopyKey, PartitionBackup]


class PartitionCopy:
    """The copy of one partition. Between calls, all batches below `end` are stored."""

    def __init__(self, run: Run, name: TopicPartition, earlier: PartitionBackup | None) -> None:
        self._run = run
        self._clock = run.source.cluster.ports.clock
        self.name = name
        self._topic_id = uuids.to_text(run.source.topic_ids[name[0]])
        self.key = (name[0], self._topic_id, name[1])
        known = earlier or PartitionBackup()
        self.start, self.end = known.start, known.end
        self._entries = known.entries()
        self._upload: asyncio.Future[PartitionBackup] | None = None
        self._last_batch = known.last_batch
        self._max_producer_id = known.max_producer_id
        self._open = {each.producer_id: each for each in known.open_transactions}
        self._checked_epoch: int | None = None
        self._restarted_ms: int | None = None
        self._pending: list[memoryview] = []
        self._commits: list[Piece] | None = None
        self.delete_retention_ms = 0
        self.transactional = bool(self._open)
        self.disturbed = False
        """Whether the last `advance` found records removed by compaction, or had to start again."""
        self.outlasted_tombstones = False
        """Whether the copy may have missed tombstones.

        It is set if copying has taken at least `delete_retention_ms`, and then finds that
        compaction has removed records.
        """

    async def advance(self, start: int, target: int, *, track: bool = False) -> None:
        """Copy up to the offset `target`, and drop the segments below the log start `start`.

        With `track`, the transactions that commit in the new batches are collected for `pieces`.
        """
        self._commits = [] if track else None
        self.disturbed = False
        source, store = self._run.source, self._run.repository.store
        epoch = source.cluster.metadata.leader_epoch(*self.name)
        if target < self.end:
            self._run.truncated.add(self.name)
        if not self.start <= start <= self.end <= target or not await self._is_prefix(epoch):
            self._restart(start)
        if start > self.start:
            self.start = start
            executor = source.cluster.ports.executor
            self._entries = await executor.run(lambda: trimmed(store, self._entries, start))
        from_scratch = not self._entries
        if from_scratch:
            self._restarted_ms = self._clock.monotonic_ms()
        try:
            while self.end < target:
                fetched = await source.fetch(self.name, self.end)
                if (
                    fetched is None
                    or not await self._is_prefix(fetched.leader_epoch)
                    or not await self._take(fetched.data, target, from_scratch)
                ):
                    await self._uploaded()
                    from_scratch = True
                    self._restart((await source.offsets([self.name], EARLIEST))[self.name])
                    target = min(target, (await source.offsets([self.name]))[self.name])
            await self._flush()
        finally:
            await self._uploaded()

    def pieces(self) -> list[Piece]:
        """Return the transactions that the last `advance` saw commit, and the open ones."""
        still_open = [Piece(p, self.name, t.first_offset, None) for p, t in self._open.items()]
        return [*(self._commits or ()), *still_open]

    async def finish(self, late: Sequence[Piece]) -> PartitionBackup:
        """Merge small segments, and return the copy's entry for the manifest.

        The entry lists the commit markers of the `late` transactions, so that a restore aborts
        them.
        """
        if small := _mergeable(self._entries):
            executor, read = self._run.source.cluster.ports.executor, self._run.repository.read
            self._pending = await executor.run(lambda: [memoryview(read(each)) for each in small])
            del self._entries[-len(small) :]
            await self._flush()
            await self._uploaded()
        commits = sorted(each.commit_offset for each in late if each.commit_offset is not None)
        return replace(
            self._described(),
            late_commits=tuple(commits),
            first_late_offset=min((each.first_offset for each in late), default=None),
        )

    def _described(self) -> PartitionBackup:
        stored = listed(self._entries)
        last_epoch = self._last_batch.leader_epoch if self._last_batch else 0
        return PartitionBackup(
            start=self.start,
            end=self.end,
            indexes=stored.indexes,
            segments=stored.segments,
            last_batch=self._last_batch,
            leader_epoch=max(self._checked_epoch or 0, last_epoch),
            max_producer_id=self._max_producer_id,
            open_transactions=tuple(self._open.values()),
        )

    async def _is_prefix(self, leader_epoch: int) -> bool:
        """Whether the last batch copied is still in the log. This checks once per leader epoch."""
        if leader_epoch == self._checked_epoch:
            return True
        self._checked_epoch = leader_epoch
        if self._last_batch is None:
            return True
        fetched = await self._run.source.fetch(self.name, self.end - 1, max_bytes=1)
        if fetched is None:
            return False
        _, header = next(checked_batches(self.name, fetched.data, self.end - 1))
        compacted = follows_gap(header, self.end - 1) or header.has_delete_horizon
        if _batch_id(header) != self._last_batch and not compacted:
            self._run.truncated.add(self.name)
        return _batch_id(header) == self._last_batch

    def _restart(self, start: int) -> None:
        self.start = self.end = start
        self._entries, self._pending, self._open, self._last_batch = [], [], {}, None
        self._restarted_ms = self._clock.monotonic_ms()
        self.disturbed, self.outlasted_tombstones = True, False

    async def _take(self, data: Buffer, target: int, from_scratch: bool) -> bool:
        """Add the fetched batches that begin below `target`.

        Returns False if the copy has to start again.
        """
        view, first, behind = memoryview(data), None, 0
        held = sum(map(len, self._pending))
        base = next(iter_batches(self._pending[0]))[1].base_offset if held else self.end
        for position, header in checked_batches(self.name, data, self.end):
            if follows_gap(header, self.end) and not self._accepts_gap(from_scratch):
                return False
            if header.next_offset - base > SEGMENT_OFFSETS:
                if first is not None:
                    break
                await self._flush()
                held = 0
            first, behind = position if first is None else first, position + header.size
            if header.producer_id >= 0:
                self._track(data, position, header)
            self.end, last = header.next_offset, header
            if self.end >= target:
                break
        assert first is not None  # `checked_batches` yields a batch or raises
        self._last_batch = _batch_id(last)
        self._pending.append(view[first:behind])
        if held + behind - first >= SEGMENT_BYTES:
            await self._flush()
        await self._run.copied(behind - first)
        return True

    def _accepts_gap(self, from_scratch: bool) -> bool:
        """Whether the copy may continue past records that compaction has removed.

        Tombstones and markers stay in the log for `delete.retention.ms`, so a copy that began more
        recently than that has missed none. An older copy may continue only if `from_scratch` is
        true, which means that the current call of `advance` began it at the log start. This method
        then sets `outlasted_tombstones`.
        """
        self.disturbed = True
        began = self._restarted_ms
        if began is not None and self._clock.monotonic_ms() - began < self.delete_retention_ms:
            return True
        self.outlasted_tombstones = from_scratch
        return from_scratch

    def _track(self, data: Buffer, position: int, header: BatchHeader) -> None:
        producer = header.producer_id
        self._max_producer_id = max(self._max_producer_id, producer)
        if not header.is_transactional:
            return
        self.transactional = True
        if not header.is_control:
            if header.records_count and producer not in self._open:
                epoch = header.producer_epoch
                self._open[producer] = OpenTransaction(producer, epoch, header.base_offset)
        elif (kind := marker_kind(data, position)) is not None:
            ended = self._open.pop(producer, None)
            if ended and kind is ControlType.COMMIT and self._commits is not None:
                piece = Piece(producer, self.name, ended.first_offset, header.base_offset)
                self._commits.append(piece)

    async def _flush(self) -> None:
        """Start to upload the pending batches, once the previous upload is done."""
        await self._uploaded()
        chunks, self._pending = self._pending, []
        if not chunks:
            return
        run, entries, state = self._run, self._entries, self._described()
        ports = run.source.cluster.ports
        unique = ports.random.bytes(8)

        def index_key(first: Entry) -> str:
            digest = hashlib.blake2b(unique + object_of(first).key.encode(), digest_size=8).digest()
            return self._new_key(first.base_offset, digest, "json")

        def upload() -> PartitionBackup:
            segment = self._store(chunks, unique)
            stored = listed(appended(run.repository.store, entries, segment, index_key))
            return replace(state, indexes=stored.indexes, segments=stored.segments)

        self._upload = asyncio.ensure_future(ports.executor.run(upload))

    def _new_key(self, base_offset: int, unique: bytes, suffix: str) -> str:
        key = segment_key(self.name, base_offset, self._run.number, unique, suffix)
        self._run.stored.add(key)
        return key

    async def _uploaded(self) -> None:
        """Wait for the upload in progress, if any, and record its result."""
        upload, self._upload = self._upload, None
        if upload is not None:
            state = await upload
            self._entries = state.entries()
            # Don't let a later run resume from a copy that may have missed tombstones, because that
            # run would not warn about it.
            if not self.outlasted_tombstones:
                self._run.durable[self.key] = state

    def _store(self, chunks: Sequence[memoryview], unique: bytes) -> StoredSegment:
        """Upload `chunks`, which hold complete batches, as one segment. This blocks."""
        digest, max_timestamp = ObjectDigest(), -1
        epochs: list[EpochStart] = []
        for chunk in chunks:
            digest.update(chunk)
            for _, header in iter_batches(chunk):
                max_timestamp = max(max_timestamp, header.max_timestamp)
                if not epochs or header.leader_epoch > epochs[-1].epoch:
                    epochs.append(EpochStart(header.leader_epoch, header.base_offset))
        key = self._new_key(epochs[0].start_offset, unique, "log")
        self._run.repository.store.put(key, chunks)
        return StoredSegment(
            topic=self.name[0],
            topic_id=self._topic_id,
            partition=self.name[1],
            base_offset=epochs[0].start_offset,
            next_offset=header.next_offset,
            max_timestamp=max_timestamp,
            epochs=tuple(epochs),
            log=digest.finish(key),
        )


def _batch_id(header: BatchHeader) -> BatchId:
    return BatchId(header.base_offset, header.leader_epoch, header.crc)


def _mergeable(entries: Sequence[Entry]) -> list[StoredSegment]:
    """Return the small segments at the end that should be merged, if any.

    Merging keeps frequent runs from leaving many tiny objects. The first segment returned is no
    larger than the others together, so each byte is rewritten only a few times.
    """
    small: list[StoredSegment] = []
    best = total = 0
    for segment in reversed(entries):
        if not isinstance(segment, StoredSegment):
            break
        span = entries[-1].next_offset - segment.base_offset
        if total + segment.log.size > SEGMENT_BYTES or span > SEGMENT_OFFSETS:
            break
        small.append(segment)
        if len(small) >= MERGE_AT and segment.log.size <= total:
            best = len(small)
        total += segment.log.size
    return small[:best][::-1]
