"""A whole application with default settings, on three simulated nodes of which one goes silent.

The oracle is the producer's count: record `n` must be at offset `n // 3` of partition `n % 3`, and
once in each topic that is derived from it. Each part notes the longest that it had to wait.
"""

import asyncio
from collections import defaultdict
from contextlib import asynccontextmanager
from itertools import count
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from barnabas.admin import NewTopic
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig, FetchConfig, ProducerConfig
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.consumer.engine import Engine
from barnabas.client.consumer.subscription_state import OffsetAndMetadata
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.client.offsets import GroupMetadata
from barnabas.client.producer.sender import Sender
from barnabas.client.share import processor
from barnabas.client.share.settings import share_settings
from barnabas.streams import StreamsBuilder
from barnabas.testing.sim import SimWorld
from barnabas.testing.sim.loop import SimLoop
from tests.server.share.member import SMALL
from tests.sim.cluster_hosts import BOTH, SimCluster
from tests.sim.node_host import PORT
from tests.sim.queue_runtime import SameLoop
from tests.sim.stream_world import SimInstance

ROLES = ("leader", "coordinator", "controller", "metadata", "all")
FAULTS = ("freeze", "power", "links")
SILENCE_S = 14
COORDINATORS = {
    "__consumer_offsets": "compact",
    "__transaction_state": "compact",
    "__share_group_state": "delete",
}
SETTINGS = {
    **SMALL,
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "group.initial.rebalance.delay.ms": "0",
}
STREAMS = {
    "processing.guarantee": "exactly_once_v2",
    "session.timeout.ms": 45_000,
    "heartbeat.interval.ms": 3_000,
    "request.timeout.ms": 30_000,
    "transaction.timeout.ms": 10_000,
    "fetch.max.wait.ms": 500,
}


class Nodes(SimCluster):
    """Three nodes with default timeouts, and what a test of clients does to them."""

    def __init__(self, seed=1, settings=None):
        super().__init__(SimWorld(seed), [BOTH] * 3, {**SETTINGS, **(settings or {})})
        self.now = self.world.loop.time

    def run(self, scenario):
        """Start the nodes, and run `scenario` on the host named "client"."""

        async def main():
            self.format()
            for machine in self.machines:
                machine.start()
            await self.healthy()
            try:
                return await self.client.spawn(scenario(self))
            finally:
                for machine in self.machines:
                    machine.kill()

        self.client = self.world.host("client")
        result = self.world.run(main())
        assert self.violations == []
        return result

    def address(self, node, *, alias=False):
        """A node's advertised address, or with `alias` one that no broker advertises."""
        return (self[node].name if alias else self[node].host.address), PORT

    def connect(self, node, *, alias=False):
        return Cluster(self.client.ports, [self.address(node, alias=alias)])

    async def create(self, topic, *replicas, configs=None):
        """Create a topic with these replicas for each partition."""
        new = NewTopic(topic, configs=configs or {}, assignments=dict(enumerate(replicas)))
        async with self.connect(1) as cluster:
            await Admin.over(cluster).create_topics([new])
        await asyncio.sleep(0.2)
        await self.healthy()

    async def read(self, topic):
        """The committed values of each partition, as numbers."""
        found = defaultdict(list)
        config = FetchConfig(read_committed=True, fetch_max_wait_ms=10)
        async with self.connect(1) as cluster, Fetcher(cluster, config) as fetcher:
            names = [(topic, each) for each in (await cluster.topic(topic)).partitions]
            ends = await list_offsets(cluster, dict.fromkeys(names, LATEST), read_committed=True)
            await fetcher.assign(dict.fromkeys(names, 0))
            while any(at < ends[name].offset for name, at in fetcher.positions().items()):
                if (batch := await fetcher.poll(100)) is not None:
                    found[batch.partition] += [int(each.value) for each in batch.records]
        return dict(found)

    @asynccontextmanager
    async def silent(self, node, fault="freeze"):
        """The node is silent in the block, and back in the cluster after it."""
        machine, network = self[node], self.world.network
        if fault == "freeze":
            machine.host.pause()
        elif fault == "power":
            machine.power_loss()
        else:
            network.partition([machine.name], [n for n in self.world.hosts if n != machine.name])
        yield
        network.heal()
        if fault == "freeze":
            machine.host.resume()
        machine.start()
        await asyncio.sleep(1)
        await self.healthy(60)


