"""A changelog that is gone, a silent stream with a busy table, and a partition without a task."""

import asyncio
from datetime import timedelta

import pytest

from barnabas.serialization import String
from barnabas.streams import StreamsBuilder, TimeWindows
from tests.sim.stream_results import BEGIN
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import LOG, ROUND, counted, expect_counts, failure, simulated
from tests.streams.timed import results, send_at

pytestmark = pytest.mark.simulated


@pytest.mark.slow
@pytest.mark.parametrize("running", [False, True])
def test_a_deleted_changelog_stops_the_application_until_it_is_reset(running):
    async def scenario(sim):
        app = await counted(sim, settings={"metadata.max.age.ms": 1_000})
        if not running:
            await app.stop()
        await sim.client(sim.admin.delete_topics([LOG]))
        if not running:
            app.start()
        await asyncio.sleep(8)
        assert app.life is None, "the counts start over"
        assert f"{LOG!r} was deleted" in str(await failure(sim, app))
        await asyncio.sleep(50)  # A static member's session may have to end.
        await sim.client(sim.admin.alter_consumer_group_offsets("app", {("in", 0): 0}))
        app.start()
        await sim.send("in", ROUND)
        await expect_counts(sim, 2)

    StreamWorld().run(scenario)


@simulated
async def test_a_busy_table_does_not_keep_a_silent_stream_from_being_idle(sim):
    builder = StreamsBuilder()
    prices = builder.table("prices", key=String())
    joined = builder.stream("in", key=String()).left_join(prices, lambda order, _: order)
    windows = TimeWindows(timedelta(minutes=1), grace=timedelta(0))
    counts = joined.group_by(lambda *_: "all").windowed_by(windows, emit="on_window_close").count()
    counts.to_stream().select_key(lambda window, _: str(window.start_ms)).to("out")
    await sim.create("in", 2)
    await sim.create("prices", 2)
    sim.instance(builder.build(), {"allow.split.keys": True}).start()
    await send_at(sim, 0, 0, 30, 60, 120)
    await send_at(sim, 1, 10)
    for second in range(14):
        await sim.send("prices", [(b"k", b"1")], partition=1, timestamps_ms=BEGIN + second)
        await asyncio.sleep(0.5)
    assert await results(sim, 0) == [(0, 3), (1, 1)], "windows stay open"


@pytest.mark.slow
@simulated
async def test_windows_wait_for_a_new_partition(sim):
    builder = StreamsBuilder()
    stream = builder.stream("in", key=String()).select_key(lambda *_: "all")
    grouped = stream.repartition(partitions=1).group_by_key()
    counts = grouped.windowed_by(
        TimeWindows(timedelta(minutes=1), grace=timedelta(0)), emit="on_window_close"
    ).count()
    counts.to_stream().select_key(lambda window, _: str(window.start_ms)).to("out")
    await sim.create("in", 2)
    app = sim.instance(builder.build(), {"metadata.max.age.ms": 8_000}).start()
    await sim.until(lambda: app.running, "the start")
    await sim.client(sim.admin.create_partitions({"in": 3}))
    await asyncio.sleep(0.5)
    await sim.client(sim.cluster.refresh(["in"]))
    for partition in (2, 0):
        await send_at(sim, partition, 0, 60)
    assert await results(sim, 18) == [(0, 2)], "the new partition's records were late"
