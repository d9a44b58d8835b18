"""Describes topics by name with DescribeTopicPartitions, which returns pages (KIP-966)."""

from collections.abc import Iterable
from dataclasses import dataclass

from barnabas.client.admin.base import allowed, failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import Failure
from barnabas.client.errors import ClientError
from barnabas.security.operations import Operation
from barnabas.wire.messages.describe_topic_partitions_request import (
    Cursor,
    DescribeTopicPartitionsRequest,
    TopicRequest,
)
from barnabas.wire.messages.describe_topic_partitions_response import (
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)


@dataclass(frozen=True, slots=True)
class PartitionDescription:
    """One partition of a topic. Brokers are given by id, and `leader` is -1 if there is none.

    `elr` are the eligible leader replicas: they are out of sync, but can become leader without
    loss. `last_known_elr` are the replicas that were last eligible. Both are None if the broker did
    not report them.
    """

    partition: int
    leader: int
    leader_epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    offline: tuple[int, ...]
    elr: tuple[int, ...] | None = None
    last_known_elr: tuple[int, ...] | None = None


@dataclass(frozen=True, slots=True)
class TopicDescription:
    """A topic and its partitions, ordered by number.

    `operations` are the caller's authorized operations, if they were requested.
    """

    name: str
    id: bytes
    internal: bool
    partitions: tuple[PartitionDescription, ...]
    operations: frozenset[Operation] | None = None


async def pages(
    attempt: Attempt, names: Iterable[str], limit: int
) -> dict[str | bytes, TopicDescription | Failure]:
    """Describe topics by fetching all pages, of at most `limit` partitions each.

    Raises `ClientError` or `KafkaError`.
    """
    request = DescribeTopicPartitionsRequest(
        [TopicRequest(name) for name in sorted(names)], response_partition_limit=limit
    )
    heads: dict[str, DescribeTopicPartitionsResponseTopic] = {}
    partitions: dict[str, list[PartitionDescription]] = {}
    found: dict[str | bytes, TopicDescription | Failure] = {}
    last = ("", -1)
    while True:
        answer = await attempt.ask(request, DescribeTopicPartitionsResponse)
        for topic in answer.topics:
            name = topic.name or ""
            error = failure(topic.error_code)
            if error is not None:
                found[name] = error
                continue
            heads[name] = topic
            partitions.setdefault(name, []).extend(_partition(each) for each in topic.partitions)
        cursor = answer.next_cursor
        if cursor is None:
            break
        at = (cursor.topic_name, cursor.partition_index)
        if at <= last:
            raise ClientError(f"paging makes no progress: the cursor is at {at[0]}-{at[1]} again")
        last = at
        request.cursor = Cursor(*at)
    for name, head in heads.items():
        found[name] = TopicDescription(
            name,
            head.topic_id,
            head.is_internal,
            tuple(sorted(partitions[name], key=lambda each: each.partition)),
            allowed(head.topic_authorized_operations),
        )
    return found


def _partition(part: DescribeTopicPartitionsResponsePartition) -> PartitionDescription:
    return PartitionDescription(
        part.partition_index,
        part.leader_id,
        part.leader_epoch,
        tuple(part.replica_nodes),
        tuple(part.isr_nodes),
        tuple(part.offline_replicas),
        _nodes(part.eligible_leader_replicas),
        _nodes(part.last_known_elr),
    )


def _nodes(ids: list[int] | None) -> tuple[int, ...] | None:
    return None if ids is None else tuple(ids)
