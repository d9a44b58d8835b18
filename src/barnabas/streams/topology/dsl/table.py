"""`KTable` and `GlobalKTable`: the latest value of each key, and its operators."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Generic, TypeVar, Unpack, overload

from barnabas.streams.topology.dsl import grouped
from barnabas.streams.topology.dsl import stream as streams
from barnabas.streams.topology.dsl.base import (
    Aggregated,
    Flow,
    Materialized,
    StepOptions,
    checked,
    store_spec,
)
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.functions import plain
from barnabas.streams.topology.graph import Partitioner, SinkNode, route_by
from barnabas.streams.topology.operators import tables
from barnabas.streams.topology.operators.aggregates import regroup
from barnabas.streams.topology.operators.final_join import aggregations_of
from barnabas.streams.topology.operators.foreign_key import (
    ForeignKeyJoin,
    ResponseSerde,
    route_response,
)
from barnabas.streams.topology.operators.suppress import SuppressedTable
from barnabas.streams.topology.processor import ValueTransformer, check_supplier
from barnabas.streams.topology.serdes import BYTES
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.windows import Suppressed

K = TypeVar("K")
V = TypeVar("V")
KR = TypeVar("KR")
VR = TypeVar("VR")
KO = TypeVar("KO")
VO = TypeVar("VO")


class GlobalKTable(Generic[K, V]):
    """A table that every instance holds in full. Get one from `StreamsBuilder.global_table`.

    Join streams with it, or query the store named `store_name`.

    Example:
        builder.global_table("items", key=String(), value=Json(), store="items").store_name
    """

    def __init__(self, store_name: str) -> None:
        self.store_name = store_name


def source_table(flow: Flow, name: str, store: str, options: Materialized) -> KTable[Any, Any]:
    """Add a node that turns the flow's records into a table, and return the table.

    The table gets a store right away if it has `store=`, `history_retention=` or `ttl=`. Otherwise
    it gets one only when a later step needs it.
    """
    spec = store_spec(store, flow.key, flow.value, options)

    def materialize() -> StoreSpec:
        node.stores[:] = flow.graph.add_store(spec)
        return spec

    table = tables.SourceTable(materialize)
    node = flow.graph.add(name, table.build, [flow.node])
    node.fills_table = True
    if "store" in options or spec.kind == "versioned" or spec.ttl_ms is not None:
        table.lookup_stores()
    return KTable(replace(flow, node=node).meaning("table"), table)


class KTable(Generic[K, V]):
    """The latest value of each key. Each operator returns a new table.

    A step's function is called, and its errors are handled, as in `KStream`, but it cannot be
    async. A step's `**options` are `name` (of its node), `key` and `value` (serdes), and these
    store options:

    - `store` names a store that keeps the result and can be queried.
    - `persistent` chooses between disk and memory.
    - `caching` (default True) merges a key's updates between commits.
    - `logging` (default True) keeps a changelog, whose configs are `topic_config`.
    - `ttl` deletes a row once stream time is that far past the row's last update.
    - `history_retention` makes the store versioned.
    - `retention` is how long windows are kept.

    Example:
        users = builder.table("users", key=String(), value=Json())
        users.map_values(lambda user: user["city"], store="cities").to_stream().to("cities")
    """

    def __init__(self, flow: Flow, table: tables.Table, closing_delay: int | None = None) -> None:
        self.flow = flow
        self.table = table
        self._closing_delay = closing_delay

    @property
    def store_name(self) -> str | None:
        """The name of the store that holds this table, or None if it has no store."""
        return None if self.table.spec is None else self.table.spec.name

    def _own_store(self, options: Materialized) -> StoreSpec | None:
        checked(options, Materialized)
        if "store" not in options:
            if extra := sorted(options.keys() - StepOptions.__annotations__.keys()):
                raise TopologyError(f"{extra[0]}= describes a store. Name one with store=.")
            return None
        flow = self.flow.with_serdes(options)
        return store_spec(options["store"], flow.key, flow.value, options)

    def _derive(
        self,
        prefix: str,
        table: tables.MappedTable,
        options: Materialized,
        stores: Sequence[str] = (),
    ) -> KTable[Any, Any]:
        graph = self.flow.graph
        name = graph.name(prefix, options.get("name"))
        flow = self.flow.then(name, table.build, [*stores, *graph.add_store(table.spec)])
        flow.processor.fills_table = table.spec is not None
        return KTable(flow.with_serdes(options), table, self._closing_delay)

    def _meaning(self, role: str, function: object = None) -> KTable[Any, Any]:
        self.flow.meaning(role, function)
        return self

    def filter(
        self, predicate: Callable[[K, V], object], **options: Unpack[Materialized]
    ) -> KTable[K, V]:
        """Keep the rows for which `predicate(key, value)` is true. The others count as deleted.

        Args:
            predicate: Tests a row. It is not called for deletes.
            **options: See `KTable`.

        Example:
            customers.filter(lambda _, customer: customer["city"] == "Oslo")
        """
        predicate = plain("A table's predicate", predicate, "key, value")
        table = tables.FilteredTable(self.table, predicate, self._own_store(options))
        return self._derive("KTABLE-FILTER", table, options)._meaning("view filter", predicate)

    def filter_not(
        self, predicate: Callable[[K, V], object], **options: Unpack[Materialized]
    ) -> KTable[K, V]:
        """Like `filter` (same `options`), but keep the rows for which `predicate` is false.

        Example:
            customers.filter_not(lambda _, customer: customer["city"] == "Oslo")
        """
        predicate = plain("A table's predicate", predicate, "key, value")
        kept = self.filter(lambda key, value: not predicate(key, value), **options)
        return kept._meaning("view filter_not", predicate)

    def map_values(
        self, mapper: Callable[[V], VR | None], **options: Unpack[Aggregated[VR]]
    ) -> KTable[K, VR]:
        """Replace each value.

        Args:
            mapper: Maps the value to the new value. If the result has no store, it is called again
                each time that a later step, such as a join, looks a row up.
            **options: See `KTable`.

        Example:
            customers.map_values(lambda customer: customer["city"])
        """
        mapper = plain("A table's mapper", mapper, "value")
        return self.map_values_with_key(lambda _key, value: mapper(value), **options)

    def map_values_with_key(
        self, mapper: Callable[[K, V], VR | None], **options: Unpack[Aggregated[VR]]
    ) -> KTable[K, VR]:
        """Like `map_values` (same `options`), but `mapper` takes `(key, value)`.

        Example:
            customers.map_values_with_key(lambda name, customer: customer | {"name": name})
        """
        mapper = plain("A table's mapper", mapper, "key, value")
        table = tables.MappedTable(self.table, mapper, self._own_store(options))
        return self._derive("KTABLE-MAPVALUES", table, options)._meaning("view map", mapper)

    def transform_values(
        self,
        supplier: Callable[[], ValueTransformer[K, V, VR]],
        *,
        stores: Sequence[str | StoreSpec] = (),
        **options: Unpack[Materialized],
    ) -> KTable[K, VR]:
        """Replace each value by the result of a `ValueTransformer`.

        Args:
            supplier: The transformer's class, or a function that returns a new instance.
            stores: The names or definitions of the stores that it uses.
            **options: See `KTable`.

        Example:
            customers.transform_values(City, store="cities")
        """
        check_supplier(supplier)
        names = self.flow.graph.topology.store_names(stores)
        table = tables.TransformedTable(self.table, supplier, names, self._own_store(options))
        return self._derive("KTABLE-TRANSFORMVALUES", table, options, names)._meaning("", supplier)

    def to_stream(self, *, name: str | None = None) -> streams.KStream[K, V | None]:
        """Return the table's updates. A deleted row is a record whose value is None.

        Args:
            name: The node's name.

        Example:
            customers.to_stream().to("customer-updates")
        """
        name = self.flow.graph.name("KTABLE-TOSTREAM", name)
        return streams.KStream(self.flow.then(name, tables.to_stream))

    def suppress(self, rule: Suppressed, *, name: str | None = None) -> KTable[K, V]:
        """Hold updates back, and emit only the last update of each key.

        Args:
            rule: How long to hold them. See `Suppressed`.
            name: The node's name, and the prefix of its store's name.

        Raises:
            TopologyError: The table is versioned, or the rule is `until_window_closes` and the
                table has no windows that close.

        Example:
            customers.suppress(Suppressed.until_time_limit(timedelta(seconds=30)))
        """
        if not isinstance(rule, Suppressed):
            raise TypeError(
                "suppress takes Suppressed.until_window_closes() or .until_time_limit(...)."
            )
        if self.table.versioned:
            raise TopologyError("A versioned table cannot be suppressed.")
        delay = self._closing_delay if rule.time_limit_ms is None else rule.time_limit_ms
        if delay is None:
            raise TopologyError("until_window_closes needs a table of windows that close.")
        flow, graph = self.flow, self.flow.graph
        node = name or graph.name("KTABLE-SUPPRESS")
        store = f"{name}-store" if name else graph.name("KTABLE-SUPPRESS-STATE-STORE")
        spec = StoreSpec(
            store, "buffer", BYTES, BYTES, None, True, rule.logging, rule.topic_config or {}
        )
        table = SuppressedTable(self.table, rule, delay, store, (flow.key, flow.value))
        flow = flow.then(node, table.build, graph.add_store(spec))
        flow.processor.emits_final_results = rule.time_limit_ms is None
        flow.processor.holds = True
        return KTable(flow, table, self._closing_delay)

    def group_by(
        self, selector: Callable[[K, V], tuple[KR, VR]], **options: Unpack[StepOptions]
    ) -> grouped.KGroupedTable[KR, VR]:
        """Regroup the rows for an aggregation, through a repartition topic.

        Args:
            selector: Maps `(key, value)` to the new `(key, value)`.
            **options: The `name` and serdes of the repartition topic.

        Example:
            customers.group_by(lambda _, customer: (customer["city"], customer)).count()
        """
        checked(options, StepOptions)
        selector = plain("A table's selector", selector, "key, value")
        self.table.enable_old_values(True)
        name = self.flow.graph.name("KTABLE-SELECT", options.get("name"))
        flow = self.flow.then(name, regroup(self.table, selector)).with_new_keys()
        flow.meaning("regroup", selector)
        return grouped.KGroupedTable(flow.with_serdes(options), options.get("name"))

    @overload
    def join(
        self, other: KTable[K, VO], joiner: Callable[[V, VO], VR], **options: Unpack[Materialized]
    ) -> KTable[K, VR]: ...
    @overload
    def join(
        self,
        other: KTable[KO, VO],
        joiner: Callable[[V, VO], VR],
        *,
        on: Callable[[K, V], KO | None],
        other_partitioner: Partitioner | None = None,
        **options: Unpack[Materialized],
    ) -> KTable[K, VR]: ...
    def join(
        self,
        other: Any,
        joiner: Any,
        *,
        on: Any = None,
        other_partitioner: Any = None,
        **options: Unpack[Materialized],
    ) -> KTable[K, Any]:
        """Join the rows that both tables have, by key or by a foreign key.

        Args:
            other: A table. Without `on`, it must have the same number of partitions.
            joiner: Maps `(value, other_value)` to the result.
            on: Maps `(key, value)` to the key of the other table's row.
            other_partitioner: The partitioner of the other table's topic, if that is not murmur2.
                It is used only with `on`.
            **options: See `KTable`.

        Raises:
            TypeError: `other` is not a `KTable`.

        Example:
            customers.join(cities, lambda c, city: c | city, on=lambda _, c: c["city"])
        """
        if on is not None:
            return self._foreign_key_join(other, joiner, on, False, other_partitioner, options)
        return self._join(other, joiner, (True, True), options)

    @overload
    def left_join(
        self,
        other: KTable[K, VO],
        joiner: Callable[[V, VO | None], VR],
        **options: Unpack[Materialized],
    ) -> KTable[K, VR]: ...
    @overload
    def left_join(
        self,
        other: KTable[KO, VO],
        joiner: Callable[[V, VO | None], VR],
        *,
        on: Callable[[K, V], KO | None],
        other_partitioner: Partitioner | None = None,
        **options: Unpack[Materialized],
    ) -> KTable[K, VR]: ...
    def left_join(
        self,
        other: Any,
        joiner: Any,
        *,
        on: Any = None,
        other_partitioner: Any = None,
        **options: Unpack[Materialized],
    ) -> KTable[K, Any]:
        """Like `join`, but a row of this table without a match is joined with None.

        It takes the same `other`, `joiner`, `on`, `other_partitioner` and `options`.

        Example:
            customers.left_join(orders.to_table(), lambda customer, order: customer | (order or {}))
        """
        if on is not None:
            return self._foreign_key_join(other, joiner, on, True, other_partitioner, options)
        return self._join(other, joiner, (True, False), options)

    def outer_join(
        self,
        other: KTable[K, VO],
        joiner: Callable[[V | None, VO | None], VR],
        **options: Unpack[Materialized],
    ) -> KTable[K, VR]:
        """Like `join` by key, but a row of either table without a match is joined with None.

        It takes the same `other`, `joiner` and `options`.

        Example:
            customers.outer_join(orders.to_table(), lambda *both: both)
        """
        return self._join(other, joiner, (False, False), options)

    def _join(
        self,
        other: KTable[Any, Any],
        joiner: Any,
        required: tuple[bool, bool],
        options: Materialized,
    ) -> KTable[Any, Any]:
        joiner = _joiner(other, joiner)
        graph, given = self.flow.graph, options.get("name")
        windows = [n.meaning.windows for t in (self, other) for n in aggregations_of(t.flow.node)]
        shapes = {(type(each), getattr(each, "size_ms", 0)) for each in windows}
        sides, spec = (self.table, other.table), self._own_store(options)
        table = tables.JoinedTable(sides, joiner, required, spec, same_windows=len(shapes) == 1)
        merge = graph.name("KTABLE-MERGE", given)
        sources = graph.copartition(self.flow, other.flow)
        needs_left, needs_right = required
        if not needs_right:
            self.table.enable_old_values(True)
        if not needs_left:
            other.table.enable_old_values(True)
        this_name = graph.name("KTABLE-JOINTHIS", given, "-join-this")
        other_name = graph.name("KTABLE-JOINOTHER", given, "-join-other")
        this = self.flow.then(this_name, partial(table.side, 0), other.table.lookup_stores())
        that = other.flow.then(other_name, partial(table.side, 1), self.table.lookup_stores())
        node = graph.add(merge, table.output, [this.node, that.node], graph.add_store(table.spec))
        node.fills_table = True
        delays = self._closing_delay, other._closing_delay
        delay = None if None in delays else max(delay or 0 for delay in delays)
        return KTable(
            replace(self.flow, node=node, sources=sources).with_serdes(options), table, delay
        )._meaning(f"view join {required}", joiner)

    def _foreign_key_join(
        self,
        other: KTable[Any, Any],
        joiner: Any,
        on: Any,
        is_left: bool,
        partitioner: Partitioner | None,
        options: Materialized,
    ) -> KTable[Any, Any]:
        checked(options, Materialized)
        joiner, on = _joiner(other, joiner), plain("The function of on=", on, "key, value")
        left, right, graph = self.flow, other.flow, self.flow.graph
        self.table.enable_old_values(True)
        other.table.enable_old_values(True)

        def name(prefix: str, suffix: str) -> str:
            prefix = prefix if prefix.startswith("K") else f"KTABLE-FK-JOIN-{prefix}"
            return graph.name(prefix, options.get("name"), f"-{suffix}")

        topic = name("SUBSCRIPTION-REGISTRATION", "subscription-registration") + "-topic"
        serdes = left.key, left.value, right.key
        join = ForeignKeyJoin(self.table, other.table, on, joiner, is_left, topic, *serdes)
        sent = left.then(
            name("SUBSCRIPTION-REGISTRATION", "subscription-registration-processor"), join.subscribe
        ).meaning("foreign key", (on, joiner, is_left))
        sink = SinkNode(name=name("KTABLE-SINK", "subscription-registration-sink"), topic=topic)
        sink.key, sink.value = right.key, BYTES
        sink.route = route_by(partitioner and (lambda t, k, _value, n: partitioner(t, k, None, n)))
        source = graph.internal_topic(
            sink, [sent.node], name("KTABLE-SOURCE", "subscription-registration-source")
        )
        graph.copartition(right, replace(right, sources=frozenset([source.name])))
        store = name("SUBSCRIPTION-STATE-STORE", "subscription-store")
        stores = graph.add_store(StoreSpec(store, "buffer", BYTES, BYTES))
        received = graph.add(
            name("SUBSCRIPTION-PROCESSOR", "subscription-receive"),
            partial(join.receive, store),
            [source],
            stores,
        )
        responded = graph.add(
            name("SUBSCRIPTION-PROCESSOR", "subscription-join-foreign"),
            join.respond,
            [received],
            other.table.lookup_stores(),
        )
        notified = right.then(
            name("SUBSCRIPTION-PROCESSOR", "foreign-join-subscription"),
            partial(join.notify, store),
            stores,
        )
        topic = name("SUBSCRIPTION-RESPONSE", "subscription-response") + "-topic"
        sink = SinkNode(name=name("KTABLE-SINK", "subscription-response-sink"), topic=topic)
        sink.key, sink.value = left.key, ResponseSerde(right.value)
        sink.route = route_response
        source = graph.internal_topic(
            sink, [responded, notified.node], name("KTABLE-SOURCE", "subscription-response-source")
        )
        flow = replace(left, node=source, sources=left.sources | {source.name})
        graph.copartition(flow)
        resolver = name(
            "SUBSCRIPTION-RESPONSE-RESOLVER-PROCESSOR", "subscription-response-resolver"
        )
        flow = flow.then(resolver, join.resolve, self.table.lookup_stores()).with_serdes(options)
        result = name("OUTPUT", "result")
        return source_table(
            flow, result, graph.store_name("KTABLE-FK-JOIN-OUTPUT", options), options
        )


def _joiner(other: object, joiner: Callable[..., Any]) -> Callable[..., Any]:
    if not isinstance(other, KTable):
        raise TypeError(
            f"A table joins a KTable, not a {type(other).__name__}. "
            "To join a stream with a table, call join on the stream."
        )
    return plain("A joiner", joiner, "value, other_value")


def name_of_store(store: str | StoreSpec | KTable[Any, Any]) -> str:
    """Return the name of a store. Raises `TopologyError` for a table whose rows are in none."""
    if not isinstance(store, KTable):
        return store.name if isinstance(store, StoreSpec) else store
    if store.store_name is None:
        raise TopologyError(
            "This table computes its rows, and has no store of them. Give it one: "
            'table.map_values(lambda row: row, store="rows").'
        )
    return store.store_name
