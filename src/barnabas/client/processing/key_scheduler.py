"""Decides which records may start, and what may be committed. No I/O.

Records that must stay in order form a lane: one key of a partition, or a whole partition. Only the
first record of a lane is ready, running or delayed, and the others queue behind it. A record
without a lane is ready as soon as it is received.

| state     | kept in                   | next                                              |
|-----------|---------------------------|---------------------------------------------------|
| queued    | its lane, in `_lanes`     | ready, when the record before it has finished     |
| ready     | its partition's `ready`   | running, by `start`                               |
| running   | counted in `running`      | finished by `finish`, or delayed by `again`       |
| delayed   | `_delayed`                | ready, when its retry is due                      |
| finished  | counted in `done`         | forgotten, when `settle` reports its commit       |

A commit holds a partition's first unfinished offset, and in its metadata the finished offsets above
that (see `completed_ranges`). One slow record therefore does not hold back the commits of the
others.

`start` takes the partitions in rotation, and keeps these limits:

- At most `concurrency` records run.
- At most `in_flight` records are running, or finished but uncommitted. That bounds the work that a
  crash repeats.
- A record starts only if the finished offsets will still fit in a commit's metadata. The first
  unfinished record is exempt, so the partition cannot get stuck.

When a partition is revoked (`close`), its waiting records are dropped, and its running ones may
finish and be committed. When it is lost or repositioned (`end`), their results are not committed.
They still block their lanes until they end, so that records of one key never run concurrently.
"""

from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from heapq import heappop, heappush
from typing import Literal, NamedTuple, TypeAlias

from barnabas.client.consumer.records import Event
from barnabas.client.processing.completed_ranges import (
    BITS_SPAN,
    NOTHING,
    RUNS_FIT,
    CompletedRanges,
    encode,
)
from barnabas.wire.partitions import TopicPartition

Order: TypeAlias = Literal["key", "partition", "none"]
Lane: TypeAlias = tuple[TopicPartition, bytes | None] | None
ORDERS = ("key", "partition", "none")
COMMIT_MS = 100
"""The longest that a finished record waits for its commit."""


class Limits(NamedTuple):
    """The limits of one `process` call."""

    concurrency: int
    """The most records that are handled concurrently."""
    in_flight: int
    """The most records that are running, or finished but not yet committed."""
    held: int
    """The most records in memory, running or waiting. `held_bytes` limits their size."""
    held_bytes: int


class WorkItem:
    """One record, from its arrival until it is finished."""

    __slots__ = ("attempts", "event", "lane", "part", "running", "size")

    def __init__(self, event: Event, part: PartitionProgress, lane: Lane) -> None:
        self.event = event
        self.part = part
        self.lane = lane
        self.attempts = 0
        """How many times the handler was started for this record."""
        self.running = False
        self.size = len(event.key or b"") + len(event.value or b"")

    def __lt__(self, other: WorkItem) -> bool:
        return self.event.offset < other.event.offset


class PartitionProgress:
    """The unfinished records of one assigned partition."""

    def __init__(self, name: TopicPartition, start: int, known: CompletedRanges) -> None:
        self.name = name
        self.reached = start
        """The offset after the last received record."""
        self.known = known
        """The offsets that an earlier run has finished, from the metadata of its last commit."""
        self.open: OrderedDict[int, WorkItem] = OrderedDict()
        """The records that were received and are not finished, by offset in ascending order."""
        self.ready: list[WorkItem] = []
        """A heap of the records that can start. The lowest offset goes first, to advance commits.
        """
        self.frontier = max(known.frontier, start)
        """The offset after the last started record. All finished ones are below it."""
        self.running = 0
        self.nbytes = 0
        """The size of this partition's records in memory."""
        self.done = 0
        """The number of records that are finished, but not yet committed."""
        self.pairs = 0
        """An upper bound on the size of this partition's commit metadata, in pairs of runs.

        A pair is a run of unfinished offsets and the run of finished ones after it (see
        `completed_ranges.py`).
        """
        self.closing = False
        """Whether the partition is being revoked, so that no more of its records start."""
        self.gone = False
        """Whether the partition was dropped, so that its results are not committed."""
        self.paused = False
        self.held = False
        """Whether fetching is suspended, because the partition has too many waiting records."""

    @property
    def position(self) -> int:
        """The first unfinished offset. All records below it are finished."""
        return next(iter(self.open), self.reached)

    @property
    def may_begin(self) -> bool:
        """Whether the lowest ready record may start.

        It may not if the finished offsets could then outgrow a commit's metadata.
        """
        if not self.ready or self.closing or self.paused:
            return False
        offset, position = self.ready[0].event.offset, self.position
        if offset == position or max(offset + 1, self.frontier) - position <= BITS_SPAN:
            return True
        return self.pairs + self.running < RUNS_FIT

    def to_commit(self) -> tuple[int, str]:
        """Return the offset to commit, and its metadata."""
        position = self.position
        if self.known.frontier > self.reached:
            rest = [offset for offset in self.known.missing if offset >= self.reached]
        else:
            rest = []
        text = encode(position, [*self.open, *rest] or [position], self.frontier)
        return position, text


