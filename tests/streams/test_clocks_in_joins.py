"""A joined table with newer rows does not make a wrong timestamp in the stream look right."""

import asyncio
from datetime import timedelta

import pytest

from barnabas.streams import Processor, StreamsBuilder, TimeWindows
from tests.sim.stream_queries import MINUTE, SERDES
from tests.sim.stream_world import StreamWorld

pytestmark = [pytest.mark.simulated, pytest.mark.slow]


class Shift(Processor):
    def process(self, record):
        self.context.forward(record.with_timestamp(record.timestamp + 1))


async def unchanged(value):
    return value


def branches(stream, _):
    odd = stream.filter(lambda _, value: value % 2).map_values(unchanged)
    return odd.merge(stream.filter_not(lambda _, value: value % 2))


STEPS = {
    "join": lambda stream, table: stream.left_join(table, lambda value, _: value),
    "repartition": lambda stream, _: stream.repartition(**SERDES),
    "processor": lambda stream, _: stream.process(Shift),
    "async": lambda stream, _: stream.map_values(unchanged),
    "branches": branches,
}


@pytest.mark.in_ci("*-80", "join async*")
@pytest.mark.parametrize(
    ("steps", "minutes"),
    [
        ("join repartition", 20),
        ("join repartition", 80),
        ("join processor", 20),
        ("join async repartition", 20),
        ("join branches", 20),
        ("repartition join repartition", 20),
    ],
)
def test_one_record_far_ahead_keeps_its_order_and_makes_no_other_late(steps, minutes):
    builder = StreamsBuilder()
    stream, table = builder.stream("in", **SERDES), builder.table("rows", **SERDES)
    for step in steps.split():
        stream = STEPS[step](stream, table)
    stream.to("seen", **SERDES)
    seconds = TimeWindows(timedelta(seconds=1), grace=timedelta(0))
    counts = stream.group_by_key().windowed_by(seconds, emit="on_window_close").count()
    counts.to_stream().select_key(lambda window, _: window.key).to("out", **SERDES)

    async def scenario(sim):
        for topic, partitions in {"in": 2, "rows": 2, "seen": 1, "out": 1}.items():
            await sim.create(topic, partitions)
        now = sim.cluster.ports.clock.wall_ms()
        await sim.send("rows", [(b"k", b"1")], timestamps_ms=now)
        sim.instance(builder.build(), {"source.idle.ms": 1_500}).start()
        await asyncio.sleep(8)
        rows = [(b"k", b"%d" % number) for number in range(30)]
        times = [now - 60 * MINUTE + 1_000 * number for number in range(30)]
        times[12] += minutes * MINUTE
        for part in (slice(10), slice(10, 20), slice(20, 30)):
            await sim.send("in", rows[part], timestamps_ms=times[part])
            await asyncio.sleep(10)
        assert await sim.rows("seen") == rows
        # Only the windows of the wrong record and of the last one are still open.
        assert await sim.rows("out") == [(b"k", b"1")] * 28

    StreamWorld().run(scenario)


@pytest.mark.parametrize("joins", [False, True])
def test_one_record_far_ahead_lets_no_duplicates_through(joins):
    builder = StreamsBuilder()
    stream, table = builder.stream("in", **SERDES), builder.table("rows", **SERDES)
    stream = STEPS["join"](stream, table) if joins else stream
    stream.drop_duplicates(within=timedelta(seconds=5)).to("out", **SERDES)

    async def scenario(sim):
        for topic in ("in", "rows", "out"):
            await sim.create(topic, 1)
        now = sim.cluster.ports.clock.wall_ms()
        await sim.send("rows", [(b"k", b"1")], timestamps_ms=now)
        sim.instance(builder.build(), {"source.idle.ms": 1_500}).start()
        await asyncio.sleep(8)
        for seconds in (range(10), [10, 11, 1200, *range(13, 30)]):
            times = [now - 60 * MINUTE + 1_000 * each for each in seconds]
            await sim.send("in", [(b"k", b"%d" % each) for each in seconds], timestamps_ms=times)
            await asyncio.sleep(10)
        assert [int(value) for _, value in await sim.rows("out")] == [0, 6, 1200, 13, 19, 25]

    StreamWorld().run(scenario)
