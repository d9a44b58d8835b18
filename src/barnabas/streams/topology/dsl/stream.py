"""`KStream`: a stream of records, and its operators."""

import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any, Final, Generic, TextIO, TypedDict, TypeVar, Unpack, cast, overload

from barnabas.records.record import Headers
from barnabas.streams.topology.dsl import branches, grouped, recent, stream_joins
from barnabas.streams.topology.dsl import table as tables
from barnabas.streams.topology.dsl.base import Flow, Materialized, StepOptions, checked
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.functions import check_arity, plain
from barnabas.streams.topology.graph import Partitioner, SinkNode, route_by
from barnabas.streams.topology.operators.batch_sink import BatchSink
from barnabas.streams.topology.operators.deferred import ArrowStep, import_arrow, merging
from barnabas.streams.topology.operators.stateless import (
    Kind,
    set_headers,
    stateless,
    with_headers,
)
from barnabas.streams.topology.processor import Processor, Record, run_processor
from barnabas.streams.topology.serdes import Serde
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.timing import sources_of
from barnabas.streams.topology.windows import JoinWindows

K = TypeVar("K")
V = TypeVar("V")
KR = TypeVar("KR")
VR = TypeVar("VR")
VO = TypeVar("VO")

_PREFIXES: Final[dict[Kind, str]] = {
    "filter": "KSTREAM-FILTER",
    "filter_not": "KSTREAM-FILTER",
    "map": "KSTREAM-MAP",
    "map_values": "KSTREAM-MAPVALUES",
    "select_key": "KSTREAM-KEY-SELECT",
    "flat_map": "KSTREAM-FLATMAP",
    "flat_map_values": "KSTREAM-FLATMAPVALUES",
    "peek": "KSTREAM-PEEK",
}


class Stateless(TypedDict, Generic[KR, VR], total=False):
    """The keywords of a stateless step: its node's name, and the serdes of its results.

    `concurrency` limits how many calls of an async function run concurrently. With `order_by_key`,
    the calls for one key run one after another, in the records' order.
    """

    name: str
    key: Serde[KR]
    value: Serde[VR]
    concurrency: int
    order_by_key: bool


class Grouped(TypedDict, Generic[KR], total=False):
    """The keywords of a grouping: the name and the serdes of its repartition topic."""

    name: str
    key: Serde[KR]
    value: Serde[Any]


