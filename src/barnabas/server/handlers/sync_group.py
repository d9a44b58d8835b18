"""SyncGroup (key 14), versions 0-5; broker listeners. Classic groups.

v3 adds static members, and v4 is flexible. From v5 on, the request must have a protocol type and
name that match the group's (KIP-559).

Errors: INVALID_GROUP_ID, GROUP_AUTHORIZATION_FAILED, UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID,
ILLEGAL_GENERATION, INCONSISTENT_GROUP_PROTOCOL, REBALANCE_IN_PROGRESS, and coordinator errors such
as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.groups.classic.rebalance import refuse_sync
from barnabas.server.coordinators.response_handles import RequestHandle
from barnabas.server.handlers.common.groups import log_member
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.sync_group_request import SyncGroupRequest
from barnabas.wire.messages.sync_group_response import SyncGroupResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

PROTOCOL_FROM: Final = 5


def handle(broker: Broker, request: Request, message: SyncGroupRequest) -> SyncGroupResponse | None:
    """Submit the leader's assignment, or fetch this member's share of it."""
    group_id = message.group_id
    if request.api_version >= PROTOCOL_FROM and None in (
        message.protocol_type,
        message.protocol_name,
    ):
        return refuse_sync(ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    if not broker.allowed.resource(request, Operation.READ, ResourceType.GROUP, group_id):
        return refuse_sync(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if not group_id:
        return refuse_sync(ErrorCode.INVALID_GROUP_ID)
    log_member(request, message.member_id)
    ticket = RequestHandle(request, refuse_sync)
    broker.coordinators.groups.run(
        group_id, ticket, lambda shard, now: shard.sync_group(message, ticket, now)
    )
    return None
