"""One node flat out, in rounds so long that the kernel writes Kafka's pages to the disk too."""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from benchmarks import loaders
from benchmarks.frames import Topic
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.loaders import KeyedLoad
from benchmarks.parts.capacity import PARTITIONS
from benchmarks.parts.keyed import FLAT_OUT, Load, generator
from benchmarks.targets import Target, kafka_version, make_node, running

ROUND_MS = 36_000
"""Linux writes a page once it has been dirty for 30 s, and looks for such pages every 5 s."""
WARM_UP_MS = 3_000
DISKS = {"the disk, overwriting": 64 << 20, "the disk, appending": sys.maxsize}
"""The size at which a file starts over. A journal is overwritten, and a segment is appended to."""
DISK_THREADS = 4
SYNC_BYTES = 8 << 20
C_LOADS = {"100 B": 100, "1 KB": 1000, "15 KB": 15_000}
LZ4 = Load(4_000, settings={"compression.type": "lz4"})

Clients = Callable[[Target, Topic, int], Values]


def _written_mb() -> float:
    """What this machine has sent to its disks."""
    counters = dict(line.split() for line in Path("/proc/vmstat").read_text().splitlines())
    return int(counters["pgpgout"]) * 1024 / 1e6


def _disk_round(folder: Path, file_bytes: int, ms: int) -> Values:
    """Write and sync for a tenth of a round. Each thread has a file, so writes overlap with syncs."""
    block = os.urandom(SYNC_BYTES)

    def write(descriptor: int) -> int:
        written = 0
        while not written or time.monotonic() - began < ms / 10_000:
            written += os.pwrite(descriptor, block, written % file_bytes)
            os.fdatasync(descriptor)
        return written

    os.sync()
    with ExitStack() as stack, ThreadPoolExecutor(DISK_THREADS) as pool:
        descriptors = [
            stack.enter_context(tempfile.TemporaryFile(dir=folder)).fileno()
            for _ in range(DISK_THREADS)
        ]
        began = time.monotonic()
        total = sum(pool.map(write, descriptors))
        return dict.fromkeys(("rate", "disk"), total / (time.monotonic() - began) / 1e6)


def _c_clients(record_bytes: int, target: Target, topic: Topic, ms: int) -> Values:
    done = loaders.keyed(target.nodes, topic, KeyedLoad(record_bytes=record_bytes), ms)
    return {"rate": done.rate, "seconds": done.seconds}


def _round(target: Target, clients: Clients, ms: int) -> Values:
    topic = target.topic(PARTITIONS)
    os.sync()  # else this side would write the other's pages
    before = _written_mb()
    values = clients(target, topic, ms)
    disk = (_written_mb() - before) / values["seconds"]
    target.drop(topic)
    return {**values, "disk": disk}


def measure(run: Run) -> None:
    """The C client with three sizes of batch, and then Java's clients."""
    run.result.conditions.peer = kafka_version()
    with (
        running(make_node("barnabas", run.folder)) as ours,
        running(make_node("kafka", run.folder)) as kafka,
        generator() as java,
    ):

        def compare(figure: Figure, clients: Clients, warm: int, *, disk: bool = False) -> None:
            sides = {
                name: Side(partial(_round, target, clients), partial(java.compiler_seconds, target))
                for name, target in {"Barnabas": ours, "Kafka": kafka}.items()
            }
            columns = {figure: {name: name for name in sides}}
            if disk:
                for name, file_bytes in DISKS.items():
                    sides[name] = Side(partial(_disk_round, run.folder, file_bytes))
                written = Figure(
                    f"{figure.title}: written to the disk", "MB/s", "disk", has_ratio=False
                )
                columns[written] = {name: name for name in sides}
            run.compare(list(columns), sides, Work(ROUND_MS, None, warm, WARM_UP_MS), columns)

        def from_java(load: Load) -> Clients:
            return lambda target, topic, ms: java.round(target, topic, load, ms)

        for at, (title, size) in enumerate(C_LOADS.items()):
            figure = Figure(f"C client, batches of {title}", "batches/s")
            compare(figure, partial(_c_clients, size), 20 if at else 90, disk=size > 1000)
        flat_out = Figure("Java's producers, 1 KB records", "records/s")
        compare(flat_out, from_java(Load(FLAT_OUT)), 45, disk=True)
        p99 = Figure("Java's clients with lz4, 4,000/s: p99", "ms", "p99", lower_is_better=True)
        compare(p99, from_java(LZ4), 30)
