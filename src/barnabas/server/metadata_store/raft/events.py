"""The inputs of `QuorumNode.step`: everything that can happen to a quorum node.

The shell (the package `kraft`) creates these events. An event named `...Requested` with a `token`
is a request from another node, and the effect that responds to it repeats the token. An event named
`...Answered` is the response to a request of this node. `now_ms` is wall-clock time in
milliseconds.
"""

from enum import Enum
from typing import NamedTuple, TypeAlias

from barnabas.server.metadata_store.raft.election import ElectionState
from barnabas.server.metadata_store.raft.messages import LeaderView
from barnabas.server.metadata_store.raft.types import OffsetAndEpoch, ReplicaKey, VoterSet
from barnabas.wire.messages.begin_quorum_epoch_request import BeginQuorumEpochRequest
from barnabas.wire.messages.begin_quorum_epoch_response import BeginQuorumEpochResponse
from barnabas.wire.messages.end_quorum_epoch_request import EndQuorumEpochRequest
from barnabas.wire.messages.end_quorum_epoch_response import EndQuorumEpochResponse
from barnabas.wire.messages.fetch_response import PartitionData
from barnabas.wire.messages.vote_request import VoteRequest
from barnabas.wire.messages.vote_response import VoteResponse


class Timer(Enum):
    """The timers of a node. Starting a timer that is already running restarts it."""

    ELECTION = "election"
    """Limits how long a voter that neither leads nor follows waits for a leader."""
    FETCH = "fetch"
    """Expires when a follower has had no response from its leader for
    controller.quorum.fetch.timeout.ms, or sooner if the leader seems gone. A voter then asks for
    pre-votes.
    """
    CHECK_QUORUM = "check quorum"
    """Expires when no majority has fetched from a leader for 1.5 fetch timeouts. The leader
    resigns.
    """
    BEGIN_EPOCH = "begin epoch"
    """Makes a leader send BeginQuorumEpoch again to the voters that are not fetching."""


class Started(NamedTuple):
    """The process has started. `election` is read from quorum-state; None if that is missing."""

    election: ElectionState | None
    now_ms: int


class TimerExpired(NamedTuple):
    """A timer has expired, and was not stopped or restarted before that."""

    timer: Timer
    now_ms: int


class LogDurable(NamedTuple):
    """This node's own log is durable below `end_offset`."""

    end_offset: int
    now_ms: int


class VoteRequested(NamedTuple):
    """Another node asks for a vote or a pre-vote. The node replies with a `Respond` effect."""

    token: int
    version: int
    request: VoteRequest


class VoteAnswered(NamedTuple):
    """A voter responded to a Vote request. `epoch` and `pre_vote` are those of the request."""

    voter_id: int
    epoch: int
    pre_vote: bool
    response: VoteResponse


class VoteUnsupported(NamedTuple):
    """A voter runs an older release, whose version of the Vote request has no pre-votes."""

    voter_id: int
    epoch: int


class BeginEpochRequested(NamedTuple):
    """A leader announces itself with BeginQuorumEpoch. The node replies with a `Respond` effect."""

    token: int
    version: int
    request: BeginQuorumEpochRequest


class BeginEpochAnswered(NamedTuple):
    """A voter responded to this leader's BeginQuorumEpoch."""

    voter_id: int
    response: BeginQuorumEpochResponse


class EndEpochRequested(NamedTuple):
    """A leader resigns with EndQuorumEpoch. The node replies with a `Respond` effect."""

    token: int
    version: int
    request: EndQuorumEpochRequest


class EndEpochAnswered(NamedTuple):
    """A voter responded to this former leader's EndQuorumEpoch."""

    voter_id: int
    response: EndQuorumEpochResponse


class RequestFailed(NamedTuple):
    """A voter did not respond, or refused a pre-vote.

    The shell feeds this event after the retry backoff, so the node may resend the request
    immediately.
    """

    voter_id: int


class FetchRequested(NamedTuple):
    """A replica sent a Fetch request. The node replies with a `FetchVerdict` effect.

    `fetch_offset` and `last_fetched_epoch` describe the end of the replica's log. A negative
    replica id stands for a plain reader, whose progress is not tracked.
    """

    token: int
    replica: ReplicaKey
    leader_epoch: int
    fetch_offset: int
    last_fetched_epoch: int
    now_ms: int


class SnapshotFetched(NamedTuple):
    """A replica fetched part of a snapshot from this leader, so it is alive."""

    replica: ReplicaKey
    now_ms: int


class SyncStalled(NamedTuple):
    """The leader's disk has not completed a sync for too long, so the leader must resign."""


class ResignRequested(NamedTuple):
    """This node must stop leading and never stand for election again, as before a shutdown."""


class FetchAnswered(NamedTuple):
    """A node responded to a Fetch request, which this node sent in `epoch` from `log_end`.

    `asked_leader` is true if the request went to the known leader. It is false if the request went
    to another node in order to find the leader. `leader` is the leader that the response names.
    """

    epoch: int
    log_end: OffsetAndEpoch
    asked_leader: bool
    leader: LeaderView
    partition: PartitionData


class SnapshotPartAnswered(NamedTuple):
    """The leader of `epoch` responded to a FetchSnapshot request."""

    epoch: int
    leader: LeaderView
    error: int


class SnapshotDownloaded(NamedTuple):
    """A snapshot is completely downloaded.

    The leader of `epoch` offered it when this node's log ended at `log_end`.
    """

    epoch: int
    log_end: OffsetAndEpoch
    snapshot: OffsetAndEpoch


class LeaderRefused(NamedTuple):
    """The address of the leader of `epoch` refused a connection: its process is probably gone."""

    epoch: int


class VotersChanged(NamedTuple):
    """The newest voter set in the log has changed, by an append, a truncation or a snapshot.

    `offset` is that of the record with the voter set, which need not be committed (KIP-853).
    """

    voters: VoterSet
    offset: int


Event: TypeAlias = (
    Started
    | TimerExpired
    | LogDurable
    | VoteRequested
    | VoteAnswered
    | VoteUnsupported
    | BeginEpochRequested
    | BeginEpochAnswered
    | EndEpochRequested
    | EndEpochAnswered
    | RequestFailed
    | FetchRequested
    | SnapshotFetched
    | ResignRequested
    | SyncStalled
    | FetchAnswered
    | SnapshotPartAnswered
    | SnapshotDownloaded
    | LeaderRefused
    | VotersChanged
)
