"""`Appender`: the bytes at the end of a log, from their append until the writer takes them.

It places each batch in the active segment, has it indexed (`indexer.py`), and decides when the
segment must be rolled. It knows positions in files, and moves none of the log's offsets.

The bytes wait in pieces (`Pending`), one for each segment. A batch is first *fresh*, which means that
it is written nowhere. It joins the active segment's piece when it is written to the journal
(`journaled`), when the segment is rolled, or when the writer takes the pieces (`take`).

Most appends need no decision. So the conditions for a roll are reduced to three thresholds, and only
an append that crosses one takes the slow path, `Log._prepare`.
"""

from collections.abc import Callable
from typing import Final, final

from barnabas.server.config.log_config import LogConfig
from barnabas.server.datapath.log.held import HeldBatch, held_bytes
from barnabas.server.datapath.log.indexer import Indexer
from barnabas.server.datapath.log.pending import Pending
from barnabas.server.log import offset_index
from barnabas.server.log.segment import Segment

NEVER: Final = -1
"""A value for the roll thresholds that sends every append through the slow path."""
BULK_BYTES: Final = 256 << 10
"""From this size on, the fixed cost of a call to the disk does not matter.

Journaled batches are written to their segment when a log has this many. A write of this many new
bytes to a segment is not kept in the tail, because readers get it more cheaply with `sendfile`.
"""
_NO_SEGMENT: Final = Segment("", 0)


