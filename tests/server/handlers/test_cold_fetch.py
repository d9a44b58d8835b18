"""A Fetch whose records are not in memory takes a while, and others go on."""

import asyncio

import pytest

from barnabas.server.datapath.log.tail import AGE_MS
from barnabas.server.log.read import ColdRead
from barnabas.server.requests.limits import UNSENT_BYTES
from tests.server.calm import Session, calm
from tests.server.handlers.fetching import fill, full, wanted

pytestmark = pytest.mark.simulated


def test_records_appended_during_a_disk_read_reach_the_next_poll() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        await fill(s, "t", 1, index=0)
        writer, faults = Session(s.world, s.node), s.node.host.disk.faults
        writer.ids = s.ids
        await full(s, session_epoch=-1, topics=[wanted(s, "t", 0, 1)])  # opens them
        await s.sleep(2 * AGE_MS)  # it leaves the memory
        faults.cold_rate, faults.slow_rate, faults.slow_us = 1.0, 1.0, 500_000
        reads = asyncio.ensure_future(full(s, session_epoch=0, topics=[wanted(s, "t", 0, 1)]))
        await s.sleep(100)
        assert not reads.done()
        faults.cold_rate = faults.slow_rate = 0.0
        assert (await writer.produce("t", s.batch(b"new"), index=1)).error_code == 0
        assert not reads.done()
        begun = await reads
        now = s.now
        session = {"session_id": begun.session_id, "session_epoch": 1}
        read = [wanted(s, "t", 0, offset=1)]
        found = await full(s, topics=read, max_wait_ms=9_000, min_bytes=1, **session)
        assert s.now - now < 1_000
        assert [part.partition_index for part in found.responses[0].partitions] == [1]
        writer.hang_up()

    calm(scenario)


def test_slow_disk_reads_do_not_delay_reads_at_the_log_end() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await fill(s, "t", 3)
        await s.sleep(2 * AGE_MS)
        await fill(s, "t", 1)
        faults = s.node.host.disk.faults
        faults.cold_rate, faults.slow_rate, faults.slow_us = 1.0, 1.0, 500_000
        behind = [Session(s.world, s.node) for _ in range(20)]
        reads = [asyncio.ensure_future(each.values("t", topic_id=s.ids["t"])) for each in behind]
        await s.sleep(20)
        now = s.now
        assert len(await s.values("t", 3)) == 1
        assert s.now - now < 10
        assert not all(each.done() for each in reads)
        faults.cold_rate = faults.slow_rate = 0.0
        assert all(len(values) >= 3 for values in await asyncio.gather(*reads))
        for each in behind:
            each.hang_up()

    calm(scenario)


@pytest.mark.parametrize(
    "count",
    [pytest.param(60, marks=pytest.mark.slow), pytest.param(1000, marks=pytest.mark.release)],
)
def test_consumers_that_catch_up_share_the_budget_and_all_get_records(count, monkeypatch) -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 4)
        for index in range(4):
            await fill(s, "t", 10, 100_000, index)
        await s.sleep(3 * AGE_MS)
        s.node.host.disk.faults.cold_rate = 1.0
        held, run = [0], ColdRead.run

        async def counted(cold, executor, most):
            found = await run(cold, executor, most)
            if executor is s.broker.executor:
                held.append(held[-1] + len(found.data))
            return found

        async def catch_up(consumer: Session) -> int:
            found = await full(consumer, session_epoch=-1, topics=[wanted(s, "t", 0, 1, 2, 3)])
            nbytes = sum(len(part.records) for part in found.responses[0].partitions)
            held.append(held[-1] - nbytes)
            consumer.hang_up()
            return nbytes

        consumers = [Session(s.world, s.node) for _ in range(count)]
        for consumer in consumers:
            await full(consumer, session_epoch=-1)  # connects
        monkeypatch.setattr(ColdRead, "run", counted)
        assert min(await asyncio.gather(*map(catch_up, consumers))) > 100_000
        assert 0 < max(held) < 2 * UNSENT_BYTES, "over the budget"

    calm(scenario)


def test_one_fetch_reads_from_two_log_directories() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t", 2)
        for index in (0, 1):
            await fill(s, "t", 1, index=index)
        assert len({each.log.directory for each in s.broker.partitions}) == 2
        await s.sleep(3 * AGE_MS)
        s.node.host.disk.faults.cold_rate = 1.0
        found = await full(s, session_epoch=-1, topics=[wanted(s, "t", 0, 1, size=100_000)])
        assert all(part.records for part in found.responses[0].partitions)

    calm(scenario, {"log.dirs": "/data,/other"})


def test_nobody_queues_behind_reads_for_consumers_that_have_given_up() -> None:
    async def scenario(s: Session) -> None:
        await s.create("t")
        await fill(s, "t", 1)
        await s.sleep(3 * AGE_MS)
        faults, topics = s.node.host.disk.faults, [wanted(s, "t", 0)]
        faults.cold_rate, faults.slow_rate, faults.slow_us = 1.0, 1.0, 100_000
        began = s.now
        await full(s, session_epoch=-1, topics=topics)
        alone_ms = s.now - began
        gone = [Session(s.world, s.node) for _ in range(40)]
        reads = (full(each, session_epoch=-1, topics=topics) for each in gone)
        ended = asyncio.gather(*reads, return_exceptions=True)
        await s.sleep(50)
        for each in gone:
            each.hang_up()
        began = s.now
        await full(s, session_epoch=-1, topics=topics)
        assert s.now - began < 4 * alone_ms
        faults.cold_rate = faults.slow_rate = 0.0
        await ended

    calm(scenario)
