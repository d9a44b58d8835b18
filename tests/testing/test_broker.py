"""The broker for tests, used as its users will: by a client that is not ours, and by the plugin."""

import asyncio
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient

from barnabas.server.config.values import ConfigError
from barnabas.testing import Broker
from barnabas.wire.errors import KafkaError

pytest_plugins = ["pytester"]


def produce(broker: Broker, topic: str, *values: bytes) -> None:
    """Send and wait for the acknowledgements."""
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(30) == 0


def consume(broker: Broker, topic: str, count: int, group: str = "g") -> list[bytes]:
    """Read as a member of a group that begins at the beginning, and commit."""
    consumer = Consumer(
        {
            "bootstrap.servers": broker.bootstrap_servers,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )
    consumer.subscribe([topic])
    found: list[bytes] = []
    while len(found) < count:
        event = consumer.poll(30)
        assert event is not None
        assert event.error() is None, event.error()
        found.append(event.value() or b"")
    consumer.commit(asynchronous=False)
    consumer.close()
    return found


def test_start_produce_consume_in_a_group_stop() -> None:
    before = threading.active_count()
    with Broker() as broker:
        broker.create_topic("t", 3)
        produce(broker, "t", b"a", b"b")
        assert sorted(consume(broker, "t", 2)) == [b"a", b"b"]
        port = broker.port
    assert threading.active_count() == before
    with socket.socket() as probe:
        assert probe.connect_ex(("127.0.0.1", port)) != 0


def test_records_offsets_port_and_cluster_id_survive_a_restart() -> None:
    with Broker() as broker:
        produce(broker, "t", b"a", b"b")
        assert consume(broker, "t", 1) == [b"a"]
        port, cluster = broker.port, broker.cluster_id
        broker.restart()
        assert (broker.port, broker.cluster_id) == (port, cluster)
        assert consume(broker, "t", 1) == [b"b"]


def test_a_directory_outlives_the_broker(tmp_path: Path) -> None:
    with Broker(directory=tmp_path) as broker:
        produce(broker, "t", b"kept")
    assert (tmp_path / "t-0" / "00000000000000000000.log").stat().st_size > 0
    with Broker(directory=tmp_path) as broker:
        assert consume(broker, "t", 1) == [b"kept"]


def test_two_brokers_share_no_state() -> None:
    with Broker() as one, Broker() as two:
        assert one.port != two.port
        one.create_topic("t")
        two.create_topic("t")
        with pytest.raises(KafkaError):
            one.create_topic("t")
        one.delete_topic("t")
        with pytest.raises(KafkaError):
            one.delete_topic("t")


def test_the_broker_is_an_async_context_manager() -> None:
    async def main() -> str:
        async with Broker({"num.partitions": "2"}) as broker:
            return broker.bootstrap_servers

    assert asyncio.run(main()).startswith("127.0.0.1:")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can reserve a port")
def test_the_port_stays_reserved_while_the_broker_is_stopped() -> None:
    with Broker() as broker, socket.socket() as other:
        address = ("127.0.0.1", broker.port)
        broker.stop()
        with pytest.raises(OSError, match="in use"):
            other.bind(address)
        assert broker.start().port == address[1]
    with socket.socket() as other:
        other.bind(address)


def test_start_raises_if_the_port_is_in_use() -> None:
    with Broker() as one:
        taken = Broker(port=one.port)
        with pytest.raises(OSError, match="in use"):
            taken.start()
    with taken:
        pass
    with pytest.raises(RuntimeError, match="does not run"):
        _ = taken.port


@pytest.mark.parametrize("value", [3, "3"])
def test_config_values_may_be_python_numbers_and_booleans(value: object) -> None:
    with Broker({"num.partitions": value, "log.cleaner.enable": False}) as broker:
        produce(broker, "made", b"x")
        found = AdminClient({"bootstrap.servers": broker.bootstrap_servers}).list_topics()
        assert len(found.topics["made"].partitions) == 3
        broker.create_topic("t", configs={"retention.ms": 1000})


def test_an_invalid_config_raises_at_once() -> None:
    """`start` waited for ever for a thread that was dead."""
    with pytest.raises(ConfigError, match=r"num\.partitions"):
        Broker({"num.partitions": "abc"})
    with pytest.raises(ConfigError, match="Java classes"):
        Broker({"create.topic.policy.class.name": "x"})
    with pytest.raises(TypeError, match=r"num\.partitions: None"):
        Broker({"num.partitions": None})


def test_start_raises_errors_that_occur_before_the_node_is_created(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def no_files(*_: object) -> None:
        raise OSError("Too many open files")

    monkeypatch.setattr("barnabas.testing.broker.open_node_ports", no_files)
    with pytest.raises(OSError, match="Too many open files"):
        Broker().start()


def test_a_misspelt_config_is_reported_with_the_nearest_name() -> None:
    with pytest.warns(UserWarning, match=r"Did you mean num\.partitions\?"):
        Broker({"num.partitons": 3})


@pytest.mark.slow
@pytest.mark.processes
def test_barnabas_testing_is_available_after_import_barnabas() -> None:
    code = "import barnabas; print(barnabas.testing.Broker.__name__)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, text=True)
    assert done.stdout == "Broker\n"


def test_compaction_works_on_a_disk_in_memory() -> None:
    quick = {"log.cleaner.backoff.ms": "50", "log.segment.bytes": "1048576"}
    with Broker(quick) as broker:
        broker.create_topic(
            "t",
            configs={
                "cleanup.policy": "compact",
                "min.cleanable.dirty.ratio": "0.01",
                "segment.ms": "1",
            },
        )
        producer = Producer({"bootstrap.servers": broker.bootstrap_servers})
        for number in range(50):
            producer.produce("t", b"%d" % number, key=b"k")
            assert producer.flush(30) == 0
        for attempt in range(200):
            values = consume(broker, "t", 1, f"g{attempt}")
            if values != [b"0"]:
                break
        assert values != [b"0"]


@pytest.mark.slow
@pytest.mark.processes
def test_the_pytest_plugin_provides_broker_and_topic_fixtures(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest
        from confluent_kafka import Producer
        from confluent_kafka.admin import AdminClient

        @pytest.fixture(scope="session")
        def kafka_config():
            return {"num.partitions": "5"}

        def names(kafka):
            admin = AdminClient({"bootstrap.servers": kafka.bootstrap_servers})
            return {t.topic: len(t.partitions) for t in admin.list_topics().topics.values()}

        def test_topic(kafka, kafka_topic):
            assert names(kafka)[kafka_topic] == 1
            producer = Producer({"bootstrap.servers": kafka.bootstrap_servers})
            producer.produce("made", b"x")
            assert producer.flush(30) == 0

        def test_shared(kafka):
            assert names(kafka)["made"] == 5

        def test_fresh(fresh_kafka):
            assert names(fresh_kafka) == {}
        """
    )
    result = pytester.runpytest_subprocess("-p", "no:randomly")
    result.assert_outcomes(passed=3)


@pytest.mark.slow
@pytest.mark.processes
def test_a_users_own_kafka_fixture_overrides_the_plugins(pytester: pytest.Pytester) -> None:
    """A user's own `kafka` fixture, such as one from containers, is left alone."""
    pytester.makepyfile(
        """
        import pytest

        @pytest.fixture
        def kafka():
            return "my own"

        def test_own(kafka):
            assert kafka == "my own"
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
