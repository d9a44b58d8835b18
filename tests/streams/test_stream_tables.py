"""Regrouped tables after a crash, and event time across foreign-key joins."""

import asyncio
from datetime import timedelta

import pytest

from barnabas.serialization import String
from barnabas.streams import StreamsBuilder, TimeWindows
from tests.sim.stream_results import BEGIN, MINUTE
from tests.sim.stream_world import StreamWorld
from tests.streams.timed import results

pytestmark = pytest.mark.simulated

TEXT = {"key": String(), "value": String()}


@pytest.mark.parametrize("repeats", [False, True])
def test_a_crash_subtracts_a_row_twice_only_if_at_least_once_is_chosen(repeats):
    builder = StreamsBuilder()
    cities = builder.table("in", **TEXT).group_by(lambda _, city: (city, city))
    cities.count().to_stream().to("out")

    async def scenario(sim):
        await sim.create("in", 1)
        settings = {"processing.guarantee": "at_least_once"} if repeats else {}
        app = sim.instance(builder.build(), settings).start()
        await sim.send("in", [(name, b"Oslo") for name in (b"ann", b"bob", b"cy")])
        await sim.settle()
        collector = app.worker.collector
        flush, sent = collector.flush, collector.records_sent

        async def crash():  # The subtraction is written, and the table's changelog is not.
            await flush()
            if collector.records_sent > sent:
                app.kill()
                await asyncio.sleep(1)

        collector.flush = crash
        await sim.send("in", [(b"ann", b"Rome")])
        await sim.until(lambda: app.life is None, "the crash")
        app.start()
        await sim.settle()
        return {city: int.from_bytes(count) for city, count in await sim.rows("out")}

    expected = {b"Oslo": 1, b"Rome": 2} if repeats else {b"Oslo": 2, b"Rome": 1}
    assert StreamWorld().run(scenario) == expected, "a row was subtracted twice"


def joined_per_minute(shape):
    builder = StreamsBuilder()
    orders = builder.table("in", **TEXT)
    others = orders if shape == "self" else builder.table("shops", **TEXT)
    for _ in range(1 + (shape == "chained")):
        orders = orders.left_join(others, lambda shop, _: shop, on=lambda _, shop: shop)
    updates = orders.to_stream()
    grouped = updates.group_by_key() if shape == "same task" else updates.group_by(lambda *_: "all")
    counts = grouped.windowed_by(
        TimeWindows(timedelta(minutes=1), grace=timedelta(0)), emit="on_window_close"
    ).count()
    counts.to_stream().select_key(lambda window, _: str(window.start_ms)).to("out")
    return builder.build()


def totals(counts):
    return {minute: sum(n for m, n in counts if m == minute) for minute, _ in counts}


@pytest.mark.parametrize(
    "shape",
    [
        "same task",
        "chained",
        "regrouped",
        "self",
    ],
)
@pytest.mark.slow
def test_an_uneven_backlog_is_not_late_behind_a_foreign_key_join(shape):
    async def scenario(sim):
        await sim.create("in", 2)
        await sim.create("shops", 2)
        settings = {"allow.split.keys": shape == "self"}  # No row refers to these keys.
        apps = [sim.instance(joined_per_minute(shape), settings).start() for _ in range(2)]
        await sim.until(lambda: all(app.running and app.tasks() for app in apps), "balance")
        slow = apps[1]
        slow.worker.paused = True
        for partition, step in enumerate((30, 5)):
            for minute in range(5):
                seconds = range(minute * 60, minute * 60 + 60, step)
                rows = [(b"%d.%d" % (partition, s), b"shop%d" % (s % 7)) for s in seconds]
                times = [BEGIN + 1_000 * second for second in seconds]
                await sim.send("in", rows, partition=partition, timestamps_ms=times)
        await asyncio.sleep(4)
        slow.worker.paused = False
        return totals(await results(sim, 10))

    assert StreamWorld().run(scenario) == dict.fromkeys(range(4), 14), "joined rows were late"


@pytest.mark.slow
def test_windows_behind_a_foreign_key_join_close_while_rows_keep_coming():
    async def scenario(sim):
        await sim.create("in", 2)
        await sim.create("shops", 2)
        sim.instance(joined_per_minute("regrouped"), {"commit.interval.ms": 300}).start()
        for step in range(45):
            time = BEGIN + step * MINUTE // 3
            for part in range(2):
                row = b"%d.%d" % (part, step), b"shop%d" % step
                await sim.send("in", [row], partition=part, timestamps_ms=time)
            await asyncio.sleep(0.15)
        return totals(await results(sim, 0))

    found = StreamWorld().run(scenario)
    assert len(found) >= 3, "windows stay open"
    assert found == dict.fromkeys(range(len(found)), 6)
