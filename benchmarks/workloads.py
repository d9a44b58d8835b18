"""One round of each load that is put on one partition of a node."""

from collections.abc import Callable
from functools import cache, partial

from benchmarks import frames, loaders
from benchmarks.frames import Topic
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import PAGE_CACHE, SYNCED, Target
from tests.interop.kafka import ToolError

Workload = Callable[[Target, str], Side]
"""Makes a side of servers and a mode of acknowledgement."""
SIZES = {"100 B": 100, "1 KB": 1000}
ROUND_BYTES = 600_000_000
"""The most that a round writes, so that it stays in the page cache."""


def _rate(load: loaders.Load) -> Values:
    return {"rate": load.rate, "seconds": load.seconds}


def bulk_work(size: int) -> Work:
    """Rounds for records of this size."""
    return Work(30_000_000 // size, ROUND_BYTES // size)


def produce(size: int, target: Target, mode: str) -> Side:
    """librdkafka writes large batches to a new topic."""

    def one_round(count: int) -> Values:
        topic = target.topic(1, mode)
        load = loaders.rdkafka_produce(target.node, topic, count, size)
        target.drop(topic)
        return _rate(load)

    return Side(one_round, target.compiler_seconds)


def single_events(connections: int, target: Target, mode: str) -> Side:
    """Prepared requests with one record each, five in flight on each connection."""

    @cache
    def requests() -> list[bytes]:
        return [frames.produce_frame(target.topic(1, mode), 0, 1, 100)]

    def one_round(count: int) -> Values:
        return _rate(loaders.wire_produce(target.node, requests(), connections, 5, count))

    return Side(one_round, target.compiler_seconds)


def latency(target: Target, mode: str) -> Side:
    """Milliseconds from sending a record until a waiting fetch has it."""

    def one_round(count: int) -> Values:
        topic = target.topic(1, mode)
        load = loaders.wire_latency(target.node, topic, count)
        target.drop(topic)
        if load.stopped > 0.9 * count:
            raise ToolError(f"the machine stood still during {load.stopped} of {count} records")
        return {"p50": load.p50_us / 1000, "p99": load.p99_us / 1000}

    return Side(one_round, target.compiler_seconds)


def consume(target: Target, topic: Topic) -> Side:
    """librdkafka reads a topic from its beginning."""
    load = partial(loaders.rdkafka_consume, target.node, topic)
    return Side(lambda count: _rate(load(count)), target.compiler_seconds)


def both_modes(workload: Workload, ours: Target, kafka: Target) -> dict[str, Side]:
    """Barnabas as it comes, Barnabas with Kafka's promise, and Kafka as it comes."""
    return {
        "Barnabas, synced (default)": workload(ours, SYNCED),
        "Barnabas, page cache": workload(ours, PAGE_CACHE),
        "Kafka": workload(kafka, PAGE_CACHE),
    }


def compare_writes(run: Run, ours: Target, kafka: Target) -> None:
    """Single records, bulk writes and latency, on one partition.

    Single records come first: they make the most requests, and so warm the JVM up for all rows.
    """
    for connections, patience in ((20, 120), (1, 48)):
        title = f"single records, {connections} × 5 in flight"
        run.compare(
            [Figure(title, "requests/s")],
            both_modes(partial(single_events, connections), ours, kafka),
            Work(4_000, 200_000, patience),
        )
    for label, size in SIZES.items():
        run.compare(
            [Figure(f"produce {label}", "records/s")],
            both_modes(partial(produce, size), ours, kafka),
            bulk_work(size),
        )
    run.compare(
        [
            Figure("produce to fetch, p50", "ms", "p50", lower_is_better=True),
            Figure("produce to fetch, p99", "ms", "p99", True),
        ],
        both_modes(latency, ours, kafka),
        Work(500),
    )