class Application:
    """Each method in `PARTS` runs on a host of its own, until `is_over`."""

    PARTS = ("produce", "transact", "consume", "work", "read_results", "administer")

    def __init__(self, nodes, bootstrap, protocol):
        self.nodes, self.world, self.now = nodes, nodes.world, nodes.now
        self.addresses, self.protocol = bootstrap, protocol
        self.sent_at = []
        self.seen = defaultdict(list)
        self.waits = defaultdict(float)
        self.transactions = 0
        self.is_sending, self.is_over = True, False

    def waited(self, part, since):
        self.waits[part] = max(self.waits[part], self.now() - since)

    def arrived(self, part, number):
        self.seen[part].append(number)
        self.waited(part, self.sent_at[number])

    async def produce(self, ports):
        async def acknowledged(delivery, number):
            assert (await delivery).offset == number // 3
            self.arrived("producer", number)

        async with (
            Cluster(ports, self.addresses) as cluster,
            Sender(cluster) as sender,
            asyncio.TaskGroup() as tasks,
        ):
            while self.is_sending:
                number = len(self.sent_at)
                self.sent_at.append(self.now())
                delivery = await sender.send("in", b"%d" % number, partition=number % 3)
                tasks.create_task(acknowledged(delivery, number))
                await asyncio.sleep(0.15)

    async def transact(self, ports):
        config = ProducerConfig(transactional_id="t")
        async with Cluster(ports, self.addresses) as cluster, Sender(cluster, config) as sender:
            await sender.transactions.initialize()
            while self.is_sending:
                began, number = self.now(), self.transactions
                await sender.transactions.begin()
                for partition in range(3):
                    await sender.send("atomic", b"%d" % number, partition=partition)
                await sender.transactions.send_offsets({("in", 0): number}, GroupMetadata("t"))
                await sender.transactions.commit()
                self.transactions += 1
                self.waited("transaction", began)
                await asyncio.sleep(0.5)

    async def consume(self, ports):
        async def listen(what, _partitions):
            assert what != "lost"

        config = ConsumerConfig("g", group_protocol=self.protocol, auto_offset_reset="earliest")
        changed = asyncio.Event()
        engine = Engine(
            ports, self.addresses, ClientConfig(), config, on_change=changed.set, listener=listen
        )
        await engine.open()
        await engine.subscribe(["in"], None)
        while not self.is_over:
            engine.raise_errors()
            offsets = {}
            while engine.ready:
                run = engine.ready.popleft().run
                offsets[run.name] = OffsetAndMetadata(run.next_offset)
                for offset in range(run.first, run.next_offset):
                    self.arrived("consumer", offset * 3 + run.name[1])
            began = self.now()
            if offsets:
                await engine.commits.commit(offsets)
            self.waited("commit", began)
            await asyncio.sleep(0.1)
        await engine.close(finished=False)

    async def work(self, ports):
        async def handle(event):
            if int(event.value) not in self.seen["queue"]:  # A queue delivers at least once.
                self.arrived("queue", int(event.value))

        servers = ",".join(f"{host}:{port}" for host, port in self.addresses)
        setup = share_settings(["in"], {"bootstrap_servers": servers, "group_id": "in"})
        own = SimpleNamespace(clock=ports.clock, close=lambda: None)
        with (
            patch.object(processor, "open_ports", lambda _: own),
            patch.object(SimLoop, "call_soon_threadsafe", SimLoop.call_soon),
        ):
            runtime = SameLoop(ports, setup)
            await runtime.engine.open()
            worker = processor.ShareProcessor(runtime, processor.SharePlan(handle, 4))
            running = asyncio.ensure_future(worker.run())
            await self.nodes.until(lambda: self.is_over or running.done(), 600)
            worker.stop()
            await running
            await runtime.engine.close()

    async def read_results(self, ports):
        config = FetchConfig(read_committed=True)
        async with Cluster(ports, self.addresses) as cluster, Fetcher(cluster, config) as fetcher:
            await fetcher.assign({("out", partition): 0 for partition in range(3)})
            while not self.is_over:
                if (batch := await fetcher.poll(100)) is not None:
                    for record in batch.records:
                        self.arrived("streams", int(record.value))

    async def administer(self, ports):
        async with Cluster(ports, self.addresses) as cluster:
            admin = Admin.over(cluster)
            calls = (
                lambda: admin.list_offsets({("in", partition): LATEST for partition in range(3)}),
                admin.describe_cluster,
                lambda: admin.describe_consumer_groups(["g"]),
                admin.list_topics,
            )
            await self.nodes.until(lambda: self.seen["consumer"])
            for turn in count():
                began = self.now()
                await calls[turn % len(calls)]()
                self.waited("admin", began)
                await asyncio.sleep(0.4)
                if self.is_over:
                    return

    @asynccontextmanager
    async def running(self):
        """All parts work in the block. After it they finish, and their results are checked."""
        builder = StreamsBuilder()
        builder.stream("in").to("out")
        streams = SimInstance(self, "streams", builder.build(), STREAMS).start()
        hosts = {part: self.world.host(part) for part in self.PARTS}
        tasks = [host.spawn(getattr(self, part)(host.ports)) for part, host in hosts.items()]
        readers = ("producer", "consumer", "queue", "streams")

        async def until_all_have(number):
            def has_all():
                for task in tasks:
                    assert not task.done() or task.result() is None
                assert streams.error is None
                return all(len(self.seen[part]) >= number() for part in readers)

            assert await self.nodes.until(has_all, 90), {p: len(n) for p, n in self.seen.items()}

        await until_all_have(lambda: max(len(self.sent_at), 20))
        self.waits.clear()
        yield
        self.is_sending = False
        await until_all_have(lambda: len(self.sent_at))
        self.is_over = True
        await asyncio.gather(*tasks, streams.stop())
        numbers = list(range(len(self.sent_at)))
        for part in readers:
            assert sorted(self.seen[part]) == numbers, part
        assert await self.nodes.read("in") == {each: numbers[each::3] for each in range(3)}
        results = await self.nodes.read("out")
        assert sorted(n for part in results.values() for n in part) == numbers
        atomic = {each: list(range(self.transactions)) for each in range(3)}
        assert await self.nodes.read("atomic") == atomic


