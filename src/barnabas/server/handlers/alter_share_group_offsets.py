"""AlterShareGroupOffsets (key 91), version 0; broker listeners. Share groups (KIP-932).

Errors: UNSUPPORTED_VERSION, GROUP_AUTHORIZATION_FAILED, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND
(another kind of group), NON_EMPTY_GROUP, and coordinator errors such as NOT_COORDINATOR. Errors for
each partition: TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST (an offset
below -1), and the share coordinator's errors.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.coordinators.share.ranges import NO_OFFSET
from barnabas.server.handlers.common.share_groups import check_named_group
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.alter_share_group_offsets_request import AlterShareGroupOffsetsRequest
from barnabas.wire.messages.alter_share_group_offsets_response import (
    AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
)
from barnabas.wire.private_tags import find_tag
from barnabas.wire.share_tags import ONLY_NEW
from barnabas.wire.uuids import ZERO

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.partitions import TopicIdPartition


async def handle(
    broker: Broker, request: Request, message: AlterShareGroupOffsetsRequest
) -> AlterShareGroupOffsetsResponse:
    """Set the start offsets of an empty share group. The group is created if it does not exist."""
    try:
        check_named_group(broker, request, Operation.READ, message.group_id)
        return AlterShareGroupOffsetsResponse(responses=await _alter(broker, request, message))
    except KafkaError as error:
        return AlterShareGroupOffsetsResponse(error_code=error.code, error_message=error.message)


async def _alter(
    broker: Broker, request: Request, message: AlterShareGroupOffsetsRequest
) -> list[AlterShareGroupOffsetsResponseTopic]:
    topics = []
    starts: dict[TopicIdPartition, int] = {}
    pending: dict[TopicIdPartition, AlterShareGroupOffsetsResponsePartition] = {}
    async for wanted in broker.slices.each(message.topics):
        allowed = broker.allowed.topic(request, Operation.READ, wanted.topic_name)
        topic = broker.image.topics.by_name.get(wanted.topic_name) if allowed else None
        topics.append(
            AlterShareGroupOffsetsResponseTopic(wanted.topic_name, topic.id if topic else ZERO)
        )
        async for part in broker.slices.each(wanted.partitions):
            result = AlterShareGroupOffsetsResponsePartition(part.partition_index)
            if not allowed:
                result.error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            elif topic is None or part.partition_index not in topic.partitions:
                result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            elif part.start_offset < NO_OFFSET:
                result.error_code = ErrorCode.INVALID_REQUEST
                result.error_message = "A start offset must not be negative."
            else:
                starts[topic.id, part.partition_index] = part.start_offset
                result = pending.setdefault((topic.id, part.partition_index), result)
            topics[-1].partitions.append(result)
    only_new = find_tag(message.unknown_tags, ONLY_NEW) is not None
    results = await broker.shares.offsets.reset(message.group_id, starts, only_new=only_new)
    for name, done in results.items():
        pending[name].error_code, pending[name].error_message = done.error_code, done.error_message
    return topics
