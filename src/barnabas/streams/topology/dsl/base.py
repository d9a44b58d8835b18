"""What the DSL's objects share: generated names, repartition topics and store definitions.

A *step* is one operation of a program, such as a `filter` or a `count`. Generated names are
numbered as in Java, from one counter, so the same program has the same internal topics as in Java.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Final, Generic, TypedDict, TypeVar

from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.graph import (
    Meaning,
    Node,
    Operator,
    Partitioner,
    ProcessorNode,
    SinkNode,
    SourceNode,
    ancestors,
    route_by,
)
from barnabas.streams.topology.names import check_name, check_options
from barnabas.streams.topology.operators.stateless import null_key_filter
from barnabas.streams.topology.serdes import Serde, WindowedSerde, check_serde
from barnabas.streams.topology.state.spec import StoreSpec
from barnabas.streams.topology.topology import Topology
from barnabas.streams.topology.windows import millis

A = TypeVar("A")

_GENERATED: Final = re.compile(r"KSTREAM.*-[0-9]{10}")


class StepOptions(TypedDict, total=False):
    """The keywords of a step: its node's name, and the serdes of its results."""

    name: str
    key: Serde[Any]
    value: Serde[Any]


class StoreSettings(TypedDict, total=False):
    """The keywords that configure a step's stores. By default a store has a changelog."""

    store: str
    persistent: bool
    logging: bool
    topic_config: Mapping[str, str]


class Materialized(StepOptions, StoreSettings, total=False):
    """The keywords of a step that returns a table.

    `retention` is how long windows are kept. `history_retention` makes the store versioned. `ttl`
    deletes a row once stream time is that far past the row's last update.
    """

    caching: bool
    ttl: timedelta
    retention: timedelta
    history_retention: timedelta


class Aggregated(StoreSettings, Generic[A], total=False):
    """The keywords of `Materialized`, typed so that the value serde must match the aggregate."""

    name: str
    key: Serde[Any]
    value: Serde[A]
    caching: bool
    ttl: timedelta
    retention: timedelta
    history_retention: timedelta


def checked(options: Mapping[str, Any], known: type) -> None:
    """Raise `TypeError` for a keyword that `known` lacks, or if `key` or `value` is not a serde."""
    check_options(options, known.__annotations__)
    check_serde("key", options.get("key"))
    check_serde("value", options.get("value"))


def store_spec(name: str, key: Any, value: Any, options: Materialized) -> StoreSpec:
    """Return the definition of a table's store, which is a key-value or a versioned store."""
    if "retention" in options:
        raise TopologyError("retention= is for windows. For old versions use history_retention=.")
    history = options.get("history_retention")
    if history is not None and "ttl" in options:
        raise TopologyError("A versioned table cannot have a ttl=.")
    return StoreSpec(
        name,
        "key_value" if history is None else "versioned",
        key,
        value,
        options.get("persistent"),
        options.get("caching", True),
        options.get("logging", True),
        options.get("topic_config", {}),
        0 if history is None else millis("history_retention", history),
        ttl_ms=millis("ttl", options["ttl"], 1) if "ttl" in options else None,
    )


def internal_store(name: str, settings: StoreSettings, **fields: Any) -> StoreSpec:
    """Return the definition of a store that an operator, such as a join, keeps for itself."""
    spec = StoreSpec(name, persistent=settings.get("persistent"), **fields)
    config = settings.get("topic_config", {})
    return replace(spec, logging=settings.get("logging", True), topic_config=config)


