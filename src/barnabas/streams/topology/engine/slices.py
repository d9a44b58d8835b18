"""Bounds the work that a task does between two chances to commit.

A *slice* is one call of the executor. Heartbeats and commits happen between slices, so a slice that
takes too long loses its transaction, and would be repeated for ever. Work has three causes:

  Cause                       Its bound
  --------------------------  -----------------------------------------------------------------
  input records               The slice ends at its deadline.
  results from stored state   They are a `Job`, which pauses at the deadline, or when a
                              deferred step has collected enough of them.
  updates merged in a cache   A commit must forward them all, so `Pace` limits how many gather.

Closing windows, timers, `suppress`, joins' buffers and expiring rows all run as jobs. While a job is
paused, its task takes no input, and the watermark does not pass the job's operator. Results
therefore do not depend on where slices end.

**Each bound has a floor**, because less work is not always quicker. A *round* of concurrent calls
takes as long for one call as for all that the step allows, and a batch step's function has a cost
for each call. So a slice or a flush may always fill one round, and that fixed cost is not counted.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final, Protocol

from barnabas.streams.topology.rows import NO_ROW, Origin
from barnabas.streams.topology.windows import FOREVER

SLICE_MS: Final = 50
"""How long a slice should block the event loop, which also runs heartbeats."""
ASYNC_SLICE_MS: Final = 1_000
_FIRST_UPDATE_MS: Final = 64
"""The assumed cost of forwarding a cached update, until a flush has been measured."""


@dataclass(eq=False, slots=True)
class Job:
    """An operator's loop over results that are due.

    `work` yields after each result. The task may commit there, so the operator's stores and
    counters must then say exactly what is left, and a new call after a restart must emit that.
    """

    work: Callable[[], Iterator[None] | None]
    running: Iterator[None] | None = None
    origin: Origin = (None, NO_ROW, (), None)


@dataclass(slots=True)
class Effort:
    """What the deferred steps have done in one slice, or in one flush."""

    idle_ms: int = 0
    """The time for which the task waited while the event loop was free."""
    fixed_ms: int = 0
    """The fixed cost of batch steps' calls: the time that they take even for a single record."""
    round_ms: int = 0
    """The longest round of calls."""
    rounds: float = 0
    """How many rounds the step with the longest round has made. A partial round is a fraction."""
    _by_step: dict[object, float] = field(default_factory=dict)

    def add_calls(self, step: object, rounds: float, took_ms: int, idle_ms: int) -> None:
        """Count a step's calls, which took so many `rounds`."""
        self.idle_ms += idle_ms
        total = self._by_step[step] = self._by_step.get(step, 0) + rounds
        if (round_ms := int(took_ms / max(rounds, 1))) >= self.round_ms:
            self.round_ms, self.rounds = round_ms, total

    def one_round(self, units: int) -> int:
        """Return how many records or updates fill a round, given how many caused this effort."""
        return round(units / self.rounds) if self.rounds else 0


