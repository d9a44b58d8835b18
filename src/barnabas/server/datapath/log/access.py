"""Decides which operations may run on a log at the same time. Used on the event loop only.

A long operation registers itself with `begin` and `end`. Every operation calls `allows` before each
of its steps. If the step is barred, the operation waits, skips the log or gives up.

A step that is already running on the executor is never interrupted. If it changes the log's files,
it holds them (`LogWriter.hold`, or `sync.busy` in a move), and a conflicting operation waits until
they are released.
"""

from enum import Enum, auto
from typing import Final, final


class Work(Enum):
    """The kinds of operation on a log."""

    TRUNCATE = auto()
    """Remove the end of the log. This changes segments, epochs and producers on the executor."""
    MOVE = auto()
    """Copy the log to another directory. Meanwhile its files may only grow or be deleted."""
    SWITCH = auto()
    """The last step of a move, after which the log's files have new paths."""
    REPAIR = auto()
    """Fetch damaged segments again from other replicas."""
    CLEAN = auto()
    """Compact closed segments."""
    SWAP = auto()
    """The step of a compaction that replaces segments, which must all stay until it is done."""
    SERVE = auto()
    """Append, read, upload, or use the log's epochs and producer state."""
    JOURNAL = auto()
    """Write batches to the file that a directory's logs share, and to the segment later."""
    REWRITE = auto()
    """The step of a repair that replaces segments."""
    RETAIN = auto()
    """Delete the oldest segments."""
    CHECKPOINT = auto()
    """Write the log's recovery point, snapshots, epochs or manifest (its list of segments)."""
    SCRUB = auto()
    """Read the log's files to check them for damage."""


BARRED_BY: Final[dict[Work, tuple[Work, ...]]] = {
    Work.TRUNCATE: (),
    Work.MOVE: (Work.TRUNCATE,),
    Work.SWITCH: (Work.TRUNCATE,),
    Work.REPAIR: (Work.TRUNCATE, Work.MOVE, Work.SWITCH),
    Work.CLEAN: (Work.TRUNCATE, Work.MOVE, Work.SWITCH, Work.REPAIR),
    Work.SWAP: (Work.TRUNCATE, Work.MOVE, Work.SWITCH, Work.REPAIR),
    Work.SERVE: (Work.TRUNCATE,),
    Work.JOURNAL: (Work.TRUNCATE, Work.SWITCH),
    Work.REWRITE: (Work.TRUNCATE, Work.MOVE, Work.SWITCH, Work.CLEAN),
    Work.RETAIN: (Work.TRUNCATE, Work.SWITCH, Work.REPAIR, Work.SWAP),
    Work.CHECKPOINT: (Work.TRUNCATE, Work.SWITCH),
    Work.SCRUB: (Work.TRUNCATE, Work.SWITCH, Work.REPAIR),
}
"""For each kind of work, the kinds that block it.

A kind is blocked only by kinds that come before it in `Work`, so no two can wait for each other.
"""


@final
class LogAccess:
    """The operations that are in progress on one log."""

    __slots__ = ("_running", "journals", "serves")

    def __init__(self) -> None:
        self._running: tuple[Work, ...] = ()
        #: The cached results of `allows` for SERVE and JOURNAL, which are needed for each batch.
        self.serves = self.journals = True

    def allows(self, work: Work) -> bool:
        """Whether `work` may begin or continue."""
        return not any(each in BARRED_BY[work] for each in self._running)

    def begin(self, work: Work) -> None:
        """Register `work` as in progress, which blocks conflicting operations until `end`."""
        self._set((*self._running, work))

    def end(self, work: Work) -> None:
        """Undo one `begin`."""
        at = self._running.index(work)
        self._set(self._running[:at] + self._running[at + 1 :])

    def _set(self, running: tuple[Work, ...]) -> None:
        self._running = running
        self.serves, self.journals = self.allows(Work.SERVE), self.allows(Work.JOURNAL)
