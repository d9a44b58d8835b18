"""The replication factor and `min.insync.replicas` of topics for which nobody has set them.

With three nodes or more, a new topic gets three replicas. A partition with three replicas needs two
in sync, and one with fewer needs one, so that it can still spare a replica.

A leader and the controller must agree on that minimum, or the controller would take a replica for
an eligible leader (KIP-966) although it lacks records. So the rules read only the metadata: each
node announces in its registration that it knows them, and which of the two configs its file sets.
While a broker or a voter is Kafka's or an earlier release's, Kafka's defaults apply.

Only a voter can become the active controller, but a controller stays registered after it has left
the quorum. So the active controller marks the registrations of those without a vote (`NO_VOTE`),
and the rules skip them. In the log, the mark follows a voter's removal, and goes before its return.

A new cluster stores `min.insync.replicas=1`, as Kafka does. The controller removes that value at
the moment when the cluster becomes fit for the rule, and at no other, so a 1 that an operator
stores afterwards stays. It stores a value again when a node registers that would not follow.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from barnabas.placement.replicas import Replicas, replication_factor
from barnabas.server.metadata.features import FILE_SETS, NO_VOTE, REPLICA_DEFAULTS
from barnabas.server.metadata.image import BrokerRegistration, ClusterImage, MetadataImage
from barnabas.server.metadata.image.cluster import ControllerRegistration
from barnabas.server.metadata.image.configs import BROKER, TOPIC
from barnabas.server.metadata.record_types import ClearElrRecord, ConfigRecord
from barnabas.wire.message import Message

FACTOR: Final = "default.replication.factor"
MIN_ISR: Final = "min.insync.replicas"
REPLICAS: Final = 3


def announced(file: Mapping[str, str]) -> dict[str, int]:
    """The features, each with its highest level, that a node with these properties registers."""
    given = {FILE_SETS + name: int(file[name]) for name in (FACTOR, MIN_ISR) if name in file}
    return {REPLICA_DEFAULTS: 1} | {name: min(max(n, 1), 0x7FFF) for name, n in given.items()}


def unset_factor(cluster: ClusterImage, usable_nodes: int) -> int:
    """The replication factor of a new topic, if neither it nor the controller's file has one."""
    if not _all_know(cluster):
        return 1
    usual = REPLICAS if _node_count(cluster) >= REPLICAS else 1
    return _in_files(cluster.brokers.values(), FACTOR) or max(1, min(usual, usable_nodes))


def unset_min_isr(partition: Replicas) -> int:
    """The minimum of a partition for which `lacks_min_isr` holds. Joining replicas don't count."""
    return 2 if replication_factor(partition, before_move=True) >= REPLICAS else 1


def lacks_min_isr(image: MetadataImage, topic: str = "") -> bool:
    """Whether no config gives the cluster a minimum, nor `topic` if one is named."""
    configs, cluster = image.configs, image.cluster
    return (
        MIN_ISR not in configs.of(BROKER, "")
        and MIN_ISR not in configs.of(TOPIC, topic)
        and not any(MIN_ISR in configs.of(BROKER, str(each)) for each in cluster.brokers)
        and _all_follow(cluster)
    )


def min_isr_of(image: MetadataImage, topic: str, partition: Replicas, default: int) -> int:
    """A partition's minimum, on a broker whose own config says `default`."""
    if lacks_min_isr(image, topic):
        return unset_min_isr(partition)
    return int(image.configs.of(TOPIC, topic).get(MIN_ISR, default))


def topic_defaults(
    image: MetadataImage, topic: str, partitions: Iterable[Replicas]
) -> dict[str, str]:
    """What to describe in place of Kafka's defaults, for a topic with these partitions."""
    if not lacks_min_isr(image, topic):
        return {}
    return {MIN_ISR: str(min(map(unset_min_isr, partitions), default=1))}


def broker_defaults(image: MetadataImage) -> dict[str, str]:
    """What to describe in place of Kafka's defaults for a broker: the values of a new topic."""
    factor = unset_factor(image.cluster, REPLICAS)
    return {
        FACTOR: str(factor),
        MIN_ISR: "2" if factor >= REPLICAS and lacks_min_isr(image) else "1",
    }


def may_lack_min_isr(cluster: ClusterImage) -> bool:
    """Whether the cluster is fit to go without a stored minimum."""
    return _node_count(cluster) >= REPLICAS and _all_follow(cluster)


def min_isr_records(image: MetadataImage, after: ClusterImage) -> list[Message]:
    """The records that remove or store the cluster's minimum as its nodes become `after`."""
    stored = image.configs.of(BROKER, "").get(MIN_ISR)
    if stored == "1" and may_lack_min_isr(after) and not may_lack_min_isr(image.cluster):
        return [ConfigRecord(BROKER, "", MIN_ISR, None)]
    in_files = _in_files(_registered(after), MIN_ISR)
    if lacks_min_isr(image) and image.features.elr_enabled and not _all_follow(after):
        return [ConfigRecord(BROKER, "", MIN_ISR, str(in_files or 1)), ClearElrRecord("")]
    # A controller without the config in its own file has stored 1 before any broker could tell it.
    if stored == "1" and in_files > 1 and not (image.cluster.brokers or image.topics.by_id):
        return [ConfigRecord(BROKER, "", MIN_ISR, str(in_files))]
    return []


def _registered(cluster: ClusterImage) -> Iterator[BrokerRegistration | ControllerRegistration]:
    yield from cluster.brokers.values()
    yield from (each for each in cluster.controllers.values() if NO_VOTE not in each.features)


def _node_count(cluster: ClusterImage) -> int:
    return len({each.node for each in cluster.brokers.values()})


def _all_know(cluster: ClusterImage) -> bool:
    return all(REPLICA_DEFAULTS in each.features for each in _registered(cluster))


def _all_follow(cluster: ClusterImage) -> bool:
    return _all_know(cluster) and not _in_files(_registered(cluster), MIN_ISR)


def _in_files(nodes: Iterable[BrokerRegistration | ControllerRegistration], name: str) -> int:
    """The highest value that these nodes' files give to a config, or 0."""
    found = (each.features.get(FILE_SETS + name) for each in nodes)
    return max((each.max for each in found if each), default=0)
