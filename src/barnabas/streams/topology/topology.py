"""`Topology`: the graph of sources, processors, sinks and stores, and its division into tasks."""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, Final, Self, TypeAlias, TypeVar

from barnabas.streams.topology.config import TimestampExtractor
from barnabas.streams.topology.description import Description
from barnabas.streams.topology.errors import TopologyError
from barnabas.streams.topology.functions import check_sync
from barnabas.streams.topology.graph import (
    Meaning,
    Node,
    Partitioner,
    ProcessorNode,
    SinkNode,
    SourceNode,
    ancestors,
    route_by,
)
from barnabas.streams.topology.names import check_name
from barnabas.streams.topology.plan import InputSource, InternalTopic, SubTopology, TopologyPlan
from barnabas.streams.topology.processor import Processor, run_processor
from barnabas.streams.topology.serdes import Serde, check_serde
from barnabas.streams.topology.state.spec import StoreSpec

N = TypeVar("N", bound=Node)

Topics: TypeAlias = str | re.Pattern[str] | Sequence[str]
Supplier: TypeAlias = Callable[[], Processor[Any, Any, Any, Any]]

_REPARTITION_CONFIGS: Final = {
    "cleanup.policy": "delete",
    "message.timestamp.type": "CreateTime",
    "retention.ms": "-1",
    "segment.bytes": "52428800",
}


def topic_tuple(topics: Topics) -> tuple[str | re.Pattern[str], ...]:
    """Validate the topics of a source, and return them as a tuple."""
    found = (topics,) if isinstance(topics, str | re.Pattern) else tuple(dict.fromkeys(topics))
    if not found:
        raise TopologyError("A source needs at least one topic.")
    for topic in found:
        if not isinstance(topic, re.Pattern):
            check_name("A topic's name (for a pattern, use re.compile)", topic)
    return found


