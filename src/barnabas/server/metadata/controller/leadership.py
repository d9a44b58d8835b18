"""Sets up a `PartitionChange` from the image: which brokers may lead, and the topic's configs."""

from collections.abc import Sequence
from functools import partial

from barnabas.server.metadata.controller.decision import (
    MIN_INSYNC_REPLICAS,
    UNCLEAN_LEADER_ELECTION,
    ControllerSettings,
    topic_value,
)
from barnabas.server.metadata.controller.log_comparison import is_compared
from barnabas.server.metadata.controller.partition_change import Election, PartitionChange
from barnabas.server.metadata.controller.placement import default_directory
from barnabas.server.metadata.image import MetadataImage, Partition, Topic
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.metadata.replica_defaults import lacks_min_isr, unset_min_isr


def effective_min_isr(
    image: MetadataImage, settings: ControllerSettings, topic: Topic
) -> int | None:
    """A topic's min.insync.replicas, capped at the number of replicas of its partition 0.

    None means that nobody has set it, so that each partition's replicas decide.
    """
    if lacks_min_isr(image, topic.name):
        return None
    first = topic.partitions.get(0)
    replicas = len(first.replicas) if first is not None else 1
    return min(int(topic_value(image, settings, topic.name, MIN_INSYNC_REPLICAS) or 1), replicas)


def unclean_election_enabled(
    image: MetadataImage, settings: ControllerSettings, topic: Topic
) -> bool:
    """Whether a topic allows unclean elections, which restore a leader but may lose data."""
    return topic_value(image, settings, topic.name, UNCLEAN_LEADER_ELECTION) == "true"


def may_elect_unclean(image: MetadataImage, settings: ControllerSettings, topic: Topic) -> bool:
    """Whether the controller may hold an unclean election for a topic now, without an operator."""
    return unclean_election_enabled(image, settings, topic) and not settings.holds_unclean(image)


def begin_change(
    image: MetadataImage,
    partition: Partition,
    *,
    min_isr: int | None,
    election: Election = Election.ONLINE,
    added: int = NO_LEADER,
    gone: Sequence[int] = (),
) -> PartitionChange:
    """Create a `PartitionChange` that starts from the current state of `partition`.

    The caller sets the new values on it, such as `isr` or `replicas`, and then calls its `build`.

    The broker id in the argument `added` counts as alive, and the ids in `gone` count as dead,
    whatever the image says. They are for a decision that changes a broker and its partitions
    together, such as fencing, when the image does not show the broker's change yet.
    """
    return PartitionChange(
        partition,
        acceptable=partial(_acceptable, image, partition, added, gone),
        default_directory=partial(default_directory, image.cluster),
        metadata_version=image.features.version,
        min_isr=unset_min_isr(partition) if min_isr is None else min_isr,
        nodes=image.cluster.nodes,
        elr_enabled=image.features.elr_enabled,
        election=election,
        compared=is_compared(image, partition),
    )


def _acceptable(
    image: MetadataImage, partition: Partition, added: int, gone: Sequence[int], broker_id: int
) -> bool:
    """Whether a broker's replica is online: the broker is active, and its directory has not failed."""
    if broker_id in gone:
        return False
    broker = image.cluster.brokers.get(broker_id)
    if broker is None or not (broker.active or broker_id == added):
        return False
    directory = partition.directory(broker_id)
    return directory is not None and broker.has_online_directory(directory)
