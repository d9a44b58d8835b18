"""The metadata quorum of real nodes in a calm simulated world."""

from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.features import KRAFT_VERSION
from barnabas.server.metadata.record_types import ConfigRecord
from barnabas.server.metadata_store.raft.types import ReplicaKey
from barnabas.testing.checkers import History
from barnabas.testing.sim import SimWorld
from barnabas.wire.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from barnabas.wire.messages.update_features_response import UpdateFeaturesResponse
from tests.sim.cluster_clients import ClusterRun, Operator
from tests.sim.cluster_hosts import CONTROLLER, SimCluster
from tests.sim.cluster_invariants import Invariants

THREE = (CONTROLLER,) * 3
GROUP = 32
SNAPSHOTS = {
    "metadata.log.max.record.bytes.between.snapshots": "400",
    "metadata.max.retention.bytes": "1",
    "internal.metadata.log.segment.bytes": "1000",
    "controller.quorum.fetch.snapshot.max.bytes": "200",
}


class Story(SimCluster):
    """A cluster with the default timeouts, under the eyes of the invariants."""

    def __init__(self, roles, settings=None, **options) -> None:
        super().__init__(SimWorld(1), roles, settings, **options)
        self.invariants = Invariants(self)
        self.client = self.world.host("client")
        run = ClusterRun(History(), "", False, brokers=[m.host.address for m in self.brokers])
        self.operator = Operator(run, self.client, "operator", self, pause_ms=0)

    def __call__(self, story) -> None:
        async def main() -> None:
            await story(self)
            for machine in self.machines:
                machine.kill()

        with self.invariants.watching():
            self.world.run(main())
        assert self.violations == []

    @property
    def now_ms(self) -> int:
        return self.world.loop.now_us // 1000

    async def up(self) -> None:
        self.format()
        for machine in self.machines:
            machine.start()
        await self.healthy()

    def followers(self):
        return [m for m in self.controllers if m is not self.active]

    def put(self, name: str, machine=None):
        """A task that sets a config on the active controller."""
        machine = machine or self.active
        decision = Decision([ConfigRecord(GROUP, "g", name, "v")], None)
        return machine.host.spawn(machine.store.submit(lambda _: decision))

    def names(self, machine) -> set[str]:
        return set(machine.store.image.configs.of(GROUP, "g"))

    def key(self, machine) -> ReplicaKey:
        return machine.store.settings.quorum.own

    def voter_ids(self) -> list[int]:
        return sorted(self.active.store.voters.voters)

    async def other_leader(self, old) -> None:
        assert await self.until(lambda: self.active not in (None, old))

    async def ask(self, work):
        return await self.client.spawn(work)

    async def add(self, machine):
        return await self.ask(self.operator.add_voter(machine, self.key(machine).directory_id))

    async def upgrade(self):
        request = UpdateFeaturesRequest(5_000, [FeatureUpdateKey(KRAFT_VERSION, 1, upgrade_type=1)])
        return await self.ask(self.operator.ask(request, UpdateFeaturesResponse))
