"""Our nodes and Apache Kafka's in one cluster: brokers, controllers and voters of both kinds."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from barnabas.admin import ElectionType, NewTopic
from barnabas.sync import Admin
from tests.backup.support import config
from tests.interop import outside
from tests.interop.kafka import CLUSTER_ID, java_command, run
from tests.support.clusters import Load, Member, barnabas, partitions_of, quorum_of
from tests.support.topics import create_topic
from tests.support.waiting import eventually

REPLICAS = {
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "broker.heartbeat.interval.ms": "500",
}

pytestmark = [pytest.mark.interop, pytest.mark.usefixtures("java")]


class Kafka(Member):
    """A node of Apache Kafka, in the release that is the measure."""

    name = "kafka"

    def java(self, *arguments: str) -> list[str]:
        return java_command(*arguments, options=("-Xmx512m", "-Djava.awt.headless=true"))

    def command(self) -> list[str]:
        return self.java("kafka.Kafka", str(self.file))

    def format(self, *options: str, cluster_id: str = CLUSTER_ID) -> None:
        tool = self.java("kafka.tools.StorageTool", "format", "-c", str(self.file))
        run([*tool, "--cluster-id", cluster_id, *options])


class PreviousKafka(Kafka):
    """A node of Apache Kafka 4.3.1."""

    def java(self, *arguments: str) -> list[str]:
        command = super().java(*arguments)
        command[command.index("-cp") + 1] = f"{outside.KAFKA_4_3.need()}/libs/*"
        return command


@pytest.fixture
def members() -> Iterator[list[Member]]:
    """The nodes of a test; they are killed at its end, and their logs shown if it failed."""
    found: list[Member] = []
    yield found
    for member in found:
        member.kill()
        print(f"--- node {member.node_id}\n{member.log_tail(25)}")
    for member in found:
        assert "Traceback" not in member.log_text()


def move_leaders(bootstrap: str, topic: str, replicas: list[int]) -> None:
    """Give every partition these replicas, and the first of them as leader."""
    eventually(lambda: partitions_of(bootstrap, topic), "the topic")
    count = len(partitions_of(bootstrap, topic))
    keys = [(topic, index) for index in range(count)]

    def states() -> list[tuple[int, list[int], list[int]]]:
        return partitions_of(bootstrap, topic)

    with Admin(bootstrap_servers=bootstrap) as admin:
        admin.alter_partition_reassignments(dict.fromkeys(keys, replicas))
        eventually(lambda: all(s[1:] == (replicas, sorted(replicas)) for s in states()), "the ISR")
        admin.elect_leaders(ElectionType.PREFERRED)
    eventually(lambda: all(leader == replicas[0] for leader, *_ in states()), "the leaders")


def transact_and_consume(bootstrap: str, topic: str) -> None:
    """Transactions and a group, with ids that fall on every coordinator and markers that cross."""
    create_topic(bootstrap, topic, 3, replicas=3)
    common = {"bootstrap.servers": bootstrap, "log_level": 2}
    for name in "abc":
        reader = Consumer({**common, "group.id": name})
        producer = Producer({**common, "transactional.id": f"{topic}-{name}"})
        producer.init_transactions(60)
        for value, end in (
            (b"no", producer.abort_transaction),
            (b"yes", producer.commit_transaction),
        ):
            producer.begin_transaction()
            for partition in range(3):
                producer.produce(topic, value, partition=partition)
            producer.flush(60)
            offsets = [TopicPartition(topic, 0, len(value))]
            producer.send_offsets_to_transaction(offsets, reader.consumer_group_metadata(), 60)
            end(60)
        assert reader.committed([TopicPartition(topic, 0)], 60)[0].offset == len(b"yes")
        reader.close()
    reader = Consumer({**common, "group.id": topic, "auto.offset.reset": "earliest"})
    reader.subscribe([topic])
    values: list[bytes] = []

    def read() -> bool:
        values.extend(m.value() for m in reader.consume(20, 0.1) if m.error() is None)
        return len(values) >= 9

    eventually(read, "committed events")
    reader.close()
    assert values == [b"yes"] * 9


@pytest.mark.release
def test_a_cluster_moves_from_kafka_to_barnabas_and_back(
    tmp_path: Path, members: list[Member]
) -> None:
    """The steps of docs/cluster.md, under load. On the way our brokers run under Kafka's controller,
    voters of both kinds share the quorum under a leader of each, and Kafka's broker runs under ours."""
    kafka, two, three = Kafka(tmp_path, 1), Member(tmp_path, 2), Member(tmp_path, 3)
    members += [kafka, two, three]
    servers = ",".join(each.controller_address for each in members)
    for member in members:
        member.configure({"controller.quorum.bootstrap.servers": servers, **REPLICAS})
        member.format("--standalone" if member is kafka else "--no-initial-controllers")
        member.launch()
    for member in members:
        member.wait_until_serving()
    everybody = ",".join(each.address for each in members)
    barnabas("topics", "create", "orders", "--partitions", 3, "-b", two.address)
    move_leaders(two.address, "orders", [1])
    transact_and_consume(everybody, "under-kafka")

    with Load(everybody, "orders", 3, pipelined=False) as load:
        for replicas in ([1, 2, 3], [2, 1, 3], [1, 3, 2]):
            load.flows()
            move_leaders(two.address, "orders", replicas)
        eventually(lambda: {p[0] for p in partitions_of(kafka.address, "orders")} == {1})
        load.flows()
        barnabas("cluster", "verify", "-b", kafka.address)
        doctor = barnabas("doctor", "-b", kafka.address, ok=None)
        assert "error" not in doctor.stdout
        assert "could not be asked" not in doctor.stdout
        for member in (two, three):
            barnabas(
                "cluster", "add-controller", member.node_id, member.controller_address,
                "-b", two.address,
            )  # fmt: skip
        assert quorum_of(two.address) == {1: "leader", 2: "follower", 3: "follower"}
        barnabas("cluster", "remove-controller", 1, "-b", two.address)
        eventually(lambda: quorum_of(two.address).get(1) == "observer", "Kafka as an observer")
        # Kafka's broker forwards to our controller.
        transact_and_consume(kafka.address, "under-barnabas")
        drain = ["cluster", "rebalance", "--replication-factor", 2, "--execute", "-b", everybody]
        barnabas(*drain, "--drain", 1)
        eventually(lambda: [p[2] for p in partitions_of(two.address, "orders")] == [[2, 3]] * 3)
        load.flows()

        barnabas("cluster", "add-controller", 1, kafka.controller_address, "-b", kafka.address)
        assert quorum_of(two.address)[1] == "follower"
        move_leaders(kafka.address, "orders", [1, 2, 3])
        # Kafka's vote and Kafka's replica are needed while one of ours is dead.
        leader = two if quorum_of(two.address)[2] == "leader" else three
        leader.kill()
        load.flows()
        leader.launch()
        leader.wait_until_serving()
        for node_id in (2, 3):
            barnabas("cluster", "remove-controller", node_id, "-b", kafka.address)
            eventually(lambda: quorum_of(kafka.address).get(node_id) == "observer")  # noqa: B023
        assert quorum_of(kafka.address)[1] == "leader"
        back = ["cluster", "rebalance", "--replication-factor", 1, "--execute", "-b", kafka.address]
        barnabas(*back, "--drain", 2, "--drain", 3)
        assert "3: cordoned" in barnabas("cluster", "decommission", 3, "-b", kafka.address).stderr
        assert (two.stop(), three.stop()) == (0, 0)
        load.flows()
    load.check(kafka.address)


