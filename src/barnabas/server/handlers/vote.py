"""Vote (key 52), versions 0-2; controller listeners (KIP-595, KIP-853, KIP-996).

v1 adds directory ids, and v2 adds pre-votes.

Top-level errors: CLUSTER_AUTHORIZATION_FAILED, INCONSISTENT_CLUSTER_ID, INVALID_REQUEST. Errors for
the partition: FENCED_LEADER_EPOCH, INVALID_REQUEST, INCONSISTENT_VOTER_SET, INVALID_VOTER_KEY.
"""

from typing import TYPE_CHECKING

from barnabas.server.handlers.common.quorum_access import ask_quorum
from barnabas.server.metadata_store.raft.events import VoteRequested
from barnabas.wire.message import Message
from barnabas.wire.messages.vote_request import VoteRequest
from barnabas.wire.messages.vote_response import VoteResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(broker: Broker, request: Request, message: VoteRequest) -> Message:
    """Grant or refuse a vote or a pre-vote."""
    return await ask_quorum(
        broker,
        request,
        lambda token: VoteRequested(token, request.api_version, message),
        VoteResponse,
    )
