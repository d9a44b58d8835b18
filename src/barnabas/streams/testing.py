"""`TopologyTestDriver`: runs a topology in the test's own thread, without a broker."""

import asyncio
import warnings
import weakref
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import asdict, dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final, Generic, Self, TypeVar, Unpack, overload

from barnabas.client.config import ProducerConfig
from barnabas.host.clock import wall_ms
from barnabas.records.record import Headers
from barnabas.serialization.base import Context, Part
from barnabas.streams.config import own_settings
from barnabas.streams.loop_use import hides_loop
from barnabas.streams.options import TaskOptions
from barnabas.streams.surroundings import HostSurroundings
from barnabas.streams.topology.batches import AsyncCalls, OutputBatch, RecordColumns
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.dsl.table import KTable, name_of_store
from barnabas.streams.topology.engine.executor import GlobalExecutor, TaskExecutor
from barnabas.streams.topology.engine.inputs import UpstreamProgress
from barnabas.streams.topology.engine.merge import Ordering
from barnabas.streams.topology.engine.metadata import TaskTimes
from barnabas.streams.topology.engine.task import TaskMetrics
from barnabas.streams.topology.errors import StreamsError, TopologyError
from barnabas.streams.topology.graph import Node, SinkNode, SourceNode, ancestors
from barnabas.streams.topology.names import check_options
from barnabas.streams.topology.processor import Record
from barnabas.streams.topology.serdes import BYTES, Serde, bind
from barnabas.streams.topology.state.backend import MemoryBackend
from barnabas.streams.topology.state.spec import StoreOf, StoreSpec
from barnabas.streams.topology.state.stores import KeyValueStore
from barnabas.streams.topology.timing import Timing, is_held_back, sources_of
from barnabas.streams.topology.topology import Topology
from barnabas.streams.topology.windows import Windowed, millis
from barnabas.telemetry import get_logger

__all__ = ["InputTopic", "K", "OutputTopic", "TopologyTestDriver", "V"]

K = TypeVar("K")
V = TypeVar("V")
S = TypeVar("S")

RawRecord = Record[bytes | None, bytes | None]

_SETTINGS: Final = list(TaskOptions.__annotations__)
_MAX_ROUNDS: Final = 100_000
_CENTURY_MS: Final = 100 * 365 * 86_400_000
_HELD: Final = (
    "A join of final windows was still waiting for a quiet side when the driver was closed. "
    "To see its results earlier, call driver.advance_wall_clock(timedelta(seconds={:g}))."
)


def _warn_of_refusal(error: Exception) -> None:
    """This is no error, because a test's settings need not be those of the application."""
    warnings.warn(f"An application with these settings would not start: {error}", stacklevel=1)


