"""Large responses to small requests are built one at a time, and shared."""

import asyncio
from typing import Any

import pytest

from barnabas.server.datapath.network.request import Request
from barnabas.server.handlers.describe_configs import FEW
from barnabas.server.requests.limits import RECOUNT_MS, UNSENT_BYTES, UNSENT_NOTED_BYTES
from barnabas.server.requests.response_limiter import (
    KEPT_MS,
    Body,
    ResponseLimiter,
    SharedPayload,
)
from barnabas.wire.apis import API
from barnabas.wire.message import Message
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_topic_partitions_request import (
    DescribeTopicPartitionsRequest,
    TopicRequest,
)
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.server.calm import Session, calm
from tests.server.network.harness import METADATA, Server, frame
from tests.server.requests.unread import leave_answers_unread
from tests.server.scheduling.slices import MOST, Seen
from tests.sim.node_host import PORT, connect

pytestmark = pytest.mark.simulated

PARTITIONS = 2 * MOST
CLIENTS = 5
CORRELATION_BYTES = 4
ALL = MetadataRequest(None)


class Made:
    """How many large answers were made, and how many at the same time."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.total = self.now = self.most = 0
        begin, end = ResponseLimiter.begin, ResponseLimiter.end
        makers: set[Request] = set()
        self.asked: list[Request] = []

        async def began(answers: ResponseLimiter, request: Request, question: Any) -> bool:
            self.asked.append(request)
            made = await begin(answers, request, question)
            if made:
                makers.add(request)
                self.total += 1
                self.most = max(self.most, len(makers))
            return made

        def ended(answers: ResponseLimiter, request: Request) -> None:
            makers.discard(request)
            end(answers, request)

        monkeypatch.setattr(ResponseLimiter, "begin", began)
        monkeypatch.setattr(ResponseLimiter, "end", ended)


async def make_topic(s: Session, name: str = "wide") -> None:
    topic = CreatableTopic(name, PARTITIONS, 1)
    made = await s.ask(CreateTopicsRequest([topic]), CreateTopicsResponse)
    assert made.topics[0].error_code == 0


async def ask_all(s: Session, questions: list[MetadataRequest]) -> list[MetadataResponse]:
    """Each of them by a client of its own, at the same time."""
    ports, address = s.host.ports, s.node.host.address
    clients = [await connect(ports, address, PORT, timeout_ms=60_000) for _ in questions]
    answers = await asyncio.gather(
        *(
            client.request(question, MetadataResponse)
            for client, question in zip(clients, questions, strict=True)
        )
    )
    for client in clients:
        client.close()
    return answers


@pytest.mark.slow
def test_a_topic_with_many_partitions_is_described_in_time_slices(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(s: Session) -> None:
        await make_topic(s)
        for topics in (None, [MetadataRequestTopic(name="wide")]):
            seen = Seen(monkeypatch)
            found = await s.ask(MetadataRequest(topics), MetadataResponse)
            assert [p.partition_index for p in found.topics[0].partitions] == [*range(PARTITIONS)]
            assert seen.turns >= 2 * PARTITIONS // MOST
            await s.sleep(KEPT_MS)

    calm(scenario)


def test_identical_requests_get_the_same_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(s: Session) -> None:
        await make_topic(s)
        made = Made(monkeypatch)
        answers = await ask_all(s, [ALL] * CLIENTS)
        assert made.total == 1
        assert all(answer == answers[0] for answer in answers)
        assert len(answers[0].topics[0].partitions) == PARTITIONS
        await make_topic(s, "later")
        found = await s.ask(ALL, MetadataResponse)
        assert {topic.name for topic in found.topics} == {"wide", "later"}, "not what was kept"

    calm(scenario)


def test_different_metadata_responses_are_built_one_at_a_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(s: Session) -> None:
        await make_topic(s)
        made = Made(monkeypatch)
        questions = [
            MetadataRequest(
                [MetadataRequestTopic(name="wide"), MetadataRequestTopic(name=f"no{number}")],
                allow_auto_topic_creation=False,
            )
            for number in range(CLIENTS)
        ]
        answers = await ask_all(s, questions)
        assert [answer.topics[1].name for answer in answers] == [f"no{n}" for n in range(CLIENTS)]
        assert (made.total, made.most) == (CLIENTS, 1)

    calm(scenario)


@pytest.mark.parametrize(
    "question",
    [
        DescribeConfigsRequest([DescribeConfigsResource(8, f"c{n}", None) for n in range(FEW + 1)]),
        DescribeTopicPartitionsRequest([TopicRequest("wide")], 2_000),
    ],
)
def test_large_responses_of_other_apis_are_built_one_at_a_time(
    question: Message, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(s: Session) -> None:
        await make_topic(s)
        made = Made(monkeypatch)
        ports, address = s.host.ports, s.node.host.address
        clients = [await connect(ports, address, PORT, timeout_ms=60_000) for _ in range(CLIENTS)]
        response = API[question.API_KEY].response
        await asyncio.gather(*(client.request(question, response) for client in clients))
        assert (made.total, made.most) == (CLIENTS, 1)

    calm(scenario)


@pytest.mark.slow
def test_nothing_is_built_for_stalled_or_disconnected_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def scenario(s: Session) -> None:
        await make_topic(s)
        made = Made(monkeypatch)
        leave_answers_unread(s)
        gone = await connect(s.host.ports, s.node.host.address, PORT, timeout_ms=60_000)
        asked = asyncio.ensure_future(gone.request(ALL, MetadataResponse))
        stays = asyncio.ensure_future(s.ask(MetadataRequest([]), MetadataResponse))
        assert (await stays).topics == [], "a small one does not wait"
        await s.sleep(10 * RECOUNT_MS)
        assert (made.total, asked.done()) == (0, False)
        made.asked[0].connection.close()
        await asyncio.gather(asked, return_exceptions=True)
        s.broker.memory.unsent -= UNSENT_BYTES
        await s.sleep(2 * RECOUNT_MS)
        assert made.total == 0
        assert len((await s.ask(ALL, MetadataResponse)).topics) == 1
        assert made.total == 1

    calm(scenario)


def test_the_backlog_of_a_disconnected_client_is_released() -> None:
    async def scenario(s: Session) -> None:
        desk = Server()
        desk.answer_at_once = False
        desk.feed(frame(METADATA, 1) + frame(METADATA, 2))
        desk.connection.connection_lost(None)
        assert desk.memory.used
        assert not await s.broker.response_limiter(desk.parked[0]).begin(desk.parked[0], None)
        assert desk.memory.used == 0

    calm(scenario)


def test_an_unsent_body_shared_by_several_clients_counts_once() -> None:
    desk = Server()
    body = Body("question", 0, [bytes(UNSENT_NOTED_BYTES)])
    clients = [desk.connection, desk.connect()[0]]
    for connection in clients:
        connection.responses.add(SharedPayload(Request(connection, b"", 3, 12, 1, 0), body))
    for left, connection in ((2, clients[0]), (1, clients[1])):
        assert desk.memory.unsent == body.size + left * CORRELATION_BYTES
        connection.responses.unblock()
    assert desk.memory.unsent == 0
