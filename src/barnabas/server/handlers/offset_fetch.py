"""OffsetFetch (key 9), versions 1-10; broker listeners.

v2 adds a top-level error, and lets a null topic list mean all topics. v5 adds the leader epoch, v6
is flexible, and v7 adds `require_stable` (KIP-447). v8 takes several groups. v9 adds member epochs,
and v10 adds topic ids.

Errors for each group: GROUP_AUTHORIZATION_FAILED, and coordinator errors such as NOT_COORDINATOR.
Before v2 these are repeated for each partition instead. Errors for each partition:
TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_ID, UNSTABLE_OFFSET_COMMIT.
"""

from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.offsets.fetch import refuse_fetch
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.requests.chunking import is_large, merged, partition_chunks
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from barnabas.wire.messages.offset_fetch_response import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)
from barnabas.wire.uuids import ZERO

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

GROUP_ERROR_FROM: Final = 2
GROUPS_FROM: Final = 8
IDS_FROM: Final = 10
PARTITIONS: Final = "partition_indexes"
#: A group with more offsets than this is read in chunks.
ALL_AT_ONCE: Final = 256
#: An offset whose metadata has more characters than this is returned only once, however often the
#: request names its partition.
LONG_METADATA: Final = 100

Included = set[tuple[str, str, int]]
"""Group, topic and partition of the offsets with long metadata that a response already has."""


async def handle(
    broker: Broker, request: Request, message: OffsetFetchRequest
) -> OffsetFetchResponse:
    """Fetch committed offsets. Repeated requests for all offsets of a group get one result."""
    included: Included = set()
    if request.api_version >= GROUPS_FROM:
        whole: dict[str, OffsetFetchRequestGroup] = {}
        async for group in broker.slices.each(message.groups):
            if group.topics is None:
                whole[group.group_id] = group
        groups = [
            await _fetch(broker, request, group, included, require_stable=message.require_stable)
            async for group in broker.slices.each(message.groups, at_once=1)
            if group.topics is not None or group is whole[group.group_id]
        ]
        return OffsetFetchResponse(groups=groups)
    topics = None
    if message.topics is not None:
        topics = [
            OffsetFetchRequestTopics(t.name, ZERO, t.partition_indexes) for t in message.topics
        ]
    group = OffsetFetchRequestGroup(message.group_id, topics=topics)
    found = await _fetch(broker, request, group, included, require_stable=message.require_stable)
    return await _single(broker, request.api_version, group, found)


async def _fetch(
    broker: Broker,
    request: Request,
    group: OffsetFetchRequestGroup,
    included: Included,
    *,
    require_stable: bool,
) -> OffsetFetchResponseGroup:
    group_id = group.group_id
    if not broker.allowed.resource(request, Operation.DESCRIBE, ResourceType.GROUP, group_id):
        return refuse_fetch(group, ErrorCode.GROUP_AUTHORIZATION_FAILED)
    refused: list[OffsetFetchResponseTopics] = []
    if group.topics is None:
        found = await _read_all(broker, group, included, require_stable=require_stable)
        found.topics, _ = await broker.slices.split(
            lambda topic: _shown(broker, request, topic), found.topics
        )
        return found
    readable = []
    async for topic in broker.slices.each(group.topics):
        error = _error(broker, request, topic)
        if error:
            nothing = partial(OffsetFetchResponsePartitions, committed_offset=-1, error_code=error)
            parts = await broker.slices.map(nothing, topic.partition_indexes)
            refused.append(OffsetFetchResponseTopics(topic.name, topic.topic_id, parts))
        else:
            broker.slices.expect(len(topic.partition_indexes))
            readable.append(topic)
    group.topics = readable
    if is_large(group, PARTITIONS):
        found = await _read_in_chunks(broker, group, included, require_stable=require_stable)
    else:
        found = await _read(broker, group, included, require_stable=require_stable)
    if not found.error_code:
        found.topics = found.topics + refused if found.topics else refused
    return found


async def _read_all(
    broker: Broker, group: OffsetFetchRequestGroup, included: Included, *, require_stable: bool
) -> OffsetFetchResponseGroup:
    """All offsets of a group. If there are many, list them first and read them in chunks."""
    many: dict[str, Collection[int]] = {}

    def decide(shard: GroupShard, _: Now, ticket: Ticket) -> Effects:
        offsets = shard.state.offsets
        if offsets.count_of(group.group_id) <= ALL_AT_ONCE:
            return Effects().reply(
                ticket, shard.fetch_offsets(group, require_stable=require_stable)
            )
        many.update(offsets.of_group(group.group_id))
        return Effects().reply(ticket, OffsetFetchResponseGroup(group.group_id))

    try:
        found: OffsetFetchResponseGroup = await broker.coordinators.groups.ask(
            group.group_id, decide
        )
    except KafkaError as error:
        return refuse_fetch(group, error.code)
    if not many:
        broker.slices.expect(sum(len(topic.partitions) for topic in found.topics))
        return found
    broker.slices.expect(sum(map(len, many.values())))
    topics = await broker.slices.map(
        lambda name: OffsetFetchRequestTopics(name, ZERO, sorted(many[name])), many
    )
    named = OffsetFetchRequestGroup(group.group_id, group.member_id, group.member_epoch, topics)
    return await _read_in_chunks(broker, named, included, require_stable=require_stable)


