"""`Runs`: the state of a share partition's offsets, stored as ranges. It does no I/O.

A *run* is a range of consecutive offsets that have the same state. Runs are split when part of one
changes, and equal neighbours are joined again. `partition.py` describes the states.

Thousands of records can be delayed while later records are delivered, so no operation visits all
runs.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from dataclasses import dataclass
from operator import attrgetter
from typing import Final

from barnabas.server.coordinators.share.ranges import (
    ACQUIRED,
    ARCHIVED,
    ARCHIVING,
    AVAILABLE,
    FINISHED,
)

DETAILED_RUNS: Final = 64
"""With more runs than this, finished neighbours are joined even if their states or counts differ.
"""


@dataclass(slots=True)
class Run:
    """Consecutive offsets in the same state, from `first` to `last` inclusive.

    The fields up to `error` are those of `StateRange` (`coordinators/share/ranges.py`), in the same
    order, and are described there. The others exist only in memory.
    """

    first: int
    last: int
    state: int = AVAILABLE
    deliveries: int = 0
    due_ms: int = 0
    excused: int = 0
    crashes: int = 0
    delay_bits: int = 0
    error: bytes = b""
    owner: str = ""
    liable: bool = False
    """Whether the current delivery counts as an attempt if its lock expires or its session ends."""
    until_ms: int = 0
    """The monotonic time at which an acquired run's lock expires or an available run's delay ends.
    """
    write: int = 0
    """The number of the write to the share coordinator that stores this run's state."""

    @property
    def size(self) -> int:
        """The number of offsets in the run."""
        return self.last - self.first + 1

    @property
    def attempts(self) -> int:
        """How many deliveries count towards the delivery limit, including one that is in progress."""
        return self.deliveries - self.excused


_FIRST: Final = attrgetter("first")
_LAST: Final = attrgetter("last")
_DUE: Final = attrgetter("until_ms", "first")
_FIELDS: Final = attrgetter(*Run.__match_args__)
_STATE: Final = attrgetter(*Run.__match_args__[2:-2])


class Runs:
    """All runs of a share partition in offset order, with an index for each unfinished state.

    Invariants:

    - The runs cover the offsets from `start` to `end` without holes.
    - Each unfinished run is in exactly one of `ready`, `delayed`, `acquired` and `archiving`.
    - After `tidy`, the first run is unfinished.

    Change a run's state, `until_ms` or `error` only through `move`, which updates the indexes.
    """

    def __init__(self, start: int) -> None:
        self.start = self.end = start
        self._all: list[Run] = []
        self.ready: list[Run] = []
        self.delayed: list[Run] = []
        """The available runs that wait for a delay, sorted by its end. The other lists sort by
        offset.
        """
        self.acquired: list[Run] = []
        self.archiving: list[Run] = []
        self._by_state = {AVAILABLE: self.ready, ACQUIRED: self.acquired, ARCHIVING: self.archiving}
        self.offsets = [0] * (ARCHIVED + 1)
        """How many offsets are in each state."""
        self.error_bytes = 0
        self._seams: set[int] = set()
        """The run boundaries that have changed since the last `tidy`, where two runs may be
        joinable.
        """

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[Run]:
        return iter(self._all)

    def overlapping(self, first: int, last: int) -> list[Run]:
        """The runs that contain any offset from `first` to `last`."""
        begin = bisect_left(self._all, first, key=_LAST)
        return self._all[begin : bisect_left(self._all, last + 1, begin, key=_FIRST)]

    def append(self, run: Run) -> None:
        """Add a run that begins at `end`, unless it is empty."""
        if run.size > 0:
            self._all.append(run)
            self.end = run.last + 1
            self._index(run)
            self._seams.add(run.first)

    def move(self, run: Run, state: int, until_ms: int = 0, error: bytes = b"") -> None:
        """Change a run's state, deadline and error, and update the indexes."""
        self._unindex(run)
        run.state, run.until_ms, run.error = state, until_ms, error
        self._index(run)
        self._seams.update((run.first, run.last + 1))

    def split(self, offset: int) -> int:
        """Split the run that contains `offset`, so that a run begins there. Returns that run's
        index.
        """
        at = bisect_left(self._all, offset, key=_LAST)
        if at < len(self._all) and (run := self._all[at]).first < offset:
            rest = Run(*_FIELDS(run))
            rest.first, run.last = offset, offset - 1
            self.offsets[run.state] -= rest.size
            at += 1
            self._all.insert(at, rest)
            self._index(rest)
            self._seams.add(offset)
        return at

    def isolate(self, first: int, last: int) -> list[Run]:
        """Split runs at both ends of a range, and return the runs that cover exactly that range.

        Offsets from `end` on are first added as an available run.
        """
        if first > last:
            return []
        if last >= self.end:
            self.append(Run(self.end, last))
        begin = self.split(first)
        return self._all[begin : self.split(last + 1)]

    def tidy(self) -> list[Run]:
        """Move `start` past finished runs, and join equal neighbours.

        Returns the finished runs that were joined although they differed (see `DETAILED_RUNS`). The
        caller stores them, so that the share coordinator joins its ranges too.
        """
        runs, done = self._all, 0
        while done < len(runs) and runs[done].state in FINISHED:
            self._unindex(runs[done])
            done += 1
        del runs[:done]
        self.start = runs[0].first if runs else self.end
        blended: dict[int, Run] = {}
        for offset in sorted(self._seams):
            at = bisect_left(runs, offset, key=_LAST)
            if not 0 < at < len(runs):
                continue
            before, run = runs[at - 1], runs[at]
            if _STATE(before) == _STATE(run):
                if run.state != ACQUIRED or before.until_ms == run.until_ms:
                    self._join(at)
            elif len(runs) > DETAILED_RUNS and before.state in FINISHED and run.state in FINISHED:
                self._join(at)
                blended[before.first] = before
        self._seams.clear()
        if runs and runs[-1].state == AVAILABLE and not runs[-1].deliveries:
            self._unindex(runs[-1])
            self.end = runs.pop().first
        return list(blended.values())

    def _join(self, at: int) -> None:
        before, run = self._all[at - 1], self._all.pop(at)
        self._unindex(before)
        self._unindex(run)
        before.last = run.last
        before.state = max(before.state, run.state)
        before.deliveries = max(before.deliveries, run.deliveries)
        before.until_ms = max(before.until_ms, run.until_ms)
        before.write = max(before.write, run.write)
        self._index(before)

    def _index(self, run: Run) -> None:
        self.offsets[run.state] += run.size
        self.error_bytes += len(run.error)
        if run.state == AVAILABLE and run.until_ms:
            insort(self.delayed, run, key=_DUE)
        elif run.state not in FINISHED:
            insort(self._by_state[run.state], run, key=_FIRST)

    def _unindex(self, run: Run) -> None:
        self.offsets[run.state] -= run.size
        self.error_bytes -= len(run.error)
        if run.state == AVAILABLE and run.until_ms:
            del self.delayed[bisect_left(self.delayed, _DUE(run), key=_DUE)]
        elif run.state not in FINISHED:
            same = self._by_state[run.state]
            del same[bisect_left(same, run.first, key=_FIRST)]
