"""DescribeProducers (key 61), version 0; broker listeners (KIP-664).

Errors for each partition: INVALID_TOPIC_EXCEPTION, TOPIC_AUTHORIZATION_FAILED,
UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.controller.topics import made_when_used
from barnabas.server.metadata.controller.topic_names import check_topic_name
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.describe_producers_request import DescribeProducersRequest
from barnabas.wire.messages.describe_producers_response import (
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.datapath.state.producer_entry import ProducerEntry


async def handle(
    broker: Broker, request: Request, message: DescribeProducersRequest
) -> DescribeProducersResponse:
    """List each partition's active producers and their open transactions.

    A partition that is named twice is described once.
    """
    topics = []
    wanted: dict[str, list[int]] = {}
    slices = broker.slices
    async for topic in slices.each(message.topics):
        wanted.setdefault(topic.name, []).extend(topic.partition_indexes)
    async for name, asked in slices.each(wanted.items()):
        refused = _refusal(broker, request, name)
        partitions = [
            PartitionResponse(index, refused.code, refused.message)
            if refused is not None
            else await _partition(broker, name, index)
            async for index in slices.each(await slices.distinct(asked))
        ]
        topics.append(TopicResponse(name, partitions))
    return DescribeProducersResponse(topics=topics)


def _refusal(broker: Broker, request: Request, name: str) -> KafkaError | None:
    try:
        check_topic_name(name)
    except KafkaError as bad_name:
        return bad_name.with_traceback(None)  # it would form a cycle with the caller's frame
    if not broker.allowed.topic(request, Operation.READ, name):
        return KafkaError(
            ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"Reading topic {name} is not allowed."
        )
    if name not in broker.image.topics.by_name:
        return KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"There is no topic {name}.")
    return None


async def _partition(broker: Broker, name: str, index: int) -> PartitionResponse:
    unused = made_when_used(name) and not broker.has_files(name, index)
    if unused and broker.partitions.get(name, index) is None:
        return PartitionResponse(index)
    hosted = await broker.partitions.open(name, index)
    if isinstance(hosted, ErrorCode):
        return PartitionResponse(index, hosted)
    error = hosted.error(leader=False)
    if error:
        return PartitionResponse(index, error)
    producers = hosted.log.producers.producers
    states = [
        _state(producers[producer])
        async for producer in broker.slices.each(sorted(producers))
        if producer in producers  # it may have expired between time slices
    ]
    return PartitionResponse(index, active_producers=states)


def _state(entry: ProducerEntry) -> ProducerState:
    return ProducerState(
        entry.producer_id,
        entry.epoch,
        entry.last_sequence,
        entry.last_timestamp,
        entry.coordinator_epoch,
        entry.txn_first_offset,
    )
