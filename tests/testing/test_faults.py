"""Faults on demand, as clients that are not ours see them."""

import pytest
from confluent_kafka import KafkaException, Producer

from barnabas.testing import Broker
from barnabas.wire.errors import ErrorCode

pytest_plugins = ["pytester"]


def sent(broker: Broker, topic: str) -> list[object]:
    """Send one record without retries: the errors of its delivery."""
    told: list[object] = []
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers, "retries": 0})
    producer.produce(topic, b"v", on_delivery=lambda error, _: told.append(error))
    assert producer.flush(30) == 0
    return told


def test_a_dropped_connection_fails_one_request_and_not_the_next() -> None:
    with Broker() as broker:
        broker.create_topic("t")
        broker.faults.drop("Produce")
        (error,) = sent(broker, "t")
        assert error is not None
        assert sent(broker, "t") == [None]


def test_an_injected_error_occurs_exactly_the_requested_number_of_times() -> None:
    with Broker() as broker:
        settings = {"bootstrap.servers": broker.bootstrap_servers, "transactional.id": "x"}
        broker.faults.fail("InitProducerId", ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
        with pytest.raises(KafkaException) as told:
            Producer(settings).init_transactions(30)
        assert told.value.args[0].code() == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        Producer(settings).init_transactions(30)


@pytest.mark.parametrize("restart", [False, True])
def test_clear_and_restart_remove_faults(restart: bool) -> None:
    with Broker() as broker:
        broker.create_topic("t")
        broker.faults.drop("Produce", times=100)
        if restart:
            broker.restart()
        else:
            broker.faults.clear()
        assert sent(broker, "t") == [None]


def test_invalid_fault_arguments_are_refused() -> None:
    with Broker() as broker:
        with pytest.raises(ValueError, match="no API"):
            broker.faults.drop("Prodoose")
        with pytest.raises(ValueError, match="positive"):
            broker.faults.drop("Produce", times=0)
        with pytest.raises(ValueError, match="no place"):
            broker.faults.fail("WriteTxnMarkers", ErrorCode.NOT_COORDINATOR)
        with pytest.raises(ValueError, match="not fail by partition"):
            broker.faults.fail("Heartbeat", ErrorCode.ILLEGAL_GENERATION, partitions=[("t", 0)])
        with pytest.raises(ValueError, match="negative"):
            broker.faults.delay("Produce", -1)


@pytest.mark.slow
@pytest.mark.processes
def test_the_plugin_ends_the_faults_of_a_test(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        from confluent_kafka import Producer

        def test_leaves_a_fault(kafka):
            kafka.faults.drop("Produce", times=100)

        def test_sees_none(kafka, kafka_topic):
            told = []
            producer = Producer({"bootstrap.servers": kafka.bootstrap_servers, "retries": 0})
            producer.produce(kafka_topic, b"v", on_delivery=lambda error, _: told.append(error))
            assert producer.flush(30) == 0
            assert told == [None]
        """
    )
    pytester.runpytest_subprocess("-p", "no:randomly").assert_outcomes(passed=2)
