"""`LateRecords`: which records of a log were past their retention when a producer wrote them.

Such a record is *late*. Its age counts from its arrival, or else an import would be deleted at the
next retention check. Only the leader can tell which records are late, because old records also
arrive when a replica is copied or restored. So it notes them, and sends its notes to the followers
with the records. Each replica stores them before its recovery point passes those records.
"""

import re
from typing import Final, NamedTuple

from barnabas.server.log.checked_clock import TOLERANCE_MS

RUNS_PER_PERIOD: Final = 16
"""Arrivals within this fraction of `retention.ms` share a run, which bounds the number of runs."""
_RUN: Final = re.compile(r"(\d{1,19})-(\d{1,19})@(\d{1,19})")


class LateRun(NamedTuple):
    """The offsets from `start` up to `end` include late records, which arrived by `arrived_ms`."""

    start: int
    end: int
    arrived_ms: int


class LateRecords:
    """The runs of one log. `text` is their form in a Fetch response and in `names.LATE_RECORDS`."""

    __slots__ = ("_runs", "stored_text", "text")

    def __init__(self) -> None:
        self._runs: list[LateRun] = []
        self.text = self.stored_text = ""

    @property
    def is_stored(self) -> bool:
        """Whether the file has the current runs."""
        return self.text == self.stored_text

    def note(self, start: int, end: int, now_ms: int, retention_ms: int) -> None:
        """Record that late records have arrived at these offsets."""
        runs = [run for run in self._runs if now_ms - run.arrived_ms <= retention_ms]
        width_ms = retention_ms // RUNS_PER_PERIOD + 1
        if runs and runs[-1].arrived_ms // width_ms == now_ms // width_ms:
            last = runs.pop()
            start, end = min(start, last.start), max(end, last.end)
        self._set([*runs, LateRun(start, end, now_ms)])

    def adopt(self, text: str) -> None:
        """Replace the runs by those of the leader or of the file."""
        self._set([LateRun(*map(int, numbers)) for numbers in _RUN.findall(text)])

    def forget_below(self, offset: int) -> None:
        """Drop the runs whose records are deleted."""
        self._set([run for run in self._runs if run.end > offset])

    def keeps(self, offsets: range, now_ms: int, wall_ms: int, retention_ms: int) -> bool:
        """Whether a late record among `offsets` is within its period at the time `now_ms`.

        An arrival far beyond `wall_ms` was dated by a wrong clock, and must not stop retention.
        """
        return any(
            now_ms - retention_ms <= run.arrived_ms <= wall_ms + retention_ms + TOLERANCE_MS
            for run in self._runs
            if run.start < offsets.stop and offsets.start < run.end
        )

    def _set(self, runs: list[LateRun]) -> None:
        self._runs = runs
        self.text = " ".join(f"{start}-{end}@{arrived_ms}" for start, end, arrived_ms in runs)
