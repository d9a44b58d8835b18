"""One seed of a cluster on the model of ZooKeeper: the clients, faults and checks of `cluster_run`,
and ZooKeeper's own faults.

python -m tests.sim.zookeeper_run SEED     one run, with its story
"""

import asyncio
import json
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from random import Random
from unittest.mock import patch

from barnabas.records.batch import read_header
from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.own import FIRST_BROKER_ID
from barnabas.server.controller import zookeeper_mode
from barnabas.server.metadata_store.zookeeper import leadership, log
from barnabas.server.metadata_store.zookeeper.port import Create, Delete, SetData
from barnabas.server.metadata_store.zookeeper.store import ZooKeeperStore
from barnabas.testing.sim.loop import GATE
from tests.sim.cluster_hosts import BOTH, Machine
from tests.sim.cluster_incidents import EMPTIED, RESTORE
from tests.sim.cluster_invariants import Invariants, _comparable
from tests.sim.cluster_run import ALIVE_S, ClusterSeed, Knobs
from tests.sim.node_host import DATA, PORT
from tests.sim.zookeeper_model import Client, Ensemble

ROOT = "/apps/kafka"
RAFT_FAULTS = {"damage", "change_voters", "elect_unclean", RESTORE, EMPTIED}
"""They need a metadata log on the disks, voters, or a controller that is not a broker."""
FAULTS = ("away", "cut", "expire", "flaky", "delete_controller", "delete_broker")


class ZooKeeperMachine(Machine):
    """A broker with a Kafka 3.9 configuration."""

    has_metadata_log = False

    def config(self) -> BrokerConfig:
        settings = {
            name: value
            for name, value in self.cluster.settings.items()
            if not name.startswith("controller.quorum.")
        }
        return BrokerConfig.from_properties(
            {
                "broker.id": str(self.id),
                "listeners": f"PLAINTEXT://{self.host.address}:{PORT}",
                "log.dirs": DATA,
                "zookeeper.connect": f"zookeeper:2181{ROOT}",
                "zookeeper.session.timeout.ms": "1500",
                "zookeeper.connection.timeout.ms": "600000",
                **settings,
                **{k: v for k, v in self.overrides.items() if k == FIRST_BROKER_ID},
            }
        )

    def format(self, voters=()) -> None:
        """There is no such step."""


class ZooKeeperInvariants(Invariants):
    """Z1: only the newest controller writes. M1, M2: images agree, and hold only what is stored."""

    def __init__(self, cluster, ensemble: Ensemble, *, verbose: bool) -> None:
        super().__init__(cluster, verbose=verbose)
        self._ensemble = ensemble
        ensemble.on_multi = self._stored

    @contextmanager
    def watching(self) -> Iterator[None]:
        applied = ZooKeeperStore.applied

        def noted(store, image, nbytes, *, whole):
            self._applied(image)
            applied(store, image, nbytes, whole=whole)

        with super().watching(), patch.object(ZooKeeperStore, "applied", noted):
            yield

    def _stored(self, operations) -> None:
        znodes = self._ensemble.znodes
        for each in operations:
            if isinstance(each, Create) and each.path.startswith(ROOT + log.LOG + "/"):
                data = each.data
                if data.startswith(b"{"):
                    data = znodes[f"{ROOT}{log.PARTS}/{json.loads(data)['name']}-0"].data
                epoch = int(znodes[f"{ROOT}/controller_epoch"].data)
                if read_header(data).leader_epoch != epoch:
                    self.violated("Z1", f"a deposed controller wrote {each.path} in epoch {epoch}")
            if isinstance(each, SetData) and each.path == ROOT + log.HEAD:
                self._committed = (json.loads(each.data)["end"], 0)

    def _applied(self, image) -> None:
        offset = image.provenance.offset
        if offset >= self._committed[0]:
            self.violated("M2", f"{offset} is applied, and the head is at {self._committed[0]}")
        if _comparable(self._images.setdefault(offset, image)) != _comparable(image):
            self.violated("M1", f"two brokers have different images at {image.provenance}")
        if self.newest is None or offset > self.newest.provenance.offset:
            if self.newest is not None and self.newest.topics is not image.topics:
                self._partition_states(self.newest, image)
            self.on_change(self.newest or image, image)
            self.newest = image


