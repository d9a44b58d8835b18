"""Streams beside Java's Kafka Streams. Both jobs stay up, and each round feeds one of them."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path
from random import Random

from barnabas.admin import NewTopic, OffsetSpec
from barnabas.sync import Admin, Producer
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import kafka_version, make_node, running, wait
from tests.interop.kafka import ToolError, kafka_home

PROGRAMS = Path(__file__).parents[1] / "programs"
PARTITIONS = 4
KEYS = 10_000
RECORDS = 300_000
RECORDS_PER_MS = 10
"""Of event time."""
TITLES = {"filter": "parse, filter, change, write", "window": "count and sum in windows"}


@cache
def _orders() -> list[bytes]:
    draw = Random(1)
    orders = (
        {
            "id": 10_000_000 + n,
            "customer": f"customer-{draw.randrange(KEYS):05}",
            "status": draw.choice(("paid", "paid", "paid", "open")),
            "country": draw.choice(("DE", "FR", "US", "JP")),
            "amount": draw.randrange(1_000, 99_999) / 100,
            "note": "x" * 40,
        }
        for n in range(KEYS)
    )
    return [json.dumps(order).encode() for order in orders]


class Job:
    """A running application, and its input topic of the same name."""

    def __init__(self, name: str, address: str, admin: Admin, process: subprocess.Popen) -> None:
        self.name, self.address, self.admin, self.process = name, address, admin, process
        self.sent, self.written = 0, 0
        self.start_ms = int(time.time() * 1000) - 86_400_000
        self.draw, self.keys = Random(2), [b"key-%08d" % n for n in range(KEYS)]

    def round(self, count: int) -> Values:
        """Send `count` records, and wait until the job has committed them."""
        values, keys = (self.draw.choices(each, k=count) for each in (_orders(), self.keys))
        times = [self.start_ms + n // RECORDS_PER_MS for n in range(self.sent, self.sent + count)]
        before = processes.cpu_seconds(self.process.pid)
        with Producer(bootstrap_servers=self.address, batch_size=1 << 17) as producer:
            for first in range(0, count, KEYS):
                at = slice(first, first + KEYS)
                producer.send_many(self.name, values[at], keys=keys[at], timestamps_ms=times[at])
        self.sent += count
        wait(lambda: self._committed() >= self.sent)
        spent = processes.cpu_seconds(self.process.pid) - before
        self._check_output()
        memory = processes.resident_mb(self.process.pid)
        return {"cpu": processes.per_cpu_second(count, spent), "memory": memory}

    def _committed(self) -> int:
        if self.process.poll() is not None:
            raise ToolError(f"{self.name} exited with code {self.process.returncode}")
        found = self.admin.list_consumer_group_offsets([self.name])[self.name]
        return sum(at.offset for (topic, _), at in found.items() if at and topic == self.name)

    def _check_output(self) -> None:
        asked = {(f"{self.name}.out", index): OffsetSpec.LATEST for index in range(PARTITIONS)}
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
def _side(run: Run, address: str, kind: str, job: str) -> Iterator[Side]:
    name = f"{kind}-{job}"
    arguments = [job, address, name, "at_least_once", "1000", str(run.folder / name), name]
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(each, PARTITIONS) for each in (name, f"{name}.out")])
        with subprocess.Popen([*_command(kind), *arguments]) as process:
            try:
                compiler = partial(processes.compiler_seconds, process.pid)
                yield Side(Job(name, address, admin, process).round, compiler)
            finally:
                process.kill()


def measure(run: Run) -> None:
    """A job without state and one with, at least once."""
    run.result.conditions.peer = f"Kafka Streams of {kafka_version()}"
    with running(make_node("barnabas", run.folder)) as target:
        for job in TITLES:
            with (
                _side(run, target.address, "Barnabas", job) as ours,
                _side(run, target.address, "Java", job) as java,
            ):
                figures = [
                    Figure(TITLES[job], "records per CPU-second", "cpu"),
                    Figure(f"{TITLES[job]}: memory", "MB", "memory", lower_is_better=True),
                ]
                work = Work(RECORDS, warm_up_seconds=120)
                run.compare(figures, {"Barnabas": ours, "Java": java}, work)
