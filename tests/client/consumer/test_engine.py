"""The consumer's engine against a node in the simulator: beginnings that fail, changes that cross."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest

from barnabas.client.cluster import Cluster
from barnabas.client.config import ClientConfig, ProducerConfig
from barnabas.client.consumer.config import ConsumerConfig
from barnabas.client.consumer.engine import MAX_ERRORS, Engine
from barnabas.client.errors import ClientError
from barnabas.client.producer.sender import Sender
from barnabas.wire.errors import ErrorCode
from barnabas.wire.partitions import TopicPartition
from tests.client.fake_node import PORT, FakeNode, refuse, serve
from tests.client.simulated import play

pytestmark = pytest.mark.simulated

P0, P1 = ("t", 0), ("t", 1)
EARLIEST = ConsumerConfig(auto_offset_reset="earliest")


async def silent(_what: str, _partitions: list[TopicPartition]) -> None:
    """No listener."""


def engine_of(
    cluster: Cluster,
    node: FakeNode,
    listener: Callable[[str, list[TopicPartition]], Awaitable[None]] = silent,
    config: ConsumerConfig = EARLIEST,
) -> Engine:
    """An engine without a group."""
    return Engine(
        cluster.ports,
        [(node.host, PORT)],
        ClientConfig(),
        config,
        on_change=lambda: None,
        listener=listener,
    )


def offsets(engine: Engine) -> list[tuple[int, int]]:
    """Partition and first offset of what is ready."""
    return [(each.run.name[1], each.run.first) for each in engine.ready]


async def fill(cluster: Cluster, *partitions: int) -> None:
    """A record in each of these."""
    async with Sender(cluster, ProducerConfig(linger_ms=0)) as sender:
        for partition in partitions:
            await (await sender.send("t", b"x", partition=partition))


async def with_one_ready(cluster: Cluster, node: FakeNode) -> Engine:
    """An engine that has fetched one record just now."""
    await fill(cluster, 0)
    engine = engine_of(cluster, node)
    await engine.open()
    await engine.use([P0])
    while not engine.ready:
        await cluster.ports.clock.sleep(1)
    return engine


def test_a_revocation_or_loss_signalled_before_the_assignment_still_applies() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        engine = engine_of(cluster, node)
        await engine.open()
        await cluster.topic("t")
        # The member says so at once; the partitions are begun only now.
        engine.closing(frozenset({P0}))
        engine.losing(frozenset({P1}))
        await engine.assign(frozenset({P0, P1}))
        await engine.revoke(frozenset({P0}))
        await engine.lose(frozenset({P1}))
        assert not engine.subscriptions.held
        assert not engine._fetcher.positions()
        await engine.close(finished=True)

    play(work, partitions=2)


def test_a_closing_consumer_is_assigned_nothing_more() -> None:
    """An assignment during the leave would reach the listener, and never be revoked."""

    async def work(cluster: Cluster, node: FakeNode) -> None:
        told: list[tuple[str, list[TopicPartition]]] = []

        async def listener(what: str, partitions: list[TopicPartition]) -> None:
            told.append((what, partitions))

        engine = engine_of(cluster, node, listener)
        await engine.open()
        await engine.assign(frozenset({P0}))
        closing = asyncio.ensure_future(engine.close(finished=True))
        await asyncio.sleep(0)
        await engine.assign(frozenset({P1}))
        await closing
        assert told == [("assigned", [P0])]

    play(work, partitions=2)


def test_a_failed_start_offset_lookup_is_retried() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        await fill(cluster, 0)
        engine = engine_of(cluster, node)
        await engine.open()
        await engine.cluster.topic("t")
        node.mute = True
        await engine.assign(frozenset({P0}))
        assert engine.errors
        node.mute = False
        for _ in range(3_000):
            if not engine.ready:
                await cluster.ports.clock.sleep(100)
        assert offsets(engine) == [(0, 0)]
        await engine.close(finished=True)

    play(work)


@pytest.mark.slow
def test_a_seek_in_the_rebalance_listener_does_not_duplicate_records() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        async def listener(_what: str, _partitions: list[TopicPartition]) -> None:
            await engine.seek({P0: 0})
            await cluster.ports.clock.sleep(1000)

        await fill(cluster, 0, 1)
        engine = engine_of(cluster, node, listener)
        await engine.open()
        await engine.cluster.topic("t")
        await engine.assign(frozenset({P0, P1}))
        await cluster.ports.clock.sleep(1000)
        assert sorted(offsets(engine)) == [(0, 0), (1, 0)]
        await engine.close(finished=True)

    play(work, partitions=2)


@pytest.mark.slow
def test_fetched_records_are_returned_before_an_offset_reset() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        await fill(cluster, 0)
        node.faults.extend([serve, refuse(ErrorCode.OFFSET_OUT_OF_RANGE)])
        engine = engine_of(cluster, node)
        await engine.open()
        await engine.use([P0])
        await cluster.ports.clock.sleep(1000)
        (delivery,) = engine.ready
        assert delivery.assigned.token is delivery.token
        assert delivery.assigned.position == 0
        assert delivery.assigned.give(delivery.token, 1)
        delivery.assigned.finish()
        engine.ready.clear()
        engine.fill()
        await cluster.ports.clock.sleep(1000)
        assert delivery.assigned.token is not delivery.token
        await engine.close(finished=True)

    play(work)


def test_unread_errors_do_not_pile_up() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        engine = engine_of(cluster, node)
        for _ in range(3):
            engine.failed(ClientError("the same"))
        assert len(engine.errors) == 1
        for number in range(2 * MAX_ERRORS):
            engine.failed(ClientError(str(number)))
        assert len(engine.errors) == MAX_ERRORS
        with pytest.raises(ClientError, match="the same"):
            engine.raise_errors()

    play(work)


def test_the_next_fetch_is_sent_without_the_application() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        engine = await with_one_ready(cluster, node)
        assert engine.cluster.open_connection(1).outstanding == 1
        assert not engine.prefetch.awaits_application
        await engine.close(finished=True)

    play(work)


@pytest.mark.slow
def test_no_more_is_fetched_ahead_than_prefetch_bytes() -> None:
    async def work(cluster: Cluster, node: FakeNode) -> None:
        engine = engine_of(cluster, node, config=replace(EARLIEST, prefetch_bytes=500))
        await engine.open()
        await engine.use([P0])
        for _ in range(40):  # one by one, while nobody takes any
            await fill(cluster, 0)
            await cluster.ports.clock.sleep(100)
        fetches = node.seen.count("Fetch")
        await fill(cluster, 0)
        await cluster.ports.clock.sleep(10_000)
        assert node.seen.count("Fetch") == fetches
        taken: list[int] = []
        while engine.ready:
            sizes = [each.run.size for each in engine.ready]
            assert sum(sizes[:-1]) < 500  # the last one may reach over the bound
            assert taken or sum(sizes) >= 500
            run = engine.ready.popleft().run
            taken += range(run.first, run.next_offset)
            engine.prefetch.taken_bytes += sizes[0]
            engine.fill()
            await cluster.ports.clock.sleep(100)
        assert taken == list(range(41))
        await engine.close(finished=True)

    play(work)
