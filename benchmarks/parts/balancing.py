"""What the balancer's moves cost a producer that writes to the moving partitions."""

import itertools
import time
from collections.abc import Callable
from functools import partial
from statistics import quantiles

from confluent_kafka import KafkaError, Message, Producer

from barnabas.admin import AlterOp, ConfigChange, ConfigResource, NewTopic, ResourceType
from benchmarks import loaders
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.loaders import Topic
from benchmarks.targets import Target, make_cluster, wait

ENABLE = "barnabas.balancer.enable"
PARTITIONS = 12
RECORDS = 160_000
"""Of 1 KB: ten seconds' work at the default throttle."""
RECORDS_PER_SECOND = 500
USUAL_SECONDS = 6


def _latencies(producer: Producer, topic: str, goes_on: Callable[[], bool]) -> list[float]:
    """Send at a steady rate, and return the milliseconds until each acknowledgement."""
    found = []

    def delivered(error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        found.append(1000 * (message.latency() or 0))

    began = time.monotonic()
    for number in itertools.count(1):
        producer.produce(topic, bytes(100), partition=number % PARTITIONS, on_delivery=delivered)
        while (left := began + number / RECORDS_PER_SECOND - time.monotonic()) > 0:
            producer.poll(max(left, 0.001))
        if not number % RECORDS_PER_SECOND:
            producer.flush()
            if not goes_on():
                break
            began = time.monotonic() - number / RECORDS_PER_SECOND
    return found


def _round(target: Target, moves: bool, count: int) -> Values:
    """All replicas begin in one rack, so the balancer moves one of each partition to the other."""
    name = f"bench-{time.monotonic_ns()}"
    replicas = {index: [1 + index % 2, 2 - index % 2] for index in range(PARTITIONS)}
    with target.admin() as admin:

        def enable(on: bool) -> None:
            change = ConfigChange(ENABLE, AlterOp.SET, str(on).lower())
            admin.incremental_alter_configs({ConfigResource(ResourceType.BROKER, ""): [change]})

        def arrived() -> list[bool]:
            found = admin.describe_topics([name])[name].partitions
            return [3 in each.isr for each in found if 3 in each.replicas]

        def goes_on() -> bool:
            is_early = time.monotonic() - began < USUAL_SECONDS * count / RECORDS
            return sum(arrived()) < PARTITIONS if moves else is_early

        enable(False)
        topic = Topic(
            name, admin.create_topics([NewTopic(name, assignments=replicas)])[name].id, PARTITIONS
        )
        target.write_to_each(topic)
        loaders.rdkafka_produce(target.node, topic, count, 1000)
        producer = Producer({"bootstrap.servers": target.address, "linger.ms": 0, "log_level": 2})
        _latencies(producer, name, lambda: False)  # connects
        if moves:
            enable(True)
            wait(arrived)
        began = time.monotonic()
        cuts = quantiles(_latencies(producer, name, goes_on), n=100)
    target.drop(topic)
    return {"p50": cuts[49], "p99": cuts[98]}


def measure(run: Run) -> None:
    """Latency while the balancer copies replicas and moves leaders, against the usual."""
    cluster = make_cluster("barnabas", run.folder, {"barnabas.balancer.delay.ms": "0"})
    for node, rack in zip(cluster.nodes, "aab", strict=True):
        node.settings["broker.rack"] = rack
    with cluster:
        target = Target(*cluster.nodes)
        run.compare(
            [Figure(f"acks=all, {key}", "ms", key, lower_is_better=True) for key in ("p99", "p50")],
            {
                "while replicas move": Side(partial(_round, target, True)),
                "usual": Side(partial(_round, target, False)),
            },
            Work(RECORDS, warm_up_seconds=0),
        )
