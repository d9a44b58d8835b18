"""Three brokers on ZooKeeper, then three nodes on Raft: `python -m benchmarks.zookeeper`.

The measurements are those of `benchmarks.cluster`. ZooKeeper's own processor time is not counted.
Failover is from kill -9 of the controller until all its partitions have taken a write.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from pathlib import Path

from benchmarks import loaders
from benchmarks.cluster import Bench, Figure
from tests.interop.replication.processes import ProcessCluster
from tests.interop.zookeeper.servers import Ensemble, ZooKeeperCluster

PARTITIONS = 30


def failover(bench: Bench) -> None:
    """With the default session timeouts."""
    topic = bench.topic(PARTITIONS, "synced", spread=True)
    bench.cluster.in_sync([topic.name])
    with bench.admin() as admin:
        victim = admin.describe_cluster().controller
    began = time.monotonic()
    bench.cluster.node(victim).kill()
    bench.write_to_each([(topic.name, index) for index in range(PARTITIONS)])
    bench.note("failover of the controller's broker", Figure(time.monotonic() - began, "s"))


def measure(cluster: ProcessCluster, given: argparse.Namespace) -> dict[str, Figure]:
    """All figures of one cluster."""
    bench = Bench(cluster, given.rounds, given.scale)
    with cluster:
        bench.events("synced", 100, 1_000_000, "/s")
        bench.single_events("synced", 20, 20_000)
        failover(bench)
    return bench.figures


def main() -> None:
    """Measure, and print a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="of each rate")
    parser.add_argument("--scale", type=float, default=1.0, help="factor on the size of a round")
    given = parser.parse_args()
    loaders.build()
    kinds = ["barnabas"] * 3
    with tempfile.TemporaryDirectory(prefix="barnabas-bench-") as folder:
        with Ensemble(Path(folder)) as ensemble:
            ours = measure(ZooKeeperCluster(Path(folder), kinds, ensemble.new_chroot()), given)
        raft = measure(ProcessCluster(Path(folder, "raft"), kinds), given)
    print(f"\n{os.cpu_count()} cores, load average {os.getloadavg()[1]:.1f}\n")
    print("| measure | ZooKeeper | Raft |\n|---|---|---|")
    for name, figure in ours.items():
        print(f"| {name} | {figure} | {raft[name]} |")


if __name__ == "__main__":
    main()
