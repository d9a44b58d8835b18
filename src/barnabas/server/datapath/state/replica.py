"""One replica of a partition: its role, leader epoch, in-sync replicas (ISR) and high watermark.

The module is pure: offsets, times and metadata come in, and decisions go out.

A leader moves the high watermark (`advance`) to the lowest end offset of itself and the followers
that it counts (`counted`). A follower adopts the leader's high watermark, as far as its own log
reaches.

**Who is in sync.** Each follower has a *goal*: the offset at which the leader's log ended when the
follower reached its previous goal. A follower that does not reach its goal within
`replica.lag.time.max.ms` leaves the ISR. How many fetches it needs does not matter. Kafka sets a new
goal at every fetch, so there a follower leaves if more than one fetch's worth is waiting for it,
however fast it copies. docs/replication.md compares the two rules.

Producers do not make a healthy follower miss its goals, because they wait while it has more than a
moment's worth left to copy (`pace.py`). `brakes` says which followers count as healthy. The node's
own appends, such as a coordinator's, do not wait.

For the leader, each follower is in one of these states:

| state    | fields                         | counted | next state                                 |
|----------|--------------------------------|---------|--------------------------------------------|
| lagging  | not in `isr`                   | no      | joining, if it meets a goal in `JOIN_MS`   |
| joining  | it is `joining`                | yes     | proposed, or after `JOIN_MS` lagging again |
| proposed | only in `proposed_isr`         | yes     | in sync (`isr_accepted`)                   |
| in sync  | in `isr`                       | yes     | leaving, if it misses its goal (`shrink`)  |
| leaving  | in `isr`, not in the proposal  | yes     | lagging (`isr_accepted`)                   |

A lagging or joining follower is proposed as soon as it reaches the high watermark (`expand`). Under
steady load it could chase the watermark for ever, so the watermark waits for a joining one. Only one
follower joins at a time. A write therefore waits at most `JOIN_MS` for replicas that are neither in
the ISR nor proposed for it.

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

from typing import Final, final

from barnabas.server.datapath.state.pace import Pace
from barnabas.wire.errors import ErrorCode

NO_LEADER: Final = -1
NO_EPOCH: Final = -1
UNKNOWN: Final = -1
#: The longest that the high watermark waits for a follower outside the ISR.
JOIN_MS: Final = 500
#: A follower is *outpaced* if another one of the partition copies this many times as fast.
OUTPACED: Final = 10
#: Writes with acks=0 or 1 wait for no follower below this many bytes a second, even an only one.
SLOW_RATE: Final = 256 * 1024
#: An outpaced follower is *crawling* if it can't copy this much in `replica.lag.time.max.ms`.
CRAWLING_BYTES: Final = 32 * 1024 * 1024


@final
class Follower:
    """What the leader knows about another replica, from its fetches in this leader epoch."""

    __slots__ = (
        "broker_epoch",
        "counted",
        "end_offset",
        "goal",
        "goal_ms",
        "id",
        "keeps_up",
        "lacks",
        "log_start_offset",
        "pace",
        "repeats",
        "sent_offset",
    )

    def __init__(self, broker_id: int, leader_end: int, now_ms: int) -> None:
        self.id = broker_id
        self.broker_epoch: int = NO_EPOCH
        self.end_offset: int = UNKNOWN
        self.log_start_offset: int = UNKNOWN
        #: The offset that the follower has to reach next, and since when.
        self.goal = leader_end
        self.goal_ms = now_ms
        #: Whether its last fetch reached a goal within `JOIN_MS`.
        self.keeps_up = False
        #: Whether the high watermark waits for it.
        self.counted = False
        #: The pace of the connection that it fetches on. Until its first fetch this is a stand-in.
        self.pace = Pace(now_ms)
        #: About how many bytes of produced records it lacks. It is 0 while it is not counted.
        self.lacks = 0
        #: The offset of the records last sent to the follower, and how often in a row they were
        #: resent.
        self.sent_offset: int = UNKNOWN
        self.repeats = 0

    def fetched(self, offset: int, leader_end: int, now_ms: int) -> None:
        """Record a fetch at `offset`, while the leader's log ends at `leader_end`."""
        self.keeps_up = self.end_offset < self.goal <= offset and now_ms - self.goal_ms <= JOIN_MS
        if offset >= self.goal:
            self.goal, self.goal_ms = leader_end, now_ms
        self.end_offset = offset

    def count_backlog(self, pace: Pace, offset: int, appended_end: int) -> None:
        """Add what the follower lacks to `pace`, on which it fetches at `offset`. Call this before
        `fetched`.

        Records are taken to be of equal size, which saves looking up positions. The error vanishes
        whenever the follower reaches `appended_end`, the end of the leader's log.
        """
        if offset >= appended_end:
            self.lacks = 0
        elif offset > self.end_offset >= 0:
            self.lacks = self.lacks * (appended_end - offset) // (appended_end - self.end_offset)
        self.pace = pace
        pace.backlog += self.lacks


