"""Elects leaders for leaderless partitions by comparing the logs of their replicas.

A broker that restarts may have lost records or run on an old copy of its disk, so it leaves the ISR
and the ELR. When a partition has no other candidate, the replica with the longest log leads. The
rules are in `server/metadata/controller/log_comparison.py`, and this module runs them on the active
controller:

1. Each replica of a leaderless partition sends a *report* in a heartbeat: its last leader epoch,
   its end offset and its high watermark (`log_ends.py`). `heard` stores it in `_reports`.
2. The partition is queued in `_due` whenever the outcome may have changed: on a report, on a change
   of the partition or of a broker, and when a wait ends.
3. `_decide` compares the reports. A clean election needs a log that reaches the highest reported
   high watermark. If all replicas have reported, it happens immediately.
4. If an absent replica may have a longer log, the partition is listed in `awaited`. It waits for a
   limited time if the replicas that have reported are enough evidence, and otherwise without limit.
5. An unclean election, by the topic's config or by an operator's command, does not wait for brokers
   that are down. It takes the longest log among the running ones.

A report counts only for the leader epoch and the broker epoch in which it was made. After a new
leader or a restart, the log may be different.

None of this state is in the metadata log. Brokers report again to each new controller.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.controller.leadership import (
    begin_change,
    effective_min_isr,
    may_elect_unclean,
)
from barnabas.server.metadata.controller.log_comparison import (
    Choice,
    Comparison,
    LogEnd,
    is_compared,
)
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.scheduling.signal import Signal
from barnabas.telemetry import get_logger
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicIdPartition

if TYPE_CHECKING:
    from barnabas.ports import Timer
    from barnabas.server.context import NodeContext
    from barnabas.server.metadata.controller.decision import ControllerSettings
    from barnabas.server.metadata.controller.sessions import BrokerSessions
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage, Partition
    from barnabas.wire.message import Message

log = get_logger("barnabas.controller")


#: The most partitions whose logs are compared in one decision.
PARTITIONS_PER_DECISION: Final = 500
#: How long an unclean election that an operator requested waits for the reports of running brokers.
REPORTS_WAIT_MS: Final = 5_000
#: A warning is logged when a partition has waited this long for a leader.
WARN_AFTER_MS: Final = 10_000


class _Report(NamedTuple):
    end: LogEnd
    broker_epoch: int
    at_ms: int


class LeaderRecovery:
    """Collects the replicas' reports, and elects the one with the longest log."""

    def __init__(
        self, node: NodeContext, settings: ControllerSettings, sessions: BrokerSessions
    ) -> None:
        self._node = node
        self._settings = settings
        self._sessions = sessions
        self._reports: dict[TopicIdPartition, dict[int, _Report]] = {}
        #: For each partition that is waiting for a leader, the brokers whose reports are missing.
        self.awaited: dict[TopicIdPartition, tuple[int, ...]] = {}
        #: Each partition's ISR when this controller became active. An entry is dropped when the
        #: partition changes under a leader that has sent this controller a heartbeat.
        self._first_isrs: dict[TopicIdPartition, tuple[int, ...]] = {}
        #: Each broker's epoch when this controller became active. An entry is dropped at the first
        #: heartbeat in that epoch.
        self._unheard: dict[int, int] = {}
        self._due: dict[TopicIdPartition, None] = {}
        self._electing = False
        self._timer: Timer | None = None
        self._timer_ms = 0
        self._warned = False
        self._reported = Signal(node.clock)

    def activate(self, image: MetadataImage) -> None:
        """Note the brokers and ISRs at the time this node becomes the active controller."""
        self._unheard = {each.id: each.epoch for each in image.cluster.brokers.values()}
        self.heard(self._node.node_id, self._node.broker_epoch, ())
        self._first_isrs = {
            (topic.id, index): partition.isr
            for topic in image.topics.by_id.values()
            for index, partition in topic.partitions.items()
            if len(partition.isr) > 1
        }

    def deactivate(self) -> None:
        """Drop all reports and waits, because this node's term as the active controller is over."""
        for known in (self._reports, self.awaited, self._first_isrs, self._due):
            known.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def heard(self, broker_id: int, epoch: int, ends: Iterable[LogEnd]) -> None:
        """Note a broker's valid heartbeat, and store the reports that it carried."""
        if self._unheard.get(broker_id) == epoch:
            del self._unheard[broker_id]
        now_ms = self._node.clock.monotonic_ms()
        for end in ends:
            key = (end.topic_id, end.partition)
            partition = _partition(self._node.image, key)
            if partition is not None and broker_id in partition.replicas:
                self._reports.setdefault(key, {})[broker_id] = _Report(end, epoch, now_ms)
                self._consider([key])
                self._reported.fire()

    def committed(self, delta: MetadataDelta) -> None:
        """Reconsider the waiting partitions that a committed metadata change may affect."""
        if delta.topics is not None:
            for topic_id, change in delta.topics.changed.items():
                for index, partition in change.changed_partitions.items():
                    key = (topic_id, index)
                    if self._first_isrs and self._sessions.heartbeats(partition.leader):
                        self._first_isrs.pop(key, None)
                    if key in self._reports:
                        self._consider([key])
        if delta.cluster is not None or (delta.topics is not None and delta.topics.deleted):
            self.reconsider()

    def reconsider(self) -> None:
        """Reconsider every partition that has reports."""
        self._consider(self._reports)

    async def reports_complete(self) -> None:
        """Wait until the running brokers have reported all their leaderless partitions.

        Gives up after `REPORTS_WAIT_MS`.
        """

        def complete() -> bool:
            image = self._node.image
            return not any(
                self._compare(image, (topic.id, index), partition).expected
                for topic in image.topics.by_id.values()
                for index, partition in topic.partitions.items()
                if partition.leader == NO_LEADER and is_compared(image, partition)
            )

        if self._node.metadata.active:
            await self._reported.until(complete, REPORTS_WAIT_MS)

    def longest_log(self, image: MetadataImage, topic_id: bytes, index: int) -> Choice:
        """Choose the leader for an unclean election that an operator requested."""
        partition = image.topics.by_id[topic_id].partitions[index]
        return self._compare(image, (topic_id, index), partition).force()

    def _compare(
        self, image: MetadataImage, key: TopicIdPartition, partition: Partition
    ) -> Comparison:
        brokers = image.cluster.brokers
        ends = {
            broker_id: report.end
            for broker_id, report in self._reports.get(key, {}).items()
            if report.end.leader_epoch == partition.leader_epoch
            and broker_id in brokers
            and report.broker_epoch == brokers[broker_id].epoch
        }
        # After a power cut, the ISR shrinks as the brokers restart one by one, although nothing is
        # written. So take the ISR from when this controller became active. If none of its members
        # has sent a heartbeat in the broker epoch that it had then, all of them still count as in
        # sync.
        first = self._first_isrs.get(key, ())
        witnesses = first if all(r in self._unheard for r in first) else ()
        return Comparison(image, partition, ends, witnesses)

    def _consider(self, keys: Iterable[TopicIdPartition]) -> None:
        self._due.update(dict.fromkeys(keys))
        if self._due and not self._electing:
            self._electing = True
            self._node.spawn(self._elect_all())

    async def _elect_all(self) -> None:
        clean = unclean = 0
        try:
            with suppress(KafkaError):  # if deposed, the next controller gets the reports
                while self._due:
                    choices = await self._node.metadata.submit(self._decide, urgent=True)
                    unclean += sum(each.unclean for each in choices)
                    clean += sum(not each.unclean for each in choices)
                    if self._due:
                        await self._node.clock.sleep(0)
        finally:
            self._electing = False
        if clean:
            log.info(
                "partitions that are led again, by the replica with the longest log: %d", clean
            )
        if unclean:
            log.warning("unclean elections, which took the longest log that is online: %d", unclean)
        self._warned &= bool(self.awaited)

    def _decide(self, image: MetadataImage) -> Decision[list[Choice]]:
        records: list[Message] = []
        choices: list[Choice] = []
        settings = self._settings
        for _ in range(min(len(self._due), PARTITIONS_PER_DECISION)):
            key, _ = self._due.popitem()
            self.awaited.pop(key, None)
            partition = _partition(image, key)
            if partition is None or partition.leader != NO_LEADER:
                self._reports.pop(key, None)
            elif key in self._reports and is_compared(image, partition):
                choice = self._choose(image, key, partition)
                if choice.leader == NO_LEADER:
                    continue
                min_isr = effective_min_isr(image, settings, image.topics.by_id[key[0]])
                change = begin_change(image, partition, min_isr=min_isr)
                change.chosen = choice
                if (record := change.build(*key)) is not None:
                    records.append(record)
                    choices.append(choice)
        return Decision(records, choices, atomic=False)

    def _choose(self, image: MetadataImage, key: TopicIdPartition, partition: Partition) -> Choice:
        node, topic = self._node, image.topics.by_id[key[0]]
        now_ms = node.clock.monotonic_ms()
        waited_ms = now_ms - max(report.at_ms for report in self._reports[key].values())
        unclean = may_elect_unclean(image, self._settings, topic)
        choice = self._compare(image, key, partition).choose(waited_ms, allow_unclean=unclean)
        if choice.leader != NO_LEADER:
            return choice
        self.awaited[key] = choice.awaited
        if choice.wait_ms is not None:
            self._wake_at(now_ms + choice.wait_ms)
        if waited_ms < WARN_AFTER_MS:
            self._wake_at(now_ms + WARN_AFTER_MS - waited_ms)
        elif not self._warned:
            self._warned = True
            awaited = ", ".join(map(str, choice.awaited))
            log.warning(
                "%s-%d has no leader: %s. `barnabas doctor -b HOST:PORT` lists all such "
                "partitions; `barnabas cluster elect-leaders --unclean` goes on with the longest "
                "log that is online.",
                topic.name,
                key[1],
                f"it waits for broker {awaited}, which may hold more"
                if awaited
                else "no replica has all committed records",
            )
        return choice

    def _wake_at(self, at_ms: int) -> None:
        def wake() -> None:
            self._timer = None
            self.reconsider()

        if self._timer is not None:
            if self._timer_ms <= at_ms:
                return
            self._timer.cancel()
        clock = self._node.clock
        self._timer, self._timer_ms = clock.call_later(at_ms - clock.monotonic_ms(), wake), at_ms


def _partition(image: MetadataImage, key: TopicIdPartition) -> Partition | None:
    topic = image.topics.by_id.get(key[0])
    return None if topic is None else topic.partitions.get(key[1])
