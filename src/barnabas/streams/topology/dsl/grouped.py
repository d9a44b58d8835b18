"""Grouped streams and tables, with or without windows, and their aggregations."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from operator import truediv
from typing import Any, Generic, TypeVar, Unpack, cast, overload

from barnabas.serialization.primitives import Long
from barnabas.streams.topology.dsl import recent
from barnabas.streams.topology.dsl import stream as streams
from barnabas.streams.topology.dsl import table as tables
from barnabas.streams.topology.dsl.base import Aggregated, Flow, Materialized, checked, store_spec
from barnabas.streams.topology.dsl.summary import Divisible, Measure, Summary
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.exact_json import ExactJson
from barnabas.streams.topology.functions import check_sync, folding
from barnabas.streams.topology.graph import Node, Operator, ProcessorNode, SinkNode, SourceNode
from barnabas.streams.topology.operators import measures
from barnabas.streams.topology.operators.aggregates import (
    Aggregation,
    aggregate_stream,
    aggregate_table,
)
from barnabas.streams.topology.operators.formats import ChangeSerde
from barnabas.streams.topology.operators.stateless import pass_through
from barnabas.streams.topology.operators.tables import Table
from barnabas.streams.topology.operators.windowed import aggregate_windows
from barnabas.streams.topology.serdes import SessionWindowedSerde, TimeWindowedSerde
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.windows import (
    FOREVER,
    EmitStrategy,
    LocalDayWindows,
    SessionWindows,
    SlidingWindows,
    UnlimitedWindows,
    Windowed,
    Windows,
    closing_delay,
    millis,
)

K = TypeVar("K")
V = TypeVar("V")
VO = TypeVar("VO")
A = TypeVar("A")


def _counted(options: Materialized) -> Materialized:
    return {"value": Long(), **options}


def _as_json(options: Materialized, selector: object = True) -> Materialized:
    """Make JSON the default serde of an aggregation's result.

    `min` and `max` pass their argument `of` as `selector`. If it is None, the result is one of the
    stream's values, so the stream's serde stays the default.
    """
    return options if selector is None else {"value": ExactJson(), **options}


def _rows(summary: Summary, states: tables.KTable[Any, Any]) -> tables.KTable[Any, Any]:
    return states.map_values(summary.result) if summary.means else states


def _reduction(reducer: Callable[[Any, Any], Any], subtractor: Any = None) -> Aggregation:
    reducer = folding("A reducer", reducer, "so_far, value")
    return Aggregation(
        None,
        lambda _key, value, total: reducer(total, value),
        lambda _key, one, other: reducer(one, other),
        lambda _key, value, total: subtractor(total, value),
    )


def _aggregation(initializer: Any, aggregator: Any, merger: Any = None) -> Aggregation:
    if not callable(initializer):
        raise TypeError(f"The initializer must be a function, such as lambda: {initializer!r}.")
    check_sync("An initializer", initializer, "")
    return Aggregation(
        initializer,
        folding("An aggregator", aggregator, "key, value, so_far"),
        merger and folding("A merger", merger, "key, one, other"),
    )


@dataclass(frozen=True, slots=True)
class _Windowing:
    """How an aggregation is windowed, if at all."""

    windows: Windows | None = None
    on_close: bool = False

    @classmethod
    def of(cls, windows: Windows, emit: EmitStrategy) -> _Windowing:
        if not isinstance(windows, Windows):
            raise TypeError(
                "windowed_by takes TimeWindows, LocalDayWindows, SlidingWindows, SessionWindows "
                f"or UnlimitedWindows, not {type(windows).__name__}."
            )
        if emit not in ("on_window_update", "on_window_close"):
            raise TopologyError(f"emit is 'on_window_update' or 'on_window_close', not {emit!r}.")
        if emit == "on_window_close" and isinstance(windows, UnlimitedWindows):
            raise TopologyError("An unlimited window never closes, so it would emit nothing.")
        return cls(windows, emit == "on_window_close")

    def store(self, name: str, flow: Flow, options: Materialized) -> StoreSpec:
        windows = self.windows
        if windows is None:
            return store_spec(name, flow.key, flow.value, options)
        if "history_retention" in options or "ttl" in options:
            raise TopologyError(
                "A windowed store cannot be versioned, or have a ttl=. Use retention= instead."
            )
        rest = cast(Materialized, {k: v for k, v in options.items() if k != "retention"})
        spec = replace(store_spec(name, flow.key, flow.value, rest), indexed=self.on_close)
        if isinstance(windows, SessionWindows):
            spec, least = replace(spec, kind="session"), windows.gap_ms + windows.grace_ms
        else:
            spec = replace(spec, kind="window", window_size_ms=windows.size_ms)
            if isinstance(windows, LocalDayWindows):
                spec = replace(spec, days=windows)
            least = windows.size_ms + windows.grace_ms
            # A new sliding window is built from the previous one, which must therefore still be
            # stored.
            if isinstance(windows, SlidingWindows):
                least += windows.size_ms + 1
        given = millis("retention", options["retention"]) if "retention" in options else least
        if given < least - isinstance(windows, SlidingWindows):
            raise TopologyError(f"The windows of {name!r} need a retention of at least {least} ms.")
        return replace(spec, retention_ms=max(given, least))

    def operator(self, table: Table, aggregation: Aggregation) -> Operator:
        if self.windows is None:
            return aggregate_stream(table, aggregation)
        if isinstance(self.windows, SessionWindows) and aggregation.merge is None:
            raise TopologyError(
                "Sessions need merger=, a function (key, one, other) of two aggregates."
            )
        return aggregate_windows(table, aggregation, self.windows)

    def then(self, flow: Flow, name: str, aggregation: Aggregation, table: Table) -> Flow:
        operator = self.operator(table, aggregation)
        flow = flow.then(name, operator, flow.graph.add_store(table.spec)).needing_every_update()
        flow.processor.fills_table, flow.processor.holds = not self.on_close, self.on_close
        if aggregation.needs_order:
            flow.processor.order = "results"
        elif self.windows is not None:
            # The order of the records decides which of them are late for their window.
            flow.processor.order = "updates"
        return flow.meaning(aggregation.name, aggregation.functions, self.windows)

    def result(self, flow: Flow, table: Table) -> tables.KTable[Any, Any]:
        windows = self.windows
        if windows is None:
            return tables.KTable(flow, table)
        serde: Any = SessionWindowedSerde(flow.key)
        if isinstance(windows, LocalDayWindows):
            serde = TimeWindowedSerde(flow.key, windows)
        elif not isinstance(windows, SessionWindows):
            if windows.size_ms == FOREVER:
                return tables.KTable(replace(flow, key=TimeWindowedSerde(flow.key, None)), table)
            serde = TimeWindowedSerde(flow.key, timedelta(milliseconds=windows.size_ms))
        return tables.KTable(replace(flow, key=serde), table, closing_delay(windows))


class KGroupedStream(Generic[K, V]):
    """A stream grouped by key. Records whose key or value is None are dropped.

    Each aggregation returns a table. Its `**options` are those of `KTable`.

    Example:
        orders.group_by_key().sum(lambda order: order["price"], store="spent")
    """

    def __init__(self, flow: Flow, name: str | None) -> None:
        self.flow = flow
        self.name = name

    def count(self, **options: Unpack[Materialized]) -> tables.KTable[K, int]:
        """Count each key's records. For `options` see `KTable`.

        Example:
            orders.group_by_key().count(store="order-counts")
        """
        return _aggregate(self, _Windowing(), measures.COUNT, _counted(options))

    def reduce(
        self, reducer: Callable[[V, V], V], **options: Unpack[Materialized]
    ) -> tables.KTable[K, V]:
        """Fold each key's values, starting from the first.

        Args:
            reducer: Maps `(so_far, value)` to the new value.
            **options: See `KTable`.

        Example:
            lines.group_by_key().reduce(lambda longest, line: max(longest, line, key=len))
        """
        return _aggregate(self, _Windowing(), _reduction(reducer), options)

    def aggregate(
        self,
        initializer: Callable[[], A],
        aggregator: Callable[[K, V, A], A | None],
        **options: Unpack[Aggregated[A]],
    ) -> tables.KTable[K, A]:
        """Fold each key's values into an aggregate of any type.

        Args:
            initializer: Returns the aggregate of a new key.
            aggregator: Maps `(key, value, so_far)` to the new aggregate. It may change and return
                `so_far`. None deletes the key.
            **options: See `KTable`. `value` is the aggregate's serde.

        Example:
            lines.group_by_key().aggregate(int, lambda _, line, n: n + len(line), value=Long())
        """
        return _aggregate(self, _Windowing(), _aggregation(initializer, aggregator), options)

    @overload
    def sum(self, of: None = None, **options: Unpack[Materialized]) -> tables.KTable[K, V]: ...
    @overload
    def sum(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[K, A]: ...
    def sum(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[K, Any]:
        """Sum the values. As in SQL, None is left out.

        Args:
            of: Takes the number from a value. By default the value is the number.
            **options: See `KTable`.
        """
        return _aggregate(self, _Windowing(), measures.total(of), _as_json(options))

    @overload
    def mean(
        self, of: Callable[[V], Divisible[A] | None], **options: Unpack[Materialized]
    ) -> tables.KTable[K, A]: ...
    @overload
    def mean(self, of: None = None, **options: Unpack[Materialized]) -> tables.KTable[K, Any]: ...
    def mean(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[K, Any]:
        """Average the values. `of` and `options` are as in `sum`. The store holds [sum, count]."""
        sums = _aggregate(self, _Windowing(), measures.total_and_count(of), _as_json(options))
        return sums.map_values(lambda sum_and_count: truediv(*sum_and_count))

    @overload
    def min(self, of: None = None, **options: Unpack[Materialized]) -> tables.KTable[K, V]: ...
    @overload
    def min(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[K, A]: ...
    def min(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[K, Any]:
        """Keep the least value. `of` and `options` are as in `sum`."""
        return _aggregate(self, _Windowing(), measures.extreme(min, of), _as_json(options, of))

    @overload
    def max(self, of: None = None, **options: Unpack[Materialized]) -> tables.KTable[K, V]: ...
    @overload
    def max(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[K, A]: ...
    def max(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[K, Any]:
        """Keep the greatest value. `of` and `options` are as in `sum`."""
        return _aggregate(self, _Windowing(), measures.extreme(max, of), _as_json(options, of))

    @overload
    def collect(
        self, of: None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[K, list[V]]: ...
    @overload
    def collect(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[K, list[A]]: ...
    def collect(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[K, list[Any]]:
        """List the values. `of` and `options` are as in `sum`.

        For dataclasses pass `value=Json(list[X])`.
        """
        return _aggregate(self, _Windowing(), measures.collected(of), _as_json(options))

    def summarize(
        self, columns: Mapping[str, Measure[V]], **options: Unpack[Materialized]
    ) -> tables.KTable[K, dict[str, Any]]:
        """Compute several aggregates in one store. Each result is a dict.

        Args:
            columns: The `Measure` for each of the result's keys.
            **options: See `KTable`. The store holds a mean as [sum, count].

        Example:
            orders.group_by_key().summarize({"n": Measure.count(), "all": Measure.collect()})
        """
        summary = Summary(columns)
        return _rows(
            summary, _aggregate(self, _Windowing(), summary.aggregation, _as_json(options))
        )

    def windowed_by(
        self, windows: Windows, *, emit: EmitStrategy = "on_window_update"
    ) -> WindowedKStream[K, V]:
        """Aggregate per key and window.

        Args:
            windows: `TimeWindows`, `LocalDayWindows`, `SlidingWindows`, `SessionWindows` or
                `UnlimitedWindows`.
            emit: "on_window_update" emits updates; "on_window_close" only the final result.

        Raises:
            TopologyError: `emit` is unknown, or waits for an unlimited window to close.

        Example:
            hours = TimeWindows(timedelta(hours=1), grace=timedelta(minutes=1))
            orders.group_by_key().windowed_by(hours).count()
        """
        return WindowedKStream(self, _Windowing.of(windows, emit))

    def rolling(
        self, size: timedelta | int, *, grace: timedelta | None = None
    ) -> recent.RollingKStream[K, V]:
        """For each record, aggregate the key's recent records up to and including that one.

        Args:
            size: A number of records, or a span of event time: (time - size, time].
            grace: How far a record may be behind the event time that the stream has reached, and
                still be aggregated with all earlier records of its span. By default `size`.

        Raises:
            ValueError: `size` is too small.

        Example:
            orders.group_by_key().rolling(timedelta(minutes=5)).mean(lambda order: order["price"])
        """
        return recent.RollingKStream(self.flow, self.name, size, grace)

    def cogroup(self, aggregator: Callable[[K, V, A], A]) -> CogroupedKStream[K, A]:
        """Begin an aggregation of several streams into one table. See `CogroupedKStream`.

        Args:
            aggregator: Maps `(key, value, so_far)` to the new aggregate, for this stream.
        """
        return CogroupedKStream([(self, aggregator)])


def _aggregate(
    grouped: KGroupedStream[Any, Any],
    windowing: _Windowing,
    aggregation: Aggregation,
    options: Materialized,
) -> tables.KTable[Any, Any]:
    checked(options, Materialized)
    graph = grouped.flow.graph
    prefix = "KSTREAM-REDUCE" if aggregation.initializer is None else "KSTREAM-AGGREGATE"
    store = graph.store_name(prefix, options)
    name = graph.name(prefix, options.get("name"))
    flow = grouped.flow.with_serdes({"key": options.get("key") or grouped.flow.key})
    flow = flow.by_key(grouped.name or store).with_serdes(options)
    table = Table(windowing.store(store, flow, options))
    return windowing.result(windowing.then(flow, name, aggregation, table), table)


class WindowedKStream(Generic[K, V]):
    """A stream grouped by key and window. Its aggregations return tables with `Windowed` keys.

    Example:
        hours = TimeWindows(timedelta(hours=1), grace=timedelta(minutes=1))
        hourly = orders.group_by_key().windowed_by(hours)
        hourly.sum(lambda order: order["price"]).to_stream().to("hourly-sales")
        hourly.late_records().to("late-orders")
    """

    def __init__(self, grouped: KGroupedStream[K, V], windowing: _Windowing) -> None:
        self._grouped = grouped
        self._windowing = windowing
        self._first: Flow | None = None

    def _aggregate(
        self, aggregation: Aggregation, options: Materialized
    ) -> tables.KTable[Any, Any]:
        result = _aggregate(self._grouped, self._windowing, aggregation, options)
        self._first = self._first or result.flow
        return result

    def count(self, **options: Unpack[Materialized]) -> tables.KTable[Windowed[K], int]:
        """Count each window's records. For `options` see `KTable`."""
        return self._aggregate(measures.COUNT, _counted(options))

    def reduce(
        self, reducer: Callable[[V, V], V], **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], V]:
        """Fold each window's values, starting from the first.

        Args:
            reducer: Maps `(so_far, value)` to the new value. It also merges sessions.
            **options: See `KTable`.
        """
        return self._aggregate(_reduction(reducer), options)

    def aggregate(
        self,
        initializer: Callable[[], A],
        aggregator: Callable[[K, V, A], A],
        merger: Callable[[K, A, A], A] | None = None,
        **options: Unpack[Aggregated[A]],
    ) -> tables.KTable[Windowed[K], A]:
        """Fold each window's values into an aggregate of any type.

        Args:
            initializer: Returns the aggregate of a new window.
            aggregator: Maps `(key, value, so_far)` to the new aggregate.
            merger: Maps `(key, one, other)` to the aggregate of two merged sessions.
            **options: See `KTable`.

        Raises:
            TopologyError: Session windows have no `merger`, or `retention` is too short.
        """
        return self._aggregate(_aggregation(initializer, aggregator, merger), options)

    @overload
    def sum(
        self, of: None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], V]: ...
    @overload
    def sum(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], A]: ...
    def sum(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], Any]:
        """Sum the values. As in SQL, None is left out.

        Args:
            of: Takes the number from a value. By default the value is the number.
            **options: See `KTable`.
        """
        return self._aggregate(measures.total(of), _as_json(options))

    @overload
    def mean(
        self, of: Callable[[V], Divisible[A] | None], **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], A]: ...
    @overload
    def mean(
        self, of: None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], Any]: ...
    def mean(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], Any]:
        """Average the values. `of` and `options` are as in `sum`. The store holds [sum, count]."""
        sums = self._aggregate(measures.total_and_count(of), _as_json(options))
        return sums.map_values(lambda sum_and_count: truediv(*sum_and_count))

    @overload
    def min(
        self, of: None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], V]: ...
    @overload
    def min(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], A]: ...
    def min(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], Any]:
        """Keep the least value. `of` and `options` are as in `sum`."""
        return self._aggregate(measures.extreme(min, of), _as_json(options, of))

    @overload
    def max(
        self, of: None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], V]: ...
    @overload
    def max(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], A]: ...
    def max(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], Any]:
        """Keep the greatest value. `of` and `options` are as in `sum`."""
        return self._aggregate(measures.extreme(max, of), _as_json(options, of))

    @overload
    def collect(
        self, of: None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], list[V]]: ...
    @overload
    def collect(
        self, of: Callable[[V], A | None], **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], list[A]]: ...
    def collect(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], list[Any]]:
        """List the values. `of` and `options` are as in `sum`.

        For dataclasses pass `value=Json(list[X])`.
        """
        return self._aggregate(measures.collected(of), _as_json(options))

    def summarize(
        self, columns: Mapping[str, Measure[V]], **options: Unpack[Materialized]
    ) -> tables.KTable[Windowed[K], dict[str, Any]]:
        """Compute several aggregates of each window. For `columns` and `options` see `KGroupedStream`."""
        summary = Summary(columns)
        return _rows(summary, self._aggregate(summary.aggregation, _as_json(options)))

    def late_records(self) -> streams.KStream[K, V]:
        """Return the records that came too late for all their windows.

        Raises:
            TopologyError: No aggregation has been called yet.
        """
        if self._first is None:
            raise TopologyError("Call late_records() after count(), reduce() or aggregate().")
        after, before = self._first, self._grouped.flow
        name = f"{after.node.name}-late"
        node = after.graph.topology.nodes.get(name) or after.graph.topology.add(
            ProcessorNode(name=name, operator=pass_through, late=True), [after.node]
        )
        return streams.KStream(replace(after, node=node, key=after.key.inner, value=before.value))


