"""CreatePartitions: adds partitions to existing topics."""

from collections import Counter

from barnabas.placement.replicas import replication_factor
from barnabas.placement.steps import Steps, collect, finish
from barnabas.server.config.topics import store_partitions
from barnabas.server.metadata.controller.assignments import (
    manual_partition,
    partition_records,
    pin_topics,
    placed_partitions,
)
from barnabas.server.metadata.controller.decision import (
    Charge,
    ControllerSettings,
    Decision,
    check_new_partitions,
    check_record_count,
    free,
)
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.metadata.image.configs import TOPIC
from barnabas.server.metadata.record_types import PartitionRecord
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.create_partitions_request import (
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from barnabas.wire.messages.create_partitions_response import (
    CreatePartitionsResponse,
    CreatePartitionsTopicResult,
)


def create_partitions(
    image: MetadataImage,
    settings: ControllerSettings,
    request: CreatePartitionsRequest,
    *,
    charge: Charge = free,
) -> Decision[CreatePartitionsResponse]:
    """Run `create_partitions_in_steps` without pausing."""
    return finish(create_partitions_in_steps(image, settings, request, charge=charge))


def create_partitions_in_steps(
    image: MetadataImage,
    settings: ControllerSettings,
    request: CreatePartitionsRequest,
    *,
    charge: Charge = free,
) -> Steps[Decision[CreatePartitionsResponse]]:
    """Add partitions to topics; each topic succeeds or fails independently, all in one batch.

    Raises KafkaError POLICY_VIOLATION when the request is too large as a whole.
    """
    counts = Counter(topic.name for topic in request.topics)
    duplicate = KafkaError(ErrorCode.INVALID_REQUEST, "Duplicate topic name.")
    results = [_result(name, duplicate) for name, count in counts.items() if count > 1]
    records: list[Message] = []
    for topic in request.topics:
        if counts[topic.name] > 1:
            continue
        error = KafkaError(ErrorCode.NONE)
        try:
            added = yield from _add(image, settings, topic, charge)
            records += added
        except KafkaError as refused:
            # Drop the traceback, which would keep this frame alive.
            error = refused.with_traceback(None)
        results.append(_result(topic.name, error))
        check_record_count(records)
    response = CreatePartitionsResponse(results=results)
    by_hand = {t.name for t in request.topics if t.assignments}
    records += pin_topics(image, by_hand - {r.name for r in results if r.error_code})
    return Decision(() if request.validate_only else records, response)


def _add(
    image: MetadataImage,
    settings: ControllerSettings,
    request: CreatePartitionsTopic,
    charge: Charge,
) -> Steps[list[PartitionRecord]]:
    topic = image.topics.by_name.get(request.name)
    if topic is None:
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    present = len(topic.partitions)
    if request.count == present:
        raise KafkaError(ErrorCode.INVALID_PARTITIONS, f"Topic already has {present} partition(s).")
    if request.count < present:
        raise KafkaError(
            ErrorCode.INVALID_PARTITIONS,
            f"The topic {topic.name} currently has {present} partition(s); {request.count} would "
            "not be an increase.",
        )
    if store_partitions(image.configs.of(TOPIC, topic.name)):
        raise KafkaError(
            ErrorCode.INVALID_PARTITIONS,
            f"{topic.name} is an event store, whose keys never move, so new partitions would stay "
            "empty.",
        )
    added = request.count - present
    # Check the count before building any partition, because a client may send any number.
    check_new_partitions(added)
    if request.assignments is not None and len(request.assignments) != added:
        raise KafkaError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"{added} partition(s) would be added, but {len(request.assignments)} "
            "assignment(s) were specified.",
        )
    charge(added)
    factor = replication_factor(topic.partitions[0])
    if request.assignments is None:
        partitions = placed_partitions(image, settings, added, factor)
    else:
        partitions = (
            manual_partition(image.cluster, number, assignment.broker_ids, factor)
            for number, assignment in enumerate(request.assignments, present)
        )
    made = yield from collect(partitions)
    return (yield from partition_records(image, topic.id, present, made))


def _result(name: str, error: KafkaError) -> CreatePartitionsTopicResult:
    return CreatePartitionsTopicResult(
        name=name, error_code=error.code, error_message=error.message
    )
