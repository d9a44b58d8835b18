"""OffsetCommit (key 8), versions 2-10; broker listeners.

v2-4 have a retention time. v6 adds the leader epoch, v7 adds static members, and v8 is flexible. v9
adds member epochs (KIP-848), and v10 adds topic ids.

Errors for each partition: GROUP_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED,
UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID, UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID,
ILLEGAL_GENERATION, REBALANCE_IN_PROGRESS, GROUP_ID_NOT_FOUND, OFFSET_METADATA_TOO_LARGE, and
coordinator errors such as NOT_COORDINATOR.
"""

from collections.abc import Container, Coroutine
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.offsets.commit import refuse_commit
from barnabas.server.coordinators.response_handles import FutureHandle, RequestHandle
from barnabas.server.handlers.common.chunked_commits import commit_in_parts, find_topic
from barnabas.server.handlers.common.groups import context_of
from barnabas.server.requests.chunking import is_large, merged
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.offset_commit_request import OffsetCommitRequest
from barnabas.wire.messages.offset_commit_request import OffsetCommitRequestPartition as Partition
from barnabas.wire.messages.offset_commit_request import OffsetCommitRequestTopic as Topic
from barnabas.wire.messages.offset_commit_response import (
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.datapath.network.request import Request

IDS_FROM: Final = 10


def handle(
    broker: Broker, request: Request, message: OffsetCommitRequest
) -> OffsetCommitResponse | Coroutine[Any, Any, OffsetCommitResponse] | None:
    """Commit a group's offsets."""
    group_id = message.group_id
    if not broker.allowed.resource(request, Operation.READ, ResourceType.GROUP, group_id):
        return refuse_commit(message, ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if is_large(message):
        return _commit_in_parts(broker, request, message)
    refused: list[OffsetCommitResponseTopic] = []
    message.topics = [t for t in message.topics if _known(broker, request, t, refused)]
    if not message.topics:
        return OffsetCommitResponse(topics=refused)
    context = context_of(broker, request)

    def finish(response: OffsetCommitResponse) -> OffsetCommitResponse:
        _merge(response, refused)
        return response

    ticket = RequestHandle(request, lambda error: refuse_commit(message, error), finish)
    broker.coordinators.groups.run(
        group_id, ticket, lambda shard, now: shard.commit_offsets(context, message, ticket, now)
    )
    return None


async def _commit_in_parts(
    broker: Broker, request: Request, message: OffsetCommitRequest
) -> OffsetCommitResponse:
    """Commit in chunks, so that a large request does not block others."""
    refused: list[OffsetCommitResponseTopic] = []
    context = context_of(broker, request)
    slices = broker.slices
    async for topic in slices.each(message.topics):
        error, existing = find_topic(broker, request, topic, by_id=request.api_version >= IDS_FROM)
        topic.partitions, missing = await slices.split(partial(_is_in, existing), topic.partitions)
        if missing:
            parts = await slices.map(partial(_refusal, error), missing)
            refused.append(OffsetCommitResponseTopic(topic.name, topic.topic_id, parts))
    message.topics, _ = await slices.split(lambda topic: bool(topic.partitions), message.topics)

    def decide(
        part: OffsetCommitRequest, ticket: FutureHandle, shard: GroupShard, now: Now
    ) -> Effects:
        return shard.commit_offsets(context, part, ticket, now)

    responses = await commit_in_parts(broker, message, decide, refuse_commit)
    topics = chain(chain.from_iterable(each.topics for each in responses), refused)
    return OffsetCommitResponse(
        topics=await merged(broker.slices, topics, lambda topic: (topic.name, topic.topic_id))
    )


def _merge(response: OffsetCommitResponse, refused: list[OffsetCommitResponseTopic]) -> None:
    """Add the refused partitions to the response, keeping one entry per topic."""
    existing: dict[tuple[str, bytes], OffsetCommitResponseTopic] = {}
    for topic in response.topics:
        existing.setdefault((topic.name, topic.topic_id), topic)
    for topic in refused:
        first = existing.setdefault((topic.name, topic.topic_id), topic)
        if first is topic:
            response.topics.append(topic)
        else:
            first.partitions += topic.partitions


def _known(
    broker: Broker, request: Request, topic: Topic, refused: list[OffsetCommitResponseTopic]
) -> bool:
    """Keep the partitions that exist and are authorized, and add the others to `refused`."""
    error, existing = find_topic(broker, request, topic, by_id=request.api_version >= IDS_FROM)
    missing = [part for part in topic.partitions if not _is_in(existing, part)]
    if missing:
        topic.partitions = [part for part in topic.partitions if _is_in(existing, part)]
        parts = [_refusal(error, each) for each in missing]
        refused.append(OffsetCommitResponseTopic(topic.name, topic.topic_id, parts))
    return bool(topic.partitions)


def _is_in(existing: Container[int], part: Partition) -> bool:
    return part.partition_index in existing


def _refusal(error: ErrorCode, part: Partition) -> OffsetCommitResponsePartition:
    return OffsetCommitResponsePartition(part.partition_index, error)
