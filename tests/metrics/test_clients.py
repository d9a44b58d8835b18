"""The clients' metrics agree with what the application has seen."""

import asyncio
import contextlib

import pytest

import barnabas
from barnabas import ErrorCode, sync
from barnabas.metrics import collect, names
from tests.client.share.jobs import configure
from tests.connect.workers import unique
from tests.metrics.scraping import fill, has_all, values
from tests.support.waiting import eventually

SENDS = "record_send_total", "record_error_total", "record_retry_total"
EARLIEST = {"auto.offset.reset": "earliest", "fetch.max.wait.ms": 20}


def test_clients_that_were_never_started_count_nothing():
    parts = barnabas.Producer(), barnabas.Consumer(), barnabas.ShareConsumer("t", group_id="g")
    found = collect(*parts)
    assert {value for name, _, value in found.samples if "buffer" not in name} == {0}
    assert has_all(found, names.PRODUCER, names.COORDINATOR, names.SHARE_FETCH)


def test_each_queued_record_is_counted_as_delivered_or_failed(broker, settings, topic):
    with sync.Producer(settings, max_request_size=1000) as producer:
        broker.faults.fail("Produce", ErrorCode.NOT_ENOUGH_REPLICAS, times=2)
        producer.send_many(topic, [b"x"] * 5, partition=0).result()
        assert values(producer.metrics(), *SENDS) == (5, 0, 10)
        broker.faults.fail("Produce", ErrorCode.INVALID_RECORD)
        with pytest.raises(barnabas.KafkaError):
            producer.send_many(topic, [b"x"] * 3, partition=0).result()
        assert producer.send(topic, b"x" * 2000).exception()
        assert producer.send(topic, b"x", partition=7).exception()
        producer.send(topic, b"x").result()
    assert values(producer.metrics(), *SENDS) == (6, 5, 10)


def test_a_split_batch_counts_each_record_once(broker, settings):
    topic = unique("small")
    broker.create_topic(topic, configs={"max.message.bytes": 1000})
    with sync.Producer(settings) as producer, pytest.raises(barnabas.KafkaError):
        producer.send_many(topic, [b"x" * 400] * 6 + [b"x" * 2000]).result()
    assert values(producer.metrics(), *SENDS[:2]) == (6, 1)


def test_waiting_records_use_the_buffer_and_fail_at_the_close(settings, topic):
    async def main():
        producer = barnabas.Producer(settings, linger_ms=60_000, buffer_memory=1 << 20)
        await producer.start()
        await producer.partitions_for(topic)
        sent = [producer.send(name, b"x" * 1000) for name in (topic, unique("unknown"))]
        used = (1 << 20) - producer.metrics().value("buffer_available_bytes")
        assert 2000 <= used < 2200
        await producer.close(flush=False)
        assert all(each.exception() for each in sent)
        found = values(producer.metrics(), *SENDS, "buffer_available_bytes", "requests_in_flight")
        assert found == (0, 2, 0, 1 << 20, 0)

    asyncio.run(main())


def test_a_request_without_a_response_is_in_flight(broker, settings, topic):
    with contextlib.ExitStack() as stack:
        producer = sync.Producer(settings, request_timeout_ms=100_000)
        stack.callback(producer.close, flush=False)
        broker.faults.delay("Produce", 100)
        producer.send(topic, b"x")
        eventually(lambda: producer.metrics().value("requests_in_flight") == 1)
        assert producer.metrics().value("record_send_total") == 0


def test_lag_equals_the_backlog_and_is_removed_when_the_partition_is_unassigned(settings, topic):
    fill(settings, topic, [b"x"] * 30, partition=0)
    fill(settings, topic, [b"x"] * 12, partition=1)
    with sync.Consumer(topic, settings | EARLIEST, group_id=topic, enable_auto_commit=False) as c:
        eventually(lambda: values(c.metrics(), "records_lag") == (42,))
        assert c.metrics().value("records_lag", topic=topic, partition=1, group_id=topic) == 12
        assert has_all(c.metrics(), names.FETCH)
        c.pause((topic, 1))
        assert len(eventually(lambda: c.get_many(10))) == 10
        c.commit()
        c.commit()  # nothing is new
        found = "records_consumed_total", "records_lag_max", "commit_total", "assigned_partitions"
        assert values(c.metrics(), *found) == (10, 20, 1, 2)
        c.unsubscribe()
        assert values(c.metrics(), *found, "records_lag") == (10, None, 1, 0, None)


def test_each_assignment_is_a_rebalance(settings, topic):
    with sync.Consumer(topic, settings, group_id=topic, group_protocol="classic") as consumer:
        eventually(consumer.assignment)
        before = consumer.metrics().value("rebalance_total")
        assert before >= 1
        consumer.enforce_rebalance()
        eventually(lambda: consumer.metrics().value("rebalance_total") > before)


def test_every_way_of_reading_counts_the_records_that_it_returned(settings, topic):
    with sync.Producer(settings, transactional_id=topic) as producer:
        producer.init_transactions()
        for _ in range(2):  # the markers are no records
            with producer.transaction():
                producer.send_many(topic, [b"1"] * 10, partition=0)

    async def main():
        def consumed():
            return consumer.metrics().value("records_consumed_total")

        async with barnabas.Consumer(settings | EARLIEST, group_id=topic) as consumer:
            await consumer.assign([(topic, 0)])
            async with contextlib.aclosing(aiter(consumer)) as events:
                for count in range(1, 13):
                    await anext(events)
                    assert consumed() == count
            assert len(await consumer.get_batch(3, timeout_ms=90_000)) == 3
            assert consumed() == 15
            await consumer.seek((topic, 0), 0)
            await consumer.process(lambda event: event.offset == 20 and consumer.stop_processing())
        assert consumed() == 35

    asyncio.run(main())


def test_a_record_that_cannot_be_deserialized_is_not_consumed(settings, topic):
    fill(settings, topic, [b"1", b"2", b"three"])
    with sync.Consumer(settings | EARLIEST, value_deserializer=int) as consumer:
        consumer.assign([(topic, 0)])
        assert len(eventually(consumer.get_many)) == 2
        for read in (consumer.get_many, lambda: next(iter(consumer))):
            with pytest.raises(barnabas.DeserializationError):
                read()
        assert values(consumer.metrics(), "records_consumed_total", "records_lag") == (2, 1)


def test_a_share_consumer_counts_its_acknowledgements(settings, topic):
    configure(settings["bootstrap.servers"], topic, {"share.auto.offset.reset": "earliest"})
    fill(settings, topic, [b"x"] * 4)
    with sync.ShareConsumer(topic, settings, group_id=topic, fetch_max_wait_ms=20) as consumer:
        events = eventually(consumer.get_many)
        for event in [*events[:3], events[0]]:
            consumer.accept(event)
        with pytest.raises(barnabas.AcknowledgementFailed):
            consumer.commit()
    assert values(consumer.metrics(), *names.SHARE_FETCH.descriptions) == (4, 3, 1)
