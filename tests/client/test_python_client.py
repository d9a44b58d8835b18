"""Our client for Python against our node and against a real Apache Kafka: the same tests for both."""

import asyncio
import threading
from random import Random

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka import Producer as Librdkafka

from barnabas import Producer, sync
from barnabas.client.producer.blocking_engine import BlockingDelivery
from barnabas.client.producer.partitioner import HASHES
from barnabas.records.compression import LZ4_LONG_BLOCK
from tests.client.producer.falling_limit import SETTINGS, produce_while_the_limit_falls
from tests.interop.fixtures import new_topic
from tests.interop.kafka import Node, java_tool
from tests.support.waiting import PATIENCE_S, attempts

pytestmark = pytest.mark.interop

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
COUNT = 3000
PARTITIONS = 7
Seen = list[tuple[int, bytes | None, bytes | None, int, list[tuple[str, bytes | None]]]]


def read(broker: Node, topic: str, count: int, partitions: int = PARTITIONS) -> Seen:
    """What librdkafka reads: partition, key, value, timestamp, headers; in order per partition."""
    consumer = Consumer(
        {"bootstrap.servers": broker.address, "group.id": "reader", "check.crcs": True}
    )
    consumer.assign([TopicPartition(topic, at, OFFSET_BEGINNING) for at in range(partitions)])
    found: Seen = []
    for _ in attempts(f"{count} records of {topic}", pause=0):
        if len(found) >= count:
            break
        for message in consumer.consume(1000, 0.05):
            assert message.error() is None, message.error()
            found.append(
                (
                    message.partition(),
                    message.key(),
                    message.value(),
                    message.timestamp()[1],
                    message.headers() or [],
                )
            )
    # Whatever is there beyond the count would be a duplicate.
    found += [(-1, None, None, 0, []) for _ in consumer.consume(1, 0.5)]
    consumer.close()
    return found


@pytest.mark.parametrize("codec", CODECS)
def test_librdkafka_reads_what_was_sent(broker: Node, codec: str, seed: int) -> None:
    chance = Random(f"{seed}/{codec}")
    topic = new_topic(broker, PARTITIONS)
    values = [chance.choice((None, b"v" * chance.randrange(300))) for _ in range(COUNT)]
    keys = [chance.choice((None, b"k%d" % chance.randrange(50))) for _ in range(COUNT)]
    times = [1_700_000_000_000 + chance.randrange(100_000) for _ in range(COUNT)]
    headers = [chance.choice(((), (("a", b"1"), ("ü", None), ("a", b"2")))) for _ in range(COUNT)]

    async def main() -> None:
        async with Producer(
            bootstrap_servers=broker.address, compression_type=codec, linger_ms=1
        ) as producer:
            half = COUNT // 2
            sent = await producer.send_many(
                topic,
                values[:half],
                keys=keys[:half],
                partition=3,
                timestamps_ms=times[:half],
                headers=headers[:half],
            )
            futures = [
                producer.send(topic, value, key=key, partition=3, timestamp_ms=stamp, headers=some)
                for value, key, stamp, some in zip(
                    values[half:], keys[half:], times[half:], headers[half:], strict=True
                )
            ]
            ranges = await sent
            assert sum(each.records for each in ranges) == half
            offsets = [(await future).offset for future in futures]
            assert offsets == list(range(half, COUNT))

    asyncio.run(main())
    rows = zip(keys, values, times, headers, strict=True)
    assert read(broker, topic, COUNT) == [
        (3, key, value, stamp, list(some)) for key, value, stamp, some in rows
    ]


def test_long_blocks_of_lz4_are_read_by_others(broker: Node, seed: int) -> None:
    """A real Kafka inflates each batch that it takes, with the reader of its Java client."""
    chance, topic = Random(seed), new_topic(broker, 1)
    values = [chance.randbytes(LZ4_LONG_BLOCK + 1), chance.randbytes(1_000) * 700]
    with sync.Producer(bootstrap_servers=broker.address, compression_type="lz4") as producer:
        producer.send_many(topic, values)
    assert [each[2] for each in read(broker, topic, len(values), 1)] == values


