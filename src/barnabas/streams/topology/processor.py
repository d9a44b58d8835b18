"""The Processor API: steps written as classes, with stores and punctuators."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum
from functools import partial
from operator import attrgetter
from typing import Any, Generic, NamedTuple, TypeVar, overload

from barnabas.context_variables import run_isolated
from barnabas.records.record import Headers
from barnabas.streams.topology.engine.slices import Job
from barnabas.streams.topology.engine.task import Schedule, Wiring
from barnabas.streams.topology.engine.watermark import Hold
from barnabas.streams.topology.errors import StreamsError, TopologyError
from barnabas.streams.topology.functions import check_sync, finished, refuse_coroutine
from barnabas.streams.topology.graph import Operator, Step
from barnabas.streams.topology.rows import offset_of
from barnabas.streams.topology.state.spec import StoreOf, StoreSpec
from barnabas.streams.topology.state.timers import TimerStore
from barnabas.streams.topology.windows import FOREVER, epoch_ms, millis

K = TypeVar("K")
V = TypeVar("V")
KOut = TypeVar("KOut")
VOut = TypeVar("VOut")
S = TypeVar("S")

_FIRST_DUE = attrgetter("_first_due")


@dataclass(frozen=True, slots=True)
class Record(Generic[K, V]):
    """A record as a processor sees it. `timestamp` is in milliseconds.

    Example:
        Record("ann", 1, timestamp=0).with_value(2).with_headers([("unit", b"kg")])
    """

    key: K
    value: V
    timestamp: int
    headers: Headers = ()

    def with_key(self, key: KOut) -> Record[KOut, V]:
        """Return a copy with this `key`."""
        return Record(key, self.value, self.timestamp, self.headers)

    def with_value(self, value: VOut) -> Record[K, VOut]:
        """Return a copy with this `value`."""
        return Record(self.key, value, self.timestamp, self.headers)

    def with_timestamp(self, timestamp: int | datetime) -> Record[K, V]:
        """Return a copy with this `timestamp`: milliseconds, or a `datetime` with a time zone."""
        time = epoch_ms(timestamp) if isinstance(timestamp, datetime) else timestamp
        return Record(self.key, self.value, time, self.headers)

    def with_headers(self, headers: Iterable[tuple[str, bytes | None]]) -> Record[K, V]:
        """Return a copy with these `headers`: (name, bytes) pairs."""
        return Record(self.key, self.value, self.timestamp, tuple(headers))


class RecordMetadata(NamedTuple):
    """The topic, partition and offset of the current input record."""

    topic: str
    partition: int
    offset: int


class PunctuationType(Enum):
    """The clock that a punctuator follows."""

    STREAM_TIME = "stream_time"
    WALL_CLOCK_TIME = "wall_clock_time"


class ProcessorContext(Generic[KOut, VOut]):
    """A processor's access to its task. `Processor.init` receives it.

    Example:
        class Heartbeat(Processor):
            def init(self, context):
                context.schedule(timedelta(seconds=10), PunctuationType.STREAM_TIME, self.beat)

            def beat(self, time_ms):
                self.context.forward(Record("heartbeat", {}, time_ms))

            def process(self, record):
                self.context.forward(record)

        orders.process(Heartbeat).to("with-heartbeats")
    """

    def __init__(self, wiring: Wiring) -> None:
        self._wiring = wiring
        self._task = wiring.task
        self.application_id = self._task.application_id
        self.task_id = self._task.id
        self.fixed_key: tuple[Any] | None = None
        self._input_time: int | None = None
        self._keeps_keys = False
        self._timers: dict[TimerStore[Any], Callable[[Any, int], None]] = {}
        """The stores whose timers follow the watermark, with their callbacks."""
        task = self._task
        self._output = wiring.restamping_watermark() if wiring.node.is_user_processor else None
        resumed = min(task.saved.stream_time, task.saved.watermark)
        name = f"processor-{len(task.closers)}:time"
        self._watermark = task.watermarks.at([wiring.node], task.saved.get(name, resumed))
        # Punctuators follow all inputs of the task, not only those upstream of this processor.
        self._watermark.sources += task.watermarks.sources.values()
        self._watermark.job.work = self._request_punctuation
        task.counters[name] = self._punctuated_time

    def _punctuated_time(self) -> int:
        """Return the watermark to commit, which must not pass a punctuation that waits for a job."""
        task, mark = self._task, self._watermark
        waiting = task.stream_schedules if task.punctuation_due else ()
        return min([mark.time, *(each.due - 1 for each in waiting if each.watermark is mark)])

    def _request_punctuation(self) -> None:
        self._task.punctuation_due, self._watermark.due = True, FOREVER

    @property
    def record_metadata(self) -> RecordMetadata | None:
        """The topic, partition and offset of the input record. None in a punctuator."""
        task = self._task
        return (
            None
            if task.topic is None
            else RecordMetadata(task.topic, task.partition, offset_of(task.row))
        )

    @property
    def stream_time_ms(self) -> int:
        """The largest timestamp that the task has seen, or -1."""
        return self._task.stream_time

    @property
    def watermark_ms(self) -> int:
        """The event time up to which this processor's input counts as complete, in milliseconds.

        Unlike `stream_time_ms`, it waits for records that may still come from a slower upstream
        task, or from an earlier step that delays its results. Stream-time punctuators run by this
        time. Use it to decide that a period, such as an hour, has had all its records.
        """
        return self._watermark.time

    @property
    def system_time_ms(self) -> int:
        """The wall-clock time at which the task began to process the current batch of records."""
        return self._task.now_ms

    def forward(self, record: Record[KOut, VOut], to: str | None = None) -> None:
        """Pass a record downstream.

        Args:
            record: The record.
            to: The name of one child. By default all children get it.

        Raises:
            TopologyError: There is no such child, or `process_values` changed the key.
            ValueError: The timestamp is negative, or too far in the future.
        """
        if not isinstance(record, Record):
            raise TypeError("forward takes a Record, such as record.with_value(...).")
        if not isinstance(record.timestamp, int) or record.timestamp < 0:
            raise ValueError(f"A timestamp is milliseconds from 0 on, not {record.timestamp!r}.")
        if self.fixed_key is not None and record.key != self.fixed_key[0]:
            raise TopologyError("process_values must not change the key. Use process for that.")
        step = self._wiring.forward if to is None else self._wiring.children.get(to)
        if step is None:
            known = ", ".join(self._wiring.children) or "none"
            raise TopologyError(f"{self._wiring.name} has no child {to!r}. Its children: {known}.")
        task = self._task
        if record.timestamp > task.timestamp:
            task.check_timestamp(record.timestamp)
        saved = task.headers, task.timestamp
        if self._output is not None:
            original = self._output.time if self._input_time is None else self._input_time
            task.stamp(self._output, record.timestamp, original)
        task.headers = record.headers
        try:
            step(record.key, record.value, record.timestamp)
        finally:
            task.headers, task.timestamp = saved

    @overload
    def store(self, name: StoreOf[S]) -> S: ...
    @overload
    def store(self, name: str | StoreSpec) -> Any: ...
    def store(self, name: str | StoreSpec) -> Any:
        """Return a store that is connected to this processor, or a read-only global store.

        Args:
            name: The store's name, or its definition, which gives the result its types.

        Raises:
            TopologyError: The store is not connected.
        """
        return self._wiring.connected_store(name if isinstance(name, str) else name.name)

    def schedule(
        self,
        interval: timedelta,
        kind: PunctuationType,
        punctuator: Callable[[int], object],
        *,
        start_ms: int | None = None,
    ) -> Schedule:
        """Call a function periodically, until `cancel()` is called on the returned object.

        Args:
            interval: The time between calls. Missed calls are skipped.
            kind: The clock to follow.
            punctuator: Takes the time in milliseconds. It runs between records, and its errors go
                to `processing.exception.handler`.
            start_ms: When the first call is due. By default at the first record for stream time,
                and after one interval for the wall clock.

        Raises:
            ValueError: `interval` is less than 1 ms.
        """
        check_sync("A punctuator", punctuator, "time_ms")
        by_stream_time = PunctuationType(kind) is PunctuationType.STREAM_TIME
        every = millis("interval", interval, 1)
        watermark = self._watermark if by_stream_time else None
        return self._task.schedule(self._wiring.name, every, watermark, punctuator, start_ms)

    def on_timer(
        self,
        store: str | StoreOf[TimerStore[K]],
        kind: PunctuationType,
        callback: Callable[[K, int], object],
    ) -> None:
        """Call a function for each timer that becomes due. Call this in `init`; see `TimerStore`.

        Timers fire once, in order of time. By stream time, a timer fires before the record that
        takes the watermark to its time.

        Args:
            store: The name or the definition of a store from `Stores.timers`.
            kind: The clock to follow.
            callback: Takes the key, and the time at which the timer was due. Its errors go to
                `processing.exception.handler`.

        Raises:
            TopologyError: The store is not connected, holds no timers, or has a callback already.
        """
        check_sync("A timer's callback", callback, "key, due_ms")
        timers, task, mark = self.store(store), self._task, self._output
        if not isinstance(timers, TimerStore) or mark is None:
            raise TopologyError("on_timer is for a Processor with a store from Stores.timers(...).")
        if PunctuationType(kind) is PunctuationType.STREAM_TIME:
            self._timers[timers] = partial(self._call_timer, callback)
            task.nth_timer.append(timers._nth_due)
            mark.job.work = self._fire_timers
            mark.hold = Hold(int, lambda: False, lambda: mark.due)
            timers._connect(lambda: setattr(mark, "due", min(map(_FIRST_DUE, self._timers))))
            return

        def fire() -> Iterator[None]:
            now_ms = task.now_ms
            while timers._first_due <= now_ms:
                timers._fire_first(partial(self._call_timer, callback))
                yield

        job = Job(fire)
        schedule = task.schedule(self._wiring.name, 1, None, lambda _: task.slicer.run(job), None)
        # A schedule that is due at FOREVER would count as cancelled.
        timers._connect(lambda: setattr(schedule, "due", min(timers._first_due, FOREVER - 1)))

    def _fire_timers(self) -> Iterator[None]:
        while self._output is not None and self._output.due <= self._output.time:
            for timers, callback in self._timers.items():
                if timers._first_due == self._output.due:
                    timers._fire_first(callback)
                    break
            yield

    def _call_timer(self, callback: Callable[[Any, int], object], key: Any, due_ms: int) -> None:
        task, name = self._task, self._wiring.name
        origin, timestamp = task.origin(), task.timestamp
        task.enter()
        task.timestamp = self._input_time = due_ms
        self.fixed_key = (key,) if self._keeps_keys else None
        try:
            with task.surroundings.span(name):
                finished("A timer's callback", run_isolated(callback, key, due_ms))
        except Exception as error:
            task.failed("processing", name, error)
        task.pass_on_updates()
        self.fixed_key = self._input_time = None
        task.enter(origin)
        task.timestamp = timestamp

    def commit(self) -> None:
        """Request a commit. It happens soon, but not during this call."""
        self._task.commit_requested = True


class Processor(Generic[K, V, KOut, VOut]):
    """A step with state. Each task gets its own instance, with `context` set before `init`.

    Example:
        class Deduplicate(Processor):
            def init(self, context):
                self.seen = context.store("seen")

            def process(self, record):
                if self.seen.put_if_absent(record.key, 1) is None:
                    self.context.forward(record)

        orders.process(Deduplicate, stores=[Stores.key_value("seen", key=String(), value=Long())])
    """

    context: ProcessorContext[KOut, VOut]

    def init(self, context: ProcessorContext[KOut, VOut]) -> None:
        """Get stores and schedule punctuators through `context`.

        Called each time the task opens, after its stores are restored. An exception stops the
        application.
        """

    def process(self, record: Record[K, V]) -> None:
        """Handle one `record`, and pass results on with `self.context.forward`.

        An exception goes to `processing.exception.handler`, which by default stops the application.
        """
        raise NotImplementedError(f"{type(self).__name__} must define process(self, record).")

    def close(self) -> None:
        """Release resources. Called when the task closes; an exception is only logged."""


class ValueTransformer(Generic[K, V, VOut]):
    """A stateful mapping for `KTable.transform_values`. It is also called for deleted rows.

    Example:
        class City(ValueTransformer):
            def transform(self, key, value):
                return value and value["city"]

        customers.transform_values(City)
    """

    context: ProcessorContext[Any, Any]

    def init(self, context: ProcessorContext[Any, Any]) -> None:
        """Get stores from `context`. Calls and errors are handled as for `Processor.init`."""

    def transform(self, key: K, value: V | None) -> VOut | None:
        """Return the new value of `key`, or None to delete it. `value` is None for a delete.

        Called for each update and, without `store=`, for each lookup. An exception goes to
        `processing.exception.handler`.
        """
        raise NotImplementedError(f"{type(self).__name__} must define transform(self, key, value).")

    def close(self) -> None:
        """Release resources. Called when the task closes; an exception is only logged."""


def check_supplier(supplier: object) -> None:
    """Raise `TypeError` unless `supplier` can be called, to make one instance per task."""
    if not callable(supplier):
        raise TypeError(
            f"Pass the class {type(supplier).__name__}, or a function that returns a new instance: "
            "each task needs its own."
        )


def instantiate(supplier: Callable[[], Any], wiring: Wiring) -> Any:
    """Create a processor or transformer for this task. Its `init` runs once all nodes are built."""
    try:
        instance = finished("A processor's supplier", supplier())
    except StreamsError:
        raise
    except Exception as error:
        raise StreamsError(f"Cannot create the processor of {wiring.name}: {error!r}") from error
    context: ProcessorContext[Any, Any] = ProcessorContext(wiring)
    instance.context = context
    wiring.task.initializers.append((wiring.name, lambda: instance.init(context)))
    wiring.task.closers.append(instance.close)
    return instance


def run_processor(supplier: Callable[[], Any], fixed_key: bool = False) -> Operator:
    """Return the operator that runs a user's `Processor`. `fixed_key` forbids changing the key."""
    check_supplier(supplier)

    def build(wiring: Wiring) -> Step:
        processor, task = instantiate(supplier, wiring), wiring.task
        context = processor.context
        context._keeps_keys, mark = fixed_key, context._output

        def step(key: Any, value: Any, timestamp: int) -> None:
            if context._timers and mark.due <= mark.time:
                # The timers were paused while this record was on its way. Fire them before it.
                for _ in context._fire_timers():
                    pass
            task.timestamp = context._input_time = timestamp
            context.fixed_key = (key,) if fixed_key else None
            try:
                result = processor.process(Record(key, value, timestamp, task.headers))
            finally:
                context.fixed_key = context._input_time = None
            if result is not None and hasattr(finished("process", result), "__await__"):
                refuse_coroutine("process", result)
            if context._timers and mark.due <= mark.time:
                task.slicer.run(mark.job, in_step=True)

        return step

    return build
