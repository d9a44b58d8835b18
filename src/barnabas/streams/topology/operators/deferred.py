"""Steps that handle a chunk of records together: async calls, and Arrow batches.

A *chunk* is the run of input records that the executor processes before it lets these steps finish.
The *watermark* is the event time up to which the input counts as complete (`engine/watermark.py`).
"""

from collections.abc import Callable
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial
from operator import itemgetter
from typing import Any, Final, TypeAlias

from barnabas.context_variables import Loan, borrowing, drop_connections, run_isolated
from barnabas.streams.topology.batches import AsyncCalls, Turn
from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.engine.watermark import Hold, Watermark
from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.graph import SinkNode, Step, ancestors
from barnabas.streams.topology.rows import Origin
from barnabas.streams.topology.timing import is_held_back, processors
from barnabas.streams.topology.windows import FOREVER

_CALLS_PER_WORKER: Final = 8
"""Limits a chunk to this many records for each call that may run concurrently.

That is enough to even out slow calls, and few enough that a commit never waits long.
"""

_FIRST_ROWS: Final = 64
"""How many of a job's results `map_batches` gets, until its speed has been measured."""
_RESERVED: Final = ("_key", "_timestamp", "_row")

_Pending: TypeAlias = tuple[Any, Any, int, Origin, int, Turn, Context]
"""A collected record: its key, value and timestamp, and four more fields.

These are the input record that it came from (`Origin`), the step's watermark when it arrived, its
`Turn`, and its context variables.
"""


class _Collector:
    """The base class of steps that collect a chunk of records and forward the results later.

    While records are pending, the downstream watermark is held back. It then advances with each
    forwarded record, to the value that it had when that record arrived. The delay therefore makes
    no record late.
    """

    def __init__(self, wiring: Wiring, batch_size: int, watermark: Watermark) -> None:
        self.pending: list[_Pending] = []
        self.batch_size = batch_size
        self.concurrency: int | None = None
        self.round_size = FOREVER
        self._wiring = wiring
        self._task = wiring.task
        self._watermark = watermark
        self._passed = FOREVER
        watermark.hold = Hold(lambda time: min(time, self._passed), lambda: False)

    def step(self, key: Any, value: Any, time: int) -> None:
        """Keep a record until the chunk ends."""
        if not self.pending:
            self._passed = self._watermark.time
        task, watermark = self._task, self._watermark.time
        turn = (*task.turn, next(task.turns))
        self.pending.append((key, value, time, task.origin(), watermark, turn, copy_context()))

    def finish(self, calls: AsyncCalls) -> None:
        """Called only if `start` has returned calls to await."""

    def _forward(self, record: _Pending) -> None:
        key, value, time, origin, watermark, self._task.turn, context = record
        self._task.enter(origin)
        self._pass(watermark)
        run_isolated(self._wiring.forward, key, value, time, context=context)
        self._task.record_done()

    def _end(self) -> None:
        self._task.turn = ()
        self._pass(FOREVER)

    def _pass(self, watermark: int) -> None:
        if watermark > self._passed:
            self._passed, marks = watermark, self._task.watermarks
            if len(marks.all) > 1:  # Otherwise no step but this one follows the watermark.
                marks.advance(whole=True)


class AsyncStep(_Collector):
    """Calls an async function for many records concurrently, and forwards the results in order."""

    def __init__(
        self,
        wiring: Wiring,
        call: Callable[[Any, Any], Any],
        make_step: Callable[[Callable[..., Any], Step], Step],
        concurrency: int,
        order_by_key: bool,
    ) -> None:
        super().__init__(
            wiring, concurrency * _CALLS_PER_WORKER, wiring.task.watermarks.at([wiring.node])
        )
        self._call = wiring.task.surroundings.traced_call(call, wiring.name)
        self.concurrency = self._concurrency = self.round_size = concurrency
        self._order_by_key = order_by_key
        self._result: Any = None
        self._idle: list[Loan] = []
        self._apply = make_step(lambda _key, _value: self._result, wiring.forward)
        wiring.task.deferred[wiring.name] = self

    def start(self) -> AsyncCalls:
        """Return the calls for the pending records."""
        calls = [
            partial(borrowing, self._idle, c, self._call, key, value)
            for key, value, _, _, _, _, c in self.pending
        ]
        keys = [key for key, *_ in self.pending] if self._order_by_key else None
        return AsyncCalls(calls, self._concurrency, keys)

    def finish(self, calls: AsyncCalls) -> None:
        """Forward each call's result, or pass its error to the handler, in the records' order."""
        records, self.pending = self.pending, []
        for record, outcome in zip(records, calls.results, strict=True):
            key, value, time, origin, watermark, self._task.turn, context = record
            if outcome is None:
                raise StreamsError(f"The calls of {self._wiring.name} were cancelled.")
            self._task.enter(origin)
            self._pass(watermark)
            self._result, error = outcome
            try:
                if error is not None:
                    context.run(drop_connections)
                    raise error
                run_isolated(self._apply, key, value, time, context=context)
            except Exception as failure:
                self._task.failed("processing", self._wiring.name, failure)
            self._task.record_done()
        self._end()