def placed(broker: Node, topic: str, count: int) -> dict[bytes | None, int]:
    return {key: at for at, key, _, _, _ in read(broker, topic, count)}


@pytest.mark.parametrize("name", sorted(HASHES.keys() - {"default", "random"}))
def test_keys_get_the_same_partitions_as_with_librdkafka(
    broker: Node, name: str, seed: int
) -> None:
    chance = Random(f"{seed}/{name}")
    keys = list({chance.randbytes(1 + chance.randrange(40)) for _ in range(1000)})
    theirs, ours, many = (
        new_topic(broker, PARTITIONS),
        new_topic(broker, PARTITIONS),
        new_topic(broker, PARTITIONS),
    )
    other = Librdkafka({"bootstrap.servers": broker.address, "partitioner": name})
    for key in keys:
        other.produce(theirs, b"", key=key)
    assert other.flush(PATIENCE_S) == 0
    with sync.Producer(bootstrap_servers=broker.address, partitioner=name) as producer:
        for key in keys:
            producer.send(ours, b"", key=key)
        producer.send_many(many, [b""] * len(keys), keys=keys)
    expected = placed(broker, theirs, len(keys))
    assert len(set(expected.values())) == PARTITIONS
    assert placed(broker, ours, len(keys)) == expected
    assert placed(broker, many, len(keys)) == expected


def test_keys_get_the_same_partitions_as_with_java(broker: Node, java: object, seed: int) -> None:
    assert java
    chance = Random(seed)
    letters = "abcdefghijklmnopqrstuvwxyz0123456789-äß€"
    texts = list({"".join(chance.choices(letters, k=chance.randrange(1, 30))) for _ in range(500)})
    theirs, ours = new_topic(broker, PARTITIONS), new_topic(broker, PARTITIONS)
    java_tool(
        "org.apache.kafka.tools.ConsoleProducer",
        "--bootstrap-server",
        broker.address,
        "--topic",
        theirs,
        "--reader-property",
        "parse.key=true",
        "--reader-property",
        "key.separator=|",
        stdin="".join(f"{text}|v\n" for text in texts),
    )
    with sync.Producer(bootstrap_servers=broker.address) as producer:
        producer.send_many(ours, [b"v"] * len(texts), keys=[text.encode() for text in texts])
    expected = placed(broker, theirs, len(texts))
    assert set(expected) == {text.encode() for text in texts}
    assert placed(broker, ours, len(texts)) == expected


def test_nothing_is_lost_or_doubled_when_the_node_is_killed(broker: Node) -> None:
    topic = new_topic(broker, 2)
    total = 20_000
    killed = threading.Event()

    def kill() -> None:
        broker.kill()
        broker.start()
        killed.set()

    with sync.Producer(bootstrap_servers=broker.address, linger_ms=1) as producer:
        deliveries: list[BlockingDelivery] = []
        killer = threading.Thread(target=kill)
        for number in range(total):
            if number == total // 4:
                deliveries[100].result(PATIENCE_S)
                killer.start()
            deliveries.append(producer.send(topic, b"%d" % number, partition=number % 2))
        killer.join()
        producer.flush()
        offsets = [delivery.result().offset for delivery in deliveries]
    assert killed.is_set()
    assert offsets[::2] == list(range(total // 2))
    assert offsets[1::2] == list(range(total // 2))
    found = read(broker, topic, total, 2)
    for partition in range(2):
        values = [int(value or b"") for at, _, value, _, _ in found if at == partition]
        assert values == list(range(partition, total, 2))


@pytest.mark.release
@pytest.mark.parametrize("settings", SETTINGS)
def test_batches_are_split_when_the_size_limit_is_lowered(broker: Node, settings: str) -> None:
    topic = new_topic(broker, 1)
    asyncio.run(produce_while_the_limit_falls(broker.address, topic, SETTINGS[settings]))
