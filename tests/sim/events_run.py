"""Writers race for the keys of an event store on three simulated nodes, whose leaders fail.

A plain consumer follows the topic meanwhile. What it has seen must be the final log, and the
checker compares that with the writers' journal. `python -m tests.sim.events_run SEED` repeats a run.
"""

import asyncio
import sys
from contextlib import asynccontextmanager
from random import Random
from unittest.mock import patch

from barnabas import Admin
from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig, FetchConfig
from barnabas.client.fetching.fetcher import Fetcher
from barnabas.client.fetching.offsets import LATEST, list_offsets
from barnabas.events import EventStore
from barnabas.server.events import index, partition, runs
from barnabas.testing.checkers import Violation
from tests.client.events.racing import Journal, Writer, logged
from tests.sim.node_host import DATA
from tests.sim.silent_run import Nodes

TOPIC = "accounts"
QUICK = {
    "controller.quorum.election.timeout.ms": "500",
    "controller.quorum.election.backoff.max.ms": "500",
    "controller.quorum.fetch.timeout.ms": "1000",
    "controller.quorum.request.timeout.ms": "1000",
    "broker.heartbeat.interval.ms": "500",
    "broker.session.timeout.ms": "1500",
    "initial.broker.registration.timeout.ms": "600000",
    "replica.lag.time.max.ms": "1500",
    "replica.fetch.backoff.ms": "200",
    "replica.socket.timeout.ms": "3000",
}
CLIENT = ClientConfig(
    request_timeout_ms=4_000,
    retry_backoff_ms=20,
    retry_backoff_max_ms=200,
    reconnect_backoff_max_ms=200,
)
KINDS = (
    "kill", "power", "stop", "freeze", "isolate", "one_way", "kill_all", "power_all", "stall",
    "lose_answers", "delay_requests", "lose_index", "move", "depose",
)  # fmt: skip


class StoreNodes(Nodes):
    """Three nodes, and what a test of an event store asks about them."""

    def leader(self, number=0):
        return self[self.active.store.image.topics.partition(TOPIC, number).leader]

    @asynccontextmanager
    async def store(self, host=None, config=None, **layout):
        """Open the store, and create it if need be. Enter this in a task of `host`."""
        addresses = [self.address(node) for node in (1, 2, 3)]
        async with (
            Cluster((host or self.client).ports, addresses, config) as cluster,
            EventStore.over(cluster, TOPIC, create=True, **layout) as store,
        ):
            yield store

    async def follow(self, host, found, is_over):
        """Consume the topic into `found`, up to the end that it has once `is_over()`."""
        addresses = [self.address(node) for node in (1, 2, 3)]
        async with (
            Cluster(host.ports, addresses, CLIENT) as cluster,
            Fetcher(cluster, FetchConfig(fetch_max_wait_ms=100)) as fetcher,
        ):
            names = [(TOPIC, each) for each in (await cluster.topic(TOPIC)).partitions]
            await fetcher.assign(dict.fromkeys(names, 0))
            ends = None
            while ends is None or any(at < ends[n].offset for n, at in fetcher.positions().items()):
                if (batch := await fetcher.poll(100)) is not None:
                    found += [
                        logged(batch.partition, each.offset, each.key, each.headers, each.value)
                        for each in batch.records
                    ]
                if ends is None and is_over():
                    ends = await list_offsets(cluster, dict.fromkeys(names, LATEST))

    async def log(self):
        found = []
        await self.follow(self.client, found, lambda: True)
        return sorted(found)


