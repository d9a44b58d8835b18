"""Large records on slow links, in both directions, with other clients beside them.

All times are virtual.
"""

import asyncio
from random import Random

import pytest

from barnabas.server.requests.limits import (
    FETCH_RESPONSE_BYTES,
    LONG_BUDGET_BYTES,
    PATIENCE_TICKS,
    RECEIVE_BYTES,
    SWEEP_INTERVAL_MS,
    UNSENT_BYTES,
)
from barnabas.wire.message import Message
from barnabas.wire.messages.fetch_response import FetchResponse
from tests.server.calm import Session, calm
from tests.server.network.slow_peer import LARGE_RECORDS, MB, SlowPeer, fetch_of, produce_of
from tests.server.share.member import SMALL, Member, group

pytestmark = pytest.mark.simulated

PATIENCE_MS = PATIENCE_TICKS * SWEEP_INTERVAL_MS


async def stored(s: Session, size: int) -> str:
    """A topic whose only record has `size` bytes."""
    name = f"holds-{size}"
    if name not in s.ids:
        await s.create(name)
        assert not (await s.produce(name, s.batch(bytes(size)))).error_code
    return name


async def round_trip_ms(s: Session, size: int) -> int:
    """Produce a record and read it with the first Fetch. Returns how long that took."""
    began = s.now
    produced = await s.produce("near", s.batch(bytes(size)))
    assert not produced.error_code
    assert len((await s.fetch("near", produced.base_offset)).records or b"") > size
    return s.now - began


async def nothing_is_counted(s: Session) -> None:
    await s.sleep(1000)
    assert (s.broker.memory.all_used, s.broker.memory.all_unsent) == (0, 0)


@pytest.mark.parametrize("reads", [True, False], ids=["reader", "writer"])
@pytest.mark.slow
def test_a_steady_transfer_ends_and_delays_nobody(reads: bool) -> None:
    async def scenario(s: Session) -> None:
        await s.create("near")
        topic = await stored(s, 36 * MB if reads else 1)
        alone = {size: await round_trip_ms(s, size) for size in (100, 900_000, 12 * MB)}
        request = fetch_of(topic) if reads else produce_of(topic, 36 * MB)
        slow = asyncio.ensure_future(SlowPeer(s, MB).ask(request))
        for _ in range(3):
            await s.sleep(4000)
            for size, alone_ms in alone.items():
                assert await round_trip_ms(s, size) <= alone_ms + 20
                await s.sleep(2000)
            assert s.broker.memory.fetch_bytes() == FETCH_RESPONSE_BYTES
        assert not slow.done()
        assert await slow > (36 * MB if reads else 0)
        assert s.hosted(topic).log.end_offset == (1 if reads else 2)
        await nothing_is_counted(s)

    # The transfer takes longer than the idle timeout.
    calm(scenario, LARGE_RECORDS | {"connections.max.idle.ms": "8000"})


@pytest.mark.slow
@pytest.mark.parametrize("reads", [True, False], ids=["readers", "writers"])
def test_slow_transfers_of_ordinary_size_leave_the_ordinary_budget(reads: bool) -> None:
    async def scenario(s: Session) -> None:
        await s.create("near")
        topic = await stored(s, 900_000)
        request = fetch_of(topic) if reads else produce_of(topic, 900_000)
        slow = []
        for _ in range(45):
            slow.append(asyncio.ensure_future(SlowPeer(s, 60_000).ask(request)))
            await s.sleep(100)
        while not any(each.done() for each in slow):
            assert await round_trip_ms(s, 900_000) < 100
            await s.sleep(1000)
        assert all(await asyncio.gather(*slow))
        await nothing_is_counted(s)

    calm(scenario)


def test_a_steady_reader_is_not_closed_when_its_budget_is_short() -> None:
    async def scenario(s: Session) -> None:
        s.broker.memory.limit_long(UNSENT_BYTES)
        assert await SlowPeer(s, MB).ask(fetch_of(await stored(s, 20 * MB))) > 20 * MB

    calm(scenario, LARGE_RECORDS)


