"""Builds new partitions, on replicas that the user assigned or that `placement` chose."""

from collections.abc import Collection, Iterator, Sequence

from barnabas.placement.steps import Steps, collect
from barnabas.server.metadata.controller.decision import ControllerSettings
from barnabas.server.metadata.controller.placement import (
    default_directory,
    is_cordoned,
    place_on_nodes,
    stopped_brokers,
    usable_brokers,
)
from barnabas.server.metadata.controller.store_rules import check_fit
from barnabas.server.metadata.image import ClusterImage, MetadataImage, Partition
from barnabas.server.metadata.image.partition import RECOVERED
from barnabas.server.metadata.record_types import PartitionRecord
from barnabas.server.metadata.replica_defaults import unset_factor
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message


def new_partition(cluster: ClusterImage, replicas: Sequence[int]) -> Partition | None:
    """Build a partition that its first active replica leads; None if no replica is active."""
    isr = tuple(replica for replica in replicas if cluster.active(replica))
    if not isr:
        return None
    return Partition(
        replicas=tuple(replicas),
        directories=tuple(default_directory(cluster, replica) for replica in replicas),
        isr=isr,
        removing_replicas=(),
        adding_replicas=(),
        leader=isr[0],
        leader_recovery_state=RECOVERED,
        leader_epoch=0,
        partition_epoch=0,
        elr=(),
        last_known_elr=(),
    )


def manual_partition(
    cluster: ClusterImage, number: int, replicas: Sequence[int], replication_factor: int | None
) -> Partition:
    """Build a partition on the replicas that the user assigned.

    `replication_factor` is that of the topic's earlier partitions, which this one must match, or
    None for the first. Raises KafkaError INVALID_REPLICA_ASSIGNMENT.
    """
    check_replicas(cluster, number, replicas)
    if replication_factor is not None and len(replicas) != replication_factor:
        raise _invalid_assignment(
            f"partition {number} has {len(replicas)} replica(s), those before it "
            f"{replication_factor}"
        )
    partition = new_partition(cluster, replicas)
    if partition is None:
        raise _invalid_assignment(
            f"all brokers of partition {number} are fenced or in controlled shutdown"
        )
    return partition


def pin_topics(image: MetadataImage, topics: Collection[str]) -> list[Message]:
    """The record that keeps the balancer from evening out topics that a user has just placed."""
    if not topics or len(image.cluster.brokers) < 2:
        return []
    from barnabas.server.metadata.balancer.ledger import WHOLE_TOPIC, ledger_of

    return ledger_of(image).with_pins(image, [(t, WHOLE_TOPIC) for t in topics]).records(image)


def check_replicas(cluster: ClusterImage, number: int, replicas: Sequence[int]) -> None:
    """Raise KafkaError INVALID_REPLICA_ASSIGNMENT unless all are registered, on distinct nodes."""
    if not replicas:
        raise _invalid_assignment(f"partition {number} has no replicas")
    for broker in sorted(set(replicas)):
        if broker not in cluster.brokers:
            raise _invalid_assignment(f"broker {broker} is not registered")
        if replicas.count(broker) > 1:
            raise _invalid_assignment(f"broker {broker} is listed more than once")
    for broker in cluster.nodes.surplus(replicas):
        raise _invalid_assignment(
            f"partition {number} would have two replicas on node {cluster.nodes.of(broker)}; "
            f"replace broker {broker} by one of another node"
        )


def default_factor(image: MetadataImage, settings: ControllerSettings) -> int:
    """The replication factor of a topic that is created without one."""
    if settings.default_replication_factor is not None:
        return settings.default_replication_factor
    cluster = image.cluster
    brokers = [each.id for each in (*usable_brokers(cluster), *stopped_brokers(cluster))]
    usable = [each for each in brokers if not is_cordoned(image, each)]
    return unset_factor(cluster, cluster.nodes.count(usable))


def placed_partitions(
    image: MetadataImage,
    settings: ControllerSettings,
    count: int,
    replication_factor: int,
    unfit: Collection[int] = (),
) -> Iterator[Partition]:
    """Place `count` partitions on usable brokers, but not on those that are `unfit` for a store.

    Stopped brokers get replicas only if there are too few others, as in a rolling restart of three
    nodes. Raises KafkaError INVALID_REPLICATION_FACTOR.
    """
    nodes = image.cluster.nodes
    usable = [each for each in usable_brokers(image.cluster) if not is_cordoned(image, each.id)]
    if nodes.count([each.id for each in usable]) < replication_factor:
        usable += (b for b in stopped_brokers(image.cluster) if not is_cordoned(image, b.id))
    brokers = [each for each in usable if each.id not in unfit]
    if unfit and nodes.count([each.id for each in brokers]) < replication_factor:
        check_fit(unfit, (each.id for each in usable), ErrorCode.INVALID_REPLICATION_FACTOR)
    for replicas in place_on_nodes(
        brokers, nodes, count, replication_factor, settings.random_below
    ):
        partition = new_partition(image.cluster, replicas)
        if partition is None:
            raise KafkaError(
                ErrorCode.INVALID_REPLICATION_FACTOR,
                "All brokers are currently fenced or in controlled shutdown.",
            )
        yield partition


def partition_records(
    image: MetadataImage, topic_id: bytes, first: int, partitions: Sequence[Partition]
) -> Steps[list[PartitionRecord]]:
    """Records of new partitions, numbered from `first`."""
    version = image.features.version
    elr = image.features.elr_enabled
    return collect(p.record(topic_id, n, version, elr) for n, p in enumerate(partitions, first))


def _invalid_assignment(why: str) -> KafkaError:
    return KafkaError(
        ErrorCode.INVALID_REPLICA_ASSIGNMENT, f"The manual partition assignment is invalid: {why}."
    )
