"""DeleteTopics (key 20), versions 1-6; broker and controller listeners.

v4 is flexible, and v5 adds error messages. From v6 on, a topic can be given by name or by id.

Errors for each topic: UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, TOPIC_AUTHORIZATION_FAILED,
TOPIC_DELETION_DISABLED, INVALID_REQUEST, THROTTLING_QUOTA_EXCEEDED.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.decision import Charge, Decision
from barnabas.server.metadata.controller.topic_deletion import delete_topics
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.requests.chunking import decide_in_parts
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import (
    DeletableTopicResult,
    DeleteTopicsResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

QUOTA_ERROR_FROM: Final = 5
#: How many metadata records a deletion counts as when a request is split into chunks. A deletion is
#: expensive because it closes logs and renames directories.
DELETION_WEIGHT: Final = 4


async def handle(
    broker: Broker, request: Request, message: DeleteTopicsRequest
) -> DeleteTopicsResponse:
    """Delete the topics that the principal is authorised to delete, and refuse the others."""
    refused: list[DeletableTopicResult] = []
    if request.api_version >= 6:
        message.topics, _ = await broker.slices.split(
            lambda topic: _authorize(broker, request, topic, refused), message.topics
        )
    else:
        message.topic_names, denied = await broker.slices.split(
            lambda name: _may_delete(broker, request, name), message.topic_names
        )
        refused = [_refusal(name, uuids.ZERO) for name in denied]
    mutations = broker.mutations(request, strict_from=QUOTA_ERROR_FROM)
    response = await _delete(broker, message, mutations.take)
    response.responses += refused
    response.throttle_time_ms = mutations.throttle_ms
    return response


def _authorize(
    broker: Broker,
    request: Request,
    topic: DeleteTopicState,
    refused: list[DeletableTopicResult],
) -> bool:
    name = topic.name
    if name is None:
        known = broker.image.topics.by_id.get(topic.topic_id)
        if known is None:
            return True  # the response is UNKNOWN_TOPIC_ID, which reveals nothing
        name = known.name
    if _may_delete(broker, request, name):
        return True
    # A principal that may not describe the topic must not learn its name from its id.
    shown = name if broker.allowed.topic(request, Operation.DESCRIBE, name) else topic.name
    refused.append(_refusal(shown, topic.topic_id))
    return False


def _refusal(name: str | None, topic_id: bytes) -> DeletableTopicResult:
    return DeletableTopicResult(
        name, topic_id, ErrorCode.TOPIC_AUTHORIZATION_FAILED, "Authorization failed."
    )


async def _delete(
    broker: Broker, message: DeleteTopicsRequest, charge: Charge
) -> DeleteTopicsResponse:
    settings = broker.settings
    each, by_id = broker.slices.each, set[bytes]()
    wanted = message.topics + await broker.slices.map(DeleteTopicState, message.topic_names)
    async for topic in each(wanted):
        if topic.name is None:
            by_id.add(topic.topic_id)

    def decide(
        topics: Sequence[DeleteTopicState], image: MetadataImage
    ) -> Decision[DeleteTopicsResponse]:
        return delete_topics(image, settings, DeleteTopicsRequest(list(topics)), charge=charge)

    def count(topics: Sequence[DeleteTopicState], image: MetadataImage) -> int:
        return len(delete_topics(image, settings, DeleteTopicsRequest(list(topics))).records)

    def given(entry: DeleteTopicState) -> object:
        """The key of an entry's result: its name or its id.

        An entry with neither, or with both, gets a unique key and so a separate result.
        """
        if (entry.name is None) == (entry.topic_id == uuids.ZERO):
            return id(entry)
        return entry.name or entry.topic_id

    def named(entry: DeleteTopicState) -> object:
        """The key for finding duplicates. A topic listed by name and also by id gets one key."""
        topic = broker.image.topics.by_name.get(entry.name or "") if by_id else None
        return topic.id if topic is not None and topic.id in by_id else given(entry)

    responses = await decide_in_parts(
        broker.context,
        wanted,
        decide,
        name=named,
        given=given,
        weigh=lambda _: DELETION_WEIGHT,
        refuse=_refuse,
        count=count,
    )
    results = await broker.slices.join(each.responses for each in responses)
    return DeleteTopicsResponse(responses=results)


def _refuse(topics: Sequence[DeleteTopicState], error: KafkaError) -> DeleteTopicsResponse:
    return DeleteTopicsResponse(
        responses=[
            DeletableTopicResult(t.name, t.topic_id, error.code, error.message) for t in topics
        ]
    )


def _may_delete(broker: Broker, request: Request, name: str) -> bool:
    allowed = broker.allowed
    return allowed.cluster(request, Operation.DELETE) or allowed.topic(
        request, Operation.DELETE, name
    )
