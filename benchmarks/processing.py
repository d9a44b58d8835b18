"""`python -m benchmarks.processing`: `Consumer.process` beside a plain loop over the same topic.

A handler waits 20 ms (as for a remote call), one partition, 1,000 and 100,000 keys; and one that
burns CPU, in processes. The plain loop handles as many records as fit into its share, so that a run
ends. One process for the client, the broker in another; rates are records per second.
It writes benchmarks/PROCESSING.md.
"""

from __future__ import annotations

import argparse
import asyncio
import datetime
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from barnabas import Consumer
from barnabas.client.consumer.records import Event
from barnabas.sync import Producer
from benchmarks.report import HERE, machine, measured, number
from tests.interop.kafka import BarnabasProcess, Node, ShippedKafka

WAIT_S = 0.02
PLAIN_RECORDS = 100
CONCURRENCY = 1_000
BURN = 200_000
GOAL = 100
"""Times the plain loop, where the handler waits."""
HEAD = (
    "| handler, keys | plain loop | process() | ratio | goal | reached |\n|---|--:|--:|--:|---|---|"
)


class Scene(NamedTuple):
    """What one row measures."""

    name: str
    records: int
    keys: int
    processes: int = 0
    """With some the handler burns CPU, and the ratio is only told: the cores bound it."""


class Result(NamedTuple):
    """Medians of a scene."""

    scene: Scene
    loop: float
    rate: float

    @property
    def reached(self) -> bool | None:
        """None without a goal."""
        return None if self.scene.processes else self.rate >= GOAL * self.loop

    def row(self) -> str:
        """Its line of the table."""
        goal = {True: f"≥ {GOAL}× | yes", False: f"≥ {GOAL}× | no", None: "told | "}[self.reached]
        rates = f"{number(self.loop)} | {number(self.rate)} | {number(self.rate / self.loop)}×"
        return f"| {self.scene.name} | {rates} | {goal} |"


def burn(_event: Event) -> int:
    """Some milliseconds of CPU."""
    return sum(each * each for each in range(BURN))


async def wait(_event: Event) -> None:
    """A remote call."""
    await asyncio.sleep(WAIT_S)


def fill(node: Node, topic: str, records: int, keys: int) -> None:
    """One partition with so many keys, one after the other."""
    with Producer(bootstrap_servers=node.address) as producer:
        names = [b"%d" % (each * 7919 % keys) for each in range(records)]
        producer.send_many(topic, [b"v" * 100] * records, keys=names, partition=0).result()


def consumer(node: Node, topic: str, group: str) -> Consumer:
    """A member of a group of its own, at the beginning."""
    return Consumer(
        topic, group_id=group, bootstrap_servers=node.address, auto_offset_reset="earliest"
    )


async def plain(node: Node, topic: str, group: str, *, cpu: bool) -> float:
    """Records per second of a loop, from the first record on."""
    async with consumer(node, topic, group) as reader:
        count, began = 0, 0.0
        async for event in reader:
            if count == 0:
                began = time.perf_counter()
            burn(event) if cpu else await wait(event)
            count += 1
            if count == PLAIN_RECORDS:
                return count / (time.perf_counter() - began)
    raise AssertionError("unreachable")


async def parallel(node: Node, topic: str, group: str, records: int, processes: int) -> float:
    """Records per second of `process`, from the first commit until all are committed."""
    async with consumer(node, topic, group) as reader:
        began, first = 0.0, 0
        if processes:
            run = asyncio.ensure_future(
                reader.process(
                    burn,
                    concurrency=processes,
                    processes=processes,
                    max_in_flight=8 * processes,
                )
            )
        else:
            run = asyncio.ensure_future(reader.process(wait, concurrency=CONCURRENCY))
        while not run.done():
            found = await reader.committed((topic, 0))
            if found and not first:
                began, first = time.perf_counter(), found[topic, 0].offset
            if found and found[topic, 0].offset == records:
                break
            await asyncio.sleep(0.02)
        took = time.perf_counter() - began
        reader.stop_processing()
        await run
        return (records - first) / took


def scenes(processes: int) -> list[Scene]:
    """The rows."""
    return [
        Scene("20 ms, 1,000 keys", 50_000, 1_000),
        Scene("20 ms, 100,000 keys", 100_000, 100_000),
        Scene(f"CPU, 500 keys, {processes} processes", 500, 500, processes),
    ]


def measure(node: Node, wanted: list[Scene], rounds: int) -> Iterator[Result]:
    """One scene after the other."""
    for at, scene in enumerate(wanted):
        topic = f"bench-process-{at}"
        fill(node, topic, scene.records, scene.keys)
        loops, rates = [], []
        for each in range(rounds):
            group = f"{topic}-{each}"
            loops.append(asyncio.run(plain(node, topic, group + "-plain", cpu=scene.processes > 0)))
            rates.append(asyncio.run(parallel(node, topic, group, scene.records, scene.processes)))
        yield Result(scene, statistics.median(loops), statistics.median(rates))


def write_page(results: list[Result], rounds: int) -> None:
    """Write PROCESSING.md."""
    today = datetime.datetime.now(datetime.UTC).date().isoformat()
    rows = "\n".join(result.row() for result in results)
    (HERE / "PROCESSING.md").write_text(
        f"""# Parallel by key

`make bench` wrote this page on {today}: {measured()}, on
{machine()}; client and node ran on the same cores.
`Consumer.process` in the order of keys beside a plain `async for`, over one partition: records a second,
medians of {rounds} rounds. The handler waits 20 ms (`concurrency={CONCURRENCY}`), or burns CPU in processes,
where the cores are the bound. `python -m benchmarks.processing --kafka` measures on a real Apache Kafka.

{HEAD}
{rows}
""",
        encoding="utf-8",
    )


def main() -> None:
    """Measure, print, and write the page of a whole run on our node."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.processing", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--only", default="", help="only rows whose name has this text; no report")
    parser.add_argument("--kafka", action="store_true", help="on Apache Kafka instead; no report")
    options = parser.parse_args()
    wanted = [scene for scene in scenes(options.processes) if options.only in scene.name]
    kind = ShippedKafka if options.kafka else BarnabasProcess
    results = []
    print(HEAD)
    with tempfile.TemporaryDirectory() as folder, kind(Path(folder)) as node:
        for result in measure(node, wanted, options.rounds):
            print(result.row(), flush=True)
            results.append(result)
    if not options.only and not options.kafka:
        write_page(results, options.rounds)
    missed = [result for result in results if result.reached is False]
    print(f"{len(missed)} goals are missed" if missed else "all goals are reached")


if __name__ == "__main__":
    main()
