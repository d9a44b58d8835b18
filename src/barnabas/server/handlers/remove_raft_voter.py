"""RemoveRaftVoter (key 81), version 0; controller listeners, and forwarded (KIP-853).

Errors: CLUSTER_AUTHORIZATION_FAILED, INCONSISTENT_CLUSTER_ID,
INVALID_REQUEST, NOT_LEADER_OR_FOLLOWER, UNSUPPORTED_VERSION (static voters), REQUEST_TIMED_OUT,
VOTER_NOT_FOUND.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.quorum_access import quorum_of
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.remove_raft_voter_request import RemoveRaftVoterRequest
from barnabas.wire.messages.remove_raft_voter_response import RemoveRaftVoterResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: RemoveRaftVoterRequest
) -> RemoveRaftVoterResponse:
    """Remove a voter from the quorum. It remains an observer."""
    try:
        await quorum_of(broker, request, Operation.ALTER).voter_changes.remove(message)
    except KafkaError as error:
        return RemoveRaftVoterResponse(error_code=error.code, error_message=error.message)
    return RemoveRaftVoterResponse(error_message=None)
