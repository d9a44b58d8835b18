"""The machines of a simulated cluster. Each restarts its node when that fails, as systemd would."""

import asyncio
from collections.abc import Mapping, Sequence

from barnabas.server.config.broker import BrokerConfig
from barnabas.server.config.own import BALANCER_ENABLE
from barnabas.server.log.checkpoints import read_file, replace_file
from barnabas.server.metadata.features import KRAFT_VERSION, initial_levels
from barnabas.server.node import Node
from barnabas.server.storage.formatting import FormatPlan, format_node, parse_voters
from barnabas.shielding import shield
from barnabas.testing.checkers import Violation
from barnabas.testing.sim import SimWorld
from barnabas.wire import uuids
from tests.sim.node_host import CONTROLLER_PORT, DATA, PORT

CLUSTER_ID = "c2ltdWxhdGVkLWNsdXN0ZQ"
METADATA = f"{DATA}/__cluster_metadata-0"
BOTH, BROKER, CONTROLLER = "broker,controller", "broker", "controller"


class Machine:
    """One host. `node` is its present process, from before that has started."""

    has_metadata_log = True

    def __init__(self, cluster: SimCluster, node_id: int, roles: str, name: str = "") -> None:
        self.cluster = cluster
        self.id = node_id
        self.roles = roles
        self.name = name or f"n{node_id}"
        self.host = cluster.world.host(self.name)
        self.overrides: dict[str, str] = {}
        self.node: Node | None = None
        self.object_store = None
        self.hostname = "localhost"
        self.up = False
        self.may_fail = False
        """Its disk was made to fail, so its node may stop by itself."""
        self.is_deaf = False
        """No other node can reach its broker's port."""
        self.failure = ""
        self._life: asyncio.Task[None] | None = None

    @property
    def store(self):
        """The metadata store of the present process, if it is open."""
        return self.node.metadata if self.node is not None and self.host.is_alive else None

    def config(self) -> BrokerConfig:
        cluster, address = self.cluster, self.host.address
        listeners = {
            BROKER: f"PLAINTEXT://{address}:{PORT}",
            CONTROLLER: f"CONTROLLER://{address}:{CONTROLLER_PORT}",
        }
        controllers = [(m.id, f"{m.host.address}:{CONTROLLER_PORT}") for m in cluster.controllers]
        if cluster.dynamic:
            quorum = {"controller.quorum.bootstrap.servers": ",".join(a for _, a in controllers)}
        else:
            quorum = {"controller.quorum.voters": ",".join(f"{i}@{a}" for i, a in controllers)}
        return BrokerConfig.from_properties(
            {
                "process.roles": self.roles,
                "node.id": str(self.id),
                "listeners": ",".join(listeners[role] for role in self.roles.split(",")),
                "controller.listener.names": "CONTROLLER",
                "log.dirs": DATA,
                **quorum,
                **cluster.settings,
                **self.overrides,
            }
        )

    def format(self, voters: Sequence[Machine] = ()) -> None:
        """As `barnabas format`; `voters` are the initial controllers of a dynamic quorum."""
        ports = self.host.ports if self.host.is_alive else self.host.restart()
        listed = ",".join(
            f"{m.id}@{m.host.address}:{CONTROLLER_PORT}:{uuids.to_text(bytes([m.id]) * 16)}"
            for m in voters
        )
        levels = {**initial_levels(), KRAFT_VERSION: int(self.cluster.dynamic)}
        plan = FormatPlan(
            CLUSTER_ID, levels, parse_voters(listed, "CONTROLLER") if voters else None
        )
        format_node(
            self.config(), plan, ports.disk, ports.clock, ports.random, on_formatted=lambda _: None
        )

    def start(self) -> None:
        """Begin a process, unless one runs."""
        if self._life is None:
            self._life = asyncio.ensure_future(self._live())

    async def stop(self) -> None:
        """The clean stop, and the end of the process."""
        node, was_up = self.node, self.up
        self._end()
        if node is not None and was_up and self.host.is_alive:
            stopping = self.host.spawn(node.stop())
            await self._until(stopping)
            if stopping.done() and stopping.exception() is not None and not self.may_fail:
                raise stopping.exception()
        self.host.kill()

    def kill(self) -> None:
        """kill -9."""
        self._end()
        self.host.kill()

    def power_loss(self) -> None:
        """The machine goes silent and loses its page cache."""
        self._end()
        self.host.power_loss()

    def erase(self) -> None:
        """The machine comes back with a new, empty disk."""
        self.kill()
        self.host.disk.remove_tree(DATA)
        self.host.disk.sync_dir("/")

    def clone(self, cluster: SimCluster | None = None) -> Machine:
        """Another machine with a snapshot of this one's volume, configured for `cluster`."""
        name = f"copy{len(self.cluster.world.hosts)}"
        copy = type(self)(cluster or self.cluster, self.id, self.roles, name)
        copy.host.disk.restore(self.host.disk.snapshot())
        copy.may_fail = True
        return copy

    def renew_inode(self) -> None:
        """Make its volume a copy of the files, not of the blocks."""
        path = f"{DATA}/meta.properties"
        replace_file(self.host.disk, path, read_file(self.host.disk, path))

    def _end(self) -> None:
        if self._life is not None:
            self._life.cancel()
        self._life, self.node, self.up = None, None, False

    async def _live(self) -> None:
        host = self.host
        while True:
            ports = host.ports if host.is_alive else host.restart()
            node = self.node = Node(
                self.config(), ports, hostname=self.hostname, object_store=self.object_store
            )
            starting = host.spawn(_started(node))
            await self._until(starting)
            self.failure = starting.result() if starting.done() else ""
            if host.is_alive and not self.failure:
                self.up = True
                watching = host.spawn(_failed(node))
                await self._until(watching)
                self.failure = watching.result() if watching.done() else ""
            if self.failure and not self.may_fail:
                self.cluster.violations.append(Violation("stopped", f"{self.name}: {self.failure}"))
            self.node, self.up = None, False
            host.kill()
            await asyncio.sleep(0.5)

    async def _until(self, task: asyncio.Future) -> None:
        death = asyncio.ensure_future(self.host.crashed())
        try:
            await asyncio.wait([task, death], return_when=asyncio.FIRST_COMPLETED)
        finally:
            death.cancel()


