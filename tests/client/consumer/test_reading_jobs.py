"""Programs that read and then end, on a broker that delays a new group as a real node does."""

import asyncio
import gc
import random
import threading
from datetime import UTC, datetime
from itertools import count
from types import SimpleNamespace

import pytest

import barnabas
from barnabas.client import joining
from barnabas.sync import Admin, Consumer, Producer
from barnabas.testing import Broker
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, eventually

PATIENT = {"timeout_ms": PATIENCE_S * 1000}
_numbers = count()


@pytest.fixture(scope="module")
def broker():
    with Broker({**FAST, "group.initial.rebalance.delay.ms": 300}) as running:
        yield running


class Topic:
    """Two partitions, and a group of the same name."""

    def __init__(self, broker):
        self.name, self.address = f"job-{next(_numbers)}", broker.bootstrap_servers
        broker.create_topic(self.name, 2, configs={"retention.ms": -1})

    def send(self, *numbers, **options):
        with Producer(bootstrap_servers=self.address) as producer:
            for number in numbers:
                producer.send(self.name, b"%d" % number, partition=number % 2, **options)

    def consumer(self, kind=Consumer, **options):
        defaults = {
            "group_id": self.name,
            "auto_offset_reset": "earliest",
            "heartbeat_interval_ms": 100,
        }
        if options.get("group_protocol"):
            del defaults["heartbeat_interval_ms"]
        return kind(self.name, bootstrap_servers=self.address, **defaults | options)


@pytest.fixture
def topic(broker):
    return Topic(broker)


def numbers(events):
    return sorted(int(event.value) for event in events)


def test_the_default_timeout_begins_when_the_group_is_joined(topic, monkeypatch):
    monkeypatch.setattr(joining, "DEFAULT_TIMEOUT_MS", 1)
    monkeypatch.setattr(joining, "JOIN_WAIT_MS", PATIENCE_S * 1000)
    topic.send(0)
    with topic.consumer() as consumer:
        consumer.get_many()
        assert len(consumer.assignment()) == 2

    async def main():
        async with topic.consumer(barnabas.Consumer, group_id="other") as consumer:
            await consumer.get_batch()
            return consumer.assignment()

    assert len(asyncio.run(main())) == 2


@pytest.mark.slow
def test_a_job_with_a_short_timeout_reads_from_a_node_with_the_default_delay():
    async def with_asyncio():
        async with topic.consumer(barnabas.Consumer, group_id="other") as consumer:
            return await consumer.get_many(timeout_ms=2_000)

    with Broker({**FAST, "group.initial.rebalance.delay.ms": 3_000}) as broker:
        topic = Topic(broker)
        topic.send(0)
        with topic.consumer() as consumer:
            assert consumer.get_many(timeout_ms=0) == []
            assert not consumer.assignment(), "a timeout of 0 has waited"
            assert numbers(consumer.get_many(timeout_ms=2_000)) == [0]
        assert numbers(asyncio.run(with_asyncio())) == [0]


@pytest.mark.parametrize(("found", "rounds"), [(False, [200, 200]), (True, [4_000, 200])])
def test_a_timeout_is_extended_only_once_and_only_by_a_coordinator(monkeypatch, found, rounds):
    now = [0]
    pause = SimpleNamespace(wait=lambda seconds: now.append(now[-1] + round(seconds * 1000)))
    monkeypatch.setattr(joining, "Latch", lambda: pause)
    clock = SimpleNamespace(monotonic_ms=lambda: now[-1])
    wait = joining.Joining(clock, "group", lambda: False, lambda: found)
    wait.begin()
    for expected in rounds:
        began = now[-1]
        assert wait.timeout_blocking(200, lambda: True) == 0
        assert now[-1] - began == expected


