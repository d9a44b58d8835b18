"""What three nodes spend on checking their data, and on doing nothing."""

from __future__ import annotations

import re
import time
import urllib.request
from functools import partial

from benchmarks import loaders, workloads
from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import SYNCED, Target, make_cluster, wait
from tests.interop.kafka import HOST, free_port

OFF = {"barnabas.validation": "header", "barnabas.scrub.bytes.per.second": "0"}
SCRUBBED_RECORDS = 500_000
"""Of 1 KB: a minute's work for the scrub."""
IDLE_TOPICS, IDLE_PARTITIONS = 10, 1_000
IDLE_ROUND_MS = 2_000


def _with_cpu(target: Target, side: Side) -> Side:
    def one_round(count: int) -> Values:
        before = target.cpu_seconds()
        values = side.round(count)
        return {**values, "cpu": processes.per_cpu_second(count, target.cpu_seconds() - before)}

    return Side(one_round)


def _scrubbed_mb(port: int) -> float:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{HOST}:{port}/metrics", timeout=30) as response:
        found = re.findall(rb"^barnabas_scrubbed_bytes_total\S* (\S+)", response.read(), re.M)
    return sum(map(float, found)) / 1e6


def checks(run: Run) -> None:
    """The scrub and the check of every record, on against off."""
    on = make_cluster("barnabas", run.folder / "on")
    off = make_cluster("barnabas", run.folder / "off", OFF)
    port = free_port()
    on.nodes[0].settings["barnabas.metrics.listener"] = f"{HOST}:{port}"
    off.nodes[0].settings["barnabas.metrics.listener"] = f"{HOST}:0"
    with on, off:
        targets = {"on": Target(*on.nodes), "off": Target(*off.nodes)}
        for target in targets.values():
            loaders.rdkafka_produce(target.node, target.topic(1), run.size(SCRUBBED_RECORDS), 1000)
        wait(lambda: _scrubbed_mb(port) > 1, 0.5)
        scrubbed, began = _scrubbed_mb(port), time.monotonic()
        for title, workload, work in (
            ("produce 100 B", partial(workloads.produce, 100, 6), workloads.bulk_work(100)),
            ("single records", partial(workloads.single_events, 20, 12), Work(4_000, 200_000)),
        ):
            figures = [
                Figure(title, "records/s"),
                Figure(f"{title}, the nodes' CPU", "records per CPU-second", "cpu"),
            ]
            sides = {name: _with_cpu(it, workload(it, SYNCED)) for name, it in targets.items()}
            run.compare(figures, sides, work)
        rate = (_scrubbed_mb(port) - scrubbed) / (time.monotonic() - began)
        run.result.notes.append(f"During the rounds, a node's scrub read {rate:.1f} MB/s.")


def idle(run: Run) -> None:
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
