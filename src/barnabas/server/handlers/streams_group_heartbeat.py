"""StreamsGroupHeartbeat (key 88), versions 0-1; broker listeners. Streams groups (KIP-1071).

The topology's missing internal topics are created if the client is authorised to create them. v1
adds a 64-bit recovery lag and the status MISSING_CLIENT_TAGS.

Errors: UNSUPPORTED_VERSION (streams.version 0), GROUP_AUTHORIZATION_FAILED,
TOPIC_AUTHORIZATION_FAILED, INVALID_REQUEST, STREAMS_INVALID_TOPOLOGY, GROUP_ID_NOT_FOUND,
UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH, UNRELEASED_INSTANCE_ID, FENCED_INSTANCE_ID,
GROUP_MAX_SIZE_REACHED, and coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.server.coordinators.groups.streams.check import check_request, check_size
from barnabas.server.coordinators.groups.streams.heartbeat import Heartbeat, decide, refuse
from barnabas.server.coordinators.groups.streams.topology import Layout, StatusCode, summary
from barnabas.server.coordinators.response_handles import RequestHandle
from barnabas.server.handlers.common.groups import context_of
from barnabas.server.handlers.common.streams_groups import streams_groups_enabled, topics_of
from barnabas.server.metadata.controller.topic_names import check_topic_name
from barnabas.server.metadata.image.configs import GROUP
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreatableTopicConfig
from barnabas.wire.messages.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest
from barnabas.wire.messages.streams_group_heartbeat_response import StreamsGroupHeartbeatResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.datapath.network.request import Request

RACK_TAGS: Final = "streams.rack.aware.assignment.tags"


def handle(
    broker: Broker, request: Request, message: StreamsGroupHeartbeatRequest
) -> StreamsGroupHeartbeatResponse | None:
    """Join a group, keep a membership alive, or leave."""
    if not streams_groups_enabled(broker):
        return refuse(ErrorCode.UNSUPPORTED_VERSION)
    if not broker.allowed.group(request, Operation.READ, message.group_id):
        return refuse(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    try:
        check_size(message)
        names = topics_of(message.topology.subtopologies) if message.topology else []
        _check_names(names)
        if not all(broker.allowed.topic(request, Operation.DESCRIBE, name) for name in names):
            return refuse(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        check_request(message)
    except KafkaError as error:
        return refuse(error.code, error.message)
    tags = _rack_tags(broker, message.group_id)
    heartbeat = Heartbeat(message, context_of(broker, request), tags)
    layout: Layout | None = None

    def run(shard: GroupShard, now: Now) -> Effects:
        nonlocal layout
        effects, layout = decide(shard.state, heartbeat, ticket, now)
        return effects

    def finish(response: StreamsGroupHeartbeatResponse) -> StreamsGroupHeartbeatResponse:
        for status in response.status or ():
            if layout and status.status_code == StatusCode.MISSING_INTERNAL_TOPICS:
                status.status_detail += _create_missing(broker, request, layout)
        return response

    ticket = RequestHandle(request, refuse, finish)
    broker.coordinators.groups.run(message.group_id, ticket, run)
    return None


def _check_names(names: list[str]) -> None:
    for name in names:
        if name in INTERNAL_TOPICS:
            text = f"A topology must not use the cluster's internal topic {name}."
            raise KafkaError(ErrorCode.STREAMS_INVALID_TOPOLOGY, text)
        try:
            check_topic_name(name)
        except KafkaError as error:
            raise KafkaError(ErrorCode.STREAMS_INVALID_TOPOLOGY, error.message) from None


def _rack_tags(broker: Broker, group_id: str) -> list[str]:
    own = broker.image.configs.of(GROUP, group_id).get(RACK_TAGS)
    if own is None:
        return list(broker.context.config.get_list("group.streams.rack.aware.assignment.tags"))
    return [tag.strip() for tag in own.split(",") if tag.strip()]


def _create_missing(broker: Broker, request: Request, layout: Layout) -> str:
    """Start to create the topology's missing internal topics.

    Returns text to append to the status detail. It says why the topics cannot be created, and is
    empty if no obstacle is known.
    """
    if not broker.allowed.cluster(request, Operation.CREATE):
        names = (topic.name for topic in layout.missing)
        denied = [
            name for name in names if not broker.allowed.topic(request, Operation.CREATE, name)
        ]
        if denied:
            return f"; the client is not authorized to create {summary(denied)}."
    topics = [
        CreatableTopic(
            topic.name,
            layout.partitions[topic.name],
            topic.replication_factor or -1,
            configs=[CreatableTopicConfig(each.key, each.value) for each in topic.topic_configs],
        )
        for topic in layout.missing
    ]
    broker.auto_creation.start(topics, request)
    failures = ((topic.name, broker.auto_creation.failure(topic.name)) for topic in topics)
    return next((f"; creating {name} failed: {why}" for name, why in failures if why), "")