@dataclass(frozen=True, slots=True)
class AsyncOperator:
    """The operator that builds an `AsyncStep`."""

    build: Callable[[Wiring], AsyncStep]
    is_async = True

    def __call__(self, wiring: Wiring) -> Step:
        """Build the step for one task."""
        return self.build(wiring).step


class _Rejoin(_Collector):
    """Merges two paths of one stream, of which one has deferred its records, in their first order."""

    def start(self) -> None:
        records, self.pending = sorted(self.pending, key=itemgetter(5)), []
        in_order = not is_held_back(self._wiring.node)
        for record in records:
            # The other path held the watermark back when the record arrived, so catch up now.
            _, _, time, _, _, self._task.turn, _ = record
            if in_order and time <= self._task.reached(self._watermark):
                self._pass(time)
            self._forward(record)
        self._end()


def merging(wiring: Wiring) -> Step:
    """The operator of `merge`. It just forwards, unless one path could overtake the other."""
    parents, task = wiring.node.parents, wiring.task
    one, two = ({node} | ancestors([node], lambda n: isinstance(n, SinkNode)) for node in parents)
    apart = processors(one ^ two) if one & two else []
    if not any(node.defers for node in apart):
        return wiring.forward
    task.deferred[wiring.name] = rejoin = _Rejoin(
        wiring, 1 << 30, task.watermarks.at([wiring.node])
    )
    return rejoin.step


def import_arrow() -> Any:
    """Import and return pyarrow, or raise an error that says how to install it."""
    try:
        import pyarrow
    except ImportError:
        raise StreamsError("map_batches needs pyarrow: pip install pyarrow") from None
    return pyarrow


class ArrowStep(_Collector):
    """Passes dict values to a function as the columns of an Arrow record batch."""

    def __init__(self, wiring: Wiring, function: Callable[[Any], Any], schema: Any) -> None:
        super().__init__(wiring, 1 << 30, wiring.restamping_watermark())
        self._function, self.round_size = function, _FIRST_ROWS
        self._arrow = import_arrow()
        self._type = None if schema is None else self._arrow.struct(list(schema))
        wiring.task.deferred[wiring.name] = self

    def step(self, key: Any, value: Any, time: int) -> None:
        """Keep a record until the chunk ends. A null value is dropped, and others must be dicts."""
        if value is None:
            self._task.drop("map_batches takes no null values")
        elif isinstance(value, dict):
            super().step(key, value, time)
        else:
            raise TypeError(f"map_batches needs dict values, not {type(value).__name__}")

    def start(self) -> None:
        """Map the pending records, and forward the results."""
        records, self.pending = self.pending, []
        self._run(records)
        self._end()

    def _run(self, records: list[_Pending]) -> None:
        try:
            with self._task.surroundings.span(self._wiring.name):
                results = run_isolated(self._mapped, records)
        except Exception as error:
            if len(records) == 1:
                [(_, _, _, origin, *_)] = records
                self._task.enter(origin)
                self._task.failed("processing", self._wiring.name, error)
                return
            results = None
        if results is None:  # Halve the batch until the records at fault are found.
            self._run(records[: len(records) // 2])
            self._run(records[len(records) // 2 :])
            return
        for record, original in results:
            _, _, time, origin, _, _, _ = record
            self._task.enter(origin)
            self._task.stamp(self._watermark, time, original)
            self._forward(record)

    def _mapped(self, records: list[_Pending]) -> list[tuple[_Pending, int]]:
        """Call the user's function. Return each result with the timestamp of its input record."""
        arrow = self._arrow
        keys, values, times, origins, *_ = zip(*records, strict=True)
        fields = arrow.array(values, self._type)
        added = [
            arrow.array(keys),
            arrow.array(times, arrow.int64()),
            arrow.array(range(len(keys))),
        ]
        names = [*(field.name for field in fields.type), *_RESERVED]
        result = self._function(arrow.RecordBatch.from_arrays([*fields.flatten(), *added], names))
        if not isinstance(result, arrow.RecordBatch | arrow.Table):
            raise StreamsError(
                f"The function of map_batches must return a pyarrow RecordBatch or Table, "
                f"not a {type(result).__name__}."
            )
        mapped, (last_topic, last_row, *_) = [], origins[-1]
        for value in result.to_pylist():
            row = value.pop("_row", None)
            key = value.pop("_key", None if row is None else keys[row])
            time = value.pop("_timestamp", None)
            original = max(times) if row is None else times[row]
            if time is None:
                time = original
            if not isinstance(time, int) or time < 0:
                raise ValueError(f"_timestamp must be milliseconds from 0 on, not {time!r}")
            origin = (last_topic, last_row, (), None) if row is None else origins[row]
            mapped.append(((key, value, time, origin, *records[row or 0][4:]), original))
        return mapped
