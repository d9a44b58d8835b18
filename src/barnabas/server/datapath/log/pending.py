"""The parts of a log that are not yet written or synced."""

from __future__ import annotations

from collections.abc import Callable
from typing import final

from barnabas.ports import Buffer, Timer
from barnabas.server.log.errors import StorageError
from barnabas.server.log.segment import Segment


@final
class Pending:
    """Bytes of one segment that are not in its files yet, and the index entries for them."""

    __slots__ = (
        "buffers",
        "direct",
        "end_offset",
        "end_position",
        "fresh",
        "last",
        "new",
        "next_base",
        "offset_entries",
        "position",
        "segment",
        "snapshot",
        "time_entries",
        "txn_entries",
    )

    def __init__(self, segment: Segment, position: int, *, new: bool) -> None:
        self.segment = segment
        self.position = position
        self.new = new
        """The segment's files have to be made first."""
        self.direct = new
        """Its next batches must bypass the journal, and begin a new `Tail`."""
        self.fresh: bytes | None = None
        """Set when it is taken: its batches that are in no journal. None if they are not for a `Tail`."""
        self.last = False
        """The segment was rolled: nothing follows this piece."""
        self.next_base = -1
        """Base offset of the segment after a rolled one."""
        self.buffers: list[Buffer] = []
        self.offset_entries = bytearray()
        self.time_entries = bytearray()
        self.txn_entries = bytearray()
        self.end_offset = segment.base_offset
        self.end_position = position
        self.snapshot = b""
        """Producer state at the end of a rolled segment, as a `.snapshot` file."""


@final
class SyncState:
    """The writer's record of what it still has to sync for one log."""

    __slots__ = (
        "busy",
        "flushes",
        "gaps",
        "held",
        "journal_offset",
        "new_names",
        "paused",
        "queued",
        "released",
        "rolled",
        "synced_offset",
        "syncing",
        "timer",
        "unsynced",
        "unsynced_bytes",
    )

    def __init__(self) -> None:
        self.busy = False
        """A write round that includes the log is on the executor."""
        self.paused = False
        """No write round may include the log until `LogWriter.resume`."""
        self.syncing = False
        """The sync round on the executor includes the log."""
        self.held = 0
        """Other jobs on the executor that work on the log's files."""
        self.released: list[Callable[[], None]] = []
        """Called once `busy`, `syncing` and `held` are clear (see `LogWriter.release`)."""
        self.queued = False
        """The log waits for the next sync round."""
        self.unsynced: list[Segment] = []
        """Segments with written bytes that are not durable, oldest first."""
        self.unsynced_bytes = 0
        """What the segments have got since their last sync began."""
        self.rolled: list[Pending] = []
        """Last pieces of segments that were rolled: indexes and producer snapshot to be synced."""
        self.new_names = False
        """Files were made since the directory was synced."""
        self.synced_offset = self.journal_offset = 0
        """The ends of what is synced in the log's own files, and in the journal."""
        self.gaps = 0
        """Writes that bypassed the journal and are not synced. Until they are, nothing behind them
        counts as durable."""
        self.timer: Timer | None = None
        """Runs out `flush.ms` after the first write that is not durable."""
        self.flushes: list[tuple[int, Callable[[StorageError | None], None]]] = []
        """(offset, callback) for each flush that waits until the offset is durable."""

    def call_released(self) -> None:
        """Run the release callbacks, unless a job still uses the log's files."""
        while self.released and not (self.busy or self.syncing or self.held):
            self.released.pop(0)()
