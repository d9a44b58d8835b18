"""Rolling aggregations, and the nodes of `drop_duplicates`."""

import builtins
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any, Generic, TypeVar, Unpack, overload

from barnabas.serialization.json_ import Json
from barnabas.serialization.primitives import Long
from barnabas.streams.topology.dsl import stream as streams
from barnabas.streams.topology.dsl.base import (
    Flow,
    StepOptions,
    StoreSettings,
    checked,
    internal_store,
)
from barnabas.streams.topology.dsl.summary import Divisible, Measure, Summary
from barnabas.streams.topology.engine.task import Wiring
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.exact_json import ExactJson
from barnabas.streams.topology.functions import check_sync, folding, plain
from barnabas.streams.topology.graph import RESEQUENCE, Operator, SinkNode, SourceNode, Step
from barnabas.streams.topology.operators import recent
from barnabas.streams.topology.operators.measures import number
from barnabas.streams.topology.operators.resequence import Resequencer
from barnabas.streams.topology.serdes import BYTES
from barnabas.streams.topology.windows import millis

K = TypeVar("K")
V = TypeVar("V")
A = TypeVar("A")


class DeduplicationOptions(StoreSettings, total=False):
    """The keywords of `drop_duplicates`: its node's name, and how its store is kept."""

    name: str


class RollingOptions(StepOptions, StoreSettings, total=False):
    """The keywords of a rolling aggregation. `value` is the serde of its results."""


def _with_store(
    flow: Flow, name: str, operator: Operator, store: str, options: StoreSettings, **fields: Any
) -> Flow:
    spec = internal_store(store, options, kind="key_value", value=BYTES, caching=True, **fields)
    flow = flow.then(name, operator, flow.graph.add_store(spec)).needing_every_update()
    flow.processor.order = "results"
    return flow


def without_duplicates(
    flow: Flow,
    by: Callable[[Any, Any], object] | None,
    within: timedelta,
    options: DeduplicationOptions,
) -> Flow:
    """Add the nodes and the store of `drop_duplicates`, and return the resulting flow.

    Records are duplicates if they have the same id, which is the key or the result of the function
    `by`. With `by`, a repartition topic sends records with equal ids to the same task, and a second
    one brings them back, to be put in their original order.
    """
    checked(options, DeduplicationOptions)
    graph, within_ms = flow.graph, millis("within", within, 1)
    store = graph.store_name("KSTREAM-DEDUPLICATE", options)
    name = graph.name("KSTREAM-DEDUPLICATE", options.get("name"))
    # Ids are kept for twice `within`, because records may be out of order by up to `within`.
    ttl_ms = 2 * within_ms + 1
    if by is None:
        flow = flow.by_key(store)
        graph.keep_null_keys(flow.node)
        operator = recent.drop_duplicates(store, None, within_ms)
        flow = _with_store(flow, name, operator, store, options, key=flow.key, ttl_ms=ttl_ms)
        return flow.meaning("drop_duplicates", (by, within_ms))
    find = plain("The function of by=", by, "key, value")

    def identify(key: object, value: object) -> bytes | None:
        return recent.id_bytes(find(key, value))

    flow = graph.repartition(flow, store)
    source = flow.node
    assert isinstance(source, SourceNode)
    assert source.writer is not None
    source.key = source.value = BYTES
    source.writer.keeps_null_keys, source.writer.tickets = True, "issues"
    source.writer.route = lambda _topic, key, value: identify(key, value) or b""
    detour = recent.Detour(str(source.writer.topic), flow.key, flow.value)
    operator = detour.filtering(recent.drop_duplicates(store, identify, within_ms))
    flow = _with_store(flow, name, operator, store, options, key=BYTES, ttl_ms=ttl_ms)
    flow.meaning("drop_duplicates", (by, within_ms))
    return _resequenced(flow, f"{store}-order", detour, options)


def _resequenced(flow: Flow, store: str, detour: recent.Detour, options: StoreSettings) -> Flow:
    """Send records back to the partitions that numbered them, and restore their order there.

    The nodes take no generated numbers, so later steps keep the names that release 0.3.0 gave them.
    """
    name = f"{flow.node.name}-order"
    sink = SinkNode(name=f"{name}-sink", topic=f"{store}-repartition", key=BYTES, value=BYTES)
    sink.tickets = "returns"
    source = flow.graph.internal_topic(sink, [flow.node], f"{name}-source")
    flow = replace(flow, node=source, sources=frozenset([source.name]), rekeyed=True)

    def build(wiring: Wiring) -> Step:
        return Resequencer(wiring, store, detour.decoder(wiring.task)).step

    # The store holds records, so it needs its changelog even if the ids have none.
    logged: StoreSettings = {**options, "logging": True}
    return _with_store(flow, name, build, store, logged, key=BYTES).meaning(RESEQUENCE)


