"""One seed of a whole cluster: its shape, its clients, what befalls it, and what must hold.

python -m tests.sim.cluster_run SEED [SCENARIO]     one run, with its story
"""

import asyncio
import sys
from contextlib import ExitStack
from dataclasses import dataclass, replace
from random import Random
from unittest.mock import patch

from barnabas.client.errors import ClientError, ConnectionLost
from barnabas.server.controller import zookeeper_mode
from barnabas.server.metadata_store import fold
from barnabas.testing.checkers import Contents, History, Partition, Violation, check, check_events
from barnabas.testing.checkers.events import NamedPartition
from barnabas.testing.sim import FaultPlan, SimWorld
from barnabas.wire.messages.fetch_request import FetchPartition, FetchRequest, FetchTopic
from barnabas.wire.messages.fetch_response import FetchResponse
from tests.sim import cluster_clients as clients
from tests.sim.checks import check_run, kinds_of
from tests.sim.cluster_faults import CHANGES, CRASHES, HISTORIES, LIMITS, LINKS, LOSSES, Faults
from tests.sim.cluster_hosts import BOTH, BROKER, CONTROLLER, SimCluster
from tests.sim.cluster_incidents import (
    DAMAGE,
    DAY_MS,
    EMPTIED,
    INCIDENTS,
    QUORUM_INCIDENTS,
    RESERVE,
    RESTORE,
    Incidents,
)
from tests.sim.cluster_invariants import UNCLEAN, Invariants
from tests.sim.limits import KEPT_SEEDS
from tests.sim.node_clients import EARLIEST, LATEST, log_end, parse
from tests.sim.node_end import _round_trip
from tests.sim.node_group_run import NODE as GROUP_SETTINGS
from tests.sim.node_group_run import exactly_once
from tests.sim.node_groups import INPUT, OUTPUT, Groups
from tests.sim.node_host import journals_for

FAULTS_S, BRIEF_FAULTS_S = 6, 3
BRIEF_BELOW = 100
"""Seeds below this are those of `make test`; unless they play a scenario, their faults end early
and they have no incident."""
ALIVE_S = 60
REPAIR_S = 120
QUORUM, RECORDS, GROUPS = WORKLOADS = ("quorum", "records", "groups")
SETTINGS = {
    **GROUP_SETTINGS,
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
    "request.timeout.ms": "3000",
    "socket.connection.setup.timeout.ms": "2000",
    "min.insync.replicas": "2",
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
    "unclean.leader.election.interval.ms": "500",
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": "0",
    "log.retention.check.interval.ms": "500",
    "log.initial.task.delay.ms": "0",
    "log.cleaner.enable": "false",
    "log.message.timestamp.after.max.ms": str(2**63 - 1),  # clocks are hours apart
    "barnabas.disk.reserve.bytes": str(RESERVE),
    "barnabas.scrub.interval.ms": "3000",
}
SHAPES = {
    QUORUM: (
        (BOTH, CONTROLLER, CONTROLLER),
        (CONTROLLER, CONTROLLER, CONTROLLER, BROKER),
        (BOTH, CONTROLLER, CONTROLLER, CONTROLLER, CONTROLLER),
    ),
    RECORDS: ((BOTH,) * 3, (BOTH, BOTH, BOTH, BROKER), (CONTROLLER, BOTH, BOTH, BROKER)),
    GROUPS: ((BOTH,) * 3,),
}


