"""BeginQuorumEpoch (key 53), versions 0-1; controller listeners (KIP-595, KIP-853).

v1 adds the leader's listeners.

Top-level errors: CLUSTER_AUTHORIZATION_FAILED, INCONSISTENT_CLUSTER_ID, INVALID_REQUEST. Errors for
the partition: FENCED_LEADER_EPOCH, INVALID_REQUEST, INCONSISTENT_VOTER_SET, INVALID_VOTER_KEY.
"""

from typing import TYPE_CHECKING

from barnabas.server.handlers.common.quorum_access import ask_quorum
from barnabas.server.metadata_store.raft.events import BeginEpochRequested
from barnabas.wire.message import Message
from barnabas.wire.messages.begin_quorum_epoch_request import BeginQuorumEpochRequest
from barnabas.wire.messages.begin_quorum_epoch_response import BeginQuorumEpochResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(broker: Broker, request: Request, message: BeginQuorumEpochRequest) -> Message:
    """Start to follow the new quorum leader that the request announces."""
    return await ask_quorum(
        broker,
        request,
        lambda token: BeginEpochRequested(token, request.api_version, message),
        BeginQuorumEpochResponse,
    )
