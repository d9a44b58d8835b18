"""Stores beside the other features, on nodes with real sockets and files."""

import asyncio
import urllib.request

import pytest

from barnabas import events
from barnabas.admin import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.backup import topic_restore
from barnabas.client.admin.data_loss import config_losses
from barnabas.client.errors import DeliveryFailed
from barnabas.events import Conflict
from barnabas.serialization import header
from barnabas.sync import Admin, EventStore
from barnabas.testing import Broker
from barnabas.wire.errors import KafkaError
from barnabas.wire.events import CONFIG, KEEP
from tests.backup.support import SMALL, backup, config, on, read, send
from tests.connect.workers import LocalWorker, read_topic
from tests.registry.validating import with_registry
from tests.server.events.stores import STORE
from tests.support.clusters import partitions_of
from tests.support.node import Node
from tests.support.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

HISTORIES = {f"key-{n}": [b"%d.%d" % (n, version) for version in range(n + 1)] for n in range(8)}


def fill(address, topic="t", **options):
    with EventStore(topic, bootstrap_servers=address, **options) as store:
        for key, values in HISTORIES.items():
            for version, value in enumerate(values):
                store.append(key, [value], expected=version, id=f"id-{version}")


def check(address, topic="t"):
    with EventStore(topic, bootstrap_servers=address, create=False) as store:
        for key, values in HISTORIES.items():
            assert [event.value for event in store.read(key)] == values
            with pytest.raises(Conflict):
                store.append(key, [b"loser"], expected=len(values) - 1)
            assert store.append(key, values[:1], expected=len(values), id="id-0").version == 1


def test_a_store_is_restored_as_a_topic_and_as_a_node(tmp_path):
    with Broker(SMALL) as node:
        fill(node.bootstrap_servers, partitions=2)
        backup("create", tmp_path / "backups", "-b", node.bootstrap_servers)
        on(node, f"backup restore {tmp_path / 'backups'} --topic t --as copy")
        check(node.bootstrap_servers, "copy")
        with pytest.raises(DeliveryFailed, match="is an event store"):
            send(node.bootstrap_servers, "copy", [b"forged"])
    said = backup("restore", tmp_path / "backups", "--data", tmp_path / "data")
    assert "left out" not in said.err
    with Broker(SMALL, directory=tmp_path / "data") as node:
        check(node.bootstrap_servers)


@pytest.mark.parametrize(("count", "batches"), [(200, 1), (2_000, 4)])
def test_a_restore_joins_the_appends(count, batches, tmp_path, monkeypatch):
    sent, produce = [], topic_restore._produce

    async def counted(source, name, records):
        sent.append(name[0])
        return await produce(source, name, records)

    async def write(address):
        async with events.EventStore("t", bootstrap_servers=address) as store:
            await asyncio.gather(
                *(store.append("k", [bytes(200)], expected=n) for n in range(count))
            )
            await store.append("k", [bytes(300_000)], expected=count)
            return await store.read("k")

    monkeypatch.setattr(topic_restore, "_produce", counted)
    with Broker(SMALL) as node:
        history = asyncio.run(write(node.bootstrap_servers))
        backup("create", tmp_path / "backups", "-b", node.bootstrap_servers)
        on(node, f"backup restore {tmp_path / 'backups'} --topic t --as copy")
        with EventStore("copy", bootstrap_servers=node.bootstrap_servers) as store:
            assert store.read("k") == history
    assert sent.count("copy") == batches + 1


def test_a_mirrors_copy_is_a_plain_topic_that_can_become_a_store(tmp_path):
    with Broker(SMALL) as source, Broker(SMALL) as target:
        fill(source.bootstrap_servers, partitions=2)
        mirror = {
            "connector.class": "MirrorSource",
            "source.cluster.alias": "A",
            "target.cluster.alias": "B",
            "source.cluster.bootstrap.servers": source.bootstrap_servers,
            "config.properties.exclude": "segment.ms",
        }
        settings = {"offset.storage.file.filename": tmp_path / "offsets"}
        with LocalWorker(target.bootstrap_servers, settings) as worker:
            worker.create("mirror", mirror)
            eventually(lambda: len(partitions_of(target.bootstrap_servers, "A.t")) == 2)
            read_topic(target.bootstrap_servers, "A.t", sum(map(len, HISTORIES.values())))
        on(target, f"configs alter topic A.t --set {CONFIG}=2")
        check(target.bootstrap_servers, "A.t")


def test_a_value_that_breaks_the_schema_is_refused_and_uses_no_version():
    with Broker(SMALL) as node, with_registry(node) as site:
        topic = site.topic(STORE | {"confluent.value.schema.validation": True})
        good = header(site.call.register(f"{topic}-value", '"string"')) + b"\x02a"
        with EventStore(topic, bootstrap_servers=site.address) as store:
            for expected in (0, 7):
                with pytest.raises(KafkaError, match="no schema id"):
                    store.append("k", [good, b"{}"], expected=expected)
            assert store.append("k", [good], expected=0).version == 1
            with pytest.raises(DeliveryFailed, match="is an event store"):
                send(site.address, topic, [good])
        assert len(read(site.address, topic)[0]) == 1


def test_the_commands_explain_a_store():
    with Broker(SMALL) as node, Admin(bootstrap_servers=node.bootstrap_servers) as admin:
        node.create_topic("t", configs=KEEP)
        send(node.bootstrap_servers, "t", [b"stray"])
        topic, change = (
            ConfigResource(ResourceType.TOPIC, "t"),
            ConfigChange(CONFIG, AlterOp.SET, "1"),
        )

        def warnings():
            return admin._thread.call(config_losses(admin._admin, topic, [change], 0))

        assert "It has 1 record. Unless they were copied" in warnings()[0]
        admin.incremental_alter_configs({topic: [change]})
        assert (warnings(), config(admin, "t", CONFIG)) == ([], "1")
        fill(node.bootstrap_servers)
        assert "is an event store" in on(node, "topics purge t --yes", code=1).err
        assert "(1 in t-0)" in on(node, "doctor", code=None).out


def test_a_store_survives_the_loss_of_its_leader(new_cluster):
    with new_cluster(3, SMALL) as cluster:
        fill(cluster.bootstrap_servers, replication_factor=3)
        cluster.kill(cluster.leader("t"))
        check(cluster.bootstrap_servers)


@pytest.mark.processes
def test_a_node_with_several_brokers_serves_a_store_and_reports_its_index(tmp_path):
    node = Node(tmp_path / "data", "--brokers", "2", "--metrics-port", str(port := free_port()))
    try:
        fill(node.address, partitions=4)
        check(node.address)

        def lags():
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as page:
                lines = page.read().decode().splitlines()
            return [each.split()[-1] for each in lines if each.startswith("barnabas_events_index")]

        eventually(lambda: lags() == ["0"] * 4)
    finally:
        node.stop()
