"""A job is not dropped or skipped before a worker has had it."""

import pytest

from barnabas.serialization import DeserializationError
from barnabas.serialization.registry.schemas import RegistryUnavailable
from barnabas.sync import Producer, ShareConsumer
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, deliveries, take
from tests.support.waiting import eventually

WHOLE_BATCHES = {"share_acquire_mode": "batch_optimized"}


@pytest.fixture(scope="module")
def virtual():
    with Broker({"group.share.assignment.interval.ms": 0}, clock="virtual") as broker:
        yield broker


@pytest.fixture
def broker(virtual):
    with virtual.on_its_clock():
        yield virtual


def test_workers_that_take_one_job_each_use_up_no_delivery_of_the_others(broker):
    queue, got = Queue(broker, 4, {"share.delivery.count.limit": 2}), []
    for number in range(4):
        with queue.consumer(**WHOLE_BATCHES) as consumer:
            got += take(consumer, 1)
            consumer.accept(got[-1])
        assert deliveries(got[-1:]) == [(number, 1)], "an unseen job lost a delivery"


def test_a_worker_that_stops_taking_gives_its_unseen_jobs_back(broker):
    queue = Queue(broker, 3)
    with queue.consumer(max_poll_interval_ms=1_000, **WHOLE_BATCHES) as idle:
        idle.renew(take(idle, 1)[0])  # a held record keeps the leader from loading its state again
        idle.commit()
        broker.advance(40)
        with queue.consumer() as other:
            assert deliveries(take(other, 2)) == [(1, 1), (2, 1)], "an unseen job lost a delivery"


def failing(times):
    """A deserializer whose registry is down at first."""
    calls = iter(range(times))

    def deserialize(data):
        if next(calls, None) is not None:
            raise RegistryUnavailable("down")
        return data

    return deserialize


def test_a_registry_outage_uses_up_no_delivery(broker):
    queue, got = Queue(broker, 1), []
    with queue.consumer(value_deserializer=failing(3)) as consumer:
        for _ in range(2):
            with pytest.raises(DeserializationError):
                take(consumer, 1)

        def work(event):
            got.append(event)
            consumer.stop_processing()

        consumer.process(work, concurrency=1, on_error=lambda *_: None)
    assert deliveries(got) == [(0, 1)]


def test_a_topic_that_is_created_after_the_subscription_is_read_from_its_start(broker):
    settings = {"bootstrap.servers": broker.bootstrap_servers}
    with ShareConsumer("late", settings, group_id="late") as consumer:
        for value in (1, 2):
            broker.create_topic("late")
            with Producer(settings) as producer:
                producer.send("late", b"%d" % value)
            got = []

            def arrived(got=got):
                broker.advance(5)  # a heartbeat
                got += consumer.get_many(timeout_ms=100)
                return got

            eventually(arrived)
            assert deliveries(got) == [(value, 1)]
            consumer.accept(got[0])
            consumer.commit()
            broker.delete_topic("late")
