"""The client against Apache Kafka 2.8 with ZooKeeper, the oldest broker that it supports."""

import subprocess

import pytest

from barnabas import AdminError, KafkaError, OffsetAndMetadata
from barnabas.admin import (
    AlterOp,
    ConfigChange,
    ConfigResource,
    ElectionType,
    NewTopic,
    OffsetSpec,
    ResourceType,
)
from barnabas.sync import Admin, Consumer, Producer
from tests.interop import outside
from tests.interop.kafka import HOST, Node, free_port, lists_no_broker
from tests.support.waiting import attempts

pytestmark = pytest.mark.interop

HOME = outside.KAFKA_2_8.folder
JAVA = ["java", "-Xmx300m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{HOME}/libs/*"]


class OldKafka(Node):
    name = "kafka-2.8"

    def is_ready(self):
        return not lists_no_broker(self.port)

    def command(self):
        settings = {
            "listeners": f"PLAINTEXT://{self.address}",
            "log.dirs": self.data,
            "zookeeper.connection.timeout.ms": 120_000,
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.enable": "false",
            "offsets.topic.num.partitions": 2,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 2,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            **self.settings,
        }
        path = self.directory / "server.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        return [*JAVA, "kafka.Kafka", str(path)]


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """The settings of a client of it."""
    outside.KAFKA_2_8.need()
    directory, port = tmp_path_factory.mktemp("old"), free_port()
    config = directory / "zoo.cfg"
    config.write_text(
        f"dataDir={directory}/zk\nclientPort={port}\nclientPortAddress={HOST}\nadmin.enableServer=false\n"
    )
    main = "org.apache.zookeeper.server.ZooKeeperServerMain"
    broker = OldKafka(directory, {"zookeeper.connect": f"{HOST}:{port}"})
    with (
        (directory / "zookeeper.log").open("wb") as log,
        subprocess.Popen([*JAVA, main, str(config)], stdout=log, stderr=log) as zookeeper,
    ):
        try:
            broker.start()
            yield {"bootstrap_servers": broker.address}
        finally:
            broker.kill()
            zookeeper.kill()


def values(consumer, count):
    found = []
    for _ in attempts(lambda: f"{count} values: {found}", pause=0):
        if len(found) >= count:
            break
        found.extend(event.value for event in consumer.get_many())
    return found


@pytest.mark.release
@pytest.mark.parametrize(("codec", "strategy"), [("none", "range"), ("zstd", "cooperative-sticky")])
def test_a_group_reads_and_resumes_from_its_committed_offsets(old, codec, strategy):
    group = {
        "group_id": codec,
        "auto_offset_reset": "earliest",
        "partition_assignment_strategy": strategy,
    }
    with Producer(compression_type=codec, **old) as producer:
        for value in (b"1", b"2"):
            producer.send(codec, value).result(60)
            with Consumer(codec, **group, **old) as consumer:
                assert values(consumer, 1) == [value]
                assert consumer.offsets_for_times({(codec, 0): 0})[codec, 0].offset == 0


@pytest.mark.release
def test_transactions(old):
    reading = {"group_id": "t", "isolation_level": "read_committed", "enable_auto_commit": False}
    with Producer(transactional_id="t", **old) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("txn", b"aborted").result(60)
        producer.abort_transaction()
        with producer.transaction():
            producer.send("txn", b"committed")
        with Consumer("txn", auto_offset_reset="earliest", **reading, **old) as consumer:
            assert values(consumer, 1) == [b"committed"]
            position = OffsetAndMetadata(3, "note")
            with producer.transaction():
                producer.send_offsets_to_transaction(
                    {("txn", 0): position}, consumer.group_metadata()
                )
            assert consumer.committed(("txn", 0)) == {("txn", 0): position}


@pytest.mark.release
def test_administration(old):
    place, resource = ("a", 0), ConfigResource(ResourceType.TOPIC, "a")
    with Admin(**old) as admin, Producer(**old) as producer:
        admin.create_topics([NewTopic("a", 1, 1)])
        producer.send_many("a", [b"1", b"2"], partition=0).result(60)
        assert len(admin.describe_cluster().brokers) == 1
        assert "a" in admin.list_topics()
        assert len(admin.describe_topics(["a"])["a"].partitions) == 1
        admin.create_partitions({"a": 2})
        admin.incremental_alter_configs(
            {resource: [ConfigChange("retention.ms", AlterOp.SET, "99999999")]}
        )
        assert resource in admin.describe_configs([resource])
        assert admin.list_offsets({place: OffsetSpec.LATEST})[place].offset == 2
        admin.delete_records({place: 1})
        assert admin.list_offsets({place: OffsetSpec.EARLIEST})[place].offset == 1
        for offset, group in enumerate("gh"):
            admin.alter_consumer_group_offsets(group, {place: offset})
        committed = admin.list_consumer_group_offsets(["g", "h"])
        assert [committed[group][place].offset for group in "gh"] == [0, 1]
        assert set(admin.describe_consumer_groups(["g", "h"])) == {"g", "h"}
        assert len(admin.list_groups()) >= 2
        admin.delete_consumer_group_offsets("g", [place])
        admin.delete_consumer_groups(["h"])
        assert len(admin.describe_log_dirs([admin.describe_cluster().brokers[0].id])) == 1
        assert place in admin.describe_producers([place])
        assert admin.list_partition_reassignments() == {}
        with pytest.raises(AdminError, match="ELECTION_NOT_NEEDED"):
            admin.elect_leaders(ElectionType.PREFERRED, [place])
        assert set(admin.fence_producers(["f"])) == {"f"}
        assert admin.describe_client_quotas() == []
        admin.delete_topics(["a"])


@pytest.mark.release
def test_features_that_the_broker_lacks_raise_unsupported_version(old):
    with (
        Admin(**old) as admin,
        pytest.raises((AdminError, KafkaError), match="UNSUPPORTED_VERSION"),
    ):
        admin.describe_transactions(["t"])
    with (
        pytest.raises(KafkaError, match="UNSUPPORTED_VERSION"),
        Consumer("none", group_id="new", group_protocol="consumer", **old) as consumer,
    ):
        consumer.get_many(timeout_ms=60_000)
