"""`Log`: the records of one replica, in segments.

A log has one part for each of its jobs:

| part          | module           | job                                                   |
|---------------|------------------|-------------------------------------------------------|
| base class    | `offsets.py`     | the offsets that say how safe the records are         |
| `appender`    | `appender.py`    | the active segment: pending bytes, indexing, rolling  |
| `tail`        | `tail.py`        | the newest written batches, in memory                 |
| `sync`        | `pending.py`     | the writes and syncs that are running or due          |
| `access`      | `access.py`      | which operations may run at the same time             |
| `files`       | `bookkeeping.py` | snapshots, checkpoints and other files of its folder  |
| `integrity`   | `bookkeeping.py` | damage, and what a leader has still to confirm        |

The methods here are the steps that involve several parts. Only they assign the log's fields.

`append` touches no file, so it never blocks. It decides everything else: rolls, index entries,
producer state and leader epochs. The `LogWriter` then takes the new batches on one of two routes,
which `route.py` chooses between:

* They go to the directory's journal (`journaling.py`). `write_entry` and
  `wrote_entry` make them written, and the journal's sync makes them durable. They are stored and
  synced later, in larger writes.
* Or they go straight to the segment. `Appender.take` and `wrote` make them written and stored
  in one step, and a sync of the segment makes them durable.

Invariant: batches that are written but not stored are in `tail`. So reads (`server/log/read.py`) see
everything that is written. `offsets.py` has the invariants of the offsets.

All methods run on the event loop, except while recovery or a truncation has the log to itself.
"""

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
from barnabas.server.datapath.log.appender import Appender
from barnabas.server.datapath.log.bookkeeping import Integrity, LogFiles
from barnabas.server.datapath.log.held import HeldBatch, Source, buffers_of, gather
from barnabas.server.datapath.log.offsets import LogOffsets
from barnabas.server.datapath.log.pending import Pending, SyncState
from barnabas.server.datapath.log.tail import Tail
from barnabas.server.datapath.log.volume import Volume
from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.datapath.state.producers import ProducerStates
from barnabas.server.log.damage import MISSING, Damage
from barnabas.server.log.errors import BrokenInvariant, StorageError
from barnabas.server.log.files import FilePool
from barnabas.server.log.journal import ENTRY
from barnabas.server.log.late_records import LateRecords
from barnabas.server.log.producer_log import track_batch
from barnabas.server.log.segment import Segment
from barnabas.wire.errors import ErrorCode, KafkaError

OVERHEAD: Final = 12
_ENTRY_BYTES: Final[int] = ENTRY.size
_UNMEASURED: Final = Volume()


def _nothing(_: Log) -> None:
    return


def _raise(_: Log, error: BrokenInvariant) -> None:
    raise error


