"""JoinGroup (key 11), versions 0-9; broker listeners. Classic groups.

Changes by version:

- v1: the rebalance timeout
- v4: MEMBER_ID_REQUIRED (KIP-394)
- v5: static members (KIP-345)
- v6: flexible
- v7: the protocol type in the response
- v8: the reason for joining
- v9: `skip_assignment` (KIP-814)

Errors: INVALID_GROUP_ID, GROUP_AUTHORIZATION_FAILED, INVALID_SESSION_TIMEOUT, UNKNOWN_MEMBER_ID,
FENCED_INSTANCE_ID, INCONSISTENT_GROUP_PROTOCOL, GROUP_MAX_SIZE_REACHED, MEMBER_ID_REQUIRED,
REBALANCE_IN_PROGRESS, and coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.groups.classic.rebalance import refuse_join
from barnabas.server.coordinators.response_handles import RequestHandle
from barnabas.server.handlers.common.groups import context_of, log_member
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.join_group_request import JoinGroupRequest
from barnabas.wire.messages.join_group_response import JoinGroupResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

NULL_PROTOCOL_FROM: Final = 7
#: The most bytes of member metadata to send to a group leader that has closed its side of the
#: connection. Above this, the leader gets REBALANCE_IN_PROGRESS instead.
ENDED_LEADER_BYTES: Final = 1 << 20


def handle(broker: Broker, request: Request, message: JoinGroupRequest) -> JoinGroupResponse | None:
    """Join a group. The response is sent when the next generation starts."""

    def finish(response: JoinGroupResponse) -> JoinGroupResponse:
        metadata_bytes = sum(len(member.metadata) for member in response.members)
        if metadata_bytes > ENDED_LEADER_BYTES and request.connection.ended:
            response = refuse_join(ErrorCode.REBALANCE_IN_PROGRESS, response.member_id)
        none = "" if request.api_version < NULL_PROTOCOL_FROM else None
        response.protocol_name = response.protocol_name or none
        return response

    def refuse(error: ErrorCode) -> JoinGroupResponse:
        return finish(refuse_join(error, ""))

    group_id = message.group_id
    if not broker.allowed.resource(request, Operation.READ, ResourceType.GROUP, group_id):
        return refuse(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if not group_id:
        return finish(refuse_join(ErrorCode.INVALID_GROUP_ID, message.member_id))
    log_member(request, message.member_id)
    ticket = RequestHandle(request, refuse, finish)
    context = context_of(broker, request)
    broker.coordinators.groups.run(
        group_id, ticket, lambda shard, now: shard.join_group(context, message, ticket, now)
    )
    return None
