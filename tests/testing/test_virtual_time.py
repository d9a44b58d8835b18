"""The broker's virtual clock, with our client on it."""

import asyncio
from collections.abc import Iterator

import pytest

import barnabas
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker, kill

TEN_MINUTES_MS = 600_000


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Broker(clock="virtual") as running, running.on_its_clock():
        running.create_topic("t", 4)
        yield running


def member(
    broker: Broker, protocol: str = "classic", isolation: str = "read_uncommitted"
) -> Consumer:
    config: dict[str, object] = {
        "bootstrap.servers": broker.bootstrap_servers,
        "group.id": "g",
        "group.protocol": protocol,
        "auto.offset.reset": "earliest",
        "isolation.level": isolation,
    }
    if protocol == "classic":
        config["session.timeout.ms"] = TEN_MINUTES_MS
    return Consumer("t", config)


def counts(*members: Consumer) -> list[int]:
    return [len(each.assignment()) for each in members]


@pytest.mark.release
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.slow
def test_live_members_stay_and_a_dead_one_is_evicted(protocol: str) -> None:
    config = {"group.consumer.session.timeout.ms": "600000"}
    config |= {"group.consumer.max.session.timeout.ms": "600000"}
    with Broker(config, clock="virtual") as broker, broker.on_its_clock():
        broker.create_topic("t", 4)
        with member(broker, protocol) as one, member(broker, protocol) as two:
            broker.advance(30)
            assert counts(one, two) == [2, 2]
            before = one.group_member()
            broker.advance(1_800)
            assert one.group_member() == before
            kill(one)
            broker.advance(540)
            assert counts(two) == [2]
            broker.advance(90)
            assert counts(two) == [4]


def test_an_abandoned_transaction_is_aborted(broker: Broker) -> None:
    options: dict[str, object] = {"bootstrap.servers": broker.bootstrap_servers}
    producer = Producer(options, transactional_id="x", transaction_timeout_ms=TEN_MINUTES_MS)
    producer.init_transactions()
    producer.begin_transaction()
    producer.send("t", b"never", partition=0).result()
    kill(producer)
    with Producer(options) as other:
        other.send("t", b"plain", partition=0).result()
    with member(broker, isolation="read_committed") as reader:
        broker.advance(500)
        assert reader.get_many(timeout_ms=0) == []
        broker.advance(200)
        assert [each.value for each in reader.get_many(timeout_ms=60_000)] == [b"plain"]


@pytest.mark.slow
def test_retention_deletes_old_records_on_the_virtual_clock() -> None:
    config = {"log.retention.hours": "24", "log.segment.bytes": "1048576"}
    with Broker(config, clock="virtual") as broker, broker.on_its_clock():
        broker.create_topic("t", configs={"segment.ms": "3600000"})
        with (
            Producer({"bootstrap.servers": broker.bootstrap_servers}) as producer,
            Consumer(bootstrap_servers=broker.bootstrap_servers) as reader,
        ):
            producer.send("t", b"old").result()
            broker.advance(20 * 3_600)
            producer.send("t", b"new").result()
            assert reader.beginning_offsets(("t", 0)) == {("t", 0): 0}
            broker.advance(8 * 3_600)
            assert reader.beginning_offsets(("t", 0)) == {("t", 0): 1}


@pytest.mark.slow
def test_timestamps_are_those_of_the_clock(broker: Broker) -> None:
    with Producer({"bootstrap.servers": broker.bootstrap_servers}) as producer:
        first = producer.send("t", b"a", partition=0).result()
        broker.advance(86_400)
        second = producer.send("t", b"b", partition=0).result()
    assert 86_400_000 <= second.timestamp - first.timestamp < 86_700_000


def test_asyncio_clients_run_on_the_virtual_clock() -> None:
    async def main() -> None:
        async with Broker(clock="virtual") as broker:
            broker.create_topic("t")
            address = {"bootstrap.servers": broker.bootstrap_servers}
            with broker.on_its_clock():
                producer = barnabas.Producer(address, linger_ms=3_600_000)
                await producer.start()
            delivery = producer.send("t", b"v")
            with pytest.raises(RuntimeError, match="advance_async"):
                broker.advance(1)
            await broker.advance_async(3_601)
            assert delivery.done()
            assert (await delivery).offset == 0
            await producer.close()

    asyncio.run(main())


def test_invalid_uses_of_the_clock_raise() -> None:
    with pytest.raises(ValueError, match="machine"):
        Broker(clock="sundial")  # type: ignore[arg-type]
    with Broker() as plain, pytest.raises(RuntimeError, match="virtual"):
        plain.advance(1)
    with Broker(clock="virtual") as broker, pytest.raises(ValueError, match="back"):
        broker.advance(-1)


@pytest.mark.release
@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.slow
def test_virtual_time_and_data_survive_a_restart(clean: bool) -> None:
    with Broker(clock="virtual") as broker, broker.on_its_clock():
        broker.create_topic("t", 4)
        with Producer({"bootstrap.servers": broker.bootstrap_servers}) as producer:
            producer.send("t", b"kept", partition=0).result()
            broker.advance(86_400)
            broker.restart(clean=clean)
            later = producer.send("t", b"new", partition=0)
            broker.advance(5)
            assert later.result().offset == 1
        with member(broker) as reader:
            broker.advance(5)
            values = [each.value for each in reader.get_many(timeout_ms=60_000)]
            assert values == [b"kept", b"new"]


def test_a_directory_outlives_a_broker_that_is_killed(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    with Broker(directory=tmp_path_factory.mktemp("data")) as broker:
        broker.create_topic("t")
        with Producer({"bootstrap.servers": broker.bootstrap_servers}) as producer:
            producer.send("t", b"kept").result()
            broker.restart(clean=False)
            assert producer.send("t", b"new").result().offset == 1
