"""Streams beside Java's Kafka Streams. Both jobs stay up, and each round feeds one of them."""

import contextlib
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import product
from pathlib import Path
from random import Random

from barnabas.admin import NewTopic, OffsetSpec
from barnabas.sync import Admin, Producer
from benchmarks import live
from benchmarks.frames import Topic
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.parts.live_clients import (
    BACKLOG_RECORDS,
    cpu_figure,
    paced_figures,
)
from benchmarks.targets import kafka_version, make_node, running, wait
from tests.interop.kafka import ToolError, kafka_home

PROGRAMS = Path(__file__).parents[1] / "programs"
PARTITIONS = 4
MANY_PARTITIONS = 48
KEYS = 10_000
RECORDS = 300_000
RECORDS_PER_MS = 10
"""Of event time."""
TITLES = {"filter": "parse, filter, change, write", "window": "count and sum in windows"}


class Job:
    """A running application, and its input topic of the same name."""

    def __init__(
        self, topic: NewTopic, address: str, admin: Admin, process: subprocess.Popen
    ) -> None:
        self.name, self.partitions = topic.name, topic.partitions
        self.address, self.admin, self.process = address, admin, process
        self.sent, self.written = 0, 0
        self.start_ms = int(time.time() * 1000) - 86_400_000
        self.draw, self.keys = Random(2), [b"key-%08d" % n for n in range(KEYS)]

    def round(self, count: int) -> Values:
        """Send `count` records, and wait until the job has committed them."""
        values, keys = (self.draw.choices(each, k=count) for each in (live.orders(), self.keys))
        times = self._times(count)
        before = processes.cpu_seconds(self.process.pid)
        with Producer(bootstrap_servers=self.address, batch_size=1 << 17) as producer:
            for first in range(0, count, KEYS):
                at = slice(first, first + KEYS)
                producer.send_many(self.name, values[at], keys=keys[at], timestamps_ms=times[at])
        return self._values(count, before)

    def backlog(self, count: int) -> Values:
        """Like `round`, with small batches that arrive while the job stands still."""
        topic_id = self.admin.describe_topics([self.name])[self.name].id
        topic = Topic(self.name, topic_id, self.partitions)
        requests = live.backlog(topic, live.rows(self._times(count)))
        with processes.stopped(self.process.pid):
            live.store(self.address, requests)
            before = processes.cpu_seconds(self.process.pid)
        return self._values(count, before)

    def paced(self, count: int) -> Values:
        """For a job that writes each record on."""
        feeder = live.Feeder(self.address, self.name)
        output = Topic(f"{self.name}.out", b"", self.partitions)
        with live.watched(self.address, output, count) as seen:
            before = processes.cpu_seconds(self.process.pid)
            feeder.send(count)
        return {**self._values(count, before), **live.delays(seen)}

    def paced_until_commit(self, count: int) -> Values:
        """Without the delay, so it also suits a job that writes only when it commits."""
        feeder = live.Feeder(self.address, self.name)
        before = processes.cpu_seconds(self.process.pid)
        feeder.send(count)
        return self._values(count, before)

    def _times(self, count: int) -> list[int]:
        return [self.start_ms + n // RECORDS_PER_MS for n in range(self.sent, self.sent + count)]

    def _values(self, count: int, cpu_before: float) -> Values:
        self.sent += count
        wait(lambda: self._committed() >= self.sent)
        spent = processes.cpu_seconds(self.process.pid) - cpu_before
        self._check_output()
        rate = processes.per_cpu_second(count, spent)
        return {"cpu": rate, "cost": 1e6 / rate, "memory": processes.resident_mb(self.process.pid)}

    def side(self, one_round: Callable[[Job, int], Values]) -> Side:
        """The job as a contender, with one of its kinds of round."""
        return Side(partial(one_round, self), partial(processes.compiler_seconds, self.process.pid))

    def _committed(self) -> int:
        if self.process.poll() is not None:
            raise ToolError(f"{self.name} exited with code {self.process.returncode}")
        found = self.admin.list_consumer_group_offsets([self.name])[self.name]
        return sum(at.offset for (topic, _), at in found.items() if at and topic == self.name)

    def _check_output(self) -> None:
        asked = {(f"{self.name}.out", index): OffsetSpec.LATEST for index in range(self.partitions)}
        written = sum(end.offset for end in self.admin.list_offsets(asked).values())
        if written == self.written:
            raise AssertionError(f"{self.name} has committed its input, and written nothing")
        self.written = written


def _command(kind: str) -> list[str]:
    if kind == "Barnabas":
        return [sys.executable, str(PROGRAMS / "streams_jobs.py")]
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"
    return ["java", quiet, "-Xmx1G", "-cp", f"{kafka_home()}/libs/*", str(PROGRAMS / "Jobs.java")]


@contextlib.contextmanager
def _job(
    run: Run, address: str, kind: str, job: str, partitions: int, *settings: str
) -> Iterator[Job]:
    name = f"{kind}-{job}-{partitions}-{len(settings)}"
    commits = ("exactly_once_v2", "100") if job == "totals" else ("at_least_once", "1000")
    arguments = [job, address, name, *commits, str(run.folder / name), name, *settings]
    with Admin(bootstrap_servers=address) as admin:
        topics = [NewTopic(each, partitions) for each in (name, f"{name}.out")]
        admin.create_topics(topics)
        with subprocess.Popen([*_command(kind), *arguments]) as process:
            try:
                yield Job(topics[0], address, admin, process)
            finally:
                process.kill()


def measure(run: Run) -> None:
    """A job without state and one with, at least once. Then one with state, exactly once."""
    run.result.conditions.peer = f"Kafka Streams of {kafka_version()}"
    with running(make_node("barnabas", run.folder)) as target:
        for job, partitions in product(TITLES, (PARTITIONS, MANY_PARTITIONS)):
            with (
                _job(run, target.address, "Barnabas", job, partitions) as ours,
                _job(run, target.address, "Java", job, partitions) as java,
            ):
                for figures, one_round, work in _rows(job, partitions):
                    sides = {"Barnabas": ours.side(one_round), "Java": java.side(one_round)}
                    run.compare(figures, sides, work)
                if (job, partitions) == ("filter", PARTITIONS):
                    _at_equal_delay(run, ours, job, TITLES[job], "linger.ms=10")
        with _job(run, target.address, "Barnabas", "totals", PARTITIONS) as ours:
            ours.round(run.size(KEYS))
            _at_equal_delay(run, ours, "totals", "count and sum by key, exactly once")


def _at_equal_delay(run: Run, ours: Job, job: str, title: str, *settings: str) -> None:
    """Compare with a Java job that gathers as ours does. Full batches warm it up first."""
    same_trade = live.gathering_on_the_broker(live.DEFAULT_GATHER_MS, "main.consumer.")
    settings += tuple(f"{name}={value}" for name, value in same_trade.items())
    with _job(run, ours.address, "Java", job, PARTITIONS, *settings) as java:
        java.round(run.size(RECORDS))
        sides = {"Barnabas": ours.side(Job.paced), "Java": java.side(Job.paced)}
        figures = paced_figures(f"{title}: paced, at equal delay")[:2]
        run.compare(figures, sides, Work(live.PACED_RECORDS, warm_up_seconds=30))


def _rows(
    job: str, partitions: int
) -> Iterator[tuple[list[Figure], Callable[[Job, int], Values], Work]]:
    title = TITLES[job]
    if partitions == MANY_PARTITIONS:
        figures = paced_figures(f"{title}: paced, {partitions} partitions")
        work = Work(live.PACED_RECORDS, warm_up_seconds=120)
        if job == "filter":
            yield figures[:2], Job.paced, work
        else:
            yield figures[:1], Job.paced_until_commit, work
        return
    yield [cpu_figure(f"{title}: backlog")], Job.backlog, Work(BACKLOG_RECORDS, warm_up_seconds=120)
    if job == "filter":  # the other job writes only when it commits
        yield paced_figures(f"{title}: paced"), Job.paced, Work(live.PACED_RECORDS)
    figures = [
        Figure(f"{title}: full batches", "records per CPU-second", "cpu"),
        Figure(f"{title}: memory", "MB", "memory", lower_is_better=True),
    ]
    yield figures, Job.round, Work(RECORDS, warm_up_seconds=120)
