"""Python calls per request on the hot paths, against a recorded ceiling.

Wall-clock figures are for `make bench`; this count is the same on every machine, and tells at once
when a change makes a hot path longer.
"""

import asyncio
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from barnabas.host import open_ports
from barnabas.host.clock import wall_ms
from barnabas.records.builder import build_batch
from barnabas.server.config.broker import BrokerConfig, default_properties
from barnabas.server.datapath import COMPILED
from barnabas.server.node import Node
from barnabas.wire import codec
from barnabas.wire.messages.alter_client_quotas_request import (
    AlterClientQuotasRequest,
    EntityData,
    EntryData,
    OpData,
)
from barnabas.wire.messages.create_topics_request import CreatableTopic, CreateTopicsRequest
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.heartbeat_request import HeartbeatRequest
from barnabas.wire.messages.join_group_request import JoinGroupRequest, JoinGroupRequestProtocol
from barnabas.wire.messages.join_group_response import JoinGroupResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.sync_group_request import SyncGroupRequest, SyncGroupRequestAssignment
from barnabas.wire.messages.sync_group_response import SyncGroupResponse
from tests.server.raw_requests import IN_FLIGHT, ROUNDS, Counter, Wire, request

pytestmark = pytest.mark.skipif(not COMPILED, reason="the ceilings are those of compiled code")

SETTINGS = {"barnabas.ack.mode": "page-cache", "group.initial.rebalance.delay.ms": "0"}
#: Python frames entered per request, the share of the loop and of the log's writer included.
PRODUCE_CEILING = 5
#: For each partition of a Produce that has many.
PARTITION_CEILING = 0.1
EMPTY_POLL_CEILING = 2
SMALL_CONSUME_CEILING = 2
HEARTBEAT_CEILING = 11
COMMIT_CEILING = 28
#: What quotas on all that they may be on cost more; with none they cost no call.
QUOTA_CALLS = 13
PARTITIONS = 50
PRODUCE_VERSION, FETCH_VERSION = 13, 17


def in_node(path: Path, work: Callable[[Wire, bytes], Any]) -> None:
    """Run `work(wire, topic id)` beside a node whose acknowledgements need no sync."""

    async def main() -> None:
        ports = open_ports(asyncio.get_running_loop())
        properties = default_properties(str(path), host="127.0.0.1", port=0, controller_port=0)
        config = BrokerConfig.from_properties(properties | SETTINGS)
        node = Node(config, ports)
        try:
            await node.start()
            # A writer whose writes seem slow, as on a busy machine, leaves the hot path for a
            # second. With its clock stopped, they never do.
            writer, stopped = node.broker.writer, ports.clock.monotonic_ns()
            writer._now_ns, writer._not_inline_before = lambda: stopped, -1
            wire = Wire(node)
            create = CreateTopicsRequest(topics=[CreatableTopic("t", PARTITIONS, 1)])
            await wire.ask(create, 5)
            await work(wire, node.broker.image.topics.by_name["t"].id)
            wire.connection.connection_lost(None)
        finally:
            await node.stop()
            ports.close()

    asyncio.run(main())


def produce_request(topic_id: bytes, partitions: int = 1) -> ProduceRequest:
    batch = bytes(build_batch([(None, b"x" * 100, wall_ms(), ())]))
    data = TopicProduceData(
        topic_id=topic_id,
        partition_data=[PartitionProduceData(at, batch) for at in range(partitions)],
    )
    return ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[data])


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "data"


def test_one_event_per_request(path: Path) -> None:
    async def work(wire: Wire, topic_id: bytes) -> None:
        message = produce_request(topic_id)
        answer = await wire.ask(message, PRODUCE_VERSION)
        size = len(await wire.ask(message, PRODUCE_VERSION)) + 8
        assert len(answer) + 8 == size
        data = request(message, PRODUCE_VERSION) * IN_FLIGHT
        calls = await wire.calls_per_request(data, size * IN_FLIGHT)
        assert 0 < calls <= PRODUCE_CEILING, calls

    in_node(path, work)


def test_one_event_per_request_within_quotas(path: Path) -> None:
    async def work(wire: Wire, topic_id: bytes) -> None:
        entity = [EntityData("client-id", None)]
        keys = ("producer_byte_rate", "consumer_byte_rate", "request_percentage")
        ops = [OpData(key, 1e9) for key in keys]
        await wire.ask(AlterClientQuotasRequest([EntryData(entity, ops)]), 1)
        message = produce_request(topic_id)
        await wire.ask(message, PRODUCE_VERSION)
        size = len(await wire.ask(message, PRODUCE_VERSION)) + 8
        data = request(message, PRODUCE_VERSION) * IN_FLIGHT
        calls = await wire.calls_per_request(data, size * IN_FLIGHT)
        assert 0 < calls <= PRODUCE_CEILING + QUOTA_CALLS, calls

    in_node(path, work)


