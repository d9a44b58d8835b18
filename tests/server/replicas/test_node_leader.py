"""A node as the leader of a follower that the test plays, well-behaved or not."""

import asyncio

import pytest

from barnabas.server.monitoring.metrics.replication import replication
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from tests.server.calm import records
from tests.server.other_broker import BROKER, TOPIC, beside, configure

pytestmark = pytest.mark.simulated

LAG = {"replica.lag.time.max.ms": "2000"}
RACKS = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}


def test_a_record_is_committed_when_the_follower_fetches_the_next_offset():
    async def scenario(s, other):
        await other.create([1, 2])
        producing = asyncio.ensure_future(s.produce("t", s.batch(b"a")))
        sent = await other.fetch(0, max_wait_ms=5_000)
        await s.sleep(1_000)
        assert [each.value for each in records(sent.records)] == [b"a"]
        assert (producing.done(), s.hosted("t").replica.high_watermark) == (False, 0)
        assert (await other.fetch(1)).high_watermark == 1
        assert (await producing).error_code == ErrorCode.NONE
        assert await s.values("t") == [b"a"]

    beside(scenario)


@pytest.mark.parametrize("configs", [{}, {"flush_messages": 1}])
def test_acks_1_does_not_wait_for_the_follower(configs):
    async def scenario(s, other):
        await other.create([1, 2], **configs)
        assert (await s.produce("t", s.batch(b"a"), acks=1)).error_code == ErrorCode.NONE
        assert await s.values("t") == []
        assert (await s.produce("t", s.batch(b"b"))).error_code == ErrorCode.REQUEST_TIMED_OUT

    beside(scenario)


def test_invalid_follower_fetches_do_not_advance_the_high_watermark():
    async def scenario(s, other):
        await other.create([1, 2])
        await s.produce("t", s.batch(b"a"), acks=1)
        earlier = await other.fetch(1, broker_epoch=other.epoch - 1)
        assert earlier.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        for offset in (2, 2**63 - 1, -1):
            assert (await other.fetch(offset)).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        for stranger in (1, 3):
            refused = await s.fetch("t", 1, replica_id=stranger, version=12)
            assert refused.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        diverged = await s.fetch("t", 5, replica_id=2, version=12, last_fetched_epoch=0)
        assert diverged.diverging_epoch.end_offset == 1
        await s.sleep(1_000)
        assert s.hosted("t").replica.high_watermark == 0

    beside(scenario)


@pytest.mark.effect_of("replica.lag.time.max.ms")
def test_a_follower_leaves_the_isr_when_it_lags_but_not_when_the_log_is_idle():
    async def scenario(s, other):
        await other.create([1, 2])
        await other.fetch(0)
        await s.sleep(60_000)
        await s.produce("t", s.batch(b"a"), acks=1)
        await s.sleep(900)
        assert other.isr() == [1, 2]
        await s.sleep(3_000)
        assert other.isr() == [1]
        assert await s.values("t") == [b"a"]
        await other.fetch(0)
        await s.sleep(500)
        assert other.isr() == [1]
        await other.fetch(1)
        await s.sleep(500)
        assert other.isr() == [1, 2]
        metrics = "".join(replication(s.broker.replication, s.broker.topic_counters))
        assert "kafka_server_replicamanager_isrshrinks_total 1\n" in metrics
        assert "kafka_server_replicamanager_isrexpands_total 1\n" in metrics

    beside(scenario, LAG)


def test_a_follower_that_waits_in_its_session_joins_when_it_is_unfenced():
    async def scenario(s, other):
        await other.create([1, 2])
        await other.heartbeat(want_fence=True)
        session = (await other.ask({0: 0}, session_epoch=0)).session_id
        await s.sleep(2_000)
        waiting = asyncio.ensure_future(
            other.ask({}, session_id=session, session_epoch=1, max_wait_ms=5_000)
        )
        await s.sleep(100)
        assert other.isr() == [1]
        await other.heartbeat()
        await s.sleep(500)
        assert other.isr() == [1, 2]
        await waiting

    beside(scenario)


@pytest.mark.effect_of("min.insync.replicas", "runtime:min.insync.replicas")
@pytest.mark.effect_of("topic:min.insync.replicas")
@pytest.mark.parametrize("where", ["file", "cluster", "topic"])
def test_too_few_in_sync_replicas_refuse_acks_all_and_commit_nothing(where):
    two = {"min.insync.replicas": "2"}

    async def scenario(s, other):
        await other.create([1, 2])
        if where != "file":
            await configure(s, *((TOPIC, "t") if where == "topic" else (BROKER, "")), two)
        await other.heartbeat(want_fence=True)
        await s.sleep(100)
        assert (await s.produce("t", s.batch(b"a"))).error_code == ErrorCode.NOT_ENOUGH_REPLICAS
        assert (await s.produce("t", s.batch(b"b"), acks=1)).error_code == ErrorCode.NONE
        await s.sleep(1_000)
        assert await s.values("t") == []
        await configure(s, TOPIC, "t", {"min.insync.replicas": 1})
        assert await s.values("t") == [b"b"]

    beside(scenario, two if where == "file" else {})


