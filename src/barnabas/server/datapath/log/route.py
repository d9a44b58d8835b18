"""`Route`: decides whether a log directory's new batches go to its journal or to their segments.

The journal's cost is that each byte is written a second time. The segments' cost is that a sync has
one file for each log, where the journal has one for all. Trials show on each disk how many
bytes a further file is worth (`server/log/route_trials.py`). With that as `file_bytes`, the rule is:

    Use the journal while a sync covers fewer than `file_bytes` for each log beyond the first.

The second log counts as at least `LIGHT_BYTES`. A smaller sync is limited by the disk's delay, which
the journal pays once and a growing segment several times.

A sync covers whatever arrived during the one before. So the rule follows the rate, the number of
active logs and the speed of the disk, and not the size of the batches. If the journal can't keep up,
its syncs grow until the segments are cheaper. In page-cache mode a write takes the place of a sync.

The route is chosen for all logs of a directory, because a mixture would pay for both. Some writes
bypass the journal even so (`writer.py`). A change of route costs one sync of every log. So a route
keeps what it has saved as a *lead*, of up to `SWITCH_BYTES`, and is left only when that is used up.
"""

from typing import Final, final

LIGHT_BYTES: Final = 192 << 10
SWITCH_BYTES: Final = 16 << 20
QUIET_MS: Final = 1000
"""After this long without a sync of several logs, a lone log's writes return to the segments."""


@final
class Route:
    """The route of one log directory. It is pure: sizes and times come in, and a choice goes out."""

    __slots__ = (
        "_lead",
        "_shared_ms",
        "_syncs",
        "cold",
        "files",
        "journal",
        "light_bytes",
        "period",
        "storing",
    )

    def __init__(self) -> None:
        #: Whether new batches go to the journal.
        self.journal = False
        #: The number of the present *period*, which is the time between the starts of two syncs.
        self.period = 0
        #: Whether a job is copying journaled batches to the directory's segments.
        self.storing = False
        #: Whether the last such job was so slow that it must have read the ends of its files.
        self.cold = False
        #: `LIGHT_BYTES`, unless a test has changed it.
        self.light_bytes = LIGHT_BYTES
        #: The logs that have been written in this period.
        self.files = 0
        #: How many bytes the present route has saved of late. Within a period the files come first
        #: and most bytes later, so it is cut to `SWITCH_BYTES` only between periods.
        self._lead = 0
        self._shared_ms = self._syncs = 0

    def note_syncs(self, syncs: int) -> None:
        """Begin a new period if `syncs`, the number of syncs begun on this route, has changed."""
        if syncs != self._syncs:
            self.period += 1
            self.files, self._syncs = 0, syncs
            self._lead = min(SWITCH_BYTES, self._lead)

    def take(self, journal: bool) -> None:
        """Take a route whatever the rule says, for a trial or because a config has pinned it."""
        self.journal, self._lead = journal, SWITCH_BYTES

    def weigh(self, nbytes: int, files: int, file_bytes: int, now_ms: int, alone: bool) -> None:
        """Choose the route for `nbytes` of new batches, which add `files` logs to this period.

        `alone` says that only one log has batches to write, and that no round is running.
        """
        further = files if self.files else max(0, files - 1)
        saved = further * file_bytes - nbytes
        if further and self.files < 2:
            saved += max(0, self.light_bytes - file_bytes)
        self.files += files
        if now_ms - self._shared_ms >= QUIET_MS and alone:
            self.journal, self._lead = False, 0
        if further:
            self._shared_ms = now_ms
        self._lead += saved if self.journal else -saved
        if self._lead < 0:
            self.journal, self._lead = not self.journal, -self._lead
            if not self.journal:
                # In the next period, the cost of the files is counted before most of the bytes. Add
                # enough lead that this alone does not switch the route back.
                self._lead += max(0, self.files - 2) * file_bytes
