"""`QuorumNode`: the state machine of one member of the quorum.

A node is in one of six roles (`QuorumNode.role`; the classes are in `roles`), and in one epoch:

| role        | the node                       | moves to    | when                                 |
|-------------|--------------------------------|-------------|--------------------------------------|
| Unattached  | knows no leader it can reach   | Prospective | the election timer expires           |
| Follower    | fetches from the leader        | Prospective | the fetch timer expires              |
| Prospective | asks for pre-votes             | Candidate   | a majority grants them               |
|             |                                | Follower    | it fails, and knows a leader         |
|             |                                | Unattached  | it fails, and knows none             |
| Candidate   | asks for votes                 | Leader      | a majority grants them               |
|             |                                | Prospective | the election timer expires           |
| Leader      | appends, and serves fetches    | Resigned    | no majority fetches, its disk hangs, |
|             |                                |             | it shuts down, or it is removed      |
| Resigned    | led this epoch and has stopped | Unattached  | the election timer expires           |

A node starts a new epoch when it becomes a Candidate, and when it leaves Resigned. In any role, a
message of a newer epoch makes the node a Follower if it names a reachable leader, and Unattached
otherwise. An Unattached, Prospective or Candidate node also follows a leader that it finds in its
own epoch. Observers never stand for election, so they stay Unattached or Follower.

A *pre-vote* (KIP-996) asks "would you vote for me?" without starting a new epoch. Voters that still
reach the leader refuse it. A node that was cut off therefore cannot raise the epoch again and
again, and depose a working leader when it returns.

The invariants, and what keeps them:

1. The epoch never goes down, so a deposed leader stays deposed. `_become` checks this.
2. An epoch has at most one leader. A leader needs a majority, a voter votes once in an epoch, and
   the vote is durable before it is sent (see `effects`).
3. A leader has every committed record. A voter refuses a candidate whose log is behind its own (see
   `peers`). A voter that may have lost records abstains until it has caught up (`catching_up`).
4. An offset and an epoch identify one record for ever, because logs are compared by them (see
   `fetching`). So a leader that restarts never resumes its epoch: it may have lost unsynced records
   that a follower already has.
5. Committed records are never truncated. `leader` has the commit rule, and `follower` the check.
6. Old and new majorities overlap when the voters change. A voter set applies as soon as it is in
   the log, and the shell changes one voter at a time (see `kraft.voter_changes`).

Timers only affect availability: none of these invariants depends on a clock. If the node sees an
invariant broken, it raises `QuorumError` and must stop.

The handlers of most events are functions over the node. `peers` handles requests between voters,
`fetching` serves Fetch, and `follower` handles fetch responses. None of them does I/O. They add to
`QuorumNode.effects`, which the shell (the package `kraft`) carries out.
"""

from typing import NamedTuple, assert_never

from barnabas.server.metadata_store.raft import fetching, follower, peers
from barnabas.server.metadata_store.raft.effects import (
    BecameLeader,
    Effect,
    HighWatermark,
    LeaderChanged,
    Persist,
    Send,
    StartTimer,
    StopTimer,
)
from barnabas.server.metadata_store.raft.election import EMPTY, ElectionState
from barnabas.server.metadata_store.raft.errors import LOST_VOTERS, QuorumError
from barnabas.server.metadata_store.raft.events import (
    BeginEpochAnswered,
    BeginEpochRequested,
    EndEpochAnswered,
    EndEpochRequested,
    Event,
    FetchAnswered,
    FetchRequested,
    LeaderRefused,
    LogDurable,
    RequestFailed,
    ResignRequested,
    SnapshotDownloaded,
    SnapshotFetched,
    SnapshotPartAnswered,
    Started,
    SyncStalled,
    Timer,
    TimerExpired,
    VoteAnswered,
    VoteRequested,
    VotersChanged,
    VoteUnsupported,
)
from barnabas.server.metadata_store.raft.leader import LeaderState
from barnabas.server.metadata_store.raft.messages import (
    LeaderView,
    build_begin_epoch_request,
    build_end_epoch_request,
    build_vote_request,
)
from barnabas.server.metadata_store.raft.roles import (
    Candidate,
    Follower,
    Leader,
    Prospective,
    Resigned,
    Role,
    Unattached,
    Votes,
    election_of,
)
from barnabas.server.metadata_store.raft.types import (
    NO_NODE,
    Endpoint,
    LogView,
    OffsetAndEpoch,
    ReplicaKey,
    VoterSet,
)

