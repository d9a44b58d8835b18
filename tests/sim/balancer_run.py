"""A seed of `cluster_run` or `zookeeper_run` in which the balancer works among the faults.

Two brokers join during the faults, and a broker that is down for a second counts as lost.

python -m tests.sim.balancer_run SEED [zookeeper]     one run, with its story
"""

import asyncio
import sys
from collections import Counter
from dataclasses import replace

from barnabas.server.metadata.balancer.ledger import ledger_of, running_moves
from barnabas.server.metadata.balancer.machine import MOVES
from tests.sim.cluster_hosts import BOTH, BROKER
from tests.sim.cluster_run import ALIVE_S, GROUPS, RECORDS, ClusterSeed, Knobs
from tests.sim.zookeeper_run import RAFT_FAULTS, ZooKeeperSeed

EAGER = {
    "barnabas.balancer.delay.ms": "200",
    "barnabas.balancer.broker.lost.ms": "1000",
    "barnabas.balancer.bytes.per.second": "10000",
}


def uneven(image, brokers, topics=None):
    """Describe a topic whose replicas or preferred leaders differ by two between `brokers`."""
    for name in topics or image.topics.by_name:
        partitions = image.topics.by_name[name].partitions.values()
        for first in (None, 1):
            counts = Counter(b for each in partitions for b in each.replicas[:first])
            if (
                counts.keys() - brokers
                or max(counts.values()) - min(counts[b] for b in brokers) > 1
            ):
                return f"{name}: {dict(counts)}"
    return ""


def harm(old, new):
    """Describe what the balancer did wrong between two images of the active controller."""
    before, after = running_moves(old), running_moves(new)
    if len(after) > MOVES:
        return f"{len(after)} moves at once"
    for key in before.keys() ^ after.keys():
        was, now = old.topics.partition(*key), new.topics.partition(*key)
        if now and now.partition_epoch == was.partition_epoch + 1:
            factor = len(was.replicas) - len(was.adding_replicas)
            if (
                len(now.isr) < len(was.isr)
                or len(now.replicas) - len(now.adding_replicas) != factor
            ):
                return f"{key}: {now} follows {was}"
    return ""


class Balancing:
    """Mixed into a kind of seed."""

    upgraded = False

    @staticmethod
    def draw(seed: int) -> Knobs:
        workload = GROUPS if seed % 4 == 3 else RECORDS
        roles = (BOTH, BOTH, BOTH, BROKER, BROKER)
        knobs = Knobs.draw(seed, workload=workload, roles=roles, late_start_s=0, unclean=False)
        faults = tuple(each for each in knobs.faults if each not in RAFT_FAULTS)
        return replace(
            knobs, faults=(*faults, "isolate_controller"), settings=knobs.settings | EAGER
        )

    async def _start(self) -> None:
        self._faults_s, self.moved = 10, set()
        del self.cluster.settings["barnabas.balancer.enable"]
        check_states = self.invariants._partition_states

        def check(old, new):
            check_states(old, new)
            self.moved.update(running_moves(new))
            if found := harm(old, new):
                self.invariants.violated("balancer", found)

        self.invariants._partition_states = check
        late = self.cluster.machines[3:]
        for machine in late:
            machine.start = lambda: None
        await super()._start()
        await self._create("wide", 5, {})
        if self.knobs.workload == RECORDS:
            self.run.topics["wide"] = 5
        await asyncio.sleep(0.2)
        for machine in late:
            del machine.start
            self.world.loop.call_later(self.pick.uniform(1, 2), machine.start)

    async def _repaired(self) -> None:
        cluster = self.cluster

        def status():
            return cluster.active and cluster.active.node.broker.controller_role.balancer.status()

        def rests():
            ledger = ledger_of(self.invariants.newest)
            done = len(ledger.brokers) == 5 and not (ledger.moves or ledger.due)
            return done and not cluster.unhealthy() and status().state == "idle"

        if not await cluster.until(rests, 2 * ALIVE_S):
            self.invariants.violated("balancer", f"does not end: {status()}")
        elif "reassign" not in self.knobs.faults and (
            found := uneven(self.invariants.newest, range(1, 6), [*self.run.topics, "wide"])
        ):
            self.invariants.violated("balancer", f"uneven: {found}")
        assert self.moved
        cluster.settings["barnabas.balancer.enable"] = "false"  # the last checks read the disks


class BalancerSeed(Balancing, ClusterSeed):
    """On Raft."""


class ZooKeeperBalancerSeed(Balancing, ZooKeeperSeed):
    """On ZooKeeper."""


if __name__ == "__main__":
    kind = ZooKeeperBalancerSeed if sys.argv[2:] else BalancerSeed
    print(*kind(int(sys.argv[1]), verbose=True).execute(), sep="\n")
