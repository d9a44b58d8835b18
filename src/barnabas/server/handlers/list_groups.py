"""ListGroups (key 16), versions 0-5; broker listeners.

A client without Describe on the cluster sees only the groups that it may describe. v3 is flexible,
v4 adds group states (KIP-518), and v5 adds group types (KIP-848).

The only errors are coordinator errors, such as COORDINATOR_LOAD_IN_PROGRESS.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS
from barnabas.server.coordinators.core.effects import Effects
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.list_groups_request import ListGroupsRequest
from barnabas.wire.messages.list_groups_response import ListedGroup, ListGroupsResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: ListGroupsRequest
) -> ListGroupsResponse:
    """List the groups that this node coordinates."""
    found: list[ListedGroup] = []
    if CONSUMER_OFFSETS in broker.image.topics.by_name:
        groups = broker.coordinators.groups
        async for number in broker.slices.each(groups.runtime.used(), at_once=1):
            try:
                answer: ListGroupsResponse = await groups.ask_partition(
                    number,
                    lambda shard, _, ticket: Effects().reply(
                        ticket,
                        ListGroupsResponse(
                            groups=shard.list_groups(message.states_filter, message.types_filter)
                        ),
                    ),
                )
            except KafkaError as error:
                if error.code is ErrorCode.NOT_COORDINATOR:
                    # This partition of __consumer_offsets has just moved to another broker, which
                    # lists its groups.
                    continue
                return ListGroupsResponse(error_code=error.code)
            broker.slices.expect(len(answer.groups))
            found += answer.groups
    if not broker.allowed.cluster(request, Operation.DESCRIBE):
        found, _ = await broker.slices.split(
            lambda each: broker.allowed.quietly(
                request, Operation.DESCRIBE, ResourceType.GROUP, each.group_id
            ),
            found,
        )
    return ListGroupsResponse(groups=found)
