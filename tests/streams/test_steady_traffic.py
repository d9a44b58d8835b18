"""What an application asks of the nodes under steady traffic, and while it is idle."""

import asyncio
from datetime import timedelta

import pytest

from barnabas.serialization import Long, String
from barnabas.streams import StreamsBuilder, TimeWindows
from barnabas.streams.config import streams_settings
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import AT_LEAST_ONCE, EOS, copying

pytestmark = [pytest.mark.simulated, pytest.mark.slow]
WRITES = ("Produce", "OffsetCommit", "TxnOffsetCommit", "EndTxn", "DeleteRecords")


def regrouped_windows():
    builder = StreamsBuilder()
    regrouped = builder.stream("in", key=String()).group_by(lambda key, _: key[:1], key=String())
    windows = TimeWindows(timedelta(seconds=1), grace=timedelta(0))
    counts = regrouped.windowed_by(windows, emit="on_window_close")
    results = counts.count(store="counts").to_stream().map(lambda window, n: (window.key, n))
    results.to("out", key=String(), value=Long())
    return builder.build()


async def traffic(sim, count):
    """Send a record every 20 ms or so. Return the requests, without the sender's."""
    before = sim.requests()
    for number in range(count):
        await sim.send("in", [(b"%d" % number, b"x")])
        await asyncio.sleep(0.015)
    found = sim.requests() - before
    found["Produce"] -= count
    return found


@pytest.mark.parametrize("interval", [None, 1_000])
def test_a_transaction_is_written_at_its_commit(interval):
    async def scenario(sim):
        await sim.create("in", 3)
        await sim.create("out", 3)
        sim.instance(copying(), EOS | {"commit.interval.ms": interval}).start()
        await traffic(sim, 5)
        await sim.settle()
        found = await traffic(sim, 150)
        assert 2 <= found["EndTxn"] <= found["Produce"] <= found["EndTxn"] + 1
        assert found["Fetch"] <= 150 // 2
        await sim.settle()
        assert len(await sim.rows("out")) == 155

    StreamWorld().run(scenario)


@pytest.mark.parametrize("settings", [{}, AT_LEAST_ONCE], ids=["exactly once", "at least once"])
def test_an_idle_application_writes_nothing(settings):
    async def scenario(sim):
        await sim.create("in", 2)
        await sim.create("out", 1)
        app = sim.instance(regrouped_windows(), settings).start()
        await sim.until(lambda: app.running, "it runs")
        await traffic(sim, 60)
        await asyncio.sleep(10)
        before = sim.requests()
        await asyncio.sleep(5)
        assert {name: n for name, n in (sim.requests() - before).items() if name in WRITES} == {}
        assert await sim.rows("out")

    StreamWorld().run(scenario)


def test_gathering_takes_nothing_from_max_task_idle_ms():
    async def scenario(sim):
        for topic in ("early", "late", "out"):
            await sim.create(topic, 1)
        builder = StreamsBuilder()
        builder.stream("early").merge(builder.stream("late")).to("out")
        app = sim.instance(builder.build(), {"gather.ms": 600, "max.task.idle.ms": 200}).start()
        await sim.until(lambda: app.running, "it runs")
        for number in range(1, 40):
            for topic, time in (("late", 2 * number), ("early", 2 * number + 7)):
                await sim.send(topic, [(b"k", b"%d" % time)], timestamps_ms=time)
            await asyncio.sleep(0.05)
        await sim.settle()
        times = [int(value) for _, value in await sim.rows("out")]
        assert times == sorted(times) != []

    StreamWorld().run(scenario)


def test_a_global_table_gathers_only_if_its_own_consumer_is_told_to():
    for given, expected in (
        ({}, (60, 0)),
        ({"gather.ms": 5}, (5, 0)),
        ({"consumer.gather.ms": 0, "restore.consumer.gather.ms": 9}, (0, 9)),
    ):
        found = streams_settings(given, {"application_id": "a"})
        assert (found.main.consumer.gather_ms, found.restore.consumer.gather_ms) == expected
