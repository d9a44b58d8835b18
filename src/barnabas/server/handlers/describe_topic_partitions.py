"""DescribeTopicPartitions (key 75), version 0; broker listeners (KIP-966).

Responses are paged with a cursor. Partitions never have an error: a partition whose leader cannot
be reached has leader -1.

Errors for each topic: UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION,
TOPIC_AUTHORIZATION_FAILED, INVALID_REQUEST (the cursor names a topic that was not requested, or a
negative partition).
"""

from functools import partial
from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.topics import (
    LISTED_AS_INTERNAL,
    leader_or_error,
    offline_replicas,
    unknown_topic,
)
from barnabas.server.metadata.image.topics import Topic
from barnabas.server.requests.response_limiter import AT_ONCE
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_topic_partitions_request import (
    DescribeTopicPartitionsRequest,
)
from barnabas.wire.messages.describe_topic_partitions_response import (
    Cursor,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DescribeTopicPartitionsRequest
) -> DescribeTopicPartitionsResponse | None:
    """Return one page of topics, sorted by name, from the cursor up to the partition limit."""
    cursor, slices = message.cursor, broker.slices
    start = cursor.topic_name if cursor is not None else ""
    everything = not message.topics
    names = await slices.distinct([t.name for t in message.topics]) or broker.image.topics.by_name
    later, _ = await slices.split(start.__le__, names)
    wanted = await slices.sorted(later)
    if "" in wanted[:1]:
        return await _refuse(broker, message, ErrorCode.UNKNOWN_SERVER_ERROR)
    if cursor is not None and (
        cursor.partition_index < 0 or (not everything and start not in wanted)
    ):
        return await _refuse(broker, message, ErrorCode.INVALID_REQUEST)
    shown, denied = await slices.split(
        lambda name: (
            broker.allowed.visible(request, name)
            if everything
            else broker.allowed.topic(request, Operation.DESCRIBE, name)
        ),
        wanted,
    )
    limit = broker.config.get_int("max.request.partition.size.limit")
    limit = max(1, min(limit, message.response_partition_limit))
    known = [broker.image.topics.by_name.get(name) for name in shown[:limit]]
    partitions = sum(len(topic.partitions) for topic in known if topic is not None)
    if min(limit, partitions) > AT_ONCE and not await broker.response_limiter(request).begin(
        request, None
    ):
        return None
    response = await _page(
        broker,
        request,
        shown,
        (start, cursor.partition_index) if cursor is not None else ("", 0),
        limit,
        skip_unknown=everything,
    )
    async for topic in slices.each(response.topics):
        if topic.name is not None:
            topic.topic_authorized_operations = broker.allowed.operations(
                request, ResourceType.TOPIC, topic.name
            )
    if not everything:
        response.topics += [
            DescribeTopicPartitionsResponseTopic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, name)
            for name in denied
        ]
    return response


async def _refuse(
    broker: Broker, message: DescribeTopicPartitionsRequest, error: ErrorCode
) -> DescribeTopicPartitionsResponse:
    """Fail the whole request by giving every topic the same error."""
    return DescribeTopicPartitionsResponse(
        topics=await broker.slices.map(
            lambda topic: DescribeTopicPartitionsResponseTopic(error, topic.name), message.topics
        )
    )


async def _page(
    broker: Broker,
    request: Request,
    names: list[str],
    start: tuple[str, int],
    limit: int,
    *,
    skip_unknown: bool,
) -> DescribeTopicPartitionsResponse:
    response = DescribeTopicPartitionsResponse(next_cursor=None)
    async for name in broker.slices.each(names):
        if limit <= 0:
            response.next_cursor = Cursor(name, 0)
            break
        topic = broker.image.topics.by_name.get(name)
        if topic is None:
            if not skip_unknown:
                response.topics.append(
                    DescribeTopicPartitionsResponseTopic(
                        unknown_topic(name), name, is_internal=name in LISTED_AS_INTERNAL
                    )
                )
            continue
        first = start[1] if name == start[0] else 0
        numbers = sorted(n for n in topic.partitions if n >= first)
        shown = await broker.slices.map(
            partial(_partition, broker, request, topic), numbers[:limit]
        )
        response.topics.append(
            DescribeTopicPartitionsResponseTopic(
                ErrorCode.NONE, name, topic.id, name in LISTED_AS_INTERNAL, shown
            )
        )
        if len(numbers) > limit:
            response.next_cursor = Cursor(name, numbers[limit])
            break
        limit -= len(shown)
    return response


def _partition(
    broker: Broker, request: Request, topic: Topic, number: int
) -> DescribeTopicPartitionsResponsePartition:
    partition = topic.partitions[number]
    _, leader = leader_or_error(
        broker.image.cluster,
        partition,
        request.connection.listener_name,
        ErrorCode.LISTENER_NOT_FOUND,
    )
    return DescribeTopicPartitionsResponsePartition(
        ErrorCode.NONE,
        number,
        leader,
        partition.leader_epoch,
        list(partition.replicas),
        list(partition.isr),
        list(partition.elr),
        list(partition.last_known_elr),
        offline_replicas(broker.image.cluster, partition),
    )