@final
class Appender:
    """The active segment of one log, and the bytes that are not in the log's segment files yet."""

    __slots__ = (
        "_config",
        "_first_timestamp",
        "_fresh",
        "_indexer",
        "_now_ms",
        "_pick_jitter",
        "_piece",
        "_rolled",
        "_rolled_bytes",
        "bulk_bytes",
        "dirty",
        "fresh_position",
        "position",
        "roll_offset",
        "roll_position",
        "roll_timestamp",
        "segment",
        "unweighed",
    )

    def __init__(
        self, config: LogConfig, now_ms: Callable[[], int], pick_jitter: Callable[[int], int]
    ) -> None:
        #: The topic's configs.
        self._config = config
        #: The wall clock, for the age of a segment.
        self._now_ms = now_ms
        #: Returns a random number below its argument, for `segment.jitter.ms`.
        self._pick_jitter = pick_jitter
        #: The state of the active segment's indexes.
        self._indexer = Indexer()
        #: The segment that is appended to. `start` sets it.
        self.segment: Segment = _NO_SEGMENT
        #: The position in that segment at which the next batch goes.
        self.position = 0
        #: The largest timestamp of that segment's first batch.
        self._first_timestamp = -1
        #: An append takes the slow path if its end position, its largest timestamp or its last
        #: offset is above these thresholds.
        self.roll_position = self.roll_timestamp = self.roll_offset = NEVER
        #: The batches that are not written anywhere yet.
        self._fresh: list[HeldBatch] = []
        #: The position of the first of them.
        self.fresh_position = 0
        #: The active segment's piece.
        self._piece = Pending(_NO_SEGMENT, 0, new=False)
        #: The last pieces of rolled segments, oldest first.
        self._rolled: list[Pending] = []
        #: The size of their batches.
        self._rolled_bytes = 0
        #: Whether there is an append or a roll that the writer has not handled yet.
        self.dirty = False
        #: The appended bytes that the writer has not counted for its choice of route yet.
        self.unweighed = 0
        #: `BULK_BYTES`, unless a test has changed it.
        self.bulk_bytes = BULK_BYTES
        self._indexer.configure(config)

    def start(
        self, segment: Segment, position: int, index_position: int, time_last: int, first: int
    ) -> None:
        """Continue `segment`, which exists on disk. `Log.start` describes the arguments."""
        self.segment, self.position = segment, position
        self._begin_piece(new=False)
        self._indexer.start(segment, index_position, time_last)
        self._set_thresholds(first if position else None)

    def configure(self, config: LogConfig) -> None:
        """Adopt changed topic configs. They apply from the next append on."""
        self._config = config
        self._indexer.configure(config)
        self.force_slow_path()

    def force_slow_path(self) -> None:
        """Send the next append through the slow path, which recomputes the thresholds."""
        self.roll_position = NEVER

    # -- appending -------------------------------------------------------------------------------

    def add(self, batch: HeldBatch, timestamp: int) -> bool:
        """Add a batch with this largest timestamp. Returns True if it makes the log dirty."""
        segment, position, last = self.segment, self.position, batch.end_offset - 1
        if timestamp > segment.max_timestamp:
            segment.max_timestamp = timestamp
            segment.max_timestamp_offset = last
        if position > self._indexer.due:
            self._indexer.add(self._piece, last, position)
            if self._indexer.full:
                self.roll_position = NEVER
        self._fresh.append(batch)
        self.unweighed += batch.size
        self.position = position + batch.size
        was_clean, self.dirty = not self.dirty, True
        return was_clean

    def add_abort(self, entry: bytes) -> None:
        """Add an entry to the transaction index. The journal has no place for such an entry."""
        self._piece.txn_entries += entry
        self.bypass_journal()

    def bypass_journal(self) -> None:
        """Make the next write go straight to the segment."""
        self._piece.direct = True

    # -- rolling ---------------------------------------------------------------------------------

    def must_roll(self, last: int, size: int, timestamp: int) -> bool:
        """Whether a batch needs a new segment, by Kafka's conditions."""
        segment = self.segment
        if last - segment.base_offset > offset_index.MAX_RELATIVE:
            return True
        if self.position == 0:
            return False
        first = self._first_timestamp
        waited = timestamp - first if first >= 0 else self._now_ms() - segment.created_ms
        return (
            self.position + size > self._config.segment_bytes
            or waited > self._segment_ms() - segment.jitter_ms
            or self._indexer.full
        )

    def roll(self, segment: Segment, end_offset: int, snapshot: bytes) -> bool:
        """Close the active segment and begin `segment`. Returns True if that makes the log dirty.

        The closed segment ends at `end_offset`, where the producer state is `snapshot`.
        """
        piece = self._piece
        piece.time_entries += self.closing_time_entry()
        piece.end_offset = end_offset
        piece.end_position = self.position
        piece.batches += self._fresh
        piece.last = True
        piece.next_base = segment.base_offset
        piece.snapshot = snapshot
        self._rolled.append(piece)
        self._rolled_bytes += piece.end_position - piece.position
        self.segment, self.position = segment, 0
        self._begin_piece(new=True)
        self._indexer.start(segment, 0, -1)
        self._set_thresholds(None)
        was_clean, self.dirty = not self.dirty, True
        return was_clean

    def closing_time_entry(self) -> bytes:
        """The last time index entry for the active segment, or empty if the index already has it."""
        return self._indexer.time_entry(self.segment)

    def renew_thresholds(self, timestamp: int) -> None:
        """End the slow path for a batch with this largest timestamp."""
        if self.position == 0:
            self._set_thresholds(timestamp)
        elif self.roll_position == NEVER:
            self._set_thresholds(self._first_timestamp)

    def _segment_ms(self) -> int:
        if "compact" in self._config.cleanup_policy:
            return min(self._config.segment_ms, self._config.max_compaction_lag_ms)
        return self._config.segment_ms

    def _set_thresholds(self, first: int | None) -> None:
        """Set the limits at which an append takes the slow path.

        `first` is the largest timestamp of the segment's first batch. It is None for an empty
        segment, and the first append to that segment then calls this method again.
        """
        segment, limit = self.segment, self._segment_ms()
        if first is None:
            self.roll_position = self.roll_timestamp = self.roll_offset = NEVER
            segment.created_ms = segment.fresh_ms = self._now_ms()
            segment.fresh_position = segment.size
            bound = min(self._config.segment_jitter_ms, limit)
            segment.jitter_ms = self._pick_jitter(bound) if bound > 0 else 0
            return
        self._first_timestamp = first
        self.roll_position = NEVER if self._indexer.full else self._config.segment_bytes
        # If the first batch has no timestamp, the segment's age decides, and only the slow path
        # checks that.
        self.roll_timestamp = first + limit - segment.jitter_ms if first >= 0 else -2
        self.roll_offset = segment.base_offset + offset_index.MAX_RELATIVE

    # -- for the writer --------------------------------------------------------------------------

    @property
    def makes_files(self) -> bool:
        """Whether writing the pending bytes creates files, or must sync one before another."""
        return self._piece.new or bool(self._rolled)

    @property
    def pending_bytes(self) -> int:
        """The size of the batches that are not in a segment, and that the writer has not taken yet."""
        return self._rolled_bytes + self.position - self._piece.position

    def unstored_bytes(self) -> int:
        """How much the segments' recorded sizes lack of their pending ends."""
        total = self.position - self.segment.size
        for piece in self._rolled:
            total += piece.end_position - piece.segment.size
        return total

    @property
    def oldest_piece(self) -> Pending:
        """The first piece that the writer would take. No other can hold journaled batches."""
        return self._rolled[0] if self._rolled else self._piece

    def take(self, end_offset: int) -> list[Pending]:
        """Hand over the pieces, oldest first. The writer calls `Log.wrote` after writing them."""
        piece = self._piece
        piece.end_offset = end_offset
        piece.end_position = self.position
        piece.batches += self._fresh
        if not piece.direct and self.position - self.fresh_position < self.bulk_bytes:
            piece.fresh = self._fresh
        pieces = [*self._rolled, piece] if self._rolled else [piece]
        self._rolled = []
        self._rolled_bytes = 0
        self._begin_piece(new=False)
        self.dirty = False
        return pieces

    @property
    def bypasses(self) -> bool:
        """Whether the next write has to go straight to the segments."""
        return self._piece.direct

    def take_journaled(self) -> Pending:
        """Hand over the journaled batches, and keep the fresh ones. The log must not be bypassing."""
        piece, self._piece = self._piece, Pending(self.segment, self.fresh_position, new=False)
        piece.end_offset, piece.end_position = piece.batches[-1].end_offset, self.fresh_position
        piece.journaled = True
        if self._fresh:
            self._indexer.move_fresh(piece, self._piece)
        return piece

    def held_bytes(self, count: object) -> int:
        """The memory that the unwritten batches keep alive (`held.held_bytes`)."""
        total = held_bytes(self._fresh, count)
        for piece in self._rolled:
            total += held_bytes(piece.batches, count)
        return total

    def for_journal(self) -> list[HeldBatch] | None:
        """The fresh batches, or None if they have to bypass the journal."""
        return None if self._piece.direct or not self._fresh else self._fresh

    def journaled(self) -> bool:
        """Record that the batches from `for_journal` are in the journal.

        Returns True if enough bytes have accumulated for a write to the segment.
        """
        self._piece.batches.extend(self._fresh)
        self._fresh = []
        self._indexer.fresh_offsets = self._indexer.fresh_times = 0
        self.fresh_position = self.position
        self.dirty = False
        return self.position - self._piece.position >= self.bulk_bytes

    def discard(self) -> None:
        """Drop all pending bytes, because the log has gone offline."""
        self._rolled = []
        self._rolled_bytes = 0
        self._begin_piece(new=False)
        self.force_slow_path()

    def _begin_piece(self, *, new: bool) -> None:
        self._piece = Pending(self.segment, self.position, new=new)
        self._fresh = []
        self._indexer.fresh_offsets = self._indexer.fresh_times = 0
        self.fresh_position = self.position
