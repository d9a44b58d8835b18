"""Every way to send keeps a record's place, whether it fits in an open batch or not."""

import asyncio
import gc
import logging
import os
import sys
import time
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random
from threading import Event

import pytest

from barnabas import sync
from barnabas.client.cluster import Cluster
from barnabas.client.config import ProducerConfig
from barnabas.client.errors import BufferFull, DeliveryFailed, RecordTooLarge
from barnabas.client.producer.blocking_engine import BlockingDelivery
from barnabas.client.producer.deliveries import Delivery
from barnabas.client.producer.sender import Sender
from barnabas.host import open_ports
from barnabas.host.background import LoopThread
from barnabas.host.fork_marker import fork_marker
from barnabas.records.kernels import COMPILED
from barnabas.records.kernels.hashing import murmur2
from barnabas.records.record import Headers
from tests.client import fake_node
from tests.client.fake_node import FakeNode, cut_after, cut_before, serve
from tests.client.simulated import play

PARTITIONS = 3
THREADS = 4
LARGEST = 4_000
Sent = tuple[BlockingDelivery | None, bytes | None, bytes, Headers]


def partition_of(key: bytes) -> int:
    return (murmur2(key) & 0x7FFFFFFF) % PARTITIONS


@pytest.mark.parametrize("number", range(3))
@pytest.mark.simulated
def test_every_send_method_preserves_order(number: int, seed: int) -> None:
    chance = Random(seed + number)
    sent: list[list[bytes]] = [[] for _ in range(PARTITIONS)]
    told: list[tuple[Delivery, int, int]] = []

    async def work(cluster: Cluster, node: FakeNode) -> None:
        async with Sender(cluster, ProducerConfig(linger_ms=3, batch_size=2_000)) as sender:
            await sender.prepare("t")
            for count in range(3_000):
                key, value = chance.randbytes(chance.randint(0, 6)), b"%d" % count
                place, way = partition_of(key), chance.randrange(150)
                if way == 0:
                    await sender.send_many("t", [value], keys=[key])
                else:
                    partition, stamp = place if way == 1 else None, 7 if way == 2 else None
                    delivery = sender.try_send("t", value, key, partition, stamp)
                    assert delivery is not None
                    told.append((delivery, place, len(sent[place])))
                sent[place].append(value)
                if way == 3:
                    await cluster.ports.clock.sleep(chance.randrange(5))
            await sender.flush()
            assert sender.buffered_bytes == 0
        assert [[each.value for each in node.records(n)] for n in range(PARTITIONS)] == sent

    play(work, partitions=PARTITIONS)
    assert all(each.result()[1:3] == (place, offset) for each, place, offset in told)


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeNode]:
    """A fake node on a real socket, at `fake_node.PORT`."""
    made, thread = FakeNode("127.0.0.1", PARTITIONS), LoopThread("node", RuntimeError)

    async def start() -> None:
        monkeypatch.setattr(fake_node, "PORT", 0)
        await made.start(open_ports(asyncio.get_running_loop()))
        assert made._listener is not None
        monkeypatch.setattr(fake_node, "PORT", made._listener.address[1])

    async def stop() -> None:
        made.stop()

    thread.call(start())
    yield made
    thread.call(stop())
    thread.stop()


def producer_of(**options: object) -> sync.Producer:
    return sync.Producer(bootstrap_servers=f"127.0.0.1:{fake_node.PORT}", **options)


def send_at_random(producer: sync.Producer, thread: int, chance: Random) -> list[Sent]:
    """Returns the records that must arrive."""
    sent: list[Sent] = []
    for count in range(600):
        key = chance.choice((None, chance.randbytes(chance.randrange(5))))
        value = b"%d %d " % (thread, count) + bytes(chance.randrange(60))
        headers: Headers = chance.choice(((), (), (("h", b"%d" % thread),)))
        way, buffer = chance.randrange(60), bytearray(value)
        if way == 0:
            producer.send_many("t", [value], keys=[key], headers=[headers])
            sent.append((None, key, value, headers))
            continue
        if way == 1:
            assert isinstance(producer.send("t", bytes(LARGEST)).exception(), RecordTooLarge)
        place, stamp = partition_of(key or b"") if way == 2 else None, 7 if way == 3 else None
        delivery = producer.send(
            "t", buffer, key=key, partition=place, timestamp_ms=stamp, headers=headers
        )
        buffer[0] = 0
        sent.append((delivery, key, value, headers))
        if way == 4:
            try:
                producer.flush()
            except DeliveryFailed as error:  # before its thread has looked at the result
                assert isinstance(error.__cause__, RecordTooLarge)  # noqa: PT017
            assert all(each is None or each.done() for each, _, _, _ in sent)
    return sent


