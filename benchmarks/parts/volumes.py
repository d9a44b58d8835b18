"""One node on a model of a rented volume (`tests/support/volumes.py`), under a real file system."""

import contextlib
import shutil
import subprocess
import time
from functools import partial

from benchmarks import loaders
from benchmarks.frames import Topic
from benchmarks.harness.pages import PAGE_CACHE_SIDE
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.loaders import KeyedLoad
from benchmarks.targets import PAGE_CACHE, SYNCED, Target, kafka_version, make_node, running
from tests.interop.kafka import ToolError
from tests.support import volumes

BULK = KeyedLoad(producers=16, record_bytes=15_000)
WIDE = KeyedLoad(producers=16, record_bytes=1_000, requests_per_second=830)
ORDINARY = (
    KeyedLoad(producers=16, batches=1, record_bytes=1_000, requests_per_second=500),
    WIDE,
    BULK._replace(requests_per_second=220),
)
"""0.5, 10 and 40 MB/s come before each flat-out round, so that it meets a node that has been in use."""
ORDINARY_MS = 3_000
BATCH_OVERHEAD = 78
VOLUME_MIB = 8_000
ROUND_BYTES = 5 << 30
"""The room that a round may need. XFS reserves up to twice what a growing file holds."""
SIDES = {
    "barnabas": {"Barnabas, synced (default)": SYNCED, PAGE_CACHE_SIDE: PAGE_CACHE},
    "kafka": {"Kafka": PAGE_CACHE},
}
"""The sides and their modes, by the node that serves them."""
CASES = (
    # The title, the volume, its file systems, the load, its partitions, and a round's milliseconds.
    ("default volume, {}, flat out", volumes.DEFAULT, ("ext4", "XFS"), BULK, 100, 5_000),
    ("small volume, {}, flat out", volumes.SMALL, ("ext4", "XFS"), BULK, 100, 5_000),
    # These rounds are long, and Barnabas has the same rate and p99 on both file systems.
    ("small volume, {}, 1,000 partitions", volumes.SMALL, ("ext4",), WIDE, 1_000, 25_000),
)


def _round(
    target: Target,
    volume: volumes.Volume,
    topics: dict[str, Topic],
    mode: str,
    load: KeyedLoad,
    ms: int,
) -> Values:
    flat_out = not load.requests_per_second
    for each in ORDINARY if flat_out else ():
        loaders.keyed(target.nodes, topics[mode], each, min(ms, ORDINARY_MS))
    subprocess.run(["sync", "--file-system", volume.path], check=True)
    before = volume.written()
    done = loaders.keyed(target.nodes, topics[mode], load, ms)
    began = time.monotonic()
    subprocess.run(["sync", "--file-system", volume.path], check=True)
    seconds = done.seconds + time.monotonic() - began
    operations, nbytes = (now - then for now, then in zip(volume.written(), before, strict=True))
    carried = done.done * (load.record_bytes + BATCH_OVERHEAD)
    if shutil.disk_usage(volume.path).free < ROUND_BYTES:
        for each_mode, topic in topics.items():
            target.drop(topic)
            topics[each_mode] = target.topic(topic.partitions, each_mode)
    return {
        "rate": carried / (seconds if flat_out else done.seconds) / 1e6,
        "seconds": seconds,
        "p99": done.p99_us / 1000,
        "bytes": nbytes / carried,
        "operations": operations / seconds,
    }


def _figures(title: str) -> list[Figure]:
    return [
        Figure(title, "MB/s"),
        Figure(f"{title}: p99", "ms", "p99", lower_is_better=True),
        Figure(f"{title}: write amplification", "bytes per byte", "bytes", has_ratio=False),
        Figure(f"{title}: writes", "operations/s", "operations", has_ratio=False),
    ]


def measure(run: Run) -> None:
    """Each node has a volume of its own. Barnabas's modes share one, since a volume takes 8 GB of memory."""
    if lacking := volumes.lacking():
        raise ToolError(f"the model of a volume needs root, and lacks {lacking}")
    run.result.conditions.peer = kafka_version()
    for title, limits, file_systems, load, partitions, ms in CASES[: 1 if run.smoke else None]:
        for file_system in file_systems:
            with contextlib.ExitStack() as stack:
                sides = {}
                for kind, modes in SIDES.items():
                    folder = run.folder / kind
                    volume = stack.enter_context(
                        volumes.mounted(folder, limits, file_system.lower(), VOLUME_MIB)
                    )
                    node = make_node(kind, volume.path)
                    node.log_path = folder / "node.log"
                    target = stack.enter_context(running(node))
                    topics = {mode: target.topic(partitions, mode) for mode in modes.values()}
                    for name, mode in modes.items():
                        one_round = partial(_round, target, volume, topics, mode, load)
                        sides[name] = Side(one_round, target.compiler_seconds)
                run.compare(_figures(title.format(file_system)), sides, Work(ms, None, 60, 5_000))