_Inputs = Sequence[tuple[KGroupedStream[Any, Any], Callable[[Any, Any, Any], Any]]]


class CogroupedKStream(Generic[K, A]):
    """Several grouped streams, each with its own aggregator, that update one table.

    Example:
        both = orders.group_by_key().cogroup(lambda _, order, due: due + order["price"])
        both = both.cogroup(payments.group_by_key(), lambda _, paid, due: due - paid["amount"])
        both.aggregate(int, value=Long(), store="balances")
    """

    def __init__(self, inputs: _Inputs) -> None:
        self._inputs = inputs

    def cogroup(
        self, other: KGroupedStream[K, VO], aggregator: Callable[[K, VO, A], A]
    ) -> CogroupedKStream[K, A]:
        """Add another stream to the aggregation.

        Args:
            other: A grouped stream with the same number of partitions.
            aggregator: Maps `(key, value, so_far)` to the new aggregate, for that stream.
        """
        if not isinstance(other, KGroupedStream):
            raise TypeError("cogroup takes a grouped stream: call group_by_key() on it first.")
        return CogroupedKStream([*self._inputs, (other, aggregator)])

    def aggregate(
        self, initializer: Callable[[], A], **options: Unpack[Aggregated[A]]
    ) -> tables.KTable[K, A]:
        """Aggregate all the streams into one table, and return it.

        Args:
            initializer: Returns the aggregate of a new key.
            **options: See `KTable`.
        """
        return _cogroup(self._inputs, _Windowing(), initializer, None, options)

    def windowed_by(
        self, windows: Windows, *, emit: EmitStrategy = "on_window_update"
    ) -> WindowedCogroupedKStream[K, A]:
        """Aggregate per key and window. For `windows` and `emit` see `KGroupedStream`."""
        return WindowedCogroupedKStream(self._inputs, _Windowing.of(windows, emit))