@final
class Log(LogOffsets):
    """The log of one partition. `recovery.open_log` creates it."""

    __slots__ = (
        "_journals",
        "_mark_dirty",
        "_name",
        "_on_broken",
        "_on_start_moved",
        "access",
        "appender",
        "bases",
        "config",
        "directory",
        "disk",
        "epochs",
        "files",
        "follower",
        "integrity",
        "late",
        "latest_epoch",
        "now_ms",
        "offline",
        "on_progress",
        "partition",
        "path",
        "pool",
        "producers",
        "segments",
        "sync",
        "syncs",
        "tail",
        "topic",
        "volume",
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
        super().__init__()
        #: The topic's name, and the partition's index.
        self.topic, self.partition = topic, partition
        #: The partition's folder.
        self.path = path
        #: The name of that folder, as journal entries have it.
        self._name = path.rpartition("/")[2].encode()
        #: The log directory (an entry of `log.dirs`) that holds the folder.
        self.directory = sys.intern(path.rpartition("/")[0])
        #: The free space of the log directory. Callers of `append` check and charge it.
        self.volume: Volume = _UNMEASURED
        #: The node's open files. Only the event loop may use them.
        self.pool = pool
        #: The file system, for work on other threads.
        self.disk: Disk = pool.disk
        #: The wall clock.
        self.now_ms = now_ms
        #: The topic's effective configs.
        self.config = config
        #: Whether every write is followed by a sync, and whether the configs allow the journal.
        self.syncs, self._journals = _syncs(config), _journals(config)
        #: Whether this is a follower's log, which accepts even a batch larger than `segment.bytes`.
        self.follower = False
        #: Why the log is no longer used, or None while it is.
        self.offline: OSError | None = None

        #: The segments, oldest first. The last one is the active segment.
        self.segments: list[Segment] = []
        #: Their base offsets, for searches.
        self.bases: list[int] = []
        #: The sequences and open transactions of the producers, at the log end.
        self.producers = ProducerStates()
        #: The first offset of each leader epoch.
        self.epochs = LeaderEpochs()
        #: A copy of `epochs.latest`, which each append needs.
        self.latest_epoch = -1
        #: The records that were past their retention when they were produced.
        self.late = LateRecords()

        #: The active segment, and the bytes that wait for the writer.
        self.appender = Appender(config, now_ms, pick_jitter)
        #: The newest written batches.
        self.tail = Tail(0, 0)
        #: The state of the writes and syncs.
        self.sync = SyncState()
        #: The long operations that are in progress.
        self.access = LogAccess()
        #: The state of the files in the folder.
        self.files = LogFiles()
        #: The known damage, and what is not confirmed yet.
        self.integrity = Integrity()

        #: Called when the log gets bytes that the writer has to handle (`attach`).
        self._mark_dirty: Callable[[Log], None] = _nothing
        #: Called when an invariant of the offsets is broken (`attach`).
        self._on_broken: Callable[[Log, BrokenInvariant], None] = _raise
        #: Called after each write and each sync (`listen`).
        self.on_progress: Callable[[], None] | None = None
        #: Called when the log start has risen (`listen`).
        self._on_start_moved: Callable[[], None] | None = None

    # -- opening ---------------------------------------------------------------------------------

    def adopt_segments(self, segments: list[Segment]) -> None:
        """Replace the list of segments. Call `start` before the next append."""
        self.segments = segments
        self.bases = [segment.base_offset for segment in segments]

    def adopt_epochs(self, epochs: LeaderEpochs) -> None:
        """Replace the leader epochs, or take note that entries were removed from their end."""
        self.epochs, self.latest_epoch = epochs, epochs.latest

    def start(self, position: int, index_position: int, time_last: int, first: int) -> None:
        """Prepare for appends to the last segment, whose file ends at `position`.

        The numbers of index entries are derived from the segment's sizes.

        Args:
            position: The size of the segment's file.
            index_position: The position in its last offset index entry, or 0 if there is none.
            time_last: The timestamp of its last time index entry, or -1 if there is none.
            first: The largest timestamp of its first batch.
        """
        self.files.disk_base, self.files.settled_base = self.bases[0], self.bases[-1]
        self.tail = Tail(self.end_offset, position)
        self.appender.start(self.segments[-1], position, index_position, time_last, first)

    def attach(
        self,
        mark_dirty: Callable[[Log], None],
        on_broken: Callable[[Log, BrokenInvariant], None],
        volume: Volume | None = None,
    ) -> None:
        """Connect the log to its writer, its owner and its directory's free space.

        `on_broken` must call `fail`. It is called from within the method that found the broken
        invariant. Until the log is attached, that method raises `BrokenInvariant` instead.
        """
        self._mark_dirty, self._on_broken = mark_dirty, on_broken
        self.volume = volume or _UNMEASURED

    def listen(
        self, on_progress: Callable[[], None], on_start_moved: Callable[[], None] | None = None
    ) -> None:
        """Set the callbacks of the log's user, until `stop_listening` or `fail`."""
        self.on_progress, self._on_start_moved = on_progress, on_start_moved

    def stop_listening(self) -> None:
        """Drop the callbacks. They form a reference cycle with the log's user."""
        self.on_progress = self._on_start_moved = None

    def update_config(self, config: LogConfig) -> None:
        """Adopt changed topic configs. They apply from the next append on."""
        if _syncs(config) and not self.syncs:
            # The journal's syncs do not cover what was written earlier in page-cache mode. The
            # segment's sync covers those bytes too.
            self.appender.bypass_journal()
        self.config, self.syncs, self._journals = config, _syncs(config), _journals(config)
        self.appender.configure(config)

    def set_follower(self, follower: bool) -> None:
        """Record whether the replica follows a leader."""
        self.follower = follower

    # -- appending -------------------------------------------------------------------------------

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

        Raises `StorageError` if the log is offline, and `KafkaError` RECORD_LIST_TOO_LARGE if the
        batch is larger than a segment.
        """
        base = header.base_offset if base_offset is None else base_offset
        epoch = header.leader_epoch if leader_epoch is None else leader_epoch
        self.append_from(bytes(batch[:HEADER_SIZE]), 0, base, epoch, Source(batch))

    def append_from(self, data: bytes, at: int, base: int, epoch: int, source: Source) -> None:
        """Like `append`, but for a batch whose header has not been parsed.

        The header begins at position `at` of `data`. The arguments `base` and `epoch` replace its
        base offset and leader epoch.

        The whole batch is at the same position of `source`, and is not copied (`held.py`). Its CRC
        must be correct, because the journal derives its own checksums from it.
        """
        size = int(read_i32_be(data, at + layout.LENGTH_OFFSET)) + OVERHEAD
        delta = int(read_i32_be(data, at + layout.LAST_DELTA_OFFSET))
        timestamp = int(read_i64_be(data, at + layout.MAX_TIMESTAMP_OFFSET))
        last = base + delta
        appender = self.appender
        if (
            appender.position + size > appender.roll_position
            or timestamp > appender.roll_timestamp
            or last > appender.roll_offset
            or base < self.end_offset
        ):
            self._prepare(base, last, size, timestamp)
        if not self.mark_appended(last + 1):
            raise self._offline_error()
        crc = int(read_i32_be(data, at + layout.CRC_OFFSET))
        batch = HeldBatch(source, at, size, crc, base, last + 1, epoch, appender.position)
        if appender.add(batch, timestamp):
            self._mark_dirty(self)
        if epoch > self.latest_epoch:
            self.begin_epoch(epoch, base)
        producer_id = int(read_i64_be(data, at + layout.PRODUCER_ID_OFFSET))
        if producer_id >= 0:
            attributes = data[at + layout.ATTRIBUTES_OFFSET + 1]
            if attributes & CONTROL_BIT:
                self._track_marker(b"".join(buffers_of([batch])), base)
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

    def _prepare(self, base: int, last: int, size: int, timestamp: int) -> None:
        """The slow path of `append`: check, and roll if that is due."""
        self.check_online()
        if not self.access.serves:
            raise RuntimeError(f"append to {self.path} while it is truncated")
        if base < self.end_offset:
            raise ValueError(f"offset {base} appended to {self.path} behind {self.end_offset}")
        if size > self.config.segment_bytes and not self.follower:
            text = f"batch of {size} bytes, segment.bytes is {self.config.segment_bytes}"
            raise KafkaError(ErrorCode.RECORD_LIST_TOO_LARGE, text)
        if self.appender.must_roll(last, size, timestamp):
            self.roll(base)
        self.appender.renew_thresholds(timestamp)

    def _track_marker(self, batch: Buffer, base: int) -> None:
        """Apply a transaction marker to the producer state, and add an abort to the transaction
        index.
        """
        aborted = track_batch(self.producers, read_header(batch), batch, base)
        # This call drops completed transactions, which would pile up if the partition has no
        # readers.
        self.producers.first_unstable_offset(self.high_watermark)
        if aborted is not None:
            self.appender.add_abort(aborted.encode())

    def roll(self, base_offset: int | None = None) -> None:
        """Begin a new segment, at the log end or at `base_offset` if that is higher."""
        segment = Segment(self.path, self.end_offset if base_offset is None else base_offset)
        self.segments.append(segment)
        self.bases.append(segment.base_offset)
        snapshot = self.producers.snapshot(self.now_ms(), copied=self.follower)
        if self.appender.roll(segment, self.end_offset, snapshot):
            self._mark_dirty(self)

    def skip_lost(self, end_offset: int) -> None:
        """Move the log end to `end_offset`, past lost records that no replica has.

        Their offsets are not assigned again, and readers get an error there.
        """
        start, base, size = self.end_offset, self.active_base_offset, self.appender.position
        if self.mark_appended(end_offset):
            self.integrity.damage.append(Damage(start, end_offset, base, size, size, MISSING))
            self.roll()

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

    # -- writing ---------------------------------------------------------------------------------

    def write_entry(self, head: BytesWriter, frame: list[Buffer]) -> list[HeldBatch] | None:
        """Add the new batches to a journal frame as one entry (`journal.ENTRY`), and return them.

        The frame continues in `head` (`held.gather`). Returns None, and adds nothing, if the batches
        have to bypass the journal.
        """
        topic_id = self.files.topic_id
        if topic_id is None or not (self._journals and self.access.journals):
            return None
        batches = self.appender.for_journal()
        if batches is None:
            return None
        write_i16_be(head, len(self._name))
        head.write(topic_id)
        write_i64_be(head, self.bases[-1])
        write_i32_be(head, self.appender.fresh_position)
        write_i32_be(head, self.appender.position - self.appender.fresh_position)
        head.write(self._name)
        gather(head, frame, batches)
        return batches

    @property
    def entry_bytes(self) -> int:
        """The size of the entry that `write_entry` would add."""
        return (
            _ENTRY_BYTES + len(self._name) + self.appender.position - self.appender.fresh_position
        )

    def wrote_entry(self, batches: list[HeldBatch]) -> bool:
        """Record that the batches from `write_entry` are in the journal, and add them to the tail.

        Returns True if enough bytes have accumulated for a write to the segment.
        """
        due = self.appender.journaled()
        if not self.mark_written(self.end_offset):
            return False
        self.tail.add(batches, self.appender.position)
        return due

    def wrote(self, pieces: list[Pending], *, keep: bool) -> list[HeldBatch] | None:
        """Record that the pieces from `Appender.take` are in the segment files.

        If `keep` is set, small new batches are also added to the tail. They are then returned.
        """
        for piece in pieces:
            segment = piece.segment
            segment.size = piece.end_position
            segment.offset_bytes += len(piece.offset_entries)
            segment.time_bytes += len(piece.time_entries)
            if piece.txn_entries:
                segment.has_txns = True
        end = piece.end_offset
        if not (self.mark_copied(end) if piece.journaled else self.mark_stored(end)):
            return None
        self.files.mark(piece.end_offset, segment.base_offset, segment.size)
        if piece.fresh and keep:
            self.tail.add(piece.fresh, segment.size)
            return piece.fresh
        if not piece.journaled:
            self.tail = Tail(piece.end_offset, segment.size)
        return None

    # -- queries ---------------------------------------------------------------------------------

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

    @property
    def active_base_offset(self) -> int:
        """Base offset of the segment that is appended to."""
        return self.appender.segment.base_offset

    @property
    def journaled(self) -> bool:
        """Whether the newest durable bytes are synced only in the journal."""
        return self.durable_offset > self.synced_offset

    @property
    def unconfirmed(self) -> bool:
        """Whether the log may be stale (`Integrity.unconfirmed`)."""
        return self.integrity.unconfirmed

    def size(self) -> int:
        """Bytes of all segments, pending ones included. Raises `OSError`."""
        total = 0
        for segment in self.segments:
            segment.load_sizes(self.pool)
            total += segment.size
        return total + self.appender.unstored_bytes()

    def unstored(self) -> bytes:
        """The written batches that are in no segment yet. They continue where the last file ends."""
        if self.offline is not None or self.stored_offset >= self.written_offset:
            return b""
        return self.tail.copy(self.stored_offset, self.written_offset, MAX_LONG, True)

    def segment_index(self, offset: int) -> int:
        """The index of the segment that holds `offset`, or -1 if it is below the first segment."""
        return bisect_right(self.bases, offset) - 1

    # -- rare events -----------------------------------------------------------------------------

    def start_moved(self) -> None:
        """Notify readers that the log start has risen. They do not poll for it."""
        if self._on_start_moved is not None:
            self._on_start_moved()

    def forget_deleted_damage(self) -> None:
        """Forget damage below the log start, which retention or DeleteRecords has moved."""
        self.integrity.damage = [
            each
            for each in self.integrity.damage
            if each.base >= self.bases[0]
            and (each.end > self.log_start_offset or each.start == each.end)
        ]

    def move_to(self, path: str, volume: Volume) -> None:
        """Switch to an identical copy of the log's files in another partition directory."""
        for segment in self.segments:
            segment.forget(self.pool)
            segment.path = path + segment.path[len(self.path) :]
        self.path, self.volume = path, volume
        self.directory = sys.intern(path.rpartition("/")[0])
        self.files.replaced += 1

    def block(self) -> None:
        """Block appends and reads for a truncation. The caller must end `Work.TRUNCATE` afterwards."""
        self.access.begin(Work.TRUNCATE)
        self.appender.force_slow_path()

    def fail(self, error: OSError) -> None:
        """Take the log offline for good, and drop its buffered batches.

        The reason is a failed directory, a broken invariant, or the partition's deletion.
        """
        self.offline = error
        self.tail = Tail(self.written_offset, 0)
        self.appender.discard()
        if self.sync.timer is not None:
            self.sync.timer.cancel()
            self.sync.timer = None
        flushes, self.sync.flushes = self.sync.flushes, []
        for _, done in flushes:
            done(StorageError(f"{self.path} is offline"))
        on_progress = self.on_progress
        self.stop_listening()
        if on_progress is not None:
            on_progress()

    def check_online(self) -> None:
        """Raise `StorageError` if the log is offline."""
        if self.offline is not None:
            raise self._offline_error()

    def _offline_error(self) -> StorageError:
        return StorageError(f"the log of {self.topic}-{self.partition} is offline")

    def _broken(self, reason: str) -> None:
        if self.offline is None:
            # The listener must not acknowledge anything on the basis of offsets that are in doubt.
            self.stop_listening()
            self._on_broken(self, BrokenInvariant(reason))


def _syncs(config: LogConfig) -> bool:
    return config.ack_mode == "synced"


def _journals(config: LogConfig) -> bool:
    """Whether a log may use the journal. Syncs for `flush.*` configs need writes to segments."""
    return _syncs(config) or min(config.flush_messages, config.flush_ms) >= MAX_LONG
