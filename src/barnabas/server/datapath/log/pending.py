"""The parts of a log that are not yet written or synced.

Batches are often first written to the journal, which all logs of a directory share
(`journaling.py`), and to their segment later. A log's `Tail` keeps its newest batches in memory
(`tail.py`).
"""

from collections.abc import Callable
from typing import final

from barnabas.ports import Timer
from barnabas.server.datapath.log.held import HeldBatch
from barnabas.server.log.errors import StorageError
from barnabas.server.log.segment import Segment


@final
class Pending:
    """A piece of a log: bytes of one segment that are not in its file yet, and their index entries."""

    __slots__ = (
        "batches",
        "direct",
        "end_offset",
        "end_position",
        "fresh",
        "journaled",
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
        """Whether the segment's files have to be created first."""
        self.direct = new
        """Whether the next batches must bypass the journal. The log then begins a new `Tail`."""
        self.fresh: list[HeldBatch] | None = None
        """The batches that were not in the journal yet when the writer took this piece.

        They are added to the log's `Tail`. None if they are too large for that, or if `direct` is
        set or the segment was rolled.
        """
        self.journaled = False
        """Whether the journal had all of its batches when the writer took it."""
        self.last = False
        """Whether the segment was rolled, so that this is its last piece."""
        self.next_base = -1
        """If the segment was rolled, the base offset of the next one."""
        self.batches: list[HeldBatch] = []
        self.offset_entries = bytearray()
        self.time_entries = bytearray()
        self.txn_entries = bytearray()
        self.end_offset = segment.base_offset
        self.end_position = position
        self.snapshot = b""
        """The producer state at the end of a rolled segment, encoded as a `.snapshot` file."""


@final
class SyncState:
    """The state of the writes and syncs of one log.

    A round is one write or one sync that covers many logs. `LogWriter` runs the write rounds, and
    `syncer.py` runs the sync rounds.
    """

    __slots__ = (
        "busy",
        "defers",
        "flushes",
        "gaps",
        "held",
        "new_names",
        "paused",
        "period",
        "prompt_offset",
        "queued",
        "released",
        "rolled",
        "storing",
        "syncing",
        "timer",
        "unsynced",
        "unsynced_bytes",
        "waits",
    )

    def __init__(self) -> None:
        self.busy = False
        """Whether the executor is writing new batches to the log's segments."""
        self.storing = False
        """Whether it is writing journaled batches there. The journal takes new ones meanwhile."""
        self.waits = False
        """Whether the last round had to leave the log's new batches unwritten."""
        self.period = -1
        """The `Route.period` in which the log last had new batches. Planning a sync of the log
        resets it to -1. The writer uses it to count each log only once among the files that a sync
        will cover.
        """
        self.paused = False
        """Whether write rounds must skip the log until `LogWriter.resume`."""
        self.syncing = False
        """Whether the running sync round includes the log."""
        self.defers = False
        """Whether segment writes wait for the running sync round to end (`syncer.WIDE_LOGS`)."""
        self.prompt_offset = 0
        """An acks=1 producer waits for the log to be written up to this offset, so the writer does
        not defer those writes.
        """
        self.held = 0
        """The number of other jobs on the executor that work on the log's files."""
        self.released: list[Callable[[], None]] = []
        """Callbacks to run once no job uses the log's files (see `LogWriter.release`)."""
        self.queued = False
        """Whether the log waits for the next sync round."""
        self.unsynced: list[Segment] = []
        """Segments with written bytes that are not durable, oldest first."""
        self.unsynced_bytes = 0
        """The bytes written to the segments since their last sync began."""
        self.rolled: list[Pending] = []
        """The last pieces of rolled segments whose indexes and producer snapshot are not synced
        yet.
        """
        self.new_names = False
        """Whether files were created since the partition's directory was last synced."""
        self.gaps = 0
        """The number of unsynced writes that bypassed the journal.

        Until they are synced, no later batch counts as durable, even if the journal has synced it.
        """
        self.timer: Timer | None = None
        """Starts a sync `flush.ms` after the first write that is not durable."""
        self.flushes: list[tuple[int, Callable[[StorageError | None], None]]] = []
        """(offset, callback) for each flush that waits until the offset is durable."""

    def call_released(self) -> None:
        """Run the release callbacks, unless a job still uses the log's files."""
        while self.released and not (self.busy or self.storing or self.syncing or self.held):
            self.released.pop(0)()
