"""The watermark inside a task. It decides when windows close, entries expire and records are late.

The watermark at a point of the topology is the event time up to which the input there counts as
complete. It starts at the sources (`SourceTime`). `Watermarks.advance` carries it along the edges
of the topology, even where no record passes, so that a filter does not keep windows open. Each
operator that depends on time has a `Watermark`.

These events move it:

  Event                                            Effect
  -----------------------------------------------  ----------------------------------------------
  The executor takes a record with a later time    `SourceTime.time` rises, before the record runs
  Other tasks have progressed (`Merge.lift`)       `SourceTime.time` rises without a record
  `window.idle.close.ms` passes without input      `SourceTime.time` follows the wall clock
  A user's step forwards a new timestamp           `Watermark.stamped` rises

The second row is how time crosses a repartition topic, and how an idle partition follows the busy
ones. `barnabas.streams.watermarks` computes those times from the commits of all tasks.

`advance` visits the operators from upstream to downstream. For each it updates three times:

1. `reached` is the largest time of the sources and steps upstream. The largest is correct because a
   task merges its inputs in order of time.
2. `time` is the watermark itself. It is `reached`, limited by *caps* and *holds*. A source whose
   records may lag the other inputs has a cap. A step that delays its results, such as `suppress` or
   an outer join, has a `Hold`. When `time` reaches `due`, the operator's `job` runs.
3. `released` is set to `time` after the job has emitted all that was due, which may take several
   slices (`slices.py`).

Invariants:

- `time` never decreases, so a window that has closed stays closed.
- A step with a hold passes on no time later than a result that it may still emit. Otherwise its own
  results would be late downstream. That is why holds use `released`, and not `time`.
- A store expires entries by its `Horizon`, which also waits for the steps that read the store.

`operators/windowed.py` says exactly when a window closes and a record is late.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from barnabas.streams.topology.engine.slices import Job, Slicer
from barnabas.streams.topology.graph import Node, SourceNode
from barnabas.streams.topology.windows import FOREVER

FOLLOWS_INPUT: Final = FOREVER


@dataclass(eq=False, slots=True)
class SourceTime:
    """The watermark at a source."""

    time: int = -1
    cap: int = FOREVER
    """An upper limit for the watermarks downstream of this source.

    Records from this time on may still arrive here, even though other sources are further ahead.
    """
    follows_records: bool = True
    """Whether the source's records advance `time` (see `InputQueue.moves_time`)."""


@dataclass(frozen=True, slots=True)
class Hold:
    """Describes how a step that delays its results holds the downstream watermark back."""

    passes: Callable[[int], int]
    """Maps the watermark at the step to the watermark downstream of it."""
    is_active: Callable[[], bool]
    """Returns whether the step holds any results. It is called often, and may err towards True."""
    earliest: Callable[[], int] = lambda: FOREVER
    """Returns a lower bound for the times of the held results. Valid only after a flush."""
    last_end: Callable[[int], int] = lambda _time: -1
    """For a step that emits final windows, returns the end up to which it has emitted them all.

    The argument is that of `Watermark.settled`.
    """
    stores: Collection[str] = ()
    """The stores of other steps in which the rows of the held results must not expire."""


@dataclass(eq=False, slots=True)
class Watermark:
    """The watermark at one operator, which may have several nodes. `time` never decreases.

    `Watermarks.link` fills in `sources`, `caps` and `holders` with what lies upstream.
    """

    nodes: list[Node] = field(default_factory=list)
    time: int = -1
    due: int = FOREVER
    """`job` runs when `time` has reached this value."""
    job: Job = field(default_factory=lambda: Job(lambda: None))
    hold: Hold | None = None
    stamped: int = FOLLOWS_INPUT
    """For a user's step that changes timestamps, the largest timestamp that it has forwarded.

    That value is then the watermark downstream of the step. `FOLLOWS_INPUT` means that the step
    keeps timestamps, so the watermark passes through it. -1 means that the step has had no result
    in this task, and that other tasks have not shown it to keep timestamps.
    """
    released: int = -1
    """The last value of `time` for which all due results have been emitted."""
    reached: int = -1
    """What `time` would be if no cap or hold limited it."""
    index: int = 0
    sources: list[SourceTime] = field(default_factory=list)
    caps: list[SourceTime] = field(default_factory=list)
    holders: list[Watermark] = field(default_factory=list)
    """The watermarks of the nearest upstream steps that have a `hold`."""

    def input_time(self) -> int:
        """Return an upper limit for the trusted times of the records that were read upstream."""
        times = [source.time if source.follows_records else FOREVER for source in self.sources]
        return max(times + [holder.input_time() for holder in self.holders], default=FOREVER)

    def ceiling(self, time: int) -> int:
        """Limit `time` to the earliest time at which a record may still arrive at this operator."""
        least = time
        for source in self.caps:
            if source.cap < least:
                least = source.cap
        for holder in self.holders:
            if (passed := holder.passes(time)) < least:
                least = passed
        return least

    def passes(self, time: int) -> int:
        """Return the highest time that the watermarks downstream of this step may take.

        The argument `time` is the time that they would reach without this step.
        """
        return self.ceiling(time) if self.hold is None else self.hold.passes(self.settled(time))

    def settled(self, time: int) -> int:
        """Return `released`, or as much of `time` as may follow if the step holds nothing."""
        if self.released < self.time or self.job.running or (self.hold and self.hold.is_active()):
            return self.released
        return max(self.released, self.ceiling(time))

    def earliest_held(self) -> int:
        """Return a lower bound for the times of results held here or upstream. Flush first."""
        own = FOREVER if self.hold is None else self.hold.earliest()
        return min([own, *(holder.earliest_held() for holder in self.holders)])


