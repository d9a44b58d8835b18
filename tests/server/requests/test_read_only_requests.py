"""No handler that only reads gets a large answer past the gate, whether it knows of that or not."""

import asyncio
from typing import Any

import pytest

from barnabas.server.handlers import list_groups
from barnabas.server.handlers.common.limited_request import SMALL_BYTES, SMALL_ELEMENTS
from barnabas.server.requests import response_limiter
from barnabas.server.requests.limits import RECOUNT_MS, UNSENT_BYTES
from barnabas.server.requests.responses import PIECE_BYTES
from barnabas.wire.apis import API
from barnabas.wire.message import Message
from barnabas.wire.messages.describe_groups_request import DescribeGroupsRequest
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.list_groups_request import ListGroupsRequest
from barnabas.wire.messages.list_groups_response import ListedGroup, ListGroupsResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestTopic
from tests.server.calm import Session, calm
from tests.server.requests.unread import leave_answers_unread
from tests.sim.node_host import PORT, connect

pytestmark = pytest.mark.simulated

MANY = SMALL_ELEMENTS + 100


async def ask(s: Session, question: Message, version: int | None = None) -> Any:
    """On a connection of its own."""
    client = await connect(s.host.ports, s.node.host.address, PORT, timeout_ms=60_000)
    try:
        return await client.request(question, API[question.API_KEY].response, version=version)
    finally:
        client.close()


async def held_back(s: Session, question: Message, version: int | None = None) -> Any:
    """Its answer, which does not come while clients do not read; small ones do."""
    leave_answers_unread(s)
    asked = asyncio.ensure_future(ask(s, question, version))
    await s.sleep(10 * RECOUNT_MS)
    await ask(s, DescribeGroupsRequest(["small"]))
    assert not asked.done()
    s.broker.memory.unsent -= UNSENT_BYTES
    return await asked


async def commit(s: Session, partitions: int, metadata: str) -> None:
    topic_id = await s.create("t", partitions)
    await ask(s, FindCoordinatorRequest(coordinator_keys=["g"]))
    offsets = [OffsetCommitRequestPartition(n, n, -1, metadata) for n in range(partitions)]
    await ask(
        s, OffsetCommitRequest("g", topics=[OffsetCommitRequestTopic("t", topic_id, offsets)])
    )


@pytest.mark.parametrize(("count", "length"), [(MANY, 1), (2, SMALL_BYTES // 2)])
def test_a_handler_cannot_bypass_the_limiter(
    count: int, length: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    answer = ListGroupsResponse(groups=[ListedGroup("g" * length)] * count)
    monkeypatch.setattr(list_groups, "handle", lambda *_: answer)

    async def scenario(s: Session) -> None:
        assert await held_back(s, ListGroupsRequest()) == answer

    calm(scenario)


def test_long_lists_are_processed_for_one_client_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    at_work = []

    async def handle(broker: Any, request: object, _: object) -> Message:
        for _ in range(2):
            await broker.slices.map(lambda _: at_work.append(request), range(MANY))
            await broker.clock.sleep(100)
        return ListGroupsResponse()

    monkeypatch.setattr(list_groups, "handle", handle)

    async def scenario(s: Session) -> None:
        await asyncio.gather(*(ask(s, ListGroupsRequest()) for _ in range(3)))
        assert at_work == [each for each in dict.fromkeys(at_work) for _ in range(2 * MANY)]

    calm(scenario)


def test_all_of_many_offsets_are_returned() -> None:
    async def scenario(s: Session) -> None:
        await commit(s, MANY, "")
        found = await held_back(s, OffsetFetchRequest("g", None), 7)
        assert [each.committed_offset for each in found.topics[0].partitions] == [*range(MANY)]

    calm(scenario)


def test_slow_consumers_do_not_block_offset_requests() -> None:
    async def scenario(s: Session) -> None:
        await commit(s, MANY, "")
        s.broker.memory.unsent += UNSENT_BYTES
        answers = await asyncio.gather(
            *(ask(s, OffsetFetchRequest("g", None), 7) for _ in range(3))
        )
        assert [len(each.topics[0].partitions) for each in answers] == [MANY] * 3

    calm(scenario)


def test_long_metadata_is_returned_once() -> None:
    async def scenario(s: Session) -> None:
        await commit(s, 2, "m" * 4_000)
        found = await ask(
            s, OffsetFetchRequest("g", [OffsetFetchRequestTopic("t", [0, 1] * 50)]), 7
        )
        assert [each.partition_index for each in found.topics[0].partitions] == [0, 1]

    calm(scenario)


def test_frames_that_wait_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(response_limiter, "WAITING_BYTES", 60_000)

    async def scenario(s: Session) -> None:
        leave_answers_unread(s)
        question = DescribeGroupsRequest(["g" * 30_000])
        asked = asyncio.gather(*(ask(s, question) for _ in range(4)), return_exceptions=True)
        await s.sleep(10 * RECOUNT_MS)
        s.broker.memory.unsent -= UNSENT_BYTES
        assert sum(isinstance(each, Message) for each in await asked) == 2

    calm(scenario)


def test_a_member_gets_no_large_response_without_memory() -> None:
    async def scenario(s: Session) -> None:
        await ask(s, FindCoordinatorRequest(coordinator_keys=["g"]))
        s.broker.memory.unsent += 3 * UNSENT_BYTES
        joins = [
            JoinGroupRequest(
                f"g{size}",
                10_000,
                10_000,
                "",
                "i",
                "p",
                [JoinGroupRequestProtocol("a", bytes(size))],
            )
            for size in (1, PIECE_BYTES)
        ]
        answers = await asyncio.gather(*(ask(s, each) for each in joins), return_exceptions=True)
        assert [isinstance(each, Message) for each in answers] == [True, False]

    calm(scenario)
