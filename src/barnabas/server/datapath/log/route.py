"""`Route`: decides whether a log directory's new batches go to its journal or to their segments.

The journal's cost is that each byte is written a second time. The segments' cost is that a sync has
one growing file for each log, where the journal overwrites one for all. One rule decides:

    Use the journal while a sync covers fewer bytes than its files are worth.

| files                  | are worth                                                            |
|------------------------|----------------------------------------------------------------------|
| one                    | `LONE_BYTES`, since a new size takes a commit of the file system     |
| two                    | `LIGHT_BYTES`, or `file_bytes` if that is more                       |
| each further one       | `file_bytes`, which trials find out (`server/log/route_trials.py`)   |
| in page-cache mode     | `WRITE_BYTES` for each but the first; a write takes the sync's place |

A sync covers whatever arrived during the one before. So the rule follows the rate, the number of
active logs and the speed of the disk, and not the size of the batches. If the journal can't keep up,
its syncs grow until the segments are cheaper.

The synced logs of a directory share one route, because a mixture would pay for both kinds of sync.
Those in page-cache mode share another, so that they don't write twice for the sake of a sync. Some
writes bypass the journal even so (`writer.py`). A change of route costs one sync of every log. So a
route keeps what it has saved as a *lead*, and is left only when that is used up.
"""

from typing import Final, final

from barnabas.ports import Executor

LONE_BYTES: Final = 64 << 10
LIGHT_BYTES: Final = 192 << 10
WRITE_BYTES: Final = 8 << 10
"""To write this many bytes twice takes as much processor time as a write to one more log."""
LOG_LEAD_BYTES: Final = 2 << 20
SWITCH_BYTES: Final = 16 << 20
"""The longest lead for each log that was written of late, and for all together."""


@final
class Route:
    """The route of a directory's logs in one mode. It is pure: sizes come in, and a choice goes out."""

    __slots__ = (
        "_lead",
        "_longest_lead",
        "_syncs",
        "files",
        "journal",
        "light_bytes",
        "period",
        "synced",
    )

    def __init__(self, synced: bool) -> None:
        #: Whether the logs are synced, or else in page-cache mode.
        self.synced = synced
        #: Whether new batches go to the journal.
        self.journal = False
        #: The number of the present *period*, which is the time between the starts of two syncs.
        self.period = 0
        #: `LIGHT_BYTES`, unless a test has changed it.
        self.light_bytes = LIGHT_BYTES
        #: The logs that have been written in this period.
        self.files = 0
        #: How many bytes the present route has saved of late. Within a period the files come first
        #: and most bytes later, so it is cut to `_longest_lead` only between periods.
        self._lead = 0
        self._longest_lead = self._syncs = 0

    def note_syncs(self, syncs: int) -> None:
        """Begin a new period if `syncs`, the number of syncs begun on this route, has changed."""
        if syncs != self._syncs:
            longest = max(self.files * LOG_LEAD_BYTES, self._longest_lead - LOG_LEAD_BYTES)
            self._longest_lead = min(SWITCH_BYTES, longest)
            self._lead = min(self._longest_lead, self._lead)
            self.period += 1
            self.files, self._syncs = 0, syncs

    def take(self, journal: bool) -> None:
        """Take a route whatever the rule says, for a trial or because a config has pinned it."""
        self.journal, self._lead = journal, SWITCH_BYTES

    def weigh(self, nbytes: int, files: int, file_bytes: int) -> None:
        """Choose the route for `nbytes` of new batches, which add `files` logs to this period."""
        if not self.synced:
            file_bytes = min(WRITE_BYTES, self.light_bytes)
        before = self._worth(file_bytes)
        self.files += files
        saved = self._worth(file_bytes) - before - nbytes
        self._lead += saved if self.journal else -saved
        if self._lead < 0:
            self.journal, self._lead = not self.journal, -self._lead
            if not self.journal:
                # In the next period, the cost of the files is counted before most of the bytes. Add
                # enough lead that this alone does not switch the route back.
                self._lead += max(0, self.files - 2) * file_bytes

    def _worth(self, file_bytes: int) -> int:
        """The bytes that the journal may write a second time, to spare this period's files."""
        if not (self.synced and self.files):
            return max(0, self.files - 1) * file_bytes
        if self.files == 1:
            return min(LONE_BYTES, self.light_bytes)
        return max(self.light_bytes, file_bytes) + (self.files - 2) * file_bytes


@final
class Routes:
    """The two routes of one log directory, and the jobs that write to its segments in turn."""

    __slots__ = ("cached", "cold", "gatherer", "gathering", "latest", "storing", "synced")

    def __init__(self) -> None:
        self.synced, self.cached = Route(True), Route(False)
        #: The one that had the last batches.
        self.latest = self.synced
        #: Whether a job is copying journaled batches to the segments.
        self.storing = False
        #: Whether the last such job was so slow that it must have read the ends of its files.
        self.cold = False
        #: Whether a job is writing what has gathered in page-cache mode.
        self.gathering = False
        #: It runs those jobs alone, so that their acknowledgements never queue behind a sync.
        self.gatherer: Executor | None = None

    def end_gathering(self) -> None:
        """Let the next gathered batches be written."""
        self.gathering = False
