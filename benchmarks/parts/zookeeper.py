"""The failover of three brokers on ZooKeeper."""

from benchmarks.harness.rounds import Run, Work
from benchmarks.parts.failover import FAILOVER, kill_controller
from benchmarks.targets import Target
from tests.interop.zookeeper.servers import Ensemble, ZooKeeperCluster


def measure(run: Run) -> None:
    """Records never pass through ZooKeeper, so only the failover differs from Raft's."""
    with (
        Ensemble(run.folder) as ensemble,
        ZooKeeperCluster(run.folder, ["barnabas"] * 3, ensemble.new_chroot()) as cluster,
    ):
        side = kill_controller(
            cluster, Target(*cluster.nodes), lambda admin: admin.describe_cluster().controller
        )
        run.compare([FAILOVER], {"Barnabas": side}, Work(1, warm_up_seconds=0))
