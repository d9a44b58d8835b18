"""Commits and fetches offsets on a shard."""

from barnabas.server.coordinators.groups.context import RequestContext
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_fetch_request import (
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from tests.server.coordinators.groups.harness import Harness

ID, OTHER_ID = bytes([1] * 16), bytes([2] * 16)
CONSUMER_META = b"\0\0" + b"\0\0\0\1\0\1t" + b"\xff\xff\xff\xff"
"""A ConsumerProtocolSubscription of version 0: topic t."""


def commit(
    d: Harness,
    offset: int,
    *,
    member: str = "",
    generation: int = -1,
    partition: int = 0,
    version: int = 9,
    retention_ms: int = -1,
    metadata: str | None = "",
    topic: str = "t",
    group: str = "g",
) -> ErrorCode:
    """OffsetCommit of one partition."""
    part = OffsetCommitRequestPartition(partition, offset, 3, metadata)
    named = OffsetCommitRequestTopic(topic, ID, [part])
    request = OffsetCommitRequest(group, generation, member, None, retention_ms, [named])
    context = RequestContext("c", "/h", version)
    answer = d.run(lambda ticket: d.shard.commit_offsets(context, request, ticket, d.now)).response
    return ErrorCode(answer.topics[0].partitions[0].error_code)


def fetched(
    d: Harness, *, stable: bool = False, topic_id: bytes = ID, partition: int = 0
) -> tuple[int, int]:
    """(offset, error) of one partition."""
    topics = [OffsetFetchRequestTopics("t", topic_id, [partition])]
    found = d.shard.fetch_offsets(
        OffsetFetchRequestGroup("g", topics=topics), require_stable=stable
    )
    part = found.topics[0].partitions[0]
    return part.committed_offset, part.error_code
