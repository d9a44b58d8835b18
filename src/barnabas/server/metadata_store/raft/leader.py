"""The leader's record of each replica's progress, and the commit rule that is based on it.

The high watermark is the end of the committed records. It moves to an offset when both of these
hold:

1. A majority of the voters has synced everything below the offset. A follower shows this by
   fetching from there. The leader counts for itself only up to its own last sync, and not at all
   once it is removed from the voters. Any later leader needs the votes of a majority, so at least
   one of its voters has these records, and refuses a candidate that lacks them.
2. The records below the offset include one of the leader's own epoch. Votes compare the last epochs
   of two logs first. A record of an older epoch can therefore be on a majority and still be
   overwritten, by a candidate whose log ends in a newer epoch (figure 8 of the Raft paper). Once a
   record of the current epoch is on a majority, no such candidate can win.

The high watermark never moves back. None of this state is stored, so a new leader starts with an
unknown high watermark. Observers are tracked too, for DescribeQuorum and to see when one has caught
up enough to become a voter, but they never count towards a commit.
"""

from barnabas.server.metadata_store.raft.types import ReplicaKey, VoterSet, matches

OBSERVER_EXPIRY_MS = 300_000
"""An observer that does not fetch for this long is dropped from DescribeQuorum (Kafka's value)."""

MAX_OBSERVERS = 1_000
"""The most observers that are tracked. Further ones are served but not listed. Without this limit,
made-up replica ids could fill the memory.
"""

UNKNOWN = -1


class ReplicaProgress:
    """The leader's record of how far one replica has fetched.

    Times are wall-clock milliseconds, or -1 for never. `last_caught_up_ms` is the latest time at
    which the leader had no more than the replica has now. `acknowledged` is true once the replica
    has fetched or has accepted BeginQuorumEpoch, and so knows this leader.
    """

    __slots__ = (
        "acknowledged",
        "end_offset",
        "key",
        "last_caught_up_ms",
        "last_fetch_ms",
        "leader_end_at_fetch",
    )

    def __init__(self, key: ReplicaKey) -> None:
        self.key = key
        self.end_offset = UNKNOWN
        self.last_fetch_ms = UNKNOWN
        self.last_caught_up_ms = UNKNOWN
        self.leader_end_at_fetch = UNKNOWN
        self.acknowledged = False

    def fetched(self, offset: int, leader_end: int, now_ms: int) -> None:
        """Record a fetch at `offset`, which proves that the replica has synced everything below it."""
        if leader_end >= 0:
            if offset >= leader_end:
                self.last_caught_up_ms = max(self.last_caught_up_ms, now_ms)
            elif 0 < self.leader_end_at_fetch <= offset:
                # The replica has reached the offset at which the leader's log ended at the
                # replica's previous fetch. Under steady writes it may never reach the current end.
                self.last_caught_up_ms = max(self.last_caught_up_ms, self.last_fetch_ms)
            self.leader_end_at_fetch = leader_end
        self.last_fetch_ms = max(self.last_fetch_ms, now_ms)
        self.end_offset = offset
        self.acknowledged = True


