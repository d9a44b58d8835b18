"""Reports to the controller where this broker's logs of leaderless partitions end.

The reports travel in heartbeats. The controller compares those of a partition's replicas, and
elects the longest log (`leader_recovery.py` and `server/metadata/controller/log_comparison.py`).
"""

from collections.abc import Awaitable, Callable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final, Protocol

from barnabas.server.metadata.controller.log_comparison import LogEnd, is_compared
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicIdPartition

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.datapath.log.log import Log
    from barnabas.server.datapath.state.replica import Replica
    from barnabas.server.metadata.delta import MetadataDelta
    from barnabas.server.metadata.image import MetadataImage, Partition, Topic


#: The most reports in one heartbeat. They take 53 KB, and a tagged field may have 128 KiB.
PER_HEARTBEAT: Final = 1_000
TRUNCATION_WAIT_MS: Final = 20


class LocalReplica(Protocol):
    """The parts of a `HostedPartition` that a report needs."""

    log: Log
    replica: Replica
    gone: ErrorCode


OpenReplica = Callable[[str, int], Awaitable[LocalReplica | ErrorCode]]


class LogEndReports:
    """Makes a report for each leaderless replica, and keeps it until the controller has it.

    A report stays true, because a log does not change while its partition has no leader. `on_ready`
    is called when there is a report to send.
    """

    def __init__(
        self, node: NodeContext, open_replica: OpenReplica, on_ready: Callable[[], None]
    ) -> None:
        self._node = node
        self._open_replica = open_replica
        self._on_ready = on_ready
        self._incomplete: Callable[[tuple[str, int]], bool] | None = None
        self._due: dict[TopicIdPartition, None] = {}
        self._ready: dict[TopicIdPartition, LogEnd] = {}
        self._measuring = False

    def start(self, incomplete: Callable[[tuple[str, int]], bool]) -> None:
        """Start reporting, once the logs can be opened.

        `incomplete` tells whether a replica has lost committed records.
        """
        self._incomplete = incomplete
        self._node.metadata.subscribe(self._committed)
        self.repeat()

    def repeat(self) -> None:
        """Report all leaderless replicas again, as a new controller needs."""
        if self._incomplete is not None:
            for topic in self._node.image.topics.by_id.values():
                for index, partition in topic.partitions.items():
                    self._note(topic.id, index, partition)

    def unsent(self) -> list[LogEnd]:
        """The reports for the next heartbeat."""
        return list(islice(self._ready.values(), PER_HEARTBEAT))

    def sent(self, reports: Sequence[LogEnd]) -> None:
        """Record that the controller has received these reports."""
        for each in reports:
            if self._ready.get((each.topic_id, each.partition)) is each:
                del self._ready[each.topic_id, each.partition]
        if self._ready:
            self._on_ready()

    def _committed(self, old: MetadataImage, new: MetadataImage, delta: MetadataDelta) -> None:
        if delta.cluster is not None and any(
            (before := old.cluster.brokers.get(each.id)) is None or before.features != each.features
            for each in new.cluster.brokers.values()
        ):
            # A broker is new, or its features have changed. The controller compares logs only if
            # all replicas' brokers can report, so it may now need more reports.
            self.repeat()
        elif delta.topics is not None:
            for topic_id, change in delta.topics.changed.items():
                for index, partition in change.changed_partitions.items():
                    self._note(topic_id, index, partition)

    def _wanted(self, partition: Partition) -> bool:
        return (
            partition.leader == NO_LEADER
            and self._node.node_id in partition.replicas
            and is_compared(self._node.image, partition)
        )

    def _note(self, topic_id: bytes, index: int, partition: Partition) -> None:
        if self._wanted(partition):
            self._due[topic_id, index] = None
            if not self._measuring:
                self._measuring = True
                self._node.spawn(self._measure_all())

    async def _measure_all(self) -> None:
        try:
            while self._due:
                keys, self._due = self._due, {}
                async for topic_id, index in self._node.slices.each(keys):
                    topic = self._node.image.topics.by_id.get(topic_id)
                    if topic is not None and (report := await self._measure(topic, index)):
                        self._ready[topic_id, index] = report
                        self._on_ready()
        finally:
            self._measuring = False

    async def _measure(self, topic: Topic, index: int) -> LogEnd | None:
        node = self._node
        hosted = await self._open_replica(topic.name, index)
        while (
            not isinstance(hosted, ErrorCode) and not hosted.log.access.serves and not hosted.gone
        ):
            await node.clock.sleep(TRUNCATION_WAIT_MS)
        current = node.image.topics.by_id.get(topic.id)
        if current is None or not self._wanted(partition := current.partitions[index]):
            return None
        if isinstance(hosted, ErrorCode) or hosted.gone:
            return LogEnd(topic.id, index, partition.leader_epoch, -1, 0, 0, 0, False)
        own, end = hosted.log, hosted.log.end_offset
        epoch, start = max((e for e in own.epochs.entries() if e[1] < end), default=(-1, end))
        assert self._incomplete is not None
        complete = not self._incomplete((topic.name, index))
        committed = hosted.replica.high_watermark
        return LogEnd(
            topic.id, index, partition.leader_epoch, epoch, start, end, committed, complete
        )