def test_a_stalled_reader_keeps_only_other_large_records_waiting_until_it_is_closed() -> None:
    async def scenario(s: Session) -> None:
        await s.create("near")
        topic = await stored(s, 20 * MB)
        await s.restart()  # the record is then read from its file
        s.broker.memory.limit_long(UNSENT_BYTES)
        stalled = asyncio.ensure_future(SlowPeer(s, MB).ask(fetch_of(topic), stop_after=2 * MB))
        await s.sleep(PATIENCE_MS)
        assert await round_trip_ms(s, 900_000) < 100
        assert not (await s.fetch(topic)).records
        await s.sleep(3000)
        assert len((await s.fetch(topic)).records) > 20 * MB
        await nothing_is_counted(s)
        stalled.cancel()

    calm(scenario, LARGE_RECORDS)


@pytest.mark.slow
def test_long_frames_beyond_their_budget_wait_only_for_each_other() -> None:
    async def scenario(s: Session) -> None:
        await s.create("near")
        await s.create("far")
        memory = s.broker.memory
        memory.limit_long(12 * MB)
        assert memory.long is not None
        slow = [
            asyncio.ensure_future(SlowPeer(s, MB).ask(produce_of("far", 14 * MB))) for _ in "abc"
        ]
        waited = False
        while not all(each.done() for each in slow):
            assert await round_trip_ms(s, 200_000) < 100
            assert memory.all_used < 12 * MB + 15 * MB
            waited |= memory.long.frames_wait
            await s.sleep(1000)
        assert waited
        assert s.hosted("far").log.end_offset == 3

    calm(scenario, LARGE_RECORDS)


@pytest.mark.slow
@pytest.mark.seeds([0, *(pytest.param(n, marks=pytest.mark.slow) for n in range(1, 6))], release=4)
def test_generated_crowds_of_slow_and_stalled_clients(seed: int) -> None:
    random = Random(seed)

    async def one(s: Session, delay_ms: int, rate: int, request: Message, stop_after: int) -> int:
        await s.sleep(delay_ms)
        return await SlowPeer(s, rate).ask(request, stop_after)

    async def scenario(s: Session) -> None:
        await s.create("near")
        await s.create("far")
        steady: dict[asyncio.Future[int], int] = {}
        stalled, plans = [], []
        for _ in range(random.randint(6, 14)):
            size, reads = random.choice((900_000, 3 * MB, 9 * MB, 18 * MB)), random.random() < 0.5
            request = fetch_of(await stored(s, size)) if reads else produce_of("far", size)
            plans.append((size, reads, request))
        for size, reads, request in plans:
            stop_after = (
                random.randrange(size // 4, size // 2) if random.random() < 0.25 else 1 << 40
            )
            rate = size // random.randint(5, 25)
            task = asyncio.ensure_future(one(s, random.randrange(8000), rate, request, stop_after))
            if stop_after < size:
                stalled.append(task)
            else:
                steady[task] = size if reads else 0
        while not all(each.done() for each in steady):
            assert (
                await round_trip_ms(s, random.choice((100, 50_000, 900_000)))
                < 3 * SWEEP_INTERVAL_MS
            )
            assert s.broker.memory.all_used < RECEIVE_BYTES + LONG_BUDGET_BYTES
            await s.sleep(random.randrange(1000))
        assert all(task.result() > least for task, least in steady.items())
        for task in stalled:
            task.cancel()

    calm(scenario, LARGE_RECORDS)


def test_a_first_fetch_carries_what_its_limits_allow() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 6)
        for index in range(6):
            for _ in range(4):
                await s.produce("t", s.batch(bytes(300_000)), index=index)
        s.hang_up()
        response = await s.ask(fetch_of("t", 6), FetchResponse, 12)
        assert [len(each.records) // 300_000 for each in response.responses[0].partitions] == [
            3
        ] * 6

    calm(scenario)


def test_a_first_share_fetch_carries_all_waiting_batches() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await group(s)
        for count in (18, 482):
            await s.produce("t", s.batch(*[bytes(256)] * count))
        member = await Member(s).join()
        acquired = await member.fetch()
        assert sum(last - first + 1 for first, last, _ in acquired) == 500

    calm(scenario, SMALL)
