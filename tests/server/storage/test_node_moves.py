"""AlterReplicaLogDirs: a replica moves to another log directory while it is written to."""

import asyncio

import pytest

from barnabas.server.datapath.log.access import Work
from barnabas.testing.sim import DiskFault
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.alter_replica_log_dirs_request import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)
from barnabas.wire.messages.alter_replica_log_dirs_response import AlterReplicaLogDirsResponse
from barnabas.wire.messages.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from barnabas.wire.messages.delete_records_response import DeleteRecordsResponse
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from barnabas.wire.messages.describe_log_dirs_request import DescribeLogDirsRequest
from barnabas.wire.messages.describe_log_dirs_response import DescribeLogDirsResponse
from tests.server.calm import calm, records
from tests.server.log.conflicts import UNDER_WAY, is_barred
from tests.server.other_broker import BROKER, configure
from tests.server.storage.directories import TWO, assigned, homes, online

pytestmark = pytest.mark.simulated

RATE = "replica.alter.log.dirs.io.max.bytes.per.second"


async def move(s, path, topic="t", index=0):
    wanted = AlterReplicaLogDir(path, [AlterReplicaLogDirTopic(topic, [index])])
    answer = await s.ask(AlterReplicaLogDirsRequest([wanted]), AlterReplicaLogDirsResponse)
    return answer.results[0].partitions[0].error_code


async def copies(s):
    """Whether each log directory that has the partition holds a future replica."""
    answer = await s.ask(DescribeLogDirsRequest(None), DescribeLogDirsResponse)
    return {
        d.log_dir: p.is_future_key for d in answer.results for t in d.topics for p in t.partitions
    }


async def fill(s, count=8, **configs):
    await s.create("t", internal_segment_bytes="4000", file_delete_delay_ms="0", **configs)
    values = [b"%d" % number + bytes(1_000) for number in range(count)]
    for value in values:
        await s.produce("t", s.batch(value))
    assert homes(s) == {0: "/data"}
    return values


async def everything(s, offset=0):
    found = []
    while some := records((await s.fetch("t", offset + len(found))).records):
        found += [each.value for each in some]
    return found


async def settled(s):
    while s.broker.replication.moves.moves:
        await s.sleep(5)
    await s.sleep(500)


def left_in(s, path):
    return [name for name in s.node.host.ports.disk.list_dir(path) if name.startswith("t-0")]


@pytest.mark.parametrize("mode", ["synced", "page-cache"])
def test_a_replica_moves_there_and_back_without_an_error_for_its_producer(mode):
    async def scenario(s):
        values = await fill(s)
        for path, former in (("/more", "/data"), ("/data", "/more")):
            assert await move(s, path) == ErrorCode.NONE
            while s.broker.replication.moves.moves:
                values.append(b"%d" % len(values) + bytes(300))
                assert (await s.produce("t", s.batch(values[-1]))).error_code == ErrorCode.NONE
            await settled(s)
            assert homes(s) == assigned(s) == {0: path}
            assert (left_in(s, path), left_in(s, former)) == (["t-0"], [])
            assert await everything(s) == values
        await s.restart("kill")
        assert await everything(s) == values

    calm(scenario, {**TWO, "barnabas.ack.mode": mode})


@pytest.mark.parametrize("after_ms", range(0, 60, 4))
def test_a_power_cut_during_a_move_loses_nothing_and_the_move_resumes(after_ms):
    async def scenario(s):
        values = await fill(s)
        topics = [DeleteRecordsTopic("t", [DeleteRecordsPartition(0, 2)])]
        await s.ask(DeleteRecordsRequest(topics, 5_000), DeleteRecordsResponse)
        await move(s, "/more")
        until = s.now + after_ms
        while s.now < until:
            values.append(b"%d" % len(values))
            await s.produce("t", s.batch(values[-1]))
        await s.restart("power")
        await s.sleep(100)
        await settled(s)
        assert await everything(s, 2) == values[2:]
        assert (await s.fetch("t", 1)).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        assert homes(s) == assigned(s) == {0: "/more"}

    calm(scenario, TWO)


@pytest.mark.effect_of(
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "runtime:replica.alter.log.dirs.io.max.bytes.per.second",
)
def test_a_throttled_move_shows_as_a_future_replica_and_can_be_cancelled():
    async def scenario(s):
        values = await fill(s)
        await configure(s, BROKER, "1", {RATE: 1_000})
        await move(s, "/more")
        await s.sleep(5_000)
        assert await copies(s) == {"/data": False, "/more": True}
        assert await move(s, "/data") == ErrorCode.NONE
        await s.sleep(2_000)
        assert (await copies(s), left_in(s, "/more")) == ({"/data": False}, [])
        await move(s, "/more")
        await s.sleep(12_000)
        assert await copies(s) == {"/more": False}
        assert await everything(s) == values

    calm(scenario, TWO)


@pytest.mark.slow
@pytest.mark.parametrize("after_ms", range(0, 40, 5))
def test_a_topic_may_be_deleted_during_a_move(after_ms):
    async def scenario(s):
        await fill(s)
        await move(s, "/more")
        await asyncio.sleep(after_ms / 1000)
        await s.ask(DeleteTopicsRequest([DeleteTopicState("t")]), DeleteTopicsResponse)
        await s.sleep(61_000)
        assert left_in(s, "/data") == left_in(s, "/more") == []
        assert await online(s) == {"/data": True, "/more": True}

    calm(scenario, TWO)


def test_a_failing_target_goes_offline_and_the_replica_stays():
    async def scenario(s):
        values = await fill(s)
        s.node.host.disk.faults.rules.append(DiskFault("write", path="/more/t-0", skip=2))
        await move(s, "/more")
        await settled(s)
        assert await online(s) == {"/data": True, "/more": False}
        assert await everything(s) == values
        assert await move(s, "/more") == ErrorCode.KAFKA_STORAGE_ERROR

    calm(scenario, TWO)


def test_invalid_moves_are_refused():
    async def scenario(s):
        await fill(s, 1)
        await s.create("x" * 249)
        assert await move(s, "/more/../elsewhere") == ErrorCode.LOG_DIR_NOT_FOUND
        assert await move(s, "/more", "../t") == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await move(s, "/more", index=-1) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await move(s, "/data", "x" * 249) == ErrorCode.INVALID_TOPIC_EXCEPTION
        await configure(s, BROKER, "1", {"cordoned.log.dirs": "/more"})
        assert await move(s, "/more") == ErrorCode.INVALID_REPLICA_ASSIGNMENT
        assert not s.broker.replication.moves.moves

    calm(scenario, TWO)


@pytest.mark.parametrize("running", UNDER_WAY)
def test_a_move_waits_only_for_conflicting_work_on_the_log(running):
    async def scenario(s):
        values, access = await fill(s), s.hosted("t").log.access
        access.begin(running)
        assert await move(s, "/more") == ErrorCode.NONE
        await s.sleep(2_000)
        assert homes(s)[0] == ("/data" if is_barred(Work.MOVE, running) else "/more")
        access.end(running)
        await settled(s)
        assert (homes(s)[0], await everything(s)) == ("/more", values)

    calm(scenario, TWO)
