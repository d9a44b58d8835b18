"""Three brokers of Apache Kafka 3.9.1 become ours: on ZooKeeper, on Raft, and on one after the other."""

import hashlib
import hmac
import shutil

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka import admin as kafka

from barnabas.admin import ConfigResource, ResourceType
from barnabas.sync import Admin
from barnabas.testing import Broker, Cluster
from tests.interop.zookeeper.servers import ZooKeeperCluster, everything, shell
from tests.support.clusters import barnabas

pytestmark = pytest.mark.interop

PARTITIONS, RECORDS, WAIT = 3, 300, 120
SMALL = {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2}
KAFKA = {
    **SMALL,
    "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
    "super.users": "User:ANONYMOUS",
    "log.cleaner.enable": "false",
    "zookeeper.connection.timeout.ms": 120_000,
    "zookeeper.session.timeout.ms": 60_000,
}
OURS = {**SMALL, "authorizer.class.name": KAFKA["authorizer.class.name"]}
OURS["super.users"] = KAFKA["super.users"]


def transact(address, numbers, *, commit=True):
    producer = Producer({"bootstrap.servers": address, "transactional.id": "old", "log_level": 2})
    producer.init_transactions(WAIT)
    producer.begin_transaction()
    for number in numbers:
        producer.produce("orders", b"%d" % number, partition=number % PARTITIONS)
    producer.flush(WAIT)
    (producer.commit_transaction if commit else producer.abort_transaction)(WAIT)


def consumer_of(address):
    settings = {"group.id": "billing", "enable.auto.commit": False, "log_level": 2}
    return Consumer({"bootstrap.servers": address, **settings})


def fill(address):
    """Through clients that are not ours, where they can."""
    admin = kafka.AdminClient({"bootstrap.servers": address})
    configs = {"retention.ms": "123456789", "message.format.version": "3.0-IV1"}
    admin.create_topics([kafka.NewTopic("orders", PARTITIONS, 3, config=configs)])[
        "orders"
    ].result()
    acl = kafka.AclBinding("TOPIC", "ord", "PREFIXED", "User:a b", "*", "DESCRIBE_CONFIGS", "ALLOW")
    admin.create_acls([acl])[acl].result()
    scram = kafka.ScramCredentialInfo(kafka.ScramMechanism.SCRAM_SHA_256, 4096)
    user = kafka.UserScramCredentialUpsertion("a b", scram, b"secret")
    admin.alter_user_scram_credentials([user])["a b"].result()
    barnabas("quotas", "set", "--user", "a b", "producer_byte_rate=1000000", "-b", address)
    transact(address, range(RECORDS))
    transact(address, [-1], commit=False)
    consumer = consumer_of(address)
    consumer.commit(offsets=[TopicPartition("orders", 1, 42)], asynchronous=False)
    consumer.close()


def described(address):
    """What has to be the same before and after."""
    with Admin(bootstrap_servers=address) as admin:
        topic, resource = (
            admin.describe_topics(["orders"])["orders"],
            ConfigResource(ResourceType.TOPIC, "orders"),
        )
        found = [
            admin.describe_cluster().cluster_id,
            [each.replicas for each in topic.partitions],
            admin.describe_configs([resource])[resource]["retention.ms"].value,
        ]
    lists = (("acls", "list"), ("users", "list"), ("quotas", "list"))
    return found + [barnabas(*each, "-o", "json", "-b", address).stdout for each in lists]


def check(cluster, before, count):
    """All is there, and the old transactional id goes on."""
    address = cluster.bootstrap_servers
    cluster.wait_until_in_sync()
    assert described(address) == before
    transact(address, [count])
    consumer = consumer_of(address)
    assert consumer.committed([TopicPartition("orders", 1)], WAIT)[0].offset == 42
    consumer.assign([TopicPartition("orders", number, 0) for number in range(PARTITIONS)])
    values = [int(consumer.poll(WAIT).value()) for _ in range(count + 1)]
    consumer.close()
    assert sorted(values) == list(range(count + 1))
    stored = cluster._image(cluster.controller).scram.credentials[1, "a b"]
    salted = hashlib.pbkdf2_hmac("sha256", b"secret", stored.salt, stored.iterations)
    assert stored.server_key == hmac.digest(salted, b"Server Key", "sha256")
    assert (
        stored.stored_key == hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    )
    assert not list(cluster._directory.glob("*/*-stray"))


