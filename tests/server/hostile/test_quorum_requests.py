"""Well-formed requests of the quorum's APIs with absurd values, against simulated controllers: each is
answered, no node stops, and the quorum goes on committing."""

import copy
import struct
from collections.abc import Iterator

import pytest

from barnabas.server.metadata_store.raft.leader import MAX_OBSERVERS
from barnabas.server.metadata_store.raft.messages import (
    build_begin_epoch_request,
    build_end_epoch_request,
    build_fetch_request,
    build_snapshot_request,
    build_vote_request,
)
from barnabas.server.metadata_store.raft.types import Endpoint, OffsetAndEpoch, ReplicaKey
from barnabas.wire import codec
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import add_raft_voter_request as add
from barnabas.wire.messages import update_raft_voter_request as update
from barnabas.wire.messages.add_raft_voter_response import AddRaftVoterResponse
from barnabas.wire.messages.begin_quorum_epoch_response import BeginQuorumEpochResponse
from barnabas.wire.messages.end_quorum_epoch_response import EndQuorumEpochResponse
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.fetch_snapshot_response import FetchSnapshotResponse
from barnabas.wire.messages.remove_raft_voter_request import RemoveRaftVoterRequest
from barnabas.wire.messages.remove_raft_voter_response import RemoveRaftVoterResponse
from barnabas.wire.messages.update_raft_voter_response import UpdateRaftVoterResponse
from barnabas.wire.messages.vote_response import VoteResponse
from tests.server.metadata_store.stories import SNAPSHOTS, THREE, Story
from tests.sim.cluster_hosts import CLUSTER_ID
from tests.sim.node_host import CONTROLLER_PORT

pytestmark = pytest.mark.simulated

STRANGER = ReplicaKey(77, bytes([77]) * 16)
NUMBERS = (-(2**63), -(2**31), -(2**15), -1, 0, 2**15 - 1, 2**31 - 1, 2**63 - 1)


def absurd(value) -> list:
    if isinstance(value, bool):
        return [not value]
    if isinstance(value, int):
        return list(NUMBERS)
    if isinstance(value, str):
        return ["", "x" * 3_000]
    if isinstance(value, bytes):
        return [bytes(16)]
    return [[], value * 3] if isinstance(value, list) else []


def variants(message, part=None) -> Iterator:
    """The message with one field changed at a time, as far as it can be encoded."""
    part = message if part is None else part
    for field in part.FIELDS:
        usual = getattr(part, field.name)
        for value in absurd(usual):
            setattr(part, field.name, value)
            try:
                codec.encode(message, message.VERSIONS[1])
            except struct.error, KafkaError:
                continue
            yield copy.deepcopy(message)
        setattr(part, field.name, usual)
        for inner in usual if isinstance(usual, list) else [usual]:
            if hasattr(inner, "FIELDS"):
                yield from variants(message, inner)


def usual_requests(s: Story, target) -> list:
    """What a stranger with the right cluster id might send; addresses are those of the test's hosts."""
    voter, epoch = s.key(target), target.store.leader_epoch
    leader, end = s.active, OffsetAndEpoch(1, 1)
    there = ("CONTROLLER", leader.host.address, CONTROLLER_PORT)
    snapshot = leader.store._local.latest_snapshot
    levels = update.KRaftVersionFeature(0, 1)
    return [
        (build_vote_request(CLUSTER_ID, voter, STRANGER, epoch, end, pre_vote=True), VoteResponse),
        (
            build_begin_epoch_request(CLUSTER_ID, voter, leader.id, epoch, [Endpoint(*there)]),
            BeginQuorumEpochResponse,
        ),
        (
            build_end_epoch_request(CLUSTER_ID, leader.id, epoch, [voter], [Endpoint(*there)]),
            EndQuorumEpochResponse,
        ),
        (
            build_fetch_request(
                CLUSTER_ID, STRANGER, epoch, end, high_watermark=0, max_bytes=9, max_wait_ms=0
            ),
            FetchResponse,
        ),
        (
            build_snapshot_request(CLUSTER_ID, STRANGER, epoch, snapshot, position=0, max_bytes=9),
            FetchSnapshotResponse,
        ),
        (
            add.AddRaftVoterRequest(CLUSTER_ID, 0, *STRANGER, [add.Listener(*there)]),
            AddRaftVoterResponse,
        ),
        (RemoveRaftVoterRequest(CLUSTER_ID, *STRANGER), RemoveRaftVoterResponse),
        (
            update.UpdateRaftVoterRequest(
                CLUSTER_ID, epoch, *STRANGER, [update.Listener(*there)], levels
            ),
            UpdateRaftVoterResponse,
        ),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("dynamic", [False, True])
def test_absurd_values_get_a_response_and_stop_no_controller(dynamic) -> None:
    @Story(THREE, SNAPSHOTS, dynamic=dynamic)
    async def _(s: Story) -> None:
        await s.up()
        asked = 0
        for target in (s.active, s.followers()[0]):
            for usual, response in usual_requests(s, target):
                for request in variants(usual):
                    if getattr(request, "timeout_ms", 0) > 0:
                        continue  # it rightly waits for the stranger to catch up
                    await s.ask(
                        s.operator.ask_at(target.host.address, CONTROLLER_PORT, request, response)
                    )
                    asked += 1
                await s.healthy()
        await s.put("still works")
        assert asked > 400
        assert s.voter_ids() == [1, 2, 3]
        assert s.active.store.leader_epoch < 2**21


def test_made_up_observers_do_not_fill_the_leader_and_commit_nothing() -> None:
    @Story(THREE)
    async def _(s: Story) -> None:
        await s.up()
        leader = s.active
        for follower in s.followers():
            follower.kill()
        waiting = s.put("k")
        await s.until(lambda: False, 0.05)
        node = leader.store._node

        async def flood() -> None:
            for number in range(100, MAX_OBSERVERS + 200):
                request = build_fetch_request(
                    CLUSTER_ID,
                    ReplicaKey(number),
                    node.epoch,
                    node.log_end,
                    high_watermark=0,
                    max_bytes=1,
                    max_wait_ms=0,
                )
                answer = await s.operator.ask_at(
                    leader.host.address, CONTROLLER_PORT, request, FetchResponse
                )
                assert answer.responses[0].partitions[0].error_code == ErrorCode.NONE

        await s.ask(flood())
        assert len(node.role.state.observers) == MAX_OBSERVERS
        assert not waiting.done()
        waiting.cancel()
