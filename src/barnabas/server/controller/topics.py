"""Topic lookups in the metadata image that several handlers share."""

from typing import Final

from barnabas.server.metadata.controller.topic_names import check_topic_name
from barnabas.server.metadata.image.cluster import ClusterImage
from barnabas.server.metadata.image.partition import Partition
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.lineage import LINEAGE_TOPIC, OWNERS_TOPIC, SCHEMA_IDS_TOPIC

#: The coordinators' topics. Clients may read them, but not write to them.
INTERNAL_TOPICS: Final = frozenset(
    {"__consumer_offsets", "__transaction_state", "__share_group_state"}
)
#: The topics that are listed as internal, which pattern subscriptions skip. `LINEAGE_TOPIC` records
#: which topics were restored from a backup. It is not in `INTERNAL_TOPICS`, because a restore
#: writes to it as an ordinary client. A schema registry and `apply` do so to the other two.
LISTED_AS_INTERNAL: Final = INTERNAL_TOPICS | {LINEAGE_TOPIC, SCHEMA_IDS_TOPIC, OWNERS_TOPIC}


def made_when_used(topic: str) -> bool:
    """Whether a topic's partitions get their files only on first use.

    Internal topics do, because most of their partitions are never used.
    """
    return topic in INTERNAL_TOPICS


def unknown_topic(name: str) -> ErrorCode:
    """The error for a topic that does not exist, which depends on whether its name is valid."""
    try:
        check_topic_name(name)
    except KafkaError as error:
        return error.code
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def leader_or_error(
    cluster: ClusterImage, partition: Partition, listener: str, no_listener: ErrorCode
) -> tuple[ErrorCode, int]:
    """Return (NONE, leader id) if clients of `listener` can reach the leader, else (error, -1).

    `no_listener` is the error to use if the leader lacks that listener.
    """
    registration = cluster.brokers.get(partition.leader)
    if registration is None or registration.fenced:
        return ErrorCode.LEADER_NOT_AVAILABLE, -1
    if registration.endpoint(listener) is None:
        return no_listener, -1
    return ErrorCode.NONE, partition.leader


def offline_replicas(cluster: ClusterImage, partition: Partition) -> list[int]:
    """Replicas on brokers that are gone or fenced, or whose directory failed."""
    offline = []
    for replica, directory in zip(partition.replicas, partition.directories, strict=True):
        broker = cluster.brokers.get(replica)
        if broker is None or broker.fenced or not broker.has_online_directory(directory):
            offline.append(replica)
    return offline
