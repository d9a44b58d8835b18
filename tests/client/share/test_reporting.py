"""Failures reach logs, hooks and Sentry with their cause, and count against the right job."""

import asyncio
import json
import pickle
import subprocess
import sys
import threading
import traceback
from functools import partial
from pathlib import Path

import pytest

from barnabas import DeserializationError, Reject, Retry, RetryAfter
from barnabas.host.subprocesses.exceptions import pack_error
from barnabas.sync import Consumer, Producer
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, take
from tests.support.served import FAST
from tests.support.sets import in_release

TWICE = {"share.delivery.count.limit": 2, "barnabas.share.redelivery.delay.ms": 0}


@pytest.fixture(scope="module")
def broker():
    with Broker(FAST) as running:
        yield running


def given_up(caplog):
    errors = [e for e in caplog.records if e.levelname == "ERROR" and ".client" in e.name]
    return [(each.offset, each.exc_info[0]) for each in errors]


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(
    "case",
    [
        *("queue process logs", "group thread"),
        *in_release("queue process", "queue thread logs", "queue loop", "group loop"),
        *in_release("group process", "group process+sentry logs", "stopping thread"),
    ],
)
def test_sentry_and_structlog_get_the_same_wherever_a_handler_runs(broker, case):
    queue = Queue(broker, 1, TWICE)
    with Producer(bootstrap_servers=queue.address) as producer:
        producer.send(queue.name, b"", headers={"baggage": b"shop=north"})
    program = Path(__file__).with_name("reporting_program.py")
    command = [sys.executable, program, queue.address, queue.name, *case.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    assert (done.returncode, done.stderr) == (0, "")
    lines = list(map(json.loads, done.stdout.splitlines()))

    def shown(name):
        return [line[name] for line in lines if name in line]

    cause = ["KeyError", "look_up", 'return {}["ann"]']
    failure = ["ValueError", "work", 'raise ValueError("no customer") from error']
    assert sorted(shown("sentry")) == [[cause]] * ("logs" in case) + [[cause, failure]]
    assert shown("last") == [False, True]
    if "process" not in case.split():  # such a process has not initialized Sentry
        assert shown("scope") == [[{"job": 0}, 1]]
    if "stopping" in case:
        return
    assert shown("inherited") == [{}] * 3
    assert "process" in case or list(filter(None, shown("baggage"))) == ["north"]
    logged = {line.get("event"): line for line in lines}
    assert logged["paid"]["order"][0] == 7
    for line in (logged["paid"], logged["slow by 3 s"]):
        assert line["job"] == 1
        assert "in look_up" in line["exception"]


def test_groups_and_cycles_of_exceptions_keep_their_frames():
    try:
        json.loads("no")
    except ValueError as error:
        error.__cause__ = group = ExceptionGroup("tasks", [error])
    copy = pickle.loads(pickle.dumps(pack_error(group))).unpack()
    frames = [traceback.extract_tb(each.exceptions[0].__traceback__) for each in (group, copy)]
    assert list(map(tuple, frames[0])) == list(map(tuple, frames[1]))


def test_postponements_do_not_bring_the_last_attempt_closer(served, caplog):
    queue, seen = Queue(served, 1, {"share.delivery.count.limit": 2}), []

    def work(job):
        seen.append(job.is_last_attempt)
        if len(seen) == 5:
            consumer.stop_processing()
        raise KeyError() if len(seen) in (3, 5) else RetryAfter(0)

    with queue.consumer(value_deserializer=int) as consumer:
        consumer.process(work)
    assert seen == [False, False, False, True, True]
    assert given_up(caplog) == [(0, KeyError)]


def test_jobs_given_up_by_hand_are_logged(broker, caplog):
    with Queue(broker, 2, TWICE).consumer() as consumer:
        first, second = take(consumer, 2)
        consumer.reject(first)
        consumer.release(second, OSError())
        consumer.release(*take(consumer, 1), KeyError())
    assert given_up(caplog) == [(0, Reject), (1, KeyError)]


def test_a_returned_rejection_rejects(broker, caplog):
    with Queue(broker, 1).consumer() as consumer:
        assert consumer.process(lambda _: Reject(), until_empty=True).rejected == 1
    assert given_up(caplog) == [(0, Reject)]


def test_the_consumers_own_error_costs_the_held_job_no_attempt(broker):
    queue = Queue(broker, 1, TWICE)
    queue.send(b"no number")
    with pytest.raises(DeserializationError), queue.consumer(value_deserializer=int) as consumer:
        take(consumer, 2)
    with queue.consumer() as consumer:
        assert [job.is_last_attempt for job in sorted(take(consumer, 2))] == [False, True]


def test_a_job_does_not_time_out_because_another_blocks_the_loop(broker):
    async def work(job):
        if job.offset:
            threading.Event().wait(1)
        else:
            for _ in range(5):
                await asyncio.sleep(0)

    with Queue(broker, 2, TWICE).consumer() as consumer:
        assert consumer.process(work, timeout_ms=500, until_empty=True) == (2, 0, 0, 0)


def fail_at_the_second_start(path):
    path.write_text(starts := path.read_text() + ".")
    if starts == "..":
        raise ConnectionError("no database")


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.processes
def test_a_process_that_cannot_start_makes_no_dead_letter(broker, caplog, tmp_path):
    queue = Queue(broker, 2)
    (tmp_path / "starts").touch()
    with Consumer(queue.settings) as consumer:
        consumer.assign({(queue.name, 0): 0})
        consumer.process(
            len,
            processes=1,
            initializer=partial(fail_at_the_second_start, tmp_path / "starts"),
            max_jobs_per_process=1,
            retry=Retry(attempts=1),
            dead_letter="dead",
            until_end=True,
        )
    assert given_up(caplog) == []
    assert "ConnectionError: no database" in caplog.text


def test_a_groups_hook_may_reject_and_its_own_error_ends_the_call(broker, caplog):
    def on_error(event, _error):
        raise OSError("the hook") if event.offset else Reject()

    queue = Queue(broker, 2)
    with Consumer(queue.settings) as consumer:
        consumer.assign({(queue.name, 0): 0})
        with pytest.raises(OSError, match="the hook"):
            consumer.process(
                lambda _: 1 / 0, order="partition", dead_letter="dead", on_error=on_error
            )
    assert given_up(caplog) == [(0, ZeroDivisionError)]
