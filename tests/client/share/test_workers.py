"""What counts against a job, time limits, and workers that leave no job waiting."""

import asyncio
import contextvars
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from barnabas import DeserializationError, Reject, RetryAfter
from barnabas.client.processing.dead_letters import describe_error
from barnabas.sync import Consumer
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, deliveries, take
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, eventually

TWO_ATTEMPTS = {"share.delivery.count.limit": 2}
AT_ONCE = {**TWO_ATTEMPTS, "barnabas.share.redelivery.delay.ms": 0}


@pytest.fixture(scope="module")
def broker():
    with Broker(FAST) as running:
        yield running


@contextmanager
def processing(queue, handler, **options):
    with ThreadPoolExecutor(1) as pool, queue.consumer(revoke_timeout_ms=0) as consumer:
        done = pool.submit(consumer.process, handler, **options)
        yield
        assert not done.done(), done.exception()
    done.result(PATIENCE_S)


def given_up(queue):
    return [each[1:4] for each in queue.offsets()[queue.name, 0].given_up]


@pytest.mark.depends_on_broker
def test_postponing_uses_up_no_attempt(served):
    queue, counts = Queue(served, 1, TWO_ATTEMPTS), []

    def work(job):
        counts.append(job.delivery_count)
        if len(counts) < 5:
            raise RetryAfter(1.5)

    with processing(queue, work):
        eventually(lambda: queue.lag() == 0)
    assert counts == [1, 2, 3, 4, 5]


def test_stops_use_up_no_attempt(broker):
    queue = Queue(broker, 2, TWO_ATTEMPTS)
    for count in (1, 2, 3):
        with queue.consumer() as consumer:
            assert deliveries(take(consumer, 2)) == [(0, count), (1, count)]


def test_each_worker_reads_every_partition(served):
    queue = Queue(served, partitions=2)
    with queue.consumer() as one, queue.consumer() as other:
        queue.send(b"0", b"1")
        assert deliveries(take(other, 1) + take(one, 1)) == [(0, 1), (1, 1)]
        assert one.assignment() == other.assignment() == [(queue.name, 0), (queue.name, 1)]


class Unprintable(Exception):
    def __str__(self):
        raise ValueError


class NoDelay(RetryAfter):
    def __init__(self):
        pass


@pytest.mark.parametrize("on_loop", [False, True])
def test_no_exception_from_a_handler_ends_the_worker(broker, on_loop, caplog):
    caplog.set_level("ERROR", "barnabas")  # a parallel run cannot report a log with a surrogate
    errors = [SystemExit(1), KeyboardInterrupt(), asyncio.CancelledError(), GeneratorExit()]
    errors += [StopIteration(), Unprintable(), NoDelay(), RetryAfter(10**15), OSError("\0\ud800")]
    errors += [DeserializationError("of another topic", "t", 0, 0, "value", b"")]
    queue, done = Queue(broker, len(errors), AT_ONCE), []

    def work(job):
        if job.delivery_count == 1:
            raise errors[job.offset]
        done.append(job.offset)

    async def work_on_loop(job):
        work(job)

    with processing(queue, work_on_loop if on_loop else work):
        eventually(lambda: queue.lag() == 0)
    assert sorted(done) == list(range(len(errors)))


def test_a_context_variable_does_not_leak_into_the_next_job(broker):
    queue, tenant, seen = Queue(broker, 6), contextvars.ContextVar("tenant"), []

    async def work(job):
        seen.append(tenant.get(None))
        if job.offset == 2:
            tenant.set("ada")

    with processing(queue, work):
        eventually(lambda: queue.lag() == 0)
    assert seen == [None] * 6


def test_a_thread_that_hangs_fails_at_the_time_limit_and_is_not_started_twice(broker):
    queue, calls, end = Queue(broker, 1, AT_ONCE), [], threading.Event()

    def work(job):
        calls.append(job.offset)
        end.wait(PATIENCE_S * (job.offset == 0))

    with processing(queue, work, concurrency=1, timeout_ms=100):
        eventually(lambda: queue.lag() == 0)
        assert given_up(queue) == [(0, 0, "failed")]
        queue.send(b"1")
        eventually(lambda: 1 in calls)
    end.set()
    assert calls.count(0) == 1


@pytest.mark.slow
def test_a_call_that_has_timed_out_does_not_fail_the_next_attempt_too(broker):
    queue, later_job = Queue(broker, 1, AT_ONCE), asyncio.Event()

    async def work(job):
        if job.offset == 1:
            later_job.set()
        elif job.delivery_count == 1:
            try:
                await asyncio.Event().wait()
            finally:  # its clean-up lasts until the job has been delivered again
                while consumer.metrics().value("records_consumed_total") < 2:
                    await asyncio.sleep(0.01)
                queue.send(b"1")
                await later_job.wait()

    with ThreadPoolExecutor(1) as pool, queue.consumer() as consumer:
        pool.submit(consumer.process, work, timeout_ms=3_000)
        eventually(lambda: queue.lag() == 0)
    assert given_up(queue) == []


def hang_at_a_path(job):
    if Path(job.value.decode()).is_absolute():
        Path(job.value.decode()).touch()
        time.sleep(3600)