class KStream(Generic[K, V]):
    """A stream of records. Each operator returns a new stream and leaves this one as it is.

    A step's function is called once per record, and must not change the key or value it is given.
    If it raises, `processing.exception.handler` decides; by default the application stops with
    `RecordError`.

    A step's `**options` are `name` (of its node), and `key` and `value` (the serdes of its
    results). The function of a filter, map, `peek` or `foreach` may be an `async def`: its calls
    overlap, and its results keep the records' order. `concurrency` (16) limits those calls, and
    `order_by_key=True` runs the calls for one key in sequence.

    Every operator raises `TypeError` for an unknown option or a function with the wrong parameters,
    and `TopologyError` for a name that is invalid or taken.

    Example:
        orders = builder.stream("purchases", key=String(), value=Json())
        orders.filter(lambda _, order: order["price"] > 100).to("large-orders")
    """

    def __init__(self, flow: Flow) -> None:
        self.flow = flow

    def _step(
        self,
        kind: Kind,
        function: Any,
        options: Mapping[str, Any],
        with_key: bool = True,
        prefix: str = "",
    ) -> KStream[Any, Any]:
        checked(options, Stateless)
        ordered = options.get("order_by_key", False)
        operator = stateless(kind, function, options.get("concurrency"), with_key, ordered)
        name = self.flow.graph.name(prefix or _PREFIXES[kind], options.get("name"))
        flow = self.flow.then(name, operator).meaning(kind, function)
        if kind in ("map", "flat_map", "select_key"):
            flow = flow.with_new_keys()
        return KStream(flow.with_serdes(cast(StepOptions, options)))

    def filter(
        self, predicate: Callable[[K, V], object], **options: Unpack[Stateless[Any, Any]]
    ) -> KStream[K, V]:
        """Keep the records for which `predicate(key, value)` is true.

        Args:
            predicate: Tests a record.
            **options: See `KStream`.

        Example:
            orders.filter(lambda _, order: order["price"] > 100)
        """
        return self._step("filter", predicate, options)

    def filter_not(
        self, predicate: Callable[[K, V], object], **options: Unpack[Stateless[Any, Any]]
    ) -> KStream[K, V]:
        """Keep the records for which `predicate(key, value)` is false.

        Args:
            predicate: Tests a record.
            **options: See `KStream`.

        Example:
            orders.filter_not(lambda _, order: order["price"] == 0)
        """
        return self._step("filter_not", predicate, options)

    @overload
    def select_key(
        self, mapper: Callable[[K, V], Awaitable[KR]], **options: Unpack[Stateless[KR, Any]]
    ) -> KStream[KR, V]: ...
    @overload
    def select_key(
        self, mapper: Callable[[K, V], KR], **options: Unpack[Stateless[KR, Any]]
    ) -> KStream[KR, V]: ...
    def select_key(self, mapper: Any, **options: Unpack[Stateless[Any, Any]]) -> KStream[Any, V]:
        """Replace each key. A later grouping or join repartitions the stream.

        Args:
            mapper: Maps `(key, value)` to the new key.
            **options: See `KStream`.

        Example:
            orders.select_key(lambda _, order: order["item"])
        """
        return self._step("select_key", mapper, options)

    @overload
    def map(
        self,
        mapper: Callable[[K, V], tuple[KR, VR] | Awaitable[tuple[KR, VR]]],
        **options: Unpack[Stateless[KR, VR]],
    ) -> KStream[KR, VR]: ...
    @overload
    def map(  # A serde never gets None, so its type cannot be compared with a tombstone's.
        self: KStream[K, VO | None],
        mapper: Callable[[K, VO | None], tuple[KR, VR] | Awaitable[tuple[KR, VR]]],
        **options: Unpack[Stateless[KR, Any]],
    ) -> KStream[KR, VR]: ...
    def map(self, mapper: Any, **options: Unpack[Stateless[Any, Any]]) -> KStream[Any, Any]:
        """Replace each key and value. A later grouping or join repartitions the stream.

        Args:
            mapper: Maps `(key, value)` to the new `(key, value)`.
            **options: See `KStream`.

        Example:
            orders.map(lambda _, order: (order["item"], order["price"]), value=Long())
        """
        return self._step("map", mapper, options)

    @overload
    def map_values(
        self, mapper: Callable[[V], Awaitable[VR]], **options: Unpack[Stateless[Any, VR]]
    ) -> KStream[K, VR]: ...
    @overload
    def map_values(
        self, mapper: Callable[[V], VR], **options: Unpack[Stateless[Any, VR]]
    ) -> KStream[K, VR]: ...
    def map_values(self, mapper: Any, **options: Unpack[Stateless[Any, Any]]) -> KStream[K, Any]:
        """Replace each value.

        Args:
            mapper: Maps the value to the new value.
            **options: See `KStream`.

        Example:
            orders.map_values(lambda order: order["price"], value=Long())
        """
        return self._step("map_values", mapper, options, with_key=False)

    @overload
    def map_values_with_key(
        self, mapper: Callable[[K, V], Awaitable[VR]], **options: Unpack[Stateless[Any, Any]]
    ) -> KStream[K, VR]: ...
    @overload
    def map_values_with_key(
        self, mapper: Callable[[K, V], VR], **options: Unpack[Stateless[Any, Any]]
    ) -> KStream[K, VR]: ...
    def map_values_with_key(
        self, mapper: Any, **options: Unpack[Stateless[Any, Any]]
    ) -> KStream[K, Any]:
        """Like `map_values` (same `options`), but with `mapper(key, value)`.

        Args:
            mapper: Maps `(key, value)` to the new value.

        Example:
            orders.map_values_with_key(lambda user, order: order | {"user": user})
        """
        return self._step("map_values", mapper, options)

    def flat_map(
        self,
        mapper: Callable[[K, V], Iterable[tuple[KR, VR]] | Awaitable[Iterable[tuple[KR, VR]]]],
        **options: Unpack[Stateless[KR, Any]],
    ) -> KStream[KR, VR]:
        """Replace each record by any number of records.

        Args:
            mapper: Maps `(key, value)` to an iterable of `(key, value)`.
            **options: See `KStream`.

        Example:
            lines.flat_map(lambda user, line: [(word, user) for word in line.split()])
        """
        return self._step("flat_map", mapper, options)

    def flat_map_values(
        self,
        mapper: Callable[[V], Iterable[VR] | Awaitable[Iterable[VR]]],
        **options: Unpack[Stateless[Any, Any]],
    ) -> KStream[K, VR]:
        """Replace each record by any number of records with the same key.

        Args:
            mapper: Maps the value to an iterable of values.
            **options: See `KStream`.

        Example:
            lines.flat_map_values(lambda line: line.split())
        """
        return self._step("flat_map_values", mapper, options, with_key=False)

    def flat_map_values_with_key(
        self,
        mapper: Callable[[K, V], Iterable[VR] | Awaitable[Iterable[VR]]],
        **options: Unpack[Stateless[Any, Any]],
    ) -> KStream[K, VR]:
        """Like `flat_map_values` (same `options`), but with `mapper(key, value)`.

        Args:
            mapper: Maps `(key, value)` to an iterable of values.

        Example:
            lines.flat_map_values_with_key(lambda user, line: [user, line])
        """
        return self._step("flat_map_values", mapper, options)

    def peek(
        self, action: Callable[[K, V], object], **options: Unpack[Stateless[Any, Any]]
    ) -> KStream[K, V]:
        """Call a function for each record, and pass the record on.

        Args:
            action: Takes `(key, value)`. After a crash it runs again for uncommitted records.
            **options: See `KStream`.

        Example:
            orders.peek(lambda user, order: print(user, order)).to("audited")
        """
        return self._step("peek", action, options)

    def foreach(
        self, action: Callable[[K, V], object], **options: Unpack[Stateless[Any, Any]]
    ) -> None:
        """Like `peek` (same `options`), but the stream ends here.

        Args:
            action: Takes `(key, value)`.

        Example:
            orders.foreach(lambda user, order: print(user, order))
        """
        self._step("peek", action, options, prefix="KSTREAM-FOREACH")

    def foreach_batch(
        self,
        action: Callable[[list[Record[K, V]]], object],
        *,
        max_records: int = 1_000,
        name: str | None = None,
    ) -> None:
        """Pass the records to a function in lists, as for a bulk write. The stream ends here.

        A task calls it for every `max_records` records, and with the rest before each commit. So no
        record waits longer than `commit.interval.ms`, or is committed before its call has returned.

        Args:
            action: Takes a list of `Record`, and may be an `async def`. If it raises, the
                application stops. After that or a crash, it gets the uncommitted records again.
            max_records: The most records in one list.
            name: The node's name.

        Example:
            orders.foreach_batch(lambda records: print([record.value for record in records]))
        """
        check_arity("The function of foreach_batch", action, "records")
        if type(max_records) is not int or max_records < 1:
            raise ValueError(f"max_records must be a whole number from 1 on, not {max_records!r}.")
        name = self.flow.graph.name("KSTREAM-FOREACHBATCH", name)
        self.flow.then(name, lambda wiring: BatchSink(wiring, action, max_records).step)

    def drop_duplicates(
        self,
        by: Callable[[K, V], object] | None = None,
        *,
        within: timedelta,
        **options: Unpack[recent.DeduplicationOptions],
    ) -> KStream[K, V]:
        """Drop a record if another with the same id and a nearby event time was passed on.

        Args:
            by: Maps `(key, value)` to a JSON-serializable id, which is compared across all keys.
                By default the id is the key. A record whose id is None is passed on.
            within: How far apart in event time duplicates may be. It is measured from the record
                that was passed on, not from a dropped one.
            **options: `name`, `store`, `persistent`, `logging` and `topic_config`.

        Example:
            orders.drop_duplicates(lambda _, order: order["item"], within=timedelta(minutes=10))
        """
        return KStream(recent.without_duplicates(self.flow, by, within, options))

    def filter_with_headers(
        self, predicate: Callable[[K, V, Headers], object], *, name: str | None = None
    ) -> KStream[K, V]:
        """Keep the records for which `predicate(key, value, headers)` is true.

        Args:
            predicate: Tests a record. Headers are `(name, bytes)` pairs.
            name: The node's name.

        Example:
            orders.filter_with_headers(lambda _k, _v, headers: ("type", b"order") in headers)
        """
        operator = with_headers("filter", plain("A predicate", predicate, "key, value, headers"))
        flow = self.flow.then(self.flow.graph.name("KSTREAM-FILTER", name), operator)
        return KStream(flow.meaning("filter", predicate))

    def map_values_with_headers(
        self, mapper: Callable[[K, V, Headers], VR], **options: Unpack[StepOptions]
    ) -> KStream[K, VR]:
        """Replace each value, using the record's headers.

        Args:
            mapper: Maps `(key, value, headers)` to the new value.
            **options: See `KStream`.

        Example:
            orders.map_values_with_headers(lambda _k, order, headers: order | {"n": len(headers)})
        """
        checked(options, StepOptions)
        operator = with_headers("map_values", plain("A mapper", mapper, "key, value, headers"))
        name = self.flow.graph.name("KSTREAM-MAPVALUES", options.get("name"))
        return KStream(
            self.flow.then(name, operator).meaning("map_values", mapper).with_serdes(options)
        )

    def set_headers(
        self,
        mapper: Callable[
            [K, V, Headers],
            Mapping[str, bytes | str | None] | Iterable[tuple[str, bytes | str | None]],
        ],
        *,
        name: str | None = None,
    ) -> KStream[K, V]:
        """Replace each record's headers.

        Args:
            mapper: Maps `(key, value, headers)` to a dict or pairs of the new headers.
            name: The node's name.

        Example:
            orders.set_headers(lambda _k, _v, headers: [*headers, ("source", "shop")])
        """
        operator = set_headers(plain("A mapper", mapper, "key, value, headers"))
        return KStream(self.flow.then(self.flow.graph.name("KSTREAM-HEADERS", name), operator))

    def drop_tombstones(self: KStream[K, VO | None], *, name: str | None = None) -> KStream[K, VO]:
        """Drop the records whose value is None, such as a table's deletes.

        Args:
            name: The node's name.

        Example:
            customers.to_stream().drop_tombstones().to("customer-updates")
        """
        options = {} if name is None else {"name": name}
        return self._step("filter", lambda _key, value: value is not None, options)

    def print(self, label: str | None = None, *, file: TextIO | None = None) -> None:
        """Write each record as a line: `[label]: key, value`.

        Args:
            label: By default the name of the previous node.
            file: By default standard output.

        Example:
            orders.print("orders")
        """
        label = label or self.flow.node.name

        def write(key: K, value: V) -> None:
            (file or sys.stdout).write(f"[{label}]: {key!r}, {value!r}\n")

        self._step("peek", write, {}, prefix="KSTREAM-PRINTER")

    def map_batches(
        self, mapper: Callable[[Any], Any], *, schema: Any = None, **options: Unpack[StepOptions]
    ) -> KStream[Any, dict[str, Any]]:
        """Transform many records at once, as Arrow columns. The values must be dicts.

        The batch has a column for each field, and also `_key`, `_timestamp` and `_row`. The column
        `_row` identifies the input record, and each result keeps the key, time and headers of the
        record that its `_row` names. If `mapper` raises, it is called again with halves of the
        batch until the bad records are found.

        Args:
            mapper: Maps a `pyarrow.RecordBatch` to a batch or a table.
            schema: The `pyarrow.Schema` of the values. By default it is inferred per batch.
            **options: See `KStream`.

        Raises:
            StreamsError: pyarrow is not installed.

        Example:
            orders.map_batches(lambda batch: batch.select(["_row", "price"]))
        """
        checked(options, StepOptions)
        mapper = plain("The function of map_batches", mapper, "batch")
        import_arrow()
        name = self.flow.graph.name("KSTREAM-MAPBATCHES", options.get("name"))
        flow = self.flow.then(name, lambda wiring: ArrowStep(wiring, mapper, schema).step)
        flow.processor.maps_batches = True
        return KStream(flow.meaning("map_batches", mapper).with_new_keys().with_serdes(options))

    def split(self, *, name: str | None = None) -> branches.BranchedKStream[K, V]:
        """Divide the stream. Each record goes to the first branch that takes it.

        Args:
            name: The node's name, and the prefix of its branches' names.

        Example:
            orders.split().branch(lambda _, order: order["price"] > 100).to("large")
        """
        return branches.BranchedKStream(self.flow, name)

    def merge(self, other: KStream[K, V], *, name: str | None = None) -> KStream[K, V]:
        """Interleave the records of two streams.

        Args:
            other: A stream of the same builder.
            name: The node's name.

        Example:
            orders.merge(payments).to("activity")
        """
        if not isinstance(other, KStream):
            raise TypeError(f"merge takes a KStream, not a {type(other).__name__}.")
        one, two = self.flow, other.flow
        node = one.graph.add(one.graph.name("KSTREAM-MERGE", name), merging, [one.node, two.node])
        rekeyed = one.rekeyed or two.rekeyed
        return KStream(replace(one, node=node, sources=one.sources | two.sources, rekeyed=rekeyed))

    def repartition(
        self,
        *,
        partitions: int | None = None,
        partitioner: Partitioner | None = None,
        **options: Unpack[StepOptions],
    ) -> KStream[K, V]:
        """Send the records through an internal topic, which partitions them by key.

        Args:
            partitions: The topic's partition count. By default it follows the input's.
            partitioner: See `to`.
            **options: See `KStream`. `name` also names the topic.

        Raises:
            TopologyError: `partitions` is less than 1.

        Example:
            orders.select_key(lambda _, order: order["item"]).repartition(partitions=6)
        """
        checked(options, StepOptions)
        if partitions is not None and partitions < 1:
            raise TopologyError(f"partitions must be at least 1, not {partitions}.")
        graph = self.flow.graph
        name = options.get("name") or graph.name("KSTREAM-REPARTITION")
        return KStream(
            graph.repartition(self.flow.with_serdes(options), name, partitions, partitioner)
        )

    @overload
    def to(
        self,
        topic: str | Callable[[K, V], str],
        *,
        key: Serde[K] | None = None,
        value: Serde[V] | None = None,
        partitioner: Callable[[str, K, V, int], int | Iterable[int] | None] | None = None,
        name: str | None = None,
    ) -> None: ...
    @overload
    def to(
        self: KStream[K, VO | None],
        topic: str | Callable[[K, VO | None], str],
        *,
        key: Serde[K] | None = None,
        value: Serde[VO],
        partitioner: Callable[[str, K, VO | None, int], int | Iterable[int] | None] | None = None,
        name: str | None = None,
    ) -> None: ...
    def to(
        self,
        topic: str | Callable[[Any, Any], str],
        *,
        key: Serde[Any] | None = None,
        value: Serde[Any] | None = None,
        partitioner: Partitioner | None = None,
        name: str | None = None,
    ) -> None:
        """Write the records to a topic.

        Args:
            topic: A name, or a function from `(key, value)` to a name.
            key, value: The serdes. By default those of the stream.
            partitioner: Maps `(topic, key, value, partition_count)` to a partition, several, or
                None for the default.
            name: The node's name.

        Example:
            orders.to(lambda _, order: f"orders-{order['item']}")
        """
        flow = self.flow
        sink = SinkNode(name=flow.graph.name("KSTREAM-SINK", name), topic=topic)
        sink.key, sink.value, sink.route = (
            key or flow.key,
            value or flow.value,
            route_by(partitioner),
        )
        flow.graph.topology.add(sink, [flow.node])

    def to_table(self, **options: Unpack[Materialized]) -> tables.KTable[K, V]:
        """Keep the latest value of each key. A null value deletes its key.

        Args:
            **options: See `KTable`.

        Example:
            orders.to_table(store="last-order")
        """
        checked(options, Materialized)
        name = self.flow.graph.name("KSTREAM-TOTABLE", options.get("name"))
        store = self.flow.graph.store_name("KSTREAM-TOTABLE", options)
        flow = self.flow.with_serdes(options).by_key(name)
        table = tables.source_table(flow, name, store, options)
        if any(source.writer for source in sources_of(flow.node)):
            table.flow.needing_every_update().processor.order = "results"
        return table

    def group_by_key(self, **options: Unpack[StepOptions]) -> grouped.KGroupedStream[K, V]:
        """Group by the current key, for an aggregation.

        Args:
            **options: The `name` and serdes of the repartition topic, if one is needed.

        Example:
            orders.group_by_key().count()
        """
        checked(options, StepOptions)
        return grouped.KGroupedStream(self.flow.with_serdes(options), options.get("name"))

    def group_by(
        self, selector: Callable[[K, V], KR | None], **options: Unpack[Grouped[KR]]
    ) -> grouped.KGroupedStream[KR, V]:
        """Group by a new key, through a repartition topic.

        Args:
            selector: Maps `(key, value)` to the new key.
            **options: The `name` and serdes of the repartition topic.

        Example:
            orders.group_by(lambda _, order: order["item"]).count()
        """
        keyed = self._step("select_key", selector, options)
        return grouped.KGroupedStream(keyed.flow, options.get("name"))

    def process(
        self,
        supplier: Callable[[], Processor[K, V, KR, VR]],
        *,
        stores: Sequence[str | StoreSpec] = (),
        **options: Unpack[StepOptions],
    ) -> KStream[KR, VR]:
        """Run a `Processor`. Its input is not repartitioned: call `repartition` first if needed.

        Args:
            supplier: The processor's class, or a function that returns a new instance.
            stores: The names or definitions of the stores that it uses.
            **options: See `KStream`.

        Example:
            orders.process(Forward, stores=[Stores.key_value("seen")])
        """
        flow = self._process("KSTREAM-PROCESSOR", supplier, stores, options)
        return KStream(flow.with_new_keys().with_serdes(options))

    def process_values(
        self,
        supplier: Callable[[], Processor[K, V, K, VR]],
        *,
        stores: Sequence[str | StoreSpec] = (),
        **options: Unpack[StepOptions],
    ) -> KStream[K, VR]:
        """Like `process`, for a processor that keeps each key, so no repartitioning follows.

        It takes the same `supplier`, `stores` and `options`. Forwarding another key stops the
        application.

        Example:
            orders.process_values(Forward).group_by_key().count()
        """
        flow = self._process("KSTREAM-PROCESSVALUES", supplier, stores, options)
        return KStream(flow.with_serdes(options))

    def _process(
        self, prefix: str, supplier: Any, stores: Sequence[str | StoreSpec], options: StepOptions
    ) -> Flow:
        checked(options, StepOptions)
        graph = self.flow.graph
        operator = run_processor(supplier, fixed_key=prefix == "KSTREAM-PROCESSVALUES")
        name = options.get("name") or graph.name(prefix)
        flow = self.flow.then(name, operator, graph.topology.store_names(stores))
        flow.processor.is_user_processor = True
        return flow.meaning("", supplier)

    def join(
        self,
        other: KStream[K, VO] | tables.KTable[K, VO] | tables.GlobalKTable[Any, VO],
        joiner: Callable[[V, VO], VR],
        windows: JoinWindows | None = None,
        *,
        on: Callable[[K, V], object] | None = None,
        **options: Unpack[stream_joins.Joined],
    ) -> KStream[K, VR]:
        """Emit a record for each match in another stream or a table.

        Args:
            other: A stream or table with the same number of partitions, or a global table.
            joiner: Maps `(value, other_value)` to the result.
            windows: How far apart in time two streams' records may be. Only for a stream.
            on: Maps `(key, value)` to the key to look up. Only for a global table.
            **options: See `KStream`; also the store options `store`, `persistent`, `logging` and
                `topic_config`. `grace` delays records so that a versioned table can catch up.

        Raises:
            TopologyError: `windows`, `on` or `grace` does not fit the kind of `other`.

        Example:
            orders.join(customers, lambda order, customer: order | customer)
        """
        return self._join(other, joiner, windows, on, (False, False), options)

    def left_join(
        self,
        other: KStream[K, VO] | tables.KTable[K, VO] | tables.GlobalKTable[Any, VO],
        joiner: Callable[[V, VO | None], VR],
        windows: JoinWindows | None = None,
        *,
        on: Callable[[K, V], object] | None = None,
        **options: Unpack[stream_joins.Joined],
    ) -> KStream[K, VR]:
        """Like `join`, but a record of this stream without a match is joined with None.

        It takes the same `other`, `joiner`, `windows`, `on` and `options`.

        Example:
            orders.left_join(customers, lambda order, customer: order | (customer or {}))
        """
        return self._join(other, joiner, windows, on, (True, False), options)

    def outer_join(
        self,
        other: KStream[K, VO],
        joiner: Callable[[V | None, VO | None], VR],
        windows: JoinWindows,
        **options: Unpack[stream_joins.Joined],
    ) -> KStream[K, VR]:
        """Like `join` of two streams, but a record without a match is joined with None.

        It takes the same `other`, `joiner`, `windows` and `options`. An unmatched record is emitted
        once its window has closed.

        Example:
            soon = JoinWindows(timedelta(minutes=5), grace=timedelta(minutes=1))
            orders.outer_join(payments, lambda *both: both, soon)
        """
        if not isinstance(other, KStream):
            raise TypeError("A stream's outer_join takes a KStream. For a table use left_join.")
        return self._join(other, joiner, windows, None, (True, True), options)

    def _join(
        self,
        other: object,
        joiner: Callable[[Any, Any], Any],
        windows: JoinWindows | None,
        on: Callable[[Any, Any], Any] | None,
        outer: tuple[bool, bool],
        options: stream_joins.Joined,
    ) -> KStream[Any, Any]:
        checked(options, stream_joins.Joined)
        joiner = plain("A joiner", joiner, "value, other_value")
        on = on and plain("The function of on=", on, "key, value")
        if isinstance(other, KStream) != isinstance(windows, JoinWindows):
            raise TopologyError(
                "A join of two streams, and no other, takes windows: JoinWindows(..., grace=...)."
            )
        if on is not None and not isinstance(other, tables.GlobalKTable):
            raise TopologyError(
                "on= is for global tables. Otherwise call select_key before the join."
            )
        if "grace" in options and not isinstance(other, tables.KTable):
            raise TopologyError("grace= is for versioned tables. For streams it is in JoinWindows.")
        flow = self.flow.with_serdes({"key": options.get("key") or self.flow.key})
        is_left, _ = outer
        if isinstance(other, KStream) and windows is not None:
            join = partial(stream_joins.with_stream, flow, other.flow, windows, outer)
        elif isinstance(other, tables.KTable):
            join = partial(stream_joins.with_table, flow, other.flow, other.table, is_left)
        elif isinstance(other, tables.GlobalKTable):
            join = partial(stream_joins.with_global_table, flow, other.store_name, on, is_left)
        else:
            raise TypeError(
                f"Join a KStream, KTable or GlobalKTable, not a {type(other).__name__}."
            )
        return KStream(join(joiner, options).with_serdes(options))
