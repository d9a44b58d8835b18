"""ShareGroupDescribe (key 77), version 1; broker listeners. Share groups (KIP-932).

Errors for each group: UNSUPPORTED_VERSION (share.version 0), GROUP_AUTHORIZATION_FAILED,
TOPIC_AUTHORIZATION_FAILED (a member has a topic that the client may not describe),
INVALID_GROUP_ID, GROUP_ID_NOT_FOUND, and coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.groups.share.describe import outline
from barnabas.server.handlers.common.share_groups import check_named_group
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.share_group_describe_request import ShareGroupDescribeRequest
from barnabas.wire.messages.share_group_describe_response import (
    DescribedGroup,
    ShareGroupDescribeResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: ShareGroupDescribeRequest
) -> ShareGroupDescribeResponse:
    """Describe groups. A group that is named twice is described once."""
    groups = []
    async for group_id in broker.slices.each(await broker.slices.distinct(message.group_ids)):
        try:
            found = await _describe(broker, request, group_id)
        except KafkaError as error:
            found = DescribedGroup(error.code, error.message, group_id)
        if message.include_authorized_operations and not found.error_code:
            found.authorized_operations = broker.allowed.operations(
                request, ResourceType.GROUP, group_id
            )
        groups.append(found)
    return ShareGroupDescribeResponse(groups=groups)


async def _describe(broker: Broker, request: Request, group_id: str) -> DescribedGroup:
    check_named_group(broker, request, Operation.DESCRIBE, group_id)
    found, members = await broker.shares.offsets.decide(
        group_id, lambda state, *_: outline(state, group_id)
    )
    names: set[str] = set()
    async for member in broker.slices.each(members, at_once=1):
        names.update(topic.topic_name for topic in member.assignment.topic_partitions)
        found.members.append(member)
    async for name in broker.slices.each(sorted(names)):
        if not broker.allowed.topic(request, Operation.DESCRIBE, name):
            text = "The group has topics that the client is not authorized to describe."
            raise KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, text)
    return found
