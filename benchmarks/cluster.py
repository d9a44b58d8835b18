"""Three nodes of ours, then three of Apache Kafka, on this machine: `python -m benchmarks.cluster`.

Replication factor 3, min.insync.replicas=2, acks=all. "Synced" is `flush.messages=1` on both. Each
rate is the best of a few rounds after a warm-up; beside it stands the processor time that the three
nodes took, which says more than the rate on a busy machine.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from barnabas.admin import NewTopic
from barnabas.sync import Admin, Producer
from benchmarks import frames, loaders
from benchmarks.frames import Topic
from tests.interop.kafka import KAFKAS_JVM
from tests.interop.replication.processes import ProcessCluster

MODES = ("page cache", "synced")
IDLE_SECONDS = 10.0
PER_TOPIC = 1_000


class Figure(NamedTuple):
    """A measured value; `cpu_us` is of all nodes, for each event or request."""

    value: float
    unit: str
    cpu_us: float | None = None

    def __str__(self) -> str:
        digits = 0 if self.value >= 100 else 2
        cpu = "" if self.cpu_us is None else f" ({self.cpu_us:.3g} µs CPU)"
        return f"{self.value:,.{digits}f} {self.unit}{cpu}"


class Bench:
    """The measurements of one cluster."""

    def __init__(self, cluster: ProcessCluster, rounds: int, scale: float) -> None:
        self.cluster, self.rounds, self.scale = cluster, rounds, scale
        self.figures: dict[str, Figure] = {}
        self._topics = 0

    def note(self, name: str, figure: Figure) -> None:
        """Keep a figure, and show it."""
        self.figures[name] = figure
        print(f"  {self.cluster.nodes[0].name}: {name}: {figure}", flush=True)

    def admin(self) -> Admin:
        """A client of the cluster."""
        return Admin(bootstrap_servers=self.cluster.address, default_api_timeout_ms=300_000)

    def cpu_seconds(self) -> float:
        """Of all running nodes."""
        return sum(node.cpu_seconds() for node in self.cluster.nodes if node.process)

    def start(self) -> None:
        """From three formatted directories to three brokers in the metadata."""
        for node in self.cluster.nodes:
            node.prepare()
        began = time.monotonic()
        self.cluster.start()
        self.note("three nodes up", Figure(time.monotonic() - began, "s"))
        time.sleep(2)
        most = max(node.resident_bytes() for node in self.cluster.nodes)
        self.note("idle memory of a node", Figure(most / 1e6, "MB"))

    def topic(self, partitions: int, mode: str, *, spread: bool) -> Topic:
        """A new topic whose leaders are `spread`, or all on node 1."""
        self._topics += 1
        name = f"bench-{self._topics}"
        configs = {"retention.ms": "-1", "file.delete.delay.ms": "0"}
        if mode == "synced":
            configs["flush.messages"] = "1"
        elif self.cluster.nodes[0].name == "barnabas":
            configs["barnabas.ack.mode"] = "page-cache"
        assignments = {
            index: [(index * spread + step) % 3 + 1 for step in range(3)]
            for index in range(partitions)
        }
        with self.admin() as admin:
            made = admin.create_topics([NewTopic(name, configs=configs, assignments=assignments)])
        self.write_to_each([(name, index) for index in range(partitions)])
        return Topic(name, made[name].id, partitions)

    def write_to_each(self, partitions: list[tuple[str, int]]) -> None:
        """One acknowledged event in each partition."""
        with Producer(bootstrap_servers=self.cluster.address, delivery_timeout_ms=600_000) as out:
            for name, index in partitions:
                out.send(name, b"x", partition=index)

    def rate(self, name: str, unit: str, topic: Topic, load: Callable[[], loaders.Load]) -> None:
        """The best round after a warm-up."""
        load()
        found = []
        for _ in range(self.rounds):
            before = self.cpu_seconds()
            done = load()
            cpu_us = (self.cpu_seconds() - before) * 1e6 / done.done
            found.append(Figure(done.megabytes if unit == "MB/s" else done.rate, unit, cpu_us))
        self.note(name, max(found))
        with self.admin() as admin:
            admin.delete_topics([topic.name])

    def events(self, mode: str, size: int, count: int, unit: str) -> None:
        """librdkafka over six partitions."""
        topic, node = self.topic(6, mode, spread=True), self.cluster.nodes[0]
        count = int(count * self.scale)
        name = f"{mode}: {size}-byte events"
        self.rate(name, unit, topic, lambda: loaders.rdkafka_produce(node, topic, count, size))

    def single_events(self, mode: str, connections: int, count: int) -> None:
        """Requests with one event each, five in flight on each connection."""
        topic = self.topic(1 if connections == 1 else 12, mode, spread=False)
        requests = [frames.produce_frame(topic, index, 1, 100) for index in range(topic.partitions)]
        node, count = self.cluster.nodes[0], int(count * self.scale)
        name = f"{mode}: single-event requests, {connections} × 5 in flight"
        self.rate(
            name, "/s", topic, lambda: loaders.wire_produce(node, requests, connections, 5, count)
        )

    def many_partitions(self, count: int) -> None:
        """Idle processor time, then the time from kill -9 until the victim's partitions take writes."""
        sizes = [min(PER_TOPIC, count - at) for at in range(0, count, PER_TOPIC)]
        names = [f"many-{number}" for number in range(len(sizes))]
        with self.admin() as admin:
            for name, size in zip(names, sizes, strict=True):
                admin.create_topics([NewTopic(name, size, 3)])
        everything = [
            (n, index) for n, size in zip(names, sizes, strict=True) for index in range(size)
        ]
        self.write_to_each(everything)
        self.cluster.in_sync(names)
        time.sleep(IDLE_SECONDS / 2)
        before = self.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        share = (self.cpu_seconds() - before) / IDLE_SECONDS / len(self.cluster.nodes)
        self.note(f"idle CPU of a node, {count:,} partitions", Figure(100 * share, "%"))
        with self.admin() as admin:
            victim = admin.describe_metadata_quorum().leader
            led = [
                (topic.name, each.partition)
                for topic in admin.describe_topics(names).values()
                for each in topic.partitions
                if each.leader == victim
            ]
        began = time.monotonic()
        self.cluster.node(victim).kill()
        self.write_to_each(led)
        name = f"failover of the active controller's node, {count:,} partitions"
        self.note(name, Figure(time.monotonic() - began, "s"))


