"""The leader's side of a follower's Fetch: record its offsets, propose it for the ISR, throttle it.

A follower fetches from the end of what it holds safely (`following.py`). So its fetch offset is
also its acknowledgement, and can move the high watermark. A follower that reads ahead states that end
separately.
"""

from typing import TYPE_CHECKING, Final, final

from barnabas.server.datapath.replicas.fetch_sessions import NOT_REPORTED
from barnabas.server.datapath.state.pace import Pace

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.replicas.fetch_sessions import FetchPartition
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.replication import Replication


#: After this many repeated fetches of the same records, the leader checks them for damage. Records
#: are sent unverified, and a follower that finds them damaged requests them again.
SUSPICIOUS_REPEATS: Final = 3


@final
class FollowerFetch:
    """The follower that sent one Fetch. `broker_epoch` is -1 before Fetch v15."""

    __slots__ = (
        "_eligible",
        "_node",
        "_now_ms",
        "_pace",
        "_replication",
        "ahead",
        "broker_epoch",
        "id",
        "stale",
    )

    def __init__(
        self,
        node: NodeContext,
        replication: Replication,
        connection: Connection,
        replica_id: int,
        broker_epoch: int,
    ) -> None:
        pace = connection.pace
        if pace is None:
            pace = connection.pace = Pace(node.clock.monotonic_ms())
        self._pace: Pace = pace
        self._node = node
        self._replication = replication
        self.id = replica_id
        self.broker_epoch = broker_epoch
        #: Whether an earlier process of that broker sent the Fetch. Its offsets then say nothing
        #: about what the broker's disk holds now.
        self.stale = False
        #: Whether it reads ahead in any partition.
        self.ahead = False
        self._eligible = False
        self._now_ms = 0

    def begin(self) -> None:
        """Refresh the follower's status from the metadata. Call it before each pass over the
        partitions.

        The metadata can change while a fetch waits. A pass visits every partition of which the
        follower lacks records, so `record` can count the connection's backlog anew.
        """
        node = self._node
        self._now_ms = node.clock.monotonic_ms()
        self._pace.copied(self._now_ms, self.ahead)
        if self._pace.awaited:
            self._replication.pacing.wake()
        known = node.image.cluster.brokers.get(self.id)
        epoch = self.broker_epoch
        self.stale = known is not None and 0 <= epoch < known.epoch
        self._eligible = known is not None and known.active and epoch in (-1, known.epoch)

    def record(self, hosted: HostedPartition, wanted: FetchPartition) -> None:
        """Record that the follower holds everything below `follower_safe`.

        This can move the high watermark, and can propose the follower for the ISR.
        """
        replica = hosted.replica
        follower = replica.followers[self.id]
        moved = wanted.follower_safe > follower.end_offset
        follower.count_backlog(self._pace, wanted.follower_safe, hosted.log.end_offset)
        follower.fetched(wanted.follower_safe, hosted.log.written_offset, self._now_ms)
        follower.broker_epoch = self.broker_epoch
        replication = self._replication
        if follower.log_start_offset != wanted.follower_log_start:
            follower.log_start_offset = wanted.follower_log_start
            replication.low_watermark_moved()
        outside = self.id not in replica.isr and self._eligible
        if outside and not replication.degraded.keeps_out(hosted, self.id):
            joining = replica.joining
            if replica.expand(follower, self._now_ms):
                replication.isr.propose(hosted)
            elif replica.joining is not joining:
                replication.time_joining(hosted)
        if moved:
            hosted.progress()

    def diverges(self, hosted: HostedPartition, wanted: FetchPartition, end: int) -> None:
        """Handle a follower whose log differs from the leader's from the offset `end` on.

        A follower refuses to truncate records that it knows to be committed. This leader then
        begins to hand the leadership to that follower, unless its own log has records after `end`
        that are or may be committed.
        """
        replica, committed = hosted.replica, wanted.follower_committed
        at_stake = max(replica.high_watermark, replica.epoch_start_offset) > end
        if end < committed < NOT_REPORTED and self._eligible and not at_stake:
            replica.followers[self.id].broker_epoch = self.broker_epoch
            self._replication.outdone(hosted, self.id, committed)

    def throttled(self, hosted: HostedPartition) -> bool:
        """Whether to withhold a throttled partition's records now. In-sync replicas always get
        them.
        """
        if self.id in hosted.replica.isr:
            return False
        return self._replication.leader_throttle.delay_ms(self._now_ms) > 0

    def share(self, hosted: HostedPartition, response_bytes: int) -> int:
        """How much of a response may be filled before this partition has to wait for the next one.

        A replica that is catching up leaves at least half of it to those that writes wait for.
        """
        follower = hosted.replica.followers.get(self.id)
        if follower is None or follower.counted:
            return response_bytes
        return min(response_bytes // 2, self._pace.catch_up_bytes)

    def sent(self, hosted: HostedPartition, offset: int, nbytes: int) -> None:
        """Count the `nbytes` of records from `offset` on that the response has for one partition."""
        follower = hosted.replica.followers.get(self.id)
        if follower is not None:
            follower.repeats = follower.repeats + 1 if follower.sent_offset == offset else 0
            follower.sent_offset = offset
            self._pace.sent(nbytes, follower.counted, self._now_ms)
            if follower.repeats == SUSPICIOUS_REPEATS:
                self._replication.healer.suspect(hosted.log, offset)
        hosted.counters.replication_bytes_out += nbytes
        if hosted.leader_throttled:
            self._replication.leader_throttle.record(nbytes, self._now_ms)
