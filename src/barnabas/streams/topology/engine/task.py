"""The state that the steps of one task share: the current record, time, stores and outputs.

A *step* is the function that a node runs for each record. It is called with only a key, a value and
a timestamp. It finds everything else in the `Task`, such as the record's headers and offset. Steps
also report dropped, late and failed records through the task.

A *watermark* is the event time up to which the input of a step counts as complete (`watermark.py`).
"""

import itertools
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal, Protocol, TypeAlias

from barnabas.context_variables import drop_connections, run_isolated
from barnabas.records.record import Headers
from barnabas.serialization.base import Part
from barnabas.streams.topology.batches import AsyncCalls, OutputBatch, Turn
from barnabas.streams.topology.config import TaskConfig
from barnabas.streams.topology.engine.metadata import EXACT, TaskTimes
from barnabas.streams.topology.engine.slices import Slicer
from barnabas.streams.topology.engine.surroundings import Surroundings
from barnabas.streams.topology.engine.watermark import Hold, Watermark, Watermarks
from barnabas.streams.topology.errors import (
    RETRY_ADVICE,
    ErrorContext,
    ProgramError,
    RecordError,
    Response,
    StreamsError,
    TopologyError,
    dead_letter_headers,
    fails_any_record,
    log_and_fail,
)
from barnabas.streams.topology.graph import Node, ProcessorNode, Step
from barnabas.streams.topology.plan import SubTopology, TopologyPlan
from barnabas.streams.topology.rows import NO_ROW, Origin, Stored
from barnabas.streams.topology.serdes import Codec, bind
from barnabas.streams.topology.timing import Timing, sources_of
from barnabas.streams.topology.windows import FOREVER, YEAR_9999_MS, time_text
from barnabas.telemetry import get_logger, message_of

log = get_logger("barnabas.streams")

_MAX_TIMESTAMP: Final = 1 << 62
"""Leaves enough of an int64 to add a window's size, and still admits nanoseconds."""

Stage: TypeAlias = Literal["deserialization", "processing", "production"]


class TooFarAhead(ValueError):
    """A record's timestamp is further ahead of the clock than `timestamp.after.max.ms` allows."""


@dataclass(slots=True)
class TaskMetrics:
    """Counters that start at zero when the task is opened."""

    processed: int = 0
    dropped: int = 0
    """Like Java's dropped-records metric: null keys, missed windows, and skips after errors."""
    late: int = 0
    """Records that arrived too late for a result that they belong to."""
    punctuations: int = 0
    dead_letters: int = 0


