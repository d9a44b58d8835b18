"""Traffic as applications make it: random keys over many partitions, and consumers that read along.

A generator stays up, so that it stays warm. It reads a round as one line of NAME=VALUE between tabs;
names with a dot are client settings. It prints a line when the load starts, one when it ends, and
then its values as JSON. It fails unless each record was read once.
"""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator, Mapping
from functools import partial

from benchmarks.frames import Topic
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import (
    PAGE_CACHE,
    SYNCED,
    Target,
    kafka_version,
    make_node,
    running,
)
from tests.interop.kafka import ToolError, kafka_home
from tests.support.paths import REPOSITORY

PROGRAMS = REPOSITORY / "benchmarks" / "programs"
ROUND_MS = 3_000
PARTITIONS = 100
RATE = 10_000
OTHER_RATES = (2_500, 20_000)

Contenders = Mapping[str, tuple[Target, str]]
"""Servers and their mode of acknowledgement, by the name of their column."""


class Generator:
    """A process that makes loads."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def round(self, target: Target, topic: Topic, rate: int, ms: int) -> Values:
        """One round, with the nodes' CPU time and memory."""
        os.sync()  # else this side would write the other's pages
        job = {"topic": topic.name, "partitions": topic.partitions, "rate": rate, "ms": ms}
        job["bootstrap.servers"] = target.address
        print(*(f"{k}={v}" for k, v in job.items()), sep="\t", file=self._process.stdin, flush=True)
        self._line()
        before = target.cpu_seconds()
        self._line()
        cpu = target.cpu_seconds() - before
        memory = sum(processes.resident_mb(node.pid) for node in target.nodes)
        values = json.loads(self._line())
        return {**values, "cores": cpu / values["seconds"], "memory": memory}

    def compiler_seconds(self, target: Target) -> float:
        """Of its own JVM and of the nodes'."""
        return processes.compiler_seconds(self._process.pid) + target.compiler_seconds()

    def _line(self) -> str:
        if not (line := self._process.stdout.readline()):
            raise ToolError("the load generator has failed")
        return line


def java_program(source: str) -> list[str]:
    """The command that runs a file of `programs/` with Kafka's clients."""
    options = [
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
        "-Xms1G",
        "-Xmx1G",
        "-XX:+UseSerialGC",
    ]
    return ["java", *options, "-cp", f"{kafka_home()}/libs/*", str(PROGRAMS / source)]


@contextlib.contextmanager
def generator() -> Iterator[Generator]:
    """Java's clients."""
    command = java_program("Keyed.java")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as it:
        try:
            yield Generator(it)
        finally:
            it.kill()


def _compare(run: Run, clients: Generator, contenders: Contenders, rate: int, warm: int) -> None:
    figures = [
        Figure(f"{rate:,}/s: CPU", "cores", "cores", lower_is_better=True),
        Figure(f"{rate:,}/s: p50", "ms", "p50", lower_is_better=True),
        Figure(f"{rate:,}/s: p99", "ms", "p99", lower_is_better=True),
    ]
    if rate == RATE:
        figures.append(Figure(f"{rate:,}/s: memory", "MB", "memory", lower_is_better=True))
    with contextlib.ExitStack() as stack:
        sides = {}
        for name, (target, mode) in contenders.items():
            topic = target.topic(PARTITIONS, mode)
            stack.callback(target.drop, topic)
            one_round = partial(clients.round, target, topic, rate)
            sides[name] = Side(one_round, partial(clients.compiler_seconds, target))
        run.compare(figures, sides, Work(ROUND_MS, warm_up_seconds=warm))


def measure(run: Run) -> None:
    """One node at several rates. The first also warms the JVMs up."""
    run.result.conditions.peer = kafka_version()
    with (
        running(make_node("barnabas", run.folder)) as ours,
        running(make_node("kafka", run.folder)) as kafka,
        generator() as clients,
    ):
        both_modes = {
            "Barnabas, synced (default)": (ours, SYNCED),
            "Barnabas, page cache": (ours, PAGE_CACHE),
            "Kafka": (kafka, PAGE_CACHE),
        }
        _compare(run, clients, both_modes, RATE, 180)
        for rate in OTHER_RATES:
            defaults = {"Barnabas": (ours, SYNCED), "Kafka": (kafka, PAGE_CACHE)}
            _compare(run, clients, defaults, rate, 24)
