"""EndQuorumEpoch (key 54), versions 0-1; controller listeners (KIP-595, KIP-853).

v1 adds directory ids.

Top-level errors: CLUSTER_AUTHORIZATION_FAILED, INCONSISTENT_CLUSTER_ID, INVALID_REQUEST. Errors for
the partition: FENCED_LEADER_EPOCH, INVALID_REQUEST, INCONSISTENT_VOTER_SET.
"""

from typing import TYPE_CHECKING

from barnabas.server.handlers.common.quorum_access import ask_quorum
from barnabas.server.metadata_store.raft.events import EndEpochRequested
from barnabas.wire.message import Message
from barnabas.wire.messages.end_quorum_epoch_request import EndQuorumEpochRequest
from barnabas.wire.messages.end_quorum_epoch_response import EndQuorumEpochResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(broker: Broker, request: Request, message: EndQuorumEpochRequest) -> Message:
    """Handle the quorum leader's resignation by holding an election soon."""
    return await ask_quorum(
        broker,
        request,
        lambda token: EndEpochRequested(token, request.api_version, message),
        EndQuorumEpochResponse,
    )
