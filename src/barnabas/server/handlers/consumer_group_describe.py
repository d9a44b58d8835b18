"""ConsumerGroupDescribe (key 69), versions 0-1; broker listeners. Consumer groups (KIP-848).

v1 adds the protocol that each member uses.

Errors for each group: GROUP_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED (a member has a topic
that the client may not describe), UNSUPPORTED_VERSION (group.version 0), INVALID_GROUP_ID,
GROUP_ID_NOT_FOUND, and coordinator errors such as NOT_COORDINATOR.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.consumer.describe import outline, refuse_describe
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.handlers.common.groups import consumer_groups_enabled
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.consumer_group_describe_request import ConsumerGroupDescribeRequest
from barnabas.wire.messages.consumer_group_describe_response import (
    ConsumerGroupDescribeResponse,
    DescribedGroup,
    Member,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: ConsumerGroupDescribeRequest
) -> ConsumerGroupDescribeResponse:
    """Describe groups. A group that is named twice is described once."""
    if not consumer_groups_enabled(broker):
        refused = [
            refuse_describe(each, ErrorCode.UNSUPPORTED_VERSION) for each in message.group_ids
        ]
        return ConsumerGroupDescribeResponse(groups=refused)
    groups = []
    async for group_id in broker.slices.each(await broker.slices.distinct(message.group_ids)):
        found = await _describe(broker, request, group_id)
        if message.include_authorized_operations and not found.error_code:
            found.authorized_operations = broker.allowed.operations(
                request, ResourceType.GROUP, group_id
            )
        groups.append(found)
    return ConsumerGroupDescribeResponse(groups=groups)


async def _describe(broker: Broker, request: Request, group_id: str) -> DescribedGroup:
    if not broker.allowed.resource(request, Operation.DESCRIBE, ResourceType.GROUP, group_id):
        return refuse_describe(group_id, ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if not group_id:
        return refuse_describe(group_id, ErrorCode.INVALID_GROUP_ID)
    members: Iterable[Member] = ()

    def decide(shard: GroupShard, _: Now, ticket: Ticket) -> Effects:
        nonlocal members
        group, members = outline(shard.state, group_id)
        return Effects().reply(ticket, group)

    try:
        found: DescribedGroup = await broker.coordinators.groups.ask(group_id, decide)
    except KafkaError as error:
        return refuse_describe(group_id, error.code)
    names: set[str] = set()
    async for member in broker.slices.each(members, at_once=1):
        topics = member.assignment.topic_partitions + member.target_assignment.topic_partitions
        broker.slices.expect(1 + len(member.subscribed_topic_names) + len(topics))
        names.update(topic.topic_name for topic in topics)
        found.members.append(member)
    if all(
        await broker.slices.map(
            lambda name: broker.allowed.topic(request, Operation.DESCRIBE, name), names
        )
    ):
        return found
    return refuse_describe(
        group_id,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        "The group has topics that the client is not authorized to describe.",
    )
