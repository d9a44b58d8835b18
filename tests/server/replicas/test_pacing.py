"""What happens to Produce requests while they wait for a follower that has too much to copy."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest

from barnabas.client.node_status import node_status
from barnabas.records.builder import build_batch
from barnabas.server.datapath.replicas.topic_counters import TopicTable
from barnabas.server.monitoring.metrics.replication import replication
from barnabas.testing.sim import SimWorld
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import CreateTopicsResponse
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from tests.sim.cluster_hosts import BOTH, BROKER, SimCluster
from tests.sim.node_host import PORT, connect

pytestmark = pytest.mark.simulated

RATE = 2_000_000
REPLICAS = ([1, 2], [1, 2], [1, 3])


class Rig:
    """Broker 1 leads three partitions, and reaches its followers at `RATE`."""

    def __init__(self) -> None:
        self.world = SimWorld(1)
        self.cluster = SimCluster(self.world, [BOTH, BROKER, BROKER])

    async def start(self, replicas) -> None:
        self.cluster.format()
        for machine in self.cluster.machines:
            machine.start()
        await self.cluster.healthy()
        places = [CreatableReplicaAssignment(*each) for each in enumerate(replicas)]
        request = CreateTopicsRequest([CreatableTopic("t", -1, -1, places)], 5000)
        await (await self.connect()).request(request, CreateTopicsResponse)
        await asyncio.sleep(2)
        for name in ("n2", "n3"):
            self.world.network.limit("n1", name, RATE)

    async def connect(self):
        ports = self.world.host("client").ports
        return await connect(ports, self.cluster[1].host.address, timeout_ms=120_000)

    def end_offset(self, index: int) -> int:
        return self.cluster[1].node.broker.partitions.opened("t", index).log.end_offset

    def isr(self, index: int) -> set[int]:
        return set(self.cluster[1].node.broker.image.topics.partition("t", index).isr)

    async def troubles(self) -> list[tuple[str, str]]:
        """What the leader tells `barnabas doctor`."""
        status = await node_status(await self.connect())
        return [(each.kind, each.subject) for each in status.conditions]

    def held_s(self, cause: str, name: str) -> float:
        page = "".join(replication(self.cluster[1].node.broker.replication, TopicTable()))
        return float(
            page.split(f'held_back_seconds_total{{cause="{cause}",name="{name}"}}')[1].split()[0]
        )

    async def write(self, client, index, nbytes, acks=-1, timeout_ms=60_000, topic="t"):
        """The error code, and the seconds that the response took."""
        began_us = self.world.loop.now_us
        request = produce(index, nbytes, acks, timeout_ms, topic)
        response = await client.request(request, ProduceResponse, version=12)
        code = response.responses[0].partition_responses[0].error_code
        return code, (self.world.loop.now_us - began_us) / 1e6

    @asynccontextmanager
    async def flooding(self, index: int, nbytes: int):
        """One connection keeps 4 MB unanswered. Yields a list with an entry for each response."""
        client, answered = await self.connect(), []

        async def lane() -> None:
            while True:
                answered.append(await self.write(client, index, nbytes))

        lanes = [asyncio.ensure_future(lane()) for _ in range(4_000_000 // nbytes)]
        yield answered
        for each in lanes:
            each.cancel()


def produce(index: int, nbytes: int, acks: int, timeout_ms: int, name="t") -> ProduceRequest:
    batch = bytes(build_batch([(None, bytes(nbytes), 1, ())]))
    topic = TopicProduceData(name, partition_data=[PartitionProduceData(index, batch)])
    return ProduceRequest(None, acks, timeout_ms, [topic])


def scenario(test, replicas=REPLICAS):
    def run() -> None:
        rig = Rig()

        async def main() -> None:
            await rig.start(replicas)
            await test(rig)

        rig.world.run(main())

    return run


@scenario
async def test_a_request_that_times_out_while_it_waits_is_not_appended(rig) -> None:
    rig.world.network.cut("n2", "n1", PORT)
    first = asyncio.ensure_future(rig.write(await rig.connect(), 0, 900_000))
    await asyncio.sleep(0.2)
    code, seconds = await rig.write(await rig.connect(), 0, 200_000, timeout_ms=1_000)
    assert (code, rig.end_offset(0)) == (ErrorCode.REQUEST_TIMED_OUT, 1)
    assert 0.7 < seconds < 1.5
    rig.world.network.heal()
    assert (await first)[0] == 0


@scenario
async def test_a_flood_passes_a_stuck_follower_at_the_speed_that_it_had(rig) -> None:
    client, acknowledged = await rig.connect(), []

    async def flood() -> None:
        while True:
            acknowledged.append(await rig.write(client, 0, 100_000, acks=1))

    flooding = asyncio.ensure_future(flood())
    await asyncio.sleep(3)
    rig.world.network.cut("n2", "n1", PORT)
    before = len(acknowledged)
    await asyncio.sleep(4)
    flooding.cancel()
    assert rig.isr(0) == {1, 2}
    assert RATE < (len(acknowledged) - before) * 100_000 < 4.5 * RATE


@scenario
async def test_steady_writes_with_acks_1_hardly_wait_for_a_stuck_follower(rig) -> None:
    """Their rounds are too small to show the follower's speed."""
    rig.world.network.limit("n1", "n2", 100 * RATE)
    client, waits = await rig.connect(), []
    for step in range(700):
        if step == 200:
            rig.world.network.cut("n2", "n1", PORT)
        waits.append((await rig.write(client, 0, 20_000, acks=1))[1])
        await asyncio.sleep(0.01)
    assert sum(waits) < 1


