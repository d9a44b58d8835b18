"""`StreamsBuilder`: where a topology's streams and tables begin."""

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Generic, Self, TypedDict, TypeVar, Unpack, cast, overload

from barnabas.streams.topology.dsl import stream as streams
from barnabas.streams.topology.dsl import table as tables
from barnabas.streams.topology.dsl.base import Flow, Graph, Materialized, StoreSettings, checked
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.graph import SourceNode
from barnabas.streams.topology.names import check_name
from barnabas.streams.topology.serdes import Serde
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.topology import Supplier, Topics, Topology, topic_tuple

K = TypeVar("K")
V = TypeVar("V")


class Consumed(TypedDict, Generic[K, V], total=False):
    """The keywords that say how a topic is read."""

    name: str
    timestamp_extractor: Callable[[K, V, int], int | datetime]
    offset_reset: str


class ConsumedTable(Consumed[K, V], StoreSettings, total=False):
    """The keywords for reading a topic as a table. `history_retention` makes it versioned."""

    caching: bool
    ttl: timedelta
    history_retention: timedelta


class StreamsBuilder:
    """Collects streams and tables into a topology.

    Without `key=` or `value=`, the default serdes apply. A source's `**options` are `name`,
    `timestamp_extractor` and `offset_reset` (see `Topology.add_source`). Tables also take the store
    options of `KTable`.

    Example:
        builder = StreamsBuilder()
        builder.stream("lines", key=String(), value=String()).map_values(str.upper).to("shouts")
        topology = builder.build()
    """

    def __init__(self) -> None:
        self._graph = Graph()
        self._streams: dict[frozenset[Any], tuple[Flow, Consumed[Any, Any]]] = {}

    @overload
    def stream(
        self, topics: Topics, *, key: Serde[K], value: Serde[V], **options: Unpack[Consumed[K, V]]
    ) -> streams.KStream[K, V]: ...
    @overload
    def stream(
        self,
        topics: Topics,
        *,
        key: None = None,
        value: Serde[V],
        **options: Unpack[Consumed[Any, V]],
    ) -> streams.KStream[Any, V]: ...
    @overload
    def stream(
        self,
        topics: Topics,
        *,
        key: Serde[K],
        value: None = None,
        **options: Unpack[Consumed[K, Any]],
    ) -> streams.KStream[K, Any]: ...
    @overload
    def stream(
        self,
        topics: Topics,
        *,
        key: None = None,
        value: None = None,
        **options: Unpack[Consumed[Any, Any]],
    ) -> streams.KStream[Any, Any]: ...
    def stream(
        self,
        topics: Topics,
        *,
        key: Any = None,
        value: Any = None,
        **options: Unpack[Consumed[Any, Any]],
    ) -> streams.KStream[Any, Any]:
        """Read topics as a stream.

        Args:
            topics: A name, several names, or a compiled pattern.
            key, value: The serdes of the records.
            **options: See `StreamsBuilder`.

        Raises:
            TopologyError: A name is invalid, or the topic is already read in another way.

        Example:
            clicks = builder.stream("clicks", key=String(), value=Json())
        """
        checked(options, Consumed)
        name = self._graph.name("KSTREAM-SOURCE", options.get("name"))
        wanted = frozenset(topic_tuple(topics))
        if wanted in self._streams:
            flow, before = self._streams[wanted]
            if before == options and _alike(flow.key, key) and _alike(flow.value, value):
                return streams.KStream(flow)
        flow = self._source(name, topics, key, value, options)
        self._streams[wanted] = flow, options
        return streams.KStream(flow)

    @overload
    def table(
        self, topic: str, *, key: Serde[K], value: Serde[V], **options: Unpack[ConsumedTable[K, V]]
    ) -> tables.KTable[K, V]: ...
    @overload
    def table(
        self,
        topic: str,
        *,
        key: None = None,
        value: Serde[V],
        **options: Unpack[ConsumedTable[Any, V]],
    ) -> tables.KTable[Any, V]: ...
    @overload
    def table(
        self,
        topic: str,
        *,
        key: Serde[K],
        value: None = None,
        **options: Unpack[ConsumedTable[K, Any]],
    ) -> tables.KTable[K, Any]: ...
    @overload
    def table(
        self,
        topic: str,
        *,
        key: None = None,
        value: None = None,
        **options: Unpack[ConsumedTable[Any, Any]],
    ) -> tables.KTable[Any, Any]: ...
    def table(
        self,
        topic: str,
        *,
        key: Any = None,
        value: Any = None,
        **options: Unpack[ConsumedTable[Any, Any]],
    ) -> tables.KTable[Any, Any]:
        """Read a topic as the latest value of each key. A null value deletes its key.

        Args:
            topic: The topic's name.
            key, value: The serdes of the records.
            **options: See `StreamsBuilder`.

        Raises:
            TopologyError: A name is invalid, or the topic is already read.

        Example:
            users = builder.table("users", key=String(), value=Json(), store="users")
        """
        flow, name, store = self._table_source(topic, key, value, options)
        return tables.source_table(flow, name, store, cast(Materialized, options))

    @overload
    def global_table(
        self, topic: str, *, key: Serde[K], value: Serde[V], **options: Unpack[ConsumedTable[K, V]]
    ) -> tables.GlobalKTable[K, V]: ...
    @overload
    def global_table(
        self,
        topic: str,
        *,
        key: None = None,
        value: Serde[V],
        **options: Unpack[ConsumedTable[Any, V]],
    ) -> tables.GlobalKTable[Any, V]: ...
    @overload
    def global_table(
        self,
        topic: str,
        *,
        key: Serde[K],
        value: None = None,
        **options: Unpack[ConsumedTable[K, Any]],
    ) -> tables.GlobalKTable[K, Any]: ...
    @overload
    def global_table(
        self,
        topic: str,
        *,
        key: None = None,
        value: None = None,
        **options: Unpack[ConsumedTable[Any, Any]],
    ) -> tables.GlobalKTable[Any, Any]: ...
    def global_table(
        self,
        topic: str,
        *,
        key: Any = None,
        value: Any = None,
        **options: Unpack[ConsumedTable[Any, Any]],
    ) -> tables.GlobalKTable[Any, Any]:
        """Read a table that every instance holds in full, so that a stream can join it by any key.

        Args:
            topic: The topic's name.
            key, value: The serdes of the records.
            **options: See `StreamsBuilder`.

        Raises:
            TopologyError: The topic is already read, or `history_retention` or `ttl` is given.

        Example:
            items = builder.global_table("items", key=String(), value=Json())
            orders.join(items, lambda order, item: order | item, on=lambda _, order: order["item"])
        """
        if "history_retention" in options or "ttl" in options:
            raise TopologyError("A global table cannot be versioned, or have a ttl=.")
        flow, name, store = self._table_source(topic, key, value, options)
        cast(SourceNode, flow.node).is_global = True
        settings = {**options, "store": store, "logging": False, "caching": False}
        tables.source_table(flow, name, store, cast(Materialized, settings))
        return tables.GlobalKTable(store)

    def add_state_store(self, store: StoreSpec) -> Self:
        """Define a store that `KStream.process` can name.

        Args:
            store: A definition from `Stores`.

        Raises:
            TopologyError: Another store has that name.

        Example:
            builder.add_state_store(Stores.key_value("seen", key=String(), value=Long()))
        """
        self._graph.topology.add_state_store(store)
        return self

    def add_global_store(self, store: StoreSpec, topic: str, supplier: Supplier) -> Self:
        """Define a store that every instance fills from all partitions of a topic.

        Args:
            store: A definition from `Stores`. Its serdes read the topic.
            topic: The topic's name.
            supplier: Makes the `Processor` that writes each record to the store.

        Raises:
            TopologyError: The store's name or the topic is already in use.

        Example:
            builder.add_global_store(Stores.key_value("rates"), "rates", Forward)
        """
        source, processor = self._graph.name("KSTREAM-SOURCE"), self._graph.name("KTABLE-SOURCE")
        self._graph.topology.add_global_store(store, source, topic, processor, supplier)
        return self

    def build(self) -> Topology:
        """Return the topology, for `KafkaStreams` or `TopologyTestDriver`."""
        return self._graph.topology

    def _table_source(
        self, topic: str, key: Any, value: Any, options: ConsumedTable[Any, Any]
    ) -> tuple[Flow, str, str]:
        checked(options, ConsumedTable)
        check_name("A table's topic", topic)
        store = self._graph.store_name(topic, options)
        source = self._graph.name("KSTREAM-SOURCE", options.get("name"), "-source")
        name = self._graph.name("KTABLE-SOURCE", options.get("name"))
        flow = self._source(source, topic, key, value, options)
        cast(SourceNode, flow.node).is_table = True
        return flow, name, store

    def _source(
        self, name: str, topics: Topics, key: Any, value: Any, options: Consumed[Any, Any]
    ) -> Flow:
        node = SourceNode(name=name, topics=topic_tuple(topics), key=key, value=value)
        node = replace(node, timestamp_extractor=options.get("timestamp_extractor"))
        node.offset_reset = options.get("offset_reset")
        return Flow(self._graph, self._graph.topology.add(node), key, value, frozenset([name]))


def _alike(one: object, other: object) -> bool:
    """Whether two serdes have the same type and the same attributes."""
    same_type = type(one) is type(other)
    return same_type and getattr(one, "__dict__", one) == getattr(other, "__dict__", other)