class RollingKStream(Generic[K, V]):
    """A grouped stream in which each record has a window that ends at that record.

    Each aggregation returns a stream with one result for each record, at that record's time. As in
    SQL, None values are ignored, and a window that has only None values gives None. The `**options`
    are `name`, `value` (the results' serde, by default JSON), `store`, `persistent`, `logging` and
    `topic_config`.

    Example:
        last_five = orders.group_by_key().rolling(5)
        last_five.mean(lambda order: order["price"]).to("usual-prices")
    """

    def __init__(
        self, flow: Flow, name: str | None, size: timedelta | int, grace: timedelta | None
    ) -> None:
        self._flow, self._name = flow, name
        self._kept_ms: int | None = None
        if isinstance(size, timedelta):
            self._size = millis("size", size, 1)
            self._kept_ms = self._size + millis("grace", size if grace is None else grace)
        elif type(size) is not int:
            raise TypeError(f"rolling takes a timedelta or a number of records, not {size!r}.")
        elif size < 1:
            raise ValueError(f"A rolling window needs at least 1 record, not {size}.")
        elif grace is not None:
            raise TopologyError("grace= is for a rolling window by time, not by count.")
        else:
            self._size = size

    def count(self, **options: Unpack[RollingOptions]) -> streams.KStream[K, int]:
        """Count the window's records. For `options` see `RollingKStream`."""
        counted: RollingOptions = {"value": Long(), **options}
        return self._roll("count", lambda _: None, Json(), lambda _, rows: len(rows), counted)

    @overload
    def sum(self, of: None = None, **options: Unpack[RollingOptions]) -> streams.KStream[K, V]: ...
    @overload
    def sum(
        self, of: Callable[[V], A | None], **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, A]: ...
    def sum(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, Any]:
        """Sum the window's values.

        Args:
            of: Takes the number from a value. By default the value is the number.
            **options: See `RollingKStream`.
        """
        return self._measure("sum", of, builtins.sum, options)

    @overload
    def mean(
        self, of: Callable[[V], Divisible[A] | None], **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, A]: ...
    @overload
    def mean(
        self, of: None = None, **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, Any]: ...
    def mean(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, Any]:
        """Average the window's values. `of` and `options` are as in `sum`."""
        return self._measure("mean", of, lambda rows: builtins.sum(rows) / len(rows), options)

    @overload
    def min(self, of: None = None, **options: Unpack[RollingOptions]) -> streams.KStream[K, V]: ...
    @overload
    def min(
        self, of: Callable[[V], A | None], **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, A]: ...
    def min(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, Any]:
        """Take the window's least value. `of` and `options` are as in `sum`."""
        return self._measure("min", of, builtins.min, options)

    @overload
    def max(self, of: None = None, **options: Unpack[RollingOptions]) -> streams.KStream[K, V]: ...
    @overload
    def max(
        self, of: Callable[[V], A | None], **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, A]: ...
    def max(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, Any]:
        """Take the window's greatest value. `of` and `options` are as in `sum`."""
        return self._measure("max", of, builtins.max, options)

    @overload
    def collect(
        self, of: None = None, **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, list[V]]: ...
    @overload
    def collect(
        self, of: Callable[[V], A | None], **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, list[A]]: ...
    def collect(
        self, of: Callable[[V], Any] | None = None, **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, list[Any]]:
        """List the window's values, oldest first. `of` and `options` are as in `sum`."""
        return self._measure("collect", of, list, options)

    def aggregate(
        self,
        initializer: Callable[[], A],
        aggregator: Callable[[K, V, A], A],
        **options: Unpack[RollingOptions],
    ) -> streams.KStream[K, A]:
        """Fold the window's values, oldest first. The store holds them in the stream's serde.

        Args:
            initializer: Returns the aggregate of an empty window.
            aggregator: Maps `(key, value, so_far)` to the new aggregate.
            **options: See `RollingKStream`.
        """
        check_sync("An initializer", initializer, "")
        add = folding("An aggregator", aggregator, "key, value, so_far")

        def fold(key: K, rows: list[V]) -> A:
            total = initializer()
            for value in rows:
                total = add(key, value, total)
            return total

        return self._roll("values", lambda value: value, self._flow.value, fold, options)

    def summarize(
        self, columns: Mapping[str, Measure[V]], **options: Unpack[RollingOptions]
    ) -> streams.KStream[K, dict[str, Any]]:
        """Compute several aggregates of the window. The store holds values in the stream's serde.

        Args:
            columns: The `Measure` for each of the result's keys.
            **options: See `RollingKStream`.
        """
        summary = Summary(columns)

        def fold(key: K, rows: list[V]) -> dict[str, Any]:
            state: dict[str, Any] = {}
            for value in rows:
                state = summary.aggregation.add(key, value, state)
            return summary.result(state)

        return self._roll("values", lambda value: value, self._flow.value, fold, options)

    def _measure(
        self, kind: str, of: Any, combine: Callable[[list[Any]], Any], options: RollingOptions
    ) -> streams.KStream[Any, Any]:
        given = None if of is None else plain("The selector of an aggregation", of, "value")

        def select(value: Any) -> Any:
            value = value if given is None else given(value)
            return number(value) if value is not None and kind in ("sum", "mean") else value

        def result(_key: object, rows: list[Any]) -> Any:
            present = [value for value in rows if value is not None]
            return combine(present) if present else None

        serde = self._flow.value if of is None else ExactJson()
        if kind in ("min", "max"):
            options = {"value": serde, **options}
        return self._roll("values", select, serde, result, options)

    def _roll(
        self,
        stored: str,
        select: Callable[[Any], Any],
        serde: Any,
        result: Callable[[Any, list[Any]], Any],
        options: RollingOptions,
    ) -> streams.KStream[Any, Any]:
        checked(options, RollingOptions)
        graph, kept_ms = self._flow.graph, self._kept_ms
        store = graph.store_name("KSTREAM-ROLLING", options)
        name = graph.name("KSTREAM-ROLLING", options.get("name"))
        flow = self._flow.with_serdes({"key": options.get("key") or self._flow.key})
        flow = flow.by_key(self._name or store)
        rolling = recent.Rolling(store, self._size, kept_ms, select, serde, result)
        flow = _with_store(flow, name, rolling.build, store, options, key=flow.key, ttl_ms=kept_ms)
        role = f"rolling {stored} by {'count' if kept_ms is None else 'time'}"
        format_ = "Json" if isinstance(serde, ExactJson) else type(serde).__name__
        flow.meaning(role, (select, result, self._size, format_))
        return streams.KStream(replace(flow, value=options.get("value") or ExactJson()))