def test_an_incremental_fetch_skips_idle_partitions():
    async def scenario(s, other):
        await other.create([1, 2], partitions=50)
        session = (await other.ask(dict.fromkeys(range(50), 0), session_epoch=0)).session_id
        await s.produce("t", s.batch(b"a"), index=7, acks=1)
        (cached,) = s.broker.sessions
        assert [each.index for each in cached.dirty] == [7]
        answer = await other.ask({}, session_id=session, session_epoch=1)
        assert [each.partition_index for each in answer.responses[0].partitions] == [7]

    beside(scenario)


def test_a_followers_session_evicts_a_consumers_and_no_consumer_can_touch_it():
    async def scenario(s, other):
        await other.create([1, 2])
        topics = [FetchTopic("t", s.ids["t"], [FetchPartition(0)])]

        async def consumer(**session):
            return await s.ask(FetchRequest(topics=topics, **session), FetchResponse)

        assert (await consumer(session_epoch=0)).session_id
        session = (await other.ask({0: 0}, session_epoch=0)).session_id
        assert [each.id for each in s.broker.sessions] == [session]
        assert not (await consumer(session_epoch=0)).session_id
        taken = await consumer(session_id=session, session_epoch=1)
        assert taken.error_code == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        await consumer(session_id=session, session_epoch=-1)
        assert not (await other.ask({}, session_id=session, session_epoch=1)).error_code

    beside(scenario, {"max.incremental.fetch.session.cache.slots": "1"})


@pytest.mark.effect_of("leader.replication.throttled.rate")
@pytest.mark.effect_of("runtime:leader.replication.throttled.rate")
@pytest.mark.effect_of("topic:leader.replication.throttled.replicas")
@pytest.mark.effect_of("replication.quota.window.num", "replication.quota.window.size.seconds")
def test_the_leader_throttles_only_listed_replicas_outside_the_isr():
    async def scenario(s, other):
        await other.create([1, 2], leader_replication_throttled_replicas="0:1")
        await configure(s, BROKER, "1", {"leader.replication.throttled.rate": 1_000})
        await s.produce("t", s.batch(bytes(5_000)), acks=1)
        for _ in range(2):
            assert (await other.fetch(0)).records
        await other.heartbeat(want_fence=True)
        await s.sleep(1_000)
        assert not (await other.fetch(0)).records
        await s.sleep(4_100)  # two windows of two seconds have passed
        assert (await other.fetch(0)).records
        assert not (await other.fetch(0)).records
        await configure(s, TOPIC, "t", {"leader.replication.throttled.replicas": "0:2"})
        assert (await other.fetch(0)).records

    beside(
        scenario,
        {"replication.quota.window.num": "2", "replication.quota.window.size.seconds": "2"},
    )


@pytest.mark.effect_of("replica.selector.class")
@pytest.mark.parametrize(("settings", "sent_to"), [(RACKS, 2), ({}, -1)])
def test_a_consumer_is_sent_to_an_in_sync_follower_in_its_rack(settings, sent_to):
    async def scenario(s, other):
        await other.create([1, 2])
        assert (await s.fetch("t", rack_id="far")).preferred_read_replica == -1
        await other.fetch(0)
        assert (await s.fetch("t", rack_id="far")).preferred_read_replica == sent_to
        assert (await s.fetch("t", rack_id="near")).preferred_read_replica == -1
        await other.heartbeat(want_fence=True)
        await s.sleep(100)
        assert (await s.fetch("t", rack_id="far")).preferred_read_replica == -1

    beside(scenario, settings)


@pytest.mark.effect_of("offsets.commit.timeout.ms")
def test_a_commit_that_is_not_replicated_in_time_is_refused():
    async def scenario(s, other):
        await other.create([1, 2])
        await other.create([1, 2], name="__consumer_offsets")
        topics = [OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(0, 1)])]
        began = s.now
        answer = await s.ask(OffsetCommitRequest("g", topics=topics), OffsetCommitResponse, 7)
        assert answer.topics[0].partitions[0].error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert 12_000 <= s.now - began < 15_000

    beside(scenario, {"offsets.commit.timeout.ms": "12000"})


def test_delete_records_waits_for_live_followers():
    async def scenario(s, other):
        await other.create([1, 2])
        await s.produce("t", s.batch(b"a", b"b", b"c"), acks=1)
        await other.fetch(3)

        async def delete(offset):
            topics = [DeleteRecordsTopic("t", [DeleteRecordsPartition(0, offset)])]
            answer = await s.ask(DeleteRecordsRequest(topics, 2_000), DeleteRecordsResponse)
            found = answer.topics[0].partitions[0]
            return found.error_code, found.low_watermark

        await s.sleep(100)
        assert await delete(1) == (ErrorCode.REQUEST_TIMED_OUT, 0)
        deleting = asyncio.ensure_future(delete(2))
        await s.sleep(500)
        assert (await other.fetch(3, log_start=2)).log_start_offset == 2
        assert await deleting == (ErrorCode.NONE, 2)
        await other.heartbeat(want_fence=True)
        assert await delete(3) == (ErrorCode.NONE, 3)

    beside(scenario)
