"""Carries the watermark from task to task, in the metadata of committed offsets.

The *watermark* is the event time up to which the input counts as complete. A repartition topic
mixes the records of several tasks. A high timestamp from one of them says nothing about the others,
so the reader cannot take its watermark from the records. Instead:

1. With each commit, a task stores its times in the offsets' metadata (`TaskTimes`). They include a
   bound for each repartition topic that it writes: it will send nothing earlier.
2. `OffsetMonitor` fetches the commits of all tasks, and afterwards the end offsets of all inputs.
   Together these are one *reading* (`CommitSnapshot`).
3. `WatermarkSurvey` computes the topic's watermark from the readings. It is the least of the
   writers' bounds.
4. The reading task applies that watermark once it has read up to the end offset (`Task.observe`).

A task writes its output before it commits, and the end offsets are fetched after the commits. So
every record that was sent before a bound lies before the end offset, and step 4 cannot make it
late.

A writer with no input would hold the watermark back for ever. So each partition is classified
(`_Activity`):

  Activity  An input partition has it if                              Others wait for it
  --------  --------------------------------------------------------  ------------------
  IDLE      it is fully committed, and has had no new record for      no
            `source.idle.ms`
  STALLED   its clock is wrong, or it belongs to a table that gets    no
            records while its time does not advance
  BUSY      neither applies                                           yes

A repartition topic is as busy as the busiest input that feeds it. A partition has a *wrong clock*
if its task keeps up with it, but either all its timestamps are too far ahead
(`topology/engine/clock_check.py`), or its time stays far behind most other partitions of its source
without catching up.

Further rules:

- Idleness is judged from the broker's offsets alone. A task that is paused, slow or dead, and has
  unread input, therefore never counts as idle.
- If a task holds results back for an idle input, that input's watermark is *lifted* to that of the
  other partitions, so that the results are emitted.
- While an input is idle, the watermark is taken from a reading that is `source.idle.ms` old,
  because records for that input may be in flight.
- Only a processor's results show whether it keeps timestamps. A task in which the processor has had
  no result adopts what the other tasks found. So if the processor keeps timestamps, the records
  that it filters out advance the watermark even in a task where it filters out all of them.

`topology/engine/watermark.py` describes how the watermark then moves inside a task.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple, TypeAlias

from barnabas.streams.assignor import TaskId
from barnabas.streams.config import Settings
from barnabas.streams.protocol import Topics
from barnabas.streams.topology.engine.inputs import UpstreamProgress
from barnabas.streams.topology.engine.metadata import DUE, EXACT, UNFINISHED, SourceTimes, TaskTimes
from barnabas.streams.topology.engine.watermark import FOLLOWS_INPUT
from barnabas.streams.topology.graph import Node, SinkNode, SourceNode, ancestors
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.topology.timing import Timing, is_held_back, sources_of
from barnabas.streams.topology.windows import FOREVER
from barnabas.wire.partitions import TopicPartition

Offsets: TypeAlias = Mapping[TopicPartition, int]


class Dataflow:
    """The graph of partitions and tasks along which watermarks flow, for one topic layout."""

    def __init__(self, plan: TopologyPlan, topics: Topics, *, sorts: bool) -> None:
        self.topics = topics
        self.timing = timing = Timing(plan, sorts=sorts)
        nodes = {node.name: node for node in timing.sources}
        self.source_of = {
            topic: nodes[source.node]
            for sub in plan.subtopologies.values()
            for source in sub.sources
            for topic in filter(source.matches, topics.layout.source_topics[sub.id])
        }
        self.task_of = {name: task for task in topics.tasks() for name in topics.inputs(task)}
        self.partitions: dict[SourceNode, list[TopicPartition]] = {n: [] for n in timing.sources}
        for topic, number in self.task_of:
            self.partitions[self.source_of[topic]].append((topic, number))
        self.peers = timing.peers
        self.feeders = {s.writer: sources_of(s.writer) for s in timing.sources if s.writer}
        waiting = (s.writer for s in timing.sources if timing.sub_of[s].id in timing.timed)
        self.awaited = {s for sink in filter(None, waiting) for s in self.feeders[sink]}
        """The sources that feed a repartition topic whose readers need its watermark."""
        self.in_order = frozenset(filter(self._is_in_order, timing.sources))
        """The sources of repartition topics that are written in order of time."""
        self.restamping = {
            node: [task for task in topics.tasks() if task.subtopology == timing.sub_of[node].id]
            for node in filter(timing.feeds_watermark, timing.restamping)
        }
        """For each user's step that may change timestamps, the tasks that run it.

        A step is included only if a step downstream of it depends on the watermark.
        """
        shared = {timing.sub_of[n].id for n, tasks in self.restamping.items() if len(tasks) > 1}
        self.watched = timing.timed | shared
        """The ids of the sub-topologies whose watermarks depend on other tasks."""
        self.watched |= {
            timing.sub_of[source].id
            for source in filter(timing.waits_for_time, timing.sources)
            if self.peers[source] or len(self.partitions[source]) > 1
        }

    def _is_in_order(self, source: SourceNode) -> bool:
        """Whether the source reads a repartition topic that is written in order of time.

        That is so if each sub-topology on the way has a single task, and none merges the topic with
        other inputs or holds results back.
        """
        timing, tasks = self.timing, self.topics.layout.tasks
        if source.writer is None or is_held_back(source):
            return False
        before = ancestors([source]).intersection(timing.sources)
        chain = [each for each in timing.sources if each in before]
        merged = any(each.writer and timing.siblings(each) for each in chain)
        single = all(tasks[timing.sub_of[each].id] == 1 for each in chain)
        return single and not merged and (timing.sorts(source) or not timing.siblings(source))


@dataclass(frozen=True, slots=True)
class CommitSnapshot:
    """One reading: the commits of all tasks, and the inputs' end offsets, fetched after them."""

    offsets: Offsets = field(default_factory=dict)
    times: Mapping[TaskId, TaskTimes] = field(default_factory=dict)
    ends: Offsets = field(default_factory=dict)
    wall_ms: int = 0
    idle: dict[TopicPartition, int] = field(default_factory=dict)
    """The watermarks of the partitions that were idle at this reading.

    `WatermarkSurvey` fills this in.
    """

    def of(self, task: TaskId) -> TaskTimes:
        """Return the times that a task had committed, which are empty if it had no commit."""
        return self.times.get(task) or TaskTimes()


