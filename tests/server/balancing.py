"""A simulated cluster that a test grows and shrinks, with its balancer on."""

import asyncio
from functools import wraps

from barnabas.admin import (
    AlterOp,
    ConfigChange,
    ConfigResource,
    NewTopic,
    ResourceType,
)
from barnabas.client.admin.api import Admin
from barnabas.client.cluster import Cluster
from barnabas.server.metadata.balancer.ledger import running_moves
from barnabas.testing.sim import SimWorld
from tests.server.calm import Session
from tests.sim.balancer_run import harm, uneven
from tests.sim.cluster_hosts import BOTH, BROKER, SimCluster
from tests.sim.node_host import DATA, PORT

DELAY, LOST, RATE, ENABLE, EXCLUDE = (
    f"barnabas.balancer.{name}"
    for name in ("delay.ms", "broker.lost.ms", "bytes.per.second", "enable", "exclude.topics")
)
QUICK = {DELAY: "2000", LOST: "10000", "replica.fetch.max.bytes": "10000"}


class Rig:
    """A cluster whose nodes a test starts. Every metadata change is checked for harm."""

    def __init__(self, roles, settings):
        self.world = SimWorld(1)
        self.cluster = SimCluster(self.world, roles, settings)
        del self.cluster.settings[ENABLE]
        self.sessions = {m.id: Session(self.world, m) for m in self.cluster.brokers}
        self.client = self.image = None
        self.moved, self.harms = [], []

    def _published(self, old, new, _delta):
        if self.image is None or new.provenance.offset > self.image.provenance.offset:
            self.image = new
            self.harms += filter(None, [harm(old, new)])
            self.moved += (m for k, m in running_moves(new).items() if k not in running_moves(old))

    async def start(self, *ids):
        for each in ids:
            if not self.cluster[each].host.disk.exists(DATA):
                self.cluster[each].format()
            self.cluster[each].start()
        await self.until(lambda: all(self.cluster[each].up for each in ids))
        for each in ids:
            self.cluster[each].store.subscribe(self._published)
        if self.client is None:
            addresses = [(m.host.address, PORT) for m in self.cluster.brokers if m.up]
            self.client = await Cluster(self.world.host("client").ports, addresses).__aenter__()
            self.admin = Admin.over(self.client)

    async def until(self, holds, seconds=60):
        assert await self.cluster.until(holds, seconds), self.status

    @property
    def status(self):
        return self.cluster.active.node.broker.controller_role.balancer.status()

    async def create(self, name, *layout, batches=0, **configs):
        configs = {key.replace("_", "."): value for key, value in configs.items()}
        await self.admin.create_topics([NewTopic(name, -1, -1, configs, dict(enumerate(layout)))])
        await asyncio.sleep(0.5)
        for index in [*range(len(layout))] * batches:
            assert not await self.write(name, index)

    async def write(self, name, index):
        topic = self.image.topics.by_name[name]
        s = self.sessions[topic.partitions[index].leader]
        done = await s.produce(name, s.batch(bytes(10_000)), index=index, topic_id=topic.id)
        return done.error_code

    async def set(self, name, value, broker=""):
        change = [ConfigChange(name, AlterOp.SET, value)]
        await self.admin.incremental_alter_configs(
            {ConfigResource(ResourceType.BROKER, broker): change}
        )

    def layout(self, name):
        return [list(each.replicas) for each in self.image.topics.by_name[name].partitions.values()]

    async def even(self, *brokers, topics=None):
        await self.until(
            lambda: not uneven(self.image, brokers, topics) and self.status.state == "idle"
        )

    async def still(self, seconds=15):
        before = len(self.moved)
        await asyncio.sleep(seconds)
        assert not self.moved[before:]

    async def moving(self):
        await self.until(lambda: any(each.copied for each in self.status.moves))
        return next(iter(running_moves(self.image).values()))


def simulated(settings=QUICK, roles=(BOTH, BROKER, BROKER, BROKER, BROKER)):
    """Run a test with a `Rig` as its argument `rig`."""

    def decorate(scenario):
        @wraps(scenario)
        def test(**given):
            rig = Rig(roles, settings)

            async def main():
                await scenario(**given | {"rig": rig})
                await rig.client.close()
                for session in rig.sessions.values():
                    session.hang_up()
                for machine in rig.cluster.machines:
                    machine.kill()

            rig.world.run(main())
            assert not rig.harms + rig.cluster.violations

        return test

    return decorate