@pytest.mark.parametrize(
    ("join_wait_ms", "timeout_ms", "said"),
    [(50, None, "has not given this consumer partitions yet"), (10**9, 1, "Leave timeout_ms out")],
)
def test_a_consumer_that_gets_no_partitions_logs_it_once(
    monkeypatch, caplog, join_wait_ms, timeout_ms, said
):
    monkeypatch.setattr(joining, "JOIN_WAIT_MS", join_wait_ms)
    monkeypatch.setattr(joining, "FIRST_REBALANCE_MS", 50)
    monkeypatch.setattr(joining, "DEFAULT_TIMEOUT_MS", 1)
    with (
        Broker({**FAST, "group.initial.rebalance.delay.ms": 300_000}) as broker,
        Consumer("orders", group_id="late", bootstrap_servers=broker.bootstrap_servers) as consumer,
    ):
        assert consumer.get_many(timeout_ms=timeout_ms) == []
        assert consumer.get_batch(timeout_ms=timeout_ms) is None
    assert [said in each for each in caplog.messages if "onsumer" in each] == [True]


def test_latest_is_the_end_at_the_subscription(topic):
    topic.send(0, 1)
    with topic.consumer(auto_offset_reset="latest") as consumer:
        topic.send(2, 3)
        assert numbers(consumer.events(until_end=True)) == [2, 3]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize("automatic", [True, False])
def test_auto_commit_stores_a_start_at_latest_before_the_first_record(topic, protocol, automatic):
    """After a crash without a commit, the group would start at the new end."""
    topic.send(0, 1, 2)
    options = {"enable_auto_commit": automatic, "auto_commit_interval_ms": 3_600_000}
    with (
        topic.consumer(auto_offset_reset="latest", group_protocol=protocol, **options) as consumer,
        Admin(bootstrap_servers=topic.address) as admin,
    ):
        topic.send(4)
        assert numbers(consumer.get_many(**PATIENT)) == [4]
        stored = admin.list_consumer_group_offsets([topic.name])[topic.name]
    offsets = {index: at.offset for (_, index), at in stored.items()}
    assert offsets == ({0: 2, 1: 1} if automatic else {})


def by_events(topic, options, got):
    with topic.consumer(**options) as consumer:
        for event in consumer.events(until_end=True):
            got(event)


def by_batches(topic, options, got):
    with topic.consumer(**options) as consumer:
        for batch in consumer.batches(until_end=True):
            for event in batch.events():
                got(event)


def by_process(topic, options, got):
    with topic.consumer(**options) as consumer:
        consumer.process(got, concurrency=1, until_end=True)


def by_asyncio(topic, options, got):
    async def main():
        async with topic.consumer(barnabas.Consumer, **options) as consumer:
            async for event in consumer.events(until_end=True):
                got(event)
                break
            async for batch in consumer.batches(until_end=True):
                for event in batch.events():
                    got(event)

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("read", [by_events, by_batches, by_process, by_asyncio])
def test_each_run_reads_what_was_committed_when_it_began(topic, seed, read):
    """The logs end with records, with markers or with aborted records, and grow during a run."""
    rng, made = random.Random(f"{seed}{read.__name__}"), count()
    options = {"isolation_level": "read_committed"}
    options |= rng.choice([{}, {"group_protocol": "consumer"}])
    expected = []
    with Producer(bootstrap_servers=topic.address, transactional_id=topic.name) as producer:
        producer.init_transactions()
        for _ in range(3):
            for _ in range(rng.randrange(4)):
                producer.begin_transaction()
                sent = [next(made) for _ in range(rng.randrange(1, 9))]
                for number in sent:
                    producer.send(topic.name, b"%d" % number, partition=rng.randrange(2))
                producer.flush()
                if rng.random() < 0.6:
                    producer.commit_transaction()
                    expected += sent
                else:
                    producer.abort_transaction()
            producer.begin_transaction()  # it waits for the markers of the last one
            producer.abort_transaction()
            eventually(lambda: is_stable(topic))
            events, later = [], []

            def got(event, events=events, later=later):
                events.append(event)
                if len(events) == 2:
                    later += [next(made), next(made)]
                    topic.send(*later)

            read(topic, options, got)
            assert numbers(events) == sorted(expected)
            expected = later


