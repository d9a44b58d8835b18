"""The commands that show, interrupt and advise on moves, and a cluster that needs none."""

import json
import re
from collections import Counter
from contextlib import ExitStack

import pytest

from barnabas.backup.manifest import decode_manifest
from barnabas.backup.repository import manifest_key
from barnabas.client.admin.api import Admin as AsyncAdmin
from barnabas.sync import Admin
from barnabas.testing import Cluster
from tests.cli.placing import CRAWLING, begin_moves, cluster_of, create, described, follow
from tests.interop.kafka import java_tool
from tests.support.clusters import Load, Member, barnabas, partitions_of
from tests.support.waiting import eventually


@pytest.mark.slow
@pytest.mark.parametrize("command", ["rebalance --drain 2 --execute", "decommission 2"])
def test_the_balancers_moves_are_shown_and_give_way_to_a_command(command):
    with Cluster(3, CRAWLING, controllers=1) as cluster:
        at = begin_moves(cluster)
        shown = barnabas("cluster", "describe", *at).stdout
        assert "Under-replicated: 0" in shown
        assert re.search(r"t-\d +1,2 +\S*3\S* .* KiB +broker 3 joined", shown)
        planned = json.loads(barnabas("cluster", "rebalance", "-o", "json", *at).stdout)
        assert {len(each["replicas"]) for each in planned["partitions"]} == {2}
        barnabas("cluster", *command.split(), *at)
        first = cluster.node(1).bootstrap_servers
        eventually(lambda: described("-b", first)["balancer"]["state"] == "idle")
        assert [sorted(cluster.replicas("t", n)) for n in range(3)] == [[1, 3]] * 3


@pytest.mark.slow
def test_a_backup_does_not_count_a_replica_that_is_being_added(tmp_path):
    with Cluster(3, CRAWLING, controllers=1) as cluster:
        at = begin_moves(cluster, "abc", partitions=1)
        barnabas("backup", "create", tmp_path, *at)
        manifest = decode_manifest(manifest_key(1), (tmp_path / manifest_key(1)).read_bytes())
        assert {each.replication_factor for each in manifest.topics} == {2}


@pytest.mark.interop
@pytest.mark.release
def test_kafkas_tool_goes_first_too(tmp_path):
    with Cluster(3, CRAWLING, controllers=1) as cluster:
        begin_moves(cluster)
        moves = [{"topic": "t", "partition": n, "replicas": [2, 1]} for n in range(3)]
        (file := tmp_path / "plan.json").write_text(json.dumps({"version": 1, "partitions": moves}))
        java_tool(
            "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
            "--bootstrap-server",
            cluster.bootstrap_servers,
            "--execute",
            "--reassignment-json-file",
            str(file),
        )
        eventually(lambda: [cluster.replicas("t", n) for n in range(3)] == [[2, 1]] * 3)


@pytest.mark.slow
def test_advice_mends_its_finding_and_nothing_else():
    racks = {n: {"broker.rack": rack} for n, rack in enumerate("aaab", 1)}
    with cluster_of(4, racks) as cluster:
        at = ("-b", cluster.bootstrap_servers)

        def advice():
            found = json.loads(barnabas("doctor", *at, "-o", "json", ok=None).stdout)["findings"]
            return [f["fix"] for f in found if f["area"] in ("partitions", "racks") and f["fix"]]

        create(cluster, "wide", *[[1, 2, 3, 4]] * 2)
        for name, replicas in (("single", [1]), ("tight", [1, 4]), ("crowded", [1, 2, 3])):
            create(cluster, name, replicas)
        fixes = advice()
        assert len(fixes) == 3
        for each in fixes:
            follow(each, *at)
        eventually(lambda: not advice())
        assert [cluster.replicas("wide", n) for n in (0, 1)] == [[1, 2, 3, 4]] * 2

        alter = ("topics", "alter", "single", "--set", "replication.factor=2")
        follow(barnabas(*alter, *at, ok=False).stderr, *at)
        eventually(lambda: len(cluster.replicas("single")) == 2)

        cluster.kill(4)
        cluster._everywhere(lambda image: not image.cluster.active(4), "the fencing")
        assert "do not stop broker" in barnabas("doctor", *at, ok=None).stdout
        follow(barnabas("cluster", "decommission", 4, *at, ok=False).stderr, *at)
        barnabas("cluster", "decommission", 4, *at)


