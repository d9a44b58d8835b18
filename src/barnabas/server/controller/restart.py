"""What a restarting broker claims about its logs when it registers (KIP-966).

By naming its previous broker epoch, a broker claims that it stopped cleanly and still has every
record that it acknowledged.

The disk could still be an old copy. So where the controller can compare the replicas' logs and
elect the longest (`leader_recovery.py`), the claim is not enough to lead. It only limits how long
the election waits for replicas that stay down.
"""

from typing import TYPE_CHECKING, Final

from barnabas.server.controller.topics import made_when_used
from barnabas.server.metadata.features import CLEAN_RESTART
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.storage.directories import previous_epoch

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from barnabas.server.config.broker import BrokerConfig
    from barnabas.server.log.directory import LogDirectory
    from barnabas.server.metadata.image import MetadataImage

UNCLEAN: Final = -1


def claimed_epoch(
    config: BrokerConfig,
    image: MetadataImage,
    directories: Sequence[LogDirectory],
    on_disk: Container[tuple[str, int]],
) -> int:
    """The previous broker epoch to register with; -1 if acknowledged records may be missing."""
    for topic in image.topics.by_id.values():
        for index, partition in topic.partitions.items():
            if len(partition.replicas) == 1:
                continue
            if config.node_id not in partition.isr and config.node_id not in partition.elr:
                continue
            if (topic.name, index) not in on_disk and not made_when_used(topic.name):
                return UNCLEAN
    return previous_epoch(directories)


def is_clean_restart(image: MetadataImage, broker_id: int, claimed: int) -> bool:
    """Whether the disks are the ones that the last registered process left at a clean stop.

    A clean stop does not count if the controller did not trust that process's disks either. That is
    so if the process did not itself follow a clean stop, and a partition still waits for its log to
    be compared with the other replicas' logs.
    """
    former = image.cluster.brokers.get(broker_id)
    if former is None or former.epoch != claimed:
        return False
    return CLEAN_RESTART in former.features or not any(
        each.leader == NO_LEADER and broker_id in each.last_known_elr and broker_id not in each.elr
        for topic in image.topics.by_id.values()
        for each in topic.partitions.values()
    )