Mark: TypeAlias = list[tuple[PartitionProgress, int]]


class KeyScheduler:
    """Schedules the records of one `process` call."""

    def __init__(self, order: Order, limits: Limits) -> None:
        self._order = order
        self._limits = limits
        self.parts: dict[TopicPartition, PartitionProgress] = {}
        self._turns: deque[PartitionProgress] = deque()
        self._lanes: dict[Lane, deque[WorkItem] | None] = {}
        """The busy lanes, each with its queued records, or None if it has none."""
        self._delayed: list[tuple[int, int, WorkItem]] = []
        self._number = 0
        self.running = 0
        self.done = 0
        """The number of finished but uncommitted records, in all tracked partitions."""
        self.waiting = 0
        self.partitions = 1
        """The number of assigned partitions, including those without records so far."""
        self._bytes = 0

    # -- partitions --

    def begin(
        self, name: TopicPartition, start: int, known: CompletedRanges = NOTHING
    ) -> PartitionProgress:
        """Track a partition from `start`, dropping the records of any earlier assignment."""
        self.end(name)
        part = self.parts[name] = PartitionProgress(name, start, known)
        self._turns.append(part)
        return part

    def close(self, name: TopicPartition) -> None:
        """Revoke a partition. Running records may finish, and the rest go to the next owner."""
        part = self.parts.get(name)
        if part is not None and not part.closing:
            part.closing = True
            self._turns.remove(part)
            self._forget_waiting(part)

    def end(self, name: TopicPartition) -> list[WorkItem]:
        """Drop a partition, and return its unfinished records.

        Its running records still block their lanes, but are not committed.
        """
        self.close(name)
        part = self.parts.pop(name, None)
        if part is None:
            return []
        part.gone = True
        self.done -= part.done
        part.done = 0
        return list(part.open.values())

    def _forget_waiting(self, part: PartitionProgress) -> None:
        """Drop all records of the partition that are queued, ready or delayed."""
        for lane, followers in list(self._lanes.items()):
            if followers:
                kept = deque(work for work in followers if work.part is not part)
                self._leave(len(followers) - len(kept), followers, part)
                self._lanes[lane] = kept or None
        ready, part.ready = part.ready, []
        late = [work for _, _, work in self._delayed if work.part is part]
        self._delayed = sorted(each for each in self._delayed if each[2].part is not part)
        self._leave(len(ready) + len(late), [*ready, *late], part)
        for work in (*ready, *late):
            self._free(work)

    def _leave(self, count: int, works: Iterable[WorkItem], part: PartitionProgress) -> None:
        self.waiting -= count
        for work in works:
            if work.part is part:
                self._weigh(work, -1)

    def _weigh(self, work: WorkItem, sign: int) -> None:
        self._bytes += sign * work.size
        work.part.nbytes += sign * work.size

    # -- records --

    def capacity(self, part: PartitionProgress | None = None) -> int:
        """Return how many more records of a partition may be received.

        Pass None for a partition that is not tracked yet. If several partitions are assigned, one
        partition's backlog may not exceed the capacity that remains free. A slow partition can
        therefore take only about half of the available capacity, and cannot crowd out the others.
        """
        limits = self._limits
        free = limits.held - self.running - self.waiting
        free_bytes = limits.held_bytes - self._bytes
        if free <= 0 or free_bytes <= 0:
            return 0
        if self.partitions < 2:
            return free
        if part is not None and part.nbytes >= free_bytes:
            return 0
        return max((free - (0 if part is None else len(part.open) - part.running)) // 2, 0)

    def received(self, part: PartitionProgress, events: Sequence[Event], reached: int) -> None:
        """Add a partition's next records, in offset order. `reached` is the position after them."""
        known = part.known
        skip = set(known.missing) if part.reached < known.frontier else None
        for event in events:
            offset = event.offset
            if skip is not None and offset < known.frontier and offset not in skip:
                continue  # finished earlier, according to the commit's metadata
            work = WorkItem(event, part, self._lane(part, event))
            part.open[offset] = work
            self.waiting += 1
            self._weigh(work, 1)
            self._offer(work)
        self.passed(part, reached)

    def passed(self, part: PartitionProgress, reached: int) -> None:
        """Record that the partition was read up to `reached`.

        Offsets below it that were not received, such as transaction markers, count as finished.
        """
        part.reached = max(part.reached, reached)
        if part.known is not NOTHING and part.reached >= part.known.frontier:
            part.known = NOTHING

    def _lane(self, part: PartitionProgress, event: Event) -> Lane:
        if self._order == "key":
            return None if event.key is None else (part.name, event.key)
        return (part.name, None) if self._order == "partition" else None

    def _offer(self, work: WorkItem) -> None:
        lane = work.lane
        if lane is None:
            heappush(work.part.ready, work)
        elif lane in self._lanes:
            followers = self._lanes[lane]
            if followers is None:
                self._lanes[lane] = deque((work,))
            else:
                followers.append(work)
        else:
            self._lanes[lane] = None
            heappush(work.part.ready, work)

    def _free(self, work: WorkItem) -> None:
        """Release the record's lane to the next record in it."""
        if work.lane is None:
            return
        followers = self._lanes[work.lane]
        if not followers:
            del self._lanes[work.lane]
            return
        following = followers.popleft()
        if not followers:
            self._lanes[work.lane] = None
        heappush(following.part.ready, following)

    # -- work --

    def start(self, now: int) -> list[WorkItem]:
        """The records to start now. Report each one's end with `finish` or `again`."""
        while self._delayed and self._delayed[0][0] <= now:
            work = heappop(self._delayed)[2]
            heappush(work.part.ready, work)
        begun: list[WorkItem] = []
        idle = 0
        turns = self._turns
        while idle < len(turns) and self._may_start():
            part = turns[0]
            turns.rotate(-1)
            if not part.may_begin:
                idle += 1
                continue
            idle = 0
            work = heappop(part.ready)
            work.attempts += 1
            work.running = True
            part.frontier = max(part.frontier, work.event.offset + 1)
            part.running += 1
            self.running += 1
            self.waiting -= 1
            begun.append(work)
        return begun

    def _may_start(self) -> bool:
        limits = self._limits
        return self.running < limits.concurrency and self.running + self.done < limits.in_flight

    @property
    def starved(self) -> bool:
        """Whether records are kept waiting only by the in-flight limit, and need a commit."""
        if self.running + self.done < self._limits.in_flight:
            return False
        return self.done > 0 and any(part.may_begin for part in self._turns)

    def finish(self, work: WorkItem) -> None:
        """Mark a record as finished, and release its lane."""
        part = self._ended(work)
        self._weigh(work, -1)
        if not part.gone:
            part.open.pop(work.event.offset, None)
            part.done += 1
            part.pairs += 1
            self.done += 1
        self._free(work)

    def again(self, work: WorkItem, due: int) -> None:
        """Schedule a retry at the time `due` (ms). Only the record's lane waits for it."""
        part = self._ended(work)
        if part.closing:  # the next owner retries it
            self._weigh(work, -1)
            self._free(work)
            return
        self.waiting += 1
        self._number += 1
        heappush(self._delayed, (due, self._number, work))

    def _ended(self, work: WorkItem) -> PartitionProgress:
        part = work.part
        work.running = False
        part.running -= 1
        self.running -= 1
        return part

    def next_due(self) -> int | None:
        """Return the time (ms) at which the next retry is due, or None if no record is delayed."""
        return self._delayed[0][0] if self._delayed else None

    # -- fetching --

    def pause(self, part: PartitionProgress, paused: bool) -> None:
        """Pause or resume a partition. No record of a paused one starts."""
        part.paused = paused

    def holds(self) -> list[tuple[PartitionProgress, bool]]:
        """Return the partitions whose fetching should be suspended (True) or resumed (False).

        A partition is suspended when it has used up its `capacity`. It is resumed when its backlog
        has fallen to half of the free capacity.
        """
        found: list[tuple[PartitionProgress, bool]] = []
        # A single partition cannot crowd out others, and prefetching has a limit of its own.
        if self.partitions < 2:
            return found
        free = self._limits.held - self.running - self.waiting
        free_bytes = self._limits.held_bytes - self._bytes
        for part in self._turns:
            waiting, factor = len(part.open) - part.running, 2 if part.held else 1
            held = waiting > 0 and (
                waiting * factor + 1 >= free or part.nbytes * factor >= free_bytes
            )
            if held != part.held:
                part.held = held
                found.append((part, held))
        return found

    # -- commits --

    def mark(self) -> Mark:
        """Return the number of finished records in each partition, at the start of a commit."""
        return [(part, part.done) for part in self.parts.values() if part.done]

    def settle(self, mark: Mark) -> None:
        """Record a successful commit. `mark` holds the counts from when that commit began."""
        for part, done in mark:
            if not part.gone:
                part.done -= done
                self.done -= done
                part.pairs = count_pairs(part)

    def commit_due(self, waited_ms: int) -> bool:
        """Whether to commit now, given how long the oldest finished record has waited.

        A commit is due immediately if nothing is running, or if records cannot start without it.
        Otherwise it is due when a quarter of the in-flight limit is finished, or after `COMMIT_MS`.
        """
        if not self.done:
            return False
        if self.running == 0 or waited_ms >= COMMIT_MS or self.done * 4 >= self._limits.in_flight:
            return True
        return self.starved


def count_pairs(part: PartitionProgress) -> int:
    """Return an upper bound on the number of runs of unfinished offsets below `part.frontier`."""
    found, before = 0, -2
    for offset in part.open:
        if offset >= part.frontier:
            break
        found += offset != before + 1
        before = offset
    return found + len(part.known.missing)
