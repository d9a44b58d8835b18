"""One task on this process: its stores, and while it runs, its executor and input positions."""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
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
from barnabas.streams.topology.engine.sorter import Sorter
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.watermarks import Dataflow
from barnabas.wire.partitions import TopicPartition

SLICE_MS: Final = 50
"""How long one call of the executor should hold the loop, on which heartbeats run too."""
ASYNC_SLICE_MS: Final = 1_000
MAX_RECORDS: Final = 8_192
STALE_LAG_MS: Final = 1_000
"""After this long without a turn, a task no longer trusts what it knew of its inputs' ends."""
CHECKPOINT_MAX_AGE_MS: Final = 3_600_000
MAX_OBSERVATIONS: Final = 256
MIN_SORTER_BYTES: Final = 256 << 10
COUNTERS: Final = ("processed", "dropped", "late", "punctuations", "dead_letters")


class Observation(NamedTuple):
    """What holds for an input from offset `end` on. It had nothing more at `wall_ms`."""

    end: int
    wall_ms: int
    progress: UpstreamProgress


class TaskState(Enum):
    """Where a task stands. Only a running one has an executor."""

    SUSPENDED = "suspended"
    """Not assigned here; its stores stay open until the next assignment says otherwise."""
    CREATED = "created"
    """Assigned; its offsets are being looked up."""
    RESTORING = "restoring"
    """Reads its changelogs. A standby task stays here."""
    RUNNING = "running"


@dataclass(frozen=True, slots=True)
class TaskContext:
    """What all tasks of a process share."""

    plan: TopologyPlan
    settings: Settings
    clock: Clock
    directory: StateDirectory
    inputs: PartitionReader
    changelogs: PartitionReader
    collector: RecordCollector
    placement: Placement
    own_time_limit: set[str] = field(default_factory=set)
    """The inputs whose `message.timestamp.after.max.ms` is set for the topic alone."""

    def trusts_brokers(self, topic: str) -> bool:
        """Whether a timestamp in this topic proves that the brokers accept results of that time."""
        return not self.settings.limits_timestamps and topic not in self.own_time_limit