def measure(kind: str, given: argparse.Namespace) -> dict[str, Figure]:
    """All figures of one kind of node."""
    with tempfile.TemporaryDirectory(prefix="barnabas-bench-") as folder:
        cluster = ProcessCluster(Path(folder), [kind] * 3, jvm=KAFKAS_JVM)
        bench = Bench(cluster, given.rounds, given.scale)
        try:
            bench.start()
            for mode in MODES if given.rounds else ():
                bench.events(mode, 100, 1_000_000, "/s")
                bench.events(mode, 1000, 200_000, "MB/s")
                bench.single_events(mode, 1, 5_000)
                bench.single_events(mode, 20, 20_000)
            if given.partitions:
                bench.many_partitions(given.partitions)
        finally:
            cluster.kill()
    return bench.figures


def main() -> None:
    """Measure, and print a table in Markdown."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=["barnabas", "kafka"], help="measure one of the two")
    parser.add_argument("--rounds", type=int, default=3, help="of each rate; 0 leaves rates out")
    parser.add_argument("--scale", type=float, default=1.0, help="factor on the size of a round")
    parser.add_argument("--partitions", type=int, default=10_000, help="0 leaves that part out")
    given = parser.parse_args()
    loaders.build()
    kinds = [given.only] if given.only else ["barnabas", "kafka"]
    results = [measure(kind, given) for kind in kinds]
    print(f"\n{os.cpu_count()} cores, load average {os.getloadavg()[1]:.1f}\n")
    print(f"| measure | {' | '.join(kinds)} |\n|---|{'---|' * len(kinds)}")
    for name in results[0]:
        print(f"| {name} | {' | '.join(str(figures[name]) for figures in results)} |")


if __name__ == "__main__":
    main()