class WindowedCogroupedKStream(Generic[K, A]):
    """Cogrouped streams that are aggregated per key and window.

    Example:
        counted = orders.group_by_key().cogroup(lambda _key, _order, n: n + 1)
        hours = TimeWindows(timedelta(hours=1), grace=timedelta(minutes=1))
        counted.windowed_by(hours).aggregate(int, value=Long())
    """

    def __init__(self, inputs: _Inputs, windowing: _Windowing) -> None:
        self._inputs = inputs
        self._windowing = windowing

    def aggregate(
        self,
        initializer: Callable[[], A],
        merger: Callable[[K, A, A], A] | None = None,
        **options: Unpack[Aggregated[A]],
    ) -> tables.KTable[Windowed[K], A]:
        """Aggregate all the streams into one windowed table, and return it.

        For `initializer`, `merger` and `options` see `WindowedKStream`.
        """
        return _cogroup(self._inputs, self._windowing, initializer, merger, options)


def _cogroup(
    inputs: _Inputs, windowing: _Windowing, initializer: Any, merger: Any, options: Materialized
) -> tables.KTable[Any, Any]:
    checked(options, Materialized)
    first, _ = inputs[0]
    graph, given = first.flow.graph, options.get("name")
    store = graph.store_name("COGROUPKSTREAM-AGGREGATE", options)
    flows, unnamed = [], 0
    for grouped, _ in inputs:
        flows.append(
            grouped.flow.by_key(grouped.name or (f"{store}-{unnamed}" if unnamed else store))
        )
        unnamed += grouped.flow.rekeyed and not grouped.name
    sources = graph.copartition(*flows)
    result = flows[0].with_serdes(options)
    table = Table(windowing.store(store, result, options))
    nodes: list[Node] = []
    for index, (flow, (_, aggregator)) in enumerate(zip(flows, inputs, strict=True)):
        name = graph.name("COGROUPKSTREAM-AGGREGATE", given, f"-cogroup-agg-{index}")
        aggregation = _aggregation(initializer, aggregator, merger)
        nodes.append(windowing.then(flow, name, aggregation, table).node)
    merge = graph.add(
        graph.name("COGROUPKSTREAM-MERGE", given, "-cogroup-merge"), pass_through, nodes
    )
    return windowing.result(replace(result, node=merge, sources=sources), table)