def test_kafka_4_3_votes_and_replicates_and_its_directory_opens(
    tmp_path: Path, members: list[Member]
) -> None:
    one, two, kafka = Member(tmp_path, 1), Member(tmp_path, 2), PreviousKafka(tmp_path, 3)
    members += [one, two, kafka]
    voters = ",".join(f"{each.node_id}@{each.controller_address}" for each in members)
    for member in members:
        member.configure({"controller.quorum.voters": voters, **REPLICAS})
        member.format("--release-version", "4.3")
        member.launch()
    for member in members:
        member.wait_until_serving()
    everybody = ",".join(each.address for each in members)
    barnabas(
        "topics", "create", "orders", "--partitions", 2, "--replication-factor", 3,
        "-b", kafka.address,
    )  # fmt: skip
    with Load(everybody, "orders", 2, pipelined=False) as load:
        for replicas in ([1, 2, 3], [3, 1, 2]):
            move_leaders(one.address, "orders", replicas)
            load.flows()
        assert kafka.stop() in (0, 143)
        load.flows()
        successor = Member(tmp_path, 3)
        members.append(successor)
        successor.take_ports_of(kafka)
        successor.launch()
        successor.wait_until_serving()
        move_leaders(one.address, "orders", [3, 1, 2])
        load.flows()
    load.check()


