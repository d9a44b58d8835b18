"""Topic creation, for CreateTopics requests and automatic creation."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from barnabas.placement.steps import Steps
from barnabas.server.metadata.controller.decision import Charge, Deciding, check_new_partitions
from barnabas.server.metadata.controller.topics import create_topics_in_steps, partitions_asked
from barnabas.server.metadata.image import MetadataImage
from barnabas.server.requests.chunking import decide_in_parts, refuse_in_parts
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import CreatableTopicResult, CreateTopicsResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.metadata.controller.decision import ControllerSettings


async def create(
    node: NodeContext,
    settings: ControllerSettings,
    message: CreateTopicsRequest,
    charge: Charge,
    *,
    forwarded: bool = True,
) -> CreateTopicsResponse:
    """Create the topics of a request on the active controller, in chunks if it is large."""

    def decide(
        topics: Sequence[CreatableTopic], image: MetadataImage
    ) -> Deciding[CreateTopicsResponse]:
        part = CreateTopicsRequest(list(topics), message.timeout_ms, message.validate_only)
        return create_topics_in_steps(image, settings, part, forwarded=forwarded, charge=charge)

    def count(topics: Sequence[CreatableTopic], image: MetadataImage) -> Steps[int]:
        part = CreateTopicsRequest(list(topics))
        return len((yield from create_topics_in_steps(image, settings, part)).records)

    asked = await node.slices.map(lambda topic: partitions_asked(topic, settings), message.topics)
    try:
        check_new_partitions(sum(asked))
    except KafkaError as error:
        answers = await refuse_in_parts(node, message.topics, _refuse, error)
    else:
        answers = await decide_in_parts(
            node,
            message.topics,
            decide,
            name=lambda topic: topic.name,
            weigh=lambda topic: 1 + len(topic.configs) + partitions_asked(topic, settings),
            refuse=_refuse,
            count=count,
        )
    topics = await node.slices.join(each.topics for each in answers)
    return CreateTopicsResponse(topics=topics)


def _refuse(topics: Sequence[CreatableTopic], error: KafkaError) -> CreateTopicsResponse:
    return CreateTopicsResponse(
        topics=[
            CreatableTopicResult(t.name, error_code=error.code, error_message=error.message)
            for t in topics
        ]
    )