def configs(directory, place):
    """--config for each of three nodes; `place` is a zookeeper.connect, or None for Raft."""
    arguments = []
    for number in (1, 2, 3):
        lines = [
            f"broker.id={number}",
            f"log.dirs={directory}/node-{number}",
            "min.insync.replicas=2",
        ]
        if place is None:
            lines += [
                "process.roles=broker,controller",
                "listeners=PLAINTEXT://:9092,CONTROLLER://:9093",
                "controller.listener.names=CONTROLLER",
                "controller.quorum.voters=1@one:9093,2@two:9093,3@three:9093",
            ]
        else:
            lines.append(f"zookeeper.connect={place}")
        file = directory / f"{number}.properties"
        file.write_text("\n".join(lines))
        arguments += ["--config", file]
    return arguments


def files(directory):
    return {path: path.read_bytes() for path in directory.glob("node-*/**/*") if path.is_file()}


@pytest.fixture(scope="module")
def stopped_kafka(ensemble, tmp_path_factory):
    """Its zookeeper.connect, its nodes, and what `described` said."""
    connect = ensemble.new_chroot()
    directory = tmp_path_factory.mktemp("kafka")
    with ZooKeeperCluster(directory, ["kafka"] * 3, connect, KAFKA) as cluster:
        fill(cluster.address)
        cluster.in_sync()
        before = described(cluster.address)
        assert all("a b" in each for each in before[3:])
        arguments = configs(directory, ensemble.new_chroot())
        said = barnabas("zookeeper", "import", "--from", connect, *arguments, ok=False).stderr
        assert "is running (brokers 1, 2, 3)" in said
        for node in cluster.nodes:
            node.stop()
    return connect, cluster.nodes, before


@pytest.fixture
def old(stopped_kafka, tmp_path):
    connect, nodes, before = stopped_kafka
    for node in nodes:
        shutil.copytree(node.data, tmp_path / f"node-{node.id}")
    with shell(connect) as zk:
        znodes = everything(zk)
        yield connect, before
        assert everything(zk) == znodes


@pytest.mark.release
@pytest.mark.timeout(900)
def test_a_kafka_cluster_is_imported_to_zookeeper_and_then_to_raft(
    old, ensemble, connect, tmp_path
):
    kafka_connect, before = old
    untouched = files(tmp_path)
    with pytest.raises(Exception, match="holds a cluster of Apache Kafka"):
        Broker({"zookeeper.connect": kafka_connect}, directory=tmp_path / "node-1").start()
    command = ("zookeeper", "import", "--from", kafka_connect)
    same = barnabas(*command, *configs(tmp_path, kafka_connect), "--execute", ok=False)
    assert "a new chroot" in same.stderr
    dry = barnabas(*command, *configs(tmp_path, connect))
    assert "3 topics, 7 partitions" in dry.stdout
    assert "1 quota, 1 ACL, 1 user" in dry.stdout
    assert "message.format.version of topic orders is left out" in dry.stderr
    assert not ensemble.has(connect)
    assert files(tmp_path) == untouched

    barnabas(*command, *configs(tmp_path, connect), "--execute")
    with pytest.raises(Exception, match="its log directories are empty"):
        Broker({"zookeeper.connect": connect, "broker.id": 3}).start()
    with Cluster(3, {**OURS, "zookeeper.connect": connect}, directory=tmp_path) as cluster:
        check(cluster, before, RECORDS)
        quorum = barnabas("cluster", "quorum", "-b", cluster.bootstrap_servers, ok=False)
        assert "a cluster on ZooKeeper has none" in quorum.stderr

    barnabas("zookeeper", "import", "--from", connect, *configs(tmp_path, None), "--execute")
    with Cluster(3, OURS, directory=tmp_path) as cluster:
        check(cluster, before, RECORDS + 1)


@pytest.mark.release
@pytest.mark.timeout(900)
def test_a_kafka_cluster_is_imported_directly_to_raft(old, tmp_path):
    kafka_connect, before = old
    command = ("zookeeper", "import", "--from", kafka_connect, *configs(tmp_path, None))
    marker = tmp_path / "node-3" / ".kafka_cleanshutdown"
    marker.rename(tmp_path / "marker")
    untouched = files(tmp_path)
    assert "was not stopped cleanly" in barnabas(*command, "--execute", ok=False).stderr
    assert files(tmp_path) == untouched
    (tmp_path / "marker").rename(marker)

    assert "also run for: node 2, node 3." in barnabas(*command[:6], "--execute").stderr
    assert "Start each node" in barnabas(*command, "--execute").stderr
    with Cluster(3, OURS, directory=tmp_path) as cluster:
        check(cluster, before, RECORDS)
    assert "runs on Raft already" in barnabas(*command, "--execute", ok=False).stderr