@scenario
async def test_records_with_acks_0_go_on_when_their_producer_leaves(rig) -> None:
    rig.world.network.limit("n1", "n2", 600_000)
    async with rig.flooding(0, 900_000):
        await asyncio.sleep(0.1)
        client = await rig.connect()
        for _ in range(5):
            client.send(produce(1, 150_000, 0, 0), None, lambda *_: None, version=12)
        await asyncio.sleep(0.01)
        assert rig.end_offset(1) == 0
        client.close()
        assert await rig.cluster.until(lambda: rig.end_offset(1) == 5, 0.2)


@pytest.mark.slow
@scenario
async def test_small_requests_get_as_many_bytes_through_as_large_ones(rig) -> None:
    async with rig.flooding(0, 200_000) as large, rig.flooding(1, 10_000) as small:
        await asyncio.sleep(10)
    shares = len(large) * 200_000, len(small) * 10_000
    assert sum(shares) > 8 * RATE
    assert min(shares) > sum(shares) / 4


@scenario
async def test_a_stuck_follower_does_not_hold_up_partitions_that_it_does_not_have(rig) -> None:
    rig.world.network.cut("n2", "n1", PORT)
    async with rig.flooding(0, 200_000):
        await asyncio.sleep(1)
        code, seconds = await rig.write(await rig.connect(), 2, 100)
    assert (code, seconds < 0.1) == (0, True)


@scenario
async def test_a_partition_that_a_follower_has_dropped_does_not_hold_up_its_others(rig) -> None:
    fetcher = rig.cluster[2].node.broker.replication.fetchers[1]
    fetcher._pause(next(each for key, each in fetcher.partitions.items() if key[1] == 0))
    await asyncio.sleep(1)
    async with rig.flooding(0, 200_000) as answered:
        client = await rig.connect()
        for _ in range(10):
            code, seconds = await rig.write(client, 1, 100)
            assert (code, seconds < 1) == (0, True)
    assert not answered


@pytest.mark.slow
@partial(scenario, replicas=[[1, 2, 3]] * 2)
async def test_a_stuck_follower_leaves_a_quiet_partition_too(rig) -> None:
    rig.world.network.cut("n2", "n1", PORT)
    async with rig.flooding(0, 200_000):
        await asyncio.sleep(2)
        code, seconds = await rig.write(await rig.connect(), 1, 100)
    assert (code, seconds < 45) == (0, True)


@pytest.mark.slow
@partial(scenario, replicas=[[1, 2]] * 13)
async def test_a_partition_in_sync_does_not_wait_for_the_backlog_of_others(rig) -> None:
    await rig.cluster[2].stop()
    client = await rig.connect()
    for index in [*range(1, 13)] * 20:
        assert (await rig.write(client, index, 100_000))[0] == 0
    rig.cluster[2].start()
    waits = []
    for _ in range(20):
        await asyncio.sleep(0.3)
        waits.append((await rig.write(client, 0, 100))[1])
    assert 0.1 < max(waits) < 1.5, f"waited {max(waits):.1f} s"


@pytest.mark.slow
@partial(scenario, replicas=[[1, 2, 3]] * 2)
async def test_bystanders_wait_neither_for_the_turn_nor_for_the_memory_of_bulk_requests(
    rig,
) -> None:
    client, other = await rig.connect(), await rig.connect()
    alone = CreatableTopic("alone", -1, -1, [CreatableReplicaAssignment(0, [1])])
    await client.request(CreateTopicsRequest([alone], 5000), CreateTopicsResponse)
    async with AsyncExitStack() as stack:
        for _ in range(16):
            await stack.enter_async_context(rig.flooding(0, 1_000_000))
        for _ in range(10):
            await asyncio.sleep(0.5)
            for topic, *write in (("t", client, 1, 100, 1), ("alone", other, 0, 300_000, -1)):
                code, seconds = await rig.write(*write, topic=topic)
                assert (code, seconds < 0.05) == (0, True), f"{topic} waited {seconds} s"
        # With acks=all it waits for the followers' next fetches, but not for 16 MB of requests.
        assert (await rig.write(client, 1, 100))[1] < 2