class Topology:
    """A processing graph. Get one from `StreamsBuilder.build`, or add nodes by name.

    The `add_*` methods return the topology. They raise `TopologyError` for a name that is taken, a
    parent that does not exist, or a topic that is already read.

    Example:
        topology = Topology().add_source("in", "orders", key=String(), value=Json())
        topology.add_processor("step", Forward, "in")
        topology.add_sink("out", "copies", "step", key=String(), value=Json())
        print(topology.describe())
    """

    def __init__(self) -> None:
        self.nodes: dict[str, Node] = {}
        self.stores: dict[str, StoreSpec] = {}
        self.named_stores: set[str] = set()
        self.copartitioned: list[frozenset[str]] = []

    def add_source(
        self,
        name: str,
        topics: Topics,
        *,
        key: Serde[Any] | None = None,
        value: Serde[Any] | None = None,
        timestamp_extractor: TimestampExtractor | None = None,
        offset_reset: str | None = None,
    ) -> Self:
        """Add a node that reads topics.

        Args:
            name: The node's name.
            topics: A name, several names, or a compiled pattern.
            key, value: The serdes. By default the application's.
            timestamp_extractor: Maps `(key, value, timestamp)` to the record's time, in
                milliseconds or as a `datetime`. A negative time drops the record. Its errors go to
                `deserialization.exception.handler`.
            offset_reset: "earliest", "latest", "none" or, for example, "by_duration:PT1H".
        """
        node = SourceNode(name=name, topics=topic_tuple(topics), key=key, value=value)
        node.timestamp_extractor, node.offset_reset = timestamp_extractor, offset_reset
        self.add(node)
        return self

    def add_processor(
        self, name: str, supplier: Supplier, *parents: str, stores: Sequence[str | StoreSpec] = ()
    ) -> Self:
        """Add a node that runs a `Processor`.

        Args:
            name: The node's name.
            supplier: The processor's class, or a function that returns a new instance.
            *parents: The nodes whose records it gets.
            stores: The names or definitions of the stores that it uses.
        """
        operator = run_processor(supplier)
        node = ProcessorNode(name=name, operator=operator, stores=self.store_names(stores))
        node.is_user_processor, node.meaning = True, Meaning(function=supplier)
        self.add(node, self._parents(name, parents))
        return self

    def add_sink(
        self,
        name: str,
        topic: str | Callable[[Any, Any], str],
        *parents: str,
        key: Serde[Any] | None = None,
        value: Serde[Any] | None = None,
        partitioner: Partitioner | None = None,
    ) -> Self:
        """Add a node that writes to a topic.

        Args:
            name: The node's name.
            topic: A name, or a function from `(key, value)` to a name.
            *parents: The nodes whose records it writes.
            key, value: The serdes. By default the application's.
            partitioner: See `KStream.to`.
        """
        node = SinkNode(name=name, topic=topic, key=key, value=value, route=route_by(partitioner))
        self.add(node, self._parents(name, parents))
        return self

    def add_state_store(self, store: StoreSpec, *processors: str) -> Self:
        """Define a `store`, and connect it to the nodes named in `processors`."""
        if self.stores.setdefault(store.name, store) is not store:
            raise TopologyError(f"Two stores are named {store.name!r}. Give each its own name.")
        for processor in processors:
            self.connect_processor_and_state_stores(processor, store.name)
        return self

    def connect_processor_and_state_stores(self, processor: str, *stores: str) -> Self:
        """Give the node named `processor` access to the named `stores`."""
        node = self.nodes.get(processor)
        if not isinstance(node, ProcessorNode):
            raise TopologyError(f"There is no processor {processor!r}. Add it first.")
        node.stores += [name for name in stores if name not in node.stores]
        return self

    def add_read_only_state_store(
        self, store: StoreSpec, source: str, topic: str, processor: str, supplier: Supplier
    ) -> Self:
        """Add a store that one processor fills from a topic, for other processors to read.

        Args:
            store: Its definition, whose serdes read the topic.
            source, processor: The names of the two new nodes.
            topic: The topic's name.
            supplier: Makes the `Processor` that writes to the store.
        """
        self.add_source(source, topic, key=store.key, value=store.value, offset_reset="earliest")
        return self.add_processor(processor, supplier, source, stores=[store])

    def add_global_store(
        self, store: StoreSpec, source: str, topic: str, processor: str, supplier: Supplier
    ) -> Self:
        """Add a store that every instance fills from all partitions, and every processor can read.

        `store`, `source`, `topic`, `processor` and `supplier` are as in
        `add_read_only_state_store`.
        """
        self.add_read_only_state_store(
            replace(store, logging=False), source, topic, processor, supplier
        )
        node = self.nodes[source]
        assert isinstance(node, SourceNode)
        node.is_global = True
        return self

    def describe(self) -> Description:
        """Describe the sub-topologies. Print the result, or call its `mermaid()`."""
        return Description(self._groups())

    def plan(
        self, application_id: str, changelog_additional_retention_ms: int = 86_400_000
    ) -> TopologyPlan:
        """Divide the graph into sub-topologies, and name the internal topics.

        Args:
            application_id: The prefix of the internal topics.
            changelog_additional_retention_ms: How much longer a changelog keeps windows than its
                store does.

        Raises:
            TopologyError: The topology is empty, or uses a store that is not defined.
        """
        check_name("application_id", application_id)
        if not self.nodes:
            raise TopologyError("The topology is empty. Read a topic with builder.stream(...).")
        ordinary, global_, eager = {}, {}, self._eager_stores()
        for number, nodes in enumerate(self._groups()):
            sub = self._subtopology(
                number, nodes, application_id, changelog_additional_retention_ms
            )
            sub = replace(sub, eager_stores=eager.intersection(sub.stores))
            if any(isinstance(node, SourceNode) and node.is_global for node in nodes):
                global_[number] = sub
            else:
                ordinary[number] = sub
        repartitions = [
            InternalTopic(f"{application_id}-{node.topic}", _REPARTITION_CONFIGS, node.partitions)
            for node in self.nodes.values()
            if isinstance(node, SinkNode) and node.internal
        ]
        by_name = {topic.name: topic for topic in repartitions}
        plan = TopologyPlan(application_id, ordinary, global_, by_name, _merged(self.copartitioned))
        plan = replace(plan, named_stores=frozenset(self.named_stores))
        for name in plan.internal_topics:
            check_name("An internal topic's name", name)
        return plan

    def add(self, node: N, parents: Iterable[Node] = ()) -> N:
        """Add a `node` under its `parents`. The DSL calls this."""
        if node.name in self.nodes:
            raise TopologyError(f"Two nodes are named {node.name!r}. Give each its own name.")
        if isinstance(node, SourceNode | SinkNode):
            check_serde("key", node.key)
            check_serde("value", node.value)
        if isinstance(node, SourceNode):
            self._check_source(node)
        if isinstance(node, SinkNode) and not callable(node.topic):
            check_name("A topic's name", node.topic)
        elif isinstance(node, SinkNode) and callable(node.topic):
            check_sync("A sink's function", node.topic, "key, value")
        node.parents = list(parents)
        if any(self.nodes.get(parent.name) is not parent for parent in node.parents):
            raise TopologyError("Streams and tables of different builders cannot be combined.")
        self.nodes[node.name] = node
        for parent in node.parents:
            parent.children.append(node)
        return node

    def store_names(self, stores: Sequence[str | StoreSpec]) -> list[str]:
        """Return the names of `stores`, and add to the topology those given as definitions."""
        given = [stores] if isinstance(stores, str | StoreSpec) else stores
        for store in given:
            if isinstance(store, StoreSpec):
                self.add_state_store(store)
        return [store if isinstance(store, str) else store.name for store in given]

    def _eager_stores(self) -> frozenset[str]:
        """Return the stores whose caches must be flushed after every record.

        A cache normally merges updates until the next commit. These stores are upstream of a step
        whose results would change if it did.
        """
        needy = [
            node
            for node in self.nodes.values()
            if isinstance(node, ProcessorNode)
            and (node.needs_every_update or (node.is_user_processor and node.stores))
        ]
        before = ancestors(needy, lambda n: isinstance(n, ProcessorNode) and n.emits_final_results)
        return frozenset(
            store
            for node in before
            if isinstance(node, ProcessorNode) and node.fills_table
            for store in node.stores
        )

    def _check_source(self, node: SourceNode) -> None:
        if node.timestamp_extractor is not None:
            check_sync("A timestamp extractor", node.timestamp_extractor, "key, value, timestamp")
        reset = node.offset_reset
        if reset not in (None, "earliest", "latest", "none") and not str(reset).startswith(
            "by_duration:"
        ):
            raise TopologyError(
                f"offset_reset is 'earliest', 'latest', 'none' or 'by_duration:PT1H', not {reset!r}."
            )
        for other in self.nodes.values():
            if isinstance(other, SourceNode) and (both := set(other.topics) & set(node.topics)):
                raise TopologyError(
                    f"Topic {both.pop()!r} is already read by {other.name}. Read it once, and "
                    "derive the other use from that stream or table."
                )

    def _parents(self, child: str, names: Sequence[str]) -> list[Node]:
        if not names:
            raise TopologyError(f"{child} needs at least one parent.")
        for name in names:
            if name not in self.nodes or isinstance(self.nodes[name], SinkNode):
                raise TopologyError(
                    f"The parent {name!r} of {child} must be a source or processor added earlier."
                )
        return [self.nodes[name] for name in names]

    def _groups(self) -> list[list[Node]]:
        """Group the nodes into sub-topologies. Nodes that share an edge or a store go together.

        The groups are in the order in which their first nodes were added.
        """
        users: dict[str, set[str]] = {}
        shared = {
            store
            for node in self.nodes.values()
            if isinstance(node, ProcessorNode) and _reads_global_topic(node)
            for store in node.stores
        }
        for node in self.nodes.values():
            for store in node.stores if isinstance(node, ProcessorNode) else ():
                if store not in self.stores:
                    raise TopologyError(
                        f"{node.name} uses the store {store!r}, which is not defined. "
                        f"Add it with add_state_store(Stores.key_value({store!r}, ...))."
                    )
                if store in shared and not _reads_global_topic(node):
                    raise TopologyError(
                        f"The global store {store!r} is readable everywhere. "
                        f"Remove it from the stores of {node.name}."
                    )
                users.setdefault(store, set()).add(node.name)
        edges = [{node.name, *(p.name for p in node.parents)} for node in self.nodes.values()]
        group_of = {name: group for group in _merged([*edges, *users.values()]) for name in group}
        groups: dict[frozenset[str], list[Node]] = {}
        for node in self.nodes.values():
            groups.setdefault(group_of[node.name], []).append(node)
        return list(groups.values())

    def _subtopology(self, number: int, nodes: list[Node], app: str, extra_ms: int) -> SubTopology:
        sources = tuple(
            InputSource(f"{app}-{topic}", node.name, "earliest")
            if node.writer
            else InputSource(topic, node.name, node.offset_reset)
            for node in nodes
            if isinstance(node, SourceNode)
            for topic in node.topics
        )
        sinks = dict.fromkeys(
            f"{app}-{node.topic}" if node.internal else node.topic
            for node in nodes
            if isinstance(node, SinkNode) and isinstance(node.topic, str)
        )
        processors = [node for node in nodes if isinstance(node, ProcessorNode)]
        stores = {name: self.stores[name] for node in processors for name in node.stores}
        changelogs = {
            name: InternalTopic(f"{app}-{name}-changelog", store.changelog_configs(extra_ms))
            for name, store in stores.items()
            if store.logging
        }
        return SubTopology(number, sources, tuple(sinks), stores, changelogs, tuple(nodes))


def _reads_global_topic(node: Node) -> bool:
    return any(isinstance(parent, SourceNode) and parent.is_global for parent in node.parents)


def _merged(sets: Iterable[Iterable[str]]) -> tuple[frozenset[str], ...]:
    """Merge the sets that overlap, so that the resulting sets are disjoint."""
    groups: list[frozenset[str]] = []
    for members in map(frozenset, sets):
        apart = [group for group in groups if group.isdisjoint(members)]
        groups = [*apart, members.union(*(g for g in groups if not g.isdisjoint(members)))]
    return tuple(groups)
