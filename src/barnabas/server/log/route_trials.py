"""`RouteTrials`: finds out which route carries more while a disk holds producers back. Pure.

`datapath/log/route.py` chooses between the journal and the segments by the bytes that a sync has for
each log. Where the two break even depends on the disk, and no guess is trusted for long:

1. While the disk holds producers back, the present route is measured in *windows*.
2. The other route then gets a *trial* of one window, if it has had none, if it carried more the last
   time, or after a pause.
3. If it carries clearly more, it stays, and `file_bytes` moves so that the rule chooses it too.

The pause is a multiple of the time that a trial loses. So a close result is soon checked again, and
trials take a small share of a disk on which the result is clear.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple

FIRST_FILE_BYTES: Final = 192 << 10
"""The initial `file_bytes`: the bytes per log at which the routes tie on a fast local disk."""
LEAST_FILE_BYTES: Final = 8 << 10
MOST_FILE_BYTES: Final = 1 << 20
"""Bounds on a sync's bytes per log. Below the first the segments get no trial, and above the second
the journal gets none, because it could not win.
"""
WINDOW_NS: Final = 300_000_000
WINDOW_SYNCS: Final = 2
"""A window lasts at least `WINDOW_NS`, and until producers have waited for this many syncs."""
SETTLING_SYNCS: Final = 3
"""A trial's first syncs don't count, because they also carry what the other route has left."""
LONGEST_TRIAL_NS: Final = 3_000_000_000
LONGEST_TRIAL_SYNCS: Final = 8
"""A trial is abandoned after `LONGEST_TRIAL_NS`, or after the time that this many syncs took on the
previous route if that is longer.
"""
SMOOTHING: Final = 0.3
"""The weight of a window in its route's running average."""
CLEARLY: Final = 1.1
PAUSE_FOR_A_LOSS: Final = 20
LEAST_PAUSE_NS: Final = 1_000_000_000
LONGEST_PAUSE_NS: Final = 60_000_000_000
"""The longest pause between trials. A pause counts only the time in which producers are held back,
and doubles with each further trial that loses.
"""


class _Result(NamedTuple):
    """A route's measured bytes per nanosecond, and the average bytes per log in its syncs."""

    rate: float
    log_bytes: float


@dataclass(slots=True)
class _Window:
    journal: bool
    began_ns: int
    #: The bytes of all syncs, with those that empty the journal.
    written: int = 0
    #: The syncs on this route that producers waited for: their number, logs, bytes and time.
    syncs: int = 0
    logs: int = 0
    nbytes: int = 0
    busy_ns: int = 0
    held_ns: int = 0

    def result(self, now_ns: int) -> _Result:
        # The journal writes each byte twice, but the second time may fall into another window.
        carried = self.written / 2 if self.journal else self.written
        return _Result(carried / (now_ns - self.began_ns), max(1, self.nbytes) / max(1, self.logs))


