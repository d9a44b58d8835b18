"""DeleteShareGroupOffsets (key 92), version 0; broker listeners. Share groups (KIP-932).

Errors: UNSUPPORTED_VERSION, GROUP_AUTHORIZATION_FAILED, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND,
NON_EMPTY_GROUP, and coordinator errors such as NOT_COORDINATOR. Errors for each topic:
TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION (also if the group has no offsets for the
topic), and the share coordinator's errors.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.share_groups import check_named_group
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.delete_share_group_offsets_request import DeleteShareGroupOffsetsRequest
from barnabas.wire.messages.delete_share_group_offsets_response import (
    DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
)
from barnabas.wire.uuids import ZERO

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DeleteShareGroupOffsetsRequest
) -> DeleteShareGroupOffsetsResponse:
    """Delete an empty share group's offsets and delivery state for some topics."""
    try:
        check_named_group(broker, request, Operation.DELETE, message.group_id)
        return DeleteShareGroupOffsetsResponse(responses=await _delete(broker, request, message))
    except KafkaError as error:
        return DeleteShareGroupOffsetsResponse(error_code=error.code, error_message=error.message)


async def _delete(
    broker: Broker, request: Request, message: DeleteShareGroupOffsetsRequest
) -> list[DeleteShareGroupOffsetsResponseTopic]:
    results = []
    async for wanted in broker.slices.each(message.topics):
        result = DeleteShareGroupOffsetsResponseTopic(wanted.topic_name)
        topic = broker.image.topics.by_name.get(wanted.topic_name)
        if not broker.allowed.topic(request, Operation.READ, wanted.topic_name):
            result.error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        elif topic is None:
            result.error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        else:
            result.topic_id = topic.id
        results.append(result)
    pending = [each for each in results if not each.error_code]
    errors = await broker.shares.offsets.delete(
        message.group_id, [each.topic_id for each in pending]
    )
    for each in pending:
        each.error_code = errors.get(each.topic_id, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        if each.topic_id not in errors:
            each.topic_id, each.error_message = ZERO, "The group has no offsets of this topic."
    return results
