"""The client's cache of the cluster's nodes, topics and leaders, built from Metadata responses."""

from dataclasses import dataclass, field

from barnabas.client.errors import error_code
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.metadata_response import (
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from barnabas.wire.uuids import ZERO

COORDINATOR_MOVED = frozenset({ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE})
"""Errors after which a coordinator must be looked up again."""


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """A broker and where it listens."""

    id: int
    host: str
    port: int
    rack: str | None


@dataclass(frozen=True, slots=True)
class PartitionState:
    """A partition as the cluster reported it; `leader` is -1 while there is none."""

    partition: int
    leader: int
    leader_epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    offline: tuple[int, ...]
    error: ErrorCode


@dataclass(frozen=True, slots=True)
class TopicState:
    """A topic as the cluster reported it."""

    name: str
    id: bytes
    internal: bool
    partitions: dict[int, PartitionState]
    error: ErrorCode


@dataclass(slots=True)
class MetadataCache:
    """The latest cluster metadata. Older leader epochs never replace newer ones."""

    cluster_id: str | None = None
    controller: int = -1
    nodes: dict[int, NodeAddress] = field(default_factory=dict)
    topics: dict[str, TopicState] = field(default_factory=dict)
    names: dict[bytes, str] = field(default_factory=dict)
    """Topic names by topic id. Newer responses identify a topic only by its id (KIP-516)."""
    updated_ms: int = -1
    """Monotonic time of the last update; -1 before the first."""
    version: int = 0
    """Counts the changes, so that what was derived from the cache can be kept until the next."""

    def update(self, response: MetadataResponse, now_ms: int) -> None:
        """Merge a Metadata response into the cache. Topics that it doesn't mention are kept."""
        self.cluster_id = response.cluster_id
        self.controller = response.controller_id
        self.nodes = {
            broker.node_id: NodeAddress(broker.node_id, broker.host, broker.port, broker.rack)
            for broker in response.brokers
        }
        for topic in response.topics:
            if topic.name is not None:
                if (known := self.topics.get(topic.name)) is not None:
                    self.names.pop(known.id, None)
                self.topics[topic.name] = self._topic(topic, topic.name)
                self.names[topic.topic_id] = topic.name
        self.updated_ms = now_ms
        self.version += 1

    def _topic(self, topic: MetadataResponseTopic, name: str) -> TopicState:
        known = self.topics.get(name)
        # The leader epochs restart if the topic was deleted and recreated.
        same = known is not None and known.id == topic.topic_id
        before = known.partitions if known is not None and same else {}
        partitions: dict[int, PartitionState] = {}
        for entry in sorted(topic.partitions, key=lambda p: p.partition_index):
            old = before.get(entry.partition_index)
            stale = old is not None and 0 <= entry.leader_epoch < old.leader_epoch
            partitions[entry.partition_index] = old if old and stale else _partition(entry)
        return TopicState(
            name, topic.topic_id, topic.is_internal, partitions, error_code(topic.error_code)
        )

    def leader(self, topic: str, partition: int) -> int:
        """The node that leads a partition, -1 when unknown."""
        state = self.topics.get(topic)
        if state is None or (found := state.partitions.get(partition)) is None:
            return -1
        return found.leader if found.leader in self.nodes else -1

    def leader_epoch(self, topic: str, partition: int) -> int:
        """The newest known leader epoch of a partition, -1 when unknown."""
        state = self.topics.get(topic)
        found = None if state is None else state.partitions.get(partition)
        return -1 if found is None else found.leader_epoch

    def topic_id(self, topic: str) -> bytes:
        """The id of a topic; zero when the topic is unknown or the broker has no topic ids."""
        state = self.topics.get(topic)
        return ZERO if state is None else state.id

    def recreated(self, topic: str, known_id: bytes) -> bool:
        """Whether the topic was recreated, so that its id is no longer `known_id`."""
        return known_id != ZERO and self.topic_id(topic) not in (ZERO, known_id)

    def moved(self, topic: str, partition: int, leader: int, leader_epoch: int) -> bool:
        """Record a partition's new leader from a response (KIP-951). True if it was not known."""
        state = self.topics.get(topic)
        if state is None or (old := state.partitions.get(partition)) is None:
            return False
        if leader not in self.nodes or leader_epoch <= old.leader_epoch:
            return False
        state.partitions[partition] = PartitionState(
            partition, leader, leader_epoch, old.replicas, old.isr, old.offline, old.error
        )
        self.version += 1
        return True

    def met(self, node: int, host: str, port: int, rack: str | None) -> None:
        """Record a node's address from a response (KIP-951)."""
        self.nodes[node] = NodeAddress(node, host, port, rack)
        self.version += 1


def _partition(entry: MetadataResponsePartition) -> PartitionState:
    return PartitionState(
        partition=entry.partition_index,
        leader=entry.leader_id,
        leader_epoch=entry.leader_epoch,
        replicas=tuple(entry.replica_nodes),
        isr=tuple(entry.isr_nodes),
        offline=tuple(entry.offline_replicas),
        error=error_code(entry.error_code),
    )
