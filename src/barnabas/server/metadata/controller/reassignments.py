"""AlterPartitionReassignments and ListPartitionReassignments (KIP-455, KIP-860)."""

from collections.abc import Iterable, Sequence

from barnabas.placement.replicas import replication_factor
from barnabas.server.metadata.controller.assignments import check_replicas
from barnabas.server.metadata.controller.decision import (
    ControllerSettings,
    Decision,
    check_record_count,
)
from barnabas.server.metadata.controller.leadership import (
    begin_change,
    effective_min_isr,
    unclean_election_enabled,
)
from barnabas.server.metadata.controller.partition_change import Election
from barnabas.server.metadata.controller.store_rules import check_fit, unfit_brokers
from barnabas.server.metadata.image import MetadataImage, Partition, Topic
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.metadata.record_types import PartitionChangeRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
)
from barnabas.wire.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)
from barnabas.wire.messages.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequest,
)
from barnabas.wire.messages.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)


def alter_reassignments(
    image: MetadataImage,
    settings: ControllerSettings,
    request: AlterPartitionReassignmentsRequest,
) -> Decision[AlterPartitionReassignmentsResponse]:
    """Start or cancel reassignments. Each partition succeeds or fails independently.

    A null list of replicas cancels. A reassignment in which no replica has to catch up completes
    immediately. Raises KafkaError POLICY_VIOLATION if the request needs too many records.
    """
    response = AlterPartitionReassignmentsResponse(
        allow_replication_factor_change=request.allow_replication_factor_change
    )
    if not request.topics:
        # Kafka responds to an empty request with the response's default values.
        response.allow_replication_factor_change = True
        return Decision((), response)
    response.error_message = None
    records: list[PartitionChangeRecord] = []
    for asked in request.topics:
        topic = image.topics.by_name.get(asked.name)
        results = []
        for target in asked.partitions:
            result = ReassignablePartitionResponse(target.partition_index, error_message=None)
            try:
                record = _alter(
                    image, settings, topic, target, request.allow_replication_factor_change
                )
            except KafkaError as error:
                result.error_code, result.error_message = error.code, error.message
            else:
                if record is not None:
                    records.append(record)
                    check_record_count(records)
            results.append(result)
        response.responses.append(ReassignableTopicResponse(asked.name, results))
    return Decision(records, response)


def list_reassignments(
    image: MetadataImage, request: ListPartitionReassignmentsRequest
) -> ListPartitionReassignmentsResponse:
    """List the reassignments in progress, of the requested partitions or (if null) of all."""
    found: list[OngoingTopicReassignment] = []
    if request.topics is None:
        for topic in image.topics.by_name.values():
            _list(found, topic, topic.partitions)
    else:
        for asked in request.topics:
            named = image.topics.by_name.get(asked.name)
            if named is not None:
                _list(found, named, asked.partition_indexes)
    return ListPartitionReassignmentsResponse(error_message=None, topics=found)


def _list(found: list[OngoingTopicReassignment], topic: Topic, numbers: Iterable[int]) -> None:
    ongoing = [
        OngoingPartitionReassignment(
            number,
            list(partition.replicas),
            list(partition.adding_replicas),
            list(partition.removing_replicas),
        )
        for number in numbers
        if (partition := topic.partitions.get(number)) is not None and _in_progress(partition)
    ]
    if ongoing:
        found.append(OngoingTopicReassignment(topic.name, ongoing))


def _in_progress(partition: Partition) -> bool:
    return bool(partition.adding_replicas or partition.removing_replicas)


def _alter(
    image: MetadataImage,
    settings: ControllerSettings,
    topic: Topic | None,
    target: ReassignablePartition,
    factor_may_change: bool,
) -> PartitionChangeRecord | None:
    partition = None if topic is None else topic.partitions.get(target.partition_index)
    if topic is None or partition is None:
        raise KafkaError(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "This topic or partition does not exist."
        )
    if target.replicas is None:
        return cancel_move(image, settings, topic, target.partition_index, partition)
    check_replicas(image.cluster, target.partition_index, target.replicas)
    unfit = unfit_brokers(image, image.configs.of(TOPIC, topic.name)) - set(partition.replicas)
    check_fit(unfit, target.replicas, ErrorCode.INVALID_REPLICA_ASSIGNMENT)
    return begin_move(
        image,
        settings,
        topic,
        target.partition_index,
        partition,
        target.replicas,
        factor_may_change,
    )


def begin_move(
    image: MetadataImage,
    settings: ControllerSettings,
    topic: Topic,
    number: int,
    partition: Partition,
    target: Sequence[int],
    factor_may_change: bool,
) -> PartitionChangeRecord | None:
    """Start a reassignment to `target`. Returns None if nothing changes."""
    if not factor_may_change:
        _check_factor(partition, target)
    change = begin_change(image, partition, min_isr=effective_min_isr(image, settings, topic))
    # Both lists must agree with the latest target. If one were left from an earlier target, the move
    # could wait for a replica that it removes, or remove one that is wanted. A wanted replica that
    # is still being copied stays in `adding`, so that it does not count as complete.
    complete = set(partition.replicas) - set(partition.adding_replicas)
    change.adding = sorted(set(target) - complete)
    change.removing = sorted(set(partition.replicas) - set(target))
    change.replicas = [*target, *change.removing]
    return change.build(topic.id, number)


def _check_factor(partition: Partition, target: Sequence[int]) -> None:
    if (factor := replication_factor(partition)) != len(target):
        raise KafkaError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"The replication factor would change from {factor} to {len(target)}.",
        )


def cancel_move(
    image: MetadataImage,
    settings: ControllerSettings,
    topic: Topic,
    number: int,
    partition: Partition,
    order: Sequence[int] = (),
) -> PartitionChangeRecord | None:
    """Restore the original replicas: drop those being added and keep those being removed.

    The partition does not remember their original `order`, but the caller may.
    """
    if not _in_progress(partition):
        raise KafkaError(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
    unclean = unclean_election_enabled(image, settings, topic)
    replicas = [r for r in order or partition.replicas if r not in partition.adding_replicas]
    # If the target was changed on the way, what an earlier target added now looks original. Of two
    # such replicas on one node, the one that is more certain to have all records stays.
    ranked = (
        partition.leader,
        *partition.isr,
        *partition.elr,
        *partition.last_known_elr,
        *replicas,
    )
    surplus = image.cluster.nodes.surplus(r for r in ranked if r in replicas)
    replicas = [r for r in replicas if r not in surplus]
    isr = [r for r in partition.isr if r in replicas]
    if not replicas:
        raise KafkaError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT, "All replicas of the partition are being added."
        )
    if not isr:
        if not unclean:
            raise KafkaError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                "No replica from before the reassignment is in sync: going back would take an "
                "unclean leader election.",
            )
        isr = replicas[:1]
    change = begin_change(
        image,
        partition,
        min_isr=effective_min_isr(image, settings, topic),
        election=Election.UNCLEAN if unclean else Election.ONLINE,
    )
    change.isr, change.replicas = isr, replicas
    change.removing, change.adding = [], []
    return change.build(topic.id, number)
