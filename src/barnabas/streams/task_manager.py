"""The tasks of one process: takes assignments, restores, and moves tasks through their states."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from barnabas import OffsetAndMetadata
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.fetching.offsets import EARLIEST, list_offsets
from barnabas.streams.assignor import MemberTasks, TaskId
from barnabas.streams.deployment.deployer import Deployer
from barnabas.streams.deployment.survey import no_offset
from barnabas.streams.deployment.verdict import reset_advice
from barnabas.streams.errors import RollbackNeeded
from barnabas.streams.global_state import GlobalState
from barnabas.streams.protocol import Topics
from barnabas.streams.restore import (
    Changelog,
    RestoreProgress,
    find_rollbacks,
    log_bounds,
    tombstone_retention_ms,
)
from barnabas.streams.task import Task, TaskContext, TaskState
from barnabas.streams.topics import with_own_time_limit
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.watermarks import Dataflow
from barnabas.wire.partitions import TopicPartition

STALL_MS: Final = 30_000
"""A restore that stalls for this long looks up the end of its changelogs again."""
_log = logging.getLogger("barnabas.streams")


class _Located(NamedTuple):
    committed: dict[TopicPartition, OffsetAndMetadata]
    positions: dict[TopicPartition, int]
    bounds: dict[TopicPartition, range]
    recovered: set[TopicPartition]
    """The inputs whose `committed` comes from the manifest. The group has yet to get it."""


class TaskManager:
    """Offsets are looked up in the background, so that running tasks never wait for new ones."""

    def __init__(
        self,
        context: TaskContext,
        deployer: Deployer,
        coordinator: Coordinator,
        global_state: GlobalState,
        wake: Callable[[], None],
    ) -> None:
        self._context = context
        self._clock = context.clock
        self._deployer = deployer
        self._cluster = deployer.access.cluster
        self._coordinator = coordinator
        self._global = global_state
        self._wake = wake
        self.tasks: dict[TaskId, Task] = {}
        self.dataflow: Dataflow | None = None
        """Of the last assignment."""
        self.on_restore: Callable[[RestoreProgress], object] | None = None
        self.restored_records = 0
        self._closed: dict[TaskId, tuple[int, int]] = {}
        """Tasks that are only on disk: their offset sums, and when they were closed."""
        self._locating: tuple[list[Task], asyncio.Task[_Located]] | None = None
        self._moved_ms: dict[TaskId, int] = {}
        self._recovered: dict[TaskId, set[TopicPartition]] = {}

    def in_state(self, state: TaskState) -> list[Task]:
        """The active tasks in a state."""
        return [task for task in self.tasks.values() if task.active and task.state is state]

    def assigned(self, *, active: bool) -> list[Task]:
        """The active or the standby tasks."""
        tasks = self.tasks.values()
        return [t for t in tasks if t.active == active and t.state is not TaskState.SUSPENDED]

    def offsets(self) -> dict[TaskId, int]:
        """How much state there is of each task."""
        closed = {task: offset for task, (offset, _) in self._closed.items()}
        return closed | {task.id: task.offset_sum for task in self.tasks.values()}

    def caught_up(self) -> set[TaskId]:
        """Running tasks, and those within the acceptable lag of their changelogs."""
        acceptable = self._context.settings.streams.acceptable_recovery_lag
        found = set()
        for task in self.tasks.values():
            if task.state is TaskState.RUNNING:
                found.add(task.id)
            elif task.state is TaskState.RESTORING:
                lags = [log.lag() for log in task.changelogs]
                if None not in lags and sum(lag or 0 for lag in lags) <= acceptable:
                    found.add(task.id)
        return found

    # -- assignments --

    async def open_existing(self) -> None:
        """Open the tasks that are on disk, to learn their offsets."""
        context = self._context
        for sub in context.plan.subtopologies.values():
            for store in sorted(sub.stores.keys() - sub.changelogs.keys()):
                context.directory.move_store(store, sub.id)
        for task_id in context.directory.tasks():
            if task_id.subtopology in context.plan.subtopologies:
                self.tasks[task_id] = Task(task_id, context)
            else:
                self._closed[task_id] = 0, self._clock.monotonic_ms()
            await self._clock.sleep(0)

    def _dataflow_of(self, topics: Topics) -> Dataflow:
        sorts = topics.may_sort and self._context.settings.streams.max_task_idle_ms >= 0
        if self.dataflow and (self.dataflow.topics, self.dataflow.sorts) == (topics, sorts):
            return self.dataflow
        return Dataflow(self._context.plan, topics, sorts=sorts)

    def _keeps(self, task: Task, topics: Topics, wanted: MemberTasks) -> bool:
        return (
            task.id in (wanted.active if task.active else wanted.standby)
            and task.inputs == topics.inputs(task.id)
            and task.runs_as_in(self._dataflow_of(topics))
            and all(topics.ids[topic] == known for topic, known in task.topic_ids.items())
        )

    def stops_running_tasks(self, topics: Topics, wanted: MemberTasks) -> bool:
        """Whether `assign` needs a commit before it."""
        return not all(self._keeps(t, topics, wanted) for t in self.in_state(TaskState.RUNNING))

    async def assign(self, topics: Topics, wanted: MemberTasks) -> None:
        """Make the tasks those of an assignment. What stays as it is goes on undisturbed."""
        self._cancel_lookup()
        self.dataflow = self._dataflow_of(topics)
        all_wanted = wanted.active | wanted.standby
        for task in list(self.tasks.values()):
            if task.id not in all_wanted:
                self._close(task)
            elif not self._keeps(task, topics, wanted):
                task.suspend()
        for task_id in sorted(all_wanted):
            if task_id not in self.tasks:
                self.tasks[task_id] = Task(task_id, self._context)
                self._closed.pop(task_id, None)
                await self._clock.sleep(0)
            task = self.tasks[task_id]
            if task.state is TaskState.SUSPENDED:
                task.active = task_id in wanted.active
                task.inputs = topics.inputs(task_id)
                task.topic_ids = {log.topic: topics.ids[log.topic] for log in task.changelogs}
                task.state = TaskState.CREATED
        self._share_cache()

    def _close(self, task: Task) -> None:
        del self.tasks[task.id]
        task.close()
        persistent = map(self._context.directory.is_persistent, task.subtopology.stores.values())
        kept = list(persistent)
        if any(kept):
            self._closed[task.id] = task.offset_sum if all(kept) else 0, self._clock.monotonic_ms()

    def roll_back(self, *, lost: bool) -> None:
        """Take all tasks back to their last commit. `lost` ones wait for the next assignment."""
        self._cancel_lookup()
        for task in self.tasks.values():
            if task.state is not TaskState.SUSPENDED:
                task.suspend()
                task.state = TaskState.SUSPENDED if lost else TaskState.CREATED

    def close(self) -> None:
        """Close all tasks, without a commit."""
        self._cancel_lookup()
        for task in list(self.tasks.values()):
            self._close(task)

    def remove_old_state(self) -> None:
        """Delete the tasks that have been elsewhere for `state.cleanup.delay.ms`."""
        oldest = self._clock.monotonic_ms() - self._context.settings.streams.state_cleanup_delay_ms
        for task_id in [task for task, (_, closed) in self._closed.items() if closed <= oldest]:
            del self._closed[task_id]
            try:
                self._context.directory.remove_task(task_id)
            except OSError as error:
                _log.warning("Cannot delete the old state of task %s: %s", task_id, error)

    def _share_cache(self) -> None:
        stateful = [task for task in self.assigned(active=True) if task.stores]
        total = self._context.settings.task.statestore_cache_max_bytes
        for task in stateful:
            if task.executor is not None and total:
                task.executor.cache_max_bytes = max(total // len(stateful), 1)

    # -- from created to running --

    def _cancel_lookup(self) -> None:
        if self._locating is not None:
            _, lookup = self._locating
            lookup.cancel()
            self._locating = None

    def _lookup_ended(self, lookup: asyncio.Task[_Located]) -> None:
        if not lookup.cancelled():
            lookup.exception()  # retrieve it, in case its tasks were revoked meanwhile
        self._wake()

    async def _locate(self, tasks: Sequence[Task]) -> _Located:
        """The offsets first: the broker holds them back while a transaction with offsets is open.
        So the changelog ends, read after them, include all that was committed with them."""
        inputs = [name for task in tasks if task.active for name in task.inputs]
        in_group = await self._coordinator.fetch(inputs, ("", -1)) if inputs else {}
        committed = await self._deployer.resume(inputs, in_group)
        new = await list_offsets(self._cluster, {n: EARLIEST for n in inputs if n not in committed})
        positions = {n: max(at.offset, self._deployer.manifest.start(*n)) for n, at in new.items()}
        positions |= {name: at.offset for name, at in committed.items()}
        recovered = {name for name, at in committed.items() if at != in_group.get(name)}
        logs = [(log.topic, task.id.partition) for task in tasks for log in task.changelogs]
        bounds = await log_bounds(self._cluster, logs)
        await find_rollbacks(self._cluster, [log for t in tasks for log in t.changelogs])
        external = {topic for topic, _ in inputs} - self._context.plan.internal_topics.keys()
        overriding = await with_own_time_limit(self._deployer.access.admin, external)
        self._context.own_time_limit.difference_update(external)
        self._context.own_time_limit.update(overriding)
        return _Located(committed, positions, bounds, recovered)

    def _start_created(self) -> None:
        tasks, lookup = self._locating or ((), None)
        if lookup is not None and lookup.done():
            self._locating = None
            found = lookup.result()
            for task in tasks:
                self._start(task, found)
        created = [task for task in self.tasks.values() if task.state is TaskState.CREATED]
        if created and self._locating is None:
            lookup = asyncio.ensure_future(self._locate(created))
            lookup.add_done_callback(self._lookup_ended)
            self._locating = created, lookup

    def _start(self, task: Task, found: _Located) -> None:
        inputs = task.inputs if task.active else []
        task.committed = {n: found.committed[n] for n in inputs if n in found.committed}
        task.positions = {name: found.positions[name] for name in inputs}
        task.times = TaskTimes.latest(at.metadata for at in task.committed.values())
        partition, now = task.id.partition, self._clock.wall_ms()
        for log in task.changelogs:
            own = task.subtopology.changelogs[log.name].configs
            configs = {**own, **self._context.settings.topic_configs}
            bounds = {partition: found.bounds[log.topic, partition]}
            log.start(task.topic_ids[log.topic], bounds, now, tombstone_retention_ms(configs))
            if bounds[partition].start and not log.store.checkpoint.offsets:
                self._check_expiry(task, log)
        self._recovered[task.id] = found.recovered.intersection(inputs)
        task.check_stores()
        task.state = TaskState.RESTORING
        self._moved_ms[task.id] = self._clock.monotonic_ms()

    def _check_expiry(self, task: Task, log: Changelog) -> None:
        """Refuse a changelog from which the broker deleted state before its configs were corrected."""
        plan, record = self._context.plan, self._deployer.manifest.topics.get(log.topic)
        store = plan.stored_name(log.name)
        oldest = max(task.times.horizon(store) - task.subtopology.stores[log.name].retention_ms, 0)
        allowed = not task.active or self._context.settings.streams.allows_change(store)
        if record is not None and oldest < record.expired_before_ms and not allowed:
            raise StreamsError(
                f"Store {store!r} cannot be restored: retention has deleted records of {log.topic} "
                f"that it may need. {reset_advice(plan.application_id)} To go on with what is "
                f"left, set allow.changed.stores={store}."
            )

    async def restore(self) -> bool:
        """Apply some changelog records, and run the tasks that are ready. Returns whether any
        progress was made. Standby tasks pause while an active one restores."""
        self._start_created()
        self._context.changelogs.poll()
        restoring = self.in_state(TaskState.RESTORING)
        busy = False
        for task in restoring or self.assigned(active=False):
            if task.state is TaskState.RESTORING and self._restore(task):
                busy = True
                await self._clock.sleep(0)
        return busy

    def _restore(self, task: Task) -> bool:
        moved = False
        for log in task.changelogs:
            before = sum(each.records for each in log.progress())
            if log.step(self._clock.wall_ms()):
                moved = True
                (progress,) = log.progress()
                self.restored_records += progress.records - before
                if task.active and self.on_restore is not None:
                    self.on_restore(progress)
        now = self._clock.monotonic_ms()
        restored = all(log.restored for log in task.changelogs)
        if moved or restored or not task.active:
            self._moved_ms[task.id] = now
        stalled = now - self._moved_ms[task.id] > STALL_MS
        if stalled:
            _log.warning(
                "The restore of task %s waits for a broker, or for an open transaction in its "
                "changelog to end.",
                task.id,
            )
        if stalled or any(log.diverged for log in task.changelogs):
            task.suspend()
            task.state = TaskState.CREATED
            return True
        if task.active and restored and self._global.loaded:
            if records := sum(p.records for log in task.changelogs for p in log.progress()):
                _log.info("Task %s has restored %d records.", task.id, records)
            assert self.dataflow is not None
            task.run(self._global.executor, self.dataflow)
            for name in self._recovered.pop(task.id):
                del task.committed[name]
            self._share_cache()
            return True
        return moved

    async def reset_lost_inputs(self) -> None:
        """Move on from positions that the log no longer has."""
        reader = self._context.inputs
        for task in self.in_state(TaskState.RUNNING):
            for name in task.inputs:
                lost, (topic, _) = reader.out_of_range(name), name
                if lost is None or (task.executor and task.executor.buffered(topic)):
                    continue
                if lost.recreated:
                    raise RollbackNeeded(f"topic {topic!r} was replaced")
                offset = (
                    lost.cut_to
                    if lost.cut_to >= 0
                    else await self._beginning(task, name, lost.position)
                )
                _log.warning(
                    "%s-%d no longer has offset %d; task %s goes on at offset %d.",
                    *(*name, lost.position, task.id, offset),
                )
                reader.seek(name, offset)

    async def _beginning(self, task: Task, name: TopicPartition, position: int) -> int:
        """Retention has overtaken the task. All that is left is unread, also under `latest`."""
        (topic, number), application = name, self._context.plan.application_id
        source = next(each for each in task.subtopology.sources if each.matches(topic))
        if (
            source.offset_reset or self._context.settings.main.consumer.auto_offset_reset
        ) == "none":
            raise StreamsError(no_offset(application, f"no valid offset for {topic}-{number}"))
        log = (await log_bounds(self._cluster, [name]))[name]
        return max(log.start, min(position, log.stop))
