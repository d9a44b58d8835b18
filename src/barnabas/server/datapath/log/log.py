"""`Log`: the records of one replica in segments, and the offsets that say how safe they are.

A batch reaches the disk in stages. Each stage has an end offset, and everything below that offset
has reached the stage:

| stage     | offset                | the batches are                                      |
|-----------|-----------------------|------------------------------------------------------|
| appended  | `end_offset`          | in memory, and have their offsets                    |
| written   | `written_offset`      | in the journal or a segment: they survive a crash    |
| stored    | `stored_offset`       | in a segment file                                    |
| journaled | `sync.journal_offset` | synced in the journal, unless they bypassed it       |
| synced    | `sync.synced_offset`  | synced in the segment files                          |
| durable   | `durable_offset`      | synced in one of the two: they survive a power cut   |

The `LogWriter` takes new batches on one of two routes:

* Small batches usually go to the directory's journal (`journaling.py`). `write_entry` and
  `wrote_entry` make them written, and the journal's sync makes them durable. They are stored and
  synced later, in larger writes.
* Other batches go straight to the segment. `take` and `wrote` make them written and stored in one
  step, and a sync of the segment makes them durable.

Invariants:

* `sync.synced_offset <= stored_offset <= written_offset <= end_offset`, and `sync.synced_offset <=
  durable_offset <= written_offset`.
* Batches that are written but not stored are in `tail`, the log's newest batches in memory. So
  reads (`server/log/read.py`) see everything that is written.
* `durable_offset` never passes an unsynced batch that bypassed the journal, even if later batches
  are synced in the journal.

acks=1 and followers' fetches use `written_offset`. The topic's `barnabas.ack.mode` decides what the
high watermark uses: `durable_offset` in synced mode, and `written_offset` in page-cache mode.

`append` touches no file, so it never blocks. It decides everything else: rolls, index entries,
producer state and leader epochs. The bytes then wait in pieces (`Pending`), one for each segment,
until the writer takes them. All methods run on the event loop unless noted.
"""

from __future__ import annotations

import sys
from bisect import bisect_right
from collections.abc import Callable
from typing import Final, final

from librt.strings import (
    BytesWriter,
    read_i16_be,
    read_i32_be,
    read_i64_be,
    write_i16_be,
    write_i32_be,
    write_i64_be,
)

from barnabas.ports import Buffer, Disk
from barnabas.records import batch as layout
from barnabas.records.batch import (
    CONTROL_BIT,
    HEADER_SIZE,
    TRANSACTIONAL_BIT,
    BatchHeader,
    read_header,
)
from barnabas.server.config.log_config import MAX_LONG, LogConfig
from barnabas.server.datapath.log.access import LogAccess, Work
from barnabas.server.datapath.log.pending import Pending, SyncState
from barnabas.server.datapath.log.tail import Tail
from barnabas.server.datapath.log.volume import Volume
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.datapath.state.producer_entry import encode_snapshot
from barnabas.server.datapath.state.producers import ProducerStates
from barnabas.server.log import offset_index, time_index
from barnabas.server.log.damage import MISSING, Damage
from barnabas.server.log.errors import StorageError
from barnabas.server.log.files import FilePool
from barnabas.server.log.producer_log import track_batch
from barnabas.server.log.segment import Segment
from barnabas.wire.errors import ErrorCode, KafkaError

OVERHEAD: Final = 12
NEVER: Final = -1
"""A value for the roll thresholds that sends every append through the slow path, `_prepare`."""
BULK_BYTES: Final = 64 << 10
"""From this size on, a log's bytes are worth a separate write to its segment.

Smaller amounts go through the journal, and stay in the tail.
"""
MAX_MARKS: Final = 8
_UNMEASURED: Final = Volume()

Mark = tuple[int, int]
"""The segment base offset and file position of the first batch at or above some offset."""


def _nothing(_: Log) -> None:
    return