class EventsRun:
    """One history. Each kind of fault is a method, which gets a leader's machine."""

    def __init__(self, seed, kinds=None):
        self.pick = pick = Random(seed)
        self.kinds = kinds or pick.sample(KINDS, 3)
        self.partitions = pick.choice((1, 1, 2))
        self.nodes = StoreNodes(seed, QUICK)
        self.network = self.nodes.world.network
        self.hosts = [self.nodes.world.host(f"writers{n}") for n in range(3)]
        self.journal, self.fired = Journal(), set()
        self.is_over = False

    def run(self) -> list[Violation]:
        """The index writes and merges its files after a few events, so that faults hit that too."""
        with (
            patch.object(index, "RUN_RECORDS", 16),
            patch.object(runs, "FANOUT", 4),
            patch.multiple(partition, STEP_RECORDS=8, STEP_BYTES=2048),
        ):
            return self.nodes.run(self._scenario)

    async def _watch(self, host):
        async with self.nodes.store(host, CLIENT) as store:
            watcher = Writer(host.name, store, self.journal, self.pick, self.nodes.now)
            await watcher.watch(lambda: self.is_over, 0.15)

    async def _write(self, host):
        async with self.nodes.store(host, CLIENT) as store:
            writers = [
                Writer(f"{host.name}.{n}", store, self.journal, self.pick, self.nodes.now)
                for n in range(2)
            ]
            await asyncio.gather(*(each.run(lambda: self.is_over, 0.15) for each in writers))

    async def _scenario(self, nodes):
        async with nodes.store(partitions=self.partitions):
            await nodes.healthy()
        writers = [host.spawn(self._write(host)) for host in self.hosts]
        seen, reader = [], nodes.world.host("reader")
        writers.append(reader.spawn(self._watch(reader)))
        reading = reader.spawn(nodes.follow(reader, seen, lambda: all(w.done() for w in writers)))

        async def goes_on():
            wanted = self.journal.outcomes["stored"] + 5
            has_enough = await nodes.until(
                lambda: self.journal.outcomes["stored"] >= wanted or any(w.done() for w in writers),
                60,
            )
            assert has_enough, f"appends have stopped: {nodes.unhealthy()}"

        await goes_on()
        for kind in self.kinds:
            await nodes.healthy(60)
            leader = nodes.leader(self.pick.randrange(self.partitions))
            before = len(self.journal.appends)
            await self._hold_a_commit(leader)
            await getattr(self, kind)(leader)
            self.network.heal()
            await goes_on()
            if len(self.journal.appends) > before:
                self.fired.add(kind)
        self.is_over = True
        await asyncio.gather(*writers, reading)
        await nodes.healthy(60)
        log = await nodes.log()
        found = self.journal.check(log)
        if dirty := set(seen) - set(log):
            found.append(Violation("loser", f"a consumer saw what is not stored: {min(dirty)}"))
        return found

    async def _hold_a_commit(self, leader):
        """Usually make the fault strike while appends are written, but not yet committed.

        If the leader's segments are lost, only it has them. If its followers' are, all have them.
        """
        links = [(leader.name, each.name) for each in self._others(leader)]
        for link in self.pick.choice(([], links, links[:1], [each[::-1] for each in links])):
            self.network.clog(*link, 250_000)
        await asyncio.sleep(self.pick.uniform(0.05, 0.24))

    def _others(self, machine):
        return [each for each in self.nodes.machines if each is not machine]

    async def _while(self):
        """Most faults last until the cluster has replaced the leader, and some don't."""
        await asyncio.sleep(
            self.pick.choice((self.pick.uniform(0.01, 1.5), self.pick.uniform(2, 4), 3))
        )

    async def kill(self, machine):
        machine.kill()
        await self._while()
        machine.start()

    async def power(self, machine):
        machine.power_loss()
        await self._while()
        machine.start()

    async def stop(self, machine):
        await machine.stop()
        machine.start()

    async def kill_all(self, _):
        await asyncio.gather(*map(self.kill, self.nodes.machines))

    async def power_all(self, _):
        await asyncio.gather(*map(self.power, self.nodes.machines))

    async def freeze(self, machine):
        machine.host.pause()
        await self._while()
        machine.host.resume()

    async def isolate(self, machine):
        """The clients still reach it."""
        self.nodes.isolate(machine)
        await self._while()

    async def depose(self, machine):
        """Only the readers still reach it, and it has no append in flight that would hold them."""
        self.network.partition([machine.name], [each.name for each in self.hosts])
        await asyncio.sleep(0.3)
        self.nodes.isolate(machine)
        await asyncio.sleep(5)

    async def one_way(self, machine):
        self.network.cut(
            *self.pick.sample([machine.name, self.pick.choice(self._others(machine)).name], 2)
        )
        await self._while()

    async def stall(self, machine):
        machine.host.disk.faults.stall_us = 400_000
        await self._while()
        machine.host.disk.faults.stall_us = 0

    async def lose_answers(self, machine):
        """The leader executes requests, and the connections break before its responses arrive."""
        for host in self.hosts:
            self.network.cut(machine.name, host.name)
        await asyncio.sleep(0.4)
        for host in self.hosts:
            for end in host.ports.network.connections:
                end.abort()

    async def delay_requests(self, machine):
        """Requests arrive after their callers have given up."""
        for host in self.hosts[:2]:
            self.network.clog(host.name, machine.name, 2_500_000)
        await asyncio.sleep(2.6)

    async def lose_index(self, _):
        """Every replica restarts with a file of its index missing or damaged."""
        for machine in self.nodes.machines:
            machine.kill()
            disk, folder = machine.host.disk, f"{DATA}/{TOPIC}-0"
            names = [each for each in disk.list_dir(folder) if each.startswith("barnabas-keys")]
            path = f"{folder}/{self.pick.choice(names)}" if names else None
            if path and disk.file_size(path) and self.pick.randrange(2):
                disk.flip_bit(path, self.pick.randrange(disk.file_size(path)), 0)
            elif path:
                disk.unlink(path)
            machine.start()
        await self._while()

    async def move(self, machine):
        """The first partition leaves a node, and returns to it as a new replica."""
        others = [each.id for each in self._others(machine)]
        async with self.nodes.connect(machine.id) as cluster:
            admin = Admin.over(cluster)
            for replicas in (others, [machine.id, *others]):
                await admin.alter_partition_reassignments({(TOPIC, 0): replicas})
                while await admin.list_partition_reassignments():
                    await asyncio.sleep(0.2)


if __name__ == "__main__":
    run = EventsRun(int(sys.argv[1]))
    print(*run.run()[:10], run.kinds, run.journal.outcomes, run.journal.repeats, sep="\n")
