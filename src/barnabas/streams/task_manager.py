"""Manages the tasks of one process: applies assignments, restores stores, and starts tasks.

`task.py` describes the states through which this module moves a task.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from barnabas import OffsetAndMetadata
from barnabas.client.consumer.coordinator import Coordinator
from barnabas.client.fetching.offsets import EARLIEST, list_offsets
from barnabas.streams.assignor import MemberTasks, TaskId
from barnabas.streams.deployment.deployer import Deployer
from barnabas.streams.deployment.positions import no_offset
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
from barnabas.streams.topics import topics_overriding_time_limit
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.watermarks import Dataflow
from barnabas.telemetry import get_logger
from barnabas.wire.partitions import TopicPartition

STALL_MS: Final = 30_000
"""A restore that stalls for this long looks up the end of its changelogs again."""
_log = get_logger("barnabas.streams")


class _StartOffsets(NamedTuple):
    """The offsets that a group of tasks needs in order to start restoring."""

    committed: dict[TopicPartition, OffsetAndMetadata]
    positions: dict[TopicPartition, int]
    bounds: dict[TopicPartition, range]
    recovered: set[TopicPartition]
    """The inputs whose offset in `committed` was corrected from the application's own copy.

    That copy is kept in the manifest topic (`deployment/manifest.py`). The group does not have
    these offsets yet, so the task's next commit must include them.
    """


class TaskManager:
    """Owns all tasks of a process, and makes their state transitions.

    The offsets of new tasks are looked up in the background, so that running tasks never wait for
    that.
    """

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
        """How watermarks flow between the tasks of the latest assignment (`watermarks.py`).

        None before the first assignment.
        """
        self.on_restore: Callable[[RestoreProgress], object] | None = None
        self.restored_records = 0
        self._closed: dict[TaskId, tuple[int, int]] = {}
        """The closed tasks that are still on disk.

        Each has the sum of its changelog offsets, and the time at which it was closed.
        """
        self._locating: tuple[list[Task], asyncio.Task[_StartOffsets]] | None = None
        self._moved_ms: dict[TaskId, int] = {}
        self._recovered: dict[TaskId, set[TopicPartition]] = {}

    def in_state(self, state: TaskState) -> list[Task]:
        """Return the active tasks that are in `state`."""
        return [task for task in self.tasks.values() if task.active and task.state is state]

    def assigned(self, *, active: bool) -> list[Task]:
        """Return the assigned tasks that are active, or those that are standbys."""
        tasks = self.tasks.values()
        return [t for t in tasks if t.active == active and t.state is not TaskState.SUSPENDED]

    def offsets(self) -> dict[TaskId, int]:
        """Return the sum of changelog offsets of each task that has local state, open or closed."""
        closed = {task: offset for task, (offset, _) in self._closed.items()}
        return closed | {task.id: task.offset_sum for task in self.tasks.values()}

    def caught_up(self) -> set[TaskId]:
        """Return the running tasks, and the restoring ones within `acceptable.recovery.lag`."""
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
        if self.dataflow and self.dataflow.topics == topics:
            return self.dataflow
        sorts = self._context.settings.streams.max_task_idle_ms >= 0
        return Dataflow(self._context.plan, topics, sorts=sorts)

    def _keeps(self, task: Task, topics: Topics, wanted: MemberTasks) -> bool:
        """Whether the task can continue unchanged under a new assignment."""
        return (
            task.id in (wanted.active if task.active else wanted.standby)
            and task.inputs == topics.inputs(task.id)
            and task.runs_as_in(self._dataflow_of(topics))
            and all(topics.ids[topic] == known for topic, known in task.topic_ids.items())
        )

    def stops_running_tasks(self, topics: Topics, wanted: MemberTasks) -> bool:
        """Whether the assignment stops a running task. If so, commit before calling `assign`."""
        return not all(self._keeps(t, topics, wanted) for t in self.in_state(TaskState.RUNNING))

    async def assign(self, topics: Topics, wanted: MemberTasks) -> None:
        """Apply an assignment: close the tasks that it omits, and create the new ones.

        A task whose role and topics are unchanged is not interrupted.
        """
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
        """Discard the uncommitted work of all tasks.

        The tasks then restart from their last commit. With `lost`, they wait for the next
        assignment instead.
        """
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
        """Delete the files of tasks that have been unassigned for `state.cleanup.delay.ms`."""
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

    def _lookup_ended(self, lookup: asyncio.Task[_StartOffsets]) -> None:
        if not lookup.cancelled():
            lookup.exception()  # mark the exception as retrieved, in case nobody awaits it
        self._wake()

    async def _locate(self, tasks: Sequence[Task]) -> _StartOffsets:
        """Look up the tasks' committed offsets, and then the bounds of their changelogs.

        The order matters. The broker withholds the offsets while a transaction that includes them
        is open. So changelog ends that are read afterwards cover all the state that was committed
        with those offsets.
        """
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
        if self._context.settings.implies_time_limit:
            external = {topic for topic, _ in inputs} - self._context.plan.internal_topics.keys()
            overriding = await topics_overriding_time_limit(self._deployer.access.admin, external)
            self._context.own_time_limit.difference_update(external)
            self._context.own_time_limit.update(overriding)
        return _StartOffsets(committed, positions, bounds, recovered)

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

    def _start(self, task: Task, found: _StartOffsets) -> None:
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
        """Refuse to restore a store if the broker's retention may have deleted state that it needs.

        A deployment turns retention off for changelogs, but records may have been deleted before
        that.
        """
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
        """Apply some changelog records, and start the tasks that are ready.

        Standby tasks pause while an active task restores. Returns whether there was any progress.
        """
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
        """Move each input whose position is out of range to an offset that the log has."""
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
        """Return the offset at which to resume an input after retention has deleted its position.

        The task has read none of the remaining records, so it reads them all, even with
        `auto.offset.reset=latest`.
        """
        (topic, number), application = name, self._context.plan.application_id
        source = next(each for each in task.subtopology.sources if each.matches(topic))
        if (
            source.offset_reset or self._context.settings.main.consumer.auto_offset_reset
        ) == "none":
            raise StreamsError(no_offset(application, f"no valid offset for {topic}-{number}"))
        log = (await log_bounds(self._cluster, [name]))[name]
        return max(log.start, min(position, log.stop))
