"""StreamsGroupDescribe (key 89), versions 0-1; broker listeners. Streams groups (KIP-1071).

v1 adds the assignor's name and the status of the topology description. That status is always "not
stored", because Barnabas stores no descriptions.

Errors for each group: UNSUPPORTED_VERSION (streams.version 0), GROUP_AUTHORIZATION_FAILED,
TOPIC_AUTHORIZATION_FAILED, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND, and coordinator errors such as
NOT_COORDINATOR.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.streams.describe import outline
from barnabas.server.handlers.common.streams_groups import streams_groups_enabled, topics_of
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.streams_group_describe_request import StreamsGroupDescribeRequest
from barnabas.wire.messages.streams_group_describe_response import (
    DescribedGroup,
    Member,
    StreamsGroupDescribeResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.datapath.network.request import Request

DESCRIPTION_NOT_STORED: Final = 1


async def handle(
    broker: Broker, request: Request, message: StreamsGroupDescribeRequest
) -> StreamsGroupDescribeResponse:
    """Describe groups. A group that is named twice is described once."""
    groups = []
    async for group_id in broker.slices.each(await broker.slices.distinct(message.group_ids)):
        found = await _describe(broker, request, group_id)
        if message.include_authorized_operations and not found.error_code:
            found.authorized_operations = broker.allowed.operations(
                request, ResourceType.GROUP, group_id
            )
        if message.include_topology_description and not found.error_code:
            found.topology_description_status = DESCRIPTION_NOT_STORED
        groups.append(found)
    return StreamsGroupDescribeResponse(groups=groups)


async def _describe(broker: Broker, request: Request, group_id: str) -> DescribedGroup:
    if not streams_groups_enabled(broker):
        return DescribedGroup(ErrorCode.UNSUPPORTED_VERSION, None, group_id)
    if not broker.allowed.group(request, Operation.DESCRIBE, group_id):
        return DescribedGroup(ErrorCode.GROUP_AUTHORIZATION_FAILED, None, group_id)
    if not group_id:
        return DescribedGroup(ErrorCode.INVALID_GROUP_ID)
    members: Iterable[Member] = ()

    def decide(shard: GroupShard, _: Now, ticket: Ticket) -> Effects:
        nonlocal members
        try:
            group, members = outline(shard.state, group_id)
        except KafkaError as error:
            group = DescribedGroup(error.code, error.message, group_id)
        return Effects().reply(ticket, group)

    try:
        found: DescribedGroup = await broker.coordinators.groups.ask(group_id, decide)
    except KafkaError as error:
        return DescribedGroup(error.code, None, group_id)
    names = topics_of(found.topology.subtopologies or ()) if found.topology else []
    async for name in broker.slices.each(names):
        if not broker.allowed.topic(request, Operation.DESCRIBE, name):
            text = "The group has topics that the client is not authorized to describe."
            return DescribedGroup(ErrorCode.TOPIC_AUTHORIZATION_FAILED, text, group_id)
    found.members = [member async for member in broker.slices.each(members, at_once=1)]
    return found
