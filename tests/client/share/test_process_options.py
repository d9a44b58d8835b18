"""Handler processes' setup and logs, `until_empty`, and workers that say what holds them back."""

import asyncio
import atexit
import logging
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

import barnabas
from barnabas import ClientError, Reject, RetryAfter
from barnabas.server.share import settings
from barnabas.sync import Consumer, Producer, ShareConsumer
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, configure, deliveries, take
from tests.support.node import Shell
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, eventually

_log = logging.getLogger("shop")


@pytest.fixture(scope="module")
def broker():
    with Broker(FAST) as running:
        yield running


def set_up(path):
    logging.getLogger("own").addHandler(logging.FileHandler(path))
    _log.info("begins")
    atexit.register(_log.info, "ends")


def logs(job):
    _log.debug("hidden")
    logging.getLogger("own").warning("own")
    try:
        raise KeyError(job.offset)
    except KeyError:
        _log.exception(
            "job %s of 100%%", job.value, extra={"lock": threading.Lock(), "n": job.offset}
        )


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("is_queue", [True, False])
def test_processes_are_set_up_and_replaced_and_log_through_the_parent(
    broker, caplog, tmp_path, is_queue
):
    caplog.set_level(logging.INFO, "shop")
    queue = Queue(broker, 5)
    options = {
        "processes": 1,
        "initializer": partial(set_up, tmp_path / "own"),
        "max_jobs_per_process": 3,
    }
    if is_queue:
        with queue.consumer() as consumer:
            assert consumer.process(logs, until_empty=True, **options).accepted == 5
    else:
        with Consumer(
            queue.name, queue.settings, group_id="c", auto_offset_reset="earliest"
        ) as consumer:
            consumer.process(logs, until_end=True, **options)
    records = [each for each in caplog.records if each.name == "shop"]
    pids = list(dict.fromkeys(each.process for each in records))
    said = [[each.getMessage()[:6] for each in records if each.process == pid] for pid in pids]
    assert said == [["begins", *["job b'"] * count, "ends"] for count in (3, 2)]
    assert os.getpid() not in pids
    assert sorted(each.n for each in records if each.exc_text) == list(range(5))
    assert "job b'4' of 100%\nTraceback" in caplog.text
    assert Path(tmp_path / "own").read_text() == "own\n" * 5


@pytest.mark.processes
def test_an_initializer_that_fails_blames_no_job(broker):
    with Queue(broker, 1).consumer() as consumer:
        with pytest.raises(ClientError, match=r"the initializer has failed.*ZeroDivisionError"):
            consumer.process(print, processes=1, initializer=partial(divmod, 1, 0))
        with pytest.raises(ValueError, match="need processes"):
            consumer.process(print, max_jobs_per_process=5)
        assert deliveries(take(consumer, 1)) == [(0, 1)]


@pytest.mark.depends_on_broker
def test_until_empty_runs_jobs_that_jobs_add_and_leaves_postponed_ones(served):
    queue, calls = Queue(served, 4, partitions=2), []

    def work(job):
        calls.append(number := int(job.value))
        if number == 0:
            raise RetryAfter(3_600_000)
        if number in (3, 4):
            queue.send(b"%d" % (number + 1))

    with queue.consumer() as consumer:
        consumer.process(work, until_empty=True)
    assert sorted(calls) == list(range(6))
    assert queue.lag() == 1


def test_on_error_may_block_while_other_jobs_run(broker):
    queue, other_ran, seen = Queue(broker, 1), threading.Event(), []

    def work(job):
        if job.offset == 0:
            raise KeyError
        other_ran.set()

    def on_error(_, error):
        queue.send(b"1")
        seen.append((asyncio._get_running_loop(), type(error), other_ran.wait(PATIENCE_S)))
        raise Reject

    with queue.consumer() as consumer:
        done = consumer.process(work, on_error=on_error, until_empty=True)
    assert (seen, done.accepted, done.rejected) == ([(None, KeyError, True)], 1, 1)


def test_on_error_of_an_asyncio_program_may_use_its_producer(broker):
    queue, sent = Queue(broker, 1), []

    async def main():
        async with (
            barnabas.Producer(bootstrap_servers=queue.address) as producer,
            barnabas.ShareConsumer(queue.name, queue.settings, group_id=queue.name) as consumer,
        ):

            def on_error(job, _):
                sent.append(producer.send("alerts", job.value))
                raise Reject

            done = await consumer.process(lambda _: 1 / 0, on_error=on_error, until_empty=True)
            return done.rejected, (await sent[0]).topic

    assert asyncio.run(main()) == (1, "alerts")


def test_a_worker_at_the_delay_limit_logs_it_and_does_not_treat_the_queue_as_empty(
    broker, monkeypatch, caplog
):
    real = settings.DeliverySettings
    monkeypatch.setattr(settings, "DeliverySettings", partial(real, max_runs=20))
    queue = Queue(broker, 100)

    async def work(job):
        if job.offset % 2:
            raise RetryAfter(3_600_000)

    with ThreadPoolExecutor(1) as pool, queue.consumer() as consumer:
        done = pool.submit(consumer.process, work, until_empty=True)
        eventually(lambda: f"new jobs of {queue.name}-0 wait" in caplog.text)
        assert not done.done()
    assert caplog.text.count("ranges of postponed or delayed jobs") == 1


def test_a_worker_at_the_lock_limit_logs_it_and_the_advice_works(broker, caplog):
    queue = Queue(broker, 101, {"share.partition.max.record.locks": 100})
    with queue.consumer() as consumer:
        take(consumer, 100)
        eventually(
            lambda: consumer.get_many(timeout_ms=100) or "record.locks allows" in caplog.text
        )
        configure(queue.address, queue.name, {"share.partition.max.record.locks": 200})
        assert deliveries(take(consumer, 1)) == [(100, 1)]


def test_a_dropped_worker_hands_its_jobs_back(broker):
    queue = Queue(broker, 2, {"share.record.lock.duration.ms": 60_000})
    consumer = queue.consumer()
    first, second = take(consumer, 2)
    consumer.accept(first)
    consumer.renew(second)
    with queue.consumer() as consumer:
        assert deliveries(take(consumer, 1)) == [(1, 2)]


@pytest.mark.slow
@pytest.mark.processes
def test_two_queues_of_one_group_have_their_own_dead_letters(broker):
    shell, address = Shell(broker.bootstrap_servers), broker.bootstrap_servers
    for topic in ("high", "low", "high"):
        shell("queues", "create", topic, "--group", "both")
    with Producer(bootstrap_servers=address) as producer:
        for topic, jobs in (("high", 1), ("low", 2)):
            producer.send_many(topic, [b"bad"] * jobs)

    def work(_):
        raise Reject

    with ShareConsumer("high", "low", group_id="both", bootstrap_servers=address) as consumer:
        assert consumer.process(work, until_empty=True).rejected == 3
    letters = {("dlq.high", 0): 1, ("dlq.low", 0): 2}
    with Consumer(bootstrap_servers=address) as reader:
        eventually(lambda: reader.end_offsets(*letters) == letters)
