"""Polls the application's committed offsets, and the end offsets of its inputs.

Each poll gives a *reading* (`CommitSnapshot`). The readings serve three purposes:

- `watermarks.py` computes from them the watermarks that running tasks get from other tasks. A
  *watermark* is the event time up to which an input counts as complete.
- Standby tasks learn from the committed times which of their windows may expire.
- With `stop.when.drained`, they show when all input has been processed.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from barnabas import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.streams.task import Observation, Task, TaskContext, TaskState
from barnabas.streams.task_manager import TaskManager
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.windows import time_text
from barnabas.streams.watermarks import CommitSnapshot, Dataflow, Offsets, Readings, WatermarkSurvey
from barnabas.telemetry import get_logger
from barnabas.wire.partitions import TopicPartition

POLL_MS: Final = 250
_STANDBY_POLL_MS: Final = 10_000
_TREND_MS: Final = 5_000
"""The minimum age of `Readings.old`, the reading that shows how fast times advance."""
_SKEW_MS: Final = 10_000
"""A warning is logged when inputs are this far apart in event time, and stay so for this long."""
_REPEAT_MS: Final = 600_000
_log = get_logger("barnabas.streams")


class _TimedReading(NamedTuple):
    time_ms: int
    reading: CommitSnapshot


class _Warning(NamedTuple):
    text: str
    after_ms: int = _SKEW_MS


def _delays(flow: Dataflow, survey: WatermarkSurvey) -> Iterator[tuple[object, _Warning]]:
    """Yield a warning for each input that delays results, or that results no longer wait for.

    Each warning is paired with a key that identifies its cause from one poll to the next.
    """
    timing = flow.timing
    for source in (s for s in timing.sources if s.writer and timing.sub_of[s].id in timing.timed):
        skew = survey.skew(source) if timing.sorts(source) else None
        if skew is not None and skew.ahead_ms - skew.behind_ms > _SKEW_MS:
            yield (
                "skew",
                _Warning(
                    f"Records of {_text(skew.ahead)} wait behind a repartition: that partition has "
                    f"reached {time_text(skew.ahead_ms)}, but {_text(skew.behind)} only "
                    f"{time_text(skew.behind_ms)}. A producer's timestamps may be wrong. To process "
                    "records as they arrive, set max.task.idle.ms=-1."
                ),
            )
        if (stuck := survey.stuck(source)) is not None:
            yield (
                "stuck",
                _Warning(
                    f"Results behind {timing.topic(source)} wait for {_text(stuck)}, whose records are "
                    "not being processed. Its instance may be down, paused or restoring."
                ),
            )
    for (topic, number), time in survey.wrong_clocks.items():
        if time >= 0 and flow.source_of[topic] in flow.awaited:
            yield (
                (topic, number),
                _Warning(
                    f"The time of {topic}-{number} stays far behind the other partitions, at "
                    f"{time_text(time)}. Results no longer wait for it, so its records may be late. "
                    "Check its producer's clock. To wait for it, raise timestamp.skew.max.ms.",
                    after_ms=0,
                ),
            )


def _text(name: TopicPartition) -> str:
    return "{}-{}".format(*name)


class OffsetMonitor:
    """Takes the readings for one process, and passes the results to its tasks.

    `poll` sends no request unless a task of this process needs the result, or `stop.when.drained`
    is set.
    """

    def __init__(
        self, context: TaskContext, cluster: Cluster, admin: Admin, tasks: TaskManager
    ) -> None:
        self._context = context
        self._config = context.settings.streams
        self._closes_idle = context.settings.task.window_idle_close_ms is not None
        self._clock = context.clock
        self._cluster = cluster
        self._admin = admin
        self._tasks = tasks
        self._flow: Dataflow | None = None
        self._history: deque[_TimedReading] = deque()
        """The recent readings, oldest first, each with the time just after its commits were read.
        """
        self._standby_ms = self._clock.monotonic_ms()
        self._due_ms: dict[object, int] = {}
        """For each cause of delay that persists, the time of its next warning."""
        self.drained = False
        """With `stop.when.drained`: whether the instances together have committed all input."""

    async def poll(self) -> None:
        """Take one reading if any task needs it. Raises the client's errors."""
        flow = self._tasks.dataflow
        if flow is None:
            return
        if flow is not self._flow:
            self._flow = flow
            self._history.clear()
            self._announce(flow)
        waiting = self._tasks.in_state(TaskState.RUNNING)
        if not (self._closes_idle or self._config.stop_when_drained):
            waiting = [task for task in waiting if task.id.subtopology in flow.watched]
        wanted = bool(waiting) or self._config.stop_when_drained
        standbys = self._tasks.assigned(active=False)
        now = self._clock.monotonic_ms()
        if not wanted and not (standbys and now - self._standby_ms >= _STANDBY_POLL_MS):
            return
        self._standby_ms = now
        commits = await self._commits(flow)
        for task in standbys:
            if not task.active:
                task.times = commits.times.get(task.id, task.times)
        if wanted:
            await self._report(flow, commits, waiting)

    async def _commits(self, flow: Dataflow) -> CommitSnapshot:
        group = self._context.plan.application_id
        listed = (await self._admin.list_consumer_group_offsets([group]))[group]
        found = {name: at for name, at in listed.items() if at is not None}
        times = {
            task: TaskTimes.latest(
                found[n].metadata for n in flow.topics.inputs(task) if n in found
            )
            for task in flow.topics.tasks()
        }
        return CommitSnapshot({name: at.offset for name, at in found.items()}, times)

    async def _report(self, flow: Dataflow, commits: CommitSnapshot, waiting: list[Task]) -> None:
        """Complete a reading with the end offsets, and compute the watermarks from it.

        The tasks in `waiting` get their watermarks, and inputs that delay results get a warning.
        """
        now, wall_ms, history = self._clock.monotonic_ms(), self._clock.wall_ms(), self._history
        reading = replace(commits, ends=await self._ends(flow), wall_ms=wall_ms)
        history.append(_TimedReading(now, reading))
        ages = self._config.source_idle_ms, _TREND_MS
        while len(history) > 1 and history[1].time_ms <= now - max(ages):
            history.popleft()
        aged, old = (
            next(
                (each.reading for each in reversed(history) if each.time_ms <= now - age),
                CommitSnapshot(),
            )
            for age in ages
        )
        if await self._has_grown(flow, reading.ends) or flow is not self._tasks.dataflow:
            return
        survey = WatermarkSurvey(flow, Readings(reading, aged, old), self._context.settings)
        for task in waiting:
            for name in task.inputs if task.state is TaskState.RUNNING else ():
                task.observe(name, Observation(reading.ends[name], wall_ms, survey.progress(name)))
        found = dict(_delays(flow, survey))
        self._due_ms = {each: self._due_ms.get(each, now + found[each].after_ms) for each in found}
        for each in found:
            if now >= self._due_ms[each]:
                self._due_ms[each] = now + _REPEAT_MS
                _log.warning("%s", found[each].text)
        self.drained = self._config.stop_when_drained and bool(aged.wall_ms) and survey.is_drained()

    def _announce(self, flow: Dataflow) -> None:
        timing = flow.timing
        if topics := [
            timing.topic(s) for s in timing.sources if timing.sorts(s) and s not in flow.in_order
        ]:
            _log.info(
                "Records of %s are put in order of time. They wait for every input partition, and "
                "for a quiet one up to source.idle.ms (%d).",
                *(", ".join(topics), self._config.source_idle_ms),
            )

    async def _ends(self, flow: Dataflow) -> Offsets:
        found = dict(await list_offsets(self._cluster, dict.fromkeys(flow.task_of, LATEST)))
        tables = [s for s in flow.timing.sources if s in flow.timing.tables and s.writer is None]
        if tables and self._context.settings.main.consumer.fetching().read_committed:
            # For tables, use the last stable offset. Otherwise another program's open transaction
            # in a table would stop the stream that looks it up.
            wanted = {name: LATEST for source in tables for name in flow.partitions[source]}
            found |= await list_offsets(self._cluster, wanted, read_committed=True)
        return {name: at.offset for name, at in found.items()}

    async def _has_grown(self, flow: Dataflow, ends: Mapping[TopicPartition, int]) -> bool:
        """Whether an input has new partitions that no task reads yet.

        The caller then passes on no watermarks, until those partitions have tasks.
        """
        names = sorted({topic for topic, _ in ends if flow.source_of[topic].writer is None})
        if not names:
            return False
        known = flow.topics.layout.partitions
        found = (await self._cluster.refresh(names)).topics
        return any(len(each.partitions) > known[each.name] for each in found if each.name)
