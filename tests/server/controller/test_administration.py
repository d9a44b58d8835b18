"""What operators do to a running cluster, through brokers that are not the controller."""

import json
import logging
from functools import partial
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from barnabas.admin import (
    AdminError,
    AlterOp,
    ConfigChange,
    ConfigResource,
    NewTopic,
    Replica,
    ResourceType,
)
from barnabas.sync import Admin
from barnabas.testing import Broker, Cluster
from barnabas.wire.errors import ErrorCode
from tests.cli.placing import described as describe_cluster
from tests.support.clusters import Load, barnabas, partitions_of
from tests.support.waiting import eventually


def has_retention(admin: Admin, broker: ConfigResource, value: str) -> bool:
    return admin.describe_configs([broker])[broker]["log.retention.ms"].value == value


@pytest.fixture
def cluster(new_cluster):
    with new_cluster(3) as running:
        yield running


def test_every_broker_forwards_admin_requests(cluster: Cluster) -> None:
    for node_id in cluster.running:
        name = f"through-{node_id}"
        node = cluster.node(node_id)
        barnabas("topics", "create", name, "-b", node.bootstrap_servers)
        own = ConfigResource(ResourceType.BROKER, str(node_id))
        with Admin(bootstrap_servers=node.bootstrap_servers) as admin:
            admin.incremental_alter_configs(
                {own: [ConfigChange("log.retention.ms", AlterOp.SET, f"100000{node_id}")]}
            )
            eventually(partial(has_retention, admin, own, f"100000{node_id}"))
            # Only that broker can tell that this would close the listener that it advertises.
            closed = ConfigChange("listeners", AlterOp.SET, "CONTROLLER://127.0.0.1:1")
            with pytest.raises(AdminError) as refused:
                admin.incremental_alter_configs({own: [closed]})
            assert refused.value.failures[own].code == ErrorCode.INVALID_REQUEST
            with pytest.raises(AdminError, match="start more brokers or ask for fewer replicas"):
                admin.create_topics([NewTopic("wide", 1, 4)])
        assert len(cluster.replicas(name)) == 3


def test_internal_topics_wait_for_enough_brokers(caplog: pytest.LogCaptureFixture) -> None:
    with Cluster(1, {"offsets.topic.replication.factor": 2}, controllers=1) as cluster:
        caplog.set_level(logging.WARNING)

        def ask_for_it() -> None:
            cluster.node(1)._call(
                lambda node: node.broker.auto_creation.create_internal("__consumer_offsets")
            )

        ask_for_it()
        said = "offsets.topic.replication.factor=2 needs 2 brokers and the cluster has 1"
        eventually(lambda: said in caplog.text)
        assert partitions_of(cluster.bootstrap_servers, "__consumer_offsets") == []
        cluster.add_broker()
        ask_for_it()
        eventually(lambda: partitions_of(cluster.bootstrap_servers, "__consumer_offsets"))
        assert sorted(cluster.replicas("__consumer_offsets")) == [1, 2]


@pytest.mark.release
@pytest.mark.slow
def test_rebalance_fills_a_new_broker_and_drains_an_old_one(cluster: Cluster) -> None:
    cluster.create_topic("t", 4)
    rebalance = ("cluster", "rebalance", "-b", cluster.bootstrap_servers)

    def held() -> list[int]:
        return [sum(b in cluster.replicas("t", n) for n in range(4)) for b in (1, 2, 3, 4)]

    with Load(cluster.bootstrap_servers, "t", 4) as load:
        load.flows()
        assert cluster.add_broker() == 4
        assert "Add --execute" in barnabas(*rebalance).stderr
        assert held() == [4, 4, 4, 0]
        barnabas(*rebalance, "--execute", "--throttle", 10_000_000, "--max-moves", 2)
        assert held() == [3, 3, 3, 3]
        assert sorted(cluster.leader("t", n) for n in range(4)) == [1, 2, 3, 4]
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            topic = ConfigResource(ResourceType.TOPIC, "t")
            name = "follower.replication.throttled.replicas"
            eventually(lambda: not admin.describe_configs([topic])[topic][name].value)
        refused = barnabas(*rebalance, "--drain", 1, "--drain", 2, ok=False)
        assert "t needs 3 replicas, and 2 brokers would hold them" in refused.stderr
        barnabas(*rebalance, "--drain", 1, "--replication-factor", 2, "--execute")
        assert held()[0] == 0
        assert sorted(held()[1:]) == [2, 3, 3]
        load.flows()
    load.check()


