"""DescribeGroups (key 15), versions 0-6; broker listeners. Classic groups.

v3 adds authorized operations (KIP-430), v4 adds instance ids, and v5 is flexible. From v6 on, an
unknown group gets GROUP_ID_NOT_FOUND with a message (KIP-1043). Earlier versions describe it as a
group in state Dead.

A request for one group with the tag `GROUP_ACTIVITY` gets that report instead, for any type of group.

Errors for each group: GROUP_AUTHORIZATION_FAILED, and coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING

import msgspec

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.wire.activity import GROUP_ACTIVITY, GroupActivity, Rebalance
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.describe_groups_request import DescribeGroupsRequest
from barnabas.wire.messages.describe_groups_response import DescribedGroup, DescribeGroupsResponse
from barnabas.wire.private_tags import encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.groups.offsets.table import ByTopic
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DescribeGroupsRequest
) -> DescribeGroupsResponse:
    """Describe groups. A group that is named twice is described once."""
    if len(message.groups) == 1 and find_tag(message.unknown_tags, GROUP_ACTIVITY) is not None:
        return DescribeGroupsResponse(groups=[await _activity(broker, request, message.groups[0])])
    groups = []
    async for group_id in broker.slices.each(await broker.slices.distinct(message.groups)):
        found = await _describe(broker, request, group_id)
        if message.include_authorized_operations and not found.error_code:
            found.authorized_operations = broker.allowed.operations(
                request, ResourceType.GROUP, group_id
            )
        broker.slices.expect(len(found.members))
        groups.append(found)
    return DescribeGroupsResponse(groups=groups)


async def _describe(broker: Broker, request: Request, group_id: str) -> DescribedGroup:
    if not broker.allowed.resource(request, Operation.DESCRIBE, ResourceType.GROUP, group_id):
        return _refuse(group_id, ErrorCode.GROUP_AUTHORIZATION_FAILED)
    version = request.api_version
    try:
        found: DescribedGroup = await broker.coordinators.groups.ask(
            group_id,
            lambda shard, _, ticket: Effects().reply(ticket, shard.describe(group_id, version)),
        )
    except KafkaError as error:
        return _refuse(group_id, error.code)
    return found


async def _activity(broker: Broker, request: Request, group_id: str) -> DescribedGroup:
    if not broker.allowed.group(request, Operation.DESCRIBE, group_id):
        return _refuse(group_id, ErrorCode.GROUP_AUTHORIZATION_FAILED)
    groups, found = broker.coordinators.groups, DescribedGroup(group_id=group_id)
    topics: ByTopic = {}

    def read(shard: GroupShard, _: Now, ticket: Ticket) -> Effects:
        topics.update(shard.state.offsets.of_group(group_id))
        return Effects().reply(ticket, found)

    try:
        await groups.ask(group_id, read)
    except KafkaError as error:
        return _refuse(group_id, error.code)
    commits = {
        topic: {n: at.commit_ms async for n, at in broker.slices.each(list(partitions.items()))}
        async for topic, partitions in broker.slices.each(topics.items())
        if broker.allowed.visible(request, topic)
    }
    now_ms = groups.runtime.now().wall
    rebalances = [Rebalance(now_ms - at, size) for at, size in groups.counters.rebalances(group_id)]
    activity = GroupActivity(now_ms, commits, rebalances)
    found.unknown_tags = encode_tag(GROUP_ACTIVITY, msgspec.json.encode(activity))
    return found


def _refuse(group_id: str, error: ErrorCode) -> DescribedGroup:
    return DescribedGroup(error_code=error, group_id=group_id)