MAX_EPOCH = 2**31 - 1
FIRST_IN_LINE_MS = 10
NEXT_IN_LINE_MS = 75
"""When the leader's process is gone, voters ask for pre-votes in the order of their ids, so that
they do not split the vote. The first waits `FIRST_IN_LINE_MS`, and each next one this much longer.
"""


class QuorumSettings(NamedTuple):
    """This node's identity, and the quorum's settings. The timeouts are `controller.quorum.*`."""

    own: ReplicaKey
    cluster_id: str
    election_timeout_ms: int = 1000
    fetch_timeout_ms: int = 2000
    election_backoff_max_ms: int = 1000
    endpoints: tuple[Endpoint, ...] = ()
    epoch_skip: int = 0
    """How many epochs to skip if this process stands for election before it has reached a leader.

    Its disk may be an old copy, which has forgotten epochs that were already used. If it used one
    again, logs with different records would look equal. The shell picks a random number to make
    that unlikely.
    """
    keep_below: int = 0
    """No leader may truncate the log below this offset, which an earlier process saw committed."""
    bootstrap: str = "majority"
    """How many voters must be present and empty to start a new cluster: "all", "majority" or
    "never".

    "all" is safer than "majority", because an absent voter may hold the log of an existing cluster.
    """


class QuorumNode:
    """One voter or observer of the quorum. The module's docstring has its roles and invariants.

    Pass each event to `step`, and carry out the returned effects in order. The first event must be
    `Started`. The node reads `log`, but changes it only through effects.
    """

    def __init__(self, settings: QuorumSettings, voters: VoterSet, log: LogView) -> None:
        self.settings = settings
        self.own = settings.own
        self.voters = voters
        self.log = log
        self.role: Role = Unattached(0)
        self.effects: list[Effect] = []
        self.voters_offset = -1
        """The offset of the record that names `voters`; -1 when they are known to be committed."""
        snapshot = log.latest_snapshot
        self.committed = 0 if snapshot is None else snapshot.offset
        """The end of the records that this node knows to be committed, in any role."""
        self.durable = log.end_offset
        """The end of the records that are synced to this node's disk."""
        self.catching_up = ""
        """EMPTY or DAMAGED while this node may lack committed records (see `ElectionState`)."""
        self.retired = False
        """Whether the node stands for no election, as during a shutdown. It still votes."""
        self.epoch_skip = settings.epoch_skip
        self._announced: tuple[int, int, tuple[Endpoint, ...]] = (NO_NODE, -1, ())

    @property
    def epoch(self) -> int:
        """The current epoch."""
        return self.role.epoch

    @property
    def is_voter(self) -> bool:
        """Whether this node is in the voter set; all others are observers."""
        return self.voters.contains(self.own)

    @property
    def electable(self) -> bool:
        """Whether this node may stand for election.

        A node that is catching up may not, because it may lack committed records. The exception is
        a new cluster's first election, when nothing is committed yet.
        """
        return (
            self.is_voter
            and not self.retired
            and (self.log.end_offset > 0 or self.settings.bootstrap != "never")
            and self.epoch < MAX_EPOCH
            and (not self.catching_up or self.founds_cluster(self.log_end))
        )

    def founds_cluster(self, candidate_end: OffsetAndEpoch) -> bool:
        """Whether this is a new cluster's first election.

        It is if this node started on an empty disk, its log and the candidate's are both empty, and
        `settings.bootstrap` allows a new cluster.
        """
        empty = self.catching_up == EMPTY and candidate_end.offset == 0 == self.log.end_offset
        return empty and self.settings.bootstrap != "never"

    def may_vote_for(self, candidate_end: OffsetAndEpoch) -> bool:
        """Whether this node's log is complete enough for it to vote at all.

        A voter that may have lost committed records cannot judge whether a candidate has them, so
        it abstains. It does vote in a new cluster's first election. It also votes in a quorum of
        two: a commit needs both voters there, so the other one has every committed record.
        """
        if not self.catching_up or self.founds_cluster(candidate_end):
            return True
        return len(self.voters.voters) == 2 and candidate_end.offset > 0

    @property
    def own_endpoints(self) -> tuple[Endpoint, ...]:
        """The endpoints that this node advertises."""
        return self.endpoints_of(self.own.id, self.settings.endpoints)

    def endpoints_of(self, node_id: int, reported: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
        """The endpoints at which to reach a node, given the ones that a message `reported`.

        Static voters prefer the configured endpoints, and dynamic voters the reported ones.
        """
        listed = self.voters.endpoints(node_id)
        return (listed or reported) if self.voters.static else (reported or listed)

    @property
    def leader_id(self) -> int:
        """The id of the current epoch's leader; -1 if it is not known."""
        return election_of(self.role, self.own).leader_id

    @property
    def high_watermark(self) -> int:
        """This leader's high watermark; -1 before its first commit, and in any other role."""
        return self.role.state.high_watermark if isinstance(self.role, Leader) else -1

    @property
    def log_end(self) -> OffsetAndEpoch:
        """End of this node's log, as compared in votes."""
        return OffsetAndEpoch(self.log.end_offset, self.log.last_epoch)

    def leader_view(self) -> LeaderView:
        """The leader information to put in responses."""
        leader_id = self.leader_id
        match self.role:
            case Leader() | Resigned():
                endpoints = self.own_endpoints
            case Follower():
                endpoints = self.role.endpoints
            case Prospective() if self.role.leader_endpoints:
                endpoints = self.role.leader_endpoints
            case _:
                endpoints = self.voters.endpoints(leader_id)
        return LeaderView(leader_id, self.epoch, endpoints if leader_id >= 0 else ())

    def step(self, event: Event) -> list[Effect]:
        """Handle one event and return its effects. Raises QuorumError if an invariant is broken."""
        self.effects = []
        match event:
            case Started():
                self._start(event)
            case TimerExpired():
                self._timer(event)
            case LogDurable():
                self._log_durable(event)
            case VoteRequested():
                peers.vote_asked(self, event)
            case VoteAnswered():
                peers.vote_answered(self, event)
            case VoteUnsupported():
                # The voter's release predates KIP-996, so go straight to the real election.
                if isinstance(self.role, Prospective) and self.epoch == event.epoch:
                    self.become_candidate()
            case BeginEpochRequested():
                peers.begin_asked(self, event)
            case BeginEpochAnswered():
                peers.begin_answered(self, event)
            case EndEpochRequested():
                peers.end_asked(self, event)
            case EndEpochAnswered():
                peers.end_answered(self, event)
            case RequestFailed():
                self._send_again(event.voter_id)
            case FetchRequested():
                fetching.fetch_asked(self, event)
            case SnapshotFetched():
                fetching.snapshot_fetched(self, event)
            case ResignRequested():
                self.retired = True
                self.resign()
            case SyncStalled():
                self.resign()
            case FetchAnswered():
                follower.fetch_answered(self, event)
            case SnapshotPartAnswered():
                follower.snapshot_part_answered(self, event)
            case SnapshotDownloaded():
                follower.snapshot_downloaded(self, event)
            case LeaderRefused():
                if event.epoch == self.epoch:
                    self.suspect_leader()
            case VotersChanged():
                self._change_voters(event)
            case _:
                assert_never(event)
        return self.effects

    # Transitions

    def become_unattached(
        self, epoch: int, leader_id: int = NO_NODE, voted: ReplicaKey | None = None
    ) -> None:
        """Enter `epoch` without a reachable leader, or record a vote in the current epoch."""
        # A running election timer is not restarted. Otherwise a candidate that cannot win could put
        # off this node's own election for ever, by starting one epoch after another.
        keep = isinstance(self.role, Unattached | Candidate | Resigned)
        self._become(Unattached(epoch, leader_id, voted), durable=True)
        if not keep:
            self.restart_election_timer()

    def become_follower(self, epoch: int, leader_id: int, endpoints: tuple[Endpoint, ...]) -> None:
        """Follow `leader_id` in `epoch`. A vote that this node gave in that epoch is kept."""
        if leader_id == self.own.id:
            raise QuorumError(f"node {leader_id} was told to follow itself in epoch {epoch}")
        voted = self._vote_in(epoch)
        self._become(Follower(epoch, leader_id, endpoints, voted), durable=True)
        if self.is_voter:
            self.restart_fetch_timer()

    def suspect_leader(self) -> None:
        """React to a sign that the leader is gone, without waiting for the fetch timeout.

        The node grants pre-votes from now on, and soon asks for some itself. A false alarm is
        harmless, because voters that still reach the leader refuse pre-votes.
        """
        role = self.role
        if not isinstance(role, Follower) or role.suspected:
            return
        role.fetched, role.suspected = False, True
        # Count the voters with a lower id, apart from the leader. They stand first.
        ahead = sum(role.leader_id != voter < self.own.id for voter in self.voters.voters)
        delay = FIRST_IN_LINE_MS + ahead * NEXT_IN_LINE_MS
        self.effects.append(StartTimer(Timer.FETCH, delay, delay))

    def stand_now(self) -> None:
        """Ask for pre-votes immediately, because a voter with a less complete log is asking.

        That voter cannot get this node's vote, so waiting for the timer would only delay the
        election. A node that is following, has voted or is already campaigning does nothing.
        """
        role = self.role
        if not self.electable:
            return
        if isinstance(role, Resigned):
            # A resigned leader leaves its epoch first, or its messages would still name it leader.
            self._become(Unattached(role.epoch + 1), durable=True)
            self.become_prospective()
        elif isinstance(role, Unattached) and role.voted is None:
            self.become_prospective()

    def become_prospective(self) -> None:
        """Ask for pre-votes, if this node may stand for election.

        Nothing is persisted, because neither the epoch nor the vote changes.
        """
        if not self.electable:
            if isinstance(self.role, Prospective | Candidate):
                self._become(
                    Unattached(self.epoch, NO_NODE, self._vote_in(self.epoch)), durable=False
                )
            if not isinstance(self.role, Follower):
                self.restart_election_timer()
            return
        view = self.leader_view()
        # An empty node must not start a new cluster while an absent voter may hold the old one.
        unanimous = self.log.end_offset == 0 and self.settings.bootstrap == "all"
        votes = Votes(self.voters.voters, self.own.id, unanimous=unanimous)
        voted = self._vote_in(self.epoch)
        self._become(
            Prospective(self.epoch, votes, view.leader_id, voted, view.endpoints), durable=False
        )
        if votes.won:
            self.become_candidate()
            return
        self.restart_election_timer()
        self._ask_votes(votes)

    def become_candidate(self) -> None:
        """Start a new epoch, vote for this node, and ask the other voters for their votes."""
        if not self.electable:
            return
        # If `catching_up` is set, this is a new cluster's first election, so nothing is missing.
        self.catching_up = ""
        votes = Votes(self.voters.voters, self.own.id)
        skip = self.epoch_skip if self.log.end_offset else 0
        self.epoch_skip = 0
        self._become(Candidate(min(self.epoch + 1 + skip, MAX_EPOCH), votes), durable=True)
        self.campaign()

    def campaign(self) -> None:
        """Ask for votes as a candidate. A sole voter has already won, and becomes the leader."""
        if not isinstance(self.role, Candidate):
            return
        if self.role.votes.won:
            self.become_leader()
            return
        self.restart_election_timer()
        self._ask_votes(self.role.votes)

    def become_leader(self) -> None:
        """Lead the epoch whose election this node has won, and announce that to the other voters."""
        if not isinstance(self.role, Candidate) or not self.role.votes.won:
            raise QuorumError("only an elected candidate can lead")
        granting = self.role.votes.granting
        state = LeaderState(self.own, self.voters, self.log.end_offset)
        self._become(Leader(self.epoch, state), durable=True)
        self.effects.append(BecameLeader(self.epoch, tuple(self.voters.voters), granting))
        if len(self.voters.voters) > 1:
            self.restart_check_quorum()
            self._announce(state.silent_voters(0, 0))

    def resign(self) -> None:
        """Stop leading, and send EndQuorumEpoch with the preferred successors to the other voters.

        Nothing is persisted: quorum-state names this node as leader, so a restart resigns too.
        """
        if not isinstance(self.role, Leader):
            return
        successors = self.role.state.successors()
        others = [key.id for key in successors]
        self._become(Resigned(self.epoch, successors, list(others)), durable=False)
        self.restart_election_timer()
        for voter_id in others:
            self._send_end(voter_id)

    def maybe_transition(self, leader_id: int, epoch: int, endpoints: tuple[Endpoint, ...]) -> None:
        """Change role if a message reveals a newer epoch, or the leader of the current one.

        Raises QuorumError if the message names a second leader for the current epoch.
        """
        if leader_id == self.own.id and not self.consistent(leader_id, epoch):
            # The sender names this node as the leader, but this node has lost its disk and has no
            # record of leading. It must not lead on another node's word.
            leader_id = NO_NODE
        endpoints = self.endpoints_of(leader_id, endpoints)
        if not self.consistent(leader_id, epoch):
            raise QuorumError(
                f"epoch {epoch} has leader {leader_id}, but this node knows leader {self.leader_id}"
                f". {LOST_VOTERS}"
            )
        if epoch > self.epoch:
            if leader_id >= 0 and endpoints:
                self.become_follower(epoch, leader_id, endpoints)
            else:
                self.become_unattached(epoch, leader_id)
        elif (
            epoch == self.epoch
            and leader_id >= 0
            and endpoints
            and not isinstance(self.role, Follower | Leader | Resigned)
        ):
            self.become_follower(epoch, leader_id, endpoints)

    def consistent(self, leader_id: int, epoch: int) -> bool:
        """Whether "`leader_id` leads `epoch`" agrees with what this node knows. -1 always agrees."""
        if leader_id < 0 or epoch < self.epoch:
            return True
        if leader_id == self.own.id:
            return epoch == self.epoch and isinstance(self.role, Leader | Resigned)
        return epoch > self.epoch or self.leader_id in (NO_NODE, leader_id)

    # Timers

    def restart_election_timer(self) -> None:
        """Restart the election timer of a voter, at one to two election timeouts.

        The delay is random, so that voters rarely stand at the same time and split the vote.
        """
        if self.is_voter:
            timeout = self.settings.election_timeout_ms
            self.effects.append(StartTimer(Timer.ELECTION, timeout, 2 * timeout))

    def hurry_election_timer(self) -> None:
        """Restart the election timer with a tenth of the usual delay, when no leader is expected.

        Standing too early is harmless, because the node asks for pre-votes first.
        """
        if self.is_voter:
            timeout = self.settings.election_timeout_ms // 10
            self.effects.append(StartTimer(Timer.ELECTION, timeout, 2 * timeout))

    def restart_fetch_timer(self) -> None:
        """Give the leader another fetch timeout to respond."""
        timeout = self.settings.fetch_timeout_ms
        self.effects.append(StartTimer(Timer.FETCH, timeout, timeout))

    def restart_check_quorum(self) -> None:
        """Give a majority another 1.5 fetch timeouts to fetch, after which the leader resigns.

        A leader that is cut off cannot commit, and must not keep acting as the controller.
        """
        timeout = self.settings.fetch_timeout_ms * 3 // 2
        self.effects.append(StartTimer(Timer.CHECK_QUORUM, timeout, timeout))

    def _timer(self, event: TimerExpired) -> None:
        role = self.role
        match event.timer:
            case Timer.ELECTION:
                match role:
                    case Unattached() | Candidate():
                        self.become_prospective()
                    case Prospective():
                        self.lost_pre_vote()
                    case Resigned() if role.epoch < MAX_EPOCH:
                        self._become(Unattached(role.epoch + 1), durable=True)
                        self.restart_election_timer()
                        if self.voters.is_only(self.own):
                            self.become_prospective()
                    case _:
                        return
            case Timer.FETCH:
                if isinstance(role, Follower):
                    # The leader is silent, so this node stops refusing other voters' pre-votes.
                    role.fetched = False
                    self.become_prospective()
            case Timer.CHECK_QUORUM:
                if not self.voters.is_only(self.own):
                    self.resign()
            case Timer.BEGIN_EPOCH:
                if isinstance(role, Leader):
                    period = self.settings.fetch_timeout_ms // 2
                    self._announce(role.state.silent_voters(event.now_ms, period))

    def lost_pre_vote(self) -> None:
        """Give up the pre-vote. Follow the known leader again, or wait as Unattached."""
        role = self.role
        if not isinstance(role, Prospective):
            return
        if role.leader_id >= 0 and role.leader_endpoints:
            self.become_follower(role.epoch, role.leader_id, role.leader_endpoints)
        else:
            self.become_unattached(role.epoch, role.leader_id, role.voted)

    # Start and progress

    def _start(self, event: Started) -> None:
        """Take up the role that quorum-state records, as far as that is safe."""
        election = event.election or ElectionState(0)
        own = self.own
        self.catching_up = election.catching_up
        if election.epoch < self.log.last_epoch:
            # quorum-state is missing or older than the log, so its leader and vote are obsolete.
            self._become(Unattached(self.log.last_epoch), durable=True)
        elif election.leader_id == own.id:
            # This node led the epoch before the restart. It may have lost unsynced records of that
            # epoch, so it must not lead it again (invariant 4). It must not vote in it either.
            self._become(Resigned(election.epoch), durable=True)
        elif election.voted_for(own) and self.electable:
            # This node was a candidate in the epoch and never led, or quorum-state would name it as
            # the leader. So it may resume the election.
            votes = Votes(self.voters.voters, own.id)
            self._become(Candidate(election.epoch, votes), durable=True)
            self.campaign()
        elif election.leader_id >= 0 and self.voters.endpoints(election.leader_id):
            endpoints = self.voters.endpoints(election.leader_id)
            self._become(
                Follower(election.epoch, election.leader_id, endpoints, election.voted),
                durable=True,
            )
            if self.is_voter:
                self.restart_fetch_timer()
        else:
            self._become(
                Unattached(election.epoch, election.leader_id, election.voted), durable=True
            )
        if self.voters.is_only(own):
            # A sole voter is its own majority, so it elects itself without waiting for a timer.
            if not isinstance(self.role, Leader):
                self.become_prospective()
        elif isinstance(self.role, Unattached):
            self.hurry_election_timer()
        elif isinstance(self.role, Resigned):
            self.restart_election_timer()

    def _log_durable(self, event: LogDurable) -> None:
        self.durable = event.end_offset
        role = self.role
        if isinstance(role, Leader) and role.state.own_durable(event.end_offset, event.now_ms):
            self.commit(role.state.high_watermark)
        self.note_caught_up()

    def commit(self, offset: int) -> None:
        """Report the leader's new high watermark, and resign if that commits the leader's removal.

        A removed leader keeps leading until then, so that the change reaches the new majority.
        """
        self.committed = offset
        self.effects.append(HighWatermark(offset))
        if not self.is_voter and offset > self.voters_offset:
            self.resign()

    def note_caught_up(self) -> None:
        """Allow voting again once this node has synced everything that the leader has committed."""
        role = self.role
        if (
            self.catching_up
            and isinstance(role, Follower)
            and 0 <= role.high_watermark <= self.durable
        ):
            self.catching_up = ""
            self.persist()

    def _change_voters(self, event: VotersChanged) -> None:
        """Switch to the newest voter set in the log, without waiting for its commit."""
        was_voter = self.is_voter
        self.voters, self.voters_offset = event
        role = self.role
        if isinstance(role, Leader):
            moved = role.state.change_voters(event.voters)
            if not role.state.alone:
                self.restart_check_quorum()
                self._announce(
                    [
                        v
                        for v, p in role.state.voters.items()
                        if not p.acknowledged and v != self.own.id
                    ]
                )
            if moved:
                self.commit(role.state.high_watermark)
        elif isinstance(role, Prospective):
            # The pre-votes were being counted against the old voter set.
            self.lost_pre_vote()
        elif isinstance(role, Unattached) and not was_voter:
            self.restart_election_timer()

    def persist(self) -> None:
        """Emit a `Persist` effect with the current epoch, leader and vote."""
        election = election_of(self.role, self.own)
        self.effects.append(Persist(election._replace(catching_up=self.catching_up)))

    def _vote_in(self, epoch: int) -> ReplicaKey | None:
        election = election_of(self.role, self.own)
        return election.voted if election.epoch == epoch else None

    def _become(self, role: Role, *, durable: bool) -> None:
        """Replace the role, and stop the timers that the new role does not use.

        With `durable`, a `Persist` is emitted. It precedes every request or response that the
        caller emits afterwards, so no other node sees the new state before it is on disk.
        """
        if isinstance(self.role, Leader) and not isinstance(role, Leader):
            self.effects += (StopTimer(Timer.CHECK_QUORUM), StopTimer(Timer.BEGIN_EPOCH))
        if isinstance(role, Leader | Follower):
            self.effects.append(StopTimer(Timer.ELECTION))
        if isinstance(self.role, Follower) and not isinstance(role, Follower):
            self.effects.append(StopTimer(Timer.FETCH))
        if role.epoch < self.role.epoch:
            raise QuorumError(f"epoch would go back from {self.role.epoch} to {role.epoch}")
        self.role = role
        if durable:
            self.persist()
        leader_id = NO_NODE if isinstance(role, Resigned) else self.leader_id
        announced = (leader_id, role.epoch, self.leader_view().endpoints)
        if self._announced != announced:
            self._announced = announced
            self.effects.append(LeaderChanged(*announced))

    # Requests to other voters

    def _ask_votes(self, votes: Votes) -> None:
        for voter_id in votes.unanswered:
            self._send_vote(voter_id)

    def _send_vote(self, voter_id: int) -> None:
        pre_vote = isinstance(self.role, Prospective)
        voter = self.voters.voters[voter_id].key
        request = build_vote_request(
            self.settings.cluster_id,
            voter,
            self.own,
            self.epoch,
            self.log_end,
            pre_vote=pre_vote,
        )
        self.effects.append(Send(voter_id, request))

    def _announce(self, voter_ids: list[int]) -> None:
        """Send BeginQuorumEpoch to these voters, which cannot fetch until they know the leader."""
        for voter_id in voter_ids:
            voter = self.voters.voters[voter_id].key
            request = build_begin_epoch_request(
                self.settings.cluster_id,
                voter,
                self.own.id,
                self.epoch,
                self.own_endpoints,
            )
            self.effects.append(Send(voter_id, request))
        period = self.settings.fetch_timeout_ms // 2
        self.effects.append(StartTimer(Timer.BEGIN_EPOCH, period, period))

    def _send_end(self, voter_id: int) -> None:
        if isinstance(self.role, Resigned):
            request = build_end_epoch_request(
                self.settings.cluster_id,
                self.own.id,
                self.epoch,
                self.role.preferred_successors,
                self.own_endpoints,
            )
            self.effects.append(Send(voter_id, request))

    def _send_again(self, voter_id: int) -> None:
        """Resend the pending request to a voter. BeginQuorumEpoch is resent by its own timer."""
        match self.role:
            case Prospective() if self.role.votes.answers.get(voter_id, True) is not True:
                # Ask again even after a refusal: the voter may soon notice that the leader is gone.
                self._send_vote(voter_id)
            case Candidate() if voter_id in self.role.votes.unanswered:
                if not self.role.votes.lost:
                    self._send_vote(voter_id)
            case Resigned() if voter_id in self.role.unacknowledged:
                self._send_end(voter_id)
            case _:
                return
