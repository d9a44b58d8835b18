"""Commits of many offsets, which a node carries out in parts."""

import pytest

from barnabas.server.requests.chunking import AT_ONCE
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from barnabas.wire.messages.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponse
from barnabas.wire.uuids import ZERO
from tests.server.calm import Session, calm
from tests.server.transacting import GROUP, Transactor

pytestmark = pytest.mark.simulated

VERSION = 9  # names, not ids
SIZES = {"a": AT_ONCE + 1, "b": 1, "c": 2 * AT_ONCE}


def commit(generation: int = -1, member: str = "") -> OffsetCommitRequest:
    """Every partition gets its number; the last one of each topic says too much, the one behind it is
    not there."""
    topics = []
    for name, count in SIZES.items():
        parts = [OffsetCommitRequestPartition(n, n) for n in range(count + 1)]
        parts[count - 1].committed_metadata = "x" * 5000
        topics.append(OffsetCommitRequestTopic(name, partitions=parts))
    return OffsetCommitRequest("g", generation, member, topics=topics)


async def prepare(s: Session) -> None:
    """The topics, and a coordinator."""
    for name, count in SIZES.items():
        await s.create(name, count)
    await Transactor(s).find(GROUP)


@pytest.mark.parametrize("crash", [False, True])
def test_each_of_many_offsets_has_its_own_result(crash: bool) -> None:
    async def scenario(s: Session) -> None:
        await prepare(s)
        answer = await s.ask(commit(), OffsetCommitResponse, VERSION)
        assert sorted(topic.name for topic in answer.topics) == sorted(SIZES)
        for topic in answer.topics:
            count = SIZES[topic.name]
            assert {p.partition_index: ErrorCode(p.error_code) for p in topic.partitions} == {
                **dict.fromkeys(range(count - 1), ErrorCode.NONE),
                count - 1: ErrorCode.OFFSET_METADATA_TOO_LARGE,
                count: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            }
        if crash:
            await s.restart("power loss")
        each = [OffsetFetchRequestTopics(name, ZERO, [*range(n - 1)]) for name, n in SIZES.items()]
        for topics in (None, each):
            asked = OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=topics)])
            found = (await s.ask(asked, OffsetFetchResponse, VERSION)).groups[0].topics
            if topics:
                assert [topic.name for topic in found] == list(SIZES)
            assert {
                (topic.name, p.partition_index): p.committed_offset
                for topic in found
                for p in topic.partitions
            } == {(name, n): n for name, count in SIZES.items() for n in range(count - 1)}

    calm(scenario)


def test_an_unknown_member_commits_none_of_many_offsets() -> None:
    async def scenario(s: Session) -> None:
        await prepare(s)
        answer = await s.ask(commit(3, "who"), OffsetCommitResponse, VERSION)
        codes = {p.error_code for topic in answer.topics for p in topic.partitions}
        assert codes == {ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}

    calm(scenario)
