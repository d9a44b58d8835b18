"""CreateTopics (key 19), versions 2-7; broker and controller listeners.

From v4 on, a partition count or replication factor of -1 means the default. v5 is flexible, and
returns the topic's effective configs. v6 adds THROTTLING_QUOTA_EXCEEDED, and v7 returns the topic
id.

Errors for each topic: TOPIC_ALREADY_EXISTS, INVALID_TOPIC_EXCEPTION, INVALID_PARTITIONS,
INVALID_REPLICATION_FACTOR, INVALID_REPLICA_ASSIGNMENT, INVALID_CONFIG, INVALID_REQUEST,
TOPIC_AUTHORIZATION_FAILED, POLICY_VIOLATION, THROTTLING_QUOTA_EXCEEDED.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.topic_creation import create
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.create_topics_request import CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import (
    CreatableTopicResult,
    CreateTopicsResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

QUOTA_ERROR_FROM: Final = 6
#: Requests for up to this many topics bypass the response limiter, which lets only one large
#: response be built at a time (`requests/response_limiter.py`).
FEW_TOPICS: Final = 16


async def handle(
    broker: Broker, request: Request, message: CreateTopicsRequest
) -> CreateTopicsResponse | None:
    """Create the topics that the principal is authorised to create, and refuse the others."""
    if len(message.topics) > FEW_TOPICS and not await broker.response_limiter(request).begin(
        request, None
    ):
        return None
    refused: list[CreatableTopicResult] = []
    if not broker.allowed.cluster(request, Operation.CREATE):
        message.topics, others = await broker.slices.split(
            lambda topic: broker.allowed.topic(request, Operation.CREATE, topic.name),
            message.topics,
        )
        refused = [
            CreatableTopicResult(
                name,
                error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED,
                error_message="Authorization failed.",
            )
            for name in sorted({topic.name for topic in others})
        ]
    mutations = broker.mutations(request, strict_from=QUOTA_ERROR_FROM)
    response = await create(
        broker.context, broker.settings, message, mutations.take, forwarded=request.via_broker
    )
    async for result in broker.slices.each(response.topics):
        if not broker.allowed.quietly(
            request, Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, result.name
        ):
            result.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            result.configs = []
            result.num_partitions = -1
            result.replication_factor = -1
    response.topics += refused
    response.throttle_time_ms = mutations.throttle_ms
    return response