@final
class Replica:
    """State of the replica that this node holds for one partition.

    `followers` has all other replicas while this node leads, and is empty otherwise.
    """

    __slots__ = (
        "counted",
        "epoch_start_offset",
        "followers",
        "high_watermark",
        "isr",
        "joining",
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
        #: The followers that the high watermark waits for.
        self.counted: list[Follower] = []
        #: The one of them that is neither in the ISR nor proposed for it, if any.
        self.joining: Follower | None = None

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
            r: known.get(r) or Follower(r, end_offset, now_ms)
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
        for follower in self.counted:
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

    # -- the pace of producers, on the leader ----------------------------------------------------

    def appended(self, nbytes: int) -> None:
        """Count a produced batch in the backlog of the followers that have to copy it."""
        for follower in self.counted:
            follower.lacks += nbytes
            follower.pace.backlog += nbytes

    @property
    def congested(self) -> bool:
        """Whether a request may have to wait for a follower. If so, `brakes` decides."""
        for follower in self.counted:  # noqa: SIM110 - a generator is slow in compiled code
            if follower.pace.full:
                return True
        return False

    def brakes(
        self, acks_all: bool, spare: bool, degraded: set[int], now_ms: int, max_lag_ms: int
    ) -> list[Pace]:
        """The full paces that a Produce has to wait for.

        Producers wait for every healthy follower. They run ahead of one that is not, so that it
        misses its goal and leaves the ISR. With acks=all that is a crawling follower. With acks=0
        or 1 the producer has not asked to wait for followers, so it is also one that is merely
        outpaced, slower than `SLOW_RATE`, or stuck (`Pace.gives_way`). Unless the ISR has a replica
        to `spare`, no follower counts as too slow, not even a `degraded` one
        (`server/replicas/degraded.py`).

        A follower can miss a goal only for records that were appended. So even with acks=all, a
        stuck one holds a request back only if it already lacks records of this partition.
        """
        brakes: list[Pace] = []
        fastest = 0 if acks_all else OUTPACED * SLOW_RATE
        for follower in self.counted:
            fastest = max(fastest, follower.pace.rate)
        for follower in self.counted:
            pace = follower.pace
            if not pace.full:
                continue
            slow = spare and 0 < pace.best_rate * OUTPACED < fastest
            if acks_all:
                slow = slow and pace.best_rate * max_lag_ms < CRAWLING_BYTES * 1000
                stuck = pace.overdue(now_ms) and not follower.lacks
            else:
                slow = pace.stays_outpaced(slow, now_ms)
                stuck = pace.gives_way(now_ms)
            if slow or stuck or (spare and len(self.isr) > 2 and follower.id in degraded):
                pace.overtaken()
            else:
                brakes.append(pace)
        return brakes

    # -- the ISR, on the leader ------------------------------------------------------------------

    def expand(self, follower: Follower, now_ms: int) -> bool:
        """Handle a fetch from a follower that is outside the ISR, and whose broker may join it.

        Returns True if there is a new `proposed_isr`, which the caller sends to the controller. If
        this sets `joining`, the caller must call `forget_joining` after `JOIN_MS`.
        """
        if self.proposed_isr is not None:
            return False
        # A new leader's watermark may be behind what is committed, so the epoch's start counts too.
        reached = follower.end_offset >= max(self.high_watermark, self.epoch_start_offset)
        if reached:
            self.proposed_isr = (*self.isr, follower.id)
            follower.goal_ms = now_ms  # a new member gets the whole lag time
            self._count()
        elif follower.keeps_up and self.joining is None:
            self.joining = follower
            self._count()
        return reached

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
        """Propose to remove the followers that have had their goal for over `max_lag_ms`. Called
        periodically.

        Returns True if there is a new `proposed_isr`.
        """
        lagging: list[int] = []
        for follower in self.followers.values():
            if follower.end_offset >= follower.goal:
                # It may have stopped fetching while it had everything, so its next goal is set here.
                follower.goal, follower.goal_ms = leader_end, now_ms
            elif now_ms - follower.goal_ms > max_lag_ms:
                lagging.append(follower.id)
        return bool(lagging) and self.remove(lagging)

    def remove(self, follower_ids: list[int]) -> bool:
        """Propose an ISR without these followers. Returns True if there is a new `proposed_isr`."""
        isr = tuple(r for r in self.isr if r not in follower_ids)
        if len(isr) == len(self.isr) or self.proposed_isr is not None:
            return False
        self.proposed_isr = isr
        return True

    def isr_accepted(self, isr: tuple[int, ...], partition_epoch: int) -> None:
        """Adopt the ISR that the controller has committed in response to the proposal."""
        if partition_epoch < self.partition_epoch:
            return
        self.isr = isr
        self.partition_epoch = partition_epoch
        self.isr_refused()

    def isr_refused(self) -> None:
        """Drop the proposal. Call this only when it is certain not to take effect."""
        self.proposed_isr = None
        self.forget_joining()

    def forget_joining(self) -> None:
        """Stop waiting for a follower outside the ISR, until one meets its next goal in time."""
        self.joining = None
        self._count()

    def _count(self) -> None:
        """Recompute which followers the high watermark waits for."""
        proposed = self.proposed_isr or ()
        self.counted = []
        for each in self.followers.values():
            each.counted = each is self.joining or each.id in self.isr or each.id in proposed
            if each.counted:
                self.counted.append(each)
            else:
                each.lacks = 0