class LeaderState:
    """A leader's view of its voters and observers, and its high watermark. It is not stored.

    `epoch_start_offset` is the offset of the LeaderChange batch, the first of the leader's epoch.
    """

    __slots__ = (
        "_recent_fetchers",
        "epoch_start_offset",
        "high_watermark",
        "observers",
        "own",
        "voters",
    )

    def __init__(self, own: ReplicaKey, voters: VoterSet, epoch_start_offset: int) -> None:
        self.own = own
        self.epoch_start_offset = epoch_start_offset
        self.high_watermark = UNKNOWN
        self.voters = {v.key.id: ReplicaProgress(v.key) for v in voters.voters.values()}
        self.observers: dict[ReplicaKey, ReplicaProgress] = {}
        self._recent_fetchers: set[int] = set()

    def change_voters(self, voters: VoterSet) -> bool:
        """Switch to a new voter set. Returns whether the high watermark moved.

        A replica keeps its progress when it turns from observer to voter or back. The high
        watermark can move because the new set has a different majority.
        """
        former, self.voters = self.voters, {}
        for voter_id, voter in voters.voters.items():
            progress = former.get(voter_id)
            if progress is not None and matches(progress.key, voter.key):
                del former[voter_id]
            else:
                progress = self.observers.pop(voter.key, None) or ReplicaProgress(voter.key)
            progress.key = voter.key
            self.voters[voter_id] = progress
        self.observers.update((p.key, p) for p in former.values() if p.key.id != self.own.id)
        self._recent_fetchers.clear()
        return self._advance()

    def voter(self, replica: ReplicaKey) -> ReplicaProgress | None:
        """The progress of `replica` if it is a voter."""
        progress = self.voters.get(replica.id)
        return progress if progress is not None and matches(progress.key, replica) else None

    @property
    def own_end_offset(self) -> int:
        """The end of the leader's synced records; -1 if it is no voter or has not synced yet."""
        own = self.voters.get(self.own.id)
        return UNKNOWN if own is None else own.end_offset

    def own_durable(self, end_offset: int, now_ms: int) -> bool:
        """Record a sync of the leader's own log. Returns whether the high watermark moved."""
        own = self.voters.get(self.own.id)
        if own is None:
            return False
        own.fetched(end_offset, end_offset, now_ms)
        return self._advance()

    def fetched(self, replica: ReplicaKey, offset: int, leader_end: int, now_ms: int) -> bool:
        """Record a valid fetch. Returns whether the high watermark moved."""
        progress = self.voter(replica)
        if progress is None:
            progress = self.observers.get(replica)
            if progress is None:
                if len(self.observers) >= MAX_OBSERVERS:
                    self.expire_observers(now_ms)
                progress = ReplicaProgress(replica)
                if len(self.observers) < MAX_OBSERVERS:
                    self.observers[replica] = progress
            progress.fetched(offset, leader_end, now_ms)
            return False
        progress.fetched(offset, leader_end, now_ms)
        return self._advance()

    def majority_fetched(self, replica: ReplicaKey) -> bool:
        """Count a fetch for the quorum check. Returns whether a majority has now fetched.

        The leader counts as one of the majority if it is a voter. After a True the count starts
        again, and the caller restarts the check-quorum timer.
        """
        if self.voter(replica) is None or replica.id == self.own.id:
            return False
        self._recent_fetchers.add(replica.id)
        needed = len(self.voters) // 2 + 1 - (1 if self.own.id in self.voters else 0)
        if len(self._recent_fetchers) < needed:
            return False
        self._recent_fetchers.clear()
        return True

    def expire_observers(self, now_ms: int) -> None:
        """Forget observers that have not fetched for `OBSERVER_EXPIRY_MS`."""
        for key in [
            k for k, o in self.observers.items() if now_ms - o.last_fetch_ms >= OBSERVER_EXPIRY_MS
        ]:
            del self.observers[key]

    @property
    def alone(self) -> bool:
        """Whether the leader is the only voter."""
        return list(self.voters) == [self.own.id]

    def silent_voters(self, now_ms: int, period_ms: int) -> list[int]:
        """Other voters that have not fetched for `period_ms`."""
        return [
            voter_id
            for voter_id, progress in self.voters.items()
            if voter_id != self.own.id
            and (progress.last_fetch_ms < 0 or now_ms - progress.last_fetch_ms >= period_ms)
        ]

    def successors(self) -> tuple[ReplicaKey, ...]:
        """The other voters in order of preference as the next leader: the longest log first."""
        others = [p for voter_id, p in self.voters.items() if voter_id != self.own.id]
        others.sort(key=lambda p: -p.end_offset)
        return tuple(p.key for p in others)

    def _advance(self) -> bool:
        """Apply the commit rule. Returns whether the high watermark moved."""
        ends = sorted((p.end_offset for p in self.voters.values()), reverse=True)
        # In descending order, the middle entry is the highest offset that a majority has reached.
        candidate = ends[len(ends) // 2]
        # A majority must have a record of this leader's epoch before older records count as
        # committed (rule 2 in the module's docstring). The high watermark also never moves back.
        if candidate <= self.epoch_start_offset or candidate <= self.high_watermark:
            return False
        self.high_watermark = candidate
        return True