@dataclass(eq=False, slots=True)
class Horizon:
    """The time by which a store's entries expire.

    It follows the watermark of the store's writer, but waits for the steps that read the store.
    """

    writer: Watermark
    readers: list[Watermark]
    follows_readers: bool
    """Whether the horizon also waits for a reader whose input is behind the writer's input."""
    time: int
    holds: list[Hold]


class Watermarks:
    """All watermarks of a task. Operators create theirs with `at`, then `link` connects them."""

    def __init__(self, nodes: Sequence[Node], slicer: Slicer) -> None:
        self._positions = {node: index for index, node in enumerate(nodes)}
        self._slicer = slicer
        self.sources = {node: SourceTime() for node in nodes if isinstance(node, SourceNode)}
        self.all: list[Watermark] = []
        self.horizons: dict[str, Horizon] = {}
        self.inputs_are_idle = False
        """Set by the test driver, whose inputs have no `source.idle.ms` to wait for."""

    def at(self, nodes: Iterable[Node], time: int = -1) -> Watermark:
        """Create a watermark for the records that reach these nodes, starting at `time`."""
        self.all.append(Watermark(list(nodes), time, released=time, reached=time))
        return self.all[-1]

    def link(self, overtaken: Collection[SourceNode]) -> None:
        """Sort the watermarks, upstream first, and connect each to its sources and holders.

        `overtaken` has the sources of input topics that the task's other inputs do not wait for.
        """
        self.all.sort(key=lambda mark: max(map(self._positions.__getitem__, mark.nodes)))
        holders = {node: mark for mark in self.all if mark.hold for node in mark.nodes}
        for index, mark in enumerate(self.all):
            mark.index = index
            pending = [parent for node in mark.nodes for parent in node.parents]
            seen = set()
            while pending:
                if (node := pending.pop()) in seen:
                    continue
                seen.add(node)
                if isinstance(node, SourceNode):
                    mark.sources.append(self.sources[node])
                    mark.caps += [self.sources[node]] * bool(node.writer or node in overtaken)
                elif node not in holders:
                    pending += node.parents
                elif holders[node] not in mark.holders:
                    mark.holders.append(holders[node])

    def advance(self, behind: Watermark | None = None, *, whole: bool = False) -> None:
        """Carry the sources' times through the task, and emit what becomes due, parents first.

        A step that calls this while it forwards a record passes its own watermark as `behind`. Only
        the watermarks after that one are then updated.

        If a job pauses, the later watermarks wait for the next call. With `behind` or `whole` they
        do not, because a record follows that must be judged by them.
        """
        for mark in self.all if behind is None else self.all[behind.index + 1 :]:
            time = mark.reached
            for source in mark.sources:
                if source.time > time:
                    time = source.time
            for holder in mark.holders:
                stamped = holder.stamped
                time = max(time, holder.reached if stamped == FOLLOWS_INPUT else stamped)
            mark.reached = time
            if mark.caps or mark.holders:
                time = mark.ceiling(time)
            if time > mark.time:
                mark.time = time
            if mark.time >= mark.due:
                self._slicer.run(mark.job, in_step=behind is not None)
                if self._slicer.paused and behind is None and not whole:
                    return
            if mark.job.running is None:
                mark.released = mark.time
        for horizon in self.horizons.values():
            time = own = horizon.writer.released
            for reader in horizon.readers:
                follows = horizon.follows_readers and reader.reached >= 0
                time = min(time, reader.released if follows else reader.passes(own))
            for hold in horizon.holds:
                if hold.is_active():
                    time = hold.passes(time)
            if time > horizon.time:
                horizon.time = time

    def advancer(self, source: SourceTime) -> Callable[[], None] | None:
        """Return the function to call when only `source` has moved, or None if none is needed."""
        if len(self.all) != 1 or len(self.horizons) != 1:
            return self.advance if self.all else None
        (mark,), (horizon,) = self.all, self.horizons.values()
        if mark.sources != [source] or mark.caps or horizon.readers:
            return self.advance

        def advance() -> None:
            """The fast path for the usual task: one windowed store, and no caps or holds."""
            if mark.reached <= (time := source.time) < mark.due and time >= horizon.time:
                mark.reached = mark.time = mark.released = horizon.time = time
            else:
                self.advance()

        return advance

    def stamp(self, mark: Watermark, timestamp: int, original: int) -> None:
        """Update the watermark downstream of a user's step, which is about to forward a result.

        `timestamp` is the result's timestamp, and `original` is that of the step's input record.
        """
        if timestamp == original and mark.stamped in (-1, FOLLOWS_INPUT):
            stamped = FOLLOWS_INPUT
        else:
            stamped = timestamp if mark.stamped == FOLLOWS_INPUT else max(mark.stamped, timestamp)
        if stamped != mark.stamped:
            mark.stamped = stamped
            self.advance(mark)
