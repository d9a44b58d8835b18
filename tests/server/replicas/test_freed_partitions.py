"""A partition that is deleted or stopped is freed without the cycle collector."""

import asyncio
import gc
from collections import Counter

import pytest

from barnabas.server.datapath.log.appender import Appender
from barnabas.server.datapath.log.log import Log
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.datapath.replicas.topic_counters import TopicCounters
from barnabas.server.datapath.state.replica import Replica
from barnabas.server.log.segment import Segment
from barnabas.testing.sim import SimDisk
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from tests.server.calm import calm
from tests.server.log.world import TOPIC_ID, World
from tests.server.storage.replicated import create_replicated, in_cluster

KINDS = (Log, Appender, Segment, HostedPartition, Replica)
#: Longer than the writer keeps a log's newest batches in memory.
LINGER_MS = 5_000


@pytest.fixture(autouse=True)
def _no_collector():
    was_enabled = gc.isenabled()
    gc.collect()
    gc.disable()
    yield
    if was_enabled:
        gc.enable()


def alive():
    return Counter(type(each).__name__ for each in gc.get_objects() if type(each) in KINDS)


@pytest.mark.slow
def test_a_stopped_partition_is_freed_while_its_log_stays_open():
    log, before = World(SimDisk()).open(), alive()["HostedPartition"]
    hosted = HostedPartition(Replica(1, "t", TOPIC_ID, 0), log, TopicCounters(), validate_all=False)
    hosted.awaited[hosted] = None
    assert alive()["HostedPartition"] == before + 1
    hosted.stop(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    del hosted
    assert alive()["HostedPartition"] == before


async def use_and_delete(s, partitions, before):
    for _ in range(4):
        for index in range(partitions):
            assert not (await s.produce("t", s.batch(b"v" * 400_000), index=index)).error_code
            assert not (await s.produce("t", s.batch(b"v"), index=index)).error_code
    await s.fetch("t", session_epoch=-1)
    assert alive()["HostedPartition"] >= before["HostedPartition"] + partitions
    parked = asyncio.ensure_future(s.fetch("t", 8, max_wait_ms=500, min_bytes=1))
    request = DeleteTopicsRequest([DeleteTopicState("t")], timeout_ms=5_000)
    assert not (await s.ask(request, DeleteTopicsResponse)).responses[0].error_code
    await parked
    await s.sleep(LINGER_MS)
    assert alive() - before == {}


@pytest.mark.simulated
@pytest.mark.parametrize(
    "configs",
    [{}, {"barnabas_ack_mode": "page-cache", "flush_ms": "3600000"}, {"segment_bytes": "1048576"}],
    ids=["plain", "flush timer", "rolled"],
)
@pytest.mark.slow
def test_a_deleted_topic_is_freed(configs):
    async def scenario(s):
        before = alive()
        await s.create("t", 3, **configs)
        await use_and_delete(s, 3, before)

    calm(scenario)


@pytest.mark.simulated
def test_a_deleted_topic_is_freed_on_its_leader_and_its_followers():
    async def scenario(cluster, s):
        before = alive()
        await create_replicated(cluster, s, "t")
        await use_and_delete(s, 1, before)

    in_cluster(scenario)
