"""`Consumer.process` on our node and on a real Apache Kafka: order, kills, retries, dead letters."""

import asyncio
import os
import signal
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import Consumer as Librdkafka
from confluent_kafka import TopicPartition

from barnabas import Consumer, Reject, Retry
from barnabas.client.consumer.records import Event
from barnabas.sync import Producer
from barnabas.testing.checkers import check_transformed
from tests.client.processing import processing_handlers
from tests.client.processing.processing_killed import (
    check_kills,
    check_order,
    fill,
    killed,
    lines,
    offsets,
    start,
    wait_until_done,
)
from tests.interop.fixtures import new_topic
from tests.interop.kafka import Node
from tests.support.node import Shell
from tests.support.waiting import PATIENCE_S, eventually_async

pytestmark = pytest.mark.interop

SOON = Retry(attempts=2, backoff_ms=1, delays_ms=(20,))


def member(broker: Node, topic: str) -> Consumer:
    return Consumer(
        topic, group_id=topic, bootstrap_servers=broker.address, auto_offset_reset="earliest"
    )


async def until_committed(consumer: Consumer, topic: str, count: int) -> None:
    """Until the group is behind so many records of all partitions."""
    names = [(topic, at) for at in await consumer.partitions_for(topic)]

    async def committed() -> bool:
        return sum(at.offset for at in (await consumer.committed(*names)).values()) >= count

    await eventually_async(committed)


def test_coroutines_keep_the_order_of_keys(broker: Node, seed: int) -> None:
    topic, chance = new_topic(broker, 3), Random(seed)
    keys = [str(chance.randrange(1_000)) for _ in range(20_000)]
    sent: list[list[str]] = [[], [], []]
    with Producer(bootstrap_servers=broker.address) as producer:
        for number, key in enumerate(keys):
            partition = int(key) % 3
            sent[partition].append(f"{key} {number}")
            producer.send(
                topic, sent[partition][-1].encode(), key=key.encode(), partition=partition
            )
    handled: list[str] = []

    async def main() -> None:
        async with member(broker, topic) as consumer:

            async def handle(event: Event) -> None:
                await asyncio.sleep(0.001 * (event.offset % 5))
                handled.append((event.value or b"").decode())

            run = asyncio.ensure_future(consumer.process(handle, concurrency=500))
            await until_committed(consumer, topic, len(keys))
            consumer.stop_processing()
            await run

    asyncio.run(main())
    assert check_transformed(sent, [handled], str, lambda value: value.split()[0]) == []


@pytest.mark.release
def test_processes_keep_the_order_of_100_000_keys(broker: Node, tmp_path: Path, seed: int) -> None:
    topic, log, count = new_topic(broker, 1), tmp_path / "log", 120_000
    names = fill(broker.address, topic, log, count, 100_000, seed)

    async def main() -> None:
        async with member(broker, topic) as consumer:
            run = asyncio.ensure_future(
                consumer.process(processing_handlers.once, concurrency=2_000, processes=2)
            )
            await until_committed(consumer, topic, count)
            consumer.stop_processing()
            await run

    asyncio.run(main())
    assert len(lines(log)) == count
    check_order(log, names)


@pytest.mark.release
@pytest.mark.parametrize("processes", [0, 2])
def test_a_killed_consumer_repeats_no_more_than_was_in_flight(
    broker: Node, tmp_path: Path, seed: int, processes: int
) -> None:
    check_kills(
        broker.address,
        new_topic(broker, 1),
        tmp_path / "log",
        seed,
        concurrency=25,
        processes=processes,
    )


@pytest.mark.release
def test_a_killed_handler_process_repeats_only_its_in_flight_records(
    broker: Node, tmp_path: Path, seed: int
) -> None:
    topic, log, count, concurrency = new_topic(broker, 1), tmp_path / "log", 4_000, 100
    names = fill(broker.address, topic, log, count // 4, 500, seed)
    child = start(broker.address, topic, concurrency, 2)
    with killed(child):
        for _ in range(3):  # in parts, so that work is left however late a kill comes
            wait_until_done(log, len(names) - count // 8, child)
            os.kill(lines(log)[-1].process, signal.SIGKILL)
            names += fill(broker.address, topic, log, count // 4, 500, seed)
        wait_until_done(log, count, child)
    begun = offsets(log, "B")
    assert len({line.process for line in lines(log)}) >= 4
    assert len(begun) - count <= 3 * concurrency
    check_order(log, names)


def test_a_record_is_retried_then_dead_lettered_then_redriven(broker: Node) -> None:
    topic = new_topic(broker, 1)
    letters = new_topic(broker, 1)
    with Producer(bootstrap_servers=broker.address) as producer:
        for number in range(30):
            key = b"%d" % (number % 5)
            producer.send(topic, b"%d" % number, key=key, headers=[("trace", b"t%d" % number)])
    handled: list[int] = []
    attempts: dict[int, int] = {}
    mended = False

    async def handle(event: Event) -> None:
        number = int(event.value or b"")
        attempts[number] = attempts.get(number, 0) + 1
        if mended or number not in (7, 13):
            handled.append(number)
        elif number == 7:
            raise Reject("not an order")
        else:
            raise ConnectionError("the ledger is away")

    async def run(count: int) -> None:
        async with member(broker, topic) as consumer:
            work = asyncio.ensure_future(
                consumer.process(handle, concurrency=5, retry=SOON, dead_letter=letters)
            )
            await until_committed(consumer, topic, count)
            consumer.stop_processing()
            await work

    asyncio.run(run(30))
    assert sorted(handled) == [number for number in range(30) if number not in (7, 13)]
    assert [number for number in handled if number % 5 == 1] == [1, 6, 11, 16, 21, 26]
    assert (attempts[7], attempts[13]) == (1, 4)  # two, and after a delay two more
    found = dict(read(broker, letters, 2))
    reason = found[b"13"]
    assert reason["trace"] == b"t13"
    assert reason["__dlq.errors.topic"] == topic.encode()
    assert reason["__dlq.errors.partition"] == b"0"
    assert reason["__dlq.errors.offset"] == b"13"
    assert reason["__dlq.errors.attempts"] == b"4"
    assert reason["__dlq.errors.consumer.group"] == topic.encode()
    assert reason["__dlq.errors.exception.class.name"] == b"ConnectionError"
    assert reason["__dlq.errors.exception.message"] == b"the ledger is away"
    assert b"in handle" in reason["__dlq.errors.exception.stacktrace"]
    assert found[b"7"]["__dlq.errors.attempts"] == b"1"

    sh = Shell(broker.address)
    chosen = ("--filter", "exception~Connection")
    assert sh.json("dlq", "redrive", letters, *chosen)["sent"] == 0  # it tells first
    assert sh.json("dlq", "redrive", letters, *chosen, "--execute")["sent"] == 1
    assert sh.json("dlq", "redrive", letters, *chosen, "--execute")["sent"] == 0
    assert [each["offset"] for each in sh.json("dlq", "list", letters)] != []
    mended = True
    asyncio.run(run(31))
    assert handled[-1] == 13
    value, headers = read(broker, topic, 31)[-1]
    assert (value, headers) == (b"13", {"trace": b"t13", "__dlq.redrives": b"1"})


def read(broker: Node, topic: str, count: int) -> list[tuple[bytes, dict[str, bytes]]]:
    """What librdkafka reads: value and headers."""
    consumer = Librdkafka({"bootstrap.servers": broker.address, "group.id": "reader"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    found = consumer.consume(count, PATIENCE_S)
    consumer.close()
    assert len(found) == count
    return [(each.value() or b"", dict(each.headers() or [])) for each in found]