class TopologyTestDriver:
    """Runs a topology in the test's own thread, without a broker.

    Every topic has one partition, and each input record is processed and committed immediately.
    Tests may use any date of the next hundred years. To test how production treats timestamps that
    are far ahead of the wall clock, give `start_ms` and `timestamp_skew_max_ms`. A result or a
    store's entry that exceeds `max.request.size` gives a `UserWarning`, and so does a setting or a
    join that a start would refuse. Plain steps see an event loop if they would under `run()`.

    Reading changes no result. A join of final windows waits for a quiet side until the wall clock
    is `source.idle.ms` past the last input record, or the driver is closed.

    Args:
        topology: The result of `StreamsBuilder.build`.
        config: The application's settings. Those that concern brokers are ignored.
        application_id: The prefix of internal topics. By default that of `config`, or "test".
        start_ms: The wall clock, which only `advance_wall_clock` moves.
        **settings: The fields of `TaskConfig`, such as `default_value_serde`, and `steps_event_loop`.

    Raises:
        TopologyError: The topology is invalid.

    Example:
        lines.map_values(str.upper).to("shouts")
        with TopologyTestDriver(builder.build()) as driver:
            driver.input_topic("lines").pipe("ann", "hello")
            assert driver.output_topic("shouts").read() == [("ann", "HELLO")]
    """

    def __init__(
        self,
        topology: Topology,
        config: Mapping[str, Any] | None = None,
        *,
        application_id: str | None = None,
        start_ms: int = 0,
        **settings: Unpack[TaskOptions],
    ) -> None:
        if not isinstance(topology, Topology):
            raise TypeError("TopologyTestDriver takes a Topology: call builder.build().")
        check_options(settings, _SETTINGS)
        given = {name.replace(".", "_"): value for name, value in (config or {}).items()}
        given.update(settings)
        runtime, self._config = own_settings(given, _warn_of_refusal)
        limited = not given.keys().isdisjoint({"timestamp_after_max_ms", "timestamp_skew_max_ms"})
        if not (limited and start_ms):
            lead = max(wall_ms() - start_ms, 0) + (0 if limited or start_ms else _CENTURY_MS)
            skew, after = self._config.timestamp_skew_max_ms, self._config.timestamp_after_max_ms
            self._config = replace(
                self._config,
                timestamp_skew_max_ms=skew + lead,
                timestamp_after_max_ms=None if after is None else after + lead,
            )
        size = str(given.get("producer_max_request_size", given.get("max_request_size")))
        self._max_bytes = int(size) if size.isdecimal() else ProducerConfig().max_request_size
        self._topology = topology
        self._plan = topology.plan(application_id or given.get("application_id", "test"))
        try:
            Timing(self._plan, sorts=runtime.max_task_idle_ms >= 0).check()
        except TopologyError as error:
            _warn_of_refusal(error)
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop = self._runner.get_loop()
        self._started: weakref.WeakSet[asyncio.Task[Any]] = weakref.WeakSet()
        """The loop's tasks. `asyncio.all_tasks` would walk those of the whole process."""
        self._loop.set_task_factory(partial(_start_task, self._started))
        weakref.finalize(self, self._loop.close)
        self._thread = ThreadPoolExecutor(1)
        """Runs `_loop`, since the test's own thread may already run an event loop."""
        hides = hides_loop(runtime.steps_event_loop, self._plan, self._config)
        self._surroundings = HostSurroundings(None if hides else self._loop)
        self._timing = timing = Timing(self._plan, sorts=False)
        in_order = frozenset(source for source in timing.sources if not is_held_back(source))
        self._ordering = Ordering(timing, in_order)
        self._passed: dict[SourceNode, UpstreamProgress] = {}
        self._now_ms = self._piped_ms = start_ms
        self._idle_ms = runtime.source_idle_ms
        self._offsets: dict[str, int] = {}
        self._unread: dict[str, deque[RawRecord]] = {}
        self._changelogs: dict[str, list[OutputBatch]] = {}
        self._in_flight: deque[tuple[str, list[RawRecord]]] = deque()
        self._written: set[str] = set()
        self._closed = False
        backends = {name: MemoryBackend() for name in topology.stores}
        self._globals = GlobalExecutor(
            self._plan, backends, self._config, start_ms, self._surroundings
        )
        self._tasks = {number: self._open(number, "") for number in self._plan.subtopologies}
        self._commit()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if self._release_held() and error is not None:
            error.add_note(_HELD.format(self._idle_ms / 1000))
        self.close()

    @overload
    def input_topic(self, topic: str, *, key: Serde[K], value: Serde[V]) -> InputTopic[K, V]: ...
    @overload
    def input_topic(self, topic: str, *, key: Serde[K]) -> InputTopic[K, Any]: ...
    @overload
    def input_topic(self, topic: str, *, value: Serde[V]) -> InputTopic[Any, V]: ...
    @overload
    def input_topic(
        self, topic: str, *, key: Serde[Any] | None = None, value: Serde[Any] | None = None
    ) -> InputTopic[Any, Any]: ...
    def input_topic(
        self, topic: str, *, key: Serde[Any] | None = None, value: Serde[Any] | None = None
    ) -> InputTopic[Any, Any]:
        """Return a writer for an input `topic`.

        Args:
            key, value: The serdes. By default those of the source that reads it.

        Raises:
            TopologyError: The topology does not read it.
        """
        subs = {**self._plan.subtopologies, **self._plan.global_subtopologies}.values()
        sources = [source for sub in subs for source in sub.sources]
        found = next((source for source in sources if source.matches(topic)), None)
        if found is None:
            known = ", ".join(str(source.topic) for source in sources)
            raise TopologyError(f"The topology does not read {topic!r}. It reads: {known}.")
        node = self._topology.nodes[found.node]
        assert isinstance(node, SourceNode)
        return InputTopic(self, _Serdes(self._config, topic, key or node.key, value or node.value))

    @overload
    def output_topic(
        self, topic: str, *, key: Serde[K], value: Serde[V]
    ) -> OutputTopic[K, V | None]: ...
    @overload
    def output_topic(self, topic: str, *, key: Serde[K]) -> OutputTopic[K, Any]: ...
    @overload
    def output_topic(self, topic: str, *, value: Serde[V]) -> OutputTopic[Any, V | None]: ...
    @overload
    def output_topic(
        self, topic: str, *, key: Serde[Any] | None = None, value: Serde[Any] | None = None
    ) -> OutputTopic[Any, Any]: ...
    def output_topic(
        self, topic: str, *, key: Serde[Any] | None = None, value: Serde[Any] | None = None
    ) -> OutputTopic[Any, Any]:
        """Return a reader for an output or internal `topic`.

        Args:
            key, value: The serdes. By default those of its sink.

        Raises:
            TopologyError: The topology does not write it.
        """
        sinks = [node for node in self._topology.nodes.values() if isinstance(node, SinkNode)]
        named = [s for s in sinks if topic in (s.topic, f"{self._plan.application_id}-{s.topic}")]
        copies = (
            self._config.errors_dead_letter_queue_topic_name,
            self._config.late_records_topic_name,
        )
        if topic in (*copies, *self._plan.internal_topics):
            named = named or [SinkNode(name="", topic=topic, key=BYTES, value=BYTES)]
        sink = next(iter(named or [sink for sink in sinks if callable(sink.topic)]), None)
        if sink is None:
            known = ", ".join(dict.fromkeys(str(s.topic) for s in sinks if not s.internal))
            raise TopologyError(f"The topology does not write {topic!r}. It writes: {known}.")
        serdes = _Serdes(self._config, topic, key or sink.key, value or sink.value)
        return OutputTopic(self._unread.setdefault(topic, deque()), serdes)

    def produced_topic_names(self) -> set[str]:
        """Return the topics that have been written, including changelogs and repartition topics."""
        return set(self._written)

    @overload
    def store(self, name: StoreOf[S]) -> S: ...
    @overload
    def store(self, name: str | StoreSpec | KTable[Windowed[Any], Any]) -> Any: ...
    @overload
    def store(self, name: KTable[K, V]) -> KeyValueStore[K, V]: ...
    def store(self, name: str | StoreSpec | KTable[Any, Any]) -> Any:
        """Return a store, to read or to fill. A global store is read-only.

        Args:
            name: The store's name, definition or table.

        Raises:
            TopologyError: No processor uses it.
        """
        name = name_of_store(name)
        if name in self._globals.stores:
            return self._globals.store(name)
        for number, task in self._tasks.items():
            if name in self._plan.subtopologies[number].stores:
                return task.writable_store(name)
        known = ", ".join(self._topology.stores) or "none"
        raise TopologyError(f"No processor uses a store {name!r}. The stores are: {known}.")

    @property
    def metrics(self) -> dict[str, int]:
        """The counters, summed over all tasks.

        The keys are `processed`, `dropped`, `late`, `punctuations` and `dead_letters`.
        """
        counts = [asdict(task.metrics) for task in self._tasks.values()]
        return {name: sum(count[name] for count in counts) for name in asdict(TaskMetrics())}

    def advance_wall_clock(self, duration: timedelta) -> None:
        """Move the wall clock by `duration`, and run what becomes due.

        Example:
            driver.advance_wall_clock(timedelta(minutes=1))
        """
        self._now_ms += millis("duration", duration)
        for number, task in self._tasks.items():
            with self._running(task):
                task.punctuate(self._now_ms)
            if self._config.window_idle_close_ms is not None:
                nodes = self._plan.subtopologies[number].nodes
                inputs = [n for n in nodes if isinstance(n, SourceNode) and n.writer is None]
                with self._running(task):
                    task.idle(self._now_ms, self._now_ms, inputs)
            self._commit()
        if self._now_ms - self._piped_ms >= self._idle_ms:
            self._stop_waiting()

    def restart(self) -> None:
        """Discard all local state, and resume from the changelogs and the committed offsets."""
        self._commit()
        for number, task in self._tasks.items():
            task.close()
            self._tasks[number] = self._open(number, task.commit_metadata())
        self._passed.clear()

    def close(self) -> None:
        """Close the processors."""
        self._release_held()
        self._closed = True
        self._globals.close()
        for executor in self._tasks.values():
            executor.close()
        if not self._loop.is_closed():
            self._thread.submit(self._runner.close).result()
            self._thread.shutdown()

    def pipe(self, topic: str, records: Iterable[RawRecord]) -> None:
        """Process serialized `records` of `topic` as one batch, through the whole topology.

        Raises:
            RecordError: A record failed, and its handler did not skip it.
            StreamsError: The driver is closed, or has failed on an earlier record.
        """
        if self._closed:
            raise StreamsError("The driver is closed, or has failed on an earlier record.")
        batch, self._piped_ms = list(records), self._now_ms
        self._deliver(topic, batch)
        self._commit(batched=len(batch) > 1)

    @property
    def wall_clock_ms(self) -> int:
        """The current time on the driver's simulated wall clock."""
        return self._now_ms

    def _open(self, number: int, metadata: str) -> TaskExecutor:
        stores = self._plan.subtopologies[number].stores
        backends = {name: MemoryBackend() for name in stores}
        for name, spec in stores.items():
            horizon = TaskTimes.decode(metadata).horizon(self._plan.stored_name(name))
            for log in self._changelogs.get(name, ()):
                columns = log.timestamps, log.keys, log.values, log.headers
                batch = RecordColumns(log.topic, 0, range(len(log)), *columns)
                spec.restore(backends[name], batch, horizon)
        arguments = self._plan, number, 0, backends, self._config, self._now_ms
        return TaskExecutor(
            *arguments,
            global_stores=self._globals,
            metadata={"": metadata},
            ordering=self._ordering,
            surroundings=self._surroundings,
        )

    def _deliver(self, topic: str, records: list[RawRecord]) -> None:
        first = self._offsets.get(topic, 0)
        self._offsets[topic] = first + len(records)
        columns = (
            [getattr(r, name) for r in records] for name in ("timestamp", "key", "value", "headers")
        )
        batch = RecordColumns(topic, 0, range(first, first + len(records)), *columns)
        if any(sub.sources[0].matches(topic) for sub in self._plan.global_subtopologies.values()):
            with self._running(self._globals):
                self._globals.update(batch, self._now_ms)
        for number, task in self._tasks.items():
            if any(source.matches(topic) for source in self._plan.subtopologies[number].sources):
                task.add(batch)
                while task.buffered(topic):
                    with self._running(task):
                        task.process(self._now_ms)
                self._flush(task)

    def _release_held(self) -> bool:
        """Stop waiting for good. Return whether that has released windows, which the test missed."""
        before = [task.final_joins() for task in self._tasks.values()]
        self._stop_waiting()
        if has_released := before != [task.final_joins() for task in self._tasks.values()]:
            get_logger("barnabas.streams").warning(_HELD.format(self._idle_ms / 1000))
        return has_released

    def _stop_waiting(self) -> None:
        """Treat the inputs of the joins of final windows as idle."""
        if not self._closed:
            for join in [join for task in self._tasks.values() for join in task.final_joins()]:
                self._follow_peers(ancestors([join]))
                self._pass_quiet_sides()

    def _pass_quiet_sides(self) -> None:
        for task in self._tasks.values():
            with self._running(task):
                task.stop_waiting(self._now_ms)
            self._commit()

    def _follow_peers(self, nodes: set[Node]) -> None:
        """Move each input among `nodes` to the time of those that it follows when it is idle."""
        times = {
            node: self._tasks[self._timing.sub_of[node].id].source_time(node)
            for node in self._timing.windowed & nodes
            if node.writer is None
        }
        for node, own in times.items():
            peers = self._timing.peers[node] & times.keys()
            own.time = max([own.time, *(times[peer].time for peer in peers)])

    def _flush(self, task: TaskExecutor) -> None:
        with self._running(task):
            task.flush(self._now_ms)
        # Drop the caches, so that tests see values as they would be after a restart.
        task.drop_caches()

    def _commit(self, batched: bool = False) -> None:
        for task in self._tasks.values():
            self._flush(task)
        for _ in range(_MAX_ROUNDS):
            if not self._in_flight:
                if self._pass_watermark():
                    continue
                # Let the tasks that steps have started run.
                if not all(each.done() for each in self._started):
                    self._thread.submit(self._runner.run, _gather(AsyncCalls([], 1))).result()
                return
            topic, records = self._in_flight.popleft()
            for batch in [records] if batched else ([record] for record in records):
                self._deliver(topic, batch)
        raise StreamsError("The topology keeps feeding its own input.")

    def _pass_watermark(self) -> bool:
        """Carry one watermark across a repartition topic. Return False if none has moved."""
        timing = self._timing
        if not timing.timed:
            return False
        times = {n: TaskTimes.decode(task.commit_metadata()) for n, task in self._tasks.items()}
        held: dict[SourceNode, int] = {}
        for source in timing.sources:
            if source.writer is None or (number := timing.sub_of[source].id) not in timing.timed:
                continue
            sink = times[timing.sub_of[source.writer].id].sink(timing.topic(source))
            held[source] = min(
                sink.held, *(held.get(s, sink.held) for s in sources_of(source.writer))
            )
            watermark = max(sink.watermark, min(sink.sent, held[source]))
            others = (times[number].source(timing.topic(s)).time for s in timing.siblings(source))
            progress = UpstreamProgress(watermark, min(held[source], max(others, default=-1)))
            if progress != self._passed.get(source):
                self._passed[source], task = progress, self._tasks[number]
                task.observe(timing.topic(source), progress)
                with self._running(task):
                    task.process(self._now_ms)
                self._flush(task)
                return True
        return False

    @contextmanager
    def _running(self, executor: TaskExecutor | GlobalExecutor) -> Iterator[None]:
        try:
            yield
            while isinstance(executor, TaskExecutor) and (calls := executor.awaiting()):
                self._thread.submit(self._runner.run, _gather(calls)).result()
                executor.resume()
        except StreamsError:
            self._closed = True
            raise
        finally:
            for output in executor.take_output():
                # In an application, partitioners run in the producer, which needs its loop.
                with HostSurroundings(self._loop).blocking() if output.routes else nullcontext():
                    parts = output.split(1, len) if output.routes else [output]
                for part in parts:
                    self._collect(part)

    def _collect(self, output: OutputBatch) -> None:
        records = list(map(Record, output.keys, output.values, output.timestamps, output.headers))
        if any(len(r.key or b"") + len(r.value or b"") > self._max_bytes for r in records):
            # This is no error, because the test may lack settings that the application has.
            warnings.warn(
                f"An application could not write this record to {output.topic!r}: it exceeds "
                f"max.request.size ({self._max_bytes}). Make it smaller, or raise that setting, also "
                "in the driver's config, and the topic's max.message.bytes.",
                stacklevel=1,
            )
        self._written.add(output.topic)
        self._unread.setdefault(output.topic, deque()).extend(records)
        if output.store is not None:
            self._changelogs.setdefault(output.store, []).append(output)
        else:
            self._in_flight.append((output.topic, records))


