"""One task on this process: its stores and, while it runs, its executor and input positions.

A task processes one partition of each source of a sub-topology. An *active* task produces the
results. A *standby* task only keeps its stores up to date from the changelogs. `TaskManager` moves
a task through these states (`Task.state`):

  From       Event                                                             To
  ---------  ----------------------------------------------------------------  ---------
  (new)      The stores are opened, at the start or for an assignment          SUSPENDED
  SUSPENDED  An assignment includes the task                                   CREATED
  CREATED    Its committed offsets and its changelogs' ends are known          RESTORING
  RESTORING  It is active, and its stores and the global stores are restored   RUNNING
  RESTORING  The restore stalls, or a changelog has lost the store's offset    CREATED
  assigned   A rollback, or an assignment changes its role or its topics       CREATED
  assigned   The process is evicted from the group                             SUSPENDED
  any        An assignment leaves the task out, or the worker closes           (closed)

"Assigned" means any state but SUSPENDED. A standby task stays in RESTORING. Every step backwards
calls `suspend`, so a task always resumes in the same way: from its committed offsets, after its
stores have caught up with their changelogs.

While the task runs, `turns.py` calls `process` whenever it has work. Each call handles one *slice*:
as many records and results as take about `SLICE_MS`. A commit calls `prepare_commit`, then
`send_changelogs`, and finally `commit_stores`. `worker.py` has the whole protocol.

Invariants:

- Only a running task has an `executor`. Each run creates a new one, so no cache or timer survives a
  rollback.
- Writes to a store stay in memory until `commit_stores`. The disk therefore holds only committed
  state, and `suspend` can discard the rest.
- `positions` never passes a record that is not processed, even if it has been fetched or waits in a
  *sorter*, which puts the records of a repartition topic in order of time. A restart from the
  committed offsets therefore skips nothing.
- A *watermark* is the event time up to which an input counts as complete. A watermark from other
  tasks takes effect only when the task has reached the offset from which it is valid
  (`Observation`). Applying it sooner would make the records before that offset late.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from functools import partial
from typing import Final, NamedTuple

from barnabas import OffsetAndMetadata
from barnabas.client.timeout import within
from barnabas.ports import Clock
from barnabas.streams.assignor import TaskId
from barnabas.streams.collector import RecordCollector
from barnabas.streams.config import Settings
from barnabas.streams.errors import StorageError
from barnabas.streams.partitioning import Placement
from barnabas.streams.reader import PartitionReader
from barnabas.streams.restore import Changelog
from barnabas.streams.state.directory import StateDirectory
from barnabas.streams.state.scratch import ScratchFiles
from barnabas.streams.state.store import Checkpoint, LocalStore
from barnabas.streams.topology.batches import InputBatch, OutputBatch
from barnabas.streams.topology.config import KeysAsRead, TaskConfig
from barnabas.streams.topology.engine.executor import GlobalExecutor, TaskExecutor
from barnabas.streams.topology.engine.inputs import UpstreamProgress
from barnabas.streams.topology.engine.merge import Ordering
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.engine.slices import ASYNC_SLICE_MS, SLICE_MS, Pace
from barnabas.streams.topology.engine.sorter import Sorter
from barnabas.streams.topology.engine.surroundings import Surroundings
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.watermarks import Dataflow
from barnabas.wire.partitions import TopicPartition

MAX_RECORDS: Final = 8_192
CHECKPOINT_MAX_AGE_MS: Final = 3_600_000
MAX_OBSERVATIONS: Final = 256
MIN_SORTER_BYTES: Final = 256 << 10
COUNTERS: Final = ("processed", "dropped", "late", "punctuations", "dead_letters")


class Observation(NamedTuple):
    """A watermark for an input partition, which is valid for the records from offset `end` on.

    `end` was the partition's end offset at the wall-clock time `wall_ms`.
    """

    end: int
    wall_ms: int
    progress: UpstreamProgress


class Wake(IntEnum):
    """What may give a running task work. `turns.py` explains the values."""

    INPUT = 0
    TICK = 1
    RESPONSE = 2
    NOW = 3


class TaskState(Enum):
    """A stage of a task's life cycle. The module's docstring has the transitions."""

    SUSPENDED = "suspended"
    """The task is not assigned here. Its stores stay open in case the next assignment includes it.
    """
    CREATED = "created"
    """The task is assigned, and its offsets are being looked up."""
    RESTORING = "restoring"
    """The task is applying its changelogs to its stores. A standby task stays in this state."""
    RUNNING = "running"


@dataclass(frozen=True, slots=True)
class TaskContext:
    """The settings and services that all tasks of a process share."""

    plan: TopologyPlan
    settings: Settings
    clock: Clock
    directory: StateDirectory
    inputs: PartitionReader
    changelogs: PartitionReader
    collector: RecordCollector
    placement: Placement
    surroundings: Surroundings | None
    own_time_limit: set[str] = field(default_factory=set)
    """The input topics that override the brokers' `message.timestamp.after.max.ms`."""
    round_ms: dict[int, int] = field(default_factory=dict)
    """By sub-topology, how long a round of calls took in the last flush of a cache."""

    def trusts_brokers(self, topic: str) -> bool:
        """Whether a time that this topic has accepted is within the limit that a handler implies."""
        return self.settings.implies_time_limit and topic not in self.own_time_limit


