"""One seed of a cluster whose producers outrun its links or disks for longer than every time-out.

The other simulators check that nothing is lost. This one checks progress too:

| rule       | what must hold                                                                    |
|------------|-----------------------------------------------------------------------------------|
| `left`     | no healthy replica leaves an ISR                                                  |
| `waited`   | a light writer's record never waits long while its ISR is healthy                 |
| `bystander`| a light writer with acks=1 does not wait for followers' links at all               |
| `refused`  | no write fails while no broker is starting or stopping                            |
| `pace`     | producers get at least half of what the slowest link or disk carries              |
| `rejoin`   | a broker that returns to a backlog gets into every ISR while the load goes on     |
| `stayed`   | a follower that is really slow or stuck leaves                                    |
| `flapped`  | a degraded follower joins no ISR again while the load is too much for it          |
| `lost`     | every record that was acknowledged with acks=all is on every replica at the end   |

python -m tests.sim.overload_run SEED [KIND]     one run, with its story
"""

import asyncio
import gc
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from itertools import permutations
from random import Random
from unittest.mock import patch

from barnabas.server.datapath.state.pace import LEAST_BYTES, QUEUE_MS
from barnabas.server.replicas.degraded import DegradedFollowers
from barnabas.testing.checkers import History, Violation
from barnabas.testing.sim import FaultPlan, SimWorld
from tests.sim import cluster_clients as clients
from tests.sim.checks import kinds_of
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER, Machine, SimCluster
from tests.sim.cluster_invariants import Invariants, stored_batches
from tests.sim.node_host import PORT
from tests.sim.overload_clients import TIMEOUT_S, TOPIC, Load, Writer

LAG_S = 6
LASTING_S = 2 * TIMEOUT_S
"""Longer than every time-out of the nodes and their clients."""
SETTINGS = {
    "replica.lag.time.max.ms": str(LAG_S * 1000),
    "replica.socket.timeout.ms": str(TIMEOUT_S * 1000),
    "request.timeout.ms": str(TIMEOUT_S * 1000),
    "auto.create.topics.enable": "false",
    "log.cleaner.enable": "false",
}
BYSTANDER_S = 0.05
JOURNAL_BYTES = 256 << 10
"""The disks here are a hundred times slower than real ones, so their journals and operations shrink."""


@dataclass(frozen=True)
class Knobs:
    """What a seed draws."""

    kind: str
    roles: tuple[str, ...]
    bottleneck: str
    pace: int
    """The bytes per second that the slowest healthy link or disk carries for each leader."""
    partitions: int
    min_isr: int
    producers: int
    request_bytes: int
    page_cache: bool

    @property
    def leaders(self) -> int:
        return min(3, self.partitions)

    @property
    def prompt_s(self) -> float:
        """What a write may wait: for the queue ahead of it, and then for its own round."""
        queue_bytes = LEAST_BYTES + self.producers * self.request_bytes
        return 2 * (QUEUE_MS / 1000 + queue_bytes / self.pace) + 1.5

    @classmethod
    def draw(cls, seed: int, kind: str | None = None) -> Knobs:
        pick = Random(f"{seed}/knobs")
        kinds = sorted(OverloadSeed.KINDS)
        bottleneck = pick.choice(("links", "disks"))
        return cls(
            kind or kinds[seed % len(kinds)],
            pick.choice(((BOTH,) * 3, (CONTROLLER, BROKER, BROKER, BROKER))),
            bottleneck,
            pace=pick.choice((1_000_000, 1_500_000, 2_500_000)),
            partitions=pick.choice((1, 1, 3, 24)),
            min_isr=pick.choice((1, 2)),
            producers=pick.choice((1, 1, 2, 6)),
            request_bytes=pick.choice((20_000, 100_000, 400_000)),
            page_cache=bottleneck == "links" and pick.randrange(3) == 0,
        )