@pytest.mark.slow
def test_a_replication_factor_rises_by_one_at_a_time(monkeypatch):
    sizes, alter = [], AsyncAdmin.alter_partition_reassignments

    async def noting(admin, targets):
        sizes.extend(map(len, targets.values()))
        return await alter(admin, targets)

    monkeypatch.setattr(AsyncAdmin, "alter_partition_reassignments", noting)
    with cluster_of(3, {1: {"broker.rack": "a"}, 2: {"broker.rack": "b"}}) as cluster:
        create(cluster, "t", [1])
        at = ("-b", cluster.bootstrap_servers)
        done = barnabas("cluster", "rebalance", "--replication-factor", 3, "--execute", *at)
        assert sizes == [2, 3]
        assert "broker.rack is not set on broker 3" in done.stderr


@pytest.mark.slow
def test_a_second_run_removes_the_rates_although_the_moves_have_ended():
    rate = "leader.replication.throttled.rate"
    with Cluster(1) as cluster:
        at = ("-b", cluster.bootstrap_servers)

        def is_set():
            return "12345678" in barnabas("configs", "describe", "broker", 1, *at).stdout

        barnabas("configs", "alter", "broker", 1, "--set", f"{rate}=12345678", *at)
        eventually(is_set)
        barnabas("cluster", "rebalance", "--execute", "--throttle", 12345678, *at)
        eventually(lambda: not is_set())


@pytest.mark.slow
def test_a_disk_is_emptied_into_the_brokers_other_disk_or_into_other_brokers(tmp_path):
    first, second = str(tmp_path / "a"), str(tmp_path / "b")
    disks = {1: {"log.dirs": f"{first},{second}"}}
    with cluster_of(2, disks, directory=tmp_path) as cluster:
        at = ("-b", cluster.bootstrap_servers)

        def held():
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                return [(len(d.replicas), d.cordoned) for d in admin.describe_log_dirs([1])[1]]

        create(cluster, "t", *[[1]] * 4)
        create(cluster, "both", [1, 2])
        assert "log dirs" in barnabas("cluster", "empty-disk", 1, "/none", *at, ok=False).stderr
        with Load(cluster.bootstrap_servers, "t", 4) as load:
            load.flows()
            barnabas("cluster", "empty-disk", 1, first, *at)
            refused = barnabas("cluster", "empty-disk", 1, second, *at, ok=False)
            assert "both needs 2 replicas" in refused.stderr
            assert held() == [(0, True), (5, False)]
            cluster.delete_topic("both")
            eventually(lambda: held()[1] == (4, False))
            barnabas("cluster", "empty-disk", 1, second, "--throttle", 1_000_000, *at)
            load.flows()
        load.check()
        barnabas("cluster", "empty-disk", 1, first, "--cancel", *at)
        eventually(lambda: held() == [(0, False), (0, True)])


@pytest.mark.release
@pytest.mark.processes
def test_three_nodes_grow_to_five_and_lose_one_under_traffic_without_a_command(tmp_path):
    nodes = [Member(tmp_path, n, "broker,controller" if n < 4 else "broker") for n in range(1, 6)]
    settings = {
        "controller.quorum.voters": ",".join(
            f"{n.node_id}@{n.controller_address}" for n in nodes[:3]
        ),
        "min.insync.replicas": "2",
        "barnabas.balancer.delay.ms": "2000",
        "barnabas.balancer.broker.lost.ms": "10000",
    }
    topics = {"orders": 12, "mail": 5, "logs": 25}

    def start(some):
        for node in some:
            node.configure(settings)
            node.format()
            node.launch()
            stack.callback(node.kill)
        for node in some:
            node.wait_until_serving()

    def is_even():
        ids = {node.node_id for node in nodes}
        for topic in topics:
            found = partitions_of(nodes[0].address, topic)
            if any(sorted(replicas) != isr or len(isr) != 3 for _, replicas, isr in found):
                return False
            for counts in (Counter(p[0] for p in found), Counter(b for p in found for b in p[1])):
                if counts.keys() != ids or max(counts.values()) - min(counts.values()) > 1:
                    return False
        return True

    with ExitStack() as stack:
        start(nodes[:3])
        servers = ",".join(node.address for node in nodes[:3])
        for topic, count in topics.items():
            barnabas(
                "topics",
                "create",
                topic,
                "--partitions",
                count,
                "--replication-factor",
                3,
                "-b",
                servers,
            )
        with Load(servers, "orders", 12) as load:
            load.flows()
            start(nodes[3:])
            eventually(is_even, "five even nodes")
            nodes.pop(described("-b", servers)["controller"] - 1).kill()
            eventually(is_even, "four even nodes")
            load.flows()
        load.check()
