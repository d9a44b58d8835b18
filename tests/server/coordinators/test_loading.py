"""Loading a shard: whole, and a little at a time."""

import asyncio
from collections.abc import Callable, Coroutine
from itertools import pairwise
from typing import Any

import pytest

from barnabas.records.batch import HEADER_SIZE, write_crc
from barnabas.records.builder import build_batch
from barnabas.records.control import EndMarker, build_marker
from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.record_types import GROUP_RECORDS
from barnabas.server.coordinators.loading import RECORDS_AT_ONCE, DamagedAt, LoadPorts, load_shard
from barnabas.server.datapath.log.tail import AGE_MS
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.replicas.append import append_own
from barnabas.server.scheduling.scheduler import (
    BACKGROUND,
    MAX_CHECKS,
    SLICE_NS,
    Scheduler,
    SlicedJob,
)
from tests.server.coordinators.harness import (
    NumbersShard,
    RecordingTicket,
    RuntimeDriver,
    with_runtime,
)

pytestmark = pytest.mark.simulated

MANY = 9_000


def call_soon(work):
    asyncio.get_running_loop().call_soon(work)


class CountedScheduler(Scheduler):
    """Notes how many records are replayed in each turn, by all together."""

    def __init__(self, clock: Any, *shards: NumbersShard) -> None:
        super().__init__(clock, call_soon)
        self._shards = shards
        self._totals = [0]

    async def next_slice(self, turn: SlicedJob) -> int:
        """Count before the turn is given away, and when it is given."""
        self._note()
        end_ns = await super().next_slice(turn)
        self._note()
        return end_ns

    def _note(self) -> None:
        self._totals.append(sum(shard.replayed for shard in self._shards))

    @property
    def busy(self) -> list[int]:
        """Records in each turn that had any."""
        self._note()
        return [after - before for before, after in pairwise(self._totals) if after > before]


class SlowClock:
    """A clock on which each look takes a while."""

    def __init__(self, clock: Any, look_ns: int) -> None:
        self._clock = clock
        self._look_ns = look_ns
        self.now = 0

    @property
    def monotonic_ns(self) -> Callable[[], int]:
        """Each call takes time."""
        return self._look

    def _look(self) -> int:
        self.now += self._look_ns
        return self.now

    def __getattr__(self, name: str) -> Any:
        return getattr(self._clock, name)


async def filled(driver: RuntimeDriver, count: int = MANY) -> HostedPartition:
    """A partition with so many records, in few batches."""
    for first in range(0, count, 3_000):
        ticket = RecordingTicket()

        def decide(
            shard: NumbersShard, _: Now, first: int = first, ticket: RecordingTicket = ticket
        ) -> Effects:
            effects = Effects()
            for number in range(first, min(first + 3_000, count)):
                effects.merge(shard.put(f"n{number}", number, RecordingTicket()))
            effects.replies = effects.replies[:1]
            effects.replies[0] = (ticket, effects.replies[0][1])
            return effects

        driver.runtime.run_on(0, decide, ticket)
        await driver.completed(ticket)
    hosted = await driver.broker.partitions.open(driver.runtime.topic, 0)
    assert isinstance(hosted, HostedPartition)
    return hosted


def doors(driver: RuntimeDriver) -> LoadPorts:
    """Those of the node."""
    return LoadPorts(driver.broker.executor, driver.broker.clock)


def load(
    driver: RuntimeDriver,
    hosted: HostedPartition,
    shard: NumbersShard,
    turns: Scheduler,
    urgent: bool = False,
) -> Coroutine[Any, Any, int]:
    """Load a shard from it."""
    return load_shard(
        hosted, shard, GROUP_RECORDS, doors(driver), turns.job(BACKGROUND, lambda: urgent)
    )


def test_a_load_slice_is_bounded_in_records_even_when_the_clock_stands_still() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted, shard = await filled(driver), NumbersShard()
        turns = CountedScheduler(driver.broker.clock, shard)
        assert await load(driver, hosted, shard, turns) == MANY
        assert len(shard.numbers) == MANY
        assert max(turns.busy) <= MAX_CHECKS * RECORDS_AT_ONCE
        assert len(turns.busy) > 1

    with_runtime(scenario)


def test_markers_are_replayed() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted, shard = await filled(driver, 1), NumbersShard()
        ends = [(7, True), (8, False)]
        for producer_id, commit in ends:
            append_own(hosted, build_marker(producer_id, 0, EndMarker(commit, 0), 1))
        await load(driver, hosted, shard, Scheduler(driver.broker.clock, call_soon))
        assert shard.markers == ends

    with_runtime(scenario)