class Task:
    """One task's stores and processing state.

    It is not reentrant. The worker calls one method at a time.
    """

    def __init__(self, task_id: TaskId, context: TaskContext) -> None:
        self.id = task_id
        self.subtopology = context.plan.subtopologies[task_id.subtopology]
        self.state = TaskState.SUSPENDED
        self.active = False
        self.inputs: list[TopicPartition] = []
        self.topic_ids: dict[str, str] = {}
        self.committed: dict[TopicPartition, OffsetAndMetadata] = {}
        self.positions: dict[TopicPartition, int] = {}
        """The offset of the first record of each input that is not processed."""
        self.times = TaskTimes()
        """The event times in the task's last known commit.

        A restore does not expire the windows that were still open at that commit.
        """
        self.executor: TaskExecutor | None = None
        self.stores: dict[str, LocalStore] = {}
        self.changelogs: list[Changelog] = []
        self._context = context
        self._clock = context.clock
        self._counted: Counter[str] = Counter()
        self._seen: Mapping[str, int] = {}
        self._idle_since: dict[str, int] = {}
        self._limit = 1
        whole_ms, waiting_ms = context.settings.flush_times()
        self.pace = Pace(self._clock.monotonic_ms, whole_ms=whole_ms, waiting_ms=waiting_ms)
        self.wakes_on = Wake.INPUT
        self._has_output = False
        self._unlogged: list[OutputBatch] = []
        self._observations: dict[TopicPartition, deque[Observation]] = {}
        """For each input, the watermarks whose offsets the task has not reached yet, oldest first.
        """
        self._sorters: dict[str, Sorter] = {}
        self._scratch = f"{context.directory.path}/{task_id}/.waiting"
        self._held = False
        try:
            for name, spec in self.subtopology.stores.items():
                log = self.subtopology.changelogs.get(name)
                store = context.directory.open_store(str(task_id), spec, logged=log is not None)
                self.stores[name] = store
                if log is not None:
                    apply = partial(self._restore, name)
                    changelog = Changelog(name, store, log.name, context.changelogs, apply)
                    self.changelogs.append(changelog)
        except BaseException:
            self.close()
            raise

    def _restore(self, name: str, batch: InputBatch) -> None:
        horizon = self.times.horizon(self._context.plan.stored_name(name))
        self.subtopology.stores[name].restore(self.stores[name], batch, horizon)

    @property
    def offset_sum(self) -> int:
        """The sum of the changelog offsets that the stores have reached."""
        return sum(sum(log.store.checkpoint.offsets.values()) for log in self.changelogs)

    @property
    def uncommitted_bytes(self) -> int:
        """The memory used by the stores' writes since the last commit."""
        return sum(store.uncommitted_bytes for store in self.stores.values())

    def counters(self) -> dict[str, int]:
        """Return the task's counters, summed over its current and all its earlier executors."""
        metrics = None if self.executor is None else self.executor.metrics
        return {name: self._counted[name] + getattr(metrics, name, 0) for name in COUNTERS}

    # -- life cycle --

    def run(self, global_stores: GlobalExecutor | None, dataflow: Dataflow) -> None:
        """Enter RUNNING: create the executor, and start to fetch the inputs.

        The stores must be restored, and `positions` must be set.
        """
        context = self._context
        for changelog in self.changelogs:
            changelog.stop()
        for name, offset in self.positions.items():
            context.inputs.seek(name, offset)
        self._seen, self._idle_since, self.wakes_on = {}, {}, Wake.NOW
        self._dataflow = dataflow
        self._open_sorters()
        partitions = dataflow.topics.layout.partitions
        absent = {topic for topic, count in partitions.items() if count <= self.id.partition}
        self.executor = TaskExecutor(
            context.plan,
            *self.id,
            self.stores,
            self._config(partitions),
            self._clock.wall_ms(),
            global_stores=global_stores,
            metadata={topic: at.metadata for (topic, _), at in self.committed.items()},
            ordering=Ordering(dataflow.timing, dataflow.in_order, self._sorters, absent),
            surroundings=context.surroundings,
            trusts_brokers=context.trusts_brokers,
            pace=self.pace,
        )
        self.state = TaskState.RUNNING

    def _config(self, partitions: Mapping[str, int]) -> TaskConfig:
        """Return the executor's config, choosing whether keys are serialized as release 0.1.0 did.

        That release gave some JSON keys different bytes (`KeysAsRead` in `topology/config.py`). The
        committed metadata normally records the choice. If it does not, the old bytes are kept if
        new bytes could send a key to another partition of a repartition topic. Otherwise the stores
        rewrite their old keys.
        """
        config, as_read = self._context.settings.task, self.times.keys_as_read
        if as_read is None:
            as_read = any(partitions[name] > 1 for name in self._context.plan.repartition_topics)
        return KeysAsRead.of(config) if as_read else config

    def _open_sorters(self) -> None:
        """Create a `Sorter` for each input that has to be processed in order of time.

        An input that the previous deployment sorted may need a sorter even if this deployment does
        not sort it. Some records after its committed offset are already processed, and the sorter
        skips those records.
        """
        flow, context = self._dataflow, self._context
        count = sum(len(names) for s, names in flow.partitions.items() if flow.timing.sorts(s))
        share = context.settings.streams.statestore_uncommitted_max_bytes // max(count, 1)
        for (topic, number), start in self.positions.items():
            committed = self.committed.get((topic, number))
            cursor = TaskTimes.decode(committed.metadata if committed else "").cursor(topic)
            if flow.timing.sorts(flow.source_of[topic]) or start < max(
                cursor.end, cursor.offset + 1
            ):
                files = ScratchFiles(context.directory.disk, f"{self._scratch}/{topic}")
                self._sorters[topic] = Sorter(cursor, start, files, max(share, MIN_SORTER_BYTES))
        self._remove_scratch()

    def _remove_scratch(self) -> None:
        if self._sorters:
            with suppress(OSError):
                self._context.directory.disk.remove_tree(self._scratch)

    def runs_as_in(self, dataflow: Dataflow) -> bool:
        """Whether the task can keep running under `dataflow`, which comes from a new assignment.

        A `Dataflow` says, among other things, which repartition topics are in order of time. The
        task has to restart if that changes.
        """
        return self.executor is None or dataflow.in_order == self._dataflow.in_order

    def suspend(self) -> None:
        """Stop the task, and discard everything that was not committed. The stores stay open."""
        self._counted = Counter(self.counters())
        executor, self.executor = self.executor, None
        self.state = TaskState.SUSPENDED
        self._has_output, self._unlogged, self._held = False, [], False
        self._remove_scratch()
        self._observations, self._sorters = {}, {}
        for name in self.inputs:
            self._context.inputs.drop(name)
        for changelog in self.changelogs:
            changelog.stop()
        if executor is not None:
            executor.close()
        for store in self.stores.values():
            store.rollback()

    def close(self) -> None:
        """Suspend, and release the stores."""
        self.suspend()
        for store in self.stores.values():
            store.close()

    # -- processing --

    def distrust_ends(self) -> None:
        """If the task merges inputs, let it treat none as empty before the next fetch response."""
        if self._merges:
            for name in self.inputs:
                self._context.inputs.forget_end(name)

    @property
    def _merges(self) -> bool:
        return len(self.inputs) > 1 and self._context.settings.streams.max_task_idle_ms >= 0

    def _feed(self, executor: TaskExecutor) -> tuple[list[str], bool]:
        """Refill the executor's empty input queues.

        The executor takes records in timestamp order, so it waits for an input that has more to
        fetch, and for an empty one up to `max.task.idle.ms` (KIP-695). Returns the topics that it
        must wait for, and whether any input may have more.
        """
        context, wait_for, any_more = self._context, [], False
        reader, merges = context.inputs, self._merges
        for name in self.inputs:
            topic, _ = name
            if reader.has_queued(name) and executor.needs_input(topic):
                for batch in reader.take(name):
                    context.placement.look_at(batch)
                    context.collector.times.look_at(batch)
                    executor.add(batch)
            any_more |= (more := reader.has_queued(name) or reader.lag(name) != 0)
            executor.expect(topic, more=more)
            if not merges:
                continue
            if executor.buffered(topic):
                self._idle_since.pop(topic, None)
            now, idle_ms = self._clock.monotonic_ms(), context.settings.streams.max_task_idle_ms
            if idle_ms:  # Records that came in time may still be gathering on the broker.
                idle_ms += context.settings.main.consumer.gather_ms
            if more or now - self._idle_since.setdefault(topic, now) < idle_ms:
                wait_for.append(topic)
        return wait_for, any_more

    async def process(self) -> None:
        """Process one slice of records, send the output, and set `wakes_on`."""
        executor, limit = self.executor, self._limit
        assert executor is not None
        await self._slice(executor)
        if executor.has_async_steps and executor.dirty and self._round_exceeds_share():
            # A commit has no time for a round from each task, so the round is made now. Further
            # quick slices fill it, while they are still growing to their size.
            while self._limit > limit and self.wakes_on is Wake.NOW and executor.dirty:
                limit = self._limit
                await self._slice(executor)
            executor.empty_caches(self._clock.wall_ms())
            await self._settle(executor)
            self.wakes_on = max(self.wakes_on, Wake.NOW if executor.unfinished else Wake.TICK)
        self._note_round()
        await self._send(executor)

    def _round_exceeds_share(self) -> bool:
        """Whether, under exactly-once, a round of calls exceeds this task's share of a commit.

        A round that has not been measured is assumed to take the time of all tasks' shares.
        """
        if not self._context.settings.streams.exactly_once:
            return False
        known = self._context.round_ms.get(self.id.subtopology, self.pace.whole_ms)
        return known > self.pace.flush_ms

    def _note_round(self) -> None:
        if (round_ms := self.pace.flushed_round_ms) is not None:
            self._context.round_ms[self.id.subtopology] = round_ms
            self.pace.flushed_round_ms = None

    async def _slice(self, executor: TaskExecutor) -> None:
        wait_for, has_more = self._feed(executor)
        worked = bool(self._observations) and await self._follow_progress(executor)
        began, had_jobs = self._clock.monotonic_ms(), executor.has_jobs
        count = executor.process(self._clock.wall_ms(), wait_for, self._limit)
        blocking_ms, effort = self._clock.monotonic_ms() - began, executor.effort
        concurrency = await self._settle(executor) if executor.awaiting() else 0
        if count and not (had_jobs or executor.has_jobs):
            floor = max(concurrency, min(effort.one_round(count), MAX_RECORDS))
            total_ms = self._clock.monotonic_ms() - began
            self._pace(count, blocking_ms - effort.fixed_ms, total_ms - effort.fixed_ms, floor)
        if executor.has_wall_timers:
            executor.punctuate(self._clock.wall_ms())
            await self._settle(executor)
        is_left = self._advance(executor)
        self._held = not (count or executor.has_jobs)
        awaits_offset = any(self._observations.values())
        reader, moved = self._context.inputs, bool(count or concurrency or had_jobs)
        if (
            executor.has_jobs
            or (moved and (is_left or awaits_offset or executor.unfinished))
            or any(reader.has_queued(n) and executor.needs_input(n[0]) for n in self.inputs)
        ):
            self.wakes_on = Wake.NOW
        elif is_left or wait_for or awaits_offset or executor.unfinished:
            self.wakes_on = Wake.RESPONSE if has_more else Wake.TICK
        elif executor.has_wall_timers or (executor.follows_time and (moved or worked)):
            self.wakes_on = Wake.TICK
        else:
            self.wakes_on = Wake.INPUT

    @property
    def wants_commit(self) -> bool:
        """Whether a processor has asked for a commit."""
        return self.executor is not None and self.executor.commit_requested

    @property
    def needs_flush_time(self) -> bool:
        """Whether a cache has updates for the next commit to forward, or may be about to get some."""
        if self.executor is None or not self.executor.merging_caches:
            return False
        return (
            any(map(self._context.inputs.has_queued, self.inputs))
            or self.executor.dirty > 0
            or self.executor.has_jobs
            or any(self.executor.buffered(topic) for topic, _ in self.inputs)
        )

    @property
    def holds_too_much(self) -> bool:
        """Whether forwarding its caches' updates would take longer than its share of a commit."""
        executor = self.executor
        if executor is None or not executor.dirty:
            return False
        is_slow = executor.has_async_steps and self._round_exceeds_share()
        return is_slow or executor.dirty > self.pace.max_updates

    def observe(self, name: TopicPartition, observation: Observation) -> None:
        """Queue a watermark for an input. It is applied when the task reaches its offset."""
        topic, _ = name
        waiting = self._observations.setdefault(name, deque())
        most = 1 if self._dataflow.source_of[topic].writer is None else MAX_OBSERVATIONS
        if len(waiting) >= most or (waiting and waiting[-1].end == observation.end):
            waiting.pop()
        waiting.append(observation)
        self._context.inputs.arrived[name] = None

    async def _follow_progress(self, executor: TaskExecutor) -> bool:
        """Pass to the executor the queued watermarks whose offsets the task has reached.

        With `window.idle.close.ms`, also report the inputs that are idle. Returns whether there
        were any watermarks.
        """
        flow, reader, silent = self._dataflow, self._context.inputs, {}
        found = False
        for name, waiting in self._observations.items():
            topic, _ = name
            source, is_empty = flow.source_of[topic], not executor.buffered(topic)
            whole = is_empty or flow.timing.sorts(source)
            reached = reader.position(name) if whole else self.positions[name]
            while waiting and waiting[0].end <= reached:
                _, wall_ms, progress = waiting.popleft()
                executor.observe(topic, progress)
                found = True
                if progress.idle and is_empty and source.writer is None:
                    silent[topic] = wall_ms
        if silent and self._context.settings.task.window_idle_close_ms is not None:
            busy = {flow.source_of[topic] for topic, _ in self.inputs if topic not in silent}
            sources = {flow.source_of[topic] for topic in silent} - busy
            executor.idle(self._clock.wall_ms(), min(silent.values()), sources)
            await self._settle(executor)
        return found

    def _pace(self, count: int, blocking_ms: int, total_ms: int, floor: int) -> None:
        """Adjust the number of records in the next slice, according to how long this one took.

        `floor` records fill one round of calls, so fewer would wait just as long.
        """
        if blocking_ms > 2 * SLICE_MS:
            self._limit = max(count * SLICE_MS // blocking_ms, 1)
        elif total_ms > ASYNC_SLICE_MS and floor < count:
            self._limit = max(count * ASYNC_SLICE_MS // total_ms, floor, 1)
        elif count >= self._limit and blocking_ms < SLICE_MS:
            self._limit = min(self._limit * (4 if blocking_ms < 10 else 2), MAX_RECORDS)

    async def _settle(self, executor: TaskExecutor) -> int:
        """Run the async steps that the executor is waiting for. Return their peak concurrency."""
        concurrency = 0
        limit = self._context.settings.main.consumer.max_poll_interval_ms
        while (calls := executor.awaiting()) is not None:
            workers = calls.workers()
            concurrency, idle = max(concurrency, len(workers)), _IdleTime(self._clock)
            try:
                async with within(self._clock, limit):
                    # A step that cancels its own asyncio task must not cancel the application.
                    await asyncio.gather(*workers, return_exceptions=True)
            except TimeoutError:
                raise StreamsError(
                    f"An async step of task {self.id} did not return within max.poll.interval.ms "
                    f"({limit}). Give the calls in it a timeout."
                ) from None
            finally:
                idle_ms = idle.stop()
            executor.resume(idle_ms)
        return concurrency

    def _advance(self, executor: TaskExecutor) -> bool:
        """Move `positions` past the processed records, and return whether any records are left.

        Sorted inputs move in `prepare_commit`.
        """
        processed, is_left = executor.positions(), False
        for name in self.inputs:
            topic, _ = name
            is_left |= (buffered := executor.buffered(topic)) > 0
            if topic in self._sorters:
                continue
            if not buffered:
                self.positions[name] = self._context.inputs.position(name)
            elif processed.get(topic) != self._seen.get(topic):
                self.positions[name] = processed[topic]
        self._seen = processed
        return is_left

    def check_stores(self) -> None:
        """Raise `StorageError` if a store has failed, even if an error handler swallowed it."""
        for store in self.stores.values():
            if store.failure is not None:
                raise StorageError(str(store.failure))

    async def _send(self, executor: TaskExecutor) -> None:
        self.check_stores()
        # Repeat, as a refused record adds a dead-letter record.
        while outputs := executor.take_output():
            self._has_output = True
            for output in outputs:
                if output.store is None or self._context.collector.transactional:
                    await self._context.collector.send(output, executor.production_failed)
                else:
                    self._unlogged.append(output)

    async def send_changelogs(self) -> bool:
        """Send the changelog records that were held back, and return whether there were any.

        Without transactions, changelog records are held back until all results are written. For
        example, `suppress` emits a result and deletes it from its store. If the delete were written
        first, a crash between the two writes would lose the result.
        """
        assert self.executor is not None
        outputs, self._unlogged = self._unlogged, []
        for name, spec in self.subtopology.stores.items():
            if spec.kind == "session" and (own := [o for o in outputs if o.store == name]):
                outputs = [*(o for o in outputs if o.store != name), _deletes_last(own)]
        for output in outputs:
            await self._context.collector.send(output, self.executor.production_failed)
        return bool(outputs)

    async def send_last_output(self, *, only: str | None) -> None:
        """After a record has failed, send the output that the executor had produced until then.

        If `only` names a topic, the output for all other topics is dropped. Changelog records are
        never sent.
        """
        assert self.executor is not None
        for output in self.executor.take_output():
            if output.store is None and only in (None, output.topic):
                with suppress(StreamsError):
                    await self._context.collector.send(output, lambda *_: None)

    # -- commits --

    @property
    def has_input(self) -> bool:
        """Whether records, fetched or not, or due results are waiting to be processed.

        Records do not count if they are held up until upstream tasks commit a later watermark.
        """
        executor, reader = None if self._held else self.executor, self._context.inputs
        if any(reader.lag(name) and not reader.has_queued(name) for name in self.inputs):
            return True
        return executor is not None and any(
            executor.has_jobs or executor.buffered(topic) or reader.has_queued((topic, number))
            for topic, number in self.inputs
        )

    async def prepare_commit(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Flush the caches, send the output, and return the offsets to commit.

        The result is empty if nothing has changed. A task that has sent output always returns its
        offsets, because it is the offset commit that fences a zombie process.
        """
        executor = self.executor
        assert executor is not None
        executor.flush(self._clock.wall_ms())
        await self._settle(executor)
        self._note_round()
        await self._send(executor)
        for topic in self._sorters:
            name = topic, self.id.partition
            self.positions[name] = executor.resume_offset(
                topic, self._context.inputs.position(name)
            )
        metadata = executor.commit_metadata()
        offsets = {name: OffsetAndMetadata(at, metadata) for name, at in self.positions.items()}
        unchanged = all(
            (old := self.committed.get(name))
            and (old.offset, old.metadata) == (at.offset, metadata)
            for name, at in offsets.items()
        )
        is_idle = unchanged and not self._has_output
        if executor.unfinished or (executor.follows_time and not is_idle):
            self.wakes_on = max(self.wakes_on, Wake.TICK)  # The flush may have made results due.
        return {} if is_idle else offsets

    def commit_stores(self) -> None:
        """Write the stores to disk. Call this after the changelogs and offsets are committed."""
        now, partition = self._clock.wall_ms(), self.id.partition
        self._has_output = False
        for log in self.changelogs:
            offset = self._context.collector.acknowledged.pop((log.topic, partition), None)
            old = now - log.store.checkpoint.written_ms > CHECKPOINT_MAX_AGE_MS
            if offset is not None or log.store.uncommitted_bytes or old:
                log.commit(partition, offset, now)
        for store in self.stores.values():
            if store.uncommitted_bytes:
                store.commit(Checkpoint("", {}, now))


class _IdleTime:
    """Measures for how long the event loop was free to run heartbeats, until `stop`.

    An `async def` may block the loop, so not all of its time is idle. This counts the ticks of a
    repeating timer, which fires late while the loop is blocked.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock, self._idle_ms = clock, 0
        self._arm()

    def _arm(self) -> None:
        self._armed_ms = self._clock.monotonic_ms()
        self._timer = self._clock.call_later(SLICE_MS, self._fired)

    def _fired(self) -> None:
        self._idle_ms += SLICE_MS
        self._arm()

    def stop(self) -> int:
        self._timer.cancel()
        return self._idle_ms + min(self._clock.monotonic_ms() - self._armed_ms, SLICE_MS)


def _deletes_last(logs: list[OutputBatch]) -> OutputBatch:
    """Merge the changelog batches of a session store: each key's last update, tombstones last.

    When sessions merge, the old ones are deleted and a new one is put. If the deletes were written
    first, a crash could lose the new session after the old ones are gone.
    """
    last = {
        key: (value, timestamp)
        for log in logs
        for key, value, timestamp in zip(log.keys, log.values, log.timestamps, strict=True)
    }
    merged = OutputBatch(logs[0].topic, logs[0].partition, logs[0].store)
    for deletes in (False, True):
        for key, (value, timestamp) in last.items():
            if (value is None) == deletes:
                merged.append(key, value, timestamp)
    return merged
