"""Updates partitions when a broker is fenced, returns, restarts, leaves or loses a directory.

Each function returns the records for the affected partitions, with the change of the broker's
registration if there is one. `partition_change` has the rules for the new leaders, and explains the
ISR, the eligible leader replicas (ELR) and the last known ELR.
"""

from collections.abc import Callable, Collection, Iterator

from barnabas.server.metadata.controller.decision import ControllerSettings
from barnabas.server.metadata.controller.leadership import (
    begin_change,
    effective_min_isr,
    may_elect_unclean,
)
from barnabas.server.metadata.controller.log_comparison import is_compared, reports_log_ends
from barnabas.server.metadata.controller.partition_change import Election
from barnabas.server.metadata.image import MetadataImage, Partition
from barnabas.server.metadata.image.cluster import ENTER_CONTROLLED_SHUTDOWN, FENCE, UNFENCE
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.metadata.record_types import (
    BrokerRegistrationChangeRecord,
    PartitionChangeRecord,
    UnregisterBrokerRecord,
)
from barnabas.wire.message import Message

Selection = Callable[[Partition], bool]


def fence_broker(
    image: MetadataImage, settings: ControllerSettings, broker_id: int
) -> list[Message]:
    """Fence a broker, which removes it from its ISRs and moves its leaderships."""
    broker = image.cluster.brokers[broker_id]
    records: list[Message] = [
        *partition_updates(image, settings, lambda p: broker_id in p.isr, removed=broker_id)
    ]
    records.append(
        BrokerRegistrationChangeRecord(broker_id=broker_id, broker_epoch=broker.epoch, fenced=FENCE)
    )
    return records


def unfence_broker(
    image: MetadataImage, settings: ControllerSettings, broker_id: int
) -> list[Message]:
    """Unfence a broker, and hold an election for each leaderless partition, which it may now win."""
    broker = image.cluster.brokers[broker_id]
    change = BrokerRegistrationChangeRecord(
        broker_id=broker_id, broker_epoch=broker.epoch, fenced=UNFENCE
    )
    leaderless = partition_updates(
        image, settings, lambda p: p.leader == NO_LEADER, added=broker_id
    )
    return [change, *leaderless]


def enter_controlled_shutdown(
    image: MetadataImage, settings: ControllerSettings, broker_id: int
) -> list[Message]:
    """Begin a controlled shutdown: move the broker's leaderships and remove it from its ISRs.

    The broker keeps running meanwhile, but may not lead or join an ISR again.
    """
    broker = image.cluster.brokers[broker_id]
    records: list[Message] = []
    if not broker.in_controlled_shutdown:
        records.append(
            BrokerRegistrationChangeRecord(
                broker_id=broker_id,
                broker_epoch=broker.epoch,
                in_controlled_shutdown=ENTER_CONTROLLED_SHUTDOWN,
            )
        )
    return [*records, *_leave_isrs(image, settings, broker_id)]


def replace_incarnation(
    image: MetadataImage,
    settings: ControllerSettings,
    broker_id: int,
    *,
    clean: bool,
    directories: Collection[bytes] = (),
) -> list[Message]:
    """Update the partitions of a broker that has registered as a new process.

    The broker leaves its ISRs. After an unclean shutdown it may have lost records that it had
    acknowledged, so it is not an eligible leader either (KIP-966).

    If all of a partition's brokers can report their log ends, the controller compares those logs to
    elect a leader (`log_comparison.py`). For such a partition the broker is not eligible even after
    a `clean` shutdown, because an old copy of the disk has the same marker of a clean shutdown.
    `directories` are the log directories of the new process.
    """
    if not image.features.elr_enabled:
        return [*_leave_isrs(image, settings, broker_id)]

    def trusted(partition: Partition) -> bool:
        # Where logs are compared, a restarted broker stays eligible only if it has the partition's
        # only replica, because there is no other log to compare with.
        return len(partition.replicas) == 1 if reports_log_ends(image, partition) else clean

    updates = [
        *partition_updates(
            image, settings, lambda p: broker_id in p.isr and trusted(p), removed=broker_id
        ),
        *partition_updates(
            image,
            settings,
            lambda p: (broker_id in p.isr or broker_id in p.elr) and not trusted(p),
            unclean_shutdown=broker_id,
        ),
    ]
    changes = {(record.topic_id, record.partition_id): record for record in updates}
    lost = set(image.cluster.brokers[broker_id].directories).difference(directories)
    if lost and directories:
        _replace_leader_with_lost_disk(image, broker_id, lost, changes)
    return [*changes.values()]


