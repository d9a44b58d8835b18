"""Requests between voters: Vote, BeginQuorumEpoch and EndQuorumEpoch (KIP-595, KIP-996).

An election has two rounds. A node first asks for *pre-votes* in its current epoch. They bind nobody
and are not stored. If a majority grants them, the node starts a new epoch and asks for *votes*. The
winner announces itself with BeginQuorumEpoch. A leader that resigns sends EndQuorumEpoch, so that
the next election need not wait for a timeout.

A candidate's log is *up to date* if its last epoch is newer than the voter's, or is the same and
the log is at least as long. Every committed record is on a majority, and every winner needs a
majority. So a voter that insists on an up-to-date log keeps a candidate that lacks one of those
records from winning.

A voter first moves to the request's epoch if that is newer. Then its role decides:

| role                    | grants a pre-vote            | grants a vote                       |
|-------------------------|------------------------------|-------------------------------------|
| Leader                  | never                        | never                               |
| Follower                | if up to date, and it has no | never: the epoch has a leader       |
|                         | contact with its leader      |                                     |
| Candidate, Resigned     | if up to date                | never: it has voted for itself      |
| Unattached, Prospective | if up to date                | if up to date, and the epoch has no |
|                         |                              | leader and no vote for another node |

A voter that may have lost records grants neither (see `QuorumNode.may_vote_for`).

Functions named `..._asked` handle another node's request, and those named `..._answered` handle the
response to this node's request.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from barnabas.server.metadata_store.raft.effects import Respond, StartTimer
from barnabas.server.metadata_store.raft.events import (
    BeginEpochAnswered,
    BeginEpochRequested,
    EndEpochAnswered,
    EndEpochRequested,
    Timer,
    VoteAnswered,
    VoteRequested,
)
from barnabas.server.metadata_store.raft.messages import (
    answered_leader,
    build_begin_epoch_response,
    build_end_epoch_response,
    build_vote_response,
    named_endpoints,
    partition_of,
)
from barnabas.server.metadata_store.raft.roles import (
    Candidate,
    Follower,
    Leader,
    Prospective,
    Resigned,
    Unattached,
)
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch, ReplicaKey
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.begin_quorum_epoch_response import BeginQuorumEpochResponse
from barnabas.wire.messages.end_quorum_epoch_response import EndQuorumEpochResponse
from barnabas.wire.messages.vote_response import VoteResponse

if TYPE_CHECKING:
    from barnabas.server.metadata_store.raft.node import QuorumNode

MAX_EPOCH_STEP = 1 << 20
"""The most by which one request may raise the epoch. Epochs have 32 bits and never go down, so
without a limit one bad request could use them all up.
"""


def vote_asked(node: QuorumNode, event: VoteRequested) -> None:
    """Grant or refuse a vote or pre-vote."""
    request = event.request
    partition = partition_of(request)
    error = _envelope_error(node, request.cluster_id, partition)
    if error is not ErrorCode.NONE:
        node.effects.append(Respond(event.token, VoteResponse(error_code=error)))
        return
    error, granted = _consider_vote(node, request.voter_id, partition)
    answer = build_vote_response(error, node.leader_view(), event.version, granted=granted)
    node.effects.append(Respond(event.token, answer))


def _consider_vote(node: QuorumNode, voter_id: int, partition: Any) -> tuple[ErrorCode, bool]:
    """Decide on a vote or pre-vote. Returns the error code, and whether it is granted."""
    epoch = partition.replica_epoch
    last = OffsetAndEpoch(partition.last_offset, partition.last_offset_epoch)
    # A candidate has just started its epoch, so its log cannot have records of it. A pre-vote is
    # sent in the current epoch, which may have records.
    illegal = last.epoch > epoch if partition.pre_vote else last.epoch >= epoch
    if last.offset < 0 or last.epoch < 0 or illegal:
        return ErrorCode.INVALID_REQUEST, False
    error = _voter_error(node, partition.replica_id, epoch)
    if error is not ErrorCode.NONE:
        return error, False
    if epoch > node.epoch:
        # A newer epoch ends the current role, even a leader's, whether or not the vote is granted.
        node.become_unattached(epoch)
    if not _meant_for(node, voter_id, partition.voter_directory_id):
        return ErrorCode.INVALID_VOTER_KEY, False
    candidate = ReplicaKey(partition.replica_id, partition.replica_directory_id)
    own = node.log_end
    # The epoch is compared first: a longer log may end in records that a later leader replaced.
    up_to_date = (last.epoch, last.offset) >= (own.epoch, own.offset)
    granted = node.may_vote_for(last) and _grants(
        node, candidate, up_to_date=up_to_date, pre_vote=partition.pre_vote
    )
    if granted and not partition.pre_vote:
        if node.founds_cluster(last):
            node.catching_up = ""
        _note_vote(node, candidate)
    # The rest only makes elections quicker. Two voters that stand at the same time rank each other
    # in the same way: the more complete log first, then the lower id.
    rival_first = (last.epoch, last.offset, -candidate.id) > (own.epoch, own.offset, -node.own.id)
    if not partition.pre_vote:
        if isinstance(node.role, Candidate) and not rival_first:
            # Two candidates are splitting the vote. The one that ranks first tries again early.
            node.hurry_election_timer()
    elif not up_to_date:
        node.stand_now()
    elif granted and rival_first and isinstance(node.role, Prospective):
        # Yield to the rival. If both became candidates, they would split the vote.
        node.lost_pre_vote()
    return ErrorCode.NONE, granted


def _grants(node: QuorumNode, candidate: ReplicaKey, *, up_to_date: bool, pre_vote: bool) -> bool:
    """Whether the node's role allows the vote or pre-vote. The module's docstring has the table."""
    role = node.role
    match role:
        case Leader():
            return False
        case Follower():
            # The epoch has a leader, so a real vote is refused. So is a pre-vote while that leader
            # responds: a node that has merely lost its own link must not depose it.
            return pre_vote and not role.fetched and up_to_date
        case Candidate() | Resigned():
            return pre_vote and up_to_date
        case Unattached() | Prospective():
            if pre_vote:
                return up_to_date
            if role.voted is not None:
                # One vote per epoch. The same candidate gets it again, in case the response was
                # lost.
                return role.voted.id == candidate.id and (
                    role.voted.directory_id in (uuids.ZERO, candidate.directory_id)
                )
            return role.leader_id < 0 and up_to_date


def _note_vote(node: QuorumNode, candidate: ReplicaKey) -> None:
    """Record and persist a vote, which binds this node for the rest of the epoch.

    The `Persist` effect precedes the response. A vote that is granted again is already on disk.
    """
    role = node.role
    if not isinstance(role, Unattached | Prospective) or role.voted is not None:
        return
    if isinstance(role, Unattached):
        node.become_unattached(role.epoch, role.leader_id, candidate)
        # Give the candidate time to win before this node stands itself.
        node.restart_election_timer()
    else:
        role.voted = candidate
        node.persist()


def vote_answered(node: QuorumNode, event: VoteAnswered) -> None:
    """Count a vote or pre-vote, unless the response reveals a newer epoch or a leader."""
    partition = partition_of(event.response)
    if partition is None or _apply_reported_leader(node, event.response, partition):
        return
    role = node.role
    # A response counts only in the round that asked for it. A pre-vote promises nothing, so it must
    # never be counted as a vote.
    expected = Prospective if event.pre_vote else Candidate
    if not isinstance(role, expected) or role.epoch != event.epoch:
        return
    if partition.error_code != ErrorCode.NONE:
        return
    role.votes.record(event.voter_id, partition.vote_granted)
    if isinstance(role, Candidate):
        # A candidate that has lost does nothing until its election timer expires.
        if role.votes.won:
            node.become_leader()
    elif role.votes.won:
        node.become_candidate()
    elif role.votes.lost:
        node.lost_pre_vote()
    elif not partition.vote_granted and event.voter_id == role.leader_id == partition.leader_id:
        # The leader itself refused and still claims the epoch, so follow it again. A former leader
        # that restarted on an empty disk refuses too, but names no leader.
        node.lost_pre_vote()


def begin_asked(node: QuorumNode, event: BeginEpochRequested) -> None:
    """Handle BeginQuorumEpoch: follow the leader that announces itself."""
    request = event.request
    partition = partition_of(request)
    error = _envelope_error(node, request.cluster_id, partition)
    if error is not ErrorCode.NONE:
        response = BeginQuorumEpochResponse(error_code=error)
        node.effects.append(Respond(event.token, response))
        return
    error = _accept_leader(node, partition, request.leader_endpoints)
    if error is ErrorCode.NONE and not _meant_for(
        node, request.voter_id, partition.voter_directory_id
    ):
        error = ErrorCode.INVALID_VOTER_KEY
    answer = build_begin_epoch_response(error, node.leader_view(), event.version)
    node.effects.append(Respond(event.token, answer))


def begin_answered(node: QuorumNode, event: BeginEpochAnswered) -> None:
    """Note that a voter has accepted this leader, unless its response reveals a newer epoch."""
    partition = partition_of(event.response)
    if partition is None or _apply_reported_leader(node, event.response, partition):
        return
    if isinstance(node.role, Leader) and partition.error_code == ErrorCode.NONE:
        progress = node.role.state.voters.get(event.voter_id)
        if progress is not None:
            progress.acknowledged = True


def end_asked(node: QuorumNode, event: EndEpochRequested) -> None:
    """Handle EndQuorumEpoch: the leader has resigned, so schedule an election.

    The delay depends on this node's position among the leader's preferred successors. The voter
    with the longest log stands first, since the others can vote for it.
    """
    request = event.request
    partition = partition_of(request)
    error = _envelope_error(node, request.cluster_id, partition)
    if error is not ErrorCode.NONE:
        response = EndQuorumEpochResponse(error_code=error)
        node.effects.append(Respond(event.token, response))
        return
    error = _accept_leader(node, partition, request.leader_endpoints)
    if (
        error is ErrorCode.NONE
        and isinstance(node.role, Follower)
        and node.role.leader_id == partition.leader_id
        and node.is_voter
    ):
        successors = [c.candidate_id for c in partition.preferred_candidates]
        delay = election_backoff(
            node.own.id,
            successors or partition.preferred_successors,
            node.settings.election_backoff_max_ms,
        )
        # Grant pre-votes from now on, or the preferred successor could not win.
        node.role.fetched, node.role.suspected = False, True
        node.effects.append(StartTimer(Timer.FETCH, delay, delay))
    answer = build_end_epoch_response(error, node.leader_view(), event.version)
    node.effects.append(Respond(event.token, answer))


def end_answered(node: QuorumNode, event: EndEpochAnswered) -> None:
    """Stop resending EndQuorumEpoch to a voter that has responded."""
    partition = partition_of(event.response)
    if partition is None or _apply_reported_leader(node, event.response, partition):
        return
    if isinstance(node.role, Resigned) and event.voter_id in node.role.unacknowledged:
        node.role.unacknowledged.remove(event.voter_id)


def election_backoff(own_id: int, successors: Sequence[int], max_ms: int) -> int:
    """How many milliseconds to wait after EndQuorumEpoch before asking for pre-votes.

    The first successor does not wait. From the second on, each waits twice as long as the one
    before. A voter that is not listed waits `max_ms`.
    """
    if own_id not in successors:
        return max_ms
    position = successors.index(own_id)
    if position == 0:
        return 0
    return min(max_ms, (max_ms >> (len(successors) - 1)) << (position - 1))


def _accept_leader(node: QuorumNode, partition: Any, endpoints: Sequence[Any]) -> ErrorCode:
    """Check the leader that a BeginQuorumEpoch or EndQuorumEpoch names, and follow it if valid."""
    error = _voter_error(node, partition.leader_id, partition.leader_epoch)
    if error is not ErrorCode.NONE:
        return error
    if node.voters.static and node.is_voter and partition.leader_id not in node.voters.voters:
        # The sender is not one of the configured voters. If the voter set has changed, this node
        # learns that from its own fetches.
        return ErrorCode.INCONSISTENT_VOTER_SET
    if not node.consistent(partition.leader_id, partition.leader_epoch):
        # The request names a second leader for the epoch. Kafka stops here, but a request alone
        # must not bring this node down.
        return ErrorCode.INVALID_REQUEST
    node.maybe_transition(partition.leader_id, partition.leader_epoch, named_endpoints(endpoints))
    return ErrorCode.NONE


def _envelope_error(node: QuorumNode, cluster_id: str | None, partition: Any) -> ErrorCode:
    if cluster_id is not None and cluster_id != node.settings.cluster_id:
        return ErrorCode.INCONSISTENT_CLUSTER_ID
    return ErrorCode.INVALID_REQUEST if partition is None else ErrorCode.NONE


def _voter_error(node: QuorumNode, sender_id: int, epoch: int) -> ErrorCode:
    """Check the sender and the epoch of a request. An older epoch is fenced."""
    if epoch < node.epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    if sender_id < 0 or sender_id == node.own.id or epoch - node.epoch > MAX_EPOCH_STEP:
        return ErrorCode.INVALID_REQUEST
    if isinstance(node.role, Leader) and node.role.state.alone:
        # This node leads and is the only voter, and a leader always has the newest voter set. So no
        # other node can be a candidate or a leader.
        return ErrorCode.INCONSISTENT_VOTER_SET
    return ErrorCode.NONE


def _meant_for(node: QuorumNode, voter_id: int, directory_id: bytes) -> bool:
    """Whether a request is addressed to this node and to its current disk.

    A node with a replaced disk has lost its votes and its log, and must not act as the old voter.
    """
    # Requests of version 0 do not name their recipient.
    if voter_id < 0:
        return True
    return voter_id == node.own.id and directory_id in (uuids.ZERO, node.own.directory_id)


def _apply_reported_leader(node: QuorumNode, response: Any, partition: Any) -> bool:
    """Apply the epoch and the leader that a response reports.

    Returns True if the caller must ignore the rest, because the response is stale or has brought
    news of an epoch or a leader.
    """
    reported = answered_leader(response, partition)
    error = partition.error_code
    if reported.epoch < node.epoch or error == ErrorCode.UNKNOWN_LEADER_EPOCH:
        return True
    if reported.epoch > node.epoch or error in (
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ):
        node.maybe_transition(reported.leader_id, reported.epoch, reported.endpoints)
        return True
    if reported.leader_id >= 0 and node.leader_id < 0:
        node.maybe_transition(reported.leader_id, reported.epoch, reported.endpoints)
        return True
    return False
