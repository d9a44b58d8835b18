"""The coordinators' internal topics, which are created on first use."""

from typing import TYPE_CHECKING, Final

from barnabas.client.errors import error_code
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.own import INTERNAL_TOPICS_WAIT_MS
from barnabas.telemetry import get_logger
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse

if TYPE_CHECKING:
    from barnabas.server.context import NodeContext
    from barnabas.server.controller.channel import ControllerChannel

log = get_logger("barnabas.server")

#: How long to wait for a new topic to appear in this broker's metadata.
VISIBLE_MS: Final = 5_000
CONSUMER_OFFSETS: Final = "__consumer_offsets"
TRANSACTION_STATE: Final = "__transaction_state"
SHARE_STATE: Final = "__share_group_state"

#: For each internal topic, the configs that set its partition count and its replication factor.
SHAPES: Final = {
    CONSUMER_OFFSETS: ("offsets.topic.num.partitions", "offsets.topic.replication.factor"),
    TRANSACTION_STATE: (
        "transaction.state.log.num.partitions",
        "transaction.state.log.replication.factor",
    ),
    SHARE_STATE: (
        "share.coordinator.state.topic.num.partitions",
        "share.coordinator.state.topic.replication.factor",
    ),
}
_SEGMENT_BYTES: Final = {
    CONSUMER_OFFSETS: "offsets.topic.segment.bytes",
    TRANSACTION_STATE: "transaction.state.log.segment.bytes",
    SHARE_STATE: "share.coordinator.state.topic.segment.bytes",
}
#: The least `segment.bytes` of any topic. As in Kafka, the configs above accept less.
LEAST_SEGMENT_BYTES: Final = 1 << 20


def partitions_wanted(node: NodeContext, topic: str) -> int:
    """The number of partitions with which an internal topic is created."""
    return node.config.get_int(SHAPES[topic][0])


def replication_factor(node: NodeContext, topic: str) -> int:
    """The replication factor with which an internal topic is created.

    In a cluster this is the configured number, so creation fails until that many nodes exist.
    Otherwise the first broker to start would create the topic with too few replicas. A node that is
    the whole cluster uses one replica, so that groups and transactions work with Kafka's defaults.

    If the config is not set explicitly, `barnabas.internal.topics.wait.ms` limits the wait. After
    that time, the number of registered nodes is enough.
    """
    config, name = node.config, SHAPES[topic][1]
    running_ms = node.clock.monotonic_ms() - node.started_ms
    if 0 <= config.get_int(INTERNAL_TOPICS_WAIT_MS) <= running_ms and not config.is_set(name):
        return max(1, min(config.get_int(name), _node_count(node)))
    return 1 if node.is_whole_cluster else node.config.get_int(name)


def _node_count(node: NodeContext) -> int:
    cluster = node.image.cluster
    return cluster.nodes.count(cluster.brokers)


async def ensure_topic(node: NodeContext, channel: ControllerChannel, topic: str) -> None:
    """Have the controller create an internal topic, unless it exists. Raises `KafkaError`."""
    if topic in node.image.topics.by_name:
        return
    factor, unit = replication_factor(node, topic), node.image.cluster.nodes.unit
    if factor < node.config.get_int(SHAPES[topic][1]) and not node.is_whole_cluster:
        log.warning("%s gets only %d replicas: the cluster has no more %ss", topic, factor, unit)
    if node.config.get_int(setting := _SEGMENT_BYTES[topic]) < LEAST_SEGMENT_BYTES:
        text = "%s is below the least segment size, so %s gets segments of %d bytes"
        log.warning(text, setting, topic, LEAST_SEGMENT_BYTES)
    creatable = CreatableTopic(
        topic,
        partitions_wanted(node, topic),
        factor,
        configs=[
            CreatableTopicConfig(name, value) for name, value in own_configs(node.config, topic)
        ],
    )
    request = CreateTopicsRequest([creatable], validate_only=False)
    for made in (await channel.send(request, CreateTopicsResponse)).topics:
        if made.error_code == ErrorCode.INVALID_REPLICATION_FACTOR:
            raise KafkaError(
                ErrorCode.INVALID_REPLICATION_FACTOR,
                f"{SHAPES[topic][1]}={factor} needs {factor} {unit}s and the cluster has "
                f"{_node_count(node)}: start more, or lower the setting.",
            )
        if made.error_code not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
            raise KafkaError(error_code(made.error_code), made.error_message or "")
    await node.published.until(lambda: topic in node.image.topics.by_name, VISIBLE_MS)


def own_configs(config: BrokerConfig, topic: str) -> list[tuple[str, str]]:
    """The topic configs that Kafka gives an internal topic."""
    segment_bytes = str(max(LEAST_SEGMENT_BYTES, config.get_int(_SEGMENT_BYTES[topic])))
    if topic == CONSUMER_OFFSETS:
        return [
            ("cleanup.policy", "compact"),
            ("compression.type", "producer"),
            ("segment.bytes", segment_bytes),
        ]
    if topic == SHARE_STATE:
        return [
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            ("min.insync.replicas", str(config.get_int("share.coordinator.state.topic.min.isr"))),
            ("retention.ms", "-1"),
            # Kafka does not set this, so in Kafka a cluster-wide log.retention.bytes deletes share
            # group state that is still in use.
            ("retention.bytes", "-1"),
            ("segment.bytes", segment_bytes),
        ]
    return [
        ("cleanup.policy", "compact"),
        ("compression.type", "uncompressed"),
        ("min.insync.replicas", str(config.get_int("transaction.state.log.min.isr"))),
        ("segment.bytes", segment_bytes),
        ("unclean.leader.election.enable", "false"),
    ]
