"""`TaskExecutor` runs one task: raw records in, batches for sinks and changelogs out.

The topology is *fused*: `wiring.py` composes all nodes below a source into one function, the
source's step. The inner loop (`_run`) calls that step once per record, and the record travels
depth-first to the sinks before the next one starts. There are no queues between nodes, so an
ordinary node costs only a function call.

The *watermark* is the event time up to which the input counts as complete (`watermark.py`).

`process` works in chunks of up to `CHUNK` records. For each chunk it does this:

1. Run the records in order of time, as `merge.py` chooses them. The watermark advances *before* a
   record's step is called, so the windows that close by the record's time are emitted first.
2. Finish the *deferred* steps. These are the async and batch steps, which collect the records of a
   chunk and handle them together.
3. Run the stream-time punctuators that are due. A due punctuator ends the chunk early.
4. Apply the watermarks that `observe` has received, and emit what they make due.
5. If the caches are over their limit, flush them and evict entries.

A job that emits many results may pause in any of these (`slices.py`). The executor is then
`unfinished`: it can commit, and `process` only continues from that point to the end of the chunk.

The executor does no I/O and never awaits. Its work is therefore a generator (`Work`), which yields
when an async step has calls to make. This gives the executor three states:

  State    Fields                 Next
  -------  ---------------------  --------------------------------------------------------------
  ready    `_work` is None        `process`, `punctuate`, `idle` or `flush` starts work
  waiting  `_work`, `_calls` set  the runtime runs the calls of `awaiting()`, then `resume()`
  failed   (a method has raised)  only `close`, because the state is partly updated

The context variables that a step sets reach the later steps of that record, and no other record.
Only connections last longer (`barnabas.context_variables`).

To commit, the runtime calls `flush`, sends the batches of `take_output`, and commits the offsets
together with `commit_metadata`. After `flush`, no update is left in a cache and no record in a
deferred step, so the output covers every record that the offsets include.
"""

import decimal
from asyncio import CancelledError
from collections.abc import Callable, Collection, Generator, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from contextvars import Context, copy_context
from operator import attrgetter
from typing import Any, Final, TypeAlias

from barnabas.context_variables import keep_connections, run_isolated, with_connections
from barnabas.streams.topology.batches import AsyncCalls, InputBatch, OutputBatch
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.engine.expiry import connect_stores
from barnabas.streams.topology.engine.inputs import CHUNK, InputQueue, UpstreamProgress
from barnabas.streams.topology.engine.merge import Merge, Ordering, Turn
from barnabas.streams.topology.engine.metadata import (
    BEFORE_RECORD,
    DUE,
    EXACT,
    UNFINISHED,
    SourceTimes,
    TaskTimes,
    cursor_entries,
)
from barnabas.streams.topology.engine.outlets import Outlet
from barnabas.streams.topology.engine.slices import ASYNC_SLICE_MS, SLICE_MS, Effort, Job, Pace
from barnabas.streams.topology.engine.surroundings import Surroundings
from barnabas.streams.topology.engine.task import Deferred, Schedule, Task, TaskMetrics, log
from barnabas.streams.topology.engine.tickets import void_refused
from barnabas.streams.topology.engine.watermark import FOLLOWS_INPUT, SourceTime
from barnabas.streams.topology.engine.wiring import wire
from barnabas.streams.topology.errors import ErrorContext, StreamsError, as_failure
from barnabas.streams.topology.functions import finished
from barnabas.streams.topology.graph import Node, SinkNode, SourceNode, descendants
from barnabas.streams.topology.plan import TopologyPlan
from barnabas.streams.topology.rows import offset_of
from barnabas.streams.topology.state.backend import Backend
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.state.expiring import ExpiringCache
from barnabas.streams.topology.state.keys import migrate_keys
from barnabas.streams.topology.state.stores import CachedStore
from barnabas.streams.topology.timing import Timing, processors
from barnabas.streams.topology.windows import FOREVER

_RECORDS_PER_CHECK: Final = 32
"""Reading the clock after every record would slow simple topologies down."""
_MAX_ROUNDS: Final = 16

Work: TypeAlias = Generator[AsyncCalls]
"""A generator that does a task's work, and yields whenever an async step has calls to await."""


