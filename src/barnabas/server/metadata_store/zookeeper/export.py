"""Converts the metadata of a stopped cluster on ZooKeeper into a new cluster's first records.

The stopped cluster may be one of Apache Kafka or of Barnabas.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple

from barnabas.server.metadata.delta import MetadataDelta
from barnabas.server.metadata.image import ClusterImage, MetadataImage
from barnabas.server.metadata.image.partition import DIRECTORY_MIGRATING, NO_LEADER
from barnabas.server.metadata.record_types import PartitionRecord
from barnabas.server.metadata.snapshot import decode_batch
from barnabas.server.metadata_store.zookeeper import log
from barnabas.server.metadata_store.zookeeper.kafka_tree import KafkaTree
from barnabas.server.metadata_store.zookeeper.port import ZooKeeperError
from barnabas.server.metadata_store.zookeeper.tree import Tree
from barnabas.server.metadata_store.zookeeper.znodes import BROKER_IDS
from barnabas.wire.message import Message


class Export(NamedTuple):
    """The metadata that was read from a stopped cluster.

    `records` register no brokers and name no partition leaders. `notes` describe what was left out.
    `of_kafka` is true if the cluster was Apache Kafka's.
    """

    cluster_id: str
    of_kafka: bool
    records: list[Message]
    notes: list[str]


async def export(
    tree: Tree, new_id: Callable[[], bytes], on_topic: Callable[[int], None]
) -> Export:
    """Read the cluster below the chroot. Raises ZooKeeperError and MetadataError."""
    cluster_id = await log.read_cluster_id(tree)
    if cluster_id is None:
        raise ZooKeeperError(
            f"{tree.settings.address} holds no cluster. Give the brokers' zookeeper.connect, with "
            "its chroot."
        )
    await _need_stopped(tree)
    if await tree.get(log.HEAD) is None:
        kafka = KafkaTree(tree, new_id)
        await kafka.read(on_topic)
        found = Export(cluster_id, True, kafka.records, kafka.notes)
    else:
        found = Export(cluster_id, False, list(_without_brokers(await _read_image(tree))), [])
    await _need_stopped(tree)
    return found


async def _need_stopped(tree: Tree) -> None:
    running = await tree.children(BROKER_IDS)
    if running:
        raise ZooKeeperError(
            f"The cluster at {tree.settings.address} is running (brokers {', '.join(running)}). "
            "Stop all its brokers cleanly first."
        )


async def _read_image(tree: Tree) -> MetadataImage:
    image = log.image_of(*await log.read_snapshot_data(tree))
    head = await log.read_head(tree)
    delta, offset = MetadataDelta(image), image.provenance.offset + 1
    while offset < head.end_offset:
        batches = await log.read_entry(tree, offset)
        if batches is None:
            raise tree.lost(f"the entry at offset {offset} is gone")
        for batch, header in batches:
            delta.replay_all(() if header.is_control else decode_batch(batch))
            offset = header.next_offset
    return delta.apply(image.provenance)


def _without_brokers(image: MetadataImage) -> Iterator[Message]:
    """The image's records without broker registrations, partition leaders and directories.

    Broker epochs are offsets in the old log, so the brokers must register again.
    """
    for record in image._replace(cluster=ClusterImage.empty()).records():
        if isinstance(record, PartitionRecord):
            record.leader = NO_LEADER
            record.leader_epoch += 1
            record.directories = [DIRECTORY_MIGRATING] * len(record.replicas)
        yield record
