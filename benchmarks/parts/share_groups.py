"""Java's ShareConsumerPerformance on our node and on Apache Kafka."""

from __future__ import annotations

import itertools
from functools import partial

from confluent_kafka import Producer

from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import kafka_version, make_node, running
from tests.interop import kafka
from tests.interop.kafka import KAFKAS_JVM, Node, ToolError, java_command
from tests.interop.share import jobs

RECORDS = 1_000_000
RECORD_BYTES = 100
SHAPES = ((1, 1), (6, 4))
"""Partitions and consumers."""
QUICK_JOIN = {
    "group.share.min.heartbeat.interval.ms": "200",
    "group.share.heartbeat.interval.ms": "200",
}
"""Else Kafka's members wait five seconds for their first assignment."""
_numbers = itertools.count()


def fill(node: Node, topic: str, partitions: int, records: int) -> None:
    """Batches of the default size of Java's producer."""
    jobs.create(node.address, topic, {}, partitions)
    producer = Producer({"bootstrap.servers": node.address, "batch.size": 16_384, "linger.ms": 50})
    for number in range(records):
        producer.produce(topic, bytes(RECORD_BYTES), partition=number % partitions)
        if number % 50_000 == 0:
            producer.flush()
    producer.flush()


def drain(node: Node, topic: str, threads: int, records: int) -> Values:
    """A new group reads the whole topic."""
    group = f"group-{next(_numbers)}"
    jobs.configure(node.address, group, {})
    command = java_command(
        "org.apache.kafka.tools.ShareConsumerPerformance",
        *("--bootstrap-server", node.address, "--topic", topic, "--group", group),
        *("--num-records", str(records), "--threads", str(threads), "--timeout", "60000"),
        jvm=KAFKAS_JVM,
    )
    before = node.cpu_seconds()
    lines = kafka.run(command, timeout=1_800, name="ShareConsumerPerformance").stdout.splitlines()
    names, values = ([cell.strip() for cell in line.split(",")] for line in lines[-2:])
    result = dict(zip(names, values, strict=False))
    if int(result.get("data.consumed.in.nMsg", 0)) < records:
        raise ToolError(f"{node.name} did not deliver all records:\n" + "\n".join(lines))
    cpu = processes.per_cpu_second(records, node.cpu_seconds() - before)
    return {"rate": float(result["nMsg.sec"]), "cpu": cpu}


def measure(run: Run) -> None:
    """One row for the rate and one for the node's CPU time, in each shape."""
    run.result.conditions.peer = kafka_version()
    with (
        running(make_node("barnabas", run.folder, QUICK_JOIN)) as ours,
        running(make_node("kafka", run.folder, QUICK_JOIN)) as peer,
    ):
        for partitions, threads in SHAPES:
            topic, sides = f"jobs-{partitions}", {}
            for name, target in {"Barnabas": ours, "Kafka": peer}.items():
                fill(target.node, topic, partitions, run.size(RECORDS))
                one_round = partial(drain, target.node, topic, threads)
                sides[name] = Side(one_round, target.compiler_seconds)
            title = f"partitions: {partitions}, consumers: {threads}"
            figures = [
                Figure(title, "records/s"),
                Figure(f"{title}, the node's CPU", "records per CPU-second", "cpu"),
            ]
            run.compare(figures, sides, Work(RECORDS, warm_up_seconds=120))