@final
class Log:
    """The log of one partition. `recovery.open_log` creates it.

    Integrity checks and repairs use these attributes:
        damage: The unreadable ranges, ascending. Reads stop before one, and fail inside it.
        checkpointed_start: The log start offset at opening, if it comes only from a checkpoint and
            no leader has confirmed it.
        unconfirmed: The log had records when it was opened, and has not caught up with a leader
            since, so it may be stale.
        expected_end: The minimum end offset at opening, from the checkpoints and the manifest (the
            stored list of segments).
        manifest_of: The log's state when its manifest was last written.

    `log_start_offset` is the first offset on this disk. Tiered storage adds:
        tiered_start: The log start over both tiers; -1 for a log that is not tiered.
        removable_below: Retention may delete a tiered log's segments only below this offset.
    """

    __slots__ = (
        "_active",
        "_buffers",
        "_dirty",
        "_first_timestamp",
        "_fresh_position",
        "_index_count",
        "_index_due",
        "_index_interval",
        "_index_max",
        "_journals",
        "_name",
        "_pending",
        "_position",
        "_roll_offset",
        "_roll_position",
        "_roll_timestamp",
        "_rolled",
        "_rolled_bytes",
        "_time_count",
        "_time_last",
        "_time_max",
        "access",
        "bases",
        "bulk_bytes",
        "checkpointed_start",
        "config",
        "damage",
        "directory",
        "disk",
        "disk_base",
        "durable_offset",
        "end_offset",
        "epochs",
        "epochs_written",
        "expected_end",
        "follower",
        "high_watermark",
        "latest_epoch",
        "log_start_offset",
        "manifest_of",
        "mark_dirty",
        "marks",
        "now_ms",
        "offline",
        "on_progress",
        "on_start_moved",
        "partition",
        "path",
        "pick_jitter",
        "pool",
        "producers",
        "recovery_point",
        "removable_below",
        "replaced",
        "segments",
        "settled_base",
        "snapshot_position",
        "snapshots",
        "stored_offset",
        "sync",
        "syncs",
        "tail",
        "tiered_start",
        "topic",
        "topic_id",
        "unconfirmed",
        "volume",
        "written_offset",
    )

    def __init__(
        self,
        topic: str,
        partition: int,
        path: str,
        config: LogConfig,
        *,
        pool: FilePool,
        now_ms: Callable[[], int],
        pick_jitter: Callable[[int], int],
    ) -> None:
        self.topic = topic
        self.partition = partition
        self.path = path
        #: The log directory (an entry of `log.dirs`) that holds this log.
        self.directory = sys.intern(path.rpartition("/")[0])
        self.volume: Volume = _UNMEASURED
        """The free space of the log directory. Callers of `append` check and charge it."""
        self._name = path.rpartition("/")[2].encode()
        self._adopt(config)
        self.pool = pool
        self.disk: Disk = pool.disk
        self.now_ms = now_ms
        self.pick_jitter = pick_jitter
        self.bulk_bytes = BULK_BYTES
        self.topic_id: bytes | None = None
        self.segments: list[Segment] = []
        self.bases: list[int] = []
        self.log_start_offset = 0
        self.tiered_start = -1
        self.removable_below = 0
        self.disk_base = 0
        """The base offset of the oldest segment on disk. It is below `bases[0]` during a deletion.
        """
        self.end_offset = self.written_offset = self.durable_offset = 0
        self.recovery_point: int = 0
        self.high_watermark: int = 0
        self.producers = ProducerStates()
        self.epochs = LeaderEpochs()
        self.epochs_written = self.epochs.encode()
        """The content of the file `leader-epoch-checkpoint`. A missing file counts as empty."""
        self.latest_epoch = -1
        self.snapshot_position = (-1, 0)
        """Where the last checkpoint's producer snapshot was taken: (segment base offset, position).
        """
        self.snapshots: list[int] = []
        """Offsets of the `.snapshot` files, ascending."""
        self.marks: dict[int, Mark] = {}
        self.replaced = 0
        """Incremented when compaction or truncation replaces or renames segment files."""
        self.offline: OSError | None = None
        self.access = LogAccess()
        self.damage: list[Damage] = []
        self.checkpointed_start = 0
        self.unconfirmed = False
        self.expected_end = 0
        self.manifest_of: tuple[object, ...] | None = None
        self.follower = False
        """Whether this is a follower's log, which accepts even a batch larger than `segment.bytes`.
        """
        self.on_progress: Callable[[], None] | None = None
        self.on_start_moved: Callable[[], None] | None = None
        self.mark_dirty: Callable[[Log], None] = _nothing
        self.sync: SyncState = SyncState()
        self._rolled: list[Pending] = []
        self._rolled_bytes = 0
        self._dirty = False
        self._first_timestamp = -1

    def start(self, position: int, index_position: int, time_last: int, first: int) -> None:
        """Prepare for appends to the last segment, whose file ends at `position`.

        The numbers of index entries are derived from the segment's sizes.

        Args:
            position: The size of the segment's file.
            index_position: The position in its last offset index entry, or 0 if there is none.
            time_last: The timestamp of its last time index entry, or -1 if there is none.
            first: The largest timestamp of its first batch.
        """
        segment = self.segments[-1]
        self.disk_base = self.bases[0]
        self.settled_base = segment.base_offset
        """The writer is done with all files of segments below this base offset."""
        self._active = segment
        self._position = position
        self._begin_piece(new=False)
        self.stored_offset = self.sync.synced_offset = self.sync.journal_offset = self.end_offset
        self.tail = Tail(self.end_offset, position)
        self._index_interval = self.config.index_interval_bytes
        self._index_due = index_position + self._index_interval
        self._index_count = segment.offset_bytes // offset_index.WIDTH
        self._time_count = segment.time_bytes // time_index.WIDTH
        self._time_last = time_last
        self._set_thresholds(first if position else None)

    def append(
        self,
        batch: Buffer,
        header: BatchHeader,
        base_offset: int | None = None,
        leader_epoch: int | None = None,
    ) -> None:
        """Append one validated batch whose bytes already hold its base offset and leader epoch.

        `base_offset` and `leader_epoch`, if given, override those in `header`. So a leader that
        read the header before it assigned them need not read it again. The buffer must not change
        afterwards. Offsets must not go back, but a gap is allowed, because compacted logs have
        gaps.

        Raises `StorageError` if the directory has failed, and `KafkaError` RECORD_LIST_TOO_LARGE if
        the batch is larger than a segment.
        """
        base = header.base_offset if base_offset is None else base_offset
        epoch = header.leader_epoch if leader_epoch is None else leader_epoch
        self.append_from(bytes(batch[:HEADER_SIZE]), 0, base, epoch, b"", batch)

    def append_from(
        self, data: bytes, at: int, base: int, epoch: int, front: bytes, rest: Buffer
    ) -> None:
        """Like `append`, but for a batch whose header has not been parsed.

        The header begins at position `at` of `data`. The arguments `base` and `epoch` replace its
        base offset and leader epoch.

        The stored bytes are `front` followed by `rest`, so that a leader need not copy a batch to
        give it its offset. A control batch must be entirely in `rest`.
        """
        size = int(read_i32_be(data, at + layout.LENGTH_OFFSET)) + OVERHEAD
        delta = int(read_i32_be(data, at + layout.LAST_DELTA_OFFSET))
        timestamp = int(read_i64_be(data, at + layout.MAX_TIMESTAMP_OFFSET))
        last = base + delta
        position = self._position
        if (
            position + size > self._roll_position
            or timestamp > self._roll_timestamp
            or last > self._roll_offset
            or base < self.end_offset
        ):
            position = self._prepare(base, last, size, timestamp)
        segment = self._active
        if timestamp > segment.max_timestamp:
            segment.max_timestamp = timestamp
            segment.max_timestamp_offset = last
        if position > self._index_due:
            self._add_index_entry(last, position)
        if front:
            self._buffers.append(front)
        self._buffers.append(rest)
        self._position = position + size
        self.end_offset = last + 1
        if epoch > self.latest_epoch:
            self.begin_epoch(epoch, base)
        producer_id = int(read_i64_be(data, at + layout.PRODUCER_ID_OFFSET))
        if producer_id >= 0:
            attributes = data[at + layout.ATTRIBUTES_OFFSET + 1]
            if attributes & CONTROL_BIT:
                self._track_marker(rest, base)
            else:
                self.producers.add(
                    producer_id,
                    int(read_i16_be(data, at + layout.PRODUCER_EPOCH_OFFSET)),
                    int(read_i32_be(data, at + layout.BASE_SEQUENCE_OFFSET)),
                    attributes & TRANSACTIONAL_BIT != 0,
                    delta,
                    base,
                    timestamp,
                )
        if not self._dirty:
            self._dirty = True
            self.mark_dirty(self)

    def begin_epoch(self, epoch: int, start_offset: int) -> None:
        """Record that a leader epoch begins at `start_offset`. A new leader calls this first."""
        if epoch > self.latest_epoch:
            self.latest_epoch = epoch
            self.epochs.assign(epoch, start_offset)

    def drop_empty_epoch(self) -> None:
        """Forget the newest leader epoch if nothing was appended in it.

        A former leader needs this, because as a follower it may still receive records of an earlier
        epoch.
        """
        if self.epochs.truncate_from_end(self.end_offset):
            self.latest_epoch = self.epochs.latest

    @property
    def earliest_offset(self) -> int:
        """The log start offset for clients and other replicas, including tiered storage."""
        return self.log_start_offset if self.tiered_start < 0 else self.tiered_start

    def start_moved(self) -> None:
        """Notify readers that the log start has risen. They do not poll for it."""
        if self.on_start_moved is not None:
            self.on_start_moved()

    @property
    def first_unstable_offset(self) -> int | None:
        """The first offset of the oldest transaction that is open, or whose marker is not
        committed.
        """
        return self.producers.first_unstable_offset(self.high_watermark)

    @property
    def last_record_epoch(self) -> int:
        """The leader epoch in which the last record was written, or -1 if there is none."""
        return self.epochs.epoch_for_offset(self.end_offset - 1)

    def forget_deleted_damage(self) -> None:
        """Forget damage below the log start, which retention or DeleteRecords has moved."""
        self.damage = [
            each
            for each in self.damage
            if each.base >= self.bases[0]
            and (each.end > self.log_start_offset or each.start == each.end)
        ]

    def skip_lost(self, end_offset: int) -> None:
        """Move the log end to `end_offset`, past lost records that no replica has.

        Their offsets are not assigned again, and readers get an error there.
        """
        base, size = self._active.base_offset, self._position
        self.damage.append(Damage(self.end_offset, end_offset, base, size, size, MISSING))
        self.end_offset = end_offset
        self.roll()

    @property
    def active_base_offset(self) -> int:
        """Base offset of the segment that is appended to."""
        return self._active.base_offset

    @property
    def has_pending(self) -> bool:
        """Whether there is an append or a roll that the writer has not handled yet."""
        return self._dirty

    @property
    def journaled(self) -> bool:
        """Whether the newest durable bytes are synced only in the journal."""
        return self.durable_offset > self.sync.synced_offset

    @property
    def makes_files(self) -> bool:
        """Whether writing the pending bytes creates files, or must sync one before another."""
        return self._pending.new or bool(self._rolled)

    @property
    def pending_bytes(self) -> int:
        """The size of the batches that are not in a segment, and that the writer has not taken yet."""
        return self._rolled_bytes + self._position - self._pending.position

    def update_config(self, config: LogConfig) -> None:
        """Adopt changed topic configs. They apply from the next append on."""
        synced_before = self.syncs
        self._adopt(config)
        # The journal's syncs do not cover what was written earlier in page-cache mode. So the next
        # write goes straight to the segment, and the segment's sync covers the earlier bytes too.
        self._pending.direct |= self.syncs and not synced_before
        self._index_interval = config.index_interval_bytes
        # The next append takes the slow path, which recomputes the roll thresholds.
        self._roll_position = NEVER

    def _adopt(self, config: LogConfig) -> None:
        self.config = config
        self._index_max = offset_index.max_entries(config.segment_index_bytes)
        self._time_max = time_index.max_entries(config.segment_index_bytes)
        self.syncs = config.ack_mode == "synced" or config.flush_messages <= 1
        """Whether every write is followed by a sync."""
        self._journals = self.syncs or min(config.flush_messages, config.flush_ms) >= MAX_LONG

    def _begin_piece(self, *, new: bool) -> None:
        self._pending = Pending(self._active, self._position, new=new)
        #: The batches that are not written anywhere yet, and their position in the segment.
        self._buffers: list[Buffer] = []
        self._fresh_position = self._position

    def size(self) -> int:
        """Bytes of all segments, pending ones included. Raises `OSError`."""
        total = self._position - self._active.size
        for segment in self.segments:
            segment.load_sizes(self.pool)
            total += segment.size
        for piece in self._rolled:
            total += piece.end_position - piece.segment.size
        return total

    def unstored(self) -> bytes:
        """The written batches that are in no segment yet. They continue where the last file ends."""
        if self.offline is not None or self.stored_offset >= self.written_offset:
            return b""
        return self.tail.between(self.tail.position(self.stored_offset), self.tail.positions[-1])

    def segment_index(self, offset: int) -> int:
        """The index of the segment that holds `offset`, or -1 if it is below the first segment."""
        return bisect_right(self.bases, offset) - 1

    def take(self) -> list[Pending]:
        """Hand the pending pieces to the writer, oldest first. The writer calls `wrote` afterwards."""
        piece = self._pending
        piece.end_offset = self.end_offset
        piece.end_position = self._position
        if piece.direct or self._position - self._fresh_position >= self.bulk_bytes:
            piece.buffers += self._buffers
        else:
            piece.fresh = fresh = b"".join(self._buffers)
            if fresh:
                piece.buffers.append(fresh)
        pieces = [*self._rolled, piece] if self._rolled else [piece]
        self._rolled = []
        self._rolled_bytes = 0
        self._begin_piece(new=False)
        self._dirty = False
        return pieces

    def write_entry(self, frame: BytesWriter) -> bytes | None:
        """Add the new batches to a journal frame as one entry (`journal.ENTRY`), and return them.

        Returns None, and adds nothing, if the batches have to bypass the journal.
        """
        nbytes, topic_id = self._position - self._fresh_position, self.topic_id
        if nbytes >= self.bulk_bytes or self._pending.direct:
            return None
        if topic_id is None or not (self._journals and self.access.journals):
            return None
        chunk = b"".join(self._buffers)
        write_i16_be(frame, len(self._name))
        frame.write(topic_id)
        write_i64_be(frame, self.bases[-1])
        write_i32_be(frame, self._fresh_position)
        write_i32_be(frame, nbytes)
        frame.write(self._name)
        frame.write(chunk)
        return chunk

    def wrote_entry(self, chunk: bytes) -> bool:
        """Record that the batches from `write_entry` are in the journal, and add them to the tail.

        Returns True if enough bytes have accumulated for a write to the segment.
        """
        piece, position = self._pending, self._position
        piece.buffers.append(chunk)
        self._buffers.clear()
        self._fresh_position = position
        self._dirty = False
        self.written_offset = self.end_offset
        self.tail.add(chunk, self.end_offset, position)
        return position - piece.position >= self.bulk_bytes

    def wrote(self, pieces: list[Pending], *, keep: bool) -> int:
        """Record that the pieces from `take` are in the segment files.

        If `keep` is set, small new batches are also added to the tail. Returns the number of bytes
        that were added.
        """
        for piece in pieces:
            segment = piece.segment
            segment.size = piece.end_position
            segment.offset_bytes += len(piece.offset_entries)
            segment.time_bytes += len(piece.time_entries)
            if piece.txn_entries:
                segment.has_txns = True
        self.written_offset = self.stored_offset = piece.end_offset
        self.mark(piece.end_offset, segment.base_offset, segment.size)
        if piece.fresh and keep:
            self.tail.add(piece.fresh, piece.end_offset, segment.size)
            return len(piece.fresh)
        if piece.fresh != b"":
            self.tail = Tail(piece.end_offset, segment.size)
        return 0

    def mark(self, offset: int, base: int, position: int) -> None:
        """Remember that the first batch at or above `offset` begins at `position`."""
        marks = self.marks
        if len(marks) >= MAX_MARKS and offset not in marks:
            del marks[next(iter(marks))]
        marks[offset] = (base, position)

    def fail(self, error: OSError) -> None:
        """Take the log offline because its directory has failed, and drop its buffered batches."""
        self.offline = error
        self.tail = Tail(self.written_offset, 0)
        self._roll_position = NEVER
        self._rolled = []
        self._rolled_bytes = 0
        self._begin_piece(new=False)
        if self.sync.timer is not None:
            self.sync.timer.cancel()
            self.sync.timer = None
        flushes, self.sync.flushes = self.sync.flushes, []
        for _, done in flushes:
            done(StorageError(f"{self.path} is offline"))
        if self.on_progress is not None:
            self.on_progress()

    def move_to(self, path: str) -> None:
        """Switch to an identical copy of the log's files in another partition directory."""
        for segment in self.segments:
            segment.forget(self.pool)
            segment.path = path + segment.path[len(self.path) :]
        self.path = path
        self.directory = sys.intern(path.rpartition("/")[0])
        self.replaced += 1

    def block(self) -> None:
        """Block appends and reads for a truncation. The caller must end `Work.TRUNCATE` afterwards."""
        self.access.begin(Work.TRUNCATE)
        self._roll_position = NEVER

    def check_online(self) -> None:
        """Raise `StorageError` when the directory failed."""
        if self.offline is not None:
            raise StorageError(f"log directory of {self.topic}-{self.partition} is offline")

    def roll(self, base_offset: int | None = None) -> None:
        """Begin a new segment, at the log end or at `base_offset` if that is higher."""
        piece = self._pending
        piece.time_entries += self.closing_time_entry()
        piece.end_offset = self.end_offset
        piece.end_position = self._position
        piece.buffers += self._buffers
        piece.last = True
        base = self.end_offset if base_offset is None else base_offset
        piece.next_base = base
        piece.snapshot = encode_snapshot(self.producers.producers.values())
        self._rolled.append(piece)
        self._rolled_bytes += piece.end_position - piece.position
        segment = Segment(self.path, base)
        self.segments.append(segment)
        self.bases.append(base)
        self._active = segment
        self._position = 0
        self._begin_piece(new=True)
        self._index_due = self._index_interval
        self._index_count = self._time_count = 0
        self._time_last = -1
        self._set_thresholds(None)
        if not self._dirty:
            self._dirty = True
            self.mark_dirty(self)

    def closing_time_entry(self) -> bytes:
        """The last time index entry for the active segment, or empty if the index already has it."""
        segment = self._active
        if segment.max_timestamp <= self._time_last:
            return b""
        self._time_last = segment.max_timestamp
        relative = segment.max_timestamp_offset - segment.base_offset
        return time_index.ENTRY.pack(segment.max_timestamp, relative)

    def _prepare(self, base: int, last: int, size: int, timestamp: int) -> int:
        """The slow path of `append`: check, roll if due, and return the write position."""
        self.check_online()
        if not self.access.serves:
            raise RuntimeError(f"append to {self.path} while it is truncated")
        if base < self.end_offset:
            raise ValueError(f"offset {base} appended to {self.path} behind {self.end_offset}")
        if size > self.config.segment_bytes and not self.follower:
            text = f"batch of {size} bytes, segment.bytes is {self.config.segment_bytes}"
            raise KafkaError(ErrorCode.RECORD_LIST_TOO_LARGE, text)
        if self._roll_due(last, size, timestamp):
            self.roll(base)
        if self._position == 0:
            self._set_thresholds(timestamp)
        elif self._roll_position == NEVER:
            self._set_thresholds(self._first_timestamp)
        return self._position

    def _roll_due(self, last: int, size: int, timestamp: int) -> bool:
        """Whether to roll, by Kafka's conditions."""
        segment, config = self._active, self.config
        if last - segment.base_offset > offset_index.MAX_RELATIVE:
            return True
        if self._position == 0:
            return False
        first = self._first_timestamp
        waited = timestamp - first if first >= 0 else self.now_ms() - segment.created_ms
        return (
            self._position + size > config.segment_bytes
            or waited > self._segment_ms() - segment.jitter_ms
            or self._index_count >= self._index_max
            or self._time_count >= self._time_max
        )

    def _segment_ms(self) -> int:
        if "compact" in self.config.cleanup_policy:
            return min(self.config.segment_ms, self.config.max_compaction_lag_ms)
        return self.config.segment_ms

    def _set_thresholds(self, first: int | None) -> None:
        """Set the limits at which an append takes the slow path.

        `first` is the largest timestamp of the segment's first batch. It is None for an empty
        segment, and the first append to that segment then calls this method again.
        """
        segment, limit = self._active, self._segment_ms()
        if first is None:
            self._roll_position = self._roll_timestamp = self._roll_offset = NEVER
            segment.created_ms = segment.fresh_ms = self.now_ms()
            segment.fresh_position = segment.size
            bound = min(self.config.segment_jitter_ms, limit)
            segment.jitter_ms = self.pick_jitter(bound) if bound > 0 else 0
            return
        self._first_timestamp = first
        config = self.config
        full = self._index_count >= self._index_max or self._time_count >= self._time_max
        self._roll_position = NEVER if full else config.segment_bytes
        # If the first batch has no timestamp, the segment's age decides, and only the slow path
        # checks that.
        self._roll_timestamp = first + limit - segment.jitter_ms if first >= 0 else -2
        self._roll_offset = segment.base_offset + offset_index.MAX_RELATIVE

    def _add_index_entry(self, last: int, position: int) -> None:
        segment = self._active
        base = segment.base_offset
        piece = self._pending
        piece.offset_entries += offset_index.ENTRY.pack(last - base, position)
        self._index_count += 1
        if segment.max_timestamp > self._time_last:
            entry = (segment.max_timestamp, segment.max_timestamp_offset - base)
            piece.time_entries += time_index.ENTRY.pack(*entry)
            self._time_last = segment.max_timestamp
            self._time_count += 1
        self._index_due = position + self._index_interval
        if self._index_count >= self._index_max or self._time_count >= self._time_max:
            self._roll_position = NEVER

    def _track_marker(self, batch: Buffer, base: int) -> None:
        """Apply a transaction marker to the producer state, and add an abort to the transaction
        index.
        """
        aborted = track_batch(self.producers, read_header(batch), batch, base)
        # This call drops completed transactions, which would pile up if the partition has no
        # readers.
        self.producers.first_unstable_offset(self.high_watermark)
        if aborted is not None:
            self._pending.txn_entries += aborted.encode()
            self._pending.direct = True