class RouteTrials:
    """The trials of one log directory. A route is True for the journal, and False for the segments."""

    def __init__(self) -> None:
        #: The bytes for each log above which a sync of the segments is taken to be cheaper.
        self.file_bytes = FIRST_FILE_BYTES
        #: The route to take whatever the rule says, during a trial and at its end.
        self.wanted: bool | None = None
        self._window: _Window | None = None
        self._results: dict[bool, _Result] = {}
        self._trial_ns: int | None = None
        self._last_ns = self._settling = self._held_ns = self._losses = 0
        self._pause_ns = 0.0
        self._longest_ns = LONGEST_TRIAL_NS

    def synced(
        self, now_ns: int, nbytes: int, logs: int, journal: bool, took_ns: int, held: bool
    ) -> None:
        """Note a sync that has ended. `logs` is 0 if no producer waited for it."""
        idle_ns, self._last_ns = now_ns - took_ns - self._last_ns, now_ns
        if self._trial_ns is None:
            self.wanted = None
        elif idle_ns > WINDOW_NS or now_ns - self._trial_ns > self._longest_ns:
            # Either the load has paused, or this route is so slow that a window would take too long.
            hopeless = idle_ns <= WINDOW_NS and held and journal == self.wanted
            self._end_trial(now_ns, _Result(0, 1) if hopeless else None)
            return
        elif self._settling:
            self._settling -= logs > 0 and journal == self.wanted
            self._window = None if self._settling else _Window(journal, now_ns)
            return
        if (window := self._window) is None:
            if held and logs > 1:
                self._window = _Window(journal, now_ns)
            return
        window.written += nbytes
        if logs and journal == window.journal:
            window.syncs += 1
            window.logs += logs
            window.nbytes += nbytes
            window.busy_ns += took_ns
            window.held_ns += took_ns * held
        if not logs or (length_ns := now_ns - window.began_ns) < WINDOW_NS:
            return
        if journal == window.journal and window.syncs < WINDOW_SYNCS:
            return
        self._window = None
        if self._trial_ns is not None:
            # A route that was idle for half of the time has not shown what it can carry.
            result, other = window.result(now_ns), self._results[not window.journal]
            shown = 2 * window.busy_ns >= length_ns or result.rate > CLEARLY * other.rate
            self._end_trial(now_ns, result if shown else None)
        elif 2 * window.held_ns >= length_ns and window.logs >= 2 * window.syncs > 0:
            self._held_ns += length_ns
            sync_ns = length_ns // window.syncs
            self._longest_ns = max(LONGEST_TRIAL_NS, LONGEST_TRIAL_SYNCS * sync_ns)
            self._judge(window.journal, window.result(now_ns), now_ns)

    def _judge(self, journal: bool, result: _Result, now_ns: int) -> None:
        """Begin a trial of the other route if it is due, or else the next window."""
        rate, known = result.rate, self._results.get(journal)
        if known is not None and 0.5 < known.log_bytes / result.log_bytes < 2:
            rate = known.rate + SMOOTHING * (rate - known.rate)  # The load is still the same.
        self._results[journal] = result._replace(rate=rate)
        promised = 0.0
        if (other := self._results.get(not journal)) is not None:
            # If the segments were limited by their number of files, their rate grows with the bytes
            # per log. So scale their last result to the present load.
            promised = other.rate * (result.log_bytes / other.log_bytes if journal else 1)
        pause_ns = self._pause_ns
        if promised > CLEARLY * rate:
            pause_ns = min(pause_ns, LEAST_PAUSE_NS)
        can_win = (
            result.log_bytes >= LEAST_FILE_BYTES if journal else result.log_bytes < MOST_FILE_BYTES
        )
        if can_win and self._held_ns >= pause_ns:
            self.wanted, self._trial_ns, self._settling = not journal, now_ns, SETTLING_SYNCS
        else:
            self._window = _Window(journal, now_ns)

    def _end_trial(self, now_ns: int, result: _Result | None) -> None:
        """Keep the faster route. A trial without a `result` counts as a narrow loss."""
        assert self._trial_ns is not None
        tried = bool(self.wanted)
        former = self._results[not tried]
        low, high = sorted((former.rate, former.rate if result is None else result.rate))
        if result is not None and result.rate > CLEARLY * former.rate:
            self._results[tried], self._losses = result, 0
            sizes = (result.log_bytes, former.log_bytes)
            self.file_bytes = int(min(MOST_FILE_BYTES, 2 * max(sizes) if tried else min(sizes) / 2))
        else:
            self._results[tried] = former._replace(rate=low if result is None else result.rate)
            self.wanted, self._losses = not tried, min(self._losses + 1, 8)
        lost_ns = (now_ns - self._trial_ns) * (1 - low / max(high, 1e-9))
        pause_ns = max(LEAST_PAUSE_NS, PAUSE_FOR_A_LOSS * lost_ns) * 2 ** max(0, self._losses - 1)
        self._pause_ns = min(LONGEST_PAUSE_NS, pause_ns)
        self._window = self._trial_ns = None
        self._settling = self._held_ns = 0