@dataclass(frozen=True)
class Knobs:
    """What a seed draws besides the faults of its network and disks."""

    workload: str
    roles: tuple[str, ...]
    dynamic: bool
    faults: tuple[str, ...]
    page_cache: bool
    unclean: bool
    late_start_s: float
    settings: dict[str, str]
    incident: str | None
    """It follows the other faults."""
    quiet: bool
    """Whether nothing else happens during the incident."""

    @classmethod
    def draw(cls, seed: int, **fixed) -> Knobs:
        pick = Random(f"{seed}/knobs")
        workload = fixed.get("workload", WORKLOADS[seed % 3])
        kinds = [*CRASHES, *LOSSES, *LINKS, *CHANGES]
        faults = pick.sample(kinds, pick.randrange(3, 8))
        dynamic = pick.randrange(2) == 0
        settings = {
            "metadata.log.max.record.bytes.between.snapshots": pick.choice(
                ("500", "3000", "99999")
            ),
            "metadata.max.retention.bytes": pick.choice(("1", "10000")),
            "internal.metadata.log.segment.bytes": pick.choice(("2000", "1000000")),
            "controller.quorum.fetch.max.bytes": pick.choice(("1", "300", "1000000")),
            "controller.quorum.fetch.snapshot.max.bytes": pick.choice(("700", "1000000")),
            "replica.fetch.max.bytes": pick.choice(("300", "1000000")),
            "replica.high.watermark.checkpoint.interval.ms": pick.choice(("500", "5000")),
        }
        drawn = cls(
            workload,
            pick.choice(SHAPES[workload]),
            dynamic,
            (*faults, *["change_voters"] * (dynamic and workload == QUORUM) * 2),
            page_cache=pick.randrange(4) == 0,
            unclean=workload == RECORDS and pick.randrange(3) == 0,
            late_start_s=pick.choice((0, 0, 1.5)),
            settings=settings,
            incident=pick.choice(QUORUM_INCIDENTS if workload == QUORUM else INCIDENTS),
            quiet=pick.randrange(2) == 0,
        )
        if fixed or seed < BRIEF_BELOW:
            drawn = replace(drawn, incident=None)
        else:
            drawn = replace(drawn, faults=(*drawn.faults, *pick.sample(HISTORIES, 2)))
            if not dynamic and pick.randrange(8) == 0:
                drawn = replace(drawn, incident=EMPTIED)
            if seed not in KEPT_SEEDS:
                drawn = replace(drawn, faults=(*drawn.faults, *pick.sample(LIMITS, 2)))
        drawn = replace(drawn, **fixed)
        return replace(drawn, quiet=drawn.quiet or drawn.incident in (RESTORE, EMPTIED))


SCENARIOS = {
    "deposed-controller": {"workload": QUORUM, "faults": ("isolate_controller",)},
    "replaced-disk": {
        "workload": QUORUM,
        "roles": (BOTH, CONTROLLER, CONTROLLER),
        "dynamic": True,
        "faults": ("new_disk",),
    },
    "empty-static-voter": {
        "workload": QUORUM,
        "roles": (BOTH, CONTROLLER, CONTROLLER),
        "dynamic": False,
        "faults": ("new_disk", "damage", "isolate_controller"),
    },
    "changing-voters": {
        "workload": QUORUM,
        "roles": (BOTH, CONTROLLER, CONTROLLER, CONTROLLER, CONTROLLER),
        "dynamic": True,
        "faults": ("change_voters", "change_voters", "isolate_controller", "kill"),
    },
    "restarts": {"workload": RECORDS, "faults": ("stop", "kill")},
    "histories": {"workload": RECORDS, "faults": HISTORIES},
    "limits": {"workload": RECORDS, "faults": LIMITS},
    "emptied-voters": {"workload": RECORDS, "dynamic": False, "incident": EMPTIED},
    "late-broker": {"workload": GROUPS, "late_start_s": 1.5, "faults": ("elect_preferred",)},
    "unclean-election": {
        "workload": RECORDS,
        "roles": (CONTROLLER, BROKER, BROKER, BROKER),
        "unclean": True,
        "faults": ("elect_unclean",),
    },
    **{kind.replace("_", "-"): {"workload": RECORDS, "incident": kind} for kind in INCIDENTS},
}
"""Knobs that make one kind of trouble likely with any seed."""


