"""ShareAcknowledge (key 79), versions 1-2; broker listeners. Share groups (KIP-932).

v2 adds the renewal of locks (KIP-1222).

Errors: UNSUPPORTED_VERSION (share.version 0), GROUP_AUTHORIZATION_FAILED, INVALID_REQUEST,
SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH. Errors for each partition: UNKNOWN_TOPIC_ID,
TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, INVALID_REQUEST,
INVALID_RECORD_STATE, REQUEST_TIMED_OUT (the acknowledgement may still be stored later).
"""

from typing import TYPE_CHECKING

from barnabas.server.handlers.common.share_delivery import (
    NO_LEADER,
    Outcome,
    acknowledge,
    endpoints,
    identify,
    leader_hints,
)
from barnabas.server.share.sessions import CLOSE, OPEN
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.share_acknowledge_request import ShareAcknowledgeRequest
from barnabas.wire.messages.share_acknowledge_response import (
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
    ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: ShareAcknowledgeRequest
) -> ShareAcknowledgeResponse:
    """Acknowledge records. Epoch -1 also closes the session and releases the member's other
    records.
    """
    epoch = message.share_session_epoch
    try:
        group_id, member_id = identify(broker, request, message)
        if epoch == OPEN:
            raise KafkaError(ErrorCode.INVALID_SHARE_SESSION_EPOCH)
        sessions = broker.shares.sessions
        session = sessions.resume(group_id, member_id, epoch)
    except KafkaError as error:
        return ShareAcknowledgeResponse(error_code=error.code, error_message=error.message)
    outcomes = {
        (t.topic_id, p.partition_index): Outcome() for t in message.topics for p in t.partitions
    }
    outcomes |= await acknowledge(broker, request, session, message)
    lock_ms = sessions.settings(group_id).lock_ms
    if epoch == CLOSE:
        sessions.close(session, failed=False)
    hints = leader_hints(broker, ((name, each.error) for name, each in outcomes.items()))
    topics: dict[bytes, list[PartitionData]] = {}
    for name, outcome in outcomes.items():
        leader = LeaderIdAndEpoch(*hints.get(name, NO_LEADER))
        topics.setdefault(name[0], []).append(PartitionData(name[1], *outcome, leader))
    return ShareAcknowledgeResponse(
        acquisition_lock_timeout_ms=lock_ms,
        responses=[ShareAcknowledgeTopicResponse(*each) for each in topics.items()],
        node_endpoints=[NodeEndpoint(*each[:4]) for each in endpoints(broker, request, hints)],
    )