@dataclass(slots=True)
class Pace:
    """A task's clock, and the measured speed of its work, which must survive a rollback."""

    clock: Callable[[], int]
    """Returns monotonic milliseconds."""
    flush_ms: int = SLICE_MS
    """This task's share of `whole_ms`, the time that a commit has for flushing caches."""
    whole_ms: int = FOREVER
    """How long a commit may block while it flushes the caches of all tasks."""
    waiting_ms: int = FOREVER
    """Like `whole_ms`, for time spent awaiting calls, during which heartbeats go on."""
    first_updates: int = 1
    """The floor of `max_updates`, until a flush has been measured."""
    flushed_round_ms: int | None = None
    """The longest round of calls in the last flush. The runtime reads it and resets it to None."""
    max_rounds: int = FOREVER
    """Caps the result of `emitted` after a slice took far too long. Each commit doubles it."""
    _updates: int = 0
    _measured_for_ms: int = 1
    _floor: int = 0
    _max_floor: int = FOREVER
    _has_overrun: bool = False

    @property
    def max_updates(self) -> int:
        """How many updates the caches may hold back from the steps downstream."""
        if not self._updates:
            return max(self.flush_ms // _FIRST_UPDATE_MS, self.first_updates)
        scaled = self._updates * self.flush_ms // self._measured_for_ms
        return min(max(scaled, self._floor, 1), self._updates)

    def emitted(self, rounds: int, took_ms: int) -> int:
        """Return how many rounds the next slice's jobs may fill, going by this one."""
        fitting = min(rounds * ASYNC_SLICE_MS // (took_ms + 1), self.max_rounds)
        if took_ms > 2 * ASYNC_SLICE_MS:
            self.max_rounds = fitting
        return fitting

    def flushed(
        self, updates: int, took_ms: int, effort: Effort | None = None, *, commits: bool
    ) -> None:
        """Adjust `max_updates` to a flush. A short flush is too noisy to lower it.

        After an overrun it grows only with commits. Otherwise the cheap updates before the costly
        ones would raise it again in each attempt.
        """
        effort, before = effort or Effort(), self.max_updates
        busy_ms = max(took_ms - effort.idle_ms - effort.fixed_ms, 0)
        cost_ms = busy_ms + effort.idle_ms * self.whole_ms // self.waiting_ms
        self._set_floor(updates, took_ms, effort)
        fitting = max(updates * self.flush_ms // (cost_ms + 1), self._floor, 1)
        self._has_overrun |= 2 * fitting < updates
        if fitting < before and 8 * cost_ms > self.flush_ms:
            self._updates = fitting
        elif commits or not self._has_overrun:
            self._updates = max(before, min(fitting, 8 * updates))
        else:
            self._updates = before
        self._measured_for_ms, self.flushed_round_ms = self.flush_ms, effort.round_ms

    def _set_floor(self, updates: int, took_ms: int, effort: Effort) -> None:
        """Set the floor of `max_updates` to one round of calls, or less if a commit lacks time.

        Calls may not really run together, as behind a pool of one connection. So a round that is
        too long for any commit halves the floor.
        """
        if effort.round_ms > 2 * self.waiting_ms:
            self._max_floor = updates // 2
        elif self._max_floor < FOREVER:
            self._max_floor += 1
        if effort.rounds:
            in_rounds_ms = min(effort.idle_ms, int(effort.round_ms * max(effort.rounds, 1)))
            fitting = updates * self.whole_ms // (max(took_ms - in_rounds_ms, 0) + 1)
            self._floor = min(effort.one_round(updates), fitting, self._max_floor)


class _Task(Protocol):
    eager_flushes: list[Callable[[], None]]

    def origin(self) -> Origin: ...
    def enter(self, origin: Origin = ...) -> None: ...
    def pass_on_updates(self) -> None: ...


class Slicer:
    """Runs one task's jobs. Until `begin` is called, none ever pauses."""

    def __init__(self, task: _Task) -> None:
        self._task = task
        self._clock: Callable[[], int] = int
        self._deadline = FOREVER
        self.is_full: Callable[[], bool] | None = None
        """Returns whether a deferred step has enough for this slice. None if there is no step."""
        self.paused: list[Job] = []
        """The unfinished jobs, in the order in which they will continue."""
        self.in_step = False
        """The argument of the latest `run`, for the job that it starts."""
        self.interrupted = False

    def begin(self, clock: Callable[[], int], duration_ms: int) -> None:
        """Start a slice."""
        self._clock, self._deadline = clock, clock() + duration_ms
        self.interrupted = False

    def interrupt(self) -> None:
        """End the slice after the current record or result."""
        self.interrupted = True

    def is_over(self) -> bool:
        """Whether the slice should end."""
        return self.interrupted or self._clock() >= self._deadline

    def run(self, job: Job, *, in_step: bool = False) -> None:
        """Start a job, unless it is running. It waits behind any paused job.

        `in_step` says that a record is passing through a step, so that no cache may be flushed.
        """
        if job.running is not None:
            return
        self.in_step = in_step
        job.running = job.work()
        if job.running is not None and self.paused:
            self._pause(job)
        else:
            self._continue(job, in_step)

    def restore(self, job: Job) -> None:
        """Queue a job that was paused at the commit from which the task resumes."""
        job.running = job.work()
        self._pause(job)

    def resume(self) -> None:
        """Continue the paused jobs, until one pauses again."""
        rest, self.paused = self.paused, []
        while rest and not self.paused:
            self._task.enter(rest[0].origin)
            self._continue(rest.pop(0), False)
        self.paused += rest
        self._task.enter()

    def _continue(self, job: Job, in_step: bool) -> None:
        flushes, is_full = self._task.eager_flushes and not in_step, self.is_full
        try:
            for _ in job.running or ():
                if flushes:
                    self._task.pass_on_updates()
                if self.interrupted or self._clock() >= self._deadline or (is_full and is_full()):
                    self._pause(job)
                    return
        finally:
            if job not in self.paused:
                job.running = None
        if flushes:
            self._task.pass_on_updates()

    def _pause(self, job: Job) -> None:
        job.origin, self.interrupted = self._task.origin(), True
        self.paused.append(job)
