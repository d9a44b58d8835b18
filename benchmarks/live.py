"""Live traffic: keyed orders that a service sends a few at a time, as a backlog or at a fixed rate.

A paced record has the time of its `send` in its value, so that whoever gets it knows its latency.
"""

import json
import re
import socket
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import cache
from itertools import islice, zip_longest
from random import Random

import confluent_kafka

from barnabas.records.builder import build_batch
from barnabas.records.compression import Codec
from barnabas.records.kernels.hashing import murmur2
from barnabas.wire.codec import decode
from barnabas.wire.headers import parse_response_header, request_frame
from barnabas.wire.messages.produce_request import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from barnabas.wire.messages.produce_response import ProduceResponse
from benchmarks.frames import CLIENT_ID, PRODUCE_VERSION, Topic

RATE = 500
PACED_RECORDS = 1_000
GATHER_MS = 24
"""For a consumer that gathers."""
DEFAULT_GATHER_MS = 60
"""That of sinks and Streams."""
KEYS = 10_000
WAIT_SECONDS = 60
IN_FLIGHT = 100
_SENT = re.compile(rb'"sent": ?"(\d+)"')

Row = tuple[bytes, bytes, int, tuple[()]]
"""A key, a value, a timestamp and no headers."""


@cache
def orders() -> list[bytes]:
    """Different values of about 150 bytes."""
    draw = Random(1)
    made = (
        {
            "id": 10_000_000 + n,
            "customer": f"customer-{draw.randrange(KEYS):05}",
            "status": draw.choice(("paid", "paid", "paid", "open")),
            "country": draw.choice(("DE", "FR", "US", "JP")),
            "amount": draw.randrange(1_000, 99_999) / 100,
            "note": "x" * 40,
        }
        for n in range(KEYS)
    )
    return [json.dumps(order).encode() for order in made]


def rows(times: Sequence[int]) -> list[Row]:
    """An order with a random key for each of these timestamps."""
    draw, values = Random(times[0]), orders()
    return [(b"key-%08d" % draw.randrange(KEYS), draw.choice(values), at, ()) for at in times]


def recent_rows(count: int) -> list[Row]:
    """Orders that were sent at `RATE` until now."""
    now, step = int(time.time() * 1000), 1000 // RATE
    return rows(range(now - count * step, now, step))


def _small_batches(partition: int, records: Iterable[Row]) -> Iterator[PartitionProduceData]:
    draw, left = Random(partition), iter(records)
    while some := list(islice(left, draw.randint(1, 5))):
        yield PartitionProduceData(index=partition, records=build_batch(some, codec=Codec.LZ4))


def backlog(topic: Topic, records: Iterable[Row]) -> list[bytes]:
    """The requests that store the records in batches of one to five, with lz4."""
    shares: list[list[Row]] = [[] for _ in range(topic.partitions)]
    for record in records:
        shares[(murmur2(record[0]) & 0x7FFFFFFF) % topic.partitions].append(record)
    requests = []
    for batches in zip_longest(*map(_small_batches, range(topic.partitions), shares)):
        data = TopicProduceData(topic.name, topic.id, [b for b in batches if b is not None])
        request = ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=[data])
        requests.append(bytes(request_frame(request, PRODUCE_VERSION, 1, CLIENT_ID)))
    return requests


def store(address: str, requests: Sequence[bytes]) -> None:
    """Send the requests of `backlog`. A client would join the records into large batches."""
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port))) as link, link.makefile("rb") as responses:
        for first in range(0, len(requests), IN_FLIGHT):
            link.sendall(b"".join(some := requests[first : first + IN_FLIGHT]))
            for _ in some:
                frame = responses.read(int.from_bytes(responses.read(4)))
                _, start = parse_response_header(frame, ProduceRequest.API_KEY, PRODUCE_VERSION)
                (answer,) = decode(ProduceResponse, PRODUCE_VERSION, frame, start).responses
                if any(each.error_code for each in answer.partition_responses):
                    raise AssertionError(f"the node refused a batch: {answer}")


def schedule(count: int) -> Iterator[tuple[float, bytes]]:
    """For each paced record, the seconds until it is due, and its key."""
    began = time.monotonic()
    for number in range(count):
        yield max(began + number / RATE - time.monotonic(), 0), b"key-%08d" % number


def stamped() -> bytes:
    """An order of 200 bytes that is sent now."""
    return b'{"status": "paid", "amount": 12.5, "sent": "%020d", "note": "%0122d"}' % (
        time.monotonic_ns(),
        0,
    )


def delays(arrivals: Iterable[tuple[bytes, int]]) -> dict[str, float]:
    """The latency in ms of `stamped` values, each with the `monotonic_ns` of its arrival."""
    waits = sorted(at - int(_SENT.search(value)[1]) for value, at in arrivals)
    return {"median": waits[len(waits) // 2] / 1e6, "p99": waits[len(waits) * 99 // 100] / 1e6}


def gathering_on_the_broker(interval_ms: int, prefix: str = "") -> dict[str, str]:
    """The settings with which a consumer of Kafka's makes the trade of `gather.ms`."""
    return {f"{prefix}fetch.min.bytes": "1000000", f"{prefix}fetch.max.wait.ms": str(interval_ms)}


class Feeder:
    """confluent-kafka as the service that sends paced records to a measured reader."""

    def __init__(self, address: str, topic: str) -> None:
        self._topic = topic
        # A job with state stops if a key comes in another partition than our producer chose for it.
        settings = {"bootstrap.servers": address, "partitioner": "murmur2_random"}
        self._producer = confluent_kafka.Producer(settings)
        self._producer.list_topics(topic, WAIT_SECONDS)

    def send(self, count: int) -> None:
        """Send at `RATE`, and wait for the acknowledgements."""
        for pause, key in schedule(count):
            time.sleep(pause)
            self._producer.produce(self._topic, stamped(), key)
        assert self._producer.flush(WAIT_SECONDS) == 0


def confluent_at_end(address: str, topic: str, partitions: int) -> confluent_kafka.Consumer:
    """A consumer that has reached the end of each partition, and reports ends as errors."""
    settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = confluent_kafka.Consumer({"bootstrap.servers": address, **settings})
    end = confluent_kafka.OFFSET_END
    consumer.assign([confluent_kafka.TopicPartition(topic, n, end) for n in range(partitions)])
    assert len(consumer.consume(partitions, WAIT_SECONDS)) == partitions
    return consumer


@contextmanager
def watched(address: str, topic: Topic, count: int) -> Iterator[list[tuple[bytes, int]]]:
    """Let confluent-kafka read the `count` records that the block causes, for `delays`."""
    arrivals: list[tuple[bytes, int]] = []

    def read() -> None:
        while len(arrivals) < count:
            if (message := consumer.poll(WAIT_SECONDS)) is None:
                raise TimeoutError(f"only {len(arrivals)} of {count} records have arrived")
            if not message.error():
                arrivals.append((message.value(), time.monotonic_ns()))

    consumer = confluent_at_end(address, topic.name, topic.partitions)
    with closing(consumer), ThreadPoolExecutor(1) as pool:
        reading = pool.submit(read)
        yield arrivals
        reading.result()
