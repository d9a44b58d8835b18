"""ShareGroupHeartbeat (key 76), version 1; broker listeners. Share groups (KIP-932).

Errors: UNSUPPORTED_VERSION (share.version 0), GROUP_AUTHORIZATION_FAILED,
TOPIC_AUTHORIZATION_FAILED, INVALID_REQUEST, GROUP_ID_NOT_FOUND, UNKNOWN_MEMBER_ID,
FENCED_MEMBER_EPOCH, GROUP_MAX_SIZE_REACHED, and coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING

from barnabas.placement.nodes import release_of
from barnabas.security.operations import Operation
from barnabas.server.coordinators.groups.share.heartbeat import check_request, heartbeat
from barnabas.server.handlers.common.groups import context_of, log_member
from barnabas.server.handlers.common.share_groups import check_group
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from barnabas.wire.messages.share_group_heartbeat_response import ShareGroupHeartbeatResponse
from barnabas.wire.private_tags import encode_tag, find_tag
from barnabas.wire.share_tags import WORKER

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: ShareGroupHeartbeatRequest
) -> ShareGroupHeartbeatResponse:
    """Join a group, keep a membership alive, or leave."""
    try:
        check_group(broker, request, Operation.READ, message.group_id)
        async for name in broker.slices.each(message.subscribed_topic_names or ()):
            if not broker.allowed.topic(request, Operation.DESCRIBE, name):
                raise KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        check_request(message)
        log_member(request, message.member_id)
        context, offsets = context_of(broker, request), broker.shares.offsets
        response = await offsets.decide(
            message.group_id,
            lambda state, effects, now: heartbeat(state, context, message, effects, now),
        )
    except KafkaError as error:
        return ShareGroupHeartbeatResponse(error_code=error.code, error_message=error.message)
    offsets.initialize_soon(message.group_id)
    if find_tag(message.unknown_tags, WORKER) is not None and _all_know_workers(broker):
        response.unknown_tags = encode_tag(WORKER)
    return response


def _all_know_workers(broker: Broker) -> bool:
    """Whether every broker gives workers their defaults, as Barnabas does since 0.8."""
    releases = (release_of(each.incarnation_id) for each in broker.image.cluster.brokers.values())
    return all(each and tuple(map(int, each.split("."))) >= (0, 8) for each in releases)