class ClusterSeed:
    """One run."""

    KINDS = kinds_of(Faults, but=("end",)) | kinds_of(Incidents, but=("run",))
    draw = Knobs.draw
    make_faults = Faults
    upgraded = True
    """Whether the first records lack the balancer's tag. Its bytes would change kept seeds' histories."""

    def __init__(self, seed: int, scenario: str | None = None, *, verbose: bool = False) -> None:
        knobs = self.knobs = self.draw(seed, **SCENARIOS.get(scenario, {}))
        self._faults_s = BRIEF_FAULTS_S if seed < BRIEF_BELOW and not scenario else FAULTS_S
        if scenario and knobs.incident:
            self._faults_s = 0
        pick = self.pick = Random(f"{seed}/run")
        self._number = seed
        plan = FaultPlan.swarm(Random(f"{seed}/plan"))
        # Tiny segments make a world slow without making it rougher for a cluster.
        plan = replace(
            plan,
            segment=max(plan.segment, (200, 1460)),
            read=max(plan.read, (200, 1460)),
            bandwidth=max(plan.bandwidth, 1_000_000),
            disk_slow_rate=plan.disk_slow_rate / 10,
        )
        world = self.world = SimWorld(seed, faults=plan)
        mode = {"barnabas.ack.mode": "page-cache" if knobs.page_cache else "synced"}
        cluster = self.cluster = SimCluster(
            world,
            knobs.roles,
            {**SETTINGS, **knobs.settings, **mode},
            dynamic=knobs.dynamic,
            voters=3 if knobs.dynamic else None,
        )
        for machine in cluster.controllers if knobs.dynamic and not scenario else ():
            machine.overrides["controller.quorum.auto.join.enable"] = pick.choice(("true", "false"))
        self.invariants = Invariants(cluster, verbose=verbose)
        self.host = world.host("clients")
        addresses = [machine.host.address for machine in cluster.brokers]
        self.run = clients.ClusterRun(History(), "", False, brokers=addresses)
        self.groups = Groups()
        pause_ms = 150 if knobs.workload == QUORUM else 800
        self.operators = [
            clients.Operator(self.run, self.host, f"operator{n}", cluster, pause_ms=pause_ms)
            for n in range(2 if knobs.workload == QUORUM else 1)
        ]
        self.admin = clients.Operator(self.run, self.host, "admin", cluster, pause_ms=0)

    @classmethod
    def drawn(cls, seed: int) -> set[str]:
        """The kinds of fault that this seed can fire."""
        knobs = cls.draw(seed)
        return {*knobs.faults, knobs.incident} - {None}

    @classmethod
    def fire(cls, seed: int, wanted: frozenset[str], *scenario: str) -> set[str]:
        """Check a seed with only those of its faults that are `wanted`, and return what fired."""
        run = cls(seed, *scenario)
        faults = tuple(each for each in run.knobs.faults if each in wanted)
        incident = run.knobs.incident if run.knobs.incident in wanted else None
        run.knobs = replace(run.knobs, faults=faults or run.knobs.faults, incident=incident)
        if incident and not faults:
            run._faults_s = 0
        check_run(run)
        return run.cluster.fired

    def execute(self) -> list[Violation]:
        """Everything; what was violated."""
        with self.invariants.watching(), journals_for(self._number), ExitStack() as stack:
            for module in (fold, zookeeper_mode) if self.upgraded else ():
                stack.enter_context(patch.object(module, "with_balancer", list))
            self.world.run(self._main())
        found = [*self.cluster.violations, *self.run.violations, *self.groups.violations]
        # As with Kafka, a new or a deposed leader may report an older high watermark.
        found += [each for each in check(self.run.history) if each.rule != "P7"]
        if self.knobs.workload == GROUPS:
            found += exactly_once(self.groups, self.run.topics[INPUT])
            found += check_events(self.groups.events, complete=False)
        return found

    async def _main(self) -> None:
        cluster, knobs = self.cluster, self.knobs
        cluster.format()
        polling = asyncio.ensure_future(self.invariants.poll())
        await self._start()
        workers = [self.host.spawn(worker.live()) for worker in self._workers()]
        faults = self.make_faults(
            cluster, self.invariants, self.admin, self.pick, page_cache=knobs.page_cache
        )
        await cluster.until(lambda: not cluster.unhealthy(), 5)
        end = self.world.loop.now_us + self._faults_s * 1e6
        while self.world.loop.now_us < end and not cluster.violations:
            await asyncio.sleep(self.pick.uniform(0.05, 1.2))
            faults.begin(self.pick.choice(knobs.faults))
        await faults.end()
        if knobs.incident and not cluster.violations:
            await self._incident(faults)
        self._calm()
        alive = not cluster.violations and await self._within("serving again", self._serving())
        self.run.over = True
        alive = alive and await self._within("clients end", asyncio.gather(*workers))
        if alive and await self._settled("after the faults"):
            await self._repaired()
            await self._end()
        if polling.done():
            polling.result()
        for machine in cluster.machines:
            machine.kill()

    async def _incident(self, faults: Faults) -> None:
        cluster, knobs, pick = self.cluster, self.knobs, self.pick
        await asyncio.sleep(0 if self._faults_s else 2)  # something to lose
        if knobs.quiet:
            self._calm()
        if not await cluster.until(lambda: not cluster.unhealthy(), ALIVE_S):
            return
        faults.losses_allowed = False
        incidents = Incidents(
            faults,
            self.invariants,
            self.operators,
            pick,
            quiet=knobs.quiet,
            synced=not knobs.page_cache,
        )
        running = asyncio.ensure_future(incidents.run(knobs.incident))
        end = self.world.loop.now_us + BRIEF_FAULTS_S * 1e6
        while not (running.done() and self.world.loop.now_us > end) and not cluster.violations:
            await asyncio.sleep(pick.uniform(0.05, 1.5))
            if not knobs.quiet:
                faults.begin(pick.choice(knobs.faults))
        await running
        await faults.end()

    async def _repaired(self) -> None:
        """Damage that no start and no reader has met is left to the scrub."""
        for _ in range(REPAIR_S if self.knobs.incident in DAMAGE else 0):
            if not self.invariants.unequal_replicas(self.run.expiring):
                await self._settled("after the repair")
                return
            await asyncio.sleep(1)

    async def _start(self) -> None:
        """The last broker may come late, while clients already look for their coordinators."""
        cluster, knobs, pick = self.cluster, self.knobs, self.pick
        for machine in cluster.machines:
            late = machine is cluster.brokers[-1]
            self.world.loop.call_later(
                knobs.late_start_s if late else pick.random() / 10, machine.start
            )
        topics = {RECORDS: ("a", "b")[: pick.randrange(1, 3)], GROUPS: (INPUT, OUTPUT)}
        partitions = pick.randrange(1, 3)
        if knobs.workload == GROUPS:
            await self.host.spawn(self._find_coordinator())
        for name in topics.get(knobs.workload, ()):
            configs = {
                "retention.ms": str(7 * DAY_MS),
                "internal.segment.bytes": pick.choice(("2000", "99999")),
            }
            if name == "b":
                configs |= {"internal.segment.bytes": "1000", "retention.bytes": "1000"}
                self.run.expiring.add(name)
            await self._create(name, partitions, configs)
            self.run.topics[name] = partitions
        if knobs.unclean:
            configs = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
            await self._create(UNCLEAN, 1, configs)

    async def _create(self, name: str, partitions: int, configs: dict[str, str]) -> None:
        creating = self.host.spawn(self.admin.create(name, partitions, configs))
        assert await self._within(f"creating {name}", creating), self.cluster.violations

    async def _find_coordinator(self) -> None:
        for _ in range(50):
            try:
                await self.admin._find((clients.GROUP, "g"))
                return
            except ClientError:
                await self.admin.pause(200)

    def _workers(self) -> list[clients.Routed]:
        run, host, pick = self.run, self.host, self.pick
        workers: list[clients.Routed] = [*self.operators]
        if self.knobs.workload == RECORDS:
            for number in range(2):
                once = number == 0 or pick.randrange(2) == 0
                workers.append(clients.Producer(run, host, f"p{number}", acks=-1, idempotent=once))
            workers.append(clients.Reader(run, host, "reader", sessions=False))
            workers.append(clients.EndWatcher(run, host, "watcher"))
        if self.knobs.unclean:
            workers.append(clients.Careless(run, host, "careless"))
        if self.knobs.workload == GROUPS:
            workers.append(clients.RoutedFeeder(run, host, "feeder", self.groups))
            kind, transactional = (
                pick.choice((clients.Classic, clients.Modern)),
                pick.randrange(3) > 0,
            )
            workers += [
                kind(
                    run, host, f"g{n}", self.groups, "g", transactional=transactional, static=False
                )
                for n in range(2)
            ]
        return workers

    def _calm(self) -> None:
        network = self.world.network
        network.plan = replace(network.plan, reset_rate=0.0, refuse_rate=0.0, spike_rate=0.0)
        for machine in self.cluster.machines:
            machine.host.disk.faults.slow_rate = 0.0
        self.invariants.say("CALM")

    async def _within(self, what: str, work) -> bool:
        work = asyncio.ensure_future(work)
        await asyncio.wait([work], timeout=ALIVE_S)
        if work.done():
            work.result()
            return True
        work.cancel()
        self.invariants.violated("liveness", f"not in time: {what}; {self.cluster.unhealthy()}")
        return False

    async def _settled(self, when: str) -> bool:
        """Q8, M5: a leader, the same image everywhere, all replicas in sync."""
        settled = await self.cluster.until(lambda: not self.cluster.unhealthy(), ALIVE_S)
        if not settled:
            self.invariants.violated("liveness", f"{when}: {self.cluster.unhealthy()}")
        return settled

    async def _serving(self) -> None:
        """Metadata changes, every partition takes a write, and (G4) every partition has an owner."""
        operator, before = self.operators[0], len(self.operators[0].acknowledged)
        await self.cluster.until(lambda: len(operator.acknowledged) > before, ALIVE_S + 1)
        if self.knobs.workload == RECORDS:
            await self.host.spawn(self._write_everywhere())
        if self.knobs.workload == GROUPS:
            everything = {NamedPartition(INPUT, number) for number in range(self.run.topics[INPUT])}
            owned = self.groups.owned["g"].values()
            await self.cluster.until(lambda: set().union(*owned) == everything, ALIVE_S + 1)

    async def _write_everywhere(self) -> None:
        for topic, count in self.run.topics.items():
            for index in range(count):
                while not await _round_trip(self.admin, topic, index):
                    await self.admin.pause(300)

    async def _end(self) -> None:
        """Everything fails at once; then all that was acknowledged is still there."""
        cluster = self.cluster
        self.invariants.say("ALL DOWN")
        for machine in cluster.machines:
            machine.kill() if self.knobs.page_cache else machine.power_loss()
            machine.start()
        if not await self._settled("after the last crash"):
            return
        quotas = cluster.active.store.image.client_quotas.entities
        for user in (user for each in self.operators for user in each.acknowledged):
            if (("user", user),) not in quotas:
                self.invariants.violated("Q5", f"the acknowledged quota of {user} is lost")
        if await self._within("reading everything", self.host.spawn(self._read_everything())):
            await asyncio.sleep(0.1)
            await self._settled("at the end")
            self.invariants.check_disks(self.run.expiring)

    async def _read_everything(self) -> None:
        reader = clients.RoutedLastReader(self.run, self.host, "last reader", self.groups)
        for topic, count in self.run.topics.items():
            for index in range(count):
                while True:
                    try:
                        await self._read(reader, topic, index)
                        break
                    except ClientError:
                        await reader.pause(200)

    async def _read(self, reader, topic: str, index: int) -> None:
        if self.knobs.workload == GROUPS:
            await reader.read_partition(topic, index)
            return
        while (end := await log_end(reader, topic, index, LATEST)) is None:
            await reader.pause(200)
        while (start := await log_end(reader, topic, index, EARLIEST)) is None:
            await reader.pause(200)
        while (topic_id := await reader.topic_id(topic)) is None:
            await reader.pause(200)
        contents = Contents(start, end, [], [])
        while (offset := start + len(contents.records)) < end:
            wanted = FetchPartition(index, fetch_offset=offset, partition_max_bytes=1 << 20)
            request = FetchRequest(
                max_wait_ms=100, min_bytes=1, topics=[FetchTopic(topic, topic_id, [wanted])]
            )
            answer = await reader.ask(request, FetchResponse)
            found = answer.responses[0].partitions[0]
            if found.error_code:
                raise ConnectionLost("retention or an election came in between: read it again")
            records, batches = parse(found.records or b"")
            contents.records += [record for record in records if record[0] >= offset]
            contents.batches += batches
        self.run.history.contents[Partition(topic_id, index)] = contents


def main(number: int, scenario: str | None) -> None:
    """Run one seed and print what happened."""
    seed = ClusterSeed(number, scenario, verbose=True)
    print(seed.knobs, seed.world.plan, sep="\n")
    violations = seed.execute()
    for violation in violations:
        print(f"{violation.rule}: {violation.text}")
    print(f"seed {number}: {len(violations)} violations, trace {seed.world.trace_hash()}")


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2] if len(sys.argv) > 2 else None)
