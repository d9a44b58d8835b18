"""With `gather.ms`, steady traffic is read once in each interval, and nothing else waits."""

import asyncio
from contextlib import asynccontextmanager
from random import Random

import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.gathering import Gathering
from barnabas.sync import Consumer, Producer
from tests.sim.stream_world import StreamWorld
from tests.support.waiting import PATIENCE_S

INTERVAL = 100
PROMPT_MS = 25
"""In simulated time, a record that does not wait is read this soon after its acknowledgement."""


def waits(*reads, interval=INTERVAL, min_bytes=1):
    """The wait after each read. A negative time is that of a read that finds nothing."""
    rule, found = Gathering(interval, min_bytes), []
    for now in reads:
        rule.read(abs(now), found=10 * (now >= 0))
        found.append(rule.wait_ms(abs(now)))
    return found


def test_only_steady_traffic_waits():
    assert waits(0, 100, 300) == [0, 0, 0]
    assert waits(0, 99, 205, 404) == [0, 100, 100, 100]
    assert waits(0, 99, 299) == [0, 100, 0]
    assert waits(0, 1, -101, 110) == [0, 100, 0, 0]
    assert waits(0, 0, interval=0) == waits(0, 1, min_bytes=2) == [0, 0]


def test_a_sender_that_awaits_the_reader_is_seldom_held_up_and_a_load_is_gathered_again():
    rule, now, round_trip_ms = Gathering(INTERVAL), 0, 10
    for _ in range(2_000):
        rule.read(now, found=1)
        now += max(rule.wait_ms(now), round_trip_ms)
    assert now <= 1.1 * 2_000 * round_trip_ms
    reads, end = [now], now + 50 * INTERVAL
    while now < end:
        now += max(rule.wait_ms(now), 1)
        rule.read(now, found=now - reads[-1])
        reads.append(now)
    assert reads[-1] - reads[-11] == 10 * INTERVAL


class Reader:
    """Takes all records at each notification, as the consumer and Streams do."""

    def __init__(self, sim, cluster, config):
        self.sim, self.now = sim, cluster.ports.clock.monotonic_ms
        self.fetcher = Fetcher(cluster, config, self._take)
        self.wakes, self.values, self.sent, self.read = [], [], {}, {}

    def _take(self):
        before = len(self.values)
        while (batch := self.fetcher.core.take()) is not None:
            self.values += [int(each.value) for each in batch.records]
        self.read |= dict.fromkeys(self.values[before:], self.now())
        self.wakes += [self.now()] * (len(self.values) > before)
        self.fetcher.pump()

    async def send(self, partition):
        number = len(self.sent)
        self.sent[number] = None
        await self.sim.send("t", [(None, b"%d" % number)], partition=partition)
        self.sent[number] = self.now()

    async def stream(self, partitions, count, pause_ms=5):
        """Send to these partitions in turn, without waiting for acknowledgements."""
        sending = []
        for number in range(count):
            sending.append(asyncio.ensure_future(self.send(partitions[number % len(partitions)])))
            await asyncio.sleep(pause_ms / 1000)
        await asyncio.gather(*sending)

    def delays(self):
        assert sorted(self.values) == list(self.sent)
        return [self.read[number] - at for number, at in self.sent.items()]


@asynccontextmanager
async def reading(sim, partitions, interval=INTERVAL, **settings):
    await sim.create("t", partitions)
    await asyncio.sleep(1)
    async with Cluster(sim.cluster.ports, sim.addresses) as cluster:
        reader = Reader(sim, cluster, FetchConfig(gather_ms=interval, **settings))
        async with reader.fetcher as fetcher:
            await fetcher.assign({("t", each): 0 for each in range(partitions)})
            fetcher.pump()
            await asyncio.sleep(1)
            yield reader


def simulate(scenario, brokers=1):
    StreamWorld(brokers=brokers).run(lambda sim: sim.client(scenario(sim)))


@pytest.mark.simulated
@pytest.mark.parametrize("sessions", [False, True])
def test_three_nodes_wake_a_reader_once_in_each_interval(sessions):
    async def scenario(sim):
        async with reading(sim, 3, sessions=sessions) as reader:
            await reader.stream([0, 1, 2], 100, pause_ms=10)
            await asyncio.sleep(1)
            assert 9 <= len(reader.wakes) <= 14
            assert max(reader.delays()) <= INTERVAL + PROMPT_MS

    simulate(scenario, brokers=3)