class KGroupedTable(Generic[K, V]):
    """A table whose rows have been regrouped by a new key, ready to be aggregated.

    When a row changes, its old value is subtracted from its old group. Then its new value is added
    to its new group.

    Example:
        by_city = customers.group_by(lambda _, customer: (customer["city"], 1), value=Long())
        by_city.reduce(lambda total, n: total + n, lambda total, n: total - n)
    """

    def __init__(self, flow: Flow, name: str | None) -> None:
        self._flow = flow
        self._name = name
        self._source: SourceNode | None = None

    def count(self, **options: Unpack[Materialized]) -> tables.KTable[K, int]:
        """Count each group's rows. For `options` see `KTable`."""
        return self._aggregate(measures.COUNT, _counted(options))

    def reduce(
        self,
        adder: Callable[[V, V], V],
        subtractor: Callable[[V, V], V],
        **options: Unpack[Materialized],
    ) -> tables.KTable[K, V]:
        """Fold each group's values, starting from the first.

        Args:
            adder: Maps `(so_far, value)` to the result with that value added.
            subtractor: Maps `(so_far, value)` to the result with that value removed.
            **options: See `KTable`.
        """
        subtractor = folding("A subtractor", subtractor, "so_far, value")
        return self._aggregate(_reduction(adder, subtractor), options)

    def aggregate(
        self,
        initializer: Callable[[], A],
        adder: Callable[[K, V, A], A],
        subtractor: Callable[[K, V, A], A],
        **options: Unpack[Aggregated[A]],
    ) -> tables.KTable[K, A]:
        """Fold each group's values into an aggregate of any type.

        Args:
            initializer: Returns the aggregate of a new group.
            adder: Maps `(key, value, so_far)` to the aggregate with that value added.
            subtractor: Maps `(key, value, so_far)` to the aggregate with that value removed.
            **options: See `KTable`.
        """
        subtractor = folding("A subtractor", subtractor, "key, value, so_far")
        return self._aggregate(
            replace(_aggregation(initializer, adder), subtract=subtractor), options
        )

    def _aggregate(
        self, aggregation: Aggregation, options: Materialized
    ) -> tables.KTable[Any, Any]:
        checked(options, Materialized)
        flow, graph, given = self._flow, self._flow.graph, options.get("name")
        store = graph.store_name("KTABLE-AGGREGATE", options)
        sink_name = graph.name("KSTREAM-SINK", given, "-sink")
        source_name = graph.name("KSTREAM-SOURCE", given, "-source")
        prefix = "KTABLE-REDUCE" if aggregation.initializer is None else "KTABLE-AGGREGATE"
        name = graph.name(prefix, given)
        if self._source is None or self._name is None:
            sink = SinkNode(name=sink_name, topic=f"{self._name or store}-repartition")
            sink.key, sink.value = options.get("key") or flow.key, ChangeSerde(flow.value)
            sink.subtracts = True
            self._source = graph.internal_topic(sink, [flow.node], source_name)
        sources = frozenset([self._source.name])
        flow = replace(flow, node=self._source, sources=sources, rekeyed=False).with_serdes(options)
        table = Table(store_spec(store, flow.key, flow.value, options))
        operator = aggregate_table(table, aggregation)
        flow = flow.then(name, operator, graph.add_store(table.spec))
        flow.processor.fills_table = True
        return tables.KTable(
            flow.meaning(f"table {aggregation.name}", aggregation.functions), table
        )