def _replace_leader_with_lost_disk(
    image: MetadataImage,
    broker_id: int,
    lost: Collection[bytes],
    changes: dict[tuple[bytes, int], PartitionChangeRecord],
) -> None:
    """Keep a last known leader from being elected again after it has lost the partition's disk.

    The other replicas would truncate their logs to match its empty log. So the last known ELR is
    set to those other replicas. If there is only one, it can lead. Among several, an unclean
    election has to choose. Partitions whose logs are compared are skipped, because the broker's
    report of its log end shows the loss.
    """
    for topic in image.topics.by_id.values():
        for index, partition in topic.partitions.items():
            if partition.directory(broker_id) not in lost or len(partition.replicas) == 1:
                continue
            if is_compared(image, partition):
                continue
            record = changes.get((topic.id, index))
            after = partition if record is None else partition.merge(record)
            if after.last_known_elr == (broker_id,):
                record = changes.setdefault(
                    (topic.id, index), PartitionChangeRecord(index, topic.id)
                )
                record.last_known_elr = [each for each in partition.replicas if each != broker_id]


def unregister_broker(
    image: MetadataImage, settings: ControllerSettings, broker_id: int
) -> list[Message]:
    """Remove a broker permanently."""
    broker = image.cluster.brokers[broker_id]
    updates = partition_updates(
        image, settings, lambda p: broker_id in p.isr or broker_id in p.elr, removed=broker_id
    )
    gone = UnregisterBrokerRecord(broker_id=broker_id, broker_epoch=broker.epoch)
    return [*updates, gone]


def directories_offline(
    image: MetadataImage, settings: ControllerSettings, broker_id: int, offline: list[bytes]
) -> list[Message]:
    """Remove the replicas in failed directories from their ISRs.

    The broker's registration is updated to list only the remaining directories.
    """
    broker = image.cluster.brokers[broker_id]
    failed = [directory for directory in broker.directories if directory in offline]
    if not failed:
        return []
    updates = partition_updates(
        image, settings, lambda p: p.directory(broker_id) in failed, removed=broker_id
    )
    left = [directory for directory in broker.directories if directory not in offline]
    change = BrokerRegistrationChangeRecord(
        broker_id=broker_id, broker_epoch=broker.epoch, log_dirs=left
    )
    return [*updates, change]


def leads_anything(image: MetadataImage, broker_id: int) -> bool:
    """Whether a broker leads a partition."""
    return any(
        partition.leader == broker_id
        for topic in image.topics.by_id.values()
        for partition in topic.partitions.values()
    )


def partition_updates(
    image: MetadataImage,
    settings: ControllerSettings,
    selected: Selection,
    *,
    removed: int = NO_LEADER,
    added: int = NO_LEADER,
    unclean_shutdown: int = NO_LEADER,
) -> Iterator[PartitionChangeRecord]:
    """Yield the records that give the `selected` partitions their new leaders and ISRs.

    The image does not show the broker's change yet, so the caller passes the broker's id in one of
    three arguments. A broker passed as `removed` counts as dead, and one passed as `added` counts
    as alive. One passed as `unclean_shutdown` counts as dead, and is not an eligible leader either.
    """
    for topic in image.topics.by_id.values():
        chosen = [(n, p) for n, p in topic.partitions.items() if selected(p)]
        if not chosen:
            continue
        min_isr = effective_min_isr(image, settings, topic)
        unclean = may_elect_unclean(image, settings, topic)
        for number, partition in chosen:
            change = begin_change(
                image,
                partition,
                min_isr=min_isr,
                election=Election.UNCLEAN if unclean else Election.ONLINE,
                added=added,
                gone=(removed, unclean_shutdown),
            )
            change.isr = [r for r in partition.isr if r not in (removed, unclean_shutdown)]
            if unclean_shutdown != NO_LEADER:
                change.unclean_shutdown = (unclean_shutdown,)
            record = change.build(topic.id, number)
            if record is not None:
                yield record


def _leave_isrs(
    image: MetadataImage, settings: ControllerSettings, broker_id: int
) -> Iterator[PartitionChangeRecord]:
    return partition_updates(image, settings, lambda p: broker_id in p.isr, removed=broker_id)
