"""Real workers get real signals."""

import os
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from barnabas.sync import Admin
from barnabas.testing import Broker
from tests.client.share.jobs import Queue, take
from tests.support.served import FAST
from tests.support.waiting import PATIENCE_S, eventually

pytestmark = pytest.mark.processes

PROGRAM = Path(__file__).with_name("worker_program.py")


class Workers:
    def __init__(self, folder):
        self.folder, self.started = folder, []
        (folder / "notes").touch()

    def start(self, queue, style="", **options):
        command = [sys.executable, PROGRAM, queue.address, queue.name, *style.split()]
        self.started.append(subprocess.Popen(command, cwd=self.folder, process_group=0, **options))
        return self.started[-1]

    def notes(self, kind, column=1):
        rows = map(str.split, (self.folder / "notes").read_text().split("\n")[:-1])
        return [row[column] for row in rows if row[0] == kind]


@pytest.fixture(scope="module")
def broker():
    with Broker(FAST) as running:
        yield running


@pytest.fixture
def workers(tmp_path):
    yield (found := Workers(tmp_path))
    (tmp_path / "go").touch()
    for each in found.started:
        each.kill()
        each.wait()


@pytest.mark.release
def test_a_rolling_deployment_under_load_repeats_no_job(broker, workers):
    queue, sent = Queue(broker, partitions=3), 0

    def works(count):
        nonlocal sent
        if sent - len(workers.notes("done")) < 100:
            queue.send(*(b"%d" % n for n in range(sent, sent + 100)), partitions=3)
            sent += 100
        return len(set(workers.notes("done", 2))) == count

    old = [workers.start(queue, style) for style in ("", "processes", "asyncio")]
    for number, worker in enumerate(old):
        workers.start(queue)
        eventually(lambda count=4 + number: works(count))
        os.killpg(worker.pid, signal.SIGTERM)
        assert worker.wait(PATIENCE_S) == 0
    eventually(lambda: queue.lag() == 0)
    once = Counter(map(str, range(sent)))
    assert Counter(workers.notes("began")) == Counter(workers.notes("done")) == once


@pytest.mark.release
@pytest.mark.parametrize(
    ("style", "number", "status"),
    [
        ("processes", signal.SIGINT, -signal.SIGINT),
        ("asyncio", signal.SIGINT, -signal.SIGINT),
        ("exits", signal.SIGTERM, 7),
        ("second", signal.SIGTERM, 0),
        ("health", signal.SIGTERM, 128 + signal.SIGTERM),
        ("consumer", signal.SIGTERM, 0),
        ("consumer asyncio processes", signal.SIGTERM, 0),
    ],
)
@pytest.mark.slow
def test_a_signal_to_all_processes_lets_the_job_finish(broker, workers, style, number, status):
    queue = Queue(broker)
    queue.send(b"gate")
    worker = workers.start(queue, style)
    eventually((workers.folder / "waits").exists)
    os.killpg(worker.pid, number)
    if "processes" in style:
        os.kill(int(workers.notes("began", 2)[0]), number)
    (workers.folder / "go").touch()
    assert worker.wait(PATIENCE_S) == status
    assert workers.notes("began") == workers.notes("done") == ["gate"]
    assert len(workers.notes("exit")) == ("processes" in style)
    if "consumer" not in style:
        assert queue.lag() == 0
        return
    with Admin(bootstrap_servers=queue.address) as admin:
        committed = admin.list_consumer_group_offsets([queue.name])[queue.name]
    assert committed[queue.name, 0].offset == 1


@pytest.mark.slow
@pytest.mark.parametrize("style", ["", "consumer once"])
def test_a_job_whose_child_process_got_the_signal_too_has_not_failed(broker, workers, style):
    queue = Queue(broker, configs={"share.delivery.count.limit": 2})
    queue.send(b"child")
    if not style:
        with queue.consumer() as consumer:
            consumer.release(*take(consumer, 1))
    worker = workers.start(queue, style)
    eventually((workers.folder / "waits").exists)
    os.killpg(worker.pid, signal.SIGTERM)
    assert worker.wait(PATIENCE_S) == 0
    assert workers.notes("done") == []
    assert style or queue.lag() == 1


@pytest.mark.slow
def test_a_failure_just_before_the_stop_signal_does_not_count(broker, workers):
    queue = Queue(broker)
    queue.send(b"early")
    assert workers.start(queue, "consumer once").wait(PATIENCE_S) == 0


@pytest.mark.slow
def test_a_process_that_was_started_by_an_import_can_be_terminated(broker, workers):
    queue = Queue(broker)
    queue.send(b"server")
    workers.start(queue, "processes server")
    eventually(lambda: workers.notes("done"))


def test_a_killed_worker_leaves_no_process_behind(broker, workers):
    queue = Queue(broker)
    queue.send(b"gate")
    worker = workers.start(queue, "consumer processes", stdout=subprocess.PIPE)
    eventually((workers.folder / "waits").exists)
    worker.kill()
    worker.communicate(timeout=PATIENCE_S)  # the pipe ends when all its descendants have


@pytest.mark.release
@pytest.mark.slow
def test_a_job_that_kills_its_workers_does_not_fail_other_jobs(served, workers):
    queue = Queue(served, configs={"share.delivery.count.limit": 3})
    queue.send(b"1", b"2", b"poison", b"3")

    def is_over():
        if not workers.started or workers.started[-1].poll() is not None:
            workers.start(queue)
        return queue.lag() == 0

    eventually(is_over)
    assert set(workers.notes("done")) == {"1", "2", "3"}
    assert workers.notes("began").count("poison") == (5 if isinstance(served, Broker) else 3)