@dataclass(eq=False, slots=True)
class Schedule:
    """A scheduled punctuator."""

    node: str
    interval: int
    due: int
    punctuator: Callable[[int], object]
    watermark: Watermark | None = None
    """The watermark that the punctuator follows, or None if it follows the wall clock."""

    def cancel(self) -> None:
        """Stop calling the punctuator."""
        self.due = FOREVER

    def skip_past(self, time: int) -> None:
        """Advance `due` by whole intervals until it is after `time`."""
        if self.due <= time:
            self.due += ((time - self.due) // self.interval + 1) * self.interval


class Deferred(Protocol):
    """An async or batch step, which collects records in `pending` and handles them together.

    The executor calls `start` after each chunk of input. `batch_size` limits the size of those
    chunks.
    """

    pending: list[Any]
    batch_size: int
    concurrency: int | None
    """How many calls of an async step run at once. None for a step that takes whole batches."""
    round_size: int
    """How many pending records fill one round of calls, or one call of a batch step."""

    def start(self) -> AsyncCalls | None:
        """Handle the pending records and return None, or return the async calls to await."""
        ...

    def finish(self, calls: AsyncCalls) -> None:
        """Forward the results, once the calls that `start` returned have finished."""
        ...


class Task:
    """The mutable state of a running task, shared by its executor and all its steps.

    `topic`, `row` and `headers` describe the current record. While a step forwards a record that
    comes from a store or a cache instead of an input, the field `stored` also has that record's
    serialized key and value.
    """

    def __init__(
        self,
        plan: TopologyPlan,
        sub: SubTopology,
        partition: int,
        config: TaskConfig,
        timing: Timing,
    ) -> None:
        self.application_id = plan.application_id
        self.stored_name = plan.stored_name
        self.new_filters = plan.new_filters
        self.timing = timing
        self.id = f"{sub.id}_{partition}"
        self.partition = partition
        self.config = config
        self.survives_errors = config.processing_exception_handler is not log_and_fail
        """Whether the task may continue after a step raises.

        If False, an exception ends the task, and its partly updated state is never committed.
        """
        self.now_ms = 0
        self._accepted_ms = 0
        self.trusts_brokers: Callable[[str], bool] = lambda _topic: False
        """Returns whether a topic's timestamps are passed to `note_accepted`."""
        self.surroundings = Surroundings()
        self.topic: str | None = None
        self.row = NO_ROW
        self.headers: Headers = ()
        self.stored: Stored | None = None
        self.timestamp = -1
        self.stream_time = -1
        self.slicer = Slicer(self)
        self.watermarks = Watermarks(sub.nodes, self.slicer)
        self.punctuation_due = False
        self.commit_requested = False
        self.committing = False
        """True during the flush for a commit, when deferred steps must finish all their records."""
        self.metrics = TaskMetrics()
        self.stores: dict[str, Any] = {}
        self.global_stores: Mapping[str, Any] = {}
        self.outputs: dict[str, OutputBatch] = {}
        self.shared: dict[str, Any] = {}
        """Objects that several nodes of one operator use."""
        self.store_watermarks: dict[str, Watermark] = {}
        """The watermark of the operator that fills each store."""
        self.counters: dict[str, Callable[[], int | None]] = {}
        """Further numbers to commit with the offsets: a function that reads each one, by name."""
        self.saved = TaskTimes()
        self.eager_flushes: list[Callable[[], None]] = []
        """The `flush` of each cache that must not merge updates, because a later step needs all."""
        self.after_record: list[Callable[[], None]] = []
        self.after_flush: list[Callable[[], None]] = []
        self.before_commit: list[Callable[[], None]] = []
        self.nth_timer: list[Callable[[int], int]] = []
        """For each store of stream-time timers, a function that gives its n-th timer's time."""
        self.restamping: dict[Node, Watermark] = {}
        """The watermark of each processor or `map_batches` step, which may change timestamps."""
        self._last_late: tuple[str | None, int] = (None, -1)
        self.deferred: dict[str, Deferred] = {}
        self.turns = itertools.count(1)
        self.turn: Turn = ()
        """While a deferred step forwards a result, its record's numbers from `turns`."""
        self.stream_schedules: list[Schedule] = []
        self.wall_schedules: list[Schedule] = []
        self.initializers: list[tuple[str, Callable[[], object]]] = []
        self.closers: list[Callable[[], object]] = []
        self._warnings: dict[str, int] = {}

    def output(self, topic: str) -> OutputBatch:
        """Return the batch that collects the records for a topic."""
        if topic not in self.outputs:
            self.outputs[topic] = OutputBatch(topic)
        return self.outputs[topic]

    def codec(self, serde: Any, internal_topic: str, part: Part) -> Codec:
        """Bind a serde to one of the application's internal topics."""
        return bind(serde, self.config, f"{self.application_id}-{internal_topic}", part)

    def note_accepted(self, timestamp: int) -> None:
        """Note that the brokers, under their default limit, have stored a record with this time.

        If it looks too far ahead, this machine's clock is behind, or the brokers have no limit.
        """
        if self.now_ms + (self.config.timestamp_after_max_ms or 0) < timestamp < YEAR_9999_MS:
            self._accepted_ms = max(self._accepted_ms, timestamp)

    def check_timestamp(self, timestamp: int) -> None:
        """Raise `ValueError` for a timestamp beyond the user's limit, or too large to store."""
        limit = self.config.timestamp_after_max_ms
        if limit is not None and timestamp > max(self.now_ms, self._accepted_ms) + limit:
            raise TooFarAhead(
                f"The timestamp {time_text(timestamp)} is further ahead of the clock than "
                "timestamp.after.max.ms allows. Check its unit (milliseconds) and the clock of "
                "its producer, or raise that setting"
            )
        if timestamp > _MAX_TIMESTAMP:
            raise ValueError(f"{timestamp} is too large for a timestamp in milliseconds")

    def ahead(self, origin: str, timestamp: int, reference: str) -> None:
        """Warn of a record whose timestamp is so far ahead that it does not move the watermark.

        `clock_check.py` has the rules.
        """
        if self.timing.uses_time and (count := self._count_warning(f"{origin} is ahead")):
            log.warning(
                "A record of %s in task %s has the time %s, far ahead of %s (%d so far). It is "
                "processed, but does not move the watermark. Check the clocks, and the unit "
                "(milliseconds). If such times are right, raise timestamp.skew.max.ms.",
                *(origin, self.id, time_text(timestamp), reference, count),
            )

    def reached(self, mark: Watermark) -> int:
        """Return the latest event time that the task has reached at a step.

        `mark` is the step's watermark. A record that arrives at the step with a later timestamp
        comes from a clock that runs ahead. Only the step's own inputs count: a table that is looked
        up may be much newer than the stream, and says nothing about the stream's clocks.
        """
        if self.stream_time <= mark.reached:
            return mark.reached
        return max(min(self.stream_time, mark.input_time()), mark.reached)

    def trusted(self, time: int) -> int:
        """Return `time`, or the task's own event time if `time` is from a clock that runs ahead."""
        if time <= self.stream_time:
            return time
        stamps = (m.stamped for m in self.restamping.values() if m.stamped != FOREVER)
        sources = (source.time for source in self.watermarks.sources.values())
        return min(time, max(self.stream_time, *stamps, *sources))

    def result_time(self, time: int, stored: int) -> int:
        """Return the timestamp of a result that combines a record at `time` with a stored row.

        It is the later of the two, unless only the row is ahead. One wrong clock would otherwise
        put all further results of the key into the future.
        """
        if stored <= time or (stored > self.stream_time and time <= self.trusted(stored) < stored):
            return time
        return stored

    def stamp(self, mark: Watermark, timestamp: int, original: int) -> None:
        """Update the watermark downstream of a user's step that forwards a result with `timestamp`.

        `original` is the timestamp of the step's input record. If either timestamp is too far ahead
        to be trusted, the watermark is left as it is.
        """
        if timestamp <= self.now_ms + self.config.timestamp_skew_max_ms:
            if original <= mark.reached or original <= self.reached(mark):
                self.watermarks.stamp(mark, timestamp, original)
        elif timestamp != original:
            self.ahead(mark.nodes[0].name, timestamp, "this machine's clock")

    def schedule(
        self,
        node: str,
        interval: int,
        watermark: Watermark | None,
        punctuator: Callable[[int], object],
        start_ms: int | None,
    ) -> Schedule:
        """Add a punctuator that follows `watermark`, or the wall clock if that is None."""
        if start_ms is None:
            start_ms = self.now_ms + interval if watermark is None else 0
        schedule = Schedule(node, interval, start_ms, punctuator, watermark)
        if watermark is not None:
            self.stream_schedules.append(schedule)
            watermark.due = min(watermark.due, schedule.due)
            self.punctuation_due |= watermark.due <= watermark.time
        else:
            self.wall_schedules.append(schedule)
        return schedule

    def origin(self) -> Origin:
        """Return the context of the current record, which `enter` can restore later."""
        return self.topic, self.row, self.headers, self.stored

    def enter(self, origin: Origin = (None, NO_ROW, (), None)) -> None:
        """Make `origin` the current record. Without an argument, clear the current record."""
        self.topic, self.row, self.headers, self.stored = origin

    def emit(self, stored: Stored, step: Step, key: Any, value: Any, time: int) -> None:
        """Pass a record from a store to `step`.

        The argument `stored` has the record's serialized key and value. They go to the late-records
        topic if the record turns out to be late.
        """
        before, self.stored = self.stored, stored
        try:
            run_isolated(step, key, value, time)
        finally:
            self.stored = before

    def pass_on_updates(self) -> None:
        """Flush the caches whose updates must be forwarded one by one."""
        for flush in self.eager_flushes:
            flush()

    def record_done(self) -> None:
        """Run the cache flushes and other actions that follow each record."""
        self.pass_on_updates()
        for action in self.after_record:
            action()

    def drop(self, reason: str) -> None:
        """Count a dropped record."""
        self.metrics.dropped += 1
        self.warn(f"Dropped a record: {reason}")

    def late(self, message: str, timestamp: int, watermark: int | None, remedy: str | None) -> None:
        """Count and log a late record, and copy it to the late-records topic if there is one.

        `watermark` is None if the record arrived on time and was delayed by the topology itself.
        """

        def detail() -> str:
            text = f" Its time is {time_text(timestamp)}"
            if watermark is not None:
                cause = self._why_late(timestamp, watermark)
                text += f", and the watermark is {time_text(watermark)}. Likely cause: {cause}"
            if remedy is not None:
                text += f". For such records, {remedy}"
            return f"{text}. Set late.records.topic.name to keep a copy of each."

        self.metrics.late += 1
        self.warn(message, detail=detail)
        if (topic := self.config.late_records_topic_name) is None:
            return
        found = self.error_context(None)
        if self.stored is not None:
            found = ErrorContext(self.id, None, None, -1, -1, timestamp, *self.stored, self.headers)
        if found.topic is None or self._last_late != (found.topic, found.offset):
            self._last_late = found.topic, found.offset
            facts = {"timestamp": timestamp, "reason": message}
            if found.topic is not None:
                facts |= {"topic": found.topic, "partition": self.partition, "offset": found.offset}
            added = tuple((f"__streams.late.{name}", str(v).encode()) for name, v in facts.items())
            # The copy gets the current time. With the record's old timestamp, retention might
            # delete it immediately.
            self.output(topic).append(found.key, found.value, self.now_ms, found.headers + added)

    def _why_late(self, timestamp: int, watermark: int) -> str:
        if watermark > self.now_ms + 60_000 and timestamp <= self.now_ms:
            return "an earlier record had a time in the future; check its producer's clock"
        if watermark > self.stream_time and self.config.window_idle_close_ms is not None:
            return "the input paused for longer than window.idle.close.ms; raise that"
        if watermark > self.stream_time or any(s.writer for s in self.watermarks.sources):
            return (
                "the input is out of order, or its partition was silent for longer than "
                "source.idle.ms; then raise that"
            )
        return "the input is out of order"

    def error_context(self, node: str | None) -> ErrorContext:
        """Describe the current record for an error handler."""
        offset, _, _, _, headers, _, key, value, timestamp = self.row
        partition = -1 if self.topic is None else self.partition
        return ErrorContext(
            self.id, node, self.topic, partition, offset, timestamp, key, value, headers
        )

    def failed(
        self,
        stage: Stage,
        node: str | None,
        error: Exception,
        context: ErrorContext | None = None,
        advice: str | None = None,
    ) -> None:
        """Pass an error to its stage's handler. Raise `RecordError` unless it skips the record.

        The message ends with `advice`. That may suggest skipping only if later records are known to
        pass, because skipping an error that every record has would lose them all.
        """
        if stage != "deserialization":
            drop_connections()
        context = context or self.error_context(node)
        if isinstance(error, ProgramError) and context.topic is not None:
            raise RecordError(f"{error} It happened at {context}.", context) from error
        if isinstance(error, StreamsError):
            raise error
        setting = f"{stage}_exception_handler"
        reason = f"{type(error).__name__}: {message_of(error)}"
        summary = f"{stage.capitalize()} failed at {context}: {reason}"
        if fails_any_record(error):
            # The record is not at fault, so it must never be skipped.
            raise RecordError(summary, context) from error
        handler = getattr(self.config, setting)
        try:
            response = Response(handler(context, error))
        except Exception as failure:
            raise RecordError(f"{summary}. Then {setting} failed: {failure}", context) from failure
        if (topic := self.config.errors_dead_letter_queue_topic_name) is not None:
            headers = dead_letter_headers(context, error)
            self.output(topic).append(context.key, context.value, self.now_ms, headers)
            self.metrics.dead_letters += 1
        about_loop = self.surroundings.advice(error)
        if response is Response.FAIL:
            if advice is None and stage == "processing":
                _, _, value, *_ = self.row
                advice = _raw_value_advice(value, error)
            advice = about_loop or f" {advice or RETRY_ADVICE}"
            raise RecordError(f"{summary.rstrip('.')}.{advice}", context) from error
        self.metrics.dropped += 1
        message = f"Skipped a record after a {stage} error ({type(error).__name__})"
        self.warn(message, error, lambda: about_loop)

    def warn(
        self, message: str, error: Exception | None = None, detail: Callable[[], str] = str
    ) -> None:
        """Log a problem with the current record. Repeats of a message are mostly suppressed."""
        if count := self._count_warning(message):
            where = self.error_context(None)
            log.warning("%s, at %s (%d so far).%s", message, where, count, detail(), exc_info=error)

    def _count_warning(self, kind: str) -> int:
        """Count a warning. Return the count if it is 1, 10, 100 and so on, and otherwise 0.

        Callers log only when the result is not 0, so that bad records do not fill the log.
        """
        count = self._warnings[kind] = self._warnings.get(kind, 0) + 1
        return count if str(count).rstrip("0") == "1" else 0


def _raw_value_advice(value: object, error: Exception) -> str | None:
    """Return advice if the error suggests that a step treated raw bytes or text as parsed data."""
    if not isinstance(value, bytes | str) or not isinstance(error, TypeError | AttributeError):
        return None
    if (
        re.search(r"(byte|string) indices|^'(bytes|str)' object|bytes-like", message_of(error))
        is None
    ):
        return None
    return (
        f"The source reads its values as {type(value).__name__}. If they are something else, give "
        "it a serde that parses them, such as value=Json()."
    )


@dataclass(frozen=True, slots=True)
class Wiring:
    """The argument of an operator: the task, the node, and the steps downstream of the node.

    `children` has the step of each child, by name. `late` passes a record to the node's
    `late_records()` stream, and is None if there is no such stream.
    """

    task: Task
    node: ProcessorNode
    forward: Step
    """Passes a record to all children."""
    children: Mapping[str, Step]
    late: Step | None

    @property
    def name(self) -> str:
        """The node's name."""
        return self.node.name

    @property
    def is_sorted(self) -> bool:
        """Whether the node gets records from a repartition topic that its task sorts by time."""
        return any(map(self.task.timing.sorts, sources_of(self.node)))

    def watermark(self, *stores: str) -> Watermark:
        """Return the watermark of the operator that fills these stores, and add this node to it.

        The watermark is saved in each commit under the stores' names.
        """
        task = self.task
        if (mark := task.store_watermarks.get(stores[0])) is None:
            saved = max(task.saved.get(f"{task.stored_name(name)}:time") for name in stores)
            mark = task.watermarks.at([], min(saved, task.saved.watermark))
            task.store_watermarks |= dict.fromkeys(stores, mark)
        mark.nodes.append(self.node)
        return mark

    def restamping_watermark(self) -> Watermark:
        """Create the watermark of a user's step that may change timestamps.

        The step must call `Task.stamp` for each result that it forwards.
        """
        task = self.task
        name = EXACT + task.timing.restamping[self.node]
        mark = task.watermarks.at([self.node])
        mark.hold, mark.stamped = Hold(int, lambda: False), task.saved.get(name)
        task.counters[name] = lambda: mark.stamped
        task.restamping[self.node] = mark
        return mark

    def connected_store(self, name: str) -> Any:
        """Return a store that is connected to this node, or a global store."""
        if name in self.node.stores:
            return self.task.stores[name]
        if name in self.task.global_stores:
            return self.task.global_stores[name]
        raise TopologyError(
            f"{self.name} is not connected to a store {name!r}. Name it in stores=[...]."
        )
