"""How many small batches nodes carry when their clients cost next to nothing (`loaders/keyed.c`)."""

import contextlib
import os
import time
from collections.abc import Mapping
from functools import partial

from benchmarks import loaders
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.loaders import KeyedLoad
from benchmarks.targets import (
    PAGE_CACHE,
    SYNCED,
    Target,
    kafka_version,
    make_node,
    running,
)

PARTITIONS = 100
ROUND_MS = 2_000
SHAPES = {
    "12 batches in a request": KeyedLoad(),
    "1 KB records": KeyedLoad(record_bytes=1000),
    "15 KB records": KeyedLoad(record_bytes=15_000),
    "1 batch in a request": KeyedLoad(batches=1),
}
PACED = KeyedLoad(requests_per_second=1_000)
BEFORE_A_CRASH = KeyedLoad(record_bytes=1000, requests_per_second=1_000)
CRASH_MS = 4_000


def loaded_side(
    stack: contextlib.ExitStack,
    load: KeyedLoad,
    target: Target,
    mode: str,
    configs: Mapping[str, str] | None = None,
) -> Side:
    """Rounds of `load` on a new topic, which `stack` deletes."""
    topic = target.topic(PARTITIONS, mode, configs, spread=True)
    stack.callback(target.drop, topic)

    def one_round(ms: int) -> Values:
        os.sync()  # else this side would write the other's pages
        before = target.cpu_seconds()
        done = loaders.keyed(target.nodes, topic, load, ms)
        cpu = target.cpu_seconds() - before
        return {
            "rate": done.rate,
            "seconds": done.seconds,
            "cpu": 1e6 * cpu / done.done,
            "p50": done.p50_us / 1000,
            "p99": done.p99_us / 1000,
        }

    return Side(one_round, target.compiler_seconds)


def figures(title: str, load: KeyedLoad) -> list[Figure]:
    """Latency for a paced load; otherwise the rate and its cost."""
    if load.requests_per_second:
        return [
            Figure(f"{title}: {key}", "ms", key, lower_is_better=True) for key in ("p50", "p99")
        ]
    return [
        Figure(title, "batches/s"),
        Figure(f"{title}: CPU for a batch", "µs", "cpu", lower_is_better=True),
    ]


def _compare(run: Run, ours: Target, kafka: Target, title: str, load: KeyedLoad, warm: int) -> None:
    with contextlib.ExitStack() as stack:
        side = partial(loaded_side, stack, load)
        sides = {
            "Barnabas, synced (default)": side(ours, SYNCED),
            "Barnabas, page cache": side(ours, PAGE_CACHE),
            "Kafka": side(kafka, PAGE_CACHE),
        }
        run.compare(figures(title, load), sides, Work(ROUND_MS, warm_up_seconds=warm))


def _compare_synced(run: Run, ours: Target, kafka: Target, title: str, load: KeyedLoad) -> None:
    """Equal work for the default: Kafka also syncs before it acknowledges."""
    with contextlib.ExitStack() as stack:
        sides = {
            "Barnabas": loaded_side(stack, load, ours, SYNCED),
            "Kafka, flush.messages=1": loaded_side(
                stack, load, kafka, SYNCED, {"flush.messages": "1"}
            ),
        }
        run.compare(figures(f"{title}, both synced", load), sides, Work(ROUND_MS, None, 15))


def measure(run: Run) -> None:
    """One node."""
    run.result.conditions.peer = kafka_version()
    with (
        running(make_node("barnabas", run.folder)) as ours,
        running(make_node("kafka", run.folder)) as kafka,
    ):
        for at, (title, load) in enumerate(SHAPES.items()):
            _compare(run, ours, kafka, title, load, 20 if at else 120)
        _compare(run, ours, kafka, "12,000 batches/s", PACED, 10)
        _compare_synced(run, ours, kafka, "12 batches in a request", KeyedLoad())


def _crash(target: Target, load: KeyedLoad, ms: int) -> Values:
    topic = target.topic(PARTITIONS)
    loaders.keyed(target.nodes, topic, load, ms)
    target.node.kill()
    began = time.monotonic()
    target.node.start()
    target.write_to_each(topic)
    seconds = time.monotonic() - began
    target.drop(topic)
    return {"seconds": seconds}


def recovery(run: Run) -> None:
    """The pause in writes when the only node is killed under load, and started again at once."""
    run.result.conditions.peer = kafka_version()
    with (
        running(make_node("barnabas", run.folder)) as ours,
        running(make_node("kafka", run.folder)) as kafka,
    ):
        targets = {"Barnabas": ours, "Kafka": kafka}
        run.compare(
            [Figure("restart after `kill -9`", "s", "seconds", lower_is_better=True)],
            {name: Side(partial(_crash, each, BEFORE_A_CRASH)) for name, each in targets.items()},
            Work(CRASH_MS, warm_up_seconds=0),
        )
