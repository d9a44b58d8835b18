"""Streams instances and a cluster in a simulated world."""

import asyncio
import pickle
import struct
import zlib
from collections import Counter, defaultdict
from functools import partial

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.topics import NewTopic
from barnabas.client.cluster import Cluster
from barnabas.client.config import FetchConfig
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import EARLIEST, LATEST, list_offsets
from barnabas.client.producer.sender import Sender
from barnabas.server.config.cluster import cluster_properties
from barnabas.streams.config import streams_settings
from barnabas.streams.state.directory import StateDirectory
from barnabas.streams.state.storage import MemoryStorage
from barnabas.streams.task import TaskState
from barnabas.streams.topology.batches import RecordColumns
from barnabas.streams.topology.state.backend import MemoryBackend
from barnabas.streams.worker import Worker, WorkerOptions
from barnabas.testing.sim import SimWorld
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode
from tests.server.controller.members import Member
from tests.sim.node_host import CONTROLLER_PORT, DATA, PORT, NodeHost

STATE = "/state/app"
NODE = {
    "barnabas.ack.mode": "synced",
    "group.min.session.timeout.ms": "1000",
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
}
SETTINGS = {
    "application.id": "app",
    "session.timeout.ms": 3_000,
    "heartbeat.interval.ms": 700,
    "request.timeout.ms": 4_000,
    "transaction.timeout.ms": 3_000,
    "fetch.max.wait.ms": 1_000,
    "repartition.purge.interval.ms": 2_000,
}
_FRAME = struct.Struct(">II")


class JournalStorage(MemoryStorage):
    """Stands in for RocksDB on a simulated disk: a write-ahead log that is never synced, of which a
    power cut leaves some beginning."""

    def __init__(self, disk, path):
        super().__init__()
        self._file = disk.open(f"{path}/journal", create=True)
        data, self._end = self._file.pread(self._file.size(), 0), 0
        while self._end + _FRAME.size <= len(data):
            size, crc = _FRAME.unpack_from(data, self._end)
            entry = data[self._end + _FRAME.size :][:size]
            if not entry or zlib.crc32(entry) != crc:
                break
            super().apply(*pickle.loads(entry))
            self._end += _FRAME.size + size
        self._file.truncate(self._end)

    def apply(self, deleted, changes, checkpoint):
        entry = pickle.dumps((deleted, changes, checkpoint))
        frame = _FRAME.pack(len(entry), zlib.crc32(entry))
        self._end += self._file.pwritev([frame, entry], self._end)
        super().apply(deleted, changes, checkpoint)

    def close(self):
        self._file.close()


class SimInstance:
    """A machine on which one worker runs, or none."""

    def __init__(self, world, name, topology, settings):
        self.name, self.host = name, world.world.host(name)
        bootstrap = ",".join(f"{host}:{port}" for host, port in world.addresses)
        self.settings = streams_settings({**SETTINGS, **settings}, {"bootstrap_servers": bootstrap})
        self.plan = topology.plan("app")
        self.worker = self.life = self.error = None
        self.progress = []

    def start(self, *, lose_state=False):
        ports = self.host.ports if self.host.is_alive else self.host.restart()
        self.worker = self.error = None
        self.life = self.host.spawn(self._live(ports, lose_state))
        return self

    async def _live(self, ports, lose_state):
        if lose_state:
            ports.disk.remove_tree(STATE)
        persistent = self.settings.streams.default_dsl_store != "in_memory"
        engine = partial(JournalStorage, ports.disk)
        directory = StateDirectory(ports, STATE, engine, persistent=persistent)
        options = WorkerOptions(self.name, on_restore=self.progress.append)
        worker = Worker(ports, self.plan, self.settings, directory, options)
        try:
            await worker.start()
            self.worker = worker
            await worker.run()
        except Exception as error:
            self.error = error
        await worker.close()
        directory.close()
        self.worker = self.life = None

    async def stop(self):
        """As SIGTERM, and SIGKILL half a minute later."""
        if self.worker is not None:
            self.host.spawn(_call(self.worker.stop))
            await asyncio.wait([self.life], timeout=30)
        self.kill()

    def kill(self, *, power=False):
        self.worker = self.life = None
        (self.host.power_loss if power else self.host.kill)()

    def tasks(self, *, active=True):
        found = [] if self.worker is None else self.worker.tasks.assigned(active=active)
        return sorted(str(task.id) for task in found)

    @property
    def running(self):
        return self.worker is not None and self.worker.running


async def _call(function):
    function()


def _cluster(world, brokers):
    nodes = {n: Member(world, name=f"node-{n}") for n in range(1, brokers + 1)}
    voters = {n: (node.host.address, CONTROLLER_PORT) for n, node in nodes.items()}
    for n, node in nodes.items():
        properties = cluster_properties(n, node.host.address, PORT, voters, brokers=brokers)
        node.overrides = {**properties, **NODE, "log.dirs": DATA}
    return list(nodes.values())


