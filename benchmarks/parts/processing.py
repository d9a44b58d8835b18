"""`Consumer.process` beside a plain loop over the same topic, which stops after a few records."""

import asyncio
import itertools
import time

from barnabas import Consumer
from barnabas.client.consumer.records import Event
from barnabas.sync import Producer
from benchmarks.harness.results import Figure
from benchmarks.harness.rounds import Run, Side, Values, Work
from benchmarks.targets import make_node, running
from tests.interop.kafka import Node

WAIT_S = 0.02
PLAIN_RECORDS = 50
CONCURRENCY = 1_000
BURN = 200_000
_numbers = itertools.count()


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


def consumer(node: Node, topic: str) -> Consumer:
    """A member of a group of its own, at the beginning."""
    group = f"group-{next(_numbers)}"
    return Consumer(
        topic, group_id=group, bootstrap_servers=node.address, auto_offset_reset="earliest"
    )


async def plain(node: Node, topic: str, records: int, *, cpu: bool) -> Values:
    """Records per second of a loop, from the first record on."""
    async with consumer(node, topic) as reader:
        count, began = 0, 0.0
        async for event in reader:
            if count == 0:
                began = time.perf_counter()
            burn(event) if cpu else await wait(event)
            count += 1
            if count == min(records, PLAIN_RECORDS):
                return {"rate": count / (time.perf_counter() - began)}
    raise AssertionError("unreachable")


async def parallel(node: Node, topic: str, records: int, processes: int) -> Values:
    """Records per second of `process`, from the first commit until all are committed."""
    async with consumer(node, topic) as reader:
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
        return {"rate": (records - first) / took}


def compare(run: Run, node: Node, figure: Figure, records: int, processes: int) -> None:
    """With `processes` the handler computes; without, it waits."""
    topic = f"keyed-{processes}"
    fill(node, topic, run.size(records), 1_000)
    sides = {
        "`process`": Side(lambda count: asyncio.run(parallel(node, topic, count, processes))),
        "plain loop": Side(lambda count: asyncio.run(plain(node, topic, count, cpu=processes > 0))),
    }
    run.compare([figure], sides, Work(records, warm_up_seconds=20))


def measure(run: Run) -> None:
    """A handler that waits, and one that computes."""
    with running(make_node("barnabas", run.folder)) as target:
        compare(run, target.node, Figure("waiting, 1,000 keys", "records/s"), 50_000, 0)
        compare(run, target.node, Figure("computing", "records/s"), 400, 2)