@pytest.mark.slow
@pytest.mark.processes
def test_a_process_is_killed_at_the_time_limit(broker, tmp_path):
    queue, errors = Queue(broker, configs=AT_ONCE), []
    queue.send(bytes(tmp_path / "began"))
    options = {"processes": 1, "timeout_ms": 100, "on_error": lambda _, e: errors.append(type(e))}
    with processing(queue, hang_at_a_path, **options):
        eventually(lambda: queue.lag() == 0)
    assert errors == [TimeoutError] * 2


@pytest.mark.slow
@pytest.mark.processes
def test_jobs_behind_a_long_one_in_a_process_go_to_another_worker(broker, tmp_path):
    queue = Queue(broker, 100)
    with processing(queue, hang_at_a_path, processes=1), queue.consumer() as other:
        eventually(lambda: queue.lag() == 0)
        queue.send(b"0", bytes(tmp_path / "began"), b"1", b"2", b"3")
        eventually((tmp_path / "began").exists)
        assert deliveries(take(other, 3)) == [(1, 1), (2, 1), (3, 1)]
        eventually(lambda: queue.lag() == 4)  # the job before it is acknowledged


def test_a_loop_that_becomes_slow_releases_its_prefetched_jobs(broker):
    queue = Queue(broker, 25)
    with queue.consumer() as slow, queue.consumer() as other:
        for job in slow:
            if job.offset == 19:
                assert deliveries(take(other, 5)) == [(n, 1) for n in range(20, 25)]
                break
            slow.accept(job)


class RateLimited(RetryAfter):
    def __init__(self, *, seconds):
        super().__init__(seconds * 1000)
        self.connection = threading.Lock()


class NoCustomer(Reject):
    def __init__(self, name, shop):
        super().__init__(f"{shop} has no {name}")


class NotFound(Exception):
    def __init__(self, name):
        super().__init__(f"no {name}")


class ApiError(Exception):
    def __getattr__(self, name):
        raise KeyError(name)


@dataclass(frozen=True)
class Frozen(Exception):
    pass


def raise_own_classes(job):
    later, never = RateLimited(seconds=0.001), NoCustomer("Ada", "Rome")
    groups = [[later, ExceptionGroup("inner", [later])], [later, never], [later, KeyError(7)]]
    errors = [later, never, NotFound("file"), ApiError("busy"), Frozen()]
    if job.delivery_count <= 2:
        raise [*errors, *(ExceptionGroup("tasks", each) for each in groups)][job.offset]


@pytest.mark.parametrize("processes", [0, 1])
def test_an_exception_keeps_its_meaning_across_processes_and_in_exception_groups(broker, processes):
    queue, errors = Queue(broker, 8, AT_ONCE), {}

    def on_error(job, error):
        errors[job.offset] = type(error), describe_error(error)[1]

    with processing(queue, raise_own_classes, processes=processes, on_error=on_error):
        eventually(lambda: queue.lag() == 0)
    causes = {n: cause for first, last, cause in given_up(queue) for n in range(first, last + 1)}
    assert causes == dict.fromkeys((1, 6), "rejected") | dict.fromkeys((2, 3, 4, 7), "failed")
    assert "KeyError(7)" in errors.pop(7)[1]
    assert errors == {2: (NotFound, "no file"), 3: (ApiError, "busy"), 4: (Frozen, "")}


def test_an_exit_in_a_subtask_fails_only_its_job(broker):
    queue = Queue(broker, 1, AT_ONCE)

    async def leave():
        sys.exit(2)

    async def work(_):
        await asyncio.gather(leave())

    with processing(queue, work):
        eventually(lambda: queue.lag() == 0)
    assert given_up(queue) == [(0, 0, "failed")]


def test_a_thread_that_outlives_its_call_of_process_is_not_started_again(broker):
    queue, gate, calls = Queue(broker, 1), threading.Event(), []

    def work(_):
        calls.append(gate.is_set())
        consumer.stop_processing()
        gate.wait(PATIENCE_S)

    with ThreadPoolExecutor(1) as pool, queue.consumer(revoke_timeout_ms=0) as consumer:
        consumer.process(work)
        again = pool.submit(consumer.process, work)
        eventually(lambda: consumer.metrics().value("acknowledgements_send_total") >= 2)
        gate.set()
        again.result(PATIENCE_S)
    assert calls == [False, True]


def decorated(_):
    """What a plain decorator makes of a coroutine function."""
    return asyncio.sleep(0)


@pytest.mark.slow
@pytest.mark.parametrize("processes", [0, 1])
def test_a_consumer_commits_no_record_whose_handler_did_not_run(broker, processes):
    queue = Queue(broker, 1)
    options = {"group_id": queue.name, "auto_offset_reset": "earliest"}
    with Consumer(queue.name, queue.settings, **options) as consumer:
        with pytest.raises(TypeError, match="returned a coroutine"):
            consumer.process(decorated, processes=processes)
        assert not any(at and at.offset for at in consumer.committed((queue.name, 0)).values())


def test_a_worker_that_sleeps_after_an_empty_poll_holds_no_job(broker):
    queue = Queue(broker, 1)
    queue.settings["fetch.max.wait.ms"] = 1_000
    with queue.consumer() as sleeper, queue.consumer() as other:
        sleeper.accept(*take(sleeper, 1))
        sleeper.commit()
        assert sleeper.get_many(timeout_ms=2_200) == []
        queue.send(b"1")  # the sleeper's last fetch is still open
        assert deliveries(take(other, 1)) == [(1, 1)]
