"""What three nodes spend on doing nothing."""

import time

from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import Target, make_cluster

IDLE_TOPICS, IDLE_PARTITIONS = 10, 1_000
IDLE_ROUND_MS = 2_000


def measure(run: Run) -> None:
    """CPU time and memory with many partitions and no clients."""
    with make_cluster("barnabas", run.folder) as cluster:
        target, partitions = Target(*cluster.nodes), run.size(IDLE_PARTITIONS)
        topics = [target.topic(partitions, spread=True) for _ in range(IDLE_TOPICS)]
        cluster.in_sync([topic.name for topic in topics])

        def one_round(milliseconds: int) -> Values:
            before, began = target.cpu_seconds(), time.monotonic()
            time.sleep(milliseconds / 1000)
            percent = 100 * (target.cpu_seconds() - before) / (time.monotonic() - began)
            memory = max(processes.resident_mb(node.pid) for node in target.nodes)
            return {"node": percent / len(target.nodes), "all": percent, "memory": memory}

        size = f"{IDLE_TOPICS * partitions:,} partitions"
        run.compare(
            [
                Figure(f"{size}: CPU of a node", "% of a core", "node", True),
                Figure(f"{size}: CPU of all three", "% of a core", "all", lower_is_better=True),
                Figure(f"{size}: memory of a node", "MB", "memory", lower_is_better=True),
            ],
            {"Barnabas": Side(one_round)},
            Work(IDLE_ROUND_MS, warm_up_seconds=20),
        )