@pytest.mark.release
def test_kafkas_defaults_apply_while_a_node_of_kafka_is_registered(
    tmp_path: Path, members: list[Member]
) -> None:
    *ours, kafka = *(Member(tmp_path, n) for n in (1, 2, 3)), PreviousKafka(tmp_path, 4)
    members += [*ours, kafka]
    voters = ",".join(f"{each.node_id}@{each.controller_address}" for each in ours)
    kafka.roles = "broker"

    def start(*some: Member) -> None:
        for member in some:
            member.configure({"controller.quorum.voters": voters})
            member.format("--release-version", "4.3")
            member.launch()
        for member in some:
            member.wait_until_serving()

    def defaults(member: Member) -> tuple[int, str]:
        with Admin(bootstrap_servers=member.address) as admin:
            made = admin.create_topics([NewTopic("new")], validate_only=True)["new"]
            return made.replication_factor, config(admin, "orders", "min.insync.replicas")

    start(*ours)
    barnabas("topics", "create", "orders", "-b", ours[0].address)
    eventually(lambda: defaults(ours[0]) == (3, "2"))
    start(kafka)
    assert defaults(kafka) == defaults(ours[0]) == (1, "1")
    kafka.stop()
    barnabas("cluster", "unregister", 4, "--force", "-b", ours[0].address)
    eventually(lambda: defaults(ours[0]) == (3, "2"))


def test_a_directory_that_kafka_formatted_opens_at_its_default_levels(
    tmp_path: Path, members: list[Member]
) -> None:
    kafka, ours = Kafka(tmp_path, 1), Member(tmp_path, 1)
    members.append(ours)
    ours.take_ports_of(kafka)
    kafka.configure({"controller.quorum.bootstrap.servers": kafka.controller_address})
    kafka.format("--standalone")
    ours.start()
    barnabas("topics", "create", "orders", "-b", ours.address)
    assert partitions_of(ours.address, "orders") == [(1, [1], [1])]


@pytest.mark.release
def test_extra_brokers_and_kafkas_controller_never_run_together(
    tmp_path: Path, members: list[Member]
) -> None:
    kafka, ours = Kafka(tmp_path, 1, "controller"), Member(tmp_path, 1, "controller")
    first, extra = (Member(tmp_path, node_id, "broker") for node_id in (2, 3))
    members += [kafka, ours, first, extra]
    settings = {"controller.quorum.voters": f"1@{kafka.controller_address}"}
    for member, node in ((kafka, {}), (first, {}), (extra, {"barnabas.first.broker.id": "2"})):
        member.configure(settings | node)
        member.format()
    kafka.launch()
    first.launch()
    first.wait_until_serving()
    assert "node 1 has not" in extra.refusal()
    kafka.stop()
    ours.launch()
    extra.launch()
    extra.wait_until_serving()
    extra.stop()
    ours.stop()
    kafka.launch()
    eventually(lambda: kafka.process.poll(), "the end of Kafka's controller")
    assert "barnabas.extra.brokers" in kafka.log_text()
    ours.launch()
    barnabas("cluster", "decommission", 2, "--keep-brokers", 1, "-b", first.address)
    ours.stop()
    kafka.launch()
    create = ("topics", "create", "orders", "--if-not-exists", "-b", first.address)
    eventually(lambda: barnabas(*create, ok=None).exit_code == 0, "Kafka's controller")
