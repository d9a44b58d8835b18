"""ConsumerGroupHeartbeat (key 68), versions 0-1; broker listeners. Consumer groups (KIP-848).

v1 adds subscriptions by regular expression, in RE2 syntax. From v1 on, members also choose their
ids themselves (KIP-1082).

Errors: GROUP_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED, UNSUPPORTED_VERSION (group.version
0), INVALID_REQUEST, UNSUPPORTED_ASSIGNOR, INVALID_REGULAR_EXPRESSION, GROUP_ID_NOT_FOUND,
UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH, UNRELEASED_INSTANCE_ID, FENCED_INSTANCE_ID,
GROUP_MAX_SIZE_REACHED, and coordinator errors such as NOT_COORDINATOR.
"""

from collections.abc import Coroutine, Sequence
from typing import TYPE_CHECKING, Any

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.groups.consumer.heartbeat import refuse_heartbeat
from barnabas.server.coordinators.response_handles import RequestHandle
from barnabas.server.handlers.common.groups import consumer_groups_enabled, context_of, log_member
from barnabas.server.scheduling.time_slicing import LARGE_BYTES
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from barnabas.wire.messages.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def handle(
    broker: Broker, request: Request, message: ConsumerGroupHeartbeatRequest
) -> (
    ConsumerGroupHeartbeatResponse
    | Coroutine[Any, Any, ConsumerGroupHeartbeatResponse | None]
    | None
):
    """Join a group, keep a membership alive, or leave."""
    group_id = message.group_id
    if not consumer_groups_enabled(broker):
        return refuse_heartbeat(ErrorCode.UNSUPPORTED_VERSION)
    if not broker.allowed.resource(request, Operation.READ, ResourceType.GROUP, group_id):
        return refuse_heartbeat(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    names = message.subscribed_topic_names or ()
    if len(names) > LARGE_BYTES:
        return _in_slices(broker, request, message, names)
    if not all(broker.allowed.topic(request, Operation.DESCRIBE, name) for name in names):
        return refuse_heartbeat(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    _run(broker, request, message)
    return None


async def _in_slices(
    broker: Broker, request: Request, message: ConsumerGroupHeartbeatRequest, names: Sequence[str]
) -> ConsumerGroupHeartbeatResponse | None:
    async for name in broker.slices.each(names):
        if not broker.allowed.topic(request, Operation.DESCRIBE, name):
            return refuse_heartbeat(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    _run(broker, request, message)
    return None


def _run(broker: Broker, request: Request, message: ConsumerGroupHeartbeatRequest) -> None:
    log_member(request, message.member_id)
    ticket = RequestHandle(request, refuse_heartbeat)
    context = context_of(broker, request)
    broker.coordinators.groups.run(
        message.group_id,
        ticket,
        lambda shard, now: shard.consumer_group_heartbeat(context, message, ticket, now),
    )
