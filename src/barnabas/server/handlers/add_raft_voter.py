"""AddRaftVoter (key 80), versions 0-1; controller listeners, and forwarded (KIP-853).

From v1 on, the client may request a response before the change is committed.

Errors: CLUSTER_AUTHORIZATION_FAILED, INCONSISTENT_CLUSTER_ID, INVALID_REQUEST,
NOT_LEADER_OR_FOLLOWER, UNSUPPORTED_VERSION (static voters), REQUEST_TIMED_OUT, DUPLICATE_VOTER.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.quorum_access import quorum_of
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.add_raft_voter_request import AddRaftVoterRequest
from barnabas.wire.messages.add_raft_voter_response import AddRaftVoterResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: AddRaftVoterRequest
) -> AddRaftVoterResponse:
    """Make a controller a voter, once it has caught up with the metadata log."""
    try:
        await quorum_of(broker, request, Operation.ALTER).voter_changes.add(message)
    except KafkaError as error:
        return AddRaftVoterResponse(error_code=error.code, error_message=error.message)
    return AddRaftVoterResponse(error_message=None)
