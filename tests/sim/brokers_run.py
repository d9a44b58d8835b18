"""A seed of `cluster_run` or `zookeeper_run` whose nodes run several brokers.

Each broker is a `Machine`. Faults hit one of them, or all of a node at the same instant. The
balancer works meanwhile. The checks take a broker's node from its config, not from the metadata.

python -m tests.sim.brokers_run SEED [zookeeper]     one run, with its story
"""

import asyncio
import sys
from dataclasses import replace
from random import Random

from barnabas.server.config.own import BALANCER_ENABLE, FIRST_BROKER_ID
from tests.sim.balancer_run import EAGER, harm
from tests.sim.cluster_faults import Faults
from tests.sim.cluster_hosts import BOTH, BROKER
from tests.sim.cluster_run import ALIVE_S, GROUPS, RECORDS, ClusterSeed, Knobs
from tests.sim.zookeeper_run import ZooKeeperSeed

SHAPES = ((1, 2, 3, 1, 2, 3), (1, 2, 3, 1, 1, 2), (1, 2, 3, 4, 4, 1))
"""The node of brokers 1 to 6."""
FAULTS = ("kill", "stop", "power", "new_disk", "isolate", "pause", *["reassign"] * 3)


def node_of(machine) -> int:
    return int(machine.overrides.get(FIRST_BROKER_ID, machine.id))


def broken_rule(image, nodes) -> str:
    """Describe how an image breaks the rule, given the true node of each broker."""
    for broker in image.cluster.brokers:
        if image.cluster.nodes.of(broker) != nodes[broker]:
            return f"broker {broker} is registered on node {image.cluster.nodes.of(broker)}"
    for topic in image.topics.by_id.values():
        for index, each in topic.partitions.items():
            staying = [nodes[b] for b in each.replicas if b not in each.removing_replicas]
            if len(set(staying)) < len(staying):
                return f"{topic.name}-{index} keeps two replicas on a node: {each}"
    return ""


class NodeFaults(Faults):
    """Power and disks belong to a node. Half of the kills take a whole node too."""

    def _siblings(self, machine):
        return [m for m in self.cluster.machines if node_of(m) == node_of(machine)]

    async def _whole_node(self, machine, end) -> bool:
        brokers = self._siblings(machine)
        if any(each is not machine and each not in self.free for each in brokers):
            return False
        with self.holding(each for each in brokers if each is not machine):
            for each in brokers:
                end(each)
            await self._while()
            for each in brokers:
                each.start()
        return True

    async def kill(self, machine):
        if self._pick.randrange(2):
            return await super().kill(machine)
        if await self._whole_node(machine, lambda each: each.kill()):
            self.cluster.fired.add("kill_node")
        return False

    async def power(self, machine):
        return await self._whole_node(machine, lambda each: each.power_loss())

    async def new_disk(self, machine):
        return await self._whole_node(machine, lambda each: (each.erase(), each.format()))

    async def reassign(self, machine):
        """Move within nodes, or to any three brokers, which the controller must often refuse."""
        pick, topics = self._pick, self._operator.run.topics
        if pick.randrange(2):
            return await super().reassign(machine)
        topic = pick.choice(sorted(topics))
        target = [pick.choice(self._siblings(self.cluster[node])).id for node in (1, 2, 3)]
        return await self._operate(
            self._operator.reassign(topic, pick.randrange(topics[topic]), target)
        )


class SeveralBrokers:
    """Mixed into a kind of seed."""

    KINDS = frozenset({*FAULTS, "kill_node"})
    make_faults = NodeFaults
    upgraded = False

    @staticmethod
    def draw(seed: int) -> Knobs:
        workload = GROUPS if seed % 4 == 3 else RECORDS
        roles = (BOTH,) * 3 + (BROKER,) * 3
        knobs = Knobs.draw(seed, workload=workload, roles=roles, unclean=False, faults=FAULTS)
        return replace(knobs, settings=knobs.settings | EAGER)

    @property
    def fired(self) -> set[str]:
        return self.cluster.fired

    async def _start(self) -> None:
        cluster, invariants = self.cluster, self.invariants
        nodes = dict(enumerate(Random(f"{self._number}/nodes").choice(SHAPES), 1))
        for broker, node in nodes.items():
            cluster[broker].overrides[FIRST_BROKER_ID] = str(node)
        del cluster.settings[BALANCER_ENABLE]
        self._faults_s, check_replica = 8, invariants._replica

        def check_change(old, new):
            if found := broken_rule(new, nodes) or harm(old, new):
                invariants.violated("nodes", found)

        def check_minimum(machine, hosted):
            check_replica(machine, hosted)
            replica = hosted.replica
            too_few = len({nodes[each] for each in replica.isr}) < 2
            if replica.is_leader and replica.below_min_isr(hosted.min_insync_replicas) != too_few:
                invariants.violated("nodes", f"{hosted.topic} misjudges its ISR {replica.isr}")

        invariants.on_change, invariants._replica = check_change, check_minimum
        await super()._start()

    async def _repaired(self) -> None:
        cluster = self.cluster

        def rests():
            if cluster.unhealthy():
                return False
            return cluster.active.node.broker.controller_role.balancer.status().state == "idle"

        await asyncio.sleep(1)
        if not await cluster.until(rests, 2 * ALIVE_S):
            self.invariants.violated("balancer", "does not end")
        cluster.settings[BALANCER_ENABLE] = "false"  # the last checks read the disks


class BrokersSeed(SeveralBrokers, ClusterSeed):
    """On Raft."""


class ZooKeeperBrokersSeed(SeveralBrokers, ZooKeeperSeed):
    """On ZooKeeper."""


if __name__ == "__main__":
    kind = ZooKeeperBrokersSeed if sys.argv[2:] else BrokersSeed
    print(*kind(int(sys.argv[1]), verbose=True).execute(), sep="\n")