class ZooKeeperSeed(ClusterSeed):
    """One run."""

    KINDS = ClusterSeed.KINDS - RAFT_FAULTS | set(FAULTS)

    @staticmethod
    def draw(seed: int) -> Knobs:
        knobs = Knobs.draw(seed)
        kept = tuple(each for each in knobs.faults if each not in RAFT_FAULTS)
        incident = None if knobs.incident in RAFT_FAULTS else knobs.incident
        return replace(knobs, faults=kept or ("kill",), incident=incident)

    @classmethod
    def drawn(cls, seed: int) -> set[str]:
        return super().drawn(seed) | set(FAULTS)

    def __init__(self, seed: int, *, verbose: bool = False) -> None:
        super().__init__(seed, verbose=verbose)
        cluster = self.cluster
        for machine in cluster.machines:
            machine.__class__, machine.roles = ZooKeeperMachine, BOTH
        cluster.controllers = cluster.brokers = cluster.machines
        cluster.dynamic = False
        self.chance = Random(f"{seed}/zookeeper")
        self.ensemble = Ensemble(self.world.loop, self.chance)
        self.invariants = ZooKeeperInvariants(cluster, self.ensemble, verbose=verbose)
        self._running = self._troubling = None

    def execute(self):
        def open_client(settings):
            host = next(each for each in self.world.hosts.values() if each._gate is GATE.get())
            return Client(self.ensemble, host.name, settings)

        # Small limits, so that changes come in parts and brokers need snapshots.
        part_bytes = self.chance.choice((150, 1_000, log.PART_BYTES))
        entries = self.chance.choice((3, 20, leadership.SNAPSHOT_ENTRIES))
        with ExitStack() as stack:
            stack.enter_context(patch.object(zookeeper_mode, "open_client", open_client))
            stack.enter_context(patch.object(log, "PART_BYTES", part_bytes))
            stack.enter_context(patch.object(leadership, "SNAPSHOT_ENTRIES", entries))
            return super().execute()

    async def _start(self) -> None:
        self._running = asyncio.ensure_future(self.ensemble.run())
        self.ensemble.drop_rate = self.chance.choice((0, 0.01))
        await super()._start()
        self._troubling = asyncio.ensure_future(self._trouble())

    async def _trouble(self) -> None:
        ensemble, chance = self.ensemble, self.chance
        kinds = chance.sample(FAULTS, 3)
        while True:
            await asyncio.sleep(chance.uniform(0.1, 1.5))
            kind = chance.choice(kinds)
            machine = chance.choice((self.cluster.active, None)) or chance.choice(
                self.cluster.machines
            )
            self.invariants.say(f"FAULT zookeeper {kind} {machine.name}")
            broker, controller = f"{ROOT}/brokers/ids/{machine.id}", f"{ROOT}/controller"
            if kind in ("expire", "delete_broker"):
                self.invariants.evicted(machine)
            path = {"expire": broker, "delete_broker": broker, "delete_controller": controller}.get(
                kind
            )
            if path is None or path in ensemble.znodes:
                self.cluster.fired.add(kind)
                if kind == "expire":
                    ensemble.expire(ensemble.znodes[path].owner)
                elif path:
                    ensemble.multi([Delete(path)])
            ensemble.away = kind == "away"
            ensemble.cut = {machine.name} if kind == "cut" else set()
            ensemble.drop_rate = 0.1 if kind == "flaky" else 0.0
            await asyncio.sleep(chance.uniform(0.05, chance.choice((0.4, 2.5))))
            self._mend()

    async def _incident(self, faults) -> None:
        advised = asyncio.ensure_future(self._depose_deaf_controllers())
        await super()._incident(faults)
        advised.cancel()

    async def _depose_deaf_controllers(self) -> None:
        """What docs/zookeeper.md advises for a controller that the other brokers cannot reach."""
        while True:
            await asyncio.sleep(0.5)
            active, path = self.cluster.active, f"{ROOT}/controller"
            if active and active.is_deaf and path in self.ensemble.znodes:
                self.invariants.say(f"the operator deletes {path}")
                self.ensemble.multi([Delete(path)])

    def _mend(self) -> None:
        self.ensemble.away, self.ensemble.cut, self.ensemble.drop_rate = False, set(), 0.0

    def _calm(self) -> None:
        self._troubling.cancel()
        self._mend()
        super()._calm()

    async def _end(self) -> None:
        await super()._end()
        if not await self.cluster.until(lambda: not self._wrong_copy(), ALIVE_S):
            self.invariants.violated("Z2", self._wrong_copy())

    def _wrong_copy(self) -> str:
        """Z2: in the end the znodes show the brokers, the topics and their partitions' states."""
        ensemble, active = self.ensemble, self.cluster.active
        if active is None:
            return "no controller"
        if ensemble.children(f"{ROOT}/brokers/ids") != [str(m.id) for m in self.cluster.machines]:
            return "/brokers/ids does not list the brokers"
        topics = active.store.image.topics.by_name
        for parent in ("/brokers/topics", "/config/topics"):
            if ensemble.children(ROOT + parent) != sorted(topics):
                return f"{parent} does not list {sorted(topics)}"
        for name, topic in topics.items():
            for number, state in topic.partitions.items():
                path = f"{ROOT}/brokers/topics/{name}/partitions/{number}/state"
                shown = json.loads(ensemble.znodes[path].data) if path in ensemble.znodes else {}
                if (shown.get("leader"), shown.get("isr")) != (state.leader, list(state.isr)):
                    return f"{path} is {shown}"
        return ""


def main(number: int) -> None:
    """Run one seed and print what happened."""
    seed = ZooKeeperSeed(number, verbose=True)
    print(seed.knobs, seed.world.plan, sep="\n")
    violations = seed.execute()
    for violation in violations:
        print(f"{violation.rule}: {violation.text}")
    print(f"seed {number}: {len(violations)} violations, trace {seed.world.trace_hash()}")


if __name__ == "__main__":
    main(int(sys.argv[1]))
