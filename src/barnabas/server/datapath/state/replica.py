"""One replica of a partition: its role, leader epoch, in-sync replicas (ISR) and high watermark.

The module is pure: offsets, times and metadata come in, and decisions go out.

A leader moves the high watermark (`advance`) to the lowest end offset of itself and the followers
that it counts (`_counted`). A follower adopts the leader's high watermark, as far as its own log
reaches.

For the leader, each follower is in one of these states:

| state    | fields                         | counted | next state                               |
|----------|--------------------------------|---------|------------------------------------------|
| lagging  | not in `isr`                   | no      | joining, once it keeps up (`expand`)     |
| joining  | `Follower.joining`             | yes     | proposed, at the watermark (`expand`)    |
| proposed | only in `proposed_isr`         | yes     | in sync (`isr_accepted`)                 |
| in sync  | in `isr`                       | yes     | leaving, if it lags too long (`shrink`)  |
| leaving  | in `isr`, not in the proposal  | yes     | lagging (`isr_accepted`)                 |

Only the controller changes the ISR. The leader sets `proposed_isr`, and `server/replicas/isr.py`
sends it. The proposal ends with `isr_accepted`, with `isr_refused`, or when newer metadata arrives
(`apply`). There is at most one proposal at a time.

Invariants:

* A follower is counted from when the leader proposes to add it until the controller confirms its
  removal (the maximal ISR of KIP-497). So the controller can never elect an in-sync replica that
  lacks a committed record.
* `advance` never lowers the high watermark. On a leader it does not raise it either while the ISR
  is smaller than `min.insync.replicas`, or than the number of replicas if that is less.
* A follower is proposed by `expand` only when it has reached both the high watermark and the start
  of the leader's epoch. A new leader's high watermark may be behind what its predecessor committed.
"""

from __future__ import annotations

from typing import Final, final

from barnabas.wire.errors import ErrorCode

NO_LEADER: Final = -1
NO_EPOCH: Final = -1
UNKNOWN: Final = -1
NEVER_MS: Final = -(2**60)


@final
class Follower:
    """What the leader knows about another replica, from its fetches in this leader epoch."""

    __slots__ = (
        "broker_epoch",
        "caught_up_ms",
        "end_offset",
        "fetched_ms",
        "id",
        "joining",
        "leader_end",
        "log_start_offset",
        "repeats",
        "sent_offset",
    )

    def __init__(self, broker_id: int, caught_up_ms: int) -> None:
        self.id = broker_id
        self.broker_epoch: int = NO_EPOCH
        self.end_offset: int = UNKNOWN
        self.log_start_offset: int = UNKNOWN
        #: When the follower last had everything that the leader had.
        self.caught_up_ms = caught_up_ms
        #: The time of its last fetch, and the leader's end offset at that time.
        self.fetched_ms: int = NEVER_MS
        self.leader_end = 0
        #: The offset of the records last sent to the follower, and how often in a row they were
        #: resent.
        self.sent_offset: int = UNKNOWN
        self.repeats = 0
        #: Whether the follower is outside the ISR but keeping up. The high watermark then waits for
        #: it. Under steady load it could otherwise never reach the watermark, and so never join.
        self.joining = False

    def fetched(self, offset: int, leader_end: int, now_ms: int) -> None:
        """Record a fetch at `offset`, while the leader's log ends at `leader_end`."""
        if offset >= leader_end:
            self.caught_up_ms = now_ms
        elif offset >= self.leader_end:
            # The follower has reached the offset at which the leader's log ended at the previous
            # fetch. If the follower was already at that offset then, it counts as caught up until
            # now, because a fetch session does not repeat idle partitions.
            waited = self.end_offset >= self.leader_end
            self.caught_up_ms = max(self.caught_up_ms, now_ms if waited else self.fetched_ms)
        self.end_offset = offset
        self.leader_end = leader_end
        self.fetched_ms = now_ms


