"""`Route`: decides whether a log directory's new batches go to its journal or to their segments.

The journal's cost is that each byte is written a second time. The segments' cost is that a sync has
one file for each log, where the journal has one for all. A further file costs about as much as
writing `FILE_BYTES`. So the rule is:

    Use the journal while a sync covers fewer than `FILE_BYTES` for each log beyond the first.

A sync covers whatever arrived during the one before. So the rule follows the rate, the number of
active logs and the speed of the disk, and not the size of the batches. If the journal can't keep up,
its syncs grow until the segments are cheaper. In page-cache mode a write takes the place of a sync.

The route is chosen for all logs of a directory, because a mixture would pay for both. Some writes
bypass the journal even so (`writer.py`). A change of route costs one sync of every log. So a route
keeps what it has saved as a *lead*, of up to `SWITCH_BYTES`, and is left only when that is used up.
"""

from __future__ import annotations

from typing import Final, final

FILE_BYTES: Final = 192 << 10
"""Measured on virtual SSDs of 400 to 1,200 MB/s, the routes break even between 130 and 300 KB."""
SWITCH_BYTES: Final = 16 << 20
QUIET_MS: Final = 1000
"""When no sync has covered several logs for this long, the choice starts over with the segments."""


@final
class Route:
    """The route of one log directory. It is pure: sizes and times come in, and a choice goes out."""

    __slots__ = (
        "_files",
        "_lead",
        "_shared_ms",
        "_syncs",
        "file_bytes",
        "journal",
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
        #: `FILE_BYTES`, unless a test has changed it.
        self.file_bytes = FILE_BYTES
        #: The logs that have been written in this period.
        self._files = 0
        #: How many bytes the present route has saved of late, up to `SWITCH_BYTES`.
        self._lead = 0
        self._shared_ms = self._syncs = 0

    def note_syncs(self, syncs: int) -> None:
        """Begin a new period if `syncs`, the number of syncs begun on this route, has changed."""
        if syncs != self._syncs:
            self.period += 1
            self._files, self._syncs = 0, syncs

    def weigh(self, nbytes: int, files: int, now_ms: int) -> None:
        """Choose the route for `nbytes` of new batches, which add `files` logs to this period."""
        further = files if self._files else max(0, files - 1)
        self._files += files
        if now_ms - self._shared_ms >= QUIET_MS:
            self.journal, self._lead = False, 0
        if further:
            self._shared_ms = now_ms
        saved = further * self.file_bytes - nbytes
        self._lead = min(SWITCH_BYTES, self._lead + (saved if self.journal else -saved))
        if self._lead < 0:
            self.journal, self._lead = not self.journal, min(SWITCH_BYTES, -self._lead)