async def _gather(calls: AsyncCalls) -> None:
    await asyncio.gather(*calls.workers(), return_exceptions=True)


@dataclass(frozen=True, slots=True)
class _Serdes:
    config: TaskConfig
    topic: str
    key: Any
    value: Any

    def convert(self, part: Part, item: Any, headers: Headers, method: str) -> Any:
        codec = bind(self.key if part == "key" else self.value, self.config, self.topic, part)
        if item is not None and codec.serde is not None:
            return getattr(codec.serde, method)(item, Context(self.topic, part, headers))
        return codec.dump(item) if method == "serialize" else codec.load(item)

    def record(self, record: Record[Any, Any], method: str) -> Record[Any, Any]:
        key = self.convert("key", record.key, record.headers, method)
        value = self.convert("value", record.value, record.headers, method)
        return Record(key, value, record.timestamp, record.headers)


class InputTopic(Generic[K, V]):
    """Writes records to a topology under test. Errors are those of `TopologyTestDriver.pipe`.

    Example:
        driver.input_topic("lines").pipe("ann", "hello", timestamp=1_000)
        driver.input_topic("lines").pipe_batch([Record("ann", "a", 0), Record("bo", "b", 1)])
    """

    def __init__(self, driver: TopologyTestDriver, serdes: _Serdes) -> None:
        self._driver = driver
        self._serdes = serdes

    def pipe(
        self,
        key: K | None,
        value: V | None,
        timestamp: int | datetime | None = None,
        headers: Iterable[tuple[str, bytes | None]] = (),
    ) -> None:
        """Process one record.

        Args:
            key, value: The record, before serialization.
            timestamp: Milliseconds or a `datetime`. By default the driver's wall clock.
            headers: (name, bytes) pairs.
        """
        if isinstance(timestamp, datetime):
            timestamp = round(timestamp.timestamp() * 1000)
        time = self._driver.wall_clock_ms if timestamp is None else timestamp
        self.pipe_batch([Record(key, value, time, tuple(headers))])

    def pipe_batch(self, records: Iterable[Record[Any, Any]]) -> None:
        """Process `records` with one commit after them all, so that caches merge their updates."""
        raw = [self._serdes.record(record, "serialize") for record in records]
        self._driver.pipe(self._serdes.topic, raw)