class StreamWorld:
    """A cluster, a client to write and read topics with, and instances."""

    def __init__(self, seed=1, faults=None, brokers=1):
        self.world = SimWorld(seed, faults=faults)
        self.nodes = [NodeHost(self.world, NODE)] if brokers == 1 else _cluster(self.world, brokers)
        self.addresses = [node.host_address for node in self.nodes]
        self.instances = []
        self._client = self.world.host("client")

    def run(self, scenario):
        async def main():
            await asyncio.gather(*(node.start() for node in self.nodes))
            self.cluster = await self.client(self._connect())
            self.admin = Admin.over(self.cluster)
            self._sender = Sender(self.cluster)
            return await scenario(self)

        return self.world.run(main())

    async def _connect(self):
        return Cluster(self._client.ports, self.addresses)

    async def client(self, work):
        return await self._client.spawn(work)

    def instance(self, topology, settings=None):
        made = SimInstance(self, f"app{len(self.instances)}", topology, settings or {})
        self.instances.append(made)
        return made

    async def create(self, topic, partitions, **configs):
        configs = {name.replace("_", "."): value for name, value in configs.items()}
        try:
            await self.client(self.admin.create_topics([NewTopic(topic, partitions, -1, configs)]))
        except AdminError as error:  # after a lost response, the retry finds the topic
            if getattr(error.failures[topic], "code", None) != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise

    async def send(self, topic, rows, **options):
        """`rows`: (key, value) as bytes."""

        async def send():
            keys, values = zip(*rows, strict=True)
            await (await self._sender.send_many(topic, values, keys=keys, **options))

        await self.client(send())

    async def offsets(self, topic, at=LATEST, *, committed=False):
        async def look():
            names = [(topic, n) for n in (await self.cluster.topic(topic)).partitions]
            found = await list_offsets(
                self.cluster, dict.fromkeys(names, at), read_committed=committed
            )
            return {name: each.offset for name, each in found.items()}

        return await self.client(look())

    async def read(self, topic):
        """The committed records of each partition."""
        starts = await self.offsets(topic, EARLIEST)
        ends = await self.offsets(topic, committed=True)

        async def read():
            found = defaultdict(list)
            config = FetchConfig(read_committed=True, fetch_max_wait_ms=10)
            async with Fetcher(self.cluster, config) as fetcher:
                await fetcher.assign(starts)
                while any(at < ends[name] for name, at in fetcher.positions().items()):
                    if (batch := await fetcher.poll(100)) is not None:
                        found[batch.partition] += batch.records
            return found

        return await self.client(read())

    def requests(self):
        """How many requests of each API the nodes have answered."""
        found = Counter()
        for listener in (each for host in self.nodes for each in host.node.listeners):
            for (key, _), entry in listener.table.items():
                found[API[key].name] += entry.count
        return found

    async def rows(self, topic):
        """(key, value), partition after partition."""
        found = await self.read(topic)
        return [(each.key, each.value) for _, part in sorted(found.items()) for each in part]

    async def until(self, holds, what, seconds=120):
        """Wait in virtual time; an instance that fails meanwhile fails the test."""
        for _ in range(seconds * 4):
            found = holds()
            if await found if asyncio.iscoroutine(found) else found:
                return
            for instance in self.instances:
                if instance.error is not None:
                    raise instance.error
            await asyncio.sleep(0.25)
        tasks = {each.name: (each.tasks(), each.running) for each in self.instances}
        raise AssertionError(f"after {seconds} s, still not: {what}; {tasks}")

    async def settle(self):
        """Until every task runs on exactly one instance, and has committed all of its input."""
        await self.until(self._quiet, "all input is processed")

    async def _quiet(self):
        live = [each for each in self.instances if each.life is not None]
        if not live or not all(each.running for each in live):
            return False
        topics = live[0].worker.rebalancer.topics
        ends = {}
        for topic in sorted({t for each in topics.layout.source_topics.values() for t in each}):
            if not (self._holds_all(live, topics) and self._committed(live, ends)):
                return False
            ends |= await self.offsets(topic)
        before = [each.worker.commits for each in live if each.running]
        if not (self._holds_all(live, topics) and self._committed(live, ends)):
            return False
        await asyncio.sleep(1.2)  # a commit of one sub-topology may have fed another
        return before == [each.worker.commits for each in live if each.running] and all(
            [(await self.offsets(topic)).items() <= ends.items() for topic in {n[0] for n in ends}]
        )

    @staticmethod
    def _holds_all(live, topics):
        running = sorted(task for each in live if each.running for task in each.tasks())
        return running == sorted(map(str, topics.tasks()))

    @staticmethod
    def _committed(live, ends):
        committed = {
            name: at.offset
            for each in live
            for task in each.worker.tasks.in_state(TaskState.RUNNING)
            for name, at in task.committed.items()
        }
        return all(committed.get(name, 0) == end for name, end in ends.items())

    async def check_stores(self):
        """Each store, active or standby, holds what a replay of its changelog gives."""
        logs, checked = {}, 0
        for instance in self.instances:
            if instance.worker is None:
                continue
            for task in list(instance.worker.tasks.tasks.values()):
                for log in task.changelogs:
                    if log.topic not in logs:
                        logs[log.topic] = await self.read(log.topic)
                    records = logs[log.topic][task.id.partition]
                    if records and not task.active:
                        await self.until(partial(_has, log, records[-1]), "a standby catches up")
                    spec = task.subtopology.stores[log.name]
                    replayed = _replay(spec, log.topic, records)
                    content = [
                        list(spec.open_read_only(each, instance.settings.task, log.topic).all())
                        for each in (log.store, replayed)
                    ]
                    assert content[0] == content[1], f"{log.name} of {task.id} on {instance.name}"
                    checked += 1
        assert checked


def _has(log, record):
    return sum(log.store.checkpoint.offsets.values()) > record.offset


def _replay(spec, topic, records):
    backend = MemoryBackend()
    if records:
        names = ("offset", "timestamp", "key", "value", "headers")
        columns = ([getattr(each, name) for each in records] for name in names)
        spec.restore(backend, RecordColumns(topic, 0, *columns))
    return backend
