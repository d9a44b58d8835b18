"""UpdateRaftVoter (key 82), version 0; controller listeners (KIP-853).

Errors: CLUSTER_AUTHORIZATION_FAILED, INCONSISTENT_CLUSTER_ID, INVALID_REQUEST, FENCED_LEADER_EPOCH,
UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, VOTER_NOT_FOUND.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.quorum_access import quorum_of
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.update_raft_voter_request import UpdateRaftVoterRequest
from barnabas.wire.messages.update_raft_voter_response import UpdateRaftVoterResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def handle(
    broker: Broker, request: Request, message: UpdateRaftVoterRequest
) -> UpdateRaftVoterResponse:
    """Record a voter's listeners and the levels of kraft.version that it supports."""
    response = UpdateRaftVoterResponse()
    try:
        quorum = quorum_of(broker, request, Operation.CLUSTER_ACTION)
        leader = response.current_leader
        leader.leader_id, leader.leader_epoch, endpoints = quorum.reads.leader()
        for endpoint in endpoints[:1]:
            leader.host, leader.port = endpoint.host, endpoint.port
        quorum.voter_changes.update(message)
    except KafkaError as error:
        response.error_code = error.code
    return response
