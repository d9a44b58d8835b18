"""Creates and deletes topics directly on a node in this process, without a client."""

from typing import TYPE_CHECKING

from barnabas.server.metadata.controller.topic_deletion import delete_topics
from barnabas.server.metadata.controller.topics import create_topics
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState

if TYPE_CHECKING:
    from barnabas.server.node import Node


async def create_topic(
    node: Node, name: str, partitions: int, configs: dict[str, str], replication_factor: int = 1
) -> None:
    """Create a topic. Raises `KafkaError`."""
    broker = node.broker
    topic = CreatableTopic(
        name,
        partitions,
        replication_factor,
        configs=[CreatableTopicConfig(key, value) for key, value in configs.items()],
    )
    request = CreateTopicsRequest([topic], validate_only=False)
    result = (
        await broker.submit(lambda image: create_topics(image, broker.settings, request))
    ).topics[0]
    if result.error_code:
        raise KafkaError(ErrorCode(result.error_code), result.error_message or "")


async def delete_topic(node: Node, name: str) -> None:
    """Delete a topic. Raises `KafkaError`."""
    broker = node.broker
    request = DeleteTopicsRequest([DeleteTopicState(name)])
    result = (
        await broker.submit(lambda image: delete_topics(image, broker.settings, request))
    ).responses[0]
    if result.error_code:
        raise KafkaError(ErrorCode(result.error_code), result.error_message or "")
