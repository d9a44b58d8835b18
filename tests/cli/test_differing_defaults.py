"""The commands that move replicas, in a cluster whose brokers would keep different records."""

import json
from collections import Counter

import pytest

from barnabas.server.handlers import describe_configs
from barnabas.sync import Admin
from barnabas.testing import Cluster
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.cli.placing import cluster_of, create
from tests.cli.scripts.running import script
from tests.support.clusters import barnabas, partitions_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

YEAR = {n: {"log.retention.hours": "8760"} for n in (1, 2)}
WHY = "Broker 3 would keep or accept less of t: it has log.retention.hours=168, where broker 1 has"


def test_no_command_gives_a_replica_to_a_broker_that_would_delete_more(tmp_path):
    moves = [{"topic": "t", "partition": 0, "replicas": [1, 3]}]
    (plan := tmp_path / "plan").write_text(json.dumps({"version": 1, "partitions": moves}))
    (topics := tmp_path / "topics").write_text('{"version": 1, "topics": [{"topic": "t"}]}')
    with cluster_of(3, YEAR) as cluster:
        at = ("--bootstrap-server", cluster.node(1).bootstrap_servers)
        create(cluster, "t", [1, 2], [2, 1], [1, 2])
        directories = json.loads(barnabas("log", "dirs", "-o", "json", *at).stdout)
        disk = next(each["path"] for each in directories if each["broker"] == 2)
        for command in (
            "cluster rebalance --drain 2 --execute",
            "cluster rebalance --replication-factor 3 --execute",
            "cluster decommission 2",
            f"cluster empty-disk 2 {disk}",
        ):
            assert WHY in barnabas(*command.split(), *at, ok=False).stderr
        for flags in (
            f"--execute --reassignment-json-file {plan}",
            f"--generate --topics-to-move-json-file {topics} --broker-list 1,3",
        ):
            done = script(f"kafka-reassign-partitions {' '.join(at)} {flags}")
            assert (done.code, WHY in done.out) == (1, True)
        assert WHY in barnabas("cluster", "rebalance", "--execute", *at).stderr
        assert [cluster.replicas("t", n) for n in range(3)] == [[1, 2], [2, 1], [1, 2]]

        def doctor():
            return " ".join(barnabas("doctor", *at, ok=None).stdout.split())

        assert "hours=8760 on broker 1, 2; log.retention.hours=168 on broker 3" in doctor()
        assert "8760" in barnabas("configs", "describe", "broker", "1", *at).stdout
        barnabas("topics", "alter", "t", "--set", "retention.ms=-1", *at)
        cluster._everywhere(lambda image: image.configs.of(2, "t"), "the topic's config")
        assert "accept less" not in barnabas("cluster", "rebalance", "--execute", *at).stderr
        eventually(lambda: any(3 in cluster.replicas("t", n) for n in range(3)))
        barnabas("configs", "alter", "broker", "3", "--set", "log.retention.ms=31536000000", *at)
        eventually(lambda: "defaults differ" not in doctor())


def test_elect_leaders_skips_a_broker_that_would_delete_more():
    with cluster_of(3, YEAR) as cluster:
        first = cluster.node(1).bootstrap_servers
        create(cluster, "t", [1, 3], [3, 1])
        with Admin(bootstrap_servers=first) as admin:
            admin.alter_partition_reassignments({("t", 0): [3, 1], ("t", 1): [1, 3]})

        def wait_for(*wanted):
            def has_them(image):
                found = (image.topics.partition("t", n) for n in (0, 1))
                return tuple((each.replicas[0], each.leader) for each in found) == wanted

            cluster._everywhere(has_them, "the preferred and the actual leaders")

        wait_for((3, 1), (1, 3))
        assert WHY in barnabas("cluster", "elect-leaders", "-b", first).stderr
        wait_for((3, 1), (1, 1))
        barnabas("topics", "alter", "t", "--set", "retention.ms=-1", "-b", first)
        cluster._everywhere(lambda image: image.configs.of(2, "t"), "the topic's config")
        assert "Warning" not in barnabas("cluster", "elect-leaders", "-b", first).stderr
        wait_for((3, 3), (1, 1))


def test_a_login_that_may_not_describe_configs_is_warned(monkeypatch):
    def deny(*_):
        raise KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)

    with Cluster(2, controllers=1) as cluster:
        create(cluster, "t", [2])
        monkeypatch.setattr(describe_configs, "_entries", deny)
        done = barnabas("cluster", "decommission", "2", "-b", cluster.node(1).bootstrap_servers)
        assert done.stderr.count("retention could not be compared") == 1


def test_the_replacement_of_a_dead_broker_leads_its_share():
    with cluster_of(4, {3: {"log.retention.ms": "-1"}}) as cluster:
        first = cluster.node(1).bootstrap_servers
        create(cluster, "t", *[[1, 2, 3], [2, 3, 1], [3, 1, 2]] * 2)

        def leaders():
            return Counter(each[0] for each in partitions_of(first, "t"))

        cluster.kill(3)
        cluster._everywhere(lambda image: not image.cluster.active(3), "the fencing")
        barnabas("cluster", "decommission", "3", "-b", first)
        eventually(lambda: leaders() == {1: 2, 2: 2, 4: 2})
