"""Jobs that are due later, and a worker's rate limit. `test_queue_histories` adds faults."""

import time
from datetime import UTC, datetime, timedelta
from itertools import accumulate

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas import due
from barnabas.client.processing.dead_letters import DUE, redriven_headers
from barnabas.client.share.session import Session
from barnabas.client.share.timing import RateLimit, wait_ms
from barnabas.sync import Producer
from barnabas.testing import Broker
from barnabas.wire.share_tags import MAX_DELAY_MS
from tests.client.share.jobs import Queue, take
from tests.support.served import FAST


@given(st.integers(1, 300), st.lists(st.integers(0, 400), max_size=50))
def test_no_second_has_more_starts_than_the_rate(rate, pauses):
    limit, starts = RateLimit(rate), []
    for now in accumulate(pauses):
        limit.started(count := limit.allowed(now))
        starts += [now] * count
    assert all(late - early >= 1000 for early, late in zip(starts, starts[rate:], strict=False))


@pytest.mark.parametrize("rate", [0.5, 10, 5000])
def test_a_busy_worker_nearly_reaches_the_rate(rate):
    limit, total = RateLimit(rate), 0
    for now in range(0, 100_000, 15):
        limit.started(count := limit.allowed(now))
        total += count
    assert 97 * rate <= total <= 100 * rate


@given(st.integers(0, 3 * MAX_DELAY_MS))
def test_a_job_is_on_time_although_the_broker_rounds_delays_up(due_ms):
    now = 0
    while delay := wait_ms(((DUE, b"%d" % due_ms),), 0, now):
        assert delay <= MAX_DELAY_MS
        now += delay * 108 // 100
    assert due_ms <= now <= due_ms + 5_000


def test_a_job_waits_for_its_time_without_an_attempt(served, caplog):
    queue = Queue(served, 0, {"share.delivery.count.limit": 2})
    with queue.consumer() as consumer, Producer(bootstrap_servers=queue.address) as producer:
        producer.send(queue.name, b"next week", headers=due(timedelta(7)))
        producer.send(queue.name, b"bad", headers={DUE: b"tomorrow"})
        producer.send(queue.name, b"overdue", headers=due(datetime(2001, 1, 1)))
        consumer.accept(job := take(consumer, 1)[0])
        assert job.value == b"overdue"
        when = datetime.now(UTC) + timedelta(seconds=0.5)
        producer.send(queue.name, b"soon", headers=due(when))
        (job,) = take(consumer, 1)
        assert (job.value, job.is_last_attempt) == (b"soon", False)
        assert time.time() >= when.timestamp()
    assert "barnabas.due is not a number of milliseconds: b'tomorrow'" in caplog.text


def test_the_virtual_clock_makes_a_job_due():
    with Broker(FAST, clock="virtual") as broker, broker.on_its_clock():
        queue = Queue(broker)
        with Producer(bootstrap_servers=queue.address) as producer:
            producer.send(queue.name, b"later", headers=due(timedelta(hours=1)))
        for accepted in (0, 1):
            with queue.consumer() as consumer:
                assert (
                    consumer.process(len, until_empty=True, max_per_second=5).accepted == accepted
                )
            broker.advance(3600)


@pytest.mark.parametrize(("header", "wait"), [(b"+5000", 0), (b"tomorrow", 0), (b"9000", 2_000)])
def test_a_redriven_job_waits_only_for_a_fixed_time(header, wait):
    assert wait_ms(redriven_headers(((DUE, header),)), 7_000, 7_000) == wait


@pytest.mark.slow
def test_a_slow_worker_passes_jobs_for_later_in_few_fetches(monkeypatch):
    fetch, sizes, counts = Session.fetch, [], []

    def work(job):
        counts.append(job.delivery_count)

    def counting(session, partitions, wait_ms, ranges, then):
        def fetched(response, error):
            parts = (part for topic in response.responses for part in topic.partitions)
            if not counts and any(part.acquired_records for part in parts):
                sizes.append(session.asked)
            then(response, error)

        fetch(session, partitions, wait_ms, ranges, lambda r, e: (then if e else fetched)(r, e))

    monkeypatch.setattr(Session, "fetch", counting)
    with Broker(FAST) as broker:
        queue = Queue(broker)
        with Producer(bootstrap_servers=queue.address) as producer:
            for number in range(310):
                producer.send(queue.name, b"", headers=due(timedelta(number < 300)))
        with queue.consumer() as worker:
            worker.process(work, max_per_second=20, until_empty=True)
    assert len(sizes) < 30
    assert counts == [1] * 10
