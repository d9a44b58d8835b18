"""Administration of stored data: deleting records, log directories, and producer state."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from barnabas.client.admin.base import Area, check, failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import LEADER, Failure
from barnabas.client.admin.routes import Routed, broker, brokers, by_topic, leaders
from barnabas.client.cluster import Cluster
from barnabas.client.errors import error_code
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import alter_replica_log_dirs_request as moving
from barnabas.wire.messages import delete_records_request as deletion
from barnabas.wire.messages import describe_producers_request as producers
from barnabas.wire.messages.alter_replica_log_dirs_response import AlterReplicaLogDirsResponse
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.describe_log_dirs_request import (
    DescribableLogDirTopic,
    DescribeLogDirsRequest,
)
from barnabas.wire.messages.describe_log_dirs_response import (
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
)
from barnabas.wire.messages.describe_producers_response import (
    DescribeProducersResponse,
    ProducerState,
)
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.private_tags import REASON, REMOTE_SIZE, find_tag

HIGH_WATERMARK: Final = -1
"""An offset for `delete_records` that deletes all records up to the high watermark."""


@dataclass(frozen=True, slots=True)
class StoredReplica:
    """A replica in a log directory, with its `size` in bytes and its `lag` in offsets.

    `future` marks a copy that is being moved into this directory. When the copy has caught up, it
    replaces the original replica. `remote_size` is the partition's bytes in tiered storage, which
    only a Barnabas leader reports.
    """

    topic: str
    partition: int
    size: int
    lag: int
    future: bool
    remote_size: int = 0


@dataclass(frozen=True, slots=True)
class LogDirDescription:
    """A log directory of a broker.

    `total` and `usable` are the bytes of its volume, or -1 if unknown. A directory with an `error` is
    offline. A cordoned directory gets no new replicas.
    """

    broker: int
    path: str
    error: ErrorCode
    total: int
    usable: int
    cordoned: bool
    replicas: tuple[StoredReplica, ...]


class Replica(NamedTuple):
    """A partition's replica on a broker."""

    topic: str
    partition: int
    broker: int


@dataclass(frozen=True, slots=True)
class ReplicaLogDir:
    """The directory and lag of a replica, and of the future replica that will replace it.

    The directory is None and the lag is -1 if there is no such replica.
    """

    current: str | None = None
    current_lag: int = -1
    future: str | None = None
    future_lag: int = -1


@dataclass(frozen=True, slots=True, order=True)
class ActiveProducer:
    """A producer's state in a partition. Absent values are -1. `last_timestamp` is in ms."""

    topic: str
    partition: int
    id: int
    epoch: int
    last_sequence: int
    last_timestamp: int
    coordinator_epoch: int
    transaction_start: int


