"""A stream waits for a repartitioned table, and never for ever."""

import asyncio
from dataclasses import replace
from datetime import timedelta

import pytest

from barnabas.client.producer.sender import Sender
from barnabas.serialization import String
from barnabas.streams import StreamsBuilder
from tests.sim.stream_results import BEGIN, MINUTE
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import failure

pytestmark = pytest.mark.simulated

TEXT = {"key": String(), "value": String()}
KEYS = [b"k%d" % number for number in range(10)]
ROWS = [(key, key) for key in KEYS]
AT_LEAST_ONCE = {"processing.guarantee": "at_least_once"}
EXACTLY_ONCE = {"processing.guarantee": "exactly_once_v2"}
TABLES = {
    "moved": lambda rows: rows.repartition().to_table(),
    "counted": lambda rows: rows.group_by(lambda _, value: value).count(),
    "moved twice": lambda rows: rows.repartition().repartition().to_table(),
}


def joined(table="moved", *, both=False):
    builder = StreamsBuilder()
    stream = builder.stream("in", **TEXT)
    rows = TABLES[table](builder.stream("rows", **TEXT))
    (stream.repartition() if both else stream).join(rows, lambda value, _: value).to("out")
    return builder.build()


async def create(sim):
    for topic in ("in", "rows", "out"):
        await sim.create(topic, 2)


async def matches(sim):
    return sorted(key for key, _ in await sim.rows("out"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("table", "seed"),
    [
        *zip(TABLES, range(3), strict=True),
        *(pytest.param(t, seed, marks=pytest.mark.release) for t in TABLES for seed in range(3, 9)),
    ],
)
def test_a_stream_waits_for_a_repartitioned_table(table, seed):
    async def scenario(sim):
        await create(sim)
        await sim.send("rows", ROWS, partition=0, timestamps_ms=BEGIN)
        await sim.send("in", ROWS, timestamps_ms=BEGIN + MINUTE)
        for _ in range(1 + seed % 3):
            sim.instance(
                joined(table, both=seed > 5), EXACTLY_ONCE if seed % 2 else AT_LEAST_ONCE
            ).start()
        await sim.settle()
        return await matches(sim)

    assert StreamWorld(seed).run(scenario) == KEYS, "the stream missed rows"


@pytest.mark.slow
@pytest.mark.parametrize("waits", [True, False])
def test_a_running_stream_waits_for_a_paused_instance_unless_that_is_turned_off(waits):
    async def scenario(sim):
        await create(sim)
        settings = {"max.task.idle.ms": 0 if waits else -1}
        apps = [sim.instance(joined(), settings).start() for _ in range(2)]
        await sim.until(lambda: all(app.running and app.tasks() for app in apps), "balance")
        slow = apps[1]
        slow.worker.paused = True
        read = [name for task in slow.worker.tasks.assigned(active=True) for name in task.inputs]
        await sim.send("rows", ROWS, partition=dict(read)["rows"], timestamps_ms=BEGIN)
        await sim.send("in", ROWS, timestamps_ms=BEGIN + MINUTE)
        await asyncio.sleep(3)
        slow.worker.paused = False
        await sim.settle()
        return await matches(sim)

    assert (StreamWorld().run(scenario) == KEYS) == waits


@pytest.mark.parametrize(
    "settings", [AT_LEAST_ONCE, EXACTLY_ONCE], ids=["at least once", "exactly once"]
)
@pytest.mark.slow
def test_a_busy_table_with_old_timestamps_does_not_stop_the_stream(settings):
    async def scenario(sim):
        await create(sim)
        app = sim.instance(joined(), settings).start()
        await sim.until(lambda: app.running, "the start")
        for step in range(30):
            await sim.send("rows", ROWS, timestamps_ms=BEGIN)
            if step < len(KEYS):
                await sim.send("in", [ROWS[step]], timestamps_ms=BEGIN + MINUTE)
            await asyncio.sleep(0.15)
        return await matches(sim)

    assert StreamWorld().run(scenario) == KEYS


def test_an_open_transaction_in_the_input_of_the_table_does_not_stop_the_stream():
    async def scenario(sim):
        await create(sim)
        app = sim.instance(joined(), EXACTLY_ONCE)

        async def leave_open():
            config = replace(app.settings.transactional("other"), transaction_timeout_ms=600_000)
            sender = Sender(sim.cluster, config)
            await sender.transactions.initialize()
            await sender.transactions.begin()
            await (await sender.send_many("rows", KEYS, keys=KEYS))

        await sim.send("rows", ROWS, timestamps_ms=BEGIN)
        await sim.client(leave_open())
        await sim.send("in", ROWS, timestamps_ms=BEGIN + MINUTE)
        app.start()
        await asyncio.sleep(8)
        return await matches(sim)

    assert StreamWorld().run(scenario) == KEYS


@pytest.mark.slow
@pytest.mark.parametrize("way", ["refused", "repartition", "no wait", "grace", "foreign key"])
def test_a_task_that_feeds_its_own_table_finds_its_rows_or_is_refused_with_advice(way):
    builder = StreamsBuilder()
    stream, grace = builder.stream("in", **TEXT), way == "grace"
    if way == "foreign key":
        rows, others = builder.table("rows", **TEXT), builder.table("others", **TEXT)
        table = rows.left_join(others, lambda row, _: row, on=lambda _, row: row)
    else:
        history = {"history_retention": timedelta(days=1)} if grace else {}
        table = stream.group_by(lambda _, value: value).reduce(max, **history)
    stream = stream.repartition() if way == "repartition" else stream
    stream.join(table, max, **({"grace": timedelta(seconds=1)} if grace else {})).to("out")

    async def scenario(sim):
        await create(sim)
        await sim.create("others", 2)
        await sim.send("rows", ROWS, timestamps_ms=BEGIN)
        await sim.send("in", ROWS, timestamps_ms=BEGIN + MINUTE)
        app = sim.instance(builder.build(), {"max.task.idle.ms": -(way == "no wait")}).start()
        if way == "refused":
            message = str(await failure(sim, app))
            assert ".repartition()" in message
            assert "max.task.idle.ms=-1" in message
            return
        if way == "no wait":
            await sim.settle()
        await sim.send("in", ROWS, timestamps_ms=BEGIN + 2 * MINUTE)
        await sim.settle()
        await asyncio.sleep(4 * grace)
        assert await matches(sim) == sorted(KEYS * (1 if way in ("grace", "no wait") else 2))

    StreamWorld().run(scenario)