class Graph:
    """The topology that a builder is making."""

    def __init__(self) -> None:
        self.topology = Topology()
        self._count = 0
        self._repartitions: dict[str, tuple[Node, SourceNode]] = {}

    def name(self, prefix: str, given: str | None = None, suffix: str = "") -> str:
        """Return the name `given` plus `suffix`, or a generated name if `given` is None.

        The counter of generated names advances in both cases.
        """
        self._count += 1
        if given is None:
            return f"{prefix}-{self._count - 1:010d}"
        check_name("A name", given)
        return given + suffix

    def store_name(self, prefix: str, options: StoreSettings) -> str:
        """The given name of a store, or a generated one."""
        if "store" not in options:
            return self.name(f"{prefix}-STATE-STORE")
        self.topology.named_stores.add(options["store"])
        return options["store"]

    def add(
        self, name: str, operator: Operator, parents: Iterable[Node], stores: Iterable[str] = ()
    ) -> ProcessorNode:
        """Add a processor node, and return it."""
        node = ProcessorNode(name=name, operator=operator, stores=list(dict.fromkeys(stores)))
        return self.topology.add(node, parents)

    def add_store(self, spec: StoreSpec | None) -> list[str]:
        """Add the store, unless `spec` is None. Return a list with its name, or an empty list."""
        return self.topology.store_names([] if spec is None else [spec])

    def internal_topic(self, sink: SinkNode, parents: Iterable[Node], source: str) -> SourceNode:
        """Add the sink of a repartition topic, and the source that reads it."""
        assert isinstance(sink.topic, str)
        sink.internal = True
        self.topology.add(sink, parents)
        node = SourceNode(name=source, topics=(sink.topic,), key=sink.key, value=sink.value)
        node.writer = sink
        return self.topology.add(node)

    def repartition(
        self, flow: Flow, prefix: str, partitions: int | None = None, by: Partitioner | None = None
    ) -> Flow:
        """Send the flow through a repartition topic, and return the flow that reads the topic.

        A second call with the same `prefix` and the same flow reuses the topic.
        """
        topic = prefix.removesuffix("-repartition") + "-repartition"
        given = None if _GENERATED.fullmatch(prefix) else topic
        sink_name = self.name("KSTREAM-SINK", given, "-sink")
        filter_name = self.name("KSTREAM-FILTER", given, "-filter")
        source_name = self.name("KSTREAM-SOURCE", given, "-source")
        if topic not in self._repartitions:
            sink = SinkNode(name=sink_name, topic=topic, key=flow.key, value=flow.value)
            sink.route, sink.partitions, sink.keeps_null_keys = route_by(by), partitions, False
            guard = self.add(filter_name, null_key_filter(sink), [flow.node])
            self._repartitions[topic] = flow.node, self.internal_topic(sink, [guard], source_name)
        parent, source = self._repartitions[topic]
        if parent is not flow.node:
            raise TopologyError(
                f"Two streams would share the repartition topic {topic!r}. Give each its own name=."
            )
        return replace(flow, node=source, sources=frozenset([source.name]), rekeyed=False)

    def copartition(self, *flows: Flow) -> frozenset[str]:
        """Require equal partition counts for the flows' sources, and return the sources' names."""
        if any(flow.graph is not self for flow in flows):
            raise TopologyError("Streams and tables of different builders cannot be combined.")
        sources = frozenset(source for flow in flows for source in flow.sources)
        self.topology.copartitioned.append(sources)
        return sources

    def keep_null_keys(self, *nodes: Node) -> None:
        """Let records without a key through the repartition topics before these nodes."""
        for node in ancestors(nodes):
            if isinstance(node, SinkNode):
                node.keeps_null_keys = True


@dataclass(frozen=True, slots=True)
class Flow:
    """A node of the graph, with what is known about the records that leave it.

    Streams and tables are wrappers around a flow. `key` and `value` are the records' serdes.
    `rekeyed` is True if the keys may have changed since the records were last partitioned.
    """

    graph: Graph
    node: Node
    key: Any
    value: Any
    sources: frozenset[str]
    """The names of the source nodes whose partitioning the records still have."""
    rekeyed: bool = False

    def with_serdes(self, options: StepOptions) -> Flow:
        """Return a copy of the flow that uses the serdes in `options`, where those are given."""
        return replace(
            self, key=options.get("key") or self.key, value=options.get("value") or self.value
        )

    def then(self, name: str, operator: Operator, stores: Iterable[str] = ()) -> Flow:
        """Add a processor node after this flow's node, and return the new node's flow."""
        return replace(self, node=self.graph.add(name, operator, [self.node], stores))

    @property
    def processor(self) -> ProcessorNode:
        """The flow's node as a `ProcessorNode`. Valid only for a flow that `then` returned."""
        assert isinstance(self.node, ProcessorNode)
        return self.node

    def needing_every_update(self) -> Flow:
        """Make the caches upstream of this processor forward every update. Returns `self`."""
        self.processor.needs_every_update = True
        return self

    def meaning(self, role: str, function: object = None, windows: object = None) -> Flow:
        """Record what this processor computes, so that a later deployment can recognise its state.

        Returns `self`.
        """
        self.processor.meaning = Meaning(role, function, windows)
        return self

    def with_new_keys(self) -> Flow:
        """Return the flow after a step that may change keys.

        The new keys are assumed not to be windowed, so a windowed key serde is replaced by its
        inner serde.
        """
        key = self.key.inner if isinstance(self.key, WindowedSerde) else self.key
        return replace(self, key=key, rekeyed=True)

    def by_key(self, prefix: str) -> Flow:
        """Return the flow partitioned by key. Adds a repartition topic if the keys have changed."""
        return self.graph.repartition(self, prefix) if self.rekeyed else self
