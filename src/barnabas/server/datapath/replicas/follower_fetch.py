"""The leader's side of a follower's Fetch: record its offsets, propose it for the ISR, throttle it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from barnabas.server.datapath.replicas.fetch_sessions import NOT_REPORTED

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.replicas.fetch_sessions import FetchPartition
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.replication import Replication


#: Records are sent unverified. A follower that requests the same ones repeatedly has found them
#: damaged.
SUSPICIOUS_REPEATS: Final = 3


@final
class FollowerFetch:
    """The broker that sent one Fetch. `broker_epoch` is -1 before Fetch v15."""

    __slots__ = ("_eligible", "_node", "_now_ms", "_replication", "broker_epoch", "id", "stale")

    def __init__(
        self, node: NodeContext, replication: Replication, replica_id: int, broker_epoch: int
    ) -> None:
        self._node = node
        self._replication = replication
        self.id = replica_id
        self.broker_epoch = broker_epoch
        #: Sent by an earlier process of that broker, whose offsets say nothing about today's disk.
        self.stale = False
        self._eligible = False
        self._now_ms = 0

    def begin(self) -> None:
        """Call before each pass over the partitions: a parked fetch outlives metadata changes."""
        node = self._node
        self._now_ms = node.clock.monotonic_ms()
        known = node.image.cluster.brokers.get(self.id)
        epoch = self.broker_epoch
        self.stale = known is not None and 0 <= epoch < known.epoch
        self._eligible = known is not None and known.active and epoch in (-1, known.epoch)

    def record(self, hosted: HostedPartition, wanted: FetchPartition) -> None:
        """The follower holds everything below the offset that it asks for."""
        replica = hosted.replica
        follower = replica.followers[self.id]
        moved = wanted.offset > follower.end_offset
        follower.fetched(wanted.offset, hosted.log.written_offset, self._now_ms)
        follower.broker_epoch = self.broker_epoch
        replication = self._replication
        if follower.log_start_offset != wanted.follower_log_start:
            follower.log_start_offset = wanted.follower_log_start
            replication.low_watermark_moved()
        if (
            self.id not in replica.isr
            and self._eligible
            and replica.expand(follower, self._now_ms, replication.max_lag_ms)
        ):
            replication.isr.propose(hosted)
        if moved:
            hosted.progress()

    def diverges(self, hosted: HostedPartition, wanted: FetchPartition, end: int) -> None:
        """The follower's log differs from `end` on. If it refuses to truncate there, it has to lead,
        unless this replica has records behind `end` that are or may be committed."""
        replica, committed = hosted.replica, wanted.follower_committed
        at_stake = max(replica.high_watermark, replica.epoch_start_offset) > end
        if end < committed < NOT_REPORTED and self._eligible and not at_stake:
            replica.followers[self.id].broker_epoch = self.broker_epoch
            self._replication.outdone(hosted, self.id, committed)

    def throttled(self, hosted: HostedPartition) -> bool:
        """Whether to send no records of a throttled partition now. The ISR is never throttled."""
        if self.id in hosted.replica.isr:
            return False
        return self._replication.leader_throttle.delay_ms(self._now_ms) > 0

    def sent(self, hosted: HostedPartition, offset: int, nbytes: int) -> None:
        """Count the records of one partition in the response, which begin at `offset`."""
        follower = hosted.replica.followers.get(self.id)
        if follower is not None:
            follower.repeats = follower.repeats + 1 if follower.sent_offset == offset else 0
            follower.sent_offset = offset
            if follower.repeats == SUSPICIOUS_REPEATS:
                self._replication.healer.suspect(hosted.log, offset)
        hosted.counters.replication_bytes_out += nbytes
        if hosted.leader_throttled:
            self._replication.leader_throttle.record(nbytes, self._now_ms)
