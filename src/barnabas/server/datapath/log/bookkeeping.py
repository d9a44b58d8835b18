"""What the plain half (`server/log/`) remembers about a log's files, and about their integrity."""

from typing import Final, final

from barnabas.server.datapath.state.epochs import LeaderEpochs
from barnabas.server.log.damage import Damage

MAX_MARKS: Final = 8
_NO_EPOCHS: Final = LeaderEpochs().encode()

Mark = tuple[int, int]
"""The segment base offset and file position of the first batch at or above some offset."""


@final
class LogFiles:
    """The state of the files in a partition's folder."""

    __slots__ = (
        "disk_base",
        "epochs_written",
        "held_by_queue",
        "marks",
        "replaced",
        "replay_bytes",
        "settled_base",
        "snapshot_position",
        "snapshots",
        "topic_id",
    )

    def __init__(self) -> None:
        #: The topic id in the file `partition.metadata`, or None if that file is missing.
        self.topic_id: bytes | None = None
        #: The base offset of the oldest segment on disk. It is below `Log.bases[0]` during a
        #: deletion.
        self.disk_base = 0
        #: Whether retention last stopped at an expired segment with a queue's unfinished job.
        self.held_by_queue = False
        #: The writer is done with all files of segments below this base offset.
        self.settled_base = 0
        #: Incremented when compaction, truncation or a move replaces or renames segment files.
        self.replaced = 0
        #: The places of a few recent offsets, which save their readers a search of the index.
        self.marks: dict[int, Mark] = {}
        #: The offsets of the `.snapshot` files, ascending.
        self.snapshots: list[int] = []
        #: Where the last checkpoint's producer snapshot was taken: (segment base offset, position).
        self.snapshot_position = (-1, 0)
        #: What a start after a crash would spend on the batches since then (`flush.replay_bytes`).
        self.replay_bytes = 0
        #: The content of the file `leader-epoch-checkpoint`. A missing file counts as empty.
        self.epochs_written: str = _NO_EPOCHS

    def mark(self, offset: int, base: int, position: int) -> None:
        """Remember that the first batch at or above `offset` begins at `position`."""
        marks = self.marks
        if len(marks) >= MAX_MARKS and offset not in marks:
            del marks[next(iter(marks))]
        marks[offset] = (base, position)

    def add_snapshots(self, offsets: list[int]) -> None:
        """Record new snapshot files. A roll and a flush may write the same one, in either order."""
        self.snapshots = sorted({*self.snapshots, *offsets})

    def rewritten(self) -> None:
        """Record that segments were replaced or truncated, so that old positions are invalid."""
        self.marks.clear()
        self.replaced += 1


@final
class Integrity:
    """What is known to be wrong with a log, and what has still to be confirmed."""

    __slots__ = ("checkpointed_start", "damage", "expected_end", "manifest_of", "unconfirmed")

    def __init__(self) -> None:
        #: The unreadable ranges, ascending. Reads stop before one, and fail inside it.
        self.damage: list[Damage] = []
        #: The log start offset at opening, if it comes only from a checkpoint and no leader has
        #: confirmed it. Otherwise 0.
        self.checkpointed_start = 0
        #: Whether the log had records when it was opened, and has not caught up with a leader
        #: since, so that it may be stale.
        self.unconfirmed = False
        #: The minimum end offset at opening, from the checkpoints and the manifest (the stored list
        #: of segments).
        self.expected_end = 0
        #: The log's state when its manifest was last written.
        self.manifest_of: tuple[object, ...] | None = None

    def confirm(self) -> None:
        """Record that the log needs no comparison with a leader's, because it is the leader's."""
        self.unconfirmed, self.checkpointed_start = False, 0