@final
class Replica:
    """State of the replica that this node holds for one partition.

    `followers` has all other replicas while this node leads, and is empty otherwise.
    """

    __slots__ = (
        "_counted",
        "epoch_start_offset",
        "followers",
        "high_watermark",
        "isr",
        "leader_epoch",
        "leader_high_watermark",
        "leader_id",
        "node_id",
        "partition",
        "partition_epoch",
        "proposed_isr",
        "replicas",
        "topic",
        "topic_id",
    )

    def __init__(self, node_id: int, topic: str, topic_id: bytes, partition: int) -> None:
        self.node_id = node_id
        self.topic = topic
        self.topic_id = topic_id
        self.partition = partition
        self.leader_id: int = NO_LEADER
        self.leader_epoch: int = NO_EPOCH
        self.partition_epoch: int = NO_EPOCH
        self.epoch_start_offset = 0
        self.replicas: tuple[int, ...] = ()
        self.isr: tuple[int, ...] = ()
        #: The ISR that was proposed to the controller, until the outcome is known.
        self.proposed_isr: tuple[int, ...] | None = None
        self.followers: dict[int, Follower] = {}
        self.high_watermark = 0
        #: On a follower: the high watermark that the leader of this epoch last reported.
        self.leader_high_watermark: int = UNKNOWN
        self._counted: list[Follower] = []

    @property
    def is_leader(self) -> bool:
        """Whether this node leads the partition in the epoch it knows."""
        return self.leader_id == self.node_id

    # -- metadata --------------------------------------------------------------------------------

    def apply(
        self,
        leader_id: int,
        leader_epoch: int,
        partition_epoch: int,
        replicas: tuple[int, ...],
        isr: tuple[int, ...],
        end_offset: int,
        now_ms: int,
    ) -> bool:
        """Adopt the partition's state from the metadata log. Returns True if this node begins to
        lead.

        A partition epoch below the known one is stale, and is ignored (KIP-497). On True, which a
        new leader epoch of the same leader also returns, the caller must write (epoch, end_offset)
        to the epoch cache before it appends.
        """
        if partition_epoch < self.partition_epoch:
            return False
        new_term = leader_epoch > self.leader_epoch or leader_id != self.leader_id
        if new_term or partition_epoch > self.partition_epoch:
            self.proposed_isr = None
        self.leader_id = leader_id
        self.leader_epoch = leader_epoch
        self.partition_epoch = partition_epoch
        self.replicas = replicas
        self.isr = isr
        known = {} if new_term else self.followers
        self.followers = {
            r: known.get(r) or Follower(r, now_ms if r in isr else NEVER_MS)
            for r in replicas
            if r != self.node_id and self.is_leader
        }
        self.forget_joining()
        if new_term:
            self.leader_high_watermark = UNKNOWN
        begins = new_term and self.is_leader
        if begins:
            self.epoch_start_offset = end_offset
        return begins

    def check_epoch(self, current_leader_epoch: int) -> ErrorCode:
        """Compare a client's leader epoch with this replica's (KIP-320). -1 skips the check."""
        if current_leader_epoch == NO_EPOCH or current_leader_epoch == self.leader_epoch:
            return ErrorCode.NONE
        if current_leader_epoch < self.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        return ErrorCode.UNKNOWN_LEADER_EPOCH

    # -- watermarks ------------------------------------------------------------------------------

    def advance(self, own_end: int, min_insync_replicas: int) -> bool:
        """Move the high watermark to what every in-sync replica holds. Returns True if it moved.

        It never goes back, and it stays put while the ISR is smaller than the effective minimum
        (min.insync.replicas, capped by the number of replicas). A follower adopts the leader's high
        watermark, as far as its own log reaches.
        """
        if own_end <= self.high_watermark:
            return False
        candidate = own_end
        if self.leader_id != self.node_id:
            candidate = min(candidate, self.leader_high_watermark)
        elif len(self.isr) < min_insync_replicas and len(self.isr) < len(self.replicas):
            return False
        for follower in self._counted:
            candidate = min(candidate, follower.end_offset)
        if candidate <= self.high_watermark:
            return False
        self.high_watermark = candidate
        return True

    def below_min_isr(self, min_insync_replicas: int) -> bool:
        """Whether acks=all must be refused: fewer in-sync replicas than the effective minimum."""
        return len(self.isr) < min_insync_replicas and len(self.isr) < (len(self.replicas) or 1)

    def last_stable_offset(self, first_unstable_offset: int | None) -> int:
        """End of what read_committed consumers may see."""
        if first_unstable_offset is None or first_unstable_offset > self.high_watermark:
            return self.high_watermark
        return first_unstable_offset

    # -- the ISR, on the leader ------------------------------------------------------------------

    def expand(self, follower: Follower, now_ms: int, max_lag_ms: int) -> bool:
        """Handle a fetch from a follower that is outside the ISR, and whose broker may join it.

        Returns True if there is a new `proposed_isr`, which the caller sends to the controller.
        """
        follower.joining = now_ms - follower.caught_up_ms <= max_lag_ms
        # A new leader's watermark may be behind what is committed, so the epoch's start counts too.
        reached = follower.end_offset >= max(self.high_watermark, self.epoch_start_offset)
        proposes = reached and self.proposed_isr is None
        if proposes:
            self.proposed_isr = (*self.isr, follower.id)
        self._count()
        return proposes

    def admit(self, follower_id: int) -> bool:
        """Propose a follower for the ISR because it has committed records that this leader lacks.

        Once it is in the ISR, it can be elected in this leader's place. Its fetches are not
        recorded, so the high watermark stops rising. Returns True if there is a new `proposed_isr`.
        """
        if self.proposed_isr is not None:
            return False
        self.proposed_isr = (*self.isr, follower_id)
        self._count()
        return True

    def shrink(self, leader_end: int, now_ms: int, max_lag_ms: int) -> bool:
        """Propose to remove the followers that have lagged for over `max_lag_ms`. Called
        periodically.

        Returns True if there is a new `proposed_isr`.
        """
        lagging: list[int] = []
        for follower in self.followers.values():
            if follower.end_offset >= leader_end:
                follower.caught_up_ms = now_ms
            elif now_ms - follower.caught_up_ms > max_lag_ms:
                lagging.append(follower.id)
                follower.joining = False
        if not lagging:
            return False
        self._count()
        isr = tuple(r for r in self.isr if r not in lagging)
        if len(isr) == len(self.isr) or self.proposed_isr is not None:
            return False
        self.proposed_isr = isr
        return True

    def isr_accepted(self, isr: tuple[int, ...], partition_epoch: int) -> None:
        """Adopt the ISR that the controller has committed in response to the proposal."""
        if partition_epoch < self.partition_epoch:
            return
        for added in isr:
            follower = self.followers.get(added)
            if follower is not None and added not in self.isr:
                follower.caught_up_ms = max(follower.caught_up_ms, follower.fetched_ms)
        self.isr = isr
        self.partition_epoch = partition_epoch
        self.isr_refused()

    def isr_refused(self) -> None:
        """Drop the proposal. Call this only when it is certain not to take effect."""
        self.proposed_isr = None
        self.forget_joining()

    def forget_joining(self) -> None:
        """Stop waiting for followers outside the ISR until they fetch again."""
        for follower in self.followers.values():
            follower.joining = False
        self._count()

    def _count(self) -> None:
        """Recompute which followers the high watermark waits for."""
        proposed = self.proposed_isr or ()
        self._counted = [
            f for f in self.followers.values() if f.joining or f.id in self.isr or f.id in proposed
        ]
