"""`Replication`: keeps this broker's replicas in step with those on other brokers.

`ReplicaManager` applies each partition's role, and then calls `_role_changed` here. What follows
depends on the role:

| role                    | what this module does                                            |
|-------------------------|------------------------------------------------------------------|
| follower                | gives the partition to the `ReplicaFetcher` for its leader       |
| leader                  | expects fetches from the followers, and checks their lag         |
| no leader, or withdrawn | takes the partition from its fetcher, so its log does not change |

There is one fetcher for each leader, and it is closed with its last partition. A partition is
followed for one leader epoch only. A new epoch removes it from its fetcher and adds it again, so a
response from the old epoch is never appended. A *withdrawn* replica is one that this broker cannot
serve at present (`withdrawals.py`).

The leader proposes these ISR changes, which `isr.py` sends to the controller:

- A follower joins when it has fetched up to the high watermark and the start of the leader's epoch
  (`datapath/replicas/follower_fetch.py`).
- A follower leaves when it has missed its goal for `replica.lag.time.max.ms` (`_check`).
  `datapath/state/replica.py` has the rule, and `pacing.py` keeps the goals within reach.
- A follower also leaves when it alone has held producers back for that long (`degraded.py`).
- A follower that has committed records which the leader lacks is added, so that it can take over in
  a clean election (`outdone`).

`Replication` also holds the throttles, the connections to other brokers, and the services that use
them: `Handover`, `Healer` and `DirectoryMoves`.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from barnabas.server.datapath.state.replica import JOIN_MS, NO_LEADER
from barnabas.server.metadata.image.partition import RECOVERING
from barnabas.server.quotas.replication import UNLIMITED, MoveThrottle, Throttle
from barnabas.server.replicas.degraded import DegradedFollowers
from barnabas.server.replicas.directory_moves import DirectoryMoves
from barnabas.server.replicas.handover import TICK_MS, Handover
from barnabas.server.replicas.healer import Healer
from barnabas.server.replicas.isr import IsrManager
from barnabas.server.replicas.outdated import note_in_sync
from barnabas.server.replicas.pacing import Pacing
from barnabas.server.replicas.peers import BrokerPeers
from barnabas.server.replicas.progress_log import ProgressLog

if TYPE_CHECKING:
    from collections.abc import Callable

    from barnabas.ports import Timer
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.datapath.replicas.fetch_sessions import FetchSessionCache
    from barnabas.server.datapath.replicas.followed import Followed
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.internode import Connector
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage
    from barnabas.server.replicas.fetcher import ReplicaFetcher
    from barnabas.server.replicas.replica_manager import ReplicaManager

#: For this long after the broker becomes a partition's leader, its followers' fetches are parked
#: for only `BRIEF_WAIT_MS`. A follower can add the partition to its session only when its parked
#: Fetch has returned.
NEW_LEADER_MS: Final = 1_000
BRIEF_WAIT_MS: Final = 20


class Replication:
    """Runs this broker's fetchers, and the leader's checks of its followers.

    It does nothing before `start`, because until the broker has registered, the metadata may
    describe an earlier process.
    """

    def __init__(
        self,
        node: NodeContext,
        manager: ReplicaManager,
        channel: ControllerChannel,
        connector: Connector,
        sessions: FetchSessionCache,
    ) -> None:
        self._node = node
        self._manager = manager
        self._sessions = sessions
        #: Called with topic and index whenever a partition that this broker leads has changed.
        self.on_lead: Callable[[str, int], None] = lambda *_: None
        self.peers = BrokerPeers(node, connector)
        config = node.config
        self.max_lag_ms = config.get_int("replica.lag.time.max.ms")
        #: Whether consumers that name their rack are sent to a replica in that rack.
        self.selects_replicas = bool(config.get_str_or_none("replica.selector.class"))
        window = (
            config.get_int("replication.quota.window.num"),
            config.get_int("replication.quota.window.size.seconds") * 1000,
        )
        self.leader_throttle = Throttle(*window)
        self.follower_throttle = Throttle(*window)
        self._move_throttle = MoveThrottle()
        self.isr = IsrManager(node, channel, manager.digest)
        syncer = manager.writer.syncer
        self.degraded = DegradedFollowers(manager.partitions, syncer, self.isr, self.max_lag_ms)
        self.isr.degraded = self.degraded.slow_ms
        self.pacing = Pacing(node, syncer, self.degraded, self.max_lag_ms)
        self.handover = Handover(node, manager, channel, self.peers, self.isr)
        self.healer = Healer(node, manager, self.peers)
        self._progress = ProgressLog(manager)
        self._ticker: Timer | None = None
        self.moves = DirectoryMoves(node, manager, channel)
        #: The running fetchers, by the id of the leader that they fetch from.
        self.fetchers: dict[int, ReplicaFetcher] = {}
        self._followed: dict[HostedPartition, tuple[int, Followed]] = {}
        self._held_back: set[HostedPartition] = set()
        self._brief_until_ms: dict[int, int] = {}
        self._low_watermarks: asyncio.Event | None = None
        self._timer: Timer | None = None
        self._running = False

    def start(self) -> None:
        """Open the replicated partitions and begin to fetch. The broker must be registered."""
        self._running = True
        self.peers.open()
        self._read_limits()
        self._manager.on_role = self._role_changed
        self._manager.on_isr = self.isr.note_change
        self._manager.partitions.on_drop = self._role_changed
        for hosted in self._manager.partitions:
            self._role_changed(hosted)
        self._manager.open_replicated(self._node.spawn)
        if any(home.futures for home in self._manager.logs.live):
            self._node.spawn(self.moves.resume())
        self._check_later()
        self._progress.started()
        self.healer.start()

    def stop(self) -> None:
        """Stop fetching and checking, and close all connections to other brokers."""
        self._running = False
        self._manager.stop_opening()
        self.healer.stop()
        self.pacing.stop()
        for timer in (self._timer, self._ticker):
            if timer is not None:
                timer.cancel()
        self._manager.digest.flush()
        for hosted in list(self._followed):
            self._unfollow(hosted)
        self.peers.close()

    def publish(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        """Apply changes of brokers and throttle rates. Runs after `ReplicaManager.publish`."""
        if not self._running:
            return
        if delta.configs is not None:
            self._read_limits()
            if self.moves.moves:
                from barnabas.server.replicas.disk_reports import cancel_unwanted

                cancel_unwanted(self._node, self.moves)
        if delta.cluster is None:
            return
        for broker_id, before in old.cluster.brokers.items():
            now = new.cluster.brokers.get(broker_id)
            if now is None or now.epoch != before.epoch or now.fenced > before.fenced:
                self.peers.disconnect(broker_id)
                self.degraded.forget(broker_id)
                if broker_id in self.fetchers:
                    self.fetchers[broker_id].disconnect()
        for hosted in self._manager.partitions:
            replica = hosted.replica
            if replica.followers and len(replica.isr) < len(replica.replicas):
                # A follower may join the ISR only while its broker is active, so check the
                # followers outside the ISR again.
                replica.forget_joining()
                hosted.progress()
                hosted.wake_followers()
        self.low_watermark_moved()

    @property
    def incomplete_replicas(self) -> int:
        """The number of replicas that have lost committed records and have not caught up."""
        return len(self._manager.logs.replicas.incomplete)

    async def report_disks(self, asked: bytes) -> bytes:
        """Respond to the balancer's request for a report. Raises `OSError`."""
        from barnabas.server.replicas.disk_reports import report

        return await report(self._node, self._manager.logs, self.moves, asked)

    def _read_limits(self) -> None:
        config = self._node.config
        for side, throttle in (
            ("leader", self.leader_throttle),
            ("follower", self.follower_throttle),
        ):
            limit = config.get_int_or_none(name := f"{side}.replication.throttled.rate")
            throttle.limit = UNLIMITED if limit is None else config.share(name)

    # -- roles -----------------------------------------------------------------------------------

    def _role_changed(self, hosted: HostedPartition) -> None:
        if not self._running:
            return
        replica = hosted.replica
        follows = not hosted.gone and replica.leader_id not in (NO_LEADER, replica.node_id)
        follows = follows and hosted not in self._manager.withdrawals
        follows = follows and hosted not in self._held_back
        if len(replica.replicas) > 1 and self._ticker is None:
            self._tick()
        self._progress.observe(hosted)
        known = self._followed.get(hosted)
        if known is not None and not (follows and known[1].epoch == replica.leader_epoch):
            self._unfollow(hosted)
        # Do not start to fetch during a truncation, which changes the log's end. The manager calls
        # this method again when the truncation is over.
        if follows and hosted not in self._followed and hosted.log.access.serves:
            self._follow(hosted)
        if not hosted.error():
            hosted.followers_serve = self.selects_replicas
            self._expect_followers(hosted)
            self._report_recovered(hosted)
            self.on_lead(hosted.topic, hosted.index)
        self.low_watermark_moved()

    def hold_back(self, hosted: HostedPartition, held: bool) -> None:
        """Stop or resume fetching for a follower, whose event store's index has to catch up."""
        if held != (hosted in self._held_back):
            self._held_back ^= {hosted}
            self._role_changed(hosted)

    def _tick(self) -> None:
        """Run the periodic checks. The timer starts with the first replicated partition."""
        self._ticker = self._node.clock.call_later(TICK_MS, self._tick)
        self.handover.tick()
        self.degraded.tick(self._node.clock.monotonic_ms())
        self._progress.tick()

    def _follow(self, hosted: HostedPartition) -> None:
        from barnabas.server.replicas.fetcher import ReplicaFetcher

        leader_id = hosted.replica.leader_id
        fetcher = self.fetchers.get(leader_id)
        if fetcher is None:
            fetcher = ReplicaFetcher(
                self._node,
                self._manager,
                self.peers,
                self.follower_throttle,
                self._move_throttle,
                leader_id,
            )
            self.fetchers[leader_id] = fetcher
            self._node.spawn(fetcher.run())
        self._followed[hosted] = (leader_id, fetcher.add(hosted))

    def _unfollow(self, hosted: HostedPartition) -> None:
        leader_id, followed = self._followed.pop(hosted)
        fetcher = self.fetchers[leader_id]
        fetcher.remove(followed)
        if not fetcher.partitions:
            self.fetchers.pop(leader_id).close()

    # -- as the leader ---------------------------------------------------------------------------

    def _report_recovered(self, hosted: HostedPartition) -> None:
        """After an unclean election, report to the controller that this leader has recovered.

        The report is an AlterPartition with the unchanged ISR (KIP-704).
        """
        replica = hosted.replica
        known = self._node.image.topics.partition(hosted.topic, hosted.index)
        recovering = known is not None and known.leader_recovery_state == RECOVERING
        if recovering and replica.proposed_isr is None:
            replica.proposed_isr = replica.isr
            self.isr.propose(hosted)

    def _expect_followers(self, hosted: HostedPartition) -> None:
        now_ms = self._node.clock.monotonic_ms()
        for follower in hosted.replica.followers.values():
            self.handover.expect(follower.id)
            if follower.end_offset < 0:
                if self._brief_until_ms.get(follower.id, now_ms) <= now_ms:
                    self._sessions.hurry(follower.id)
                self._brief_until_ms[follower.id] = now_ms + NEW_LEADER_MS

    def outdone(self, hosted: HostedPartition, follower_id: int, committed: int) -> None:
        """Hand the leadership to a follower that has committed records which this leader lacks.

        The follower's high watermark is `committed`. The caller has checked that no committed
        record of this leader is at risk. The first call proposes the follower for the ISR. Once it
        is a member, a later call makes this leader step down, so the election is clean.
        """
        replica = hosted.replica
        if follower_id in replica.isr:
            self._manager.lacks_committed(hosted, committed)
        elif replica.admit(follower_id):
            self.isr.propose(hosted)

    def expect_report(self, hosted: HostedPartition) -> None:
        """Keep the fetches of a partition's followers short for a while.

        DeleteRecords calls this, because it waits for the followers to report their new log start.
        """
        until_ms = self._node.clock.monotonic_ms() + NEW_LEADER_MS
        for follower_id in hosted.replica.followers:
            self._brief_until_ms[follower_id] = until_ms

    def max_wait_ms(self, follower_id: int, asked_ms: int) -> int:
        """How long a follower's Fetch may be parked, given that it asks for `asked_ms`."""
        until_ms = self._brief_until_ms.get(follower_id)
        if until_ms is None or until_ms <= self._node.clock.monotonic_ms():
            return asked_ms
        return min(asked_ms, BRIEF_WAIT_MS)

    def time_joining(self, hosted: HostedPartition) -> None:
        """Make the high watermark stop waiting for the partition's joining follower in `JOIN_MS`."""

        def over() -> None:
            if self._running and not hosted.gone:
                hosted.replica.forget_joining()
                hosted.progress()

        self._node.clock.call_later(JOIN_MS, over)

    def _check_later(self) -> None:
        self._timer = self._node.clock.call_later(max(1, self.max_lag_ms // 4), self._check)

    def _check(self) -> None:
        """Propose to remove lagging followers from the ISR. Runs four times per lag time."""
        self._check_later()
        if self._manager.lease.held():  # otherwise the ISRs that this broker knows may be old
            note_in_sync(self._manager.logs, self._manager.partitions)
        now_ms = self._node.clock.monotonic_ms()
        for hosted in self._manager.partitions:
            replica = hosted.replica
            if not replica.followers:
                continue
            if replica.shrink(hosted.log.written_offset, now_ms, self.max_lag_ms):
                self.isr.propose(hosted)
            if len(replica.isr) < len(replica.replicas):
                hosted.progress()
                hosted.wake_followers()

    def low_watermark(self, hosted: HostedPartition) -> int:
        """The lowest log start among the leader and its followers on live brokers."""
        brokers = self._node.image.cluster.brokers
        lowest = hosted.log.earliest_offset
        for follower in hosted.replica.followers.values():
            known = brokers.get(follower.id)
            if known is not None and not known.fenced:
                lowest = min(lowest, max(follower.log_start_offset, 0))
        return lowest

    def low_watermark_moved(self) -> None:
        """Wake the requests in `low_watermark_change`."""
        if self._low_watermarks is not None:
            self._low_watermarks.set()
            self._low_watermarks = None

    async def low_watermark_change(self, timeout_ms: int) -> None:
        """Return when a low watermark may have moved, or after `timeout_ms`."""
        if self._low_watermarks is None:
            self._low_watermarks = asyncio.Event()
        timer = self._node.clock.call_later(timeout_ms, self.low_watermark_moved)
        try:
            await self._low_watermarks.wait()
        finally:
            timer.cancel()