@pytest.mark.slow
@pytest.mark.parametrize(("linger_ms", "memory"), [(0, 1 << 20), (5, 1 << 20), (5, 5_000)])
def test_threads_flushes_and_failures_lose_and_reorder_nothing(
    node: FakeNode, linger_ms: int, memory: int, seed: int
) -> None:
    faults = [cut_before, cut_after] * 2 + [serve] * 30
    node.faults.extend(Random(seed).sample(faults, len(faults)))
    limits = {"batch_size": 1_500, "max_request_size": LARGEST, "buffer_memory": memory}
    pauses = {"retry_backoff_ms": 5, "reconnect_backoff_ms": 5}
    interval = sys.getswitchinterval()
    sys.setswitchinterval(5e-5)
    try:
        with (
            producer_of(linger_ms=linger_ms, **limits, **pauses) as producer,
            ThreadPoolExecutor(THREADS) as pool,
        ):
            chances = [Random(f"{seed}/{thread}") for thread in range(THREADS)]
            by_thread = list(
                pool.map(send_at_random, [producer] * THREADS, range(THREADS), chances)
            )
    finally:
        sys.setswitchinterval(interval)
    logs = [node.records(partition) for partition in range(PARTITIONS)]
    places = {each.value: (n, at) for n, log in enumerate(logs) for at, each in enumerate(log)}
    assert sum(map(len, logs)) == len(places) == sum(map(len, by_thread))
    for sent in by_thread:
        last = [-1] * PARTITIONS
        for delivery, key, value, headers in sent:
            partition, offset = places[value]
            record = logs[partition][offset]
            assert offset > last[partition]
            last[partition] = offset
            assert (record.key, record.headers) == (key, headers)
            assert key is None or partition == partition_of(key)
            assert delivery is None or delivery.result()[1:] == (
                partition,
                offset,
                record.timestamp,
            )


def test_the_last_of_many_records_leaves_without_a_flush(node: FakeNode) -> None:
    """Looking at `done` does not wake the producer's thread, as waiting for a result would."""
    with producer_of() as producer:
        for _ in range(3):
            last = [producer.send("t", b"v") for _ in range(500)][-1]
            while not last.done():
                time.sleep(0.001)
    assert sum(map(node.end, range(PARTITIONS))) == 1_500


def test_queued_records_count_against_the_memory(node: FakeNode) -> None:
    producer = producer_of(buffer_memory=20_000, max_request_size=LARGEST, max_block_ms=50)
    while producer.send("t", b"").exception() is not None:
        pass  # on a busy machine the metadata takes longer than `max.block.ms`
    node.mute, taken = True, 0
    with pytest.raises(BufferFull):  # noqa: PT012
        while taken < 1_000:
            producer.send("t", bytes(86))
            taken += 1
    producer.close(flush=False)
    assert 100 <= taken <= 201


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.processes
def test_a_forked_process_does_not_see_the_fork_marker() -> None:
    marker = fork_marker()
    if not (child := os.fork()):
        os._exit(marker[0])
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.skipif(not COMPILED, reason="the collector tracks every plain object")
def test_queued_records_are_no_work_for_the_garbage_collector(node: FakeNode) -> None:
    count, stopped, go_on = 5_000, Event(), Event()
    with producer_of() as producer:
        producer._engine._thread.soon(lambda: (stopped.set(), go_on.wait()))
        stopped.wait()
        gc.disable()
        try:
            before = len(gc.get_objects(0))
            for _ in range(count):
                producer.send("t", b"v", key=b"k", headers={"source": b"web"})
            tracked = len(gc.get_objects(0)) - before
        finally:
            gc.enable()
            go_on.set()
    assert tracked < count // 10
    assert sum(map(node.end, range(PARTITIONS))) == count


@pytest.mark.slow
@pytest.mark.usefixtures("node")
def test_the_frame_that_raised_a_delivery_error_can_be_collected() -> None:
    def fail() -> weakref.ref:
        local = Event()
        with producer_of(max_request_size=LARGEST) as producer:
            delivery = producer.send("t", bytes(2 * LARGEST))
            with pytest.raises(RecordTooLarge):
                delivery.result()
        return weakref.ref(local)

    logging.disable()  # a captured log record would keep the error
    try:
        local = fail()
    finally:
        logging.disable(logging.NOTSET)
    gc.collect()
    assert local() is None
