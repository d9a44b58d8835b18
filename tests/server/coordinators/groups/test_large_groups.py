"""What the members of a large group ask for leaves turns of the loop to others: pieces are counted,
never time."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from barnabas.client.connection import Connection
from barnabas.server.coordinators.groups.shard import GroupShard
from barnabas.server.coordinators.response_handles import RequestHandle
from barnabas.server.scheduling.scheduler import MAX_DEFERRED, Scheduler
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from barnabas.wire.messages.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from barnabas.wire.messages.sync_group_response import SyncGroupResponse
from tests.server.calm import Session, calm
from tests.sim.node_host import PORT, connect

pytestmark = pytest.mark.simulated

MEMBERS = 30


class PerTurn:
    """Calls of some functions: the most in one turn of the crowd, all of them, and those outside."""

    def __init__(self, patch: pytest.MonkeyPatch, *places: tuple[type, str]) -> None:
        self.most = self.all = self.outside = self._now = 0
        self._inside = False
        for owner, name in places:
            patch.setattr(owner, name, self._counted(getattr(owner, name)))
        go_on = Scheduler._run_deferred

        def turn(crowd: Scheduler) -> None:
            self._now, self._inside = 0, True
            go_on(crowd)
            self._inside = False

        patch.setattr(Scheduler, "_run_deferred", turn)

    def _counted(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def counted(*args: Any) -> Any:
            self.all += 1
            self.outside += not self._inside
            self._now += 1
            self.most = max(self.most, self._now)
            return function(*args)

        return counted


async def gather(s: Session) -> list[Connection]:
    """A connection for each member, and the coordinator is there."""
    while True:
        found = await s.ask(FindCoordinatorRequest("g"), FindCoordinatorResponse, 2)
        if not found.error_code:
            break
        await s.sleep(100)
    address = s.node.host.address
    return [await connect(s.host.ports, address, PORT, timeout_ms=60_000) for _ in range(MEMBERS)]


def test_a_rebalance_is_spread_over_many_loop_iterations(monkeypatch: pytest.MonkeyPatch) -> None:
    decisions = PerTurn(monkeypatch, (GroupShard, "join_group"), (GroupShard, "sync_group"))
    answers = PerTurn(monkeypatch, (RequestHandle, "answer"))

    async def scenario(s: Session) -> None:
        connections = await gather(s)

        async def everybody(
            kind: type[Message], version: int, requests: list[Message]
        ) -> list[Any]:
            asked = zip(connections, requests, strict=True)
            return await asyncio.gather(*(c.request(r, kind, version=version) for c, r in asked))

        protocols = [JoinGroupRequestProtocol("range", b"")]
        first: list[Message] = [
            JoinGroupRequest("g", 30_000, 30_000, "", None, "consumer", protocols)
        ] * MEMBERS
        ids = [each.member_id for each in await everybody(JoinGroupResponse, 5, first)]
        joins: list[Message] = [
            JoinGroupRequest("g", 30_000, 30_000, each, None, "consumer", protocols) for each in ids
        ]
        joined = await everybody(JoinGroupResponse, 5, joins)
        assert {each.generation_id for each in joined} == {1}
        shares = [SyncGroupRequestAssignment(each, each.encode()) for each in ids]
        syncs: list[Message] = [
            SyncGroupRequest("g", 1, each, None, None, None, shares if each == j.leader else [])
            for each, j in zip(ids, joined, strict=True)
        ]
        synced = await everybody(SyncGroupResponse, 3, syncs)
        assert [bytes(each.assignment) for each in synced] == [each.encode() for each in ids]
        for connection in connections:
            connection.close()

    calm(scenario)
    assert decisions.all == answers.all == 3 * MEMBERS
    assert max(decisions.most, answers.most) <= MAX_DEFERRED
    assert (decisions.outside, answers.outside) == (0, 0)


def test_consumer_group_heartbeats_are_spread_over_many_loop_iterations(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    decisions = PerTurn(monkeypatch, (GroupShard, "consumer_group_heartbeat"))

    async def scenario(s: Session) -> None:
        await s.create("t", 3)
        connections = await gather(s)
        beats = [
            ConsumerGroupHeartbeatRequest(
                "g",
                f"member-{number}",
                0,
                rebalance_timeout_ms=30_000,
                subscribed_topic_names=["t"],
                topic_partitions=[],
            )
            for number in range(MEMBERS)
        ]
        answers = await asyncio.gather(
            *(
                connection.request(beat, ConsumerGroupHeartbeatResponse, version=1)
                for connection, beat in zip(connections, beats, strict=True)
            )
        )
        assert {each.error_code for each in answers} == {ErrorCode.NONE}
        for connection in connections:
            connection.close()

    calm(scenario)
    assert (decisions.all, decisions.outside) == (MEMBERS, 0)
    assert decisions.most <= MAX_DEFERRED
