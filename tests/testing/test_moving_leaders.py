"""Leaders that move between two nodes: clients have to follow, and nothing is lost on the way."""

import asyncio

import pytest
from confluent_kafka import Consumer as TheirConsumer
from confluent_kafka import Producer as TheirProducer
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from barnabas import Admin
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode, KafkaError


def leaders(broker: Broker, topic: str) -> list[int]:
    """The leader of each partition, as a client sees it."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap_servers})
    partitions = admin.list_topics(topic, timeout=30).topics[topic].partitions
    return [partitions[number].leader for number in sorted(partitions)]


def reader(broker: Broker) -> Consumer:
    """A member of a group that reads `t` from the beginning."""
    return Consumer(
        "t",
        bootstrap_servers=broker.bootstrap_servers,
        group_id="g",
        auto_offset_reset="earliest",
    )


def nodes(broker: Broker) -> list[int]:
    """The ids of the nodes that clients see."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap_servers})
    return sorted(admin.list_topics(timeout=30).brokers)


def test_clients_learn_the_new_leader() -> None:
    with Broker() as broker:
        broker.create_topic("t", 2)
        assert (nodes(broker), leaders(broker, "t")) == ([1], [1, 1])
        assert broker.faults.move_leader("t", 1) == 2
        assert (nodes(broker), leaders(broker, "t")) == ([1, 2], [1, 2])
        assert broker.faults.move_leader("t", 1) == 1
        assert (nodes(broker), leaders(broker, "t")) == ([1, 2], [1, 1])
        broker.faults.move_leader("t", 0)
        broker.faults.clear()
        assert (nodes(broker), leaders(broker, "t")) == ([1], [1, 1])


def test_confluent_kafka_follows_the_leader() -> None:
    with Broker() as broker:
        broker.create_topic("t")
        told: list[object] = []
        settings = {"bootstrap.servers": broker.bootstrap_servers}
        producer = TheirProducer(settings)
        consumer = TheirConsumer({**settings, "group.id": "g"})
        consumer.assign([TopicPartition("t", 0, 0)])
        for number in range(6):
            producer.produce("t", b"%d" % number, on_delivery=lambda error, _: told.append(error))
            assert producer.flush(30) == 0
            message = consumer.poll(30)
            assert message is not None
            assert (message.error(), message.value()) == (None, b"%d" % number)
            broker.faults.move_leader("t")
        assert told == [None] * 6
        consumer.close()


def test_our_client_follows_the_leader() -> None:
    with Broker() as broker:
        broker.create_topic("t")
        with (
            Producer(bootstrap_servers=broker.bootstrap_servers) as producer,
            reader(broker) as consumer,
        ):
            for number in range(6):
                assert producer.send("t", b"%d" % number).result().offset == number
                (event,) = consumer.get_many(timeout_ms=30_000)
                assert event.value == b"%d" % number
                broker.faults.move_leader("t")


@pytest.mark.parametrize("end", ["clear", "restart", "kill"])
@pytest.mark.slow
def test_clients_return_to_the_first_node_when_the_second_is_removed(end: str) -> None:
    with Broker() as broker:
        broker.create_topic("t")
        theirs = TheirProducer({"bootstrap.servers": broker.bootstrap_servers})
        told: list[object] = []
        with Producer(bootstrap_servers=broker.bootstrap_servers) as ours:
            broker.faults.move_leader("t")
            ours.send("t", b"1").result()
            theirs.produce("t", b"2", on_delivery=lambda error, _: told.append(error))
            assert theirs.flush(30) == 0
            if end == "clear":
                broker.faults.clear()
            else:
                broker.restart(clean=end == "restart")
            assert ours.send("t", b"3").result().offset == 2
            theirs.produce("t", b"4", on_delivery=lambda error, _: told.append(error))
            assert theirs.flush(30) == 0
        assert told == [None, None]
        assert nodes(broker) == [1]


def test_the_second_address_leads_back_to_the_first_when_the_faults_are_cleared() -> None:
    def metadata_at(port: int):
        return AdminClient({"bootstrap.servers": f"127.0.0.1:{port}"}).list_topics("t", timeout=30)

    with Broker() as broker:
        broker.create_topic("t")
        first = int(broker.bootstrap_servers.rpartition(":")[2])
        second_id = broker.faults.move_leader("t")
        second = metadata_at(first).brokers[second_id].port
        broker.faults.clear()
        found = metadata_at(second)
        assert {each.id: each.port for each in found.brokers.values()} == {1: first}
        assert found.topics["t"].partitions[0].leader == 1


def test_other_faults_apply_to_both_nodes() -> None:
    with Broker() as broker, Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        broker.create_topic("t")
        broker.faults.fail("Produce", ErrorCode.INVALID_RECORD, times=2)
        broker.faults.move_leader("t")
        for _ in range(2):
            with pytest.raises(KafkaError, match="INVALID_RECORD"):
                producer.send("t", b"v").result()
        assert producer.send("t", b"v").result().offset == 0


@pytest.mark.slow
def test_a_moved_leader_works_on_a_virtual_clock() -> None:
    with Broker(clock="virtual") as broker, broker.on_its_clock():
        broker.create_topic("t")
        broker.faults.move_leader("t")
        with (
            Producer(bootstrap_servers=broker.bootstrap_servers) as producer,
            reader(broker) as consumer,
        ):
            producer.send("t", b"1").result()
            assert next(iter(consumer)).value == b"1"
            broker.advance(3600)
            producer.send("t", b"2").result()
            assert next(iter(consumer)).value == b"2"


def test_move_leader_refuses_unknown_and_internal_topics() -> None:
    with Broker() as broker:
        with pytest.raises(KafkaError, match="UNKNOWN_TOPIC_OR_PARTITION"):
            broker.faults.move_leader("t")
        with pytest.raises(ValueError, match="__consumer_offsets"):
            broker.faults.move_leader("__consumer_offsets")


def test_admin_sees_two_replicas_and_their_leader() -> None:
    async def describe(servers: str) -> tuple[int, list[int]]:
        async with Admin(bootstrap_servers=servers) as admin:
            found = (await admin.describe_topics(["t"]))["t"]
            return found.partitions[0].leader, list(found.partitions[0].replicas)

    with Broker() as broker:
        broker.create_topic("t")
        broker.faults.move_leader("t")
        assert asyncio.run(describe(broker.bootstrap_servers)) == (2, [1, 2])
