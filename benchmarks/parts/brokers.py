"""What `barnabas start --brokers` gains under load, and what it costs when idle."""

import contextlib
import time
from pathlib import Path

from benchmarks.harness import processes
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.loaders import KeyedLoad
from benchmarks.parts.capacity import ROUND_MS, figures, loaded_side
from benchmarks.targets import SYNCED, make_node, running
from tests.interop.kafka import Node
from tests.support.ports import free_port

#: The load for one broker and for two. A producer connects to each broker, and a deeper queue makes
#: a batch cheaper. So the numbers of producers give both sides the same batches in flight.
SHAPES = {
    "full requests": (KeyedLoad(producers=16), KeyedLoad()),
    "halved requests": (KeyedLoad(), KeyedLoad(batches=6)),
    "thin requests": (KeyedLoad(producers=16, batches=1), KeyedLoad(batches=1)),
}
IDLE_BROKERS = 16
IDLE_ROUND_MS = 3_000


def _node(folder: Path, brokers: int) -> Node:
    settings = {"barnabas.brokers": str(brokers), "barnabas.balancer.enable": "false"}
    node = make_node("barnabas", folder / str(brokers), settings)
    node.port = free_port(brokers)
    return node


def measure(run: Run) -> None:
    """A node with two brokers beside a node with one."""
    with running(_node(run.folder, 1)) as one, running(_node(run.folder, 2)) as two:
        for title, (for_one, for_two) in SHAPES.items():
            with contextlib.ExitStack() as stack:
                sides = {
                    "two brokers": loaded_side(stack, for_two, two, SYNCED),
                    "one broker": loaded_side(stack, for_one, one, SYNCED),
                }
                run.compare(figures(title, KeyedLoad()), sides, Work(ROUND_MS, warm_up_seconds=16))


def idle(run: Run) -> None:
    """Memory, CPU time and connections of a node with 16 brokers and no clients."""
    with running(_node(run.folder, IDLE_BROKERS)) as target:
        target.topic(100, spread=True)

        def one_round(milliseconds: int) -> Values:
            before, began = target.cpu_seconds(), time.monotonic()
            time.sleep(milliseconds / 1000)
            return {
                "cpu": 100 * (target.cpu_seconds() - before) / (time.monotonic() - began),
                "memory": processes.resident_mb(target.node.pid),
                "connections": processes.connections(target.node.pid),
            }

        run.compare(
            [
                Figure("CPU", "% of a core", "cpu", lower_is_better=True),
                Figure("resident memory", "MB", "memory", lower_is_better=True),
                Figure("TCP connections", "connections", "connections", lower_is_better=True),
            ],
            {"Barnabas": Side(one_round)},
            Work(IDLE_ROUND_MS, warm_up_seconds=6),
        )