@pytest.mark.slow
def test_a_move_to_a_dead_broker_is_shown_and_cancelled(kafka_cluster: Cluster) -> None:
    cluster, at = kafka_cluster, ("-b", kafka_cluster.bootstrap_servers)
    cluster.create_topic("t", replication_factor=1)
    home = cluster.leader("t")
    dead = min(set(cluster.running) - {home, cluster.controller})
    cluster.stop(dead)
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.alter_partition_reassignments({("t", 0): [dead]})
    cluster._everywhere(lambda image: dead in image.topics.partition("t", 0).replicas, "the move")

    described = json.loads(barnabas("cluster", "describe", "-o", "json", *at).stdout)
    assert described["fenced_brokers"] == [dead]
    # As in Kafka, a replica that a move adds is not missing. The doctor reports the waiting move.
    eventually(lambda: not describe_cluster(*at)["under_replicated_partitions"])
    eventually(lambda: f"Moves wait for broker {dead}" in barnabas("doctor", *at, ok=False).stdout)
    assert described["controller"] == cluster.controller
    eventually(lambda: f"Voter {dead} at" in barnabas("doctor", *at, ok=False).stdout)
    assert f"Broker {dead} at" in barnabas("doctor", *at, ok=False).stdout

    assert "still moving" in barnabas("cluster", "rebalance", *at, ok=False).stderr
    assert "1 move cancelled" in barnabas("cluster", "rebalance", "--cancel", *at).stderr
    assert cluster.replicas("t") == [home]
    fixed = barnabas("cluster", "remove-controller", dead, *at, ok=False)
    assert "features upgrade kraft.version=1" in fixed.stderr


def test_health_and_metrics_show_a_dead_broker() -> None:
    with Cluster(3, {"barnabas.metrics.listener": "127.0.0.1:0"}) as cluster:
        cluster.create_topic("t")
        dead = min(set(cluster.running) - {cluster.controller})
        cluster.create_topic("u", 3, replication_factor=1)
        cluster.kill(dead)
        cluster.wait_until_in_sync()
        address = "{}:{}".format(*cluster.node(cluster.controller)._running().monitor_address)
        said = barnabas("health", "--address", address).stdout
        assert "WARN partitions: 4 in the cluster, 1 offline, 2 under-replicated" in said
        with build_opener(ProxyHandler({})).open(f"http://{address}/metrics") as page:
            lines = page.read().decode().splitlines()
        for name in ("fencedbrokercount", "offlinepartitionscount", "activecontrollercount"):
            assert f"kafka_controller_kafkacontroller_{name} 1" in lines
        assert "kafka_server_raft_metrics_number_of_voters 3" in lines
        assert "kafka_controller_controllerstats_uncleanleaderelections_total 0" in lines


def test_admin_moves_a_replica_to_another_directory(tmp_path: Path) -> None:
    paths = {str(tmp_path / "a"), str(tmp_path / "b")}
    replica = Replica("t", 0, 1)
    with (
        Broker({"log.dirs": ",".join(sorted(paths))}, directory=tmp_path) as broker,
        Admin(bootstrap_servers=broker.bootstrap_servers) as admin,
    ):
        broker.create_topic("t")

        def home() -> str | None:
            return admin.describe_replica_log_dirs([replica])[replica].current

        eventually(home)
        (other,) = paths - {home()}
        with Admin(bootstrap_servers=broker.bootstrap_servers) as without_metadata:
            without_metadata.alter_replica_log_dirs({replica: other})
        eventually(lambda: home() == other)
        with pytest.raises(AdminError, match="LOG_DIR_NOT_FOUND"):
            admin.alter_replica_log_dirs({replica: str(tmp_path / "c")})