async def _read_in_chunks(
    broker: Broker, group: OffsetFetchRequestGroup, included: Included, *, require_stable: bool
) -> OffsetFetchResponseGroup:
    """Read in chunks, so that a large request does not block others."""
    topics: list[OffsetFetchResponseTopics] = []
    async for part in broker.slices.each(partition_chunks(group, PARTITIONS), at_once=1):
        response = await _read(broker, part, included, require_stable=require_stable)
        if response.error_code:
            return response
        topics += response.topics
    topics = await merged(broker.slices, topics, lambda topic: (topic.name, topic.topic_id))
    return OffsetFetchResponseGroup(group.group_id, topics)


async def _read(
    broker: Broker, group: OffsetFetchRequestGroup, included: Included, *, require_stable: bool
) -> OffsetFetchResponseGroup:
    try:
        found: OffsetFetchResponseGroup = await broker.coordinators.groups.ask(
            group.group_id,
            lambda shard, _, ticket: Effects().reply(
                ticket, shard.fetch_offsets(group, require_stable=require_stable)
            ),
        )
    except KafkaError as error:
        return refuse_fetch(group, error.code)
    for topic in found.topics:
        topic.partitions = [
            each for each in topic.partitions if _is_new(included, group.group_id, topic.name, each)
        ]
    return found


def _is_new(
    included: Included, group_id: str, topic: str, found: OffsetFetchResponsePartitions
) -> bool:
    """Whether to include an offset in the response. A repeat of one with long metadata is dropped.

    Otherwise each repeat would turn 4 bytes of request into up to 4 kB of response.
    """
    if len(found.metadata or "") <= LONG_METADATA:
        return True
    before = len(included)
    included.add((group_id, topic, found.partition_index))
    return len(included) > before


def _error(broker: Broker, request: Request, topic: OffsetFetchRequestTopics) -> ErrorCode:
    """The error for a topic's offsets, if any. Fills in the name of a topic given by id."""
    if request.api_version >= IDS_FROM:
        known = broker.image.topics.by_id.get(topic.topic_id)
        if known is None:
            return ErrorCode.UNKNOWN_TOPIC_ID
        topic.name = known.name
    if not broker.allowed.topic(request, Operation.DESCRIBE, topic.name):
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return ErrorCode.NONE


def _shown(broker: Broker, request: Request, topic: OffsetFetchResponseTopics) -> bool:
    """Whether to list a topic: it must be authorized and, from v10, still have an id."""
    if not broker.allowed.visible(request, topic.name):
        return False
    if request.api_version >= IDS_FROM:
        known = broker.image.topics.by_name.get(topic.name)
        topic.topic_id = ZERO if known is None else known.id
        return known is not None
    return True


async def _single(
    broker: Broker, version: int, asked: OffsetFetchRequestGroup, found: OffsetFetchResponseGroup
) -> OffsetFetchResponse:
    """Convert one group's result to the response format before version 8."""
    # `each` counts a list's elements towards the size at which responses are built one at a time
    # (`common/limited_request.py`). These elements were counted already, so the loops below pass
    # iterators instead of lists.
    each = broker.slices.each
    topics = found.topics
    error = found.error_code
    if error and version < GROUP_ERROR_FROM:
        topics = [
            OffsetFetchResponseTopics(
                topic.name,
                ZERO,
                [
                    OffsetFetchResponsePartitions(index, -1, error_code=error)
                    for index in topic.partition_indexes
                ],
            )
            for topic in asked.topics or ()
        ]
    return OffsetFetchResponse(
        error_code=error if version >= GROUP_ERROR_FROM else 0,
        topics=[
            OffsetFetchResponseTopic(
                topic.name,
                [
                    OffsetFetchResponsePartition(
                        part.partition_index,
                        part.committed_offset,
                        part.committed_leader_epoch,
                        part.metadata,
                        part.error_code,
                    )
                    async for part in each(iter(topic.partitions))
                ],
            )
            async for topic in each(iter(topics))
        ],
    )
