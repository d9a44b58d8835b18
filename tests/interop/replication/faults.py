"""One run of a cluster under faults: `python -m tests.interop.replication.faults --help`.

With the faults `isolate` and `cut` it has to run in a network namespace of its own (`network.py`).
"""

import argparse
import random
import signal
import sys
import time
from pathlib import Path

from tests.interop.replication.network import CLIENTS, Network
from tests.interop.replication.pipeline import PARTITIONS, SINK, SOURCE, Pipeline
from tests.interop.replication.processes import ProcessCluster

SETTINGS = {
    "broker.session.timeout.ms": "4000",
    "broker.heartbeat.interval.ms": "500",
    "replica.lag.time.max.ms": "4000",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "group.initial.rebalance.delay.ms": "0",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
    "leader.imbalance.check.interval.seconds": "5",
}
FAULTS = ("kill", "freeze", "restart", "kill-all", "isolate", "cut")
NETWORK_FAULTS = ("isolate", "cut")
HOLD_SECONDS = 6.0
"""Longer than the session time-out and the lag that a follower may have."""


class Nemesis:
    """Each fault lasts until the cluster has had to work around it, and is then undone."""

    def __init__(self, cluster, pipeline, chance):
        self._cluster, self._pipeline, self._chance = cluster, pipeline, chance

    def _victim(self):
        """The active controller, or the leader of a partition."""

        def choose(admin):
            leaders = [each.leader for each in self._cluster.partitions(admin, [SOURCE, SINK])]
            leaders += [admin.describe_metadata_quorum().leader] * PARTITIONS
            return max(self._chance.choice(leaders), 0)

        node = self._cluster.node(self._cluster.until("a leader", choose))
        print(f"  node {node.id} ({node.name})", flush=True)
        return node

    def kill(self):
        node = self._victim()
        node.kill()
        self._pipeline.progress()
        node.launch()

    def restart(self):
        node = self._victim()
        assert node.stop() in (0, 143), node.log_tail()
        node.launch()

    def kill_all(self):
        self._cluster.kill()
        for node in self._cluster.nodes:
            node.launch()

    def freeze(self):
        node = self._victim()
        node.freeze()
        self._pipeline.run_for(HOLD_SECONDS)
        node.thaw()

    def isolate(self):
        """From the other nodes. Clients still reach it half of the time: it is a stale leader."""
        node = self._victim()
        others = [other.id for other in self._cluster.nodes if other is not node]
        self._sever(node, others + [CLIENTS] * self._chance.randrange(2))

    def cut(self):
        """One link: the third node still reaches both."""
        node = self._victim()
        others = [other.id for other in self._cluster.nodes if other is not node]
        self._sever(node, [self._chance.choice(others)])

    def _sever(self, node, ends):
        for end in ends:
            self._cluster.network.cut(node.id, end)
        self._pipeline.run_for(HOLD_SECONDS)
        self._cluster.network.heal()


def replicas_agree(cluster):
    """Wait until the replicas of each partition hold the same bytes."""

    def equal(_):
        return all(
            len({node.stored(topic, index) for node in cluster.nodes}) == 1
            for topic in (SOURCE, SINK)
            for index in range(PARTITIONS)
        )

    cluster.until("the replicas to be identical", equal, 60)


def run(directory, kinds, clients, faults, seed):
    chance = random.Random(seed)
    network = Network(range(1, len(kinds) + 1)) if set(faults) & set(NETWORK_FAULTS) else None
    began = time.monotonic()
    with (
        ProcessCluster(directory, kinds, SETTINGS, network=network) as cluster,
        Pipeline(cluster, clients, {}) as pipeline,
    ):
        pipeline.every_client_works()
        for fault in faults:
            print(f"{time.monotonic() - began:6.1f} s: {fault}", flush=True)
            getattr(Nemesis(cluster, pipeline, chance), fault.replace("-", "_"))()
            pipeline.progress()
            if chance.random() < 0.7:  # else the next fault meets a cluster that is still mending
                cluster.in_sync()
        pipeline.every_client_works()
        figures = pipeline.finish()
        cluster.in_sync()
        replicas_agree(cluster)
        for node in cluster.nodes:
            faulty = node.name == "barnabas" and "Traceback" in node.log_text()
            assert not faulty, node.log_text()[-20_000:]
    if network is not None:
        network.close()
    seconds = time.monotonic() - began
    print(f"nothing lost, doubled or reordered: {figures}, {len(faults)} faults, {seconds:.0f} s")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="for the nodes' data and logs")
    parser.add_argument("--nodes", nargs=3, default=["barnabas"] * 3, choices=["barnabas", "kafka"])
    parser.add_argument("--clients", nargs="+", default=["barnabas", "confluent", "java"])
    parser.add_argument("--faults", nargs="+", default=["kill", "freeze"], choices=FAULTS)
    parser.add_argument("--seed", type=int, default=0)
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the nodes are ended, too
    run(given.directory, given.nodes, given.clients, given.faults, given.seed)


if __name__ == "__main__":
    main()
