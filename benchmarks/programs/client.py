"""A Python client at work. Each line of input is a round in JSON; each line of output, its values.

A producer sends one record before the clock starts, so it is connected and has its producer id.
A consumer's clock starts when its first records arrive, and these do not count.
"""

import asyncio
import gc
import json
import random
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from itertools import islice
from typing import NamedTuple

import confluent_kafka
import uvloop

import barnabas
from barnabas import sync
from barnabas.client.errors import BufferFull

PARTITIONS = 100
DISTINCT_RECORDS = 100_000
CHUNK = 1_000
WAIT_SECONDS = 60


class Job(NamedTuple):
    """One round."""

    address: str
    topic: str
    count: int


class Records(NamedTuple):
    """What a producer sends, as columns."""

    values: list[bytes]
    keys: list[bytes]
    headers: list[list[tuple[str, bytes]] | None]


@cache
def _distinct(count: int) -> Records:
    draw = random.Random(7)
    return Records(
        [draw.randbytes(draw.randint(50, 150)) for _ in range(count)],
        [draw.randbytes(16) for _ in range(count)],
        [None if at % 10 else [("source", b"web")] for at in range(count)],
    )


def records(count: int) -> Records:
    """The same for each client. The garbage collector skips them, as they are not a client's work."""
    distinct = min(count, DISTINCT_RECORDS)
    made = Records(*((each * (count // distinct + 1))[:count] for each in _distinct(distinct)))
    gc.freeze()
    return made


@contextmanager
def timed(count: int) -> Iterator[None]:
    """Print the values of the block, which handles `count` records."""
    cpu, began = time.process_time(), time.perf_counter()
    yield
    seconds, cpu = time.perf_counter() - began, time.process_time() - cpu
    print(json.dumps({"rate": count / seconds, "cpu": count / cpu, "seconds": seconds}))


def send(job: Job) -> None:
    """Like confluent-kafka's `produce`, it keeps no result: `flush` raises."""
    columns, topic = records(job.count), job.topic
    with sync.Producer(bootstrap_servers=job.address) as producer:
        producer.send(topic, b"first").result(WAIT_SECONDS)
        with timed(job.count):
            for value, key, headers in zip(*columns, strict=True):
                if headers:
                    producer.send(topic, value, key=key, headers=headers)
                else:
                    producer.send(topic, value, key=key)
            producer.flush()


async def send_async(job: Job) -> None:
    """The loop gets a turn after each chunk."""
    rows, topic = zip(*records(job.count), strict=True), job.topic
    async with barnabas.Producer(bootstrap_servers=job.address) as producer:
        await producer.send(topic, b"first")
        with timed(job.count):
            for _ in range(0, job.count, CHUNK):
                for value, key, headers in islice(rows, CHUNK):
                    try:
                        producer.send(topic, value, key=key, headers=headers or ())
                    except BufferFull:
                        await producer.room()
                        producer.send(topic, value, key=key, headers=headers or ())
                await asyncio.sleep(0)
            await producer.flush()


def send_many(job: Job) -> None:
    """One call for all records."""
    values, keys, some = records(job.count)
    headers = [each or () for each in some]
    with sync.Producer(bootstrap_servers=job.address) as producer:
        producer.send(job.topic, b"first").result(WAIT_SECONDS)
        with timed(job.count):
            producer.send_many(job.topic, values, keys=keys, headers=headers).result(WAIT_SECONDS)


def confluent_produce(job: Job) -> None:
    """Without delivery callbacks, which is its fastest way."""
    columns, topic = records(job.count), job.topic
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": job.address, "enable.idempotence": True}
    )
    producer.produce(topic, b"first")
    assert producer.flush(WAIT_SECONDS) == 0
    with timed(job.count):
        for value, key, headers in zip(*columns, strict=True):
            while True:
                try:
                    if headers:
                        producer.produce(topic, value, key, headers=headers)
                    else:
                        producer.produce(topic, value, key)
                    break
                except BufferError:
                    producer.poll(0.01)
        assert producer.flush(WAIT_SECONDS) == 0


def iterate(job: Job) -> None:
    """`for record in consumer`, looking at each value."""
    with sync.Consumer(bootstrap_servers=job.address, auto_offset_reset="earliest") as consumer:
        consumer.assign([(job.topic, index) for index in range(PARTITIONS)])
        stream, left = iter(consumer), job.count - 1
        next(stream)
        with timed(left):
            for record in stream:
                left -= record.value is not None
                if not left:
                    break


def confluent_consume(job: Job) -> None:
    """`consume`, looking at each value. It waits until it has as many as it was asked for."""
    settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 5}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": job.address, **settings})
    consumer.assign([confluent_kafka.TopicPartition(job.topic, n, 0) for n in range(PARTITIONS)])
    left = job.count - len(consumer.consume(1, WAIT_SECONDS))
    with timed(left):
        while left:
            for message in consumer.consume(min(CHUNK, left), 1.0):
                left -= message.value() is not None
    consumer.close()


if __name__ == "__main__":
    for line in sys.stdin:
        if coroutine := globals()[sys.argv[1]](Job(*json.loads(line))):
            uvloop.run(coroutine)
        gc.unfreeze()
        gc.collect()
        sys.stdout.flush()