@pytest.mark.slow
@scenario
async def test_very_many_light_producers_are_paced_too(rig) -> None:
    clients = [await rig.connect() for _ in range(300)]
    writes = asyncio.gather(*(rig.write(client, 0, 30_000, 1) for client in clients))
    await asyncio.sleep(1)
    assert rig.end_offset(0) * 30_000 < 2.5 * RATE
    assert {code for code, _ in await writes} == {0}


async def degrade(rig) -> None:
    """Slow broker 3 down under a flood, until it has left."""
    rig.world.network.limit("n1", "n3", RATE // 5)
    async with rig.flooding(0, 200_000):
        await asyncio.sleep(20)
        assert (rig.isr(0), await rig.troubles()) == ({1, 2, 3}, [("slow follower", "broker 3")])
        assert 18 < rig.held_s("follower", "3") <= 20
        assert await rig.cluster.until(lambda: rig.isr(0) == {1, 2}, 15), "it stayed"
        assert ("degraded follower", "broker 3") in await rig.troubles()


@pytest.mark.slow
@partial(scenario, replicas=[[1, 2, 3]] * 2)
async def test_a_degraded_follower_is_named_and_returns_after_its_repair(rig) -> None:
    await degrade(rig)
    assert rig.isr(1) == {1, 2, 3}  # it held nobody back there
    rig.world.network.limit("n1", "n3", 10 * RATE)
    await asyncio.sleep(20)
    assert rig.isr(0) == {1, 2}, "it flapped"
    assert await rig.cluster.until(lambda: rig.isr(0) == {1, 2, 3}, 25)
    assert not await rig.troubles()


@pytest.mark.slow
@partial(scenario, replicas=[[1, 2, 3]])
async def test_an_isr_that_needs_a_degraded_follower_takes_it_back_at_once(rig) -> None:
    await degrade(rig)
    rig.world.network.limit("n1", "n3", 10 * RATE)
    await rig.cluster[2].stop()
    assert await rig.cluster.until(lambda: rig.isr(0) == {1, 3}, 5)


@pytest.mark.slow
@partial(scenario, replicas=[[1, 2, 3]])
async def test_a_follower_stays_if_the_other_is_fast_only_in_bursts(rig) -> None:
    degraded = rig.cluster[1].node.broker.replication.degraded
    rig.world.network.limit("n1", "n3", RATE // 5)
    async with rig.flooding(0, 200_000):
        assert await rig.cluster.until(lambda: degraded.overtaken, 30)
        rig.world.network.limit("n1", "n2", RATE // 4)  # the trial has used up its allowance
        assert not await rig.cluster.until(lambda: rig.isr(0) != {1, 2, 3}, 45)


@pytest.mark.slow
@partial(scenario, replicas=[[1]])
async def test_a_disk_that_holds_producers_back_is_named_until_it_is_faster(rig) -> None:
    faults, (home,) = rig.cluster[1].host.disk.faults, rig.cluster[1].node.broker.log_directories
    faults.bandwidth = RATE
    async with rig.flooding(0, 200_000):
        await asyncio.sleep(10)
        assert await rig.troubles() == [("slow disk", home.path)]
        assert 7 < rig.held_s("disk", home.path) <= 10
    faults.bandwidth, client = 100 * RATE, await rig.connect()
    for _ in range(100):
        await asyncio.gather(rig.write(client, 0, 200_000), asyncio.sleep(0.1))
    assert not await rig.troubles()


@partial(scenario, replicas=[[1]])
async def test_a_hard_disk_under_a_light_load_is_not_blamed(rig) -> None:
    rig.cluster[1].host.disk.faults.stall_us, client = 40_000, await rig.connect()
    for _ in range(200):
        await rig.write(client, 0, 100)
    assert not await rig.troubles()


@pytest.mark.slow
@partial(scenario, replicas=[[1, 2, 3]])
async def test_equally_slow_followers_are_both_named(rig) -> None:
    async with rig.flooding(0, 200_000):
        await asyncio.sleep(10)
        assert sorted(await rig.troubles()) == [("slow follower", f"broker {n}") for n in (2, 3)]