class _Activity(IntEnum):
    """Whether other inputs must wait for a partition. The least value is the busiest."""

    BUSY = 0
    STALLED = 1
    """The partition gets records, but others must not wait for its time.

    Either its clock is wrong, or it belongs to a table whose time does not advance.
    """
    IDLE = 2


class _Flow(NamedTuple):
    """A partition's activity, and the bounds on the times of the records that it may still get."""

    activity: _Activity
    watermark: int = -1
    held: int = FOREVER
    """No record with an earlier time will arrive.

    If the partition is not busy, that is true only until new input reaches the tasks upstream.
    """


class Readings(NamedTuple):
    """The latest reading and two earlier ones. An earlier one is empty until one is old enough."""

    now: CommitSnapshot
    aged: CommitSnapshot
    """A reading that is at least `source.idle.ms` old. It shows which partitions are idle."""
    old: CommitSnapshot
    """A reading that is a few seconds old. It shows how fast a partition's time advances."""


class Skew(NamedTuple):
    """A gap in event time: the records of partition `ahead` wait for partition `behind`."""

    ahead: TopicPartition
    behind: TopicPartition
    ahead_ms: int
    behind_ms: int


class WatermarkSurvey:
    """Computes every partition's watermark from one set of readings.

    Each poll creates a new one. It also finds the inputs that delay results, and whether all input
    is drained.
    """

    def __init__(self, flow: Dataflow, readings: Readings, settings: Settings) -> None:
        self._flow, self._timing = flow, flow.timing
        self._now, self._aged, self._old = readings
        self._closes_idle = settings.task.window_idle_close_ms is not None
        self._far_ms = max(settings.task.timestamp_skew_max_ms, settings.streams.source_idle_ms)
        inputs = [n for s, names in flow.partitions.items() if not s.writer for n in names]
        self._clocks = {name: self._committed(name, self._now).latest for name in inputs}
        self.wrong_clocks = {n: self._clocks[n] for n in inputs if self._has_wrong_clock(n)}
        """The event time of each input partition that has a wrong clock.

        The time is -1 if the clock runs ahead.
        """
        # If a partition's clock runs ahead, its task accepts the timestamps of its backlog up to a
        # little past the wall clock. While such a time is in the future, cap the watermarks that
        # are passed to other tasks. A time beyond the task's own records was lifted, so it came
        # from another partition and does not count.
        early = (
            min(self._committed(name, self._now).time, self._now.of(flow.task_of[name]).stream_time)
            for name in inputs
            if self._clocks[name] < 0
        )
        self._ceiling = FOREVER
        if max(early, default=-1) > self._now.wall_ms:
            self._ceiling = self._now.wall_ms - settings.streams.source_idle_ms
        self._topics: dict[SinkNode, _Flow] = {}
        self._shared: dict[SourceNode, int] = {}
        self._idle_sources = {
            source
            for source, names in flow.partitions.items()
            if source.writer is None and all(map(self._is_quiet, names))
        }
        self._keep_timestamps = self._steps_that_keep_timestamps()

    def _steps_that_keep_timestamps(self) -> dict[TaskId, list[Node]]:
        """Return, for each task, the steps that other tasks have shown to keep timestamps.

        A step is listed only for a task that has had input, but in which the step has had no
        result.
        """
        found: dict[TaskId, list[Node]] = {}
        for node, tasks in self._flow.restamping.items():
            name = EXACT + self._timing.restamping[node]
            stamped = {task: self._now.of(task).get(name) for task in tasks}
            if set(stamped.values()) == {-1, FOLLOWS_INPUT}:
                for task in tasks:
                    if stamped[task] == -1 and self._now.of(task).stream_time >= 0:
                        found.setdefault(task, []).append(node)
        return found

    def progress(self, name: TopicPartition) -> UpstreamProgress:
        """Return a partition's watermark, which is valid from its latest end offset on."""
        steps = self._keep_timestamps.get(self._flow.task_of[name], ())
        return self._progress(name)._replace(keep_timestamps=steps)

    def _progress(self, name: TopicPartition) -> UpstreamProgress:
        topic, _ = name
        source, task = self._flow.source_of[topic], self._flow.task_of[name]
        activity, watermark, held = self._into(name)
        if source.writer is None:
            return UpstreamProgress(watermark, idle=self._flow.peers[source] <= self._idle_sources)
        if activity is _Activity.BUSY:
            return UpstreamProgress(watermark, held)
        # `free` has, for each of the task's inputs, the offset up to which records need not wait
        # for this topic. If this topic feeds a table and is idle, the table already has all rows
        # that the existing records can look up, so none of them waits. Otherwise only the records
        # that existed `source.idle.ms` ago need not wait.
        current = activity is _Activity.IDLE and source in self._timing.tables
        ends = (self._now if current else self._aged).ends
        free = {t: ends.get((t, n), 0) for t, n in self._flow.topics.inputs(task)}
        return UpstreamProgress(watermark, self._cap(name, self._aged), True, free)

    def _inputs_before(self, source: SourceNode) -> list[TopicPartition]:
        """Return the input partitions whose times a repartition topic's watermark waits for."""
        tables = set() if source in self._timing.tables else self._timing.tables
        inputs, partitions = ancestors([source]) - tables, self._flow.partitions
        return [n for s in partitions if s in inputs and not s.writer for n in partitions[s]]

    def stuck(self, source: SourceNode) -> TopicPartition | None:
        """Return an input that holds up a repartition topic, or None if there is none.

        Such an input has unread records, and its committed offset has not moved since the `old`
        reading.
        """
        now, old = self._now, self._old
        names = self._inputs_before(source) if old.ends else ()
        found = (n for n in names if old.offsets.get(n, 0) == now.offsets.get(n, 0) < old.ends[n])
        return next((name for name in found if not self._is_unfinished(name)), None)

    def _is_unfinished(self, name: TopicPartition) -> bool:
        """Whether the partition's task committed in the middle of results that are due."""
        return self._now.of(self._flow.task_of[name]).get(UNFINISHED) > 0

    def skew(self, source: SourceNode) -> Skew | None:
        """Return the largest gap in event time between the inputs of a sorted topic, or None.

        An input that is idle or has a backlog does not count as being behind.
        """
        flow, now, aged = self._flow, self._now, self._aged
        names = (name for name in self._inputs_before(source) if name not in self.wrong_clocks)
        times = {name: self._committed(name, now).time for name in names}
        live = [
            name
            for name in times
            if aged.ends
            and not self._is_quiet(name)
            and now.offsets.get(name, 0) >= aged.ends[name]
        ]
        if not live or source in flow.in_order:
            return None
        ahead, behind = max(times, key=times.__getitem__), min(live, key=times.__getitem__)
        return Skew(ahead, behind, times[ahead], times[behind])

    def is_drained(self) -> bool:
        """Whether the application will produce nothing more until new input arrives."""
        drained = [self._is_drained(name) for name in self._flow.task_of]
        drained += [not times.get(DUE, 0) for times in self._now.times.values()]
        return all(drained) and not self._keep_timestamps and self._ceiling == FOREVER

    def _is_drained(self, name: TopicPartition) -> bool:
        topic, _ = name
        source, done = self._flow.source_of[topic], self._committed(name, self._now)
        if self._out_of(name).activity is not _Activity.IDLE or done.sweeping:
            return False
        timed = source.writer and self._timing.sub_of[source].id in self._timing.timed
        return not timed or self._closes_idle or done.cap >= self._cap(name, self._now)

    def _cap(self, name: TopicPartition, reading: CommitSnapshot) -> int:
        """Return the highest time to which a task's other inputs may advance its watermark.

        `name` is the task's partition of a repartition topic that is not busy.
        """
        topic, _ = name
        timing, source = self._timing, self._flow.source_of[topic]
        _, watermark, held = self._into(name)
        others, times = timing.siblings(source), reading.of(self._flow.task_of[name])
        if timing.sorts(source) and all(source in timing.waits[other] for other in others):
            return held
        return min(held, max([watermark, *(times.source(timing.topic(o)).time for o in others)]))

    def _committed(self, name: TopicPartition, reading: CommitSnapshot) -> SourceTimes:
        topic, _ = name
        source = self._timing.topic(self._flow.source_of[topic])
        return reading.of(self._flow.task_of[name]).source(source)

    def _is_quiet(self, name: TopicPartition) -> bool:
        """Whether the partition was fully committed `source.idle.ms` ago, and has not grown."""
        return bool(self._aged.ends) and self._aged.offsets.get(name, 0) >= self._now.ends[name]

    def _is_stalled(self, name: TopicPartition) -> bool:
        """Whether the partition's offset has moved since the `aged` reading, but not its time."""
        now, aged = self._now, self._aged
        if not aged.ends or now.offsets.get(name, 0) <= aged.offsets.get(name, 0):
            return False
        return self._committed(name, now).time == self._committed(name, aged).time

    def _has_wrong_clock(self, name: TopicPartition) -> bool:
        now, old, far = self._now, self._old, self._far_ms
        if not (old.ends and self._aged.ends and self._committed(name, now).reported):
            return False
        if now.offsets.get(name, 0) < max(old.ends[name], old.offsets.get(name, 0) + 1):
            return False  # it has a backlog, or it is idle
        if (clock := self._clocks[name]) < 0:
            return True
        before = self._committed(name, old).latest
        if clock - before > 2 * (now.wall_ms - old.wall_ms):
            return False  # its producer is catching up
        topic, _ = name
        own = max(clock, before)
        others = [self._clocks[n] for n in self._flow.partitions[self._flow.source_of[topic]]]
        ahead = [other for other in others if other > own + far]
        alike = max(sum(abs(other - own) <= far for other in others), 1)
        # The partition's clock is wrong if more partitions are far ahead of it than agree with it.
        # In a tie, it is wrong if a partition that is far ahead has about reached the wall clock.
        return len(ahead) + (max(ahead, default=-1) >= now.wall_ms - far) > alike

    def _shared_time(self, source: SourceNode) -> int:
        """Return the watermark to which an idle partition of this source is lifted.

        It is the least time of the busy partitions of the source, and of the streams that the
        source is joined or merged with (its `peers`). It never exceeds the largest time that any
        partition of those sources had reached `source.idle.ms` ago.
        """
        if source not in self._shared:
            sources = [*self._flow.peers[source], *[source] * (source.writer is None)]
            names = [name for each in sources for name in self._flow.partitions[each]]
            latest = max((self._committed(n, self._aged).time for n in names), default=-1)
            busy = (n for n in names if not (self._is_quiet(n) or n in self.wrong_clocks))
            times = (self._committed(name, self._now).time for name in busy)
            self._shared[source] = min(latest, self._ceiling, *times)
        return self._shared[source]

    def _into(self, name: TopicPartition) -> _Flow:
        """Return the activity and watermark of the records that flow into a partition."""
        topic, _ = name
        source = self._flow.source_of[topic]
        if source.writer is not None:
            flow = self._written(source.writer)
        elif self._is_quiet(name):
            flow = _Flow(_Activity.IDLE)
        else:
            stalled = source in self._timing.tables and self._is_stalled(name)
            stalled |= name in self.wrong_clocks
            flow = _Flow(_Activity.STALLED if stalled else _Activity.BUSY)
        if flow.activity is _Activity.IDLE or self._follows_others(name, source):
            if self._committed(name, self._now).waiting:
                lifted = min(self._shared_time(source), flow.held)
                flow = flow._replace(watermark=max(flow.watermark, lifted))
            self._now.idle[name] = flow.watermark
        return flow

    def _follows_others(self, name: TopicPartition, source: SourceNode) -> bool:
        """Whether a partition with a wrong clock is lifted to the watermark of the others.

        A partition of a table is never lifted for this reason. Any other partition is lifted if its
        clock is ahead. If its clock is behind, it keeps its own time, unless other tasks wait for
        it or the clock has jumped back.
        """
        if name not in self.wrong_clocks or source in self._timing.tables:
            return False
        gone_back = self._committed(name, self._now).behind > self._far_ms
        return gone_back or self.wrong_clocks[name] < 0 or source in self._flow.awaited

    def _out_of(self, name: TopicPartition) -> _Flow:
        """Return a partition's activity and watermark as seen downstream of the task that reads it.

        The partition counts as busy until the task has committed all its records, its watermark,
        and the results that are due. From then on, the result is the same as that of `_into`.
        """
        flow, done = self._into(name), self._committed(name, self._now)
        ends = (self._aged if flow.activity is _Activity.STALLED else self._now).ends
        wanted = flow.watermark
        # With `window.idle.close.ms` the wall clock keeps moving the watermark, so the task's
        # commit would never catch up. Compare with the watermark of an earlier reading instead.
        if self._closes_idle:
            wanted = min(wanted, self._aged.idle.get(name, FOREVER))
        read = max(done.read, self._now.offsets.get(name, 0))
        follows = done.reported and self._flow.task_of[name].subtopology in self._flow.watched
        if self._is_unfinished(name):
            return _Flow(_Activity.BUSY)
        if read >= ends[name] and (done.time >= wanted or not follows):
            return flow
        return _Flow(_Activity.BUSY)

    def _written(self, sink: SinkNode) -> _Flow:
        """Return the flow into a repartition topic, combined from all the tasks that write it."""
        if sink in self._topics:
            return self._topics[sink]
        flow, topic, sub = self._flow, self._timing.topic(sink), self._timing.sub_of[sink].id
        tasks = [TaskId(sub, number) for number in range(flow.topics.layout.tasks[sub])]
        sent = max((self._now.of(task).sink(topic).sent for task in tasks), default=-1)
        earlier = [self._aged.of(task).sink(topic) for task in tasks]
        reached_before = max((max(each.sent, each.bound) for each in earlier), default=-1)
        activity, bound, held = _Activity.IDLE, FOREVER, FOREVER
        for task in tasks:
            times = self._now.of(task).sink(topic)
            inputs = [
                self._out_of((read, number))
                for read, number in flow.topics.inputs(task)
                if flow.source_of[read] in flow.feeders[sink]
            ]
            own = min((each.activity for each in inputs), default=_Activity.IDLE)
            own_held = min([times.held, *(each.held for each in inputs)])
            unheld = -1 if own is _Activity.BUSY else min(own_held, reached_before)
            bound = min(bound, max(times.bound, unheld))
            activity, held = min(activity, own), min(held, own_held)
        if activity is not _Activity.BUSY:
            bound = max(bound, held)
        bound = min(bound, self._ceiling)
        self._topics[sink] = _Flow(activity, min(bound, sent), bound)
        return self._topics[sink]
