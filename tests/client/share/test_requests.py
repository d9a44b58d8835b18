"""What a worker costs in requests and timers, and what it delays. All times are the simulator's."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from itertools import pairwise
from random import Random
from types import SimpleNamespace

import pytest

from barnabas import Reject
from barnabas.admin import NewTopic, OffsetSpec
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.producer.sender import Sender
from barnabas.client.share import processor
from barnabas.client.share.session import Session
from barnabas.client.share.settings import share_settings
from barnabas.testing.sim import SimWorld
from barnabas.testing.sim.loop import SimLoop
from barnabas.wire.messages.share_acknowledge_request import ShareAcknowledgeRequest
from barnabas.wire.messages.share_fetch_request import ShareFetchRequest
from tests.server.share.member import SMALL
from tests.sim.cluster_hosts import BOTH, SimCluster
from tests.sim.node_host import PORT
from tests.sim.queue_runtime import SameLoop

pytestmark = [pytest.mark.simulated, pytest.mark.slow]
GATHER_MS = 200


class Queue:
    """A queue with a partition on each node, and one worker that has run a job of each."""

    def __init__(self, monkeypatch):
        self.world, self.requests = SimWorld(1), Counter()
        self.ports = self.world.host("worker").ports
        self.now_ms, stamp = self.ports.clock.monotonic_ms, Session._stamp
        self.began, self.acknowledged_ms = {}, {}

        def counted(session, request):
            self.requests[type(request)] += 1
            for each in session.in_flight:
                for event in each.events:
                    self.acknowledged_ms.setdefault(event.value, self.now_ms())
            return stamp(session, request)

        ports = SimpleNamespace(clock=self.ports.clock, close=lambda: None)
        monkeypatch.setattr(Session, "_stamp", counted)
        monkeypatch.setattr(SimLoop, "call_soon_threadsafe", SimLoop.call_soon)
        monkeypatch.setattr(processor, "open_ports", lambda _: ports)

    async def handle(self, event):
        self.began[event.value] = self.now_ms()

    async def send(self, values, partition=0):
        """Return the time at which the node confirmed the last value."""
        sends = [await self.sender.send("jobs", each, partition=partition) for each in values]
        await sends[-1]
        return self.now_ms()

    @asynccontextmanager
    async def running(self, plan, size=1, **options):
        nodes = SimCluster(self.world, [BOTH] * size, SMALL)
        nodes.format()
        for node in nodes.machines:
            node.start()
        await nodes.healthy()
        servers = f"{nodes.machines[0].host.address}:{PORT}"
        setup = share_settings(["jobs"], {"bootstrap_servers": servers, "group_id": "g", **options})
        async with (
            Cluster(self.ports, setup.addresses, setup.client) as cluster,
            Sender(cluster, ProducerConfig(linger_ms=0)) as self.sender,
        ):
            self.admin = Admin.over(cluster)
            await self.admin.create_topics([NewTopic("jobs", size, 1)])
            runtime = SameLoop(self.ports, setup)
            await runtime.engine.open()
            worker = processor.ShareProcessor(runtime, plan)
            task = asyncio.create_task(worker.run())
            for partition in range(size):
                await self.send([b"0"], partition)
            assert await nodes.until(lambda: runtime.engine.confirmed.total() == size)
            await asyncio.sleep(1)
            self.requests.clear()
            yield
            worker.stop()
            assert (await task).unconfirmed == 0
            await runtime.engine.close()
        for node in nodes.machines:
            node.kill()


@pytest.fixture
def queue(monkeypatch):
    return Queue(monkeypatch)


def numbers(first, count):
    return [b"%d" % each for each in range(first, first + count)]


@pytest.mark.parametrize("places", [1, 16])
def test_fetches_carry_the_acknowledgements_of_a_backlog_and_of_single_jobs(queue, places):
    async def main():
        async with queue.running(processor.SharePlan(queue.handle, places)):
            await queue.send(numbers(1, 20 * places))
            await asyncio.sleep(0.45)
            assert len(queue.began) == 1 + 20 * places
            assert 20 <= queue.requests[ShareFetchRequest] <= 24
            for value in numbers(1000, 5):
                await queue.send([value])
                await asyncio.sleep(0.3)
            assert queue.requests[ShareAcknowledgeRequest] == 0
            assert queue.acknowledged_ms == queue.began

    queue.world.run(main())


@pytest.mark.parametrize(("gather_ms", "size"), [(0, 1), (GATHER_MS, 1), (GATHER_MS, 3)])
def test_gathering_delays_only_steady_jobs_and_no_acknowledgement(queue, gather_ms, size):
    async def main():
        options = {"gather_ms": gather_ms} if gather_ms else {}
        async with queue.running(processor.SharePlan(queue.handle, 40), size, **options):
            sent = {}
            for value in numbers(1, 100):
                sent[value] = await queue.send([value], int(value) % size)
                await asyncio.sleep(0.01)
            intervals = (queue.now_ms() - sent[b"1"]) // GATHER_MS
            fetches = queue.requests[ShareFetchRequest]
            await asyncio.sleep(1)
            assert fetches <= size * (intervals + 5) if gather_ms else fetches >= 100
            assert max(queue.began[each] - at for each, at in sent.items()) <= gather_ms + 20
            assert all(queue.acknowledged_ms[each] <= queue.began[each] + 5 for each in sent)
            after_pause = await queue.send([b"101"])
            await asyncio.sleep(1)
            assert queue.began[b"101"] <= after_pause + 20
            await queue.send(numbers(102, 300))
            await asyncio.sleep(1)
            # The first jobs of a burst trickle in, and look like steady traffic.
            starts = [queue.began[each] for each in numbers(142, 260)]
            assert max(b - a for a, b in pairwise(starts)) < GATHER_MS / 2

    queue.world.run(main())


def test_an_idle_worker_causes_no_write_and_two_requests_a_second(queue):
    async def main():
        async with queue.running(processor.SharePlan(queue.handle, 16, timeout_ms=1_000)):
            topics = await queue.admin.describe_topics(
                ["__share_group_state", "__consumer_offsets"]
            )
            ends = {
                (name, index): OffsetSpec.LATEST
                for name, topic in topics.items()
                for index in range(len(topic.partitions))
            }
            before = await queue.admin.list_offsets(ends)
            await asyncio.sleep(12)
            assert await queue.admin.list_offsets(ends) == before
            assert queue.requests.total() <= 25

    queue.world.run(main())


def test_each_job_has_its_own_time_limit_but_no_timer_of_its_own(queue, monkeypatch):
    random, lasted, timers = Random(1), {}, []
    clock = type(queue.ports.clock)
    call_later = clock.call_later

    def counted(self, delay_ms, callback):
        timers.append(delay_ms)
        return call_later(self, delay_ms, callback)

    async def handle(event):
        began = queue.now_ms()
        try:
            await asyncio.sleep(int(event.value) / 1000)
        finally:
            lasted[event.offset] = int(event.value), queue.now_ms() - began

    def reject(*_):
        raise Reject

    async def main():
        async with queue.running(processor.SharePlan(handle, 50, 0, reject, 777)):
            monkeypatch.setattr(clock, "call_later", counted)
            for _ in range(30):
                await queue.send([random.choice((b"0", b"300", b"770", b"9000")) for _ in "abc"])
                await asyncio.sleep(random.uniform(0, 0.1))
            await asyncio.sleep(2)

    queue.world.run(main())
    assert len(lasted) == 91
    assert all(abs(took - min(wanted, 777)) <= 1 for wanted, took in lasted.values())
    assert timers.count(777) < 5