def is_stable(topic):
    names = [(topic.name, 0), (topic.name, 1)]
    with Admin(bootstrap_servers=topic.address) as admin:
        states = admin.describe_producers(names).values()
    return all(each.transaction_start in (None, -1) for state in states for each in state)


def test_a_consumer_can_continue_after_until_end(topic):
    topic.send(0, 1)
    with topic.consumer() as consumer:
        for _ in consumer.events(until_end=True):
            topic.send(2)
        assert numbers(consumer.get_many(min_records=2, **PATIENT)) == [2, 2]


def test_get_many_gathers_records(topic):
    topic.send(0)
    with topic.consumer() as consumer:
        eventually(lambda: consumer.assignment() and consumer.lag((topic.name, 0)))
        sender = threading.Thread(target=lambda: [topic.send(n) for n in range(1, 5)])
        sender.start()
        assert numbers(consumer.get_many(min_records=5, **PATIENT)) == [0, 1, 2, 3, 4]
        sender.join()
        topic.send(5)
        assert numbers(eventually(lambda: consumer.get_many(min_records=9, timeout_ms=50))) == [5]
        with pytest.raises(ValueError, match="min_records"):
            consumer.get_many(2, min_records=3)


def test_gathering_ends_when_the_buffer_is_full(topic):
    topic.send(*range(200))

    async def main():
        async with topic.consumer(barnabas.Consumer, prefetch_bytes=100) as consumer:
            topic.send(200, 201)
            return await consumer.get_many(min_records=10**6, timeout_ms=10**9)

    assert asyncio.run(main())


def test_reading_from_a_point_in_time(topic):
    noon = datetime(2026, 1, 31, 12, tzinfo=UTC)
    at_ms, names = int(noon.timestamp() * 1000), [(topic.name, 0), (topic.name, 1)]
    topic.send(0, 1, timestamp_ms=at_ms - 1)
    topic.send(2, timestamp_ms=at_ms)
    with Consumer(bootstrap_servers=topic.address) as consumer:
        consumer.assign(consumer.offsets_for_times(dict.fromkeys(names, noon)))
        assert numbers(consumer.events(until_end=True)) == [2]
        consumer.assign(dict.fromkeys(names, noon.astimezone().replace(tzinfo=None)))
        topic.send(3)
        assert numbers(consumer.events(until_end=True)) == [2, 3]
        consumer.seek(names[0], noon)
        assert numbers(consumer.events(until_end=True)) == [2]
        with pytest.raises(TypeError, match="a time is a datetime"):
            consumer.offsets_for_times({names[0]: noon.timestamp()})


@pytest.mark.parametrize("in_a_cycle", [False, True])
def test_a_dropped_consumer_commits_and_hands_over(topic, in_a_cycle, caplog):
    topic.send(0, 1)
    consumer = topic.consumer()
    consumer.cycle = consumer if in_a_cycle else None
    assert numbers(consumer.events(until_end=True)) == [0, 1]
    gc.disable()
    try:
        consumer = topic.consumer()
        topic.send(2, 3)
        with consumer:
            assert numbers(consumer.get_many(min_records=2, **PATIENT)) == [2, 3]
    finally:
        gc.enable()
    assert "earlier consumer" not in caplog.text


def test_an_earlier_consumer_of_the_group_that_is_still_open_is_logged(topic, caplog):
    topic.send(0)
    with topic.consumer() as first:
        assert numbers(first.events(until_end=True)) == [0]
        with topic.consumer(group_id="another") as other:
            other.get_many(timeout_ms=0)
        assert "earlier consumer" not in caplog.text
        with topic.consumer() as second:
            second.get_many(timeout_ms=0)
    assert f"An earlier consumer of group {topic.name!r} still runs" in caplog.text