async def prepare(nodes: Nodes, role: str, pick: Random) -> tuple[int, Application]:
    """Give one node this role and no other, and return it with an application that uses it."""
    controller = nodes.active.id
    others = [each for each in (1, 2, 3) if each != controller]
    is_controller = role == "controller" or (role == "all" and pick.randrange(2))
    victim = controller if is_controller else pick.choice(others)
    first, second = pick.sample([each for each in (1, 2, 3) if each != victim], 2)
    led, followed = [victim, first, second], [first, second, victim]
    for name, policy in COORDINATORS.items():
        replicas = led if role in ("coordinator", "all") else followed
        await nodes.create(name, replicas, configs={"cleanup.policy": policy})
    for name in ("in", "out", "atomic"):
        replicas = led if role in ("leader", "all") else followed
        await nodes.create(name, replicas, followed, [second, victim, first])
    async with nodes.connect(first) as cluster:
        await Admin.over(cluster).create_queue("in")
    source = victim if role in ("metadata", "all") else first
    bootstrap = [nodes.address(source, alias=pick.randrange(2) == 0)]
    return victim, Application(nodes, bootstrap, pick.choice(("classic", "consumer")))


def longest_waits(seed: int, role: str, fault: str) -> dict[str, float]:
    """Run one history, check its records, and return each part's longest wait in seconds."""
    pick = Random(seed)

    async def scenario(nodes):
        victim, application = await prepare(nodes, role, pick)
        async with application.running():
            await asyncio.sleep(pick.uniform(0, 3))
            async with nodes.silent(victim, fault):
                await asyncio.sleep(SILENCE_S)
            await asyncio.sleep(2)
        return dict(application.waits)

    return Nodes(seed).run(scenario)
