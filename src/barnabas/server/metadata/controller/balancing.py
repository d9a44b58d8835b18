"""Elections that the active controller holds periodically: preferred leaders, and unclean ones."""

from collections.abc import Callable, Collection

from barnabas.placement.steps import Steps
from barnabas.server.metadata.controller.decision import ControllerSettings, Decision
from barnabas.server.metadata.controller.leadership import (
    begin_change,
    effective_min_isr,
    may_elect_unclean,
)
from barnabas.server.metadata.controller.partition_change import Election
from barnabas.server.metadata.image import MetadataImage, Partition, Topic
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.wire.message import Message

MAX_ELECTIONS = 1_000
"""The most elections in one decision, as in Kafka."""


def elect_preferred(
    image: MetadataImage, settings: ControllerSettings, unreachable: Collection[int] = ()
) -> Steps[Decision[bool]]:
    """Move each partition's leadership back to its first replica, if that is in sync.

    Brokers in `unreachable` are skipped. The response is True if `MAX_ELECTIONS` was reached, so
    that more elections may be due.
    """

    def wanted(_topic: Topic, partition: Partition) -> bool:
        first = partition.replicas[0]
        return partition.leader != first and first in partition.isr and first not in unreachable

    return _elect(image, settings, Election.PREFERRED, wanted)


def elect_unclean(image: MetadataImage, settings: ControllerSettings) -> Steps[Decision[bool]]:
    """Hold an unclean election for each leaderless partition whose topic allows one.

    The response is True if `MAX_ELECTIONS` was reached, so that more elections may be due.
    """

    def wanted(topic: Topic, partition: Partition) -> bool:
        return partition.leader == NO_LEADER and may_elect_unclean(image, settings, topic)

    return _elect(image, settings, Election.UNCLEAN, wanted)


def _elect(
    image: MetadataImage,
    settings: ControllerSettings,
    election: Election,
    wanted: Callable[[Topic, Partition], bool],
) -> Steps[Decision[bool]]:
    records: list[Message] = []
    for topic in image.topics.by_id.values():
        for index, partition in topic.partitions.items():
            if not wanted(topic, partition):
                continue
            min_isr = effective_min_isr(image, settings, topic)
            change = begin_change(image, partition, min_isr=min_isr, election=election)
            record = change.build(topic.id, index)
            if record is not None:
                records.append(record)
                if len(records) >= MAX_ELECTIONS:
                    return Decision(records, True, atomic=False)
            yield
        yield
    return Decision(records, False, atomic=False)
