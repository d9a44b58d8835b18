"""Writes the section on clients for Python of benchmarks/RESULTS.md: goals first, then every figure."""

from __future__ import annotations

import datetime
import statistics
from collections.abc import Callable, Iterable
from typing import NamedTuple

from benchmarks.clients import consuming, producing
from benchmarks.clients.measure import Samples
from benchmarks.clients.memory import CONFIGURED
from benchmarks.clients.scenes import BATCH_BYTES, LINGER_MS, SCENES, Scene
from benchmarks.report import HERE, machine, measured, number

TITLE = "## Clients for Python"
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
    Goal("barnabas send_columns", CONFLUENT_IN, 2),
    Goal("barnabas send_many", CONFLUENT_IN, 1.5, keyed=False),
    Goal("barnabas send_many", CONFLUENT_IN, 1, keyed=True),
    Goal("barnabas send", "aiokafka send", 3),
    Goal("barnabas batches", CONFLUENT_OUT, 1),
    Goal("barnabas batches, buffers", CONFLUENT_OUT, 1),
    Goal("barnabas async for", "aiokafka async for", 3),
)


def _rate_goal(goal: Goal, samples: Samples) -> str:
    pairs = [(samples[scene, goal.ours], samples[scene, goal.theirs]) for scene in goal.scenes]
    ratios = [ours["rate"] / theirs["rate"] for ours, theirs in pairs]
    cpu = statistics.median(ours["cpu_ns"] / theirs["cpu_ns"] for ours, theirs in pairs)
    keys = {None: "", True: ", with keys", False: ", without keys"}[goal.keyed]
    reached = sum(ratio >= goal.least for ratio in ratios)
    word = {len(ratios): "yes", 0: "no"}.get(reached, f"in {reached} of {len(ratios)} scenes")
    return (
        f"| {goal.ours}{keys} | {goal.theirs} | {statistics.median(ratios):.2f} "
        f"| {min(ratios):.2f} to {max(ratios):.2f} | ≥ {goal.least:g}× | {word} | {cpu:.2f} |"
    )


def goals(samples: Samples) -> str:
    """A row per goal."""
    rows = [
        "| measure | beside | ratio | in the scenes | goal | reached | CPU per event, ratio |",
        "|---|---|--:|--:|---|---|--:|",
    ]
    rows += [_rate_goal(goal, samples) for goal in GOALS]
    ours, theirs = samples[None, "barnabas"], samples[None, "confluent-kafka"]
    floor = samples[None, "floor"]
    for name in ours:
        ratio = ours[name] / theirs[name]
        goal, word = ("≤ 1×", "yes" if ratio <= 1 else "no") if "p99" in name else ("told", "")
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


def headroom(samples: Samples) -> str:
    """The ratios of the floor to confluent-kafka where lz4 is most of the work."""
    ratios = [
        samples[scene, producing.FLOOR]["rate"] / samples[scene, CONFLUENT_IN]["rate"]
        for scene in SCENES
        if scene.large and scene.codec == "lz4"
    ]
    return f"{min(ratios):.2f} to {max(ratios):.2f}"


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
    """Put the section at the end of the page, in the place of an older one."""
    today = datetime.datetime.now(datetime.UTC).date().isoformat()
    summary = goals(samples)
    say("\n" + summary)
    page = HERE / "RESULTS.md"
    others = page.read_text(encoding="utf-8").partition(TITLE)[0].rstrip()
    page.write_text(
        f"""{others}

{TITLE}

Written on {today} for {measured()} (`make bench ARGS=--clients` writes this section alone): one node of
ours in page-cache mode for all clients, in one run on
{machine()}; the node ran on the same cores.
Medians of {rounds} rounds in changing order. Each client has one process and its best settings: acks=all,
idempotent, batches of {BATCH_BYTES >> 10} KiB, linger {LINGER_MS} ms, uvloop where it runs on asyncio. One event in ten has a
header; lz4 halves the values.

{summary}

*Ratio* is ours ÷ theirs in events per second, the median of the scenes. End to end: from `send` to the
consumer's hands, linger 0: *alone* one event each 3 ms, *many* 50 events each millisecond (`send_many`,
`batches`); *floor*: Python without a client, which only writes frames that were encoded beforehand.
Memory: by how much a process grows that sends or reads 160 MB, beside `buffer.memory`, or
`prefetch.bytes` and `fetch.max.bytes`.

### In

Events per second, and the processor time of the client's process for each. The *{producing.FLOOR}* is no
client: it compresses, checksums and writes records that were encoded beforehand, on all cores, in no order and
without sequence numbers. With 1 KB and lz4 it is {headroom(samples)} times as fast as confluent-kafka.

{rates(samples, producing.CLIENTS)}

### Out

{rates(samples, consuming.CLIENTS)}
""",
        encoding="utf-8",
    )
