"""The cluster's commands on nodes with several brokers, and among nodes of other releases."""

import re

import pytest

from barnabas.client.admin.api import Admin
from barnabas.server import node as node_module
from barnabas.server.config.own import BALANCER_DELAY_MS, FIRST_BROKER_ID
from barnabas.server.metadata.controller import assignments
from tests.cli.placing import cluster_of, create, described, follow
from tests.support.clusters import Load, barnabas
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


def doubled(nodes, **options):
    """A cluster in which node n runs the brokers n and `nodes` + n."""
    extra = {nodes + n: {FIRST_BROKER_ID: str(n)} for n in range(1, nodes + 1)}
    return cluster_of(2 * nodes, extra, **options)


def holders(cluster):
    return {broker for index in range(4) for broker in cluster.replicas("t", index)}


def test_a_single_node_shrinks_and_grows_again():
    config = {"barnabas.balancer.enable": "true", BALANCER_DELAY_MS: "200"}
    with doubled(1, config=config) as cluster:
        at = ("-b", cluster.node(1).bootstrap_servers)
        create(cluster, "t", [1], [2], [1], [2])
        report = barnabas("doctor", "--all", *at, ok=None).stdout
        assert "2 brokers on 1 node" in report
        assert "--replication-factor" not in report
        shrink = ("cluster", "decommission", "--keep-brokers", 1, *at)
        assert "no node 2" in barnabas(*shrink, 2, ok=False).stderr
        assert "Restart it with --brokers 1" in barnabas(*shrink, 1).stderr
        eventually(lambda: described(*at)["nodes"][0]["brokers"] == [1])
        assert holders(cluster) == {1}
        assert "nothing to do" in barnabas(*shrink, 1).stderr
        cluster.kill(2)
        cluster.start(2)
        eventually(lambda: holders(cluster) == {1, 2})


@pytest.mark.release
def test_three_nodes_are_rebalanced_shrunk_and_decommissioned_under_traffic():
    with doubled(3) as cluster:
        at = ("-b", cluster.node(1).bootstrap_servers)
        create(cluster, "t", *[[1, 2, 3]] * 4)
        assert re.search(r"BROKER +NODE(?s:.*) 5 +2 ", barnabas("cluster", "describe", *at).stdout)
        with Load(at[1], "t", 4) as load:
            load.flows()
            barnabas("cluster", "rebalance", "--execute", *at)
            eventually(lambda: holders(cluster) == {1, 2, 3, 4, 5, 6})
            barnabas("cluster", "decommission", 2, "--keep-brokers", 1, *at)
            eventually(lambda: holders(cluster) == {1, 2, 3, 4, 6})
            refused = barnabas("cluster", "decommission", 3, *at, ok=False).stderr
            assert "needs 3 replicas, and 2 nodes" in refused
            follow(refused, *at)
            barnabas("cluster", "decommission", 3, *at)
            load.flows()
        load.check()
        eventually(lambda: [each["id"] for each in described(*at)["brokers"]] == [1, 2, 4])


def test_doctor_finds_a_downgraded_controller_and_mends_its_placement(monkeypatch):
    with doubled(2) as cluster:
        at = ("-b", cluster.bootstrap_servers)
        assert "Releases" not in barnabas("cluster", "describe", *at).stdout
        monkeypatch.setattr(assignments, "check_replicas", lambda *_: None)
        create(cluster, "t", [1, 3])
        follow(barnabas("doctor", *at, ok=False).stdout, *at)
        eventually(lambda: sorted(each % 2 for each in cluster.replicas("t")) == [0, 1])
        monkeypatch.setattr(node_module, "incarnation_id", bytes)
        cluster.kill(101)
        cluster.start(101)
        mixed = "on node 1, 2; Apache Kafka or Barnabas up to 0.3 on node 101"
        eventually(lambda: mixed in barnabas("cluster", "describe", *at).stdout)
        eventually(lambda: "Node 101 could place" in barnabas("doctor", *at, ok=None).stdout)


def test_empty_disk_gives_up_on_a_copy_that_is_always_abandoned(tmp_path, monkeypatch):
    async def abandoned(*_):
        pass

    disks = {1: {"log.dirs": f"{tmp_path / 'a'},{tmp_path / 'b'}"}}
    with cluster_of(1, disks, directory=tmp_path) as cluster:
        create(cluster, "t", [1], [1])
        eventually(lambda: [*tmp_path.glob("a/t-?")])
        command = ("cluster", "empty-disk", 1, tmp_path / "a", "-b", cluster.bootstrap_servers)
        with monkeypatch.context() as patch:
            patch.setattr(Admin, "alter_replica_log_dirs", abandoned)
            assert "after 3 attempts" in barnabas(*command, ok=False).stderr
        barnabas(*command)
