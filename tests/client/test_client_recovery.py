"""The client when brokers restart, leaders move and topics are created again."""

import pytest

from barnabas import ClientError, DeliveryFailed, KafkaError
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from tests.support.waiting import attempts


@pytest.fixture
def broker():
    with Broker() as running:
        yield running


def values(consumer, count):
    found = []
    for _ in attempts(lambda: f"{count} values: {found}", pause=0):
        if len(found) >= count:
            break
        found.extend(event.value for event in consumer.get_many(timeout_ms=100))
    return found


def send(broker, *some, partition=0):
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send_many("t", some, partition=partition).result(60)


def recreate(broker, partitions=1):
    broker.delete_topic("t")
    broker.create_topic("t", partitions)


def test_partitions_that_fail_out_of_step_are_both_read_after_a_restart(broker):
    broker.create_topic("t", 2)
    quick = {"retry_backoff_ms": 5, "reconnect_backoff_ms": 60, "reconnect_backoff_max_ms": 60}
    with Consumer(bootstrap_servers=broker.bootstrap_servers, **quick) as consumer:
        consumer.assign({("t", 0): 0, ("t", 1): 0})
        consumer.pause(("t", 1))
        broker.stop()
        consumer.get_many(timeout_ms=100)
        consumer.resume(("t", 1))
        consumer.get_many(timeout_ms=1000)
        broker.start()
        send(broker, b"0")
        send(broker, b"1", partition=1)
        assert sorted(values(consumer, 2)) == [b"0", b"1"]


@pytest.mark.parametrize("protocol", [None, "classic", "consumer"])
def test_a_topic_that_is_created_again_is_read_from_its_start(broker, protocol):
    broker.create_topic("t")
    send(broker, b"old", b"old")
    group = {"group_id": "g", "group_protocol": protocol} if protocol else {}
    with Consumer(
        bootstrap_servers=broker.bootstrap_servers, auto_offset_reset="earliest", **group
    ) as consumer:
        if protocol:
            consumer.subscribe(["t"])
        else:
            consumer.assign([("t", 0)])
        assert values(consumer, 2) == [b"old", b"old"]
        recreate(broker)
        send(broker, b"0", b"1", b"2")
        assert values(consumer, 3) == [b"0", b"1", b"2"]


def test_without_a_reset_policy_a_new_topic_is_an_error(broker):
    broker.create_topic("t")
    send(broker, b"old")
    with Consumer(bootstrap_servers=broker.bootstrap_servers, auto_offset_reset="none") as consumer:
        consumer.assign({("t", 0): 0})
        assert values(consumer, 1) == [b"old"]
        recreate(broker)
        send(broker, b"0", b"1")
        with pytest.raises(ClientError, match="no valid offset"):
            values(consumer, 1)


def test_a_producer_creates_its_deleted_topic_again(broker):
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send("t", b"1").result(60)
        broker.delete_topic("t")
        assert producer.send("t", b"2").result(60).offset == 0


def test_a_producer_follows_a_topic_that_has_fewer_partitions_now(broker):
    broker.create_topic("t", 8)
    with Producer(bootstrap_servers=broker.bootstrap_servers, linger_ms=60_000) as producer:
        producer.partitions_for("t")
        recreate(broker)
        free, bound = producer.send("t", b"free"), producer.send("t", b"bound", partition=7)
        with pytest.raises(DeliveryFailed, match="without partition 7"):
            producer.flush()
        assert isinstance(bound.exception(), KafkaError)
        assert free.batch is bound.batch or free.result().partition == 0


def test_a_producer_gets_a_new_id_from_a_cluster_that_was_replaced(broker):
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send("t", b"1").result(60)
        port = broker.port
        broker.stop()
        with Broker(port=port) as other:
            send(other, b"of a producer with the same id")
            sent = [producer.send("t", b"2").result(60).offset for _ in range(3)]
            assert sent == [1, 2, 3]


@pytest.mark.parametrize("end", ["abort_transaction", "commit_transaction"])
@pytest.mark.slow
def test_the_end_of_a_transaction_can_be_repeated_after_a_timeout(broker, end):
    servers = broker.bootstrap_servers
    with Producer(bootstrap_servers=servers, transactional_id="x", max_block_ms=4000) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("t", b"first").result(60)
        broker.stop()
        with pytest.raises(ClientError):
            getattr(producer, end)()
        broker.start()
        getattr(producer, end)()
        with producer.transaction():
            producer.send("t", b"second")
    wanted = [b"first", b"second"] if end == "commit_transaction" else [b"second"]
    with Consumer(bootstrap_servers=servers, isolation_level="read_committed") as consumer:
        consumer.assign({("t", 0): 0})
        assert values(consumer, len(wanted)) == wanted


def test_flush_reports_a_refused_record_whose_result_was_not_checked(broker):
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for _known_topic in (False, True):
            producer.send("t", bytes(2_000_000))
            with pytest.raises(DeliveryFailed, match=r"max\.request\.size"):
                producer.flush()


def test_default_batches_fit_a_topic_with_a_small_limit(broker):
    broker.create_topic("t", configs={"max.message.bytes": 20_000})
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        places = producer.send_many("t", [bytes(100)] * 10_000).result(60)
    assert places[-1].offset + places[-1].records == 10_000


def test_a_timestamp_in_seconds_gets_one_warning(broker, caplog):
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        producer.send("t", b"x").result(60)
        assert "not seconds" not in caplog.text
        producer.send("t", b"x", timestamp_ms=1_798_000_000).result(60)
        producer.send_many("t", [b"x"], timestamps_ms=[1_798_000_001]).result(60)
    assert caplog.text.count("not seconds") == 1