def test_a_load_slice_ends_when_its_time_is_up() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted, shard = await filled(driver), NumbersShard()
        turns = CountedScheduler(SlowClock(driver.broker.clock, SLICE_NS // 3), shard)
        assert await load(driver, hosted, shard, turns) == MANY
        assert len(shard.numbers) == MANY
        assert max(turns.busy) <= 4 * RECORDS_AT_ONCE

    with_runtime(scenario)


@pytest.mark.slow
def test_several_loads_hold_the_loop_no_longer_than_one_and_end_one_by_one() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted = await filled(driver)
        shards = [NumbersShard() for _ in range(10)]
        turns = CountedScheduler(driver.broker.clock, *shards)
        ended: list[int] = []

        async def one(number: int) -> None:
            await load(driver, hosted, shards[number], turns, urgent=number == 7)
            ended.append(number)

        await asyncio.gather(*(one(number) for number in range(10)))
        assert sum(turns.busy) == 10 * MANY
        assert max(turns.busy) <= MAX_CHECKS * RECORDS_AT_ONCE
        assert ended == [7, 0, 1, 2, 3, 4, 5, 6, 8, 9]

    with_runtime(scenario)


def test_a_cancelled_load_does_not_block_other_loads() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted, turns = await filled(driver), Scheduler(driver.broker.clock, call_soon)
        first = asyncio.ensure_future(load(driver, hosted, NumbersShard(), turns))
        second, shard = (
            asyncio.ensure_future(load(driver, hosted, NumbersShard(), turns)),
            NumbersShard(),
        )
        await asyncio.sleep(0)
        first.cancel()
        assert await load(driver, hosted, shard, turns) == MANY
        assert await second == MANY

    with_runtime(scenario)


def test_a_damaged_batch_is_left_out_whole() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted = await filled(driver, 600)
        rows = [(b"\0\1\0\1g\0\1t" + bytes(4), bytes(24), 0, ()) for _ in range(600)]
        batch = bytearray(build_batch(rows))
        batch[-1] = 1  # a header more than there is, in the last record
        write_crc(batch, 0, len(batch))
        assert len(batch) > HEADER_SIZE
        assert not append_own(hosted, batch, limited=False).error
        shard = NumbersShard()
        while hosted.log.written_offset < hosted.log.end_offset:
            await driver.s.sleep(1)
        assert await load(driver, hosted, shard, Scheduler(driver.broker.clock, call_soon)) == 600
        assert len(shard.numbers) == 600

    with_runtime(scenario)


@pytest.mark.parametrize("position", [2, 7, -3], ids=["offset up", "offset down", "value"])
def test_a_flipped_bit_fails_the_load_and_changes_no_state(position: int) -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted = await filled(driver, 1)
        batch = bytearray(build_batch([(b"\0\1\0\1g\0\1t" + bytes(4), bytes(24), 0, ())]))
        assert not append_own(hosted, batch, limited=False).error
        while hosted.log.written_offset < hosted.log.end_offset:
            await driver.s.sleep(1)
        await driver.s.sleep(2 * AGE_MS)  # it leaves the memory
        disk, path = driver.broker.shortages.bare_disk, hosted.log.segments[-1].path + ".log"
        disk.flip_bit(path, disk.file_size(path) - len(batch) + position % len(batch), 0)
        shard = NumbersShard()
        with pytest.raises(DamagedAt):
            await load(driver, hosted, shard, Scheduler(driver.broker.clock, call_soon))
        assert shard.replayed <= 1

    with_runtime(scenario)


def test_a_large_compressed_batch_is_inflated_off_the_loop() -> None:
    async def scenario(driver: RuntimeDriver) -> None:
        hosted = await filled(driver, 10)
        key = b"\0\1\0\1g"
        names = [f"{number:04d}".encode() for number in range(9_000)]
        value = b"\0\3" + bytes(22)
        rows = [(key + b"\0\4" + name + bytes(4), value, 0, ()) for name in names]
        batch = bytearray(build_batch(rows, codec=1))
        assert len(batch) > 4 << 10
        assert not append_own(hosted, batch, limited=False).error
        while hosted.log.written_offset < hosted.log.end_offset:
            await driver.s.sleep(1)
        shard = NumbersShard()
        turns = CountedScheduler(driver.broker.clock, shard)
        assert await load(driver, hosted, shard, turns) == 9_010
        assert len(shard.numbers) == 9_010
        assert max(turns.busy) <= MAX_CHECKS * RECORDS_AT_ONCE

    with_runtime(scenario)