class Progress(Invariants):
    """Also sees every change of an ISR."""

    def __init__(self, cluster: SimCluster, *, verbose: bool) -> None:
        super().__init__(cluster, verbose=verbose)
        self.ailing: set[int] = set()
        """The brokers that may leave an ISR."""
        self.degraded: set[int] = set()
        """Those that may not join one."""
        self.idle: set[int] = set()
        """The partitions without writes. A follower that has only lagged may return to these."""
        self._judges: set[int] = set()
        """The leaders that have ever judged a follower to be degraded."""

    @contextmanager
    def watching(self) -> Iterator[None]:
        tick = DegradedFollowers.tick

        def ticked(judge, now_ms):
            tick(judge, now_ms)
            if judge.slow_ms:
                self._judges.update(hosted.replica.node_id for hosted in judge._partitions)

        with super().watching(), patch.object(DegradedFollowers, "tick", ticked):
            yield

    def _partition_states(self, old, new) -> None:
        super()._partition_states(old, new)
        if (before := old.topics.by_name.get(TOPIC)) is not None:
            for number, state in new.topics.by_name[TOPIC].partitions.items():
                if left := set(before.partitions[number].isr) - set(state.isr) - self.ailing:
                    self.violated("left", f"healthy {sorted(left)} left the ISR of {number}")
                back = self.degraded & set(state.isr) - set(before.partitions[number].isr)
                if back and (number not in self.idle or state.leader in self._judges):
                    self.violated("flapped", f"{sorted(back)} joined the ISR of {number} again")


