"""A cluster on a real ZooKeeper, and what its znodes show. Tests with `new_cluster` run there too."""

import time
from functools import partial

import pytest

from barnabas.admin import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.record_types import ConfigRecord
from barnabas.server.metadata_store.zookeeper import leadership
from barnabas.sync import Admin, Consumer
from barnabas.testing import Broker, Cluster
from tests.interop.zookeeper.servers import body, shell
from tests.support.clusters import barnabas
from tests.support.waiting import attempts, eventually

pytestmark = pytest.mark.interop


def test_the_znodes_are_those_of_kafka(connect):
    config = {"zookeeper.connect": connect, "broker.rack": "a"}
    with Cluster(3, config) as cluster, shell(connect) as zk:
        show = partial(body, zk)
        assert show("/cluster/id") == {"version": "1", "id": cluster.cluster_id}
        assert sorted(zk.get_children("/brokers/ids")) == ["1", "2", "3"]
        broker, port = show("/brokers/ids/2"), cluster.node(2).port
        assert broker["endpoints"] == [f"PLAINTEXT://127.0.0.1:{port}"]
        assert broker["listener_security_protocol_map"] == {"PLAINTEXT": "PLAINTEXT"}
        assert (broker["version"], broker["port"], broker["rack"]) == (5, port, "a")
        assert zk.exists("/brokers/ids/2").ephemeralOwner
        assert show("/controller")["brokerid"] == cluster.controller
        described = barnabas("cluster", "describe", "-b", cluster.bootstrap_servers).stdout
        assert cluster.cluster_id in described
        assert "Quorum" not in described

        epoch = show("/controller_epoch")
        zk.delete("/controller")
        eventually(lambda: show("/controller_epoch") > epoch and show("/controller"))
        eventually(lambda: show("/controller")["brokerid"] == cluster.controller)

        cluster.create_topic("orders", 2, configs={"retention.ms": 5000})
        state = "/brokers/topics/orders/partitions/1/state"
        eventually(lambda: show(state))
        assert show("/brokers/topics/orders")["partitions"]["1"] == cluster.replicas("orders", 1)
        assert show("/config/topics/orders") == {"version": 1, "config": {"retention.ms": "5000"}}
        assert show(state)["leader"] == cluster.leader("orders", 1)
        for protocol in ("classic", "consumer"):
            _members_come_and_go(cluster, zk, protocol)

        victim = cluster.leader("orders", 1)
        cluster.stop(victim)
        assert show(f"/brokers/ids/{victim}") is None
        eventually(lambda: victim not in show(state)["isr"])
        cluster.delete_topic("orders")
        eventually(lambda: not show("/brokers/topics/orders") and not show("/config/topics/orders"))


def _members_come_and_go(cluster, zk, protocol):
    ids = f"/consumers/team%2F{protocol}/ids"
    with Consumer(
        bootstrap_servers=cluster.bootstrap_servers,
        group_id=f"team/{protocol}",
        group_protocol=protocol,
    ) as consumer:
        consumer.subscribe(["orders"])
        for _ in attempts("the member's znode", pause=0):
            if zk.exists(ids) and zk.get_children(ids):
                break
            consumer.get_many(timeout_ms=100)
        (member,) = zk.get_children(ids)
        assert body(zk, f"{ids}/{member}")["subscription"] == {"orders": 1}
    eventually(lambda: not zk.exists(ids))


def test_a_metadata_change_over_a_megabyte_is_split_and_survives_snapshots(
    connect, monkeypatch, tmp_path
):
    monkeypatch.setattr(leadership, "SNAPSHOT_ENTRIES", 5)
    config = {"zookeeper.connect": connect}
    name = "leader.replication.throttled.replicas"
    value = ",".join(f"{number}:1" for number in range(4_000))
    topics = [ConfigResource(ResourceType.TOPIC, f"t{number}") for number in range(45)]
    assert len(value) * len(topics) > 1 << 20
    with Broker(config, directory=tmp_path) as broker, shell(connect) as zk:
        for topic in topics:
            broker.create_topic(topic.name)

        async def change(node):
            records = [ConfigRecord(2, topic.name, name, value) for topic in topics]
            await node.broker.submit(lambda _: Decision(records, None))

        broker._call(change)
        assert sum("batch" in each for each in zk.get_children("/barnabas/parts")) == 3
        for after_snapshot in (False, True):
            broker.restart(clean=False)
            with Admin(bootstrap_servers=broker.bootstrap_servers) as admin:
                found = admin.describe_configs(topics)
                assert {found[topic][name].value for topic in topics} == {value}
                while not after_snapshot and body(zk, "/barnabas/snapshot")["parts"] < 3:
                    stamp = ConfigChange("retention.ms", AlterOp.SET, str(time.time_ns()))
                    admin.incremental_alter_configs({topics[0]: [stamp]})
        assert len(zk.get_children("/barnabas/log")) < len(topics)