class Storage(Area):
    """Calls about stored records, log directories and producer state."""

    async def delete_records(
        self, offsets: Mapping[TopicPartition, int], *, timeout_ms: int | None = None
    ) -> dict[TopicPartition, int]:
        """Delete the records below an offset, and return each partition's new start offset.

        Args:
            offsets: The first offset to keep, or `HIGH_WATERMARK`, by (topic, partition).
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some partitions failed. Its `failures` are keyed by (topic, partition).

        Example:
            starts = await admin.delete_records({("orders", 0): 1})
        """

        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, int | Failure]:
            request = deletion.DeleteRecordsRequest(
                [
                    deletion.DeleteRecordsTopic(
                        topic, [deletion.DeleteRecordsPartition(n, offsets[topic, n]) for n in some]
                    )
                    for topic, some in by_topic(left).items()
                ],
                attempt.timeout_ms,
            )
            answer = await attempt.ask(request, DeleteRecordsResponse)
            return {
                (topic.name, part.partition_index): failure(
                    part.error_code,
                    (find_tag(part.unknown_tags, REASON) or b"").decode(errors="replace"),
                )
                or part.low_watermark
                for topic in answer.topics
                for part in topic.partitions
            }

        return await self._calls().each(
            offsets, ask, route=leaders, retried=LEADER, timeout_ms=timeout_ms
        )

    async def alter_replica_log_dirs(
        self, paths: Mapping[Replica, str], *, timeout_ms: int | None = None
    ) -> None:
        """Start moving replicas between log directories.

        `describe_replica_log_dirs` shows the progress.

        Args:
            paths: The target directory, one of the broker's `log.dirs`, by replica.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some moves could not be started. Its `failures` are keyed by `Replica`.

        Example:
            target = (await admin.describe_log_dirs([1]))[1][-1].path
            await admin.alter_replica_log_dirs({Replica("orders", 0, broker=1): target})
        """

        async def ask(attempt: Attempt, left: list[Replica]) -> dict[Replica, Failure | None]:
            directories = [
                moving.AlterReplicaLogDir(
                    path,
                    [
                        moving.AlterReplicaLogDirTopic(topic, some)
                        for topic, some in by_topic(
                            (each.topic, each.partition) for each in left if paths[each] == path
                        ).items()
                    ],
                )
                for path in dict.fromkeys(paths[each] for each in left)
            ]
            request = moving.AlterReplicaLogDirsRequest(directories)
            answer = await attempt.ask(request, AlterReplicaLogDirsResponse)
            return {
                Replica(topic.topic_name, part.partition_index, left[0].broker): failure(
                    part.error_code
                )
                for topic in answer.results
                for part in topic.partitions
            }

        async def brokers_of(
            cluster: Cluster, left: list[Replica], _again: bool
        ) -> Routed[Replica]:
            if any(each.broker not in cluster.metadata.nodes for each in left):
                await cluster.refresh()
            routed: Routed[Replica] = Routed()
            for each in left:
                routed.add(each.broker, each)
            return routed

        await self._calls().each(paths, ask, route=brokers_of, timeout_ms=timeout_ms)

    async def describe_log_dirs(
        self,
        broker_ids: Iterable[int] | None = None,
        *,
        topics: Mapping[str, Iterable[int]] | None = None,
        timeout_ms: int | None = None,
    ) -> dict[int, tuple[LogDirDescription, ...]]:
        """Return each broker's log directories, with their replicas.

        Args:
            broker_ids: The brokers. None means all.
            topics: Report only these partitions, by topic name.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some brokers failed. Its `failures` are keyed by broker id.

        Example:
            directories = await admin.describe_log_dirs(topics={"orders": [0, 1]})
        """
        asked = None
        if topics is not None:
            asked = [DescribableLogDirTopic(name, list(some)) for name, some in topics.items()]

        async def ask(
            attempt: Attempt, left: list[int]
        ) -> dict[int, tuple[LogDirDescription, ...] | Failure]:
            answer = await attempt.ask(DescribeLogDirsRequest(asked), DescribeLogDirsResponse)
            check(answer.error_code)
            return {node: tuple(_log_dir(node, each) for each in answer.results) for node in left}

        if broker_ids is None:
            return await self._calls().everywhere(ask, timeout_ms=timeout_ms)
        return await self._calls().each(broker_ids, ask, route=brokers, timeout_ms=timeout_ms)

    async def describe_replica_log_dirs(
        self, replicas: Iterable[Replica], *, timeout_ms: int | None = None
    ) -> dict[Replica, ReplicaLogDir]:
        """Return the current and future log directory of each replica.

        Args:
            replicas: The replicas.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some brokers failed. Its `failures` are keyed by broker id.

        Example:
            directories = await admin.describe_replica_log_dirs([Replica("orders", 0, broker=1)])
        """
        wanted = list(replicas)
        topics: dict[str, set[int]] = {}
        for replica in wanted:
            topics.setdefault(replica.topic, set()).add(replica.partition)
        directories = await self.describe_log_dirs(
            sorted({replica.broker for replica in wanted}), topics=topics, timeout_ms=timeout_ms
        )
        return {replica: _place(replica, directories[replica.broker]) for replica in wanted}

    async def describe_producers(
        self,
        partitions: Iterable[TopicPartition],
        *,
        broker_id: int | None = None,
        timeout_ms: int | None = None,
    ) -> dict[TopicPartition, tuple[ActiveProducer, ...]]:
        """Return the idempotent and transactional producers that each partition tracks.

        Args:
            partitions: (topic, partition) pairs.
            broker_id: The broker to query, instead of each partition's leader.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some partitions failed. Its `failures` are keyed by (topic, partition).

        Example:
            producers = await admin.describe_producers([("orders", 0)])
        """

        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, tuple[ActiveProducer, ...] | Failure]:
            request = producers.DescribeProducersRequest(
                [producers.TopicRequest(name, some) for name, some in by_topic(left).items()]
            )
            answer = await attempt.ask(request, DescribeProducersResponse)
            found: dict[TopicPartition, tuple[ActiveProducer, ...] | Failure] = {}
            for topic in answer.topics:
                for part in topic.partitions:
                    name = (topic.name, part.partition_index)
                    active = sorted(_producer(name, each) for each in part.active_producers)
                    error = failure(part.error_code, part.error_message)
                    found[name] = tuple(active) if error is None else error
            return found

        route = leaders if broker_id is None else broker(broker_id)
        return await self._calls().each(
            partitions, ask, route=route, retried=LEADER, timeout_ms=timeout_ms
        )


def _producer(name: TopicPartition, state: ProducerState) -> ActiveProducer:
    return ActiveProducer(
        *name,
        state.producer_id,
        state.producer_epoch,
        state.last_sequence,
        state.last_timestamp,
        state.coordinator_epoch,
        state.current_txn_start_offset,
    )


def _log_dir(node: int, result: DescribeLogDirsResult) -> LogDirDescription:
    return LogDirDescription(
        node,
        result.log_dir,
        error_code(result.error_code),
        result.total_bytes,
        result.usable_bytes,
        result.is_cordoned,
        tuple(
            StoredReplica(
                topic.name,
                p.partition_index,
                p.partition_size,
                p.offset_lag,
                p.is_future_key,
                int.from_bytes(find_tag(p.unknown_tags, REMOTE_SIZE) or b""),
            )
            for topic in result.topics
            for p in topic.partitions
        ),
    )


def _place(replica: Replica, directories: Iterable[LogDirDescription]) -> ReplicaLogDir:
    found = ReplicaLogDir()
    for directory in directories:
        for each in directory.replicas:
            if (each.topic, each.partition) != (replica.topic, replica.partition):
                continue
            if each.future:
                found = ReplicaLogDir(found.current, found.current_lag, directory.path, each.lag)
            else:
                found = ReplicaLogDir(directory.path, each.lag, found.future, found.future_lag)
    return found
