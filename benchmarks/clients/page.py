"""Writes benchmarks/CLIENTS.md: targets first, then every figure."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterable
from typing import NamedTuple

from benchmarks.clients import consuming, producing
from benchmarks.clients.measure import Samples
from benchmarks.clients.memory import CONFIGURED
from benchmarks.clients.scenes import BATCH_BYTES, LINGER_MS, SCENES, Scene
from benchmarks.report import HERE, machine, measured, number

MEMORY_GOAL = 1.5
"""Times what is configured: the allocator's share, and the records at hand."""
CONFLUENT_IN, CONFLUENT_OUT = "confluent-kafka produce", "confluent-kafka consume"


class Goal(NamedTuple):
    """A client of ours, beside another one."""

    ours: str
    theirs: str
    least: float
    """How many times the other's rate."""
    keyed: bool | None = None
    """Only scenes with keys, or only those without."""

    @property
    def scenes(self) -> list[Scene]:
        """Where it counts."""
        return [scene for scene in SCENES if self.keyed in (None, scene.keyed)]


GOALS = (
    Goal("barnabas send_many", CONFLUENT_IN, 1.5, keyed=False),
    Goal("barnabas send_many", CONFLUENT_IN, 1.5, keyed=True),
    Goal("barnabas send_many, numpy", producing.TUNED, 1),
    Goal("barnabas send_columns", producing.TUNED, 2),
    Goal("barnabas send", "aiokafka send", 3),
    Goal("barnabas batches", CONFLUENT_OUT + ", tuned", 1),
    Goal("barnabas batches, buffers", CONFLUENT_OUT + ", tuned", 1),
    Goal("barnabas async for", "aiokafka async for", 3),
)


def _rate_goal(goal: Goal, samples: Samples) -> str:
    pairs = [(samples[scene, goal.ours], samples[scene, goal.theirs]) for scene in goal.scenes]
    ratios = [ours["rate"] / theirs["rate"] for ours, theirs in pairs]
    cpu = statistics.median(ours["cpu_ns"] / theirs["cpu_ns"] for ours, theirs in pairs)
    keys = {None: "", True: ", with keys", False: ", without keys"}[goal.keyed]
    reached = sum(ratio >= goal.least for ratio in ratios)
    word = {len(ratios): "yes", 0: "no"}.get(reached, f"in {reached} of {len(ratios)} workloads")
    return (
        f"| {goal.ours}{keys} | {goal.theirs} | {statistics.median(ratios):.2f} "
        f"| {min(ratios):.2f} to {max(ratios):.2f} | ≥ {goal.least:g}× | {word} | {cpu:.2f} |"
    )


def goals(samples: Samples) -> str:
    """A row per goal."""
    rows = [
        "| measure | beside | ratio | range | target | reached | CPU per event, ratio |",
        "|---|---|--:|--:|---|---|--:|",
    ]
    rows += [_rate_goal(goal, samples) for goal in GOALS]
    ours, theirs = samples[None, "barnabas"], samples[None, "confluent-kafka"]
    floor = samples[None, "floor"]
    for name in ours:
        ratio = ours[name] / theirs[name]
        goal, word = ("≤ 1×", "yes" if ratio <= 1 else "no") if "p99" in name else ("none", "")
        rows.append(
            f"| end to end, {name}: {ours[name]:.2f} ms | confluent-kafka: {theirs[name]:.2f} ms "
            f"| {ratio:.2f} | floor: {floor[name]:.2f} ms | {goal} | {word} | |"
        )
    for name, configured in CONFIGURED.items():
        grown = samples[None, name]["memory"]
        word = "yes" if grown <= MEMORY_GOAL * configured else "no"
        rows.append(
            f"| {name}, memory: {grown:.0f} MB | configured: {configured} MB "
            f"| {grown / configured:.2f} | | ≤ {MEMORY_GOAL:g}× | {word} | |"
        )
    return "\n".join(rows)


def rates(samples: Samples, clients: Iterable[str]) -> str:
    """A row per scene, a column per client: events per second, and the CPU that one takes."""
    names = list(clients)
    rows = ["| | " + " | ".join(names) + " |", "|---" + "|--:" * len(names) + "|"]
    for scene in SCENES:
        seen = [samples[scene, name] for name in names]
        cells = [f"{number(each['rate'])} ({each['cpu_ns'] / 1000:.2f} µs)" for each in seen]
        rows.append(f"| {scene.title} | " + " | ".join(cells) + " |")
    return "\n".join(rows)


def write(samples: Samples, rounds: int, say: Callable[[str], None]) -> None:
    """Replace the page."""
    summary = goals(samples)
    say("\n" + summary)
    (HERE / "CLIENTS.md").write_text(
        f"""# Python clients compared

`make bench ARGS=--clients` writes this page. It measured {measured()} on
{machine()}. One node in page-cache mode served all clients, on the same cores.
Figures are medians of {rounds} rounds in random order.

Every client has its default settings, except that producers are idempotent and use the workload's codec. Clients on
asyncio run on uvloop. One record in ten has a header; lz4 halves the values. `send_many` runs without numpy, as in the
default install; our other columns may use it. Tuned confluent-kafka has batches of {BATCH_BYTES >> 10} KiB, a linger of
{LINGER_MS} ms, larger queues and a short fetch backoff.

{summary}

*Ratio* is our rate divided by theirs, the median over the workloads. *End to end* is the time from `send` to the consumer
with `linger.ms=0`: one record every 3 ms (*alone*), or 50 every millisecond (*many*). *Floor* is Python without a client,
writing frames that were encoded beforehand. *Memory* is the growth of a process that sends or reads 160 MB.

## Producers

Records per second, and the client's CPU time per record.

{rates(samples, producing.CLIENTS)}

## Consumers

{rates(samples, consuming.CLIENTS)}
""",
        encoding="utf-8",
    )