@pytest.mark.simulated
def test_a_quiet_nodes_record_does_not_wait_and_overtakes_no_earlier_one(seed):
    async def scenario(sim):
        chance = Random(seed)
        async with reading(sim, 2, fetch_max_wait_ms=70) as reader:
            busy, lone = asyncio.ensure_future(reader.stream([0], 130, pause_ms=30)), []
            for _ in range(4):
                await asyncio.sleep(0.85 + chance.random() / 10)
                lone.append(len(reader.sent))
                await reader.send(1)
            await busy
            await asyncio.sleep(1)
            for number in lone:
                assert reader.delays()[number] <= PROMPT_MS
                earlier = [n for n, at in reader.sent.items() if at < reader.sent[number] - 10]
                assert max(map(reader.read.get, earlier)) <= reader.read[number]

    simulate(scenario, brokers=3)


@pytest.mark.simulated
def test_a_record_that_is_sent_when_the_last_was_read_seldom_waits():
    async def scenario(sim):
        async with reading(sim, 1) as reader:
            for number in range(60):
                await reader.send(0)
                while number not in reader.read:
                    await asyncio.sleep(0.005)
            assert sum(each > PROMPT_MS for each in reader.delays()) <= 5

    simulate(scenario)


@pytest.mark.simulated
def test_sparse_records_neither_wait_nor_cost_more_requests():
    async def scenario(sim):
        async with reading(sim, 1, fetch_max_wait_ms=5_000) as reader:
            await reader.stream([0], 20)
            await asyncio.sleep(0.3)
            before = sim.requests()["Fetch"]
            await reader.stream([0], 10, pause_ms=150)
            assert sim.requests()["Fetch"] - before == 10
            assert max(reader.delays()[20:]) <= PROMPT_MS

    simulate(scenario)


@pytest.mark.simulated
@pytest.mark.parametrize("limit", ["fetch_max_bytes", "max_partition_fetch_bytes"])
@pytest.mark.parametrize("cause", ["seek", "resume"])
def test_a_backlog_does_not_wait(limit, cause):
    async def scenario(sim):
        async with reading(sim, 4, 10_000, sessions=True, **{limit: 1}) as reader:
            core, names = reader.fetcher.core, [("t", each) for each in (1, 2, 3)]
            for name in names:
                core.pause(name, True)
            reader.fetcher.pump()
            await asyncio.sleep(1)
            await reader.stream([1, 2, 3], 30, pause_ms=20)
            await reader.stream([0], 3, pause_ms=50)
            assert len(reader.values) == 2  # the third is held back
            for name in names:
                core.pause(name, False)
            if cause == "seek":
                reader.fetcher.pump()
                await asyncio.sleep(1)
                await reader.stream([0], 3, pause_ms=50)
                reader.values.clear()
                for name in [("t", 0), *names]:
                    core.add(name, 0)
            reader.fetcher.pump()
            await asyncio.sleep(1)
            assert sorted(reader.values) == list(reader.sent)

    simulate(scenario)


@pytest.mark.simulated
def test_a_silent_node_delays_the_others_by_one_interval_once():
    async def scenario(sim):
        async with reading(sim, 3) as reader:
            await reader.stream([0, 1, 2], 30, pause_ms=10)
            await asyncio.sleep(0.01)
            silent = sim.cluster.metadata.leader("t", 2)
            sim.world.network.partition([f"node-{silent}"], ["client"])
            await reader.stream([0, 1], 100, pause_ms=10)
            await asyncio.sleep(0.5)
            delays = [reader.read[number] - reader.sent[number] for number in range(30, 130)]
            assert max(delays) <= 2 * INTERVAL + PROMPT_MS
            assert max(delays[50:]) <= INTERVAL + PROMPT_MS

    simulate(scenario, brokers=3)


@pytest.mark.simulated
def test_fetch_min_bytes_keeps_its_meaning():
    async def scenario(sim):
        async with reading(sim, 1, fetch_min_bytes=1_500, fetch_max_wait_ms=60_000) as reader:
            await reader.stream([0], 150)
            assert 2 <= len(reader.wakes) <= len(reader.values) // 15

    simulate(scenario)


def test_a_consumer_that_gathers_reads_a_backlog_and_a_seek_without_waiting(node):
    node.create_topic("gathered", 3)
    at, patience_ms = {"bootstrap.servers": node.bootstrap_servers}, int(1000 * PATIENCE_S)
    with Producer(at) as producer:
        for number in range(12):
            producer.send("gathered", b"%d" % number, partition=number % 3).result(PATIENCE_S)
    with Consumer(at, gather_ms=100 * patience_ms, fetch_max_bytes=1) as consumer:
        for _ in range(2):
            consumer.assign({("gathered", each): 0 for each in range(3)})
            found = [int(consumer.get_many(1, timeout_ms=patience_ms)[0].value) for _ in range(12)]
            assert sorted(found) == list(range(12))