class TaskExecutor:
    """Runs one partition of a sub-topology. Create it after its stores are restored.

    After `process`, `punctuate`, `idle` or `flush`, an async step may be waiting. As long as
    `awaiting()` returns calls, run them and then call `resume()`.

    After an exception the state is only partly updated, so do not flush or commit it.

    Without a `pace`, work is not divided into slices.
    """

    def __init__(
        self,
        plan: TopologyPlan,
        subtopology_id: int,
        partition: int,
        backends: Mapping[str, Backend],
        config: TaskConfig,
        now_ms: int,
        *,
        global_stores: GlobalExecutor | None = None,
        metadata: Mapping[str, str] | None = None,
        ordering: Ordering | None = None,
        surroundings: Surroundings | None = None,
        trusts_brokers: Callable[[str], bool] | None = None,
        pace: Pace | None = None,
    ) -> None:
        self._sub = sub = {**plan.subtopologies, **plan.global_subtopologies}[subtopology_id]
        self._ordering = ordering or Ordering(Timing(plan, sorts=False))
        timing = self._ordering.timing
        self._task = task = Task(plan, sub, partition, config, timing)
        task.now_ms = self._opened_ms = now_ms
        task.trusts_brokers = trusts_brokers or task.trusts_brokers
        task.surroundings = surroundings or task.surroundings
        decimal.getcontext()  # It is made on first use, which would otherwise be in every record.
        self.cache_max_bytes = config.statestore_cache_max_bytes
        self._merge = Merge(timing, self._new_queue)
        self._work: Work | None = None
        self._calls: AsyncCalls | None = None
        self._active_ms: dict[SourceNode, int] = {}
        """The wall-clock time at which each source last had a record."""
        self._idle_ms: dict[SourceNode, int] = {}
        """For each source, the wall-clock time up to which `idle` has advanced its watermark."""
        if global_stores is not None:
            task.global_stores = global_stores.stores
        task.saved = TaskTimes.latest((metadata or {}).values())
        task.stream_time = task.saved.stream_time
        for node, source in task.watermarks.sources.items():
            source.time = task.saved.source(timing.topic(node)).time
        self._behind = {node: descendants(node) for node in task.watermarks.sources}
        sinks = [node for node in sub.nodes if isinstance(node, SinkNode) and node.internal]
        self._outlets = {timing.topic(node): Outlet(task, node) for node in sinks}
        self._open_stores(backends)
        self._caches: list[Cache] = [
            store.cache for store in task.stores.values() if isinstance(store, CachedStore)
        ]
        task.eager_flushes = [c.flush for c in self._caches if c.name in sub.eager_stores]
        with task.surroundings.blocking():
            self._steps = wire(sub.nodes, task, self._outlets)
        connect_stores(task, sub)
        task.watermarks.link(timing.overtaken)
        # Nodes register these as they are built, children first. They must run parents first.
        self._deferred = list(task.deferred.values())[::-1]
        task.after_record.reverse()
        self._chunk = min([CHUNK, *(step.batch_size for step in self._deferred)])
        for node in task.watermarks.sources:
            if node.writer is not None and timing.topic(node) not in self._ordering.absent:
                self._merge.queue(timing.topic(node))
        self._prepare_slices(pace)
        with task.surroundings.blocking():
            self._initialize()

    def _prepare_slices(self, pace: Pace | None) -> None:
        task, eager = self._task, self._sub.eager_stores
        self._pace, self._slicer = pace, task.slicer
        self._sweeps = [Job(c.expire) for c in self._caches if isinstance(c, ExpiringCache)]
        self.merging_caches = [c for c in self._caches if c.listener and c.name not in eager]
        """The caches that hold updates back from later steps."""
        self.has_async_steps = any(step.concurrency for step in self._deferred)
        self.effort = Effort()
        """The effort of the running slice or flush, or else of the last one."""
        self._rounds = 1
        """How many rounds of deferred calls the jobs may queue in one slice. The calls run after
        the jobs, so the slice's deadline can't limit them.
        """
        self._fixed_ms: dict[Deferred, int] = {}
        """How long each step's last round, or each batch step's quickest call, has taken."""
        if pace is not None and self._deferred:
            self._slicer.is_full = self._has_full_step
            pace.first_updates = max(step.concurrency or 1 for step in self._deferred)
        self._input_is_next = False
        self._resumes = task.saved.get(UNFINISHED) > 0
        self._record_waits = task.saved.get(UNFINISHED) == BEFORE_RECORD
        for mark in task.watermarks.all if self._resumes else ():
            mark.released = -1

    def _has_full_step(self) -> bool:
        return any(len(s.pending) >= self._rounds * s.round_size for s in self._deferred)

    def _initialize(self) -> None:
        task = self._task
        for name, initialize in reversed(task.initializers):
            try:
                finished(f"init of {name}", initialize())
            except StreamsError:
                raise
            except Exception as error:
                text = f"init of {name} failed in task {task.id}: {error!r}."
                raise StreamsError(text + task.surroundings.advice(error)) from error
        # Punctuations that were due up to the last commit have already run.
        for schedule in task.stream_schedules:
            schedule.skip_past(self._time_of(schedule))

    def _open_stores(self, backends: Mapping[str, Backend]) -> None:
        task, caching = self._task, self.cache_max_bytes > 0
        for name, spec in self._sub.stores.items():
            topic = f"{task.application_id}-{name}-changelog"
            changelog = None
            if name in self._sub.changelogs:
                topic = self._sub.changelogs[name].name
                changelog = task.outputs[topic] = OutputBatch(topic, task.partition, name)
            store = spec.open(backends[name], task.config, topic, changelog, task, caching)
            migrate_keys(store)
            task.stores[name] = store

    @property
    def metrics(self) -> TaskMetrics:
        """Counts since the task was opened."""
        return self._task.metrics

    @property
    def stream_time(self) -> int:
        """The largest timestamp seen, or -1."""
        return self._task.stream_time

    @property
    def commit_requested(self) -> bool:
        """Whether a processor has asked for a commit since the last flush."""
        return self._task.commit_requested

    @property
    def has_jobs(self) -> bool:
        """Whether a job is paused, so that `process` has work even without input."""
        return bool(self._slicer.paused)

    @property
    def unfinished(self) -> bool:
        """Whether results that are due have yet to be emitted."""
        return self.has_jobs or self._record_waits or self._resumes

    @property
    def has_wall_timers(self) -> bool:
        """Whether `punctuate` may have work, now or later."""
        return bool(self._task.wall_schedules)

    @property
    def follows_time(self) -> bool:
        """Whether any step depends on a watermark."""
        return bool(self._task.watermarks.all)

    @property
    def dirty(self) -> int:
        """How many updates the caches are holding back from later steps."""
        return sum(cache.dirty for cache in self.merging_caches)

    @property
    def cache_bytes(self) -> int:
        """The estimated memory of the caches."""
        return sum(cache.size_bytes() for cache in self._caches)

    def add(self, batch: InputBatch) -> None:
        """Queue a batch of input records."""
        self._merge.queue(batch.topic).add(batch)

    def buffered(self, topic: str) -> int:
        """Return how many of the topic's records are queued.

        Records of a repartition topic that wait to be sorted by time (`sorter.py`) are not counted.
        """
        queue = self._merge.queue(topic)
        if queue.sorter is not None:
            with self._task.surroundings.blocking():
                queue.fill()
        return len(queue)

    def needs_input(self, topic: str) -> bool:
        """Whether the topic needs more records before its processing can continue.

        Either its queue is empty, or the last queued records jump ahead in time, and
        `clock_check.py` must see more records to decide whether their clock is wrong.
        """
        return not self.buffered(topic) or self._merge.queue(topic).needs_input()

    def expect(self, topic: str, *, more: bool) -> None:
        """Tell the executor whether the partition has more records than `add` has been given."""
        self._merge.queue(topic).has_more = more

    def observe(self, topic: str, progress: UpstreamProgress) -> None:
        """Receive a watermark for a topic. The next `process` applies it.

        The watermark was computed for some offset of the topic, and earlier records may be older
        than it. So call this only once those records have been processed. If the task sorts the
        topic by time, it is enough that they have been passed to `add`.
        """
        self._merge.queue(topic).observe(progress)
        for node in progress.keep_timestamps:
            if (mark := self._task.restamping[node]).stamped == -1:
                mark.stamped = FOLLOWS_INPUT

    def process(
        self, now_ms: int, wait_for: Collection[str] = (), max_records: int = 10_000
    ) -> int:
        """Process queued records, lowest timestamp first, and return how many were processed.

        `wait_for` names the topics that have records yet to be fetched. Processing stops when one
        of them has an empty queue, because its next record might be the earliest. It also stops
        when an async step has calls to await, and at the end of the slice.
        """
        before = self.metrics.processed
        if self._deferred:
            self.effort = Effort()
        for topic in wait_for:
            self._merge.queue(topic)
        self._start(self._process(wait_for, before + max_records), now_ms)
        return self.metrics.processed - before

    def punctuate(self, now_ms: int) -> None:
        """Run wall-clock punctuators. If they need several slices, the input gets the next turn."""
        if self._task.wall_schedules and not (self.unfinished or self._input_is_next):
            self._start(self._fire(self._task.wall_schedules), now_ms)
            self._input_is_next = self.has_jobs

    def idle(self, now_ms: int, until_ms: int, sources: Collection[SourceNode]) -> None:
        """Advance idle inputs' watermarks by the wall clock, if `window_idle_close_ms` is set.

        The caller guarantees that at the wall-clock time `until_ms`, `sources` had no unprocessed
        records. A source advances only once it, and the streams that it is joined or merged with,
        have been without records for `window_idle_close_ms`.
        """
        if self.unfinished:
            return
        task, threshold = self._task, self._task.config.window_idle_close_ms
        steps: dict[SourceNode, int] = {}
        for node in task.timing.windowed.intersection(sources):
            met = (node, *task.timing.peers[node])
            since = max(self._active_ms.get(each, self._opened_ms) for each in met)
            if threshold is not None and until_ms - since >= threshold:
                steps[node] = max(until_ms - max(since, self._idle_ms.get(node, since)), 0)
                self._idle_ms[node] = until_ms
                if (source := task.watermarks.sources[node]).time >= 0:
                    source.time += steps[node]
        for mark in task.restamping.values():
            if mark.stamped not in (-1, FOLLOWS_INPUT):
                mark.stamped += max(steps.values(), default=0)
        self._start(self._advance(), now_ms)

    def final_joins(self) -> dict[Node, int]:
        """Return the joins of final windows, each with the start of the first that it holds."""
        marks = self._task.watermarks.all
        return {m.nodes[0]: m.hold.earliest() for m in marks if m.hold and m.hold.stores}

    def stop_waiting(self, now_ms: int) -> None:
        """Let the joins of final windows pass the sides that have no open windows."""
        self._task.watermarks.inputs_are_idle = True
        self._start(self._advance(), now_ms)
        self._task.watermarks.inputs_are_idle = False

    def source_time(self, node: SourceNode) -> SourceTime:
        """Return a source's watermark. If the caller raises it, `stop_waiting` applies that."""
        return self._task.watermarks.sources[node]

    def flush(self, now_ms: int) -> None:
        """Flush the caches to the downstream steps, the backends and the changelogs."""
        self._task.commit_requested = False
        if self._pace is not None:
            self._pace.max_rounds = min(2 * self._pace.max_rounds + 1, FOREVER)
        self._start(self._flush_for_commit(), now_ms, 4 * SLICE_MS)

    def empty_caches(self, now_ms: int) -> None:
        """Forward the updates that the caches hold back, without preparing a commit."""
        self._start(self._empty_caches(), now_ms)

    def awaiting(self) -> AsyncCalls | None:
        """Return the calls that an async step is waiting for, or None."""
        return self._calls

    def resume(self, idle_ms: int = 0) -> None:
        """Continue the paused work, once the calls from `awaiting` have finished.

        `idle_ms` says for how much of their time the event loop was free.
        """
        if self._calls is not None:
            self._calls.idle_ms = idle_ms
        work, self._work, self._calls = self._work, None, None
        if work is not None:
            with self._task.surroundings.blocking(), self._handling(None):
                self._calls = run_isolated(next, work, None)
            self._work = None if self._calls is None else work

    def take_output(self) -> list[OutputBatch]:
        """Remove and return the records that are ready to be sent."""
        return [output.take() for output in self._task.outputs.values() if output.keys]

    def positions(self) -> dict[str, int]:
        """Return the offset after the last processed record, for each topic that has had one."""
        return {t: q.position for t, q in self._merge.queues.items() if q.position is not None}

    def resume_offset(self, topic: str, read: int) -> int:
        """Return the offset to commit for a topic whose records the task sorts by time.

        `read` is the offset up to which records have been passed to `add`. The result is the lowest
        offset that is still unprocessed, or `read` if there is none.
        """
        queue = self._merge.queue(topic)
        if not self.buffered(topic):
            queue.read = read
        first, _ = queue.resume_point()
        return min(first, read)

    def commit_metadata(self) -> str:
        """Return the metadata to commit with the offsets. Call it after `flush` and `take_output`.

        The metadata lets the watermarks survive a restart, and shows other tasks how far this task
        has progressed.
        """
        task, marks = self._task, self._task.watermarks
        times = {f"{store}:time": horizon.time for store, horizon in marks.horizons.items()}
        times |= {f"{task.stored_name(s)}:time": m.time for s, m in task.store_watermarks.items()}
        for store, horizon in marks.horizons.items():
            if horizon.time != times[f"{store}:time"]:
                times[f"{EXACT}{store}:horizon"] = horizon.time
        times |= {name: n for name, read in task.counters.items() if (n := read()) is not None}
        held = FOREVER
        for topic, outlet in self._outlets.items():
            sink = outlet.times(unfinished=self.unfinished)
            times |= sink.entries(topic)
            held = min(held, sink.held)
        for node in marks.sources:
            times |= self._source_entries(node)
        if any(queue.has_due() for queue in self._merge.queues.values()):
            times[DUE] = 1
        if self.unfinished:
            times[UNFINISHED] = BEFORE_RECORD if self._record_waits else 1
        watermark = FOREVER
        if any(node.writer for node in marks.sources):
            watermark = max((mark.time for mark in marks.all), default=FOREVER)
        as_read = task.config.keys_as_read
        return TaskTimes(task.stream_time, watermark, held, times, keys_as_read=as_read).encode()

    def _source_entries(self, node: SourceNode) -> dict[str, int]:
        timing, marks, behind = self._task.timing, self._task.watermarks, self._behind[node]
        topic, source = timing.topic(node), marks.sources[node]
        holds = (m.hold for m in marks.all if m.hold and not behind.isdisjoint(m.nodes))
        waiting = any(hold.earliest() != FOREVER for hold in holds) or (
            source.time >= 0 and any(map(timing.expires, processors(behind)))
        )
        sweeping = any(isinstance(c, ExpiringCache) and c.is_sweeping for c in self._caches)
        times = SourceTimes(source.time, source.cap, waiting=int(waiting), sweeping=int(sweeping))
        clocks = [q.clock for q in self._merge.queues.values() if q.node is node and q.clock]
        if clocks and timing.uses_time:
            times = times._replace(behind=max(source.time - max(c.latest() for c in clocks), 0))
        if topic not in self._ordering.sorters:
            return times.entries(topic)
        queue = self._merge.queue(topic)
        _, cursor = queue.resume_point()
        return times._replace(read=queue.read).entries(topic) | cursor_entries(topic, cursor)

    def production_failed(self, output: OutputBatch, index: int, error: Exception) -> None:
        """Handle a record that the broker refused. Raises unless the record may be skipped."""
        task = self._task
        if output.store or output.topic == task.config.errors_dead_letter_queue_topic_name:
            raise StreamsError(f"A record for {output.topic!r} was refused: {error}") from error
        partition = -1 if output.partition is None else output.partition
        record = output.timestamps[index], output.keys[index], output.values[index]
        context = ErrorContext(
            task.id, None, output.topic, partition, -1, *record, output.headers[index]
        )
        with task.surroundings.blocking():
            task.failed("production", None, error, context)
        if output.topic in self._outlets:
            void_refused(task.output(output.topic), context.timestamp, context.headers)

    def store(self, name: str) -> Any:
        """Return a read-only view of a store, for queries. It includes unflushed updates."""
        return self._sub.stores[name].read_only(self._task.stores[name])

    def writable_store(self, name: str) -> Any:
        """Return the writable store that the task's processors use."""
        return self._task.stores[name]

    def drop_caches(self) -> None:
        """Evict all flushed entries from the caches."""
        for cache in self._caches:
            cache.evict(1.0)

    def close(self) -> None:
        """Close the processors. Nothing is flushed."""
        self._work = self._calls = None
        while self._task.closers:
            try:
                with self._task.surroundings.blocking():
                    finished("A processor's close", run_isolated(self._task.closers.pop()))
            except Exception:
                log.exception("A processor of task %s failed to close.", self._task.id)

    def _start(self, work: Work, now_ms: int, duration_ms: int = SLICE_MS) -> None:
        if self._work is not None:
            raise StreamsError("An async step is waiting: run its calls and resume() first.")
        self._task.now_ms = now_ms
        self._work = work
        if self._pace is not None:
            if self._fixed_ms:
                # Extend the slice by one round's duration, to give it time to fill a round.
                duration_ms += min(max(self._fixed_ms.values()), ASYNC_SLICE_MS)
            self._slicer.begin(self._pace.clock, duration_ms)
            for cache in self.merging_caches:
                cache.max_dirty = max(self._pace.max_updates // len(self.merging_caches) - 1, 0)
                cache.on_full = self._slicer.interrupt
        self.resume()

    @contextmanager
    def _handling(self, node: str | None) -> Iterator[None]:
        """Pass exceptions to the processing handler. Without a `node`, they stop the task."""
        try:
            yield
        except (Exception, CancelledError) as error:
            self._task.failed("processing", node, as_failure(error))
            # The exception has aborted the rest of the work, so the task cannot skip it and
            # continue.
            if node is None:
                raise StreamsError(f"Task {self._task.id} failed: {error!r}") from error

    def _new_queue(self, topic: str) -> InputQueue:
        name = next((source.node for source in self._sub.sources if source.matches(topic)), None)
        node = next((node for node in self._sub.nodes if node.name == name), None)
        if not isinstance(node, SourceNode):
            raise StreamsError(f"Task {self._task.id} does not read topic {topic!r}.")
        step, task = self._steps[node.name], self._task

        def step_and_flush(key: Any, value: Any, timestamp: int) -> None:
            step(key, value, timestamp)
            task.record_done()

        whole = step_and_flush if task.eager_flushes or task.after_record else step
        sorter, in_order = self._ordering.sorters.get(topic), node in self._ordering.in_order
        return InputQueue(topic, node, whole, task, sorter, in_order)

    def _process(self, wait_for: Collection[str], goal: int) -> Work:
        metrics, began, had_jobs = self.metrics, self._clock_ms(), self.has_jobs
        if self.unfinished:
            self._continue(wait_for)
            goal = metrics.processed
        else:
            self._input_is_next = False
        while True:
            before = metrics.processed
            self._run_chunk(wait_for, min(goal, before + self._chunk))
            waited = yield from self._settle()
            if self._deferred and self._pace is not None and (had_jobs or self.has_jobs):
                took_ms = max(self._clock_ms() - began - self.effort.fixed_ms, 0)
                fitting = max(self._pace.emitted(self._rounds, took_ms), 1)
                self._rounds = min(fitting, _MAX_ROUNDS if self.has_jobs else self._rounds)
            yield from self._punctuate_by_stream_time()
            if not self.unfinished:
                self._merge.lift(wait_for)
            yield from self._advance()
            yield from self._limit_caches()
            # Return after each wait, so that slow calls do not keep the runtime from committing.
            if waited or metrics.processed in (before, goal) or self._slicer.is_over():
                return
            if not any(q.sorter is not None or len(q) for q in self._merge.queues.values()):
                return

    def _clock_ms(self) -> int:
        return 0 if self._pace is None else self._pace.clock()

    def _continue(self, wait_for: Collection[str]) -> None:
        """Continue the paused jobs, and then the advance of the watermark that they interrupted."""
        self._slicer.resume()
        if self.has_jobs:
            return
        self._resumes, before = False, self.metrics.processed
        if not self._record_waits:
            self._task.watermarks.advance()
            return
        self._record_waits = False
        self._run_chunk(wait_for, before + 1)
        if self.metrics.processed == before:
            # The waiting record is not here: after a restart it must be fetched again.
            inputs = (queue for queue in self._merge.queues.values() if not queue.sorts)
            self._record_waits |= any(q.has_more and q.needs_input() for q in inputs)

    def _limit_caches(self) -> Work:
        if (size := self.cache_bytes) > self.cache_max_bytes:
            yield from self._flush()
            for cache in self._caches:
                cache.evict(1 - self.cache_max_bytes / 2 / size)
        elif any(cache.dirty > cache.max_dirty for cache in self.merging_caches):
            yield from self._empty_caches()

    def _run_chunk(self, wait_for: Collection[str], goal: int) -> None:
        task, metrics, previous = self._task, self.metrics, None
        while metrics.processed < goal and (turn := self._merge.next_turn(wait_for)):
            if previous is not None and previous.deferred != turn.queue.deferred:
                # End the chunk, or this input would overtake records that wait in a deferred step.
                return
            if turn.queue.deferred and task.nth_timer:
                # Timers cannot pause while a deferred step forwards records to their processor. So
                # a record that makes many of them due must be the first of its chunk.
                crowded = min(due(self._chunk) for due in task.nth_timer)
                if task.stream_time < crowded:
                    if (time := turn.queue.next_time()) >= crowded and previous is not None:
                        return
                    turn = turn._replace(limit=min(turn.limit, max(crowded - 1, time)))
            previous = turn.queue
            before = with_connections(copy_context())
            (context := before.copy()).run(self._run, turn, goal - metrics.processed, context)
            keep_connections(before, context)
            if task.punctuation_due or self._slicer.is_over():
                return

    def _run(self, turn: Turn, count: int, context: Context) -> None:
        """Process up to `count` records of one queue. This is the engine's inner loop.

        It runs in `context`, and ends after a record that has changed a variable there. That costs
        less than a copy for each record.
        """
        unchanged, slicer = context.copy(), self._slicer
        queue, limit, stop = turn
        task, rows, times, step = self._task, queue.rows, queue.times, queue.step
        first, latest, source = queue.index, -1, queue.source
        advance = task.watermarks.advancer(source)
        capped = queue.sorts or queue.node in task.timing.overtaken
        task.topic, stop = queue.topic, min(stop, first + count)
        check, moves_time = first + _RECORDS_PER_CHECK, queue.moves_time
        for index in range(first, stop):
            _, key, value, timestamp, task.headers, error, _, _, _ = task.row = rows[index]
            if (time := times[index]) > latest:
                if (latest := time) > limit:
                    stop = index
                    break
                if latest > task.stream_time:
                    task.stream_time = latest
                if capped and latest > source.cap:
                    source.cap = latest
                if latest > source.time and moves_time:
                    source.time = latest
                if advance is not None:
                    advance()
                    if slicer.paused:
                        stop, self._record_waits = index, True
                        break
            if timestamp >= 0:
                step(key, value, timestamp)
            elif error is None:
                task.drop("its extracted timestamp is negative")
            else:
                task.failed("deserialization", queue.node.name, error, advice=_advice(queue, index))
            if task.punctuation_due or slicer.interrupted or context != unchanged:
                stop = index + 1
                break
            if index == check:
                check += _RECORDS_PER_CHECK
                if slicer.is_over():
                    stop = index + 1
                    break
        if stop > first:
            queue.index, queue.position = stop, offset_of(rows[stop - 1]) + 1
        task.metrics.processed += stop - first
        self._active_ms[queue.node] = task.now_ms

    def _settle(self) -> Generator[AsyncCalls, None, bool]:
        """Finish the records that deferred steps have collected.

        Returns whether any step had async calls to await.
        """
        waited = False
        for step in self._deferred:
            if not (count := len(step.pending)):
                continue
            began = self._clock_ms()
            if (calls := step.start()) is not None:
                yield calls
                took_ms, waited = self._clock_ms() - began, True
                self.effort.add_calls(step, calls.rounds, took_ms, calls.idle_ms)
                self._fixed_ms[step] = int(calls.idle_ms / max(calls.rounds, 1))
                step.finish(calls)
            elif len(step.pending) < count and step.round_size < FOREVER:
                least = min(self._clock_ms() - began, self._fixed_ms.get(step, ASYNC_SLICE_MS))
                self._fixed_ms[step] = least
                self.effort.fixed_ms += least
        self._task.enter()
        return waited

    def _time_of(self, schedule: Schedule) -> int:
        return self._task.now_ms if schedule.watermark is None else schedule.watermark.time

    def _fire(self, schedules: list[Schedule]) -> Work:
        for schedule in sorted(schedules, key=attrgetter("due")):
            if schedule.due <= (time := self._time_of(schedule)):
                schedule.skip_past(time)
                self._task.timestamp = time
                self.metrics.punctuations += 1
                yield from self._call(schedule.node, schedule.punctuator, time)
        schedules[:] = [schedule for schedule in schedules if schedule.due != FOREVER]

    def _call(self, node: str | None, function: Callable[..., object], *arguments: object) -> Work:
        """Call a function, such as a punctuator, while there is no current input record.

        Afterwards, finish the records that the function has forwarded to deferred steps.
        """
        self._task.enter()
        with self._handling(node), self._task.surroundings.span(node) if node else nullcontext():
            finished("A punctuator", run_isolated(function, *arguments))
            if self._record_waits:
                self._task.pass_on_updates()
            else:
                self._task.record_done()
        yield from self._settle()

    def _punctuate_by_stream_time(self) -> Work:
        task = self._task
        if task.punctuation_due and not self.unfinished:
            task.punctuation_due = False
            yield from self._fire(task.stream_schedules)
            for schedule in task.stream_schedules:
                assert schedule.watermark is not None
                schedule.watermark.due = min(schedule.watermark.due, schedule.due)

    def _advance(self) -> Work:
        """Advance the watermarks outside any record, and emit the results that become due."""
        if self._task.watermarks.all and not self.unfinished:
            yield from self._call(None, self._task.watermarks.advance)
            yield from self._punctuate_by_stream_time()

    def _flush_for_commit(self) -> Work:
        yield from self._flush(commits=True)
        self._task.committing = True
        yield from self._settle()
        self._task.committing = False
        for save in self._task.before_commit:
            save()

    def _flush(self, *, commits: bool = False) -> Work:
        yield from self._settle()
        yield from self._empty_caches(commits=commits)
        for sweep in self._sweeps:
            yield from self._call(None, self._slicer.run, sweep)
            yield from self._empty_caches(commits=commits)
        for action in self._task.after_flush:
            yield from self._call(None, action)
            yield from self._advance()
            yield from self._empty_caches()
        for cache in self._caches:
            cache.checkpoint()

    def _empty_caches(self, *, commits: bool = False) -> Work:
        began, updates, outer = self._clock_ms(), self.dirty, self.effort
        self.effort = effort = Effort()
        while dirty := next((cache for cache in self._caches if cache.dirty), None):
            yield from self._call(None, dirty.flush)
        self.effort = outer
        outer.fixed_ms += effort.fixed_ms
        if updates and self._pace is not None:
            # The caches split the limit on updates, but each alone must be able to fill a round.
            effort.rounds /= len(self.merging_caches)
            self._pace.flushed(updates, self._clock_ms() - began, effort, commits=commits)


def _advice(queue: InputQueue, index: int) -> str | None:
    """Return advice for an unreadable record. A null key or value proves nothing about a serde."""
    _, _, _, _, _, _, bad_key, _, _ = queue.rows[index]
    for _, _, _, _, _, error, key, value, _ in queue.rows[index + 1 : index + 20]:
        if error is None and value is not None and (key is not None or bad_key is None):
            return (
                "Later records can be read. To skip those that cannot, set deserialization_exception_"
                "handler=log_and_continue, and errors_dead_letter_queue_topic_name to keep a copy."
            )
    return queue.advice()


class GlobalExecutor:
    """Keeps the global stores up to date. Each `update` is flushed to the backends immediately."""

    def __init__(
        self,
        plan: TopologyPlan,
        backends: Mapping[str, Backend],
        config: TaskConfig,
        now_ms: int,
        surroundings: Surroundings | None = None,
        trusts_brokers: Callable[[str], bool] | None = None,
    ) -> None:
        self.stores: dict[str, Any] = {}
        """A read-only view of each global store, by name."""
        self._executors: dict[object, TaskExecutor] = {}
        for sub in plan.global_subtopologies.values():
            executor = TaskExecutor(
                plan,
                sub.id,
                0,
                backends,
                config,
                now_ms,
                surroundings=surroundings,
                trusts_brokers=trusts_brokers,
            )
            self._executors[sub.sources[0].topic] = executor
            self.stores |= {name: executor.store(name) for name in sub.stores}

    def update(self, batch: InputBatch, now_ms: int) -> None:
        """Apply records of any partition of a global topic."""
        executor = self._executors[batch.topic]
        executor._task.partition = batch.partition
        executor.add(batch)
        executor.process(now_ms, max_records=len(batch.offsets))
        executor.punctuate(now_ms)
        executor.flush(now_ms)

    def store(self, name: str) -> Any:
        """A read-only view of a global store."""
        return self.stores[name]

    def take_output(self) -> list[OutputBatch]:
        """Remove and return the records to send, which are dead-letter records."""
        return [batch for executor in self._executors.values() for batch in executor.take_output()]

    def close(self) -> None:
        """Close the processors."""
        for executor in self._executors.values():
            executor.close()
