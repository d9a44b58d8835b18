"""Automatic topic creation, and the logging of its failures."""

import asyncio

import pytest

from barnabas.server.controller import auto_creation
from barnabas.server.controller.auto_creation import LINES, LINES_MS
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse
from tests.server.calm import Session, calm

pytestmark = pytest.mark.simulated


async def look(s: Session, names: list[str]) -> set[int]:
    """Metadata of these topics: the error codes."""
    request = MetadataRequest([MetadataRequestTopic(name=name) for name in names])
    return {each.error_code for each in (await s.ask(request, MetadataResponse, 12)).topics}


@pytest.mark.effect_of("barnabas.auto.create.wait.ms")
@pytest.mark.parametrize(
    ("wait_ms", "first"),
    [
        (0, {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.COORDINATOR_NOT_AVAILABLE}),
        (1_000, {ErrorCode.NONE}),
    ],
)
def test_a_client_that_creates_a_topic_retries_or_waits(wait_ms: int, first: set[int]) -> None:
    async def codes(s: Session) -> set[int]:
        found = await s.ask(FindCoordinatorRequest("g"), FindCoordinatorResponse, 3)
        return {found.error_code, *await look(s, ["new"])}

    async def scenario(s: Session) -> None:
        assert await codes(s) == first
        await s.sleep(1_000)
        assert await codes(s) == {ErrorCode.NONE}

    calm(scenario, {"barnabas.auto.create.wait.ms": str(wait_ms)})


def test_pending_auto_creations_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    begun: list[object] = []

    async def stalled(*arguments: object) -> None:
        begun.append(arguments)
        await asyncio.Event().wait()

    async def scenario(s: Session) -> None:
        for number in range(10):
            assert await look(s, [f"t{number}"]) == {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}

    monkeypatch.setattr(auto_creation, "create", stalled)
    monkeypatch.setattr(auto_creation, "MAX_PENDING_CREATIONS", 3)
    calm(scenario, {"barnabas.auto.create.wait.ms": "0"})
    assert len(begun) == 3


def test_colliding_topic_names_are_logged_only_a_few_times(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """21 KB of requests left a thousand, 100 KB."""

    async def scenario(s: Session) -> None:
        assert await look(s, [f"a.{number}" for number in range(50)]) == {ErrorCode.NONE}
        collide = [f"a_{number}" for number in range(50)]
        for _ in range(LINES + 2):
            assert await look(s, collide) == {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
        await s.sleep(LINES_MS)
        await look(s, collide[:1])

    calm(scenario)
    lines = [line for line in caplog.messages if "create" in line or "creations" in line]
    many = "can't create topic a_0 and 49 more: Topic 'a_0' collides with existing topic: a.0"
    assert lines == [
        *[many] * LINES,
        "failed topic creations that were not logged: 100",
        "can't create topic a_0: Topic 'a_0' collides with existing topic: a.0",
    ]
