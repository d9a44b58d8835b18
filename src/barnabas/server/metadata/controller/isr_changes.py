"""AlterPartition (KIP-497, KIP-704, KIP-903): a partition's leader shrinks or expands its ISR.

The controller elects leaders from the ISR, so it must not accept an outdated one. A proposal must
come from the current leader, and must be based on the current leader epoch and partition epoch.
Each member must be an active broker. If the proposal names a member's broker epoch, that must be
current too, because a broker that has restarted since may have lost records.
"""

from barnabas.server.metadata.controller.decision import ControllerSettings, Decision
from barnabas.server.metadata.controller.heartbeat import check_broker_epoch
from barnabas.server.metadata.controller.leadership import begin_change, effective_min_isr
from barnabas.server.metadata.image import MetadataImage, Partition, Topic
from barnabas.server.metadata.image.partition import RECOVERED, RECOVERING
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages import alter_partition_request as requests
from barnabas.wire.messages import alter_partition_response as responses

ANY_EPOCH = -1


def alter_partition(
    image: MetadataImage, settings: ControllerSettings, request: requests.AlterPartitionRequest
) -> Decision[responses.AlterPartitionResponse]:
    """Apply each proposed ISR that is based on its partition's current state.

    Raises KafkaError STALE_BROKER_EPOCH. A single partition can get UNKNOWN_TOPIC_ID,
    UNKNOWN_TOPIC_OR_PARTITION, NOT_CONTROLLER, FENCED_LEADER_EPOCH, INVALID_REQUEST,
    INVALID_UPDATE_VERSION or INELIGIBLE_REPLICA. NEW_LEADER_ELECTED means that the change was
    applied and moved the leadership.
    """
    check_broker_epoch(image, request.broker_id, request.broker_epoch)
    changes = _Changes(image, settings, request.broker_id)
    topics = [
        responses.TopicData(topic.topic_id, changes.of_topic(topic)) for topic in request.topics
    ]
    return Decision(changes.records, responses.AlterPartitionResponse(topics=topics), atomic=False)


class _Changes:
    def __init__(self, image: MetadataImage, settings: ControllerSettings, sender: int) -> None:
        self.records: list[Message] = []
        self._image = image
        self._settings = settings
        self._sender = sender
        self._changed: set[tuple[bytes, int]] = set()

    def of_topic(self, proposals: requests.TopicData) -> list[responses.PartitionData]:
        topic = self._image.topics.by_id.get(proposals.topic_id)
        if topic is None:
            return [
                responses.PartitionData(each.partition_index, ErrorCode.UNKNOWN_TOPIC_ID)
                for each in proposals.partitions
            ]
        min_isr = effective_min_isr(self._image, self._settings, topic)
        return [self._apply(topic, min_isr, each) for each in proposals.partitions]

    def _apply(
        self, topic: Topic, min_isr: int | None, proposal: requests.PartitionData
    ) -> responses.PartitionData:
        index = proposal.partition_index
        partition = topic.partitions.get(index)
        if partition is None:
            return responses.PartitionData(index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        members = [(m.broker_id, m.broker_epoch) for m in proposal.new_isr_with_epochs]
        members = members or [(broker_id, ANY_EPOCH) for broker_id in proposal.new_isr]
        error = self._check(partition, proposal, members)
        if not error and (topic.id, index) in self._changed:
            error = ErrorCode.INVALID_UPDATE_VERSION
        if error:
            return responses.PartitionData(index, error)
        change = begin_change(self._image, partition, min_isr=min_isr)
        change.isr = [broker_id for broker_id, _ in members]
        change.recovery_state = proposal.leader_recovery_state
        record = change.build(topic.id, index)
        if record is not None:
            self.records.append(record)
            self._changed.add((topic.id, index))
            partition = partition.merge(record)
            if partition.leader != self._sender:
                return responses.PartitionData(index, ErrorCode.NEW_LEADER_ELECTED)
        return responses.PartitionData(
            index,
            ErrorCode.NONE,
            partition.leader,
            partition.leader_epoch,
            list(partition.isr),
            partition.leader_recovery_state,
            partition.partition_epoch,
        )

    def _check(
        self, partition: Partition, proposal: requests.PartitionData, members: list[tuple[int, int]]
    ) -> ErrorCode:
        if (
            proposal.leader_epoch > partition.leader_epoch
            or proposal.partition_epoch > partition.partition_epoch
        ):
            # The sender has seen a newer state than this node, so a newer controller exists.
            return ErrorCode.NOT_CONTROLLER
        if proposal.leader_epoch < partition.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if partition.leader != self._sender:
            return ErrorCode.INVALID_REQUEST
        if proposal.partition_epoch < partition.partition_epoch:
            return ErrorCode.INVALID_UPDATE_VERSION
        if not _well_formed(partition, proposal.leader_recovery_state, [id_ for id_, _ in members]):
            return ErrorCode.INVALID_REQUEST
        for broker_id, epoch in members:
            broker = self._image.cluster.brokers.get(broker_id)
            if broker is None or not broker.active or epoch not in (ANY_EPOCH, broker.epoch):
                return ErrorCode.INELIGIBLE_REPLICA
        return ErrorCode.NONE


def _well_formed(partition: Partition, recovery_state: int, isr: list[int]) -> bool:
    """Whether a proposed ISR consists of distinct replicas and includes the leader.

    A leader that is still recovering from an unclean election must be alone in its ISR.
    """
    members = set(isr)
    if len(members) < len(isr) or not members <= set(partition.replicas):
        return False
    if recovery_state == RECOVERING:
        return partition.leader_recovery_state == RECOVERING and isr == [partition.leader]
    return recovery_state == RECOVERED and partition.leader in members
