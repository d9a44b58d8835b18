"""Errors of single partitions, and answers that are late, as confluent-kafka and our client meet them."""

import pytest
from confluent_kafka import Consumer as TheirConsumer
from confluent_kafka import KafkaError as TheirError
from confluent_kafka import Producer as TheirProducer
from confluent_kafka import TopicPartition

from barnabas.client.errors import DeliveryFailed
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode, KafkaError
from tests.support.waiting import PATIENCE_S


def log_of(broker: Broker, topic: str, count: int, partition: int = 0) -> list[bytes | None]:
    """The first values of a partition, and whatever came with them."""
    with Consumer(
        bootstrap_servers=broker.bootstrap_servers, auto_offset_reset="earliest"
    ) as consumer:
        consumer.assign([(topic, partition)])
        values: list[bytes | None] = []
        while len(values) < count:
            values += [event.value for event in consumer.get_many(timeout_ms=10_000)]
        return values


def test_a_produce_fails_for_one_partition_and_is_carried_out_for_the_other() -> None:
    with Broker() as broker:
        broker.create_topic("t", 2)
        broker.faults.fail("Produce", ErrorCode.INVALID_RECORD, partitions=[("t", 1)])
        told: dict[int, object] = {}
        theirs = TheirProducer({"bootstrap.servers": broker.bootstrap_servers, "linger.ms": 50})
        for partition in (0, 1):
            theirs.produce(
                "t",
                b"v",
                partition=partition,
                on_delivery=lambda error, sent: told.update({sent.partition(): error}),
            )
        assert theirs.flush(30) == 0
        assert told[0] is None
        assert isinstance(told[1], TheirError)
        assert told[1].code() == ErrorCode.INVALID_RECORD


def test_our_producer_gets_the_error_of_its_partition() -> None:
    with Broker() as broker, Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        broker.create_topic("t", 2)
        broker.faults.fail("Produce", ErrorCode.INVALID_RECORD, partitions=[("t", 1)])
        producer.send("t", b"0", partition=0).result()
        with pytest.raises((KafkaError, DeliveryFailed), match="INVALID_RECORD"):
            producer.send("t", b"1", partition=1).result()
        producer.send("t", b"2", partition=1).result()
        assert log_of(broker, "t", 1, partition=1) == [b"2"]


@pytest.mark.slow
def test_a_fetch_fails_for_one_partition_and_then_no_more() -> None:
    with Broker() as broker:
        broker.create_topic("t", 2)
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("t", b"0", partition=0).result()
            producer.send("t", b"1", partition=1).result()
        broker.faults.fail("Fetch", ErrorCode.TOPIC_AUTHORIZATION_FAILED, partitions=[("t", 1)])
        theirs = TheirConsumer({"bootstrap.servers": broker.bootstrap_servers, "group.id": "g"})
        theirs.assign([TopicPartition("t", 0, 0), TopicPartition("t", 1, 0)])
        values: set[bytes | None] = set()
        errors = []
        while len(values) < 2:
            message = theirs.poll(30)
            assert message is not None
            if message.error():
                errors.append((message.partition(), message.error().code()))
            else:
                values.add(message.value())
        assert errors == [(1, ErrorCode.TOPIC_AUTHORIZATION_FAILED)]
        theirs.close()


def test_our_consumer_continues_after_a_transient_error() -> None:
    with Broker() as broker:
        broker.create_topic("t")
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("t", b"v").result()
        broker.faults.fail("Fetch", ErrorCode.NOT_LEADER_OR_FOLLOWER, times=2)
        assert log_of(broker, "t", 1) == [b"v"]


@pytest.mark.slow
def test_an_existing_fetch_session_gets_the_error_too() -> None:
    with Broker() as broker, Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        broker.create_topic("t")
        theirs = TheirConsumer({"bootstrap.servers": broker.bootstrap_servers, "group.id": "g"})
        theirs.assign([TopicPartition("t", 0, 0)])
        producer.send("t", b"before").result()
        first = theirs.poll(30)
        assert first is not None
        assert first.value() == b"before"
        broker.faults.fail("Fetch", ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        failed = theirs.poll(30)
        assert failed is not None
        assert failed.error().code() == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        producer.send("t", b"after").result()
        last = theirs.poll(30)
        assert last is not None
        assert last.value() == b"after"
        theirs.close()


def test_a_produce_with_a_delayed_response_is_stored_although_the_producer_fails() -> None:
    with Broker() as broker:
        broker.create_topic("t")
        broker.faults.delay("Produce", PATIENCE_S)
        told: list[object] = []
        theirs = TheirProducer(
            {
                "bootstrap.servers": broker.bootstrap_servers,
                "retries": 0,
                "socket.timeout.ms": 500,
            }
        )
        theirs.produce("t", b"v", on_delivery=lambda error, _: told.append(error))
        assert theirs.flush(30) == 0
        assert told[0] is not None
        assert log_of(broker, "t", 1) == [b"v"]


def test_our_producer_retries_after_a_delayed_response_without_a_duplicate() -> None:
    with Broker() as broker:
        broker.create_topic("t")
        broker.faults.delay("Produce", 3)
        with Producer(
            bootstrap_servers=broker.bootstrap_servers, request_timeout_ms=500
        ) as producer:
            assert producer.send("t", b"1").result().offset == 0
            assert producer.send("t", b"2").result().offset == 1


@pytest.mark.parametrize("api", ["Metadata", "Fetch", "Heartbeat", "OffsetCommit", "JoinGroup"])
def test_a_delay_does_not_change_the_response(api: str) -> None:
    with Broker() as broker:
        broker.create_topic("t")
        broker.faults.delay(api, 0.05, times=3)
        with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
            producer.send("t", b"v").result()
        with Consumer(
            "t",
            bootstrap_servers=broker.bootstrap_servers,
            group_id="g",
            auto_offset_reset="earliest",
        ) as consumer:
            assert next(iter(consumer)).value == b"v"
            consumer.commit()
            assert consumer.committed(("t", 0))
