"""Compiles and runs the loaders in C: `wire` (pre-encoded requests), `keyed` (small batches over many
partitions, with readers) and `rdkafka` (librdkafka)."""

import json
import shutil
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from benchmarks import frames
from benchmarks.frames import Topic
from tests.interop.kafka import HOST, Node, ToolError, run
from tests.support.paths import REPOSITORY

SOURCES = REPOSITORY / "benchmarks" / "loaders"
PROGRAMS = REPOSITORY / ".cache" / "loaders"
LIBRARIES = {"wire": [], "keyed": [], "rdkafka": ["-lrdkafka", "-ljemalloc"]}
TIMEOUT_SECONDS = 300.0


@dataclass(frozen=True)
class Load:
    """What a loader saw: `done` requests or events, payload or frame bytes, times in µs."""

    done: int
    bytes: int
    seconds: float
    p50_us: float = 0.0
    p99_us: float = 0.0
    paced_p99_us: float = 0.0
    """The same for rounds that begin every 2 ms, whatever became of the last one."""
    stopped: int = 0
    """Rounds left out because the whole machine stood still meanwhile (`wire.c`)."""

    @property
    def rate(self) -> float:
        """Requests or events per second."""
        return self.done / self.seconds


class KeyedLoad(NamedTuple):
    """A shape of the traffic that `keyed.c` makes."""

    producers: int = 8
    batches: int = 12
    """In a request. Each has one record."""
    record_bytes: int = 100
    readers: int = 2
    requests_per_second: int = 0
    """0 is flat out."""


def build() -> None:
    """Compile what is older than its source. Raises `ToolError` without a compiler."""
    compiler = shutil.which("cc")
    if compiler is None:
        raise ToolError("no C compiler (cc) on the PATH")
    PROGRAMS.mkdir(parents=True, exist_ok=True)
    for name, libraries in LIBRARIES.items():
        source, program = SOURCES / f"{name}.c", PROGRAMS / name
        if not program.exists() or program.stat().st_mtime < source.stat().st_mtime:
            run([compiler, "-O2", "-Wall", "-Wextra", "-o", str(program), str(source), *libraries])


def _load(program: str, *arguments: object) -> Load:
    command = [str(PROGRAMS / program), *map(str, arguments)]
    return Load(**json.loads(run(command, timeout=TIMEOUT_SECONDS).stdout))


def _wire(mode: str, node: Node, requests: list[bytes], *arguments: object) -> Load:
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "frames"
        frames.write_frames(path, requests)
        return _load("wire", mode, HOST, node.port, path, *arguments)


def wire_produce(
    node: Node,
    requests: list[bytes],
    connections: int,
    in_flight: int,
    count: int,
) -> Load:
    """Send `count` Produce requests over `connections`, `in_flight` at a time on each."""
    return _wire("produce", node, requests, connections, in_flight, count, frames.error_at())


def wire_latency(node: Node, topic: Topic, rounds: int) -> Load:
    """Time from sending an event until a parked Fetch request is answered with it."""
    requests = [frames.produce_frame(topic, 0, 1, 100), frames.fetch_frame(topic)]
    places = (frames.offset_at(topic), frames.records_at())
    return _wire("latency", node, requests, *places, rounds)


def keyed(nodes: Sequence[Node], topic: Topic, load: KeyedLoad, ms: int) -> Load:
    """Produce to the leaders of a topic on `nodes`, and read it. Counts batches."""
    *shape, rate = load
    return _load("keyed", nodes[0].port, topic.name, topic.partitions, *shape, ms, rate)


def rdkafka_produce(node: Node, topic: Topic, events: int, size: int) -> Load:
    """Produce with librdkafka over all partitions, acks=all."""
    return _load("rdkafka", "produce", node.address, topic.name, topic.partitions, events, size, -1)


def rdkafka_consume(node: Node, topic: Topic, events: int) -> Load:
    """Consume all partitions from their beginning with librdkafka."""
    return _load("rdkafka", "consume", node.address, topic.name, topic.partitions, events)
