"""`Handover`: a running broker that cannot serve its partitions gives them to other replicas.

The controller sees only heartbeats. Three faults do not stop heartbeats, so the broker has to
detect them itself. It then withdraws the affected replicas (`withdrawals.py`), and the controller
elects other leaders.

- The disk hangs for `barnabas.disk.stall.timeout.ms`. Every replica that has another one in its ISR
  is withdrawn until the disk responds.
- The disk is full. The broker gives up the leadership of partitions whose ISR is larger than the
  minimum.
- The followers cannot reach this broker. It gives up the leadership of a partition when all
  possible successors are *silent*, and there is evidence that they are alive. A follower is silent
  if its Fetch is overdue and the last response is not moving towards it either.

Time is counted in timer ticks, not by the clock. A process that was frozen then sees a single tick,
and does not mistake its own pause for a fault.

Leader changes that the controller plans are a different matter: see `controller/handover.py`.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from barnabas.client.errors import ClientError
from barnabas.server.config.own import DISK_STALL_MS
from barnabas.server.controller.timeouts import SESSION, short_session_ms
from barnabas.server.log.local_replica import Cause
from barnabas.server.metadata.features import MV_DIRECTORY_ASSIGNMENT, SHORT_HEARTBEATS
from barnabas.server.network.transfers import Progress
from barnabas.server.replicas.digest import name_brokers, name_partitions
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import ApiVersionsResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel
    from barnabas.server.datapath.network.response_queue import ResponseQueue
    from barnabas.server.datapath.replicas.partition import HostedPartition
    from barnabas.server.replicas.isr import IsrManager
    from barnabas.server.replicas.peers import BrokerPeers
    from barnabas.server.replicas.replica_manager import ReplicaManager

log = get_logger("barnabas.server")

TICK_MS: Final = 500
#: A follower counts as silent when its next Fetch is this late. The value is above the default of
#: `barnabas.disk.stall.timeout.ms`, so a follower whose own disk hangs leaves the ISR before its
#: leader reacts.
SILENT_MS: Final = 4_500
#: The time that the controller is allowed, beyond the session timeout, to fence a dead broker.
FENCING_MS: Final = 2_500
#: Ticks between scans of the partitions while a fault lasts.
SCAN_TICKS: Final = 2
#: Ticks between scans of the partitions while a disk is full.
FULL_TICKS: Final = 6
#: How long a silent follower has to respond to a probe.
PROBE_MS: Final = 1_000


class Handover:
    """Watches this broker's disks and its followers' fetches. Call `tick` every `TICK_MS`."""

    def __init__(
        self,
        node: NodeContext,
        manager: ReplicaManager,
        channel: ControllerChannel,
        peers: BrokerPeers,
        isr: IsrManager,
    ) -> None:
        self._node = node
        self._manager = manager
        self._channel = channel
        self._peers = peers
        self._isr = isr
        self._logs = manager.logs
        self._withdrawals = manager.withdrawals
        self._stall_limit_ms = node.config.get_int(DISK_STALL_MS)
        self._ticks = 0
        #: How long each running write or sync has taken so far. `_job_ms` is the longest of these
        #: times.
        self._jobs_ms: dict[object, int] = {}
        self._job_ms = 0
        self._stalled = False
        #: How overdue each follower's next Fetch is, by broker id. Negative if it is not due yet.
        self._late_ms: dict[int, int] = {}
        #: The connection of each follower's last Fetch, and how an overdue follower is reading it.
        self._responses: dict[int, ResponseQueue] = {}
        self._reading: dict[int, Progress] = {}
        self._controller_epoch = -1
        self._controller_ms = 0
        self._probing = False
        #: Partitions that were handed over for lack of space, with their end offsets at that time.
        self._no_space: dict[HostedPartition, int] = {}
        #: How many times partitions were handed over because no follower could reach this broker.
        self.unreachable_total = 0
        #: The silent followers of the latest such handover. Cleared when one of them fetches again.
        self.unreachable_for: tuple[int, ...] = ()

    @property
    def stalled_ms(self) -> int:
        """How long a write or sync of the logs has been hanging; 0 until the stall timeout."""
        return self._job_ms if self._stalled else 0

    def fetched(self, follower_id: int, max_wait_ms: int, responses: ResponseQueue) -> None:
        """Note that a follower's Fetch has arrived. It may be parked for `max_wait_ms`.

        `responses` is the queue of its connection.
        """
        if follower_id in self._late_ms:
            self._late_ms[follower_id] = -max(max_wait_ms, 0)
            self._responses[follower_id] = responses
        if follower_id in self.unreachable_for:
            self.unreachable_for = ()

    def expect(self, follower_id: int) -> None:
        """Start expecting fetches from `follower_id`, which follows a partition that is led here."""
        self._late_ms.setdefault(follower_id, -TICK_MS)

    def tick(self) -> None:
        """Advance the tick counters, and hand over the partitions that a fault affects."""
        self._ticks += 1
        if self._node.image.features.version >= MV_DIRECTORY_ASSIGNMENT:
            self._watch_disk()
            self._watch_space()
            self._watch_followers()

    # -- a disk that hangs -----------------------------------------------------------------------

    def _watch_disk(self) -> None:
        # Watch the checkpoint writes too. With `barnabas.ack.mode=page-cache` the log writer seldom
        # syncs, so a checkpoint is the first write to hang.
        jobs = [self._manager.writer.oldest_job, *self._logs.checkpoints.jobs]
        known, before_ms = self._jobs_ms, self.stalled_ms
        self._jobs_ms = {job: known.get(job, -TICK_MS) + TICK_MS for job in jobs if job is not None}
        self._job_ms = max(self._jobs_ms.values(), default=0)
        grace_ms = 0 if self._stalled else self._node.slowness.grace_ms
        self._stalled = 0 < self._stall_limit_ms <= self._job_ms - grace_ms
        if before_ms and not self.stalled_ms:
            log.info("the disk works again after %.0f s", before_ms / 1000)
            for hosted in self._manager.partitions:
                self._withdrawals.end(hosted, Cause.STALLED)
        if not self.stalled_ms or (before_ms and self._ticks % SCAN_TICKS):
            return
        leaving = [hosted for hosted in self._manager.partitions if self._can_leave(hosted)]
        if not before_ms:
            log.error(
                "a write or sync on the disk of %s has been hanging for %.0f s; until it ends "
                "this broker leaves these partitions to other replicas: %s",
                ", ".join(home.path for home in self._logs.directories),
                self.stalled_ms / 1000,
                name_partitions((each.topic, each.index) for each in leaving) or "nothing",
            )
        for hosted in leaving:
            self._withdrawals.begin(hosted, Cause.STALLED)
        for key, topic_id, partition in self._manager.own_partitions():
            # A replica that is not open yet withdraws only if it leads. So if all brokers stall,
            # the replicas leave the ISR one at a time, and the last one stays.
            leads = partition.leader == self._node.node_id and len(partition.isr) > 1
            if leads and self._manager.partitions.opened(*key) is None:
                self._withdrawals.until_open(self._logs.replicas.of(key, topic_id))

    def _can_leave(self, hosted: HostedPartition) -> bool:
        replica = hosted.replica
        others = [each for each in replica.isr if each != replica.node_id]
        return bool(others) and replica.leader_id >= 0 and hosted not in self._withdrawals

    # -- a disk that is full ---------------------------------------------------------------------

    def _watch_space(self) -> None:
        """Give up the leadership of partitions whose disk is full.

        A partition is handed over again only if it has grown since the last time, which shows that
        some broker had space. So when all disks are full, leadership rotates at most once.
        """
        if not any(home.volume.full for home in self._logs.directories):
            self._no_space.clear()
            return
        for hosted in () if self._ticks % FULL_TICKS else self._manager.partitions:
            own, replica = hosted.log, hosted.replica
            if (
                own.volume.full
                and replica.is_leader
                and len(replica.isr) > hosted.min_insync_replicas
                and not hosted.topic.startswith("__")  # internal topics may use the disk reserve
                and self._no_space.get(hosted, -1) < own.end_offset
            ):
                self._no_space[hosted] = own.end_offset
                self._withdrawals.begin(hosted, Cause.CANNOT_LEAD)

    # -- followers that cannot reach this broker -------------------------------------------------

    def _watch_followers(self) -> None:
        node = self._node
        epoch = node.metadata.controller.epoch
        steady = epoch == self._controller_epoch and self._channel.reachable
        self._controller_ms = self._controller_ms + TICK_MS if steady else 0
        self._controller_epoch = epoch
        cluster = node.image.cluster
        for follower_id, late_ms in self._late_ms.items():
            excused = self._is_reading(follower_id, late_ms) or not cluster.active(follower_id)
            self._late_ms[follower_id] = 0 if excused else late_ms + TICK_MS
        if self._silent() and not self._probing and not self._ticks % SCAN_TICKS:
            deserted = self._deserted()
            if deserted:
                self._probing = True
                node.spawn(self._hand_over(deserted))

    def _is_reading(self, follower_id: int, late_ms: int) -> bool:
        """Whether a follower is late because its last response is still moving towards it."""
        responses = self._responses.get(follower_id)
        if late_ms < 0 or responses is None or responses.transport is None:
            self._reading.pop(follower_id, None)
            return False
        left = responses.transport.unacknowledged()
        progress = self._reading.setdefault(follower_id, Progress(left, 0))
        progress.observe(left)
        return progress.moved

    def _silent(self) -> set[int]:
        silent_ms = SILENT_MS + self._node.slowness.grace_ms
        return {follower for follower, late_ms in self._late_ms.items() if late_ms >= silent_ms}

    def _deserted(self) -> dict[HostedPartition, list[int]]:
        """The partitions led here whose possible successors are all silent, with those successors.

        The successors are the other ISR members or, if there are none, the ELR members on active
        brokers.
        """
        node, silent = self._node, self._silent()
        found: dict[HostedPartition, list[int]] = {}
        followers: set[int] = set()
        for hosted in self._manager.partitions:
            replica = hosted.replica
            followers.update(replica.followers)
            if silent.isdisjoint(replica.followers) or hosted in self._withdrawals:
                continue
            successors = [each for each in replica.isr if each != replica.node_id]
            if not successors and (
                known := node.image.topics.partition(hosted.topic, hosted.index)
            ):
                successors = [each for each in known.elr if node.image.cluster.active(each)]
            if successors and silent.issuperset(successors):
                found[hosted] = successors
        for follower_id in silent - followers:
            del self._late_ms[follower_id]
            self._responses.pop(follower_id, None)
            self._reading.pop(follower_id, None)
        return found

    async def _hand_over(self, deserted: dict[HostedPartition, list[int]]) -> None:
        """Give up the leadership of the `deserted` partitions whose successors prove to be alive.

        Silence alone proves nothing, because a follower may be dead and not yet fenced. So one
        successor must respond to a probe (an ApiVersions request), or two must still be unfenced
        after being silent for longer than the session timeout. The controller must also confirm
        this leader's ISR.
        """
        try:
            suspects = sorted({each for successors in deserted.values() for each in successors})
            answers = await asyncio.gather(*map(self._answers, suspects))
            alive = {each for each, answer in zip(suspects, answers, strict=True) if answer}
            # One follower that has outlived its session is not enough evidence, because the
            # controller's session timeout may be longer than this broker's setting.
            unfenced = set(filter(self._outlived_session, suspects))
            proven = {
                hosted: successors
                for hosted, successors in deserted.items()
                if alive & {*successors} or len(unfenced & {*successors}) > 1
            }
            if not proven or not await self._isr.confirm(next(iter(proven))):
                return
            leaving = [h for h, now in self._deserted().items() if proven.get(h) == now]
        finally:
            self._probing = False
        if leaving:
            self.unreachable_total += 1
            self.unreachable_for = tuple(sorted({each for h in leaving for each in proven[h]}))
            log.error(
                "no Fetch arrives from %s (alive, says the controller), so this broker gives up the lead of "
                "%s. Check that the listener %s can be reached from there",
                name_brokers(self.unreachable_for),
                name_partitions([(hosted.topic, hosted.index) for hosted in leaving]),
                self._node.config.inter_broker_listener_name,
            )
        for hosted in leaving:
            self._withdrawals.begin(hosted, Cause.CANNOT_LEAD)

    def _outlived_session(self, follower_id: int) -> bool:
        """Whether a follower has been silent for so long that it would be fenced if it were dead.

        Only the time under the current controller counts.
        """
        config = self._node.config
        known = self._node.image.cluster.brokers.get(follower_id)
        short = known is not None and SHORT_HEARTBEATS in known.features
        session_ms = (short and short_session_ms(config)) or config.get_int(SESSION)
        watched_ms = min(self._late_ms.get(follower_id, 0), self._controller_ms)
        return watched_ms >= session_ms + FENCING_MS + self._node.slowness.grace_ms

    async def _answers(self, follower_id: int) -> bool:
        """Whether a follower responds to an ApiVersions request within `PROBE_MS`."""
        try:
            peer = self._peers.peer(follower_id, "follower-probe")
        except KafkaError:
            return False
        try:
            async with asyncio.timeout(None) as limit:
                timer = self._node.clock.call_later(PROBE_MS, lambda: limit.reschedule(0))
                try:
                    await peer.request(ApiVersionsRequest("barnabas", "0"), ApiVersionsResponse)
                finally:
                    timer.cancel()
        except ClientError, KafkaError, TimeoutError:
            return False
        finally:
            peer.close()
        return True
