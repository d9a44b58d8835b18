"""CreatePartitions (key 37), versions 0-3; broker and controller listeners.

v2 is flexible, and v3 adds THROTTLING_QUOTA_EXCEEDED.

Errors for each topic: UNKNOWN_TOPIC_OR_PARTITION, INVALID_PARTITIONS, INVALID_REPLICA_ASSIGNMENT,
INVALID_REQUEST, TOPIC_AUTHORIZATION_FAILED, THROTTLING_QUOTA_EXCEEDED.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from barnabas.placement.steps import Steps
from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.decision import Charge, Deciding
from barnabas.server.metadata.controller.partitions import create_partitions_in_steps
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.requests.chunking import decide_in_parts
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_partitions_request import (
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from barnabas.wire.messages.create_partitions_response import (
    CreatePartitionsResponse,
    CreatePartitionsTopicResult,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

QUOTA_ERROR_FROM: Final = 3


async def handle(
    broker: Broker, request: Request, message: CreatePartitionsRequest
) -> CreatePartitionsResponse:
    """Add partitions to the topics that the principal may alter."""
    message.topics, others = await broker.slices.split(
        lambda topic: broker.allowed.topic(request, Operation.ALTER, topic.name), message.topics
    )
    denied = {topic.name for topic in others}
    mutations = broker.mutations(request, strict_from=QUOTA_ERROR_FROM)
    response = await _create(broker, message, mutations.take)
    response.results += [
        CreatePartitionsTopicResult(
            name, ErrorCode.TOPIC_AUTHORIZATION_FAILED, "Authorization failed."
        )
        for name in sorted(denied)
    ]
    response.throttle_time_ms = mutations.throttle_ms
    return response


async def _create(
    broker: Broker, message: CreatePartitionsRequest, charge: Charge
) -> CreatePartitionsResponse:
    settings = broker.settings

    def decide(
        topics: Sequence[CreatePartitionsTopic], image: MetadataImage
    ) -> Deciding[CreatePartitionsResponse]:
        part = CreatePartitionsRequest(list(topics), message.timeout_ms, message.validate_only)
        return create_partitions_in_steps(image, settings, part, charge=charge)

    def count(topics: Sequence[CreatePartitionsTopic], image: MetadataImage) -> Steps[int]:
        part = CreatePartitionsRequest(list(topics))
        return len((yield from create_partitions_in_steps(image, settings, part)).records)

    def weigh(requested: CreatePartitionsTopic) -> int:
        topic = broker.image.topics.by_name.get(requested.name)
        return 1 if topic is None else max(1, requested.count - len(topic.partitions))

    responses = await decide_in_parts(
        broker.context,
        message.topics,
        decide,
        name=lambda topic: topic.name,
        weigh=weigh,
        refuse=_refuse,
        count=count,
    )
    results = await broker.slices.join(each.results for each in responses)
    return CreatePartitionsResponse(results=results)


def _refuse(topics: Sequence[CreatePartitionsTopic], error: KafkaError) -> CreatePartitionsResponse:
    return CreatePartitionsResponse(
        results=[CreatePartitionsTopicResult(t.name, error.code, error.message) for t in topics]
    )