class OutputTopic(Generic[K, V]):
    """Reads what a topology under test has written. Each record is returned once.

    Example:
        driver.input_topic("lines").pipe("ann", "hello")
        assert driver.output_topic("copies").read_values() == ["hello"]
    """

    def __init__(self, unread: deque[RawRecord], serdes: _Serdes) -> None:
        self._unread = unread
        self._serdes = serdes

    def __len__(self) -> int:
        return len(self._unread)

    def read_records(self) -> list[Record[K, V]]:
        """Return the unread records, with their timestamps and headers."""
        records = [self._serdes.record(record, "deserialize") for record in self._unread]
        self._unread.clear()
        return records

    def read(self) -> list[tuple[K, V]]:
        """Return the unread records as (key, value) pairs."""
        return [(record.key, record.value) for record in self.read_records()]

    def read_values(self) -> list[V]:
        """Return the values of the unread records."""
        return [record.value for record in self.read_records()]

    def read_dict(self) -> dict[K, V]:
        """Return the last value of each key among the unread records."""
        return dict(self.read())


def _start_task(
    started: weakref.WeakSet[asyncio.Task[Any]],
    loop: asyncio.AbstractEventLoop,
    work: Any,
    **options: Any,
) -> asyncio.Task[Any]:
    started.add(task := asyncio.Task(work, loop=loop, **options))
    return task
