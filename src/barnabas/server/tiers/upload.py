"""`Upload`: one attempt to copy a range of a closed segment to the store.

The index, the producer state and the aborted transactions are computed from the batches, and each
batch's checksum is verified as it is read. So data that was damaged on the local disk never becomes
the only copy.

The *description* is the object with the segment's metadata. It is written last, and readers ignore
a segment that has none (`layout.py`).
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

import msgspec

from barnabas.ports import ObjectStore
from barnabas.records.batch import MAGIC, MAGIC_OFFSET, BatchHeader, iter_batches, read_header
from barnabas.records.stored_segment import (
    EpochStart,
    ObjectDigest,
    StoredObject,
    StoredSegment,
    encode_segment,
)
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.datapath.state.producer_entry import (
    CorruptSnapshot,
    decode_snapshot,
    encode_snapshot,
)
from barnabas.server.datapath.state.producers import ProducerStates
from barnabas.server.log import names
from barnabas.server.log.checkpoints import read_file
from barnabas.server.log.damage import SegmentCheck
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.producer_log import track_batch
from barnabas.server.log.txn_index import AbortedTxn
from barnabas.server.tiers.layout import (
    INDEX,
    LOG,
    PRODUCERS,
    ChunkEntry,
    ProducerSnapshots,
    RemoteSegment,
    SegmentIndex,
)
from barnabas.wire import uuids

CHUNK_BYTES: Final = 1 << 20
"""The size of a chunk, the unit of downloads. Clients fetch this much per partition by default."""
BLOCK_BYTES: Final = 128 << 10


class LocalDamage(LogDamaged):
    """The upload found damage at `offset` of the local log."""

    def __init__(self, offset: int, message: str) -> None:
        super().__init__(message)
        self.offset = offset


def restore_producers(snapshot: bytes, offset: int) -> ProducerStates:
    """Load all producers of a snapshot, however long they have been idle.

    Raises `CorruptSnapshot`.
    """
    producers = ProducerStates()
    producers.load(decode_snapshot(snapshot), offset, 0, names.MAX_LONG)
    return producers


class Upload:
    """Uploads one range of offsets, which must be below the last stable offset.

    Create it on the event loop, because the constructor copies the log's state. The methods block,
    and run on another thread. Call `put_data`, and then either `publish` or `discard`.
    """

    def __init__(self, log: Log, topic_id: bytes, segment: RemoteSegment) -> None:
        self.segment = segment
        self._disk = log.disk
        self._name = (log.topic, uuids.to_text(topic_id), log.partition)
        self._first = log.segment_index(segment.base)
        self._segments = list(log.segments)
        self._limits = [*log.bases[1:], log.stored_offset]
        self._active_size = log.segments[-1].size
        self._unstored = memoryview(log.unstored())
        self._epochs = LeaderEpochs.decode(log.epochs.encode())
        self._producers = ProducerStates()
        self._before = self._after = b""
        self._chunks: list[ChunkEntry] = []
        self._aborted: list[AbortedTxn] = []
        self._description = b""

    def put_data(self, store: ObjectStore, progress: Callable[[], None]) -> None:
        """Write the batches, the index and the producer state, but not yet the description.

        Raises `OSError` and `LogDamaged`.
        """
        segment, digest = self.segment, ObjectDigest(BLOCK_BYTES)

        def content() -> Iterator[bytes]:
            for chunk in self._scan(progress):
                digest.update(chunk)
                yield chunk

        store.put(segment.stem + LOG, content())
        epochs = [entry for entry in self._epochs.entries() if entry[1] < segment.end]
        attachments = {
            INDEX: SegmentIndex(self._chunks, self._aborted, epochs),
            PRODUCERS: ProducerSnapshots(self._before, self._after),
        }
        newest = max((entry.max_timestamp for entry in self._chunks), default=-1)
        topic, topic_id, partition = self._name
        description = StoredSegment(
            topic=topic,
            topic_id=topic_id,
            partition=partition,
            base_offset=segment.base,
            next_offset=segment.end,
            max_timestamp=newest,
            epochs=(EpochStart(segment.epoch, segment.base),),
            log=digest.finish(segment.stem + LOG),
            attachments={
                suffix[1:]: _put(store, segment.stem + suffix, msgspec.json.encode(value))
                for suffix, value in attachments.items()
            },
        )
        self._description = encode_segment(description)
        self.segment = segment._replace(max_timestamp=newest, size=digest.size, complete=True)

    def publish(self, store: ObjectStore) -> None:
        """Write the description, which makes the segment visible to readers. Raises `OSError`."""
        store.put(self.segment.description_key, [self._description])

    def discard(self, store: ObjectStore) -> None:
        """Delete the objects of an attempt that was not published. Errors of the store are ignored."""
        with suppress(OSError):
            for key in self.segment.keys:
                store.delete(key)

    def _scan(self, progress: Callable[[], None]) -> Iterator[bytes]:
        """Yield the segment's chunks, and build its index and producer snapshots along the way.

        If transactions are still open at the segment's end, this reads on into later segments to
        learn whether they were aborted.
        """
        base, end = self.segment.base, self.segment.end
        batches = self._batches(progress)
        pieces: list[memoryview] = []
        offset = following = base
        position = size = 0
        newest = -1
        beyond = None
        for header, data in batches:
            last = header.base_offset + header.last_offset_delta
            if last >= end:
                beyond = header, data
                break
            if last >= base:
                if not self._before:
                    self._before = self._snapshot()
                if pieces and size + len(data) > CHUNK_BYTES:
                    self._chunks.append(ChunkEntry(offset, position, newest))
                    yield b"".join(pieces)
                    pieces, offset, position, size, newest = [], following, position + size, 0, -1
                pieces.append(data)
                size += len(data)
                newest = max(newest, header.max_timestamp)
                following = last + 1
            if header.producer_id >= 0:
                self._track(header, data)
            if following == end:
                break
        self._after = self._snapshot()
        self._before = self._before or self._after
        while self._producers.last_stable_offset(names.MAX_LONG) < end:
            if (beyond := beyond or next(batches, None)) is None:
                raise LogDamaged(f"a transaction below offset {end} has no marker")
            if beyond[0].producer_id >= 0:
                self._track(*beyond)
            beyond = None
        if pieces:
            self._chunks.append(ChunkEntry(offset, position, newest))
            yield b"".join(pieces)

    def _track(self, header: BatchHeader, data: memoryview) -> None:
        txn = track_batch(self._producers, header, data, header.base_offset)
        if txn and txn.last_offset >= self.segment.base and txn.first_offset < self.segment.end:
            self._aborted.append(txn)

    def _snapshot(self) -> bytes:
        return encode_snapshot(self._producers.producers.values())

    def _batches(self, progress: Callable[[], None]) -> Iterator[tuple[BatchHeader, memoryview]]:
        """Yield verified batches, from the nearest earlier producer snapshot to the end of the log."""
        for at in range(self._load_producers(), len(self._segments)):
            local = self._segments[at]
            closed = at + 1 < len(self._segments)
            size = self._disk.file_size(local.file(names.LOG)) if closed else self._active_size
            size = max(size, local.size, local.listed_size) if closed else size
            check = SegmentCheck(self._disk, local, size, self._limits[at], epochs=self._epochs)
            while not check.done:
                progress()
                batches = check.step()
                for each in check.damage:
                    if each.start < each.end > self.segment.base:
                        raise LocalDamage(each.start, str(each))
                for batch in batches:
                    if batch.data[MAGIC_OFFSET] != MAGIC:
                        raise LogDamaged(
                            f"offset {batch.base} is in a format from before Kafka 0.11"
                        )
                    yield read_header(batch.data), batch.data
        for at, header in iter_batches(self._unstored):
            yield header, self._unstored[at : at + header.size]

    def _load_producers(self) -> int:
        """Load the nearest producer snapshot at or before the upload's first offset.

        Returns the index of the local segment that begins at that snapshot, or 0 if there is no
        usable snapshot.
        """
        for at in range(self._first, -1, -1):
            local = self._segments[at]
            with suppress(CorruptSnapshot):
                snapshot = read_file(self._disk, local.path + names.SNAPSHOT) or b""
                self._producers = restore_producers(snapshot, local.base_offset)
                return at
        return 0


def _put(store: ObjectStore, key: str, data: bytes) -> StoredObject:
    digest = ObjectDigest()
    digest.update(data)
    store.put(key, [data])
    return digest.finish(key)