class Task:
    """Not reentrant: the worker's loop calls one method at a time."""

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
        """The committed times, as last read. A restore keeps the windows that they leave open."""
        self.executor: TaskExecutor | None = None
        self.stores: dict[str, LocalStore] = {}
        self.changelogs: list[Changelog] = []
        self._context = context
        self._clock = context.clock
        self._counted: Counter[str] = Counter()
        self._seen: Mapping[str, int] = {}
        self._idle_since: dict[str, int] = {}
        self._limit = 1
        self._has_output = False
        self._unlogged: list[OutputBatch] = []
        self._observations: dict[TopicPartition, deque[Observation]] = {}
        """Watermarks that wait for the task to reach their offsets."""
        self._sorters: dict[str, Sorter] = {}
        self._scratch = f"{context.directory.path}/{task_id}/.waiting"
        self._held = False
        self._turn_ms: int | None = None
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
        """How much of the changelogs the stores reflect."""
        return sum(sum(log.store.checkpoint.offsets.values()) for log in self.changelogs)

    @property
    def uncommitted_bytes(self) -> int:
        """The memory that writes since the last commit take."""
        return sum(store.uncommitted_bytes for store in self.stores.values())

    def counters(self) -> dict[str, int]:
        """Totals of the executor's metrics, over all its lives."""
        metrics = None if self.executor is None else self.executor.metrics
        return {name: self._counted[name] + getattr(metrics, name, 0) for name in COUNTERS}

    # -- life cycle --

    def run(self, global_stores: GlobalExecutor | None, dataflow: Dataflow) -> None:
        """The stores are restored and `positions` known: start the processors."""
        context = self._context
        for changelog in self.changelogs:
            changelog.stop()
        for name, offset in self.positions.items():
            context.inputs.seek(name, offset)
        self._seen, self._idle_since = {}, {}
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
            trusts_brokers=context.trusts_brokers,
        )
        self.state = TaskState.RUNNING

    def _config(self, partitions: Mapping[str, int]) -> TaskConfig:
        """Where no key can change its partition, stores rewrite the keys of release 0.1.0."""
        config, as_read = self._context.settings.task, self.times.keys_as_read
        if as_read is None:
            as_read = any(partitions[name] > 1 for name in self._context.plan.repartition_topics)
        return KeysAsRead.of(config) if as_read else config

    def _open_sorters(self) -> None:
        """A deployment that no longer sorts needs one too, to skip what the last one processed."""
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
        """False if it must start again, because its records are now put in order in another way."""
        return self.executor is None or (
            dataflow.in_order == self._dataflow.in_order and dataflow.sorts == self._dataflow.sorts
        )

    def suspend(self) -> None:
        """Stop, and forget all that was not committed."""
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

    def _feed(self, executor: TaskExecutor) -> list[str]:
        """Refill the executor's empty queues. Returns the topics that it has to wait for, so that
        it takes records in the order of their timestamps (KIP-695)."""
        reader, idle_ms = self._context.inputs, self._context.settings.streams.max_task_idle_ms
        now = self._clock.monotonic_ms()
        wait_for = []
        stale = self._turn_ms is not None and now - self._turn_ms > STALE_LAG_MS
        self._turn_ms = None if stale else now
        for name in self.inputs:
            topic, _ = name
            if executor.needs_input(topic):
                for batch in reader.take(name):
                    self._context.placement.look_at(batch)
                    executor.add(batch)
            merges = len(self.inputs) > 1 and idle_ms >= 0
            if stale and merges:
                reader.forget_end(name)
            more = reader.has_queued(name) or reader.lag(name) != 0
            executor.expect(topic, more=more)
            if not merges:
                continue
            if executor.buffered(topic):
                self._idle_since.pop(topic, None)
            if more or now - self._idle_since.setdefault(topic, now) < idle_ms:
                wait_for.append(topic)
        return wait_for

    async def process(self) -> bool:
        """Process for a moment, and send the output. Returns whether more can be done at once."""
        executor = self.executor
        assert executor is not None
        wait_for = self._feed(executor)
        await self._follow_progress(executor)
        began = self._clock.monotonic_ms()
        count = executor.process(self._clock.wall_ms(), wait_for, self._limit)
        blocking_ms = self._clock.monotonic_ms() - began
        concurrency = await self._settle(executor)
        if count:
            self._pace(count, blocking_ms, self._clock.monotonic_ms() - began, concurrency)
        reader = self._context.inputs
        executor.punctuate(self._clock.wall_ms())
        await self._settle(executor)
        self._advance(executor)
        self._held = not count
        await self._send(executor)
        return bool(count or concurrency) or any(
            reader.has_queued((topic, number)) and executor.needs_input(topic)
            for topic, number in self.inputs
        )

    def observe(self, name: TopicPartition, observation: Observation) -> None:
        """Take the watermark of an input."""
        topic, _ = name
        waiting = self._observations.setdefault(name, deque())
        most = 1 if self._dataflow.source_of[topic].writer is None else MAX_OBSERVATIONS
        if len(waiting) >= most or (waiting and waiting[-1].end == observation.end):
            waiting.pop()
        waiting.append(observation)

    async def _follow_progress(self, executor: TaskExecutor) -> None:
        flow, reader, silent = self._dataflow, self._context.inputs, {}
        for name, waiting in self._observations.items():
            topic, _ = name
            source, is_empty = flow.source_of[topic], not executor.buffered(topic)
            whole = is_empty or flow.timing.sorts(source)
            reached = reader.position(name) if whole else self.positions[name]
            while waiting and waiting[0].end <= reached:
                _, wall_ms, progress = waiting.popleft()
                executor.observe(topic, progress)
                if progress.idle and is_empty and source.writer is None:
                    silent[topic] = wall_ms
        if silent and self._context.settings.task.window_idle_close_ms is not None:
            busy = {flow.source_of[topic] for topic, _ in self.inputs if topic not in silent}
            sources = {flow.source_of[topic] for topic in silent} - busy
            executor.idle(self._clock.wall_ms(), min(silent.values()), sources)
            await self._settle(executor)

    def _pace(self, count: int, blocking_ms: int, total_ms: int, concurrency: int) -> None:
        """Size the next slice by how long this one took."""
        if blocking_ms > 2 * SLICE_MS:
            self._limit = max(count * SLICE_MS // blocking_ms, 1)
        elif total_ms > ASYNC_SLICE_MS and concurrency < count:
            self._limit = max(count * ASYNC_SLICE_MS // total_ms, concurrency, 1)
        elif count >= self._limit and blocking_ms < SLICE_MS:
            self._limit = min(self._limit * (4 if blocking_ms < 10 else 2), MAX_RECORDS)

    async def _settle(self, executor: TaskExecutor) -> int:
        """Run the async steps that the executor waits for. Returns how many ran at once."""
        concurrency = 0
        limit = self._context.settings.main.consumer.max_poll_interval_ms
        while (calls := executor.awaiting()) is not None:
            workers = calls.workers()
            concurrency = max(concurrency, len(workers))
            try:
                async with within(self._clock, limit):
                    # A step that cancels its own worker must not cancel the application.
                    await asyncio.gather(*workers, return_exceptions=True)
            except TimeoutError:
                raise StreamsError(
                    f"An async step of task {self.id} did not return within max.poll.interval.ms "
                    f"({limit}). Give the calls in it a timeout."
                ) from None
            executor.resume()
        return concurrency

    def _advance(self, executor: TaskExecutor) -> None:
        processed = dict(executor.positions())
        for name in self.inputs:
            topic, _ = name
            if topic in self._sorters:
                continue
            if not executor.buffered(topic):
                self.positions[name] = self._context.inputs.position(name)
            elif processed.get(topic) != self._seen.get(topic):
                self.positions[name] = processed[topic]
        self._seen = processed

    def check_stores(self) -> None:
        """Raise the `StorageError` that a store has had, whatever an error handler made of it."""
        for store in self.stores.values():
            if store.failure is not None:
                raise StorageError(str(store.failure))

    async def _send(self, executor: TaskExecutor) -> None:
        self.check_stores()
        while outputs := executor.take_output():  # a refused record may make a dead letter
            self._has_output = True
            for output in outputs:
                if output.store is None or self._context.collector.transactional:
                    await self._context.collector.send(output, executor.production_failed)
                else:
                    self._unlogged.append(output)

    async def send_changelogs(self) -> bool:
        """Without transactions: send the stores' updates, once all results are written.

        Otherwise a crash could keep the removal of a buffered record and lose the result that was
        made of it. Returns whether there were any.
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
        """After a record has failed: send what came before it, or `only` the dead letters."""
        assert self.executor is not None
        for output in self.executor.take_output():
            if output.store is None and only in (None, output.topic):
                with suppress(StreamsError):
                    await self._context.collector.send(output, lambda *_: None)

    # -- commits --

    @property
    def has_input(self) -> bool:
        """Whether fetched records are waiting, other than for a commit of upstream tasks."""
        executor, reader = None if self._held else self.executor, self._context.inputs
        return executor is not None and any(
            executor.buffered(topic) or reader.has_queued((topic, number))
            for topic, number in self.inputs
        )

    async def prepare_commit(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Flush the caches and send the output. Returns the offsets to commit.

        A task with output always has some, since it is the offset commit that fences a zombie.
        """
        executor = self.executor
        assert executor is not None
        executor.flush(self._clock.wall_ms())
        await self._settle(executor)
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
        return {} if unchanged and not self._has_output else offsets

    def commit_stores(self) -> None:
        """The changelog records and the offsets are committed: write the stores to disk."""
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


def _deletes_last(logs: list[OutputBatch]) -> OutputBatch:
    """Each key's last update, with tombstones at the end.

    A crash must not keep the deletes of merged sessions and lose the session that replaces them.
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