def test_many_partitions_per_request(path: Path) -> None:
    async def work(wire: Wire, topic_id: bytes) -> None:
        message = produce_request(topic_id, PARTITIONS)
        size = len(await wire.ask(message, PRODUCE_VERSION)) + 8
        data = request(message, PRODUCE_VERSION) * IN_FLIGHT
        calls = await wire.calls_per_request(data, size * IN_FLIGHT) / PARTITIONS
        assert 0 < calls <= PARTITION_CEILING, calls
        wire.feed(data)
        assert len(wire.connection.pending) == IN_FLIGHT, "none waits for the one before it"

    in_node(path, work)


def fetch_request(**fields: Any) -> FetchRequest:
    return FetchRequest(max_wait_ms=0, min_bytes=1, max_bytes=1 << 20, **fields)


def test_an_empty_poll_of_a_session(path: Path) -> None:
    async def work(wire: Wire, topic_id: bytes) -> None:
        partitions = [
            FetchPartition(at, fetch_offset=0, partition_max_bytes=1 << 20)
            for at in range(PARTITIONS)
        ]
        topics = [FetchTopic(topic_id=topic_id, partitions=partitions)]
        answer = await wire.ask(fetch_request(topics=topics, session_epoch=0), 17)
        session = codec.decode(FetchResponse, FETCH_VERSION, answer, 1).session_id
        assert session
        counter = Counter()
        polls = [
            request(fetch_request(session_id=session, session_epoch=epoch), FETCH_VERSION)
            for epoch in range(1, 1 + 2 * ROUNDS)
        ]
        for number, poll in enumerate(polls):
            start = len(wire.transport.sent)
            sys.setprofile(counter if number >= ROUNDS else None)
            wire.feed(poll)
            while len(wire.transport.sent) == start:
                await asyncio.sleep(0)
            sys.setprofile(None)
        calls = counter.calls / ROUNDS
        assert 0 < calls <= EMPTY_POLL_CEILING, calls

    in_node(path, work)


def test_idle_partitions_cost_no_call_without_a_session(path: Path) -> None:
    async def work(wire: Wire, topic_id: bytes) -> None:
        calls = []
        for count in (2, PARTITIONS):
            partitions = [FetchPartition(at, partition_max_bytes=1 << 20) for at in range(count)]
            message = fetch_request(topics=[FetchTopic("", topic_id, partitions)])
            size = len(await wire.ask(message, FETCH_VERSION)) + 8
            data = request(message, FETCH_VERSION) * IN_FLIGHT
            calls.append(await wire.calls_per_request(data, size * IN_FLIGHT))
        assert 0 < calls[1] < calls[0] + 1, calls

    in_node(path, work)


def test_a_small_consume(path: Path) -> None:
    async def work(wire: Wire, topic_id: bytes) -> None:
        await wire.ask(produce_request(topic_id), PRODUCE_VERSION)
        partitions = [FetchPartition(0, fetch_offset=0, partition_max_bytes=1 << 20)]
        topics = [FetchTopic(topic_id=topic_id, partitions=partitions)]
        message = fetch_request(topics=topics, session_epoch=-1)
        size = len(await wire.ask(message, FETCH_VERSION)) + 8
        assert size > 160
        data = request(message, FETCH_VERSION) * IN_FLIGHT
        calls = await wire.calls_per_request(data, size * IN_FLIGHT)
        assert 0 < calls <= SMALL_CONSUME_CEILING, calls

    in_node(path, work)


async def member(wire: Wire) -> tuple[int, str]:
    """Generation and id of the only member of the group "g"."""
    while True:
        found = codec.decode(
            FindCoordinatorResponse, 2, await wire.ask(FindCoordinatorRequest("g"), 2)
        )
        if not found.error_code:
            break
    protocols = [JoinGroupRequestProtocol("range", b"")]
    join = JoinGroupRequest("g", 30_000, 30_000, "", "static", "consumer", protocols)
    joined = codec.decode(JoinGroupResponse, 5, await wire.ask(join, 5))
    assert not joined.error_code
    share = [SyncGroupRequestAssignment(joined.member_id, b"all")]
    sync = SyncGroupRequest("g", joined.generation_id, joined.member_id, assignments=share)
    synced = codec.decode(SyncGroupResponse, 2, await wire.ask(sync, 2))
    assert not synced.error_code
    return joined.generation_id, joined.member_id


def test_heartbeats_and_commits_of_a_member(path: Path) -> None:
    async def work(wire: Wire, topic_id: bytes) -> None:
        del topic_id
        generation, member_id = await member(wire)
        topics = [OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(0, 42)])]
        commit = OffsetCommitRequest("g", generation, member_id, topics=topics)
        beat = HeartbeatRequest("g", generation, member_id)
        for message, version, ceiling in (
            (beat, 3, HEARTBEAT_CEILING),
            (commit, 7, COMMIT_CEILING),
        ):
            size = len(await wire.ask(message, version)) + 8
            data = request(message, version) * IN_FLIGHT
            calls = await wire.calls_per_request(data, size * IN_FLIGHT)
            assert 0 < calls <= ceiling, calls

    in_node(path, work)