async def _started(node: Node) -> str:
    try:
        await node.start()
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    return ""


async def _failed(node: Node) -> str:
    return await shield(node.failed)


class SimCluster:
    """Machines with the ids 1, 2, ... and these `roles`. The first `voters` controllers vote."""

    def __init__(
        self,
        world: SimWorld,
        roles: Sequence[str],
        settings: Mapping[str, str] | None = None,
        *,
        dynamic: bool = False,
        voters: int | None = None,
    ) -> None:
        self.world = world
        # Most tests place replicas themselves, fill disks or keep nodes down for long.
        self.settings = {BALANCER_ENABLE: "false", **(settings or {})}
        self.dynamic = dynamic
        self.violations: list[Violation] = []
        self.fired: set[str] = set()
        """The kinds of fault that have acted on it."""
        self.machines = [Machine(self, number, each) for number, each in enumerate(roles, 1)]
        self.controllers = [m for m in self.machines if CONTROLLER in m.roles]
        self.brokers = [m for m in self.machines if BROKER in m.roles]
        self.first_voters = self.controllers[:voters]

    def __getitem__(self, node_id: int) -> Machine:
        return self.machines[node_id - 1]

    def format(self) -> None:
        for machine in self.machines:
            votes = self.dynamic and machine in self.first_voters
            machine.format(self.first_voters if votes else ())

    @property
    def active(self) -> Machine | None:
        """The active controller; of several that believe so, the newest."""
        found = [m for m in self.controllers if m.store is not None and m.store.active]
        return max(found, key=lambda m: m.store.leader_epoch, default=None)

    def isolate(self, machine: Machine) -> None:
        """Cut it off from the other nodes. Clients still reach it."""
        others = [m.name for m in self.machines if m is not machine]
        self.world.network.partition([machine.name], others)

    def unhealthy(self) -> str:
        """What keeps the cluster from being up with full ISRs and all metadata everywhere."""
        active = self.active
        if active is None:
            return "no active controller"
        image = active.store.image
        for machine in self.machines:
            if not machine.up:
                return f"{machine.name} is not up ({machine.failure})"
            if machine.store.image.provenance != image.provenance:
                return f"{machine.name} is at {machine.store.image.provenance}"
        for machine in self.brokers:
            registered = image.cluster.brokers.get(machine.id)
            if (
                not image.cluster.active(machine.id)
                or registered.epoch != machine.node.broker_epoch
            ):
                return f"{machine.name} is fenced"
        for topic in image.topics.by_id.values():
            for number, state in topic.partitions.items():
                if state.leader < 0 or len(state.isr) < len(state.replicas):
                    return f"{topic.name}-{number}: {state._replace(directories=())}"
        return ""

    async def until(self, condition, seconds: float = 30) -> bool:
        """Whether `condition()` came true within so much virtual time."""
        end = self.world.loop.now_us + seconds * 1e6
        while not condition():
            if self.world.loop.now_us > end:
                return False
            await asyncio.sleep(0.02)
        return True

    async def healthy(self, seconds: float = 30) -> None:
        """Wait until nothing is `unhealthy`."""
        assert await self.until(lambda: not self.unhealthy(), seconds), self.unhealthy()
