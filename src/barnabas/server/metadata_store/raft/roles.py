"""The roles of a quorum node. `node` explains the transitions between them.

Each transition creates a new role object, so state such as a count of votes cannot leak from one
role or epoch into the next.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TypeAlias

from barnabas.server.metadata_store.raft.election import ElectionState
from barnabas.server.metadata_store.raft.leader import LeaderState
from barnabas.server.metadata_store.raft.types import NO_NODE, Endpoint, ReplicaKey


class Votes:
    """The count of one round of votes or pre-votes, which starts with this node's own vote.

    `answers` maps each voter to True (granted), False (refused) or None (no response yet). A
    majority wins the round. With `unanimous`, which is for a new cluster's first pre-vote, all
    voters must grant.
    """

    __slots__ = ("answers", "unanimous")

    def __init__(self, voter_ids: Iterable[int], own_id: int, *, unanimous: bool = False) -> None:
        self.unanimous = unanimous
        self.answers: dict[int, bool | None] = dict.fromkeys(voter_ids)
        if own_id in self.answers:
            self.answers[own_id] = True

    def record(self, voter_id: int, granted: bool) -> None:
        """Record a voter's response. A refusal can later become a grant, but a grant is final."""
        if voter_id in self.answers and self.answers[voter_id] is not True:
            self.answers[voter_id] = granted

    @property
    def majority(self) -> int:
        """The number of votes needed to win."""
        return len(self.answers) if self.unanimous else len(self.answers) // 2 + 1

    @property
    def granting(self) -> tuple[int, ...]:
        """The voters that have granted their vote."""
        return tuple(v for v, answer in self.answers.items() if answer)

    @property
    def unanswered(self) -> tuple[int, ...]:
        """The voters that have not responded."""
        return tuple(v for v, answer in self.answers.items() if answer is None)

    @property
    def won(self) -> bool:
        """Whether enough voters have granted their vote."""
        return len(self.granting) >= self.majority

    @property
    def lost(self) -> bool:
        """Whether so many voters have refused that the rest are not enough to win."""
        refused = sum(1 for answer in self.answers.values() if answer is False)
        return len(self.answers) - refused < self.majority


@dataclass(slots=True)
class Unattached:
    """The role of a node that knows no reachable leader in its epoch.

    `leader_id` may name a leader whose address is unknown. `voted` is the candidate that got this
    node's vote in the epoch, if any.
    """

    epoch: int
    leader_id: int = NO_NODE
    voted: ReplicaKey | None = None


@dataclass(slots=True)
class Prospective:
    """The role of a voter that asks for pre-votes, without starting a new epoch (KIP-996).

    It remembers the epoch's leader and its own vote. It returns to that leader if the pre-vote
    fails, and the vote still binds it.
    """

    epoch: int
    votes: Votes
    leader_id: int = NO_NODE
    voted: ReplicaKey | None = None
    leader_endpoints: tuple[Endpoint, ...] = ()


@dataclass(slots=True)
class Candidate:
    """The role of a voter that has started an epoch, voted for itself and is asking for votes."""

    epoch: int
    votes: Votes


@dataclass(slots=True)
class Leader:
    """The role of the node that won the epoch's election. It alone adds new records to the log."""

    epoch: int
    state: LeaderState


@dataclass(slots=True)
class Follower:
    """The role of a voter or observer that knows the epoch's leader and fetches from it.

    - `fetched`: a fetch has succeeded, and the leader has not timed out or seemed gone since. While
      this is true, the node refuses pre-votes.
    - `suspected`: the leader seems gone or has resigned, and the fetch timer has been shortened.
    - `high_watermark`: the highest that the leader has reported, or -1.
    """

    epoch: int
    leader_id: int
    endpoints: tuple[Endpoint, ...]
    voted: ReplicaKey | None = None
    fetched: bool = False
    suspected: bool = False
    high_watermark: int = -1


@dataclass(slots=True)
class Resigned:
    """The role of a node that led this epoch and has stopped. It can neither lead nor vote in it.

    `unacknowledged` lists the voters that have not yet responded to its EndQuorumEpoch.
    """

    epoch: int
    preferred_successors: tuple[ReplicaKey, ...] = ()
    unacknowledged: list[int] = field(default_factory=list)


Role: TypeAlias = Unattached | Prospective | Candidate | Leader | Follower | Resigned


def election_of(role: Role, own: ReplicaKey) -> ElectionState:
    """The part of a role that is stored in quorum-state."""
    match role:
        case Unattached() | Prospective() | Follower():
            return ElectionState(role.epoch, role.leader_id, role.voted)
        case Candidate():
            return ElectionState(role.epoch, NO_NODE, own)
        case Leader() | Resigned():
            # The vote is not stored, as in Kafka: a node that led an epoch never votes in it again.
            return ElectionState(role.epoch, own.id)
