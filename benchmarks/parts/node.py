"""One node of Barnabas beside one of Apache Kafka."""

import time
from functools import partial

from benchmarks import loaders, workloads
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import kafka_version, make_node, running
from tests.interop.kafka import Node


def measure(run: Run) -> None:
    """Writes, latency and reads."""
    run.result.conditions.peer = kafka_version()
    with (
        running(make_node("barnabas", run.folder)) as ours,
        running(make_node("kafka", run.folder)) as kafka,
    ):
        workloads.compare_writes(run, ours, kafka)
        for label, size in workloads.SIZES.items():
            count = {100: 2_500_000, 1000: 600_000}[size]
            topics = {target: target.topic(1) for target in (ours, kafka)}
            for target, topic in topics.items():
                loaders.rdkafka_produce(target.node, topic, run.size(count), size)
            sides = [workloads.consume(target, topic) for target, topic in topics.items()]
            figure = Figure(f"consume {label}", "records/s")
            run.compare([figure], dict(zip(("Barnabas", "Kafka"), sides, strict=True)), Work(count))
            for target, topic in topics.items():
                target.drop(topic)


def _start(node: Node, _count: int) -> Values:
    began = time.monotonic()
    with node:
        seconds = node.answered_at - began
        time.sleep(1)
        return {"seconds": seconds, "memory": processes.resident_mb(node.pid)}


def start(run: Run) -> None:
    """The time to the first response, and the memory a second later."""
    run.result.conditions.peer = kafka_version()
    nodes = {name: make_node(name.lower(), run.folder) for name in ("Barnabas", "Kafka")}
    for node in nodes.values():
        _start(node, 1)  # formats the directory
    run.compare(
        [
            Figure("start to the first response", "s", "seconds", lower_is_better=True),
            Figure("memory after the start", "MB", "memory", lower_is_better=True),
        ],
        {name: Side(partial(_start, node)) for name, node in nodes.items()},
        Work(1, warm_up_seconds=0),
    )
