"""Decides which operations may run on a log at the same time. Used on the event loop only.

Long work announces itself with `begin` and `end`. All work asks `allows` before each step, and waits,
skips the log or gives up if it is barred. A step that has begun on the executor is never interrupted:
it holds the log's files (`LogWriter.hold`), and what bars it waits for that.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final, final


class Work(Enum):
    """The kinds of operation on a log."""

    TRUNCATE = auto()
    """Cut its end off. This changes segments, epochs and producers on the executor."""
    MOVE = auto()
    """Copy it to another directory. Its files may only grow, or go."""
    SWITCH = auto()
    """The last step of a move, after which its files have other paths."""
    REPAIR = auto()
    """Get damaged segments back from other replicas."""
    CLEAN = auto()
    """Compact closed segments."""
    SERVE = auto()
    """Append, read, upload, or use its epochs and producers."""
    JOURNAL = auto()
    """Leave batches in the journal of its directory, and write them to its segment later."""
    REWRITE = auto()
    """The step of a repair that replaces segments."""
    RETAIN = auto()
    """Delete its oldest segments."""
    CHECKPOINT = auto()
    """Write its recovery point, snapshots, epochs or manifest."""
    SCRUB = auto()
    """Read its files to judge them."""


BARRED_BY: Final[dict[Work, tuple[Work, ...]]] = {
    Work.TRUNCATE: (),
    Work.MOVE: (Work.TRUNCATE,),
    Work.SWITCH: (Work.TRUNCATE,),
    Work.REPAIR: (Work.TRUNCATE, Work.MOVE, Work.SWITCH),
    Work.CLEAN: (Work.TRUNCATE, Work.MOVE, Work.SWITCH, Work.REPAIR),
    Work.SERVE: (Work.TRUNCATE,),
    Work.JOURNAL: (Work.TRUNCATE, Work.SWITCH),
    Work.REWRITE: (Work.TRUNCATE, Work.MOVE, Work.SWITCH, Work.CLEAN),
    Work.RETAIN: (Work.TRUNCATE, Work.SWITCH, Work.REPAIR),
    Work.CHECKPOINT: (Work.TRUNCATE, Work.SWITCH),
    Work.SCRUB: (Work.TRUNCATE, Work.SWITCH, Work.REPAIR),
}
"""Each kind of work yields only to kinds above it, so no two can wait for each other."""


@final
class LogAccess:
    """The work that is under way on one log."""

    __slots__ = ("_running", "journals", "serves")

    def __init__(self) -> None:
        self._running: tuple[Work, ...] = ()
        #: `allows` for SERVE and JOURNAL, which the data path asks for each batch.
        self.serves = self.journals = True

    def allows(self, work: Work) -> bool:
        """Whether `work` may begin, or go on."""
        return not any(each in BARRED_BY[work] for each in self._running)

    def begin(self, work: Work) -> None:
        """Bar what conflicts with `work`, until `end`."""
        self._set((*self._running, work))

    def end(self, work: Work) -> None:
        """Undo one `begin`."""
        at = self._running.index(work)
        self._set(self._running[:at] + self._running[at + 1 :])

    def _set(self, running: tuple[Work, ...]) -> None:
        self._running = running
        self.serves, self.journals = self.allows(Work.SERVE), self.allows(Work.JOURNAL)