class Overloads:
    """The kinds of overload. Each begins and ends with a healthy cluster."""

    def __init__(self, knobs: Knobs, progress: Progress, load: Load, pick: Random) -> None:
        self._knobs = knobs
        self._progress = progress
        self._cluster = progress.cluster
        self._load = load
        self._pick = pick

    async def flood(self) -> None:
        """Producers with acks=all send all that their connections take."""
        await self._flood(-1)

    async def flood_without_acks(self) -> None:
        """The same with acks=1, so that no producer waits for a follower of its own accord."""
        await self._flood(1)

    async def backlog(self) -> None:
        """A broker is down for longer than the lag time, and returns under a steady load.

        Half of the partitions get only light writes, so it rejoins those while it copies the rest.
        """
        self._load.heavy_stride = 2
        machine = self._pick.choice(self._cluster.brokers)
        self._progress.ailing.add(machine.id)
        async with self._writing(self._heavy(-1, self._knobs.pace * 2 // 5)):
            await asyncio.sleep(1)
            self._load.excused = True
            if self._pick.randrange(2):
                await machine.stop()
            else:
                machine.kill()
            await self._leaves(machine)
            await asyncio.sleep(2)
            self._load.excused = False
            await asyncio.sleep(LASTING_S)
            machine.start()
            await self._rejoins(machine, 3 * LASTING_S)
            await asyncio.sleep(LAG_S * 1.5)

    async def crawling_follower(self) -> None:
        """One follower gets a twentieth of its bandwidth while producers flood."""
        machine, slow = self._follower(), self._knobs.pace // 20
        others = [each for each in self._cluster.brokers if each is not machine]
        network = self._cluster.world.network
        async with self._ailing(machine, self._heavy(-1, 0)):
            for other in others:
                network.limit(other.name, machine.name, slow)
        for other in others:
            network.limit(other.name, machine.name, 100 * self._knobs.pace)
        await self._rejoins(machine, 3 * LASTING_S)

    async def degraded_follower(self) -> None:
        """One follower's links carry a sixth of the pace, and half of a steady load or less.

        Once it has left, half of each leader's partitions go idle. The load is still too much for it,
        but it catches up in those, and only its leaders' judgement keeps it out of their ISRs.
        """
        machine, pace, load = self._follower(), self._knobs.pace, self._load
        others = [each for each in self._cluster.brokers if each is not machine]
        network = self._cluster.world.network
        rate = pace * len({each.leader for each in self._states()} - {machine.id}) // 2
        self._progress.ailing.add(machine.id)
        self._progress.degraded.add(machine.id)
        load.avoided, load.excused = machine.id, True
        async with self._writing(self._heavy(self._pick.choice((1, -1)), rate)):
            await asyncio.sleep(2)
            for other in others:
                network.limit(other.name, machine.name, pace // 6)
            await self._leaves(machine)
            for other in others:
                led = [
                    index for index, each in enumerate(self._states()) if each.leader == other.id
                ]
                self._progress.idle.update(led[1::2])
            await asyncio.sleep(TIMEOUT_S)
            load.excused, before = False, load.acknowledged_bytes
            await asyncio.sleep(3 * LAG_S)
            if (got := (load.acknowledged_bytes - before) / (3 * LAG_S)) < 0.7 * rate:
                self._progress.violated("pace", f"{got:.0f} bytes a second of {rate}")
        self._progress.degraded.clear()
        for other in others:
            network.limit(other.name, machine.name, 100 * pace)
        await self._rejoins(machine, 3 * LASTING_S)

    async def stuck_follower(self) -> None:
        """One follower reaches no leader, but its heartbeats go on. Writes with acks=1 go on too."""
        machine, network = self._follower(), self._cluster.world.network
        prompt = Writer(self._load, 1, 100, 1_000, patience_s=self._knobs.prompt_s)
        prompt.always_judged = True
        async with self._ailing(machine, [*self._heavy(1, 0), prompt]):
            for other in self._cluster.brokers:
                network.cut(machine.name, other.name, PORT)
        network.heal()
        await self._rejoins(machine, 6 * LASTING_S)

    async def _flood(self, acks: int) -> None:
        before = self._load.acknowledged_bytes
        async with self._writing([*self._heavy(acks, 0), self._bystander()]):
            await asyncio.sleep(LASTING_S)
            rate = (self._load.acknowledged_bytes - before) / LASTING_S
        self._progress.say(f"{rate / self._knobs.pace:.2f} of the pace")
        if rate < self._knobs.pace / 2:
            self._progress.violated("pace", f"{rate:.0f} bytes a second of {self._knobs.pace}")

    def _bystander(self) -> Writer:
        """A light writer with a link of its own. It may wait for a slow disk, which it shares."""
        patience_s = BYSTANDER_S if self._knobs.bottleneck == "links" else self._knobs.prompt_s
        writer = Writer(self._load, 1, 100, 1_000, patience_s)
        writer.host, writer.rule = self._cluster.world.host("bystander"), "bystander"
        return writer

    def _heavy(self, acks: int, bytes_per_second: int) -> list[Writer]:
        """Producers that share `bytes_per_second`, or send all that they can if that is 0."""
        knobs = self._knobs
        rate = bytes_per_second // knobs.producers
        return [Writer(self._load, acks, knobs.request_bytes, rate) for _ in range(knobs.producers)]

    @asynccontextmanager
    async def _writing(self, writers: list[Writer]) -> AsyncIterator[None]:
        """Run `writers`, and a light one with acks=all whose records must not wait longer."""
        writers = [*writers, Writer(self._load, -1, 100, 1_000, patience_s=self._knobs.prompt_s)]
        tasks = [writer.host.spawn(writer.run()) for writer in writers]
        yield
        for writer in writers:
            writer.over = True
        await asyncio.gather(*tasks)

    @asynccontextmanager
    async def _ailing(self, machine: Machine, writers: list[Writer]) -> AsyncIterator[None]:
        """After the body has harmed `machine`, it must leave, and writes must be prompt again."""
        self._progress.ailing.add(machine.id)
        self._load.avoided = machine.id
        async with self._writing(writers):
            await asyncio.sleep(2)
            self._load.excused = True
            yield
            await self._leaves(machine)
            await asyncio.sleep(TIMEOUT_S)  # what had piled up for it is answered
            self._load.excused = False
            await asyncio.sleep(LAG_S)

    def _states(self):
        return self._progress.newest.topics.by_name[TOPIC].partitions.values()

    def _follower(self) -> Machine:
        """A broker that follows the first partition.

        It is not the active controller, whose lease assumes that its voters' messages are not
        delayed by a second (docs/replication.md, "Limits").
        """
        spared = (next(iter(self._states())).leader, self._cluster.active.id)
        return self._pick.choice([each for each in self._cluster.brokers if each.id not in spared])

    async def _leaves(self, machine: Machine) -> None:
        def gone() -> bool:
            followed = [each for each in self._states() if each.leader != machine.id]
            return not any(machine.id in each.isr for each in followed) and bool(followed)

        # Two fetches show that a follower crawls. It can then meet one more goal, and misses the next.
        # Each step can take 1.25 lag times, as the leader checks only four times in a lag time.
        if not await self._cluster.until(gone, 4 * 1.25 * LAG_S):
            self._progress.violated("stayed", f"{machine.name} is still in the ISR")

    async def _rejoins(self, machine: Machine, seconds: float) -> None:
        if await self._cluster.until(lambda: not self._cluster.unhealthy(), seconds):
            self._progress.ailing.discard(machine.id)
        else:
            self._progress.violated("rejoin", self._cluster.unhealthy())


class OverloadSeed:
    """One run."""

    KINDS = kinds_of(Overloads, but=())

    def __init__(self, seed: int, kind: str | None = None, *, verbose: bool = False) -> None:
        knobs = self.knobs = Knobs.draw(seed, kind)
        self._pick = Random(f"{seed}/run")
        plan = replace(
            FaultPlan(),
            fifo=self._pick.randrange(4) == 0,
            latency_us=self._pick.choice(((100, 300), (1_000, 5_000))),
            window=65_536,
            executor_delay_us=(10, self._pick.choice((10, 2_000))),
        )
        self.world = SimWorld(seed, faults=plan)
        mode = {"barnabas.ack.mode": "page-cache" if knobs.page_cache else "synced"}
        self.cluster = SimCluster(self.world, knobs.roles, {**SETTINGS, **mode})
        self.progress = Progress(self.cluster, verbose=verbose)
        self.fired = self.cluster.fired

    def execute(self) -> list[Violation]:
        """Everything; what was violated."""
        gc.collect()  # the disks of an earlier run hold hundreds of megabytes
        journals = patch("barnabas.server.datapath.log.writer.CAPACITY", JOURNAL_BYTES)
        sizes = {"OPERATION_BYTES": JOURNAL_BYTES // 32, "BULK_BYTES": JOURNAL_BYTES // 8}
        costs = patch.multiple("barnabas.server.log.disk_costs", **sizes)
        with self.progress.watching(), journals, costs:
            self.world.run(self._main())
        return self.cluster.violations

    async def _main(self) -> None:
        cluster, knobs = self.cluster, self.knobs
        cluster.format()
        for machine in cluster.machines:
            machine.start()
        polling = asyncio.ensure_future(self.progress.poll())
        await cluster.healthy()
        host = self.world.host("clients")
        addresses = [machine.host.address for machine in cluster.brokers]
        run = clients.ClusterRun(History(), "", False, brokers=addresses)
        admin = clients.Operator(run, host, "admin", cluster, pause_ms=0)
        configs = {"min.insync.replicas": str(knobs.min_isr), "segment.bytes": str(4 << 20)}
        await host.spawn(admin.create(TOPIC, knobs.partitions, configs))
        await asyncio.sleep(1)
        self._narrow()
        load = Load(host, self.progress, self._pick, TIMEOUT_S * knobs.pace * knobs.leaders)
        await getattr(Overloads(knobs, self.progress, load, self._pick), knobs.kind)()
        self.fired.add(knobs.kind)
        await asyncio.sleep(LAG_S)
        self.progress.say(f"the longest judged wait took {load.longest_s:.2f} s")
        if not cluster.violations:
            self._check_stored(load)
        if polling.done():
            polling.result()
        for machine in cluster.machines:
            machine.kill()

    def _narrow(self) -> None:
        """Healthy machines differ: each link or disk has between one and two times the pace."""
        brokers, pace = self.cluster.brokers, self.knobs.pace
        for machine in brokers:
            self.world.network.limit("clients", machine.name, 6 * pace)
        if self.knobs.bottleneck == "links":
            for source, target in permutations(brokers, 2):
                rate = self._pick.choice((pace, pace, pace * 11 // 10, 2 * pace))
                self.world.network.limit(source.name, target.name, rate)
        else:
            for machine in brokers:
                rate = self._pick.choice((pace, pace, pace * 11 // 10, 2 * pace))
                machine.host.disk.faults.bandwidth = rate * self.knobs.leaders

    def _check_stored(self, load: Load) -> None:
        self.progress.check_disks()
        for index, acknowledged in load.acknowledged.items():
            stored = stored_batches(self.cluster.brokers[0], TOPIC, index)
            if lost := [at for at, tag in acknowledged if tag not in stored.get(at, b"")[:200]]:
                self.progress.violated("lost", f"partition {index} lacks the offsets {lost[:5]}")


def main(number: int, kind: str | None) -> None:
    """Run one seed and print what happened."""
    seed = OverloadSeed(number, kind, verbose=True)
    print(seed.knobs)
    violations = seed.execute()
    for violation in violations:
        print(f"{violation.rule}: {violation.text}")
    print(f"seed {number}: {len(violations)} violations, trace {seed.world.trace_hash()}")


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2] if len(sys.argv) > 2 else None)
