"""Records that wait behind a repartition, and inputs that are idle or behind."""

import asyncio
import json
from datetime import timedelta

import pytest

from barnabas.streams import JoinWindows, Processor, StreamsBuilder, TimeWindows
from tests.sim.stream_histories import BEGIN
from tests.sim.stream_queries import SERDES
from tests.sim.stream_world import STATE, StreamWorld
from tests.streams.simulated import EOS, failure, simulated

pytestmark = pytest.mark.simulated

PATIENT = {"source.idle.ms": 600_000}
MINUTE = timedelta(minutes=1)


class Forward(Processor):
    def process(self, record):
        if record.value >= 0:
            self.context.forward(record)


class Backdate(Processor):
    def process(self, record):
        self.context.forward(record.with_timestamp(record.timestamp - 1))


def program(shape):
    builder = StreamsBuilder()
    shape(lambda topic: builder.stream(topic, **SERDES)).to("out", **SERDES)
    return builder.build()


def to_one_key(source):
    return source("in").select_key(lambda *_: "all")


def per_minute(stream, grace=0 * MINUTE, **options):
    windows = stream.group_by_key().windowed_by(TimeWindows(MINUTE, grace=grace), **options)
    return windows.collect(store="windows").to_stream().select_key(lambda window, _: window.key)


async def send(sim, partition, seconds, topic="in"):
    """The value of each record is its second."""
    rows = [(b"k%d" % partition, b"%d" % second) for second in seconds]
    times = [BEGIN + 1_000 * abs(second) for second in seconds]
    await sim.send(topic, rows, partition=partition, timestamps_ms=times)


async def values(sim, wait, topic="out"):
    await asyncio.sleep(wait)
    return [value and json.loads(value) for _, value in await sim.rows(topic)]


@pytest.mark.slow
@pytest.mark.parametrize("event", ["crash", "deleted files", "no more sorting"])
def test_records_that_wait_on_disk_are_processed_once(event):
    topology = program(lambda source: to_one_key(source).repartition().process_values(Forward))
    settings = EOS | PATIENT | {"statestore.uncommitted.max.bytes": 1 << 19}

    async def scenario(sim):
        await sim.create("in", 2)
        await send(sim, 0, range(0, 6_001, 2))
        app = sim.instance(topology, settings).start()
        assert await values(sim, 1) == []
        await send(sim, 1, range(1, 1_000, 2))
        assert await values(sim, 2) == list(range(1_000)), "the records are out of order"
        disk = app.host.ports.disk
        (folder,) = filter(disk.exists, (f"{STATE}/0/1_{n}/.waiting" for n in range(2)))
        if event == "crash":
            app.kill()
            app.start(lose_state=True)
        elif event == "deleted files":
            disk.remove_tree(folder)
        else:
            await app.stop()
            sim.instance(topology, settings | {"max.task.idle.ms": -1}).start()
        await send(sim, 1, [*range(1_001, 6_000, 2), 6_000])
        await sim.settle()
        found = await values(sim, 0)
        assert (sorted(found) if event == "no more sorting" else found) == [*range(6_001), 6_000]

    StreamWorld().run(scenario)


@pytest.mark.parametrize(("fold", "partitions"), [("count", 3), ("sum", 1)])
def test_a_count_and_a_single_partition_wait_for_no_watermark(fold, partitions):
    async def scenario(sim):
        await sim.create("in", partitions)
        await send(sim, 0, [1])
        topology = program(lambda s: getattr(to_one_key(s).group_by_key(), fold)().to_stream())
        sim.instance(topology, PATIENT).start()
        assert await values(sim, 2) == [1]

    StreamWorld().run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("drain", [False, True])
@pytest.mark.parametrize(("last", "closed"), [(Forward, [[10]]), (Backdate, [])])
def test_filtered_records_move_time_past_processors_that_keep_timestamps(last, closed, drain):
    def shape(source):
        stream = to_one_key(source).process_values(Forward).process_values(last)
        return per_minute(stream, emit="on_window_close")

    async def scenario(sim):
        for topic in ("in", "out"):
            await sim.create(topic, 3)
        await send(sim, 0, [10])
        await send(sim, 1, [-100])
        settings = EOS | {"source.idle.ms": 300, "stop.when.drained": drain}
        app = sim.instance(program(shape), settings).start()
        if drain:
            assert await failure(sim, app) is None
        assert await values(sim, 4) == closed

    StreamWorld().run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("remedy", [None, "source.idle.ms", "history_retention="])
def test_a_record_of_a_partition_that_was_idle_is_late_unless_the_advice_is_taken(remedy, caplog):
    options = {"history_retention": 60 * MINUTE} if remedy == "history_retention=" else {}
    topology = program(lambda s: to_one_key(s).to_table(store="rows", **options).to_stream())
    idle_ms = 5_000 if remedy == "source.idle.ms" else 500

    async def scenario(sim):
        for topic in ("in", "late"):
            await sim.create(topic, 2)
        settings = {"source.idle.ms": idle_ms, "late.records.topic.name": "late"}
        app = sim.instance(topology, settings).start()
        await send(sim, 0, [20])
        await asyncio.sleep(4)
        await send(sim, 1, [10])
        await sim.settle()
        stores = [t.executor.store("rows") for t in app.worker.tasks.tasks.values() if t.stores]
        (row,) = filter(None, (store.get("all") for store in stores))
        return getattr(row, "value", row), await values(sim, 0, "late")

    assert StreamWorld().run(scenario) == ((20, []) if remedy else (10, [10]))
    for advice in ("source.idle.ms", "history_retention="):
        assert (advice in caplog.text) == (remedy is None)


@simulated
async def test_a_record_from_the_future_is_set_aside_by_the_advice(sim):
    topology = program(lambda source: to_one_key(source).repartition().process_values(Forward))
    await sim.create("in", 2)
    settings = {
        "timestamp.after.max.ms": 60_000,
        "deserialization.exception.handler": "log_and_continue",
    }
    app = sim.instance(topology, PATIENT | settings).start()
    await sim.until(lambda: app.running, "it runs")
    await send(sim, 0, [(app.worker.context.clock.wall_ms() - BEGIN) // 1_000 + 1_800, 1, 3])
    await send(sim, 1, [2])
    assert await values(sim, 4) == [1, 2]


@pytest.mark.slow
@pytest.mark.parametrize("ahead", [0, 1_800])
def test_records_that_wait_because_of_a_wrong_clock_are_reported(ahead, caplog):
    topology = program(lambda source: to_one_key(source).repartition().process_values(Forward))

    async def scenario(sim):
        await sim.create("in", 2)
        await send(sim, 0, [ahead])
        app = sim.instance(topology, {"source.idle.ms": 5_000}).start()
        for second in range(0, 42, 3):
            await send(sim, 1, [second])
            await asyncio.sleep(3)
        assert caplog.text.count("Records of in-0 wait") == bool(ahead)
        await app.stop()
        sim.instance(topology, PATIENT | {"max.task.idle.ms": -1}).start()
        assert sorted(await values(sim, 3)) == sorted([ahead, *range(0, 42, 3)])

    StreamWorld().run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("advised", [False, True])
def test_a_lookup_in_a_table_that_is_joined_with_itself_is_right_or_reported(advised, caplog):
    def shape(source):
        table = source("other").to_table()
        right = table.to_stream().repartition().to_table() if advised else table
        joined = table.join(right, lambda *both: both, on=lambda key, _: key)
        return source("in").left_join(joined, lambda _, both: both)

    async def scenario(sim):
        for topic, seconds in (("other", range(1, 99, 2)), ("in", range(2, 100, 2))):
            await sim.create(topic, 1)
            await send(sim, 0, seconds, topic)
        sim.instance(program(shape)).start()
        return await values(sim, 8)

    assert (StreamWorld().run(scenario) == [[n, n] for n in range(1, 99, 2)]) == advised
    assert (".repartition().to_table()" in caplog.text) != advised


@simulated
async def test_the_window_of_a_quiet_partition_closes_while_another_is_busy(sim):
    await sim.create("in", 2)
    await send(sim, 0, [5])
    sim.instance(program(lambda s: per_minute(s("in"), emit="on_window_close"))).start()
    for second in range(70, 80):
        await send(sim, 1, [second])
        await asyncio.sleep(0.5)
    assert await values(sim, 0) == [[5]], "the window stays open"


@simulated
async def test_a_busy_processor_that_forwards_nothing_does_not_stop_another_input(sim):
    def shape(source):
        silent = source("other").process(Forward).repartition(partitions=2)
        return source("in").merge(silent).process_values(Forward)

    await sim.create("in", 3)
    await sim.create("other", 2)
    sim.instance(program(shape)).start()
    for partition in range(3):
        await send(sim, partition, [partition])
    for second in range(10, 22):
        await send(sim, 0, [-second], "other")
        await asyncio.sleep(0.5)
    assert sorted(await values(sim, 0)) == [0, 1, 2]


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["window", "join"])
def test_a_longer_grace_period_reopens_nothing(shape):
    def version(grace):
        if shape == "window":
            return program(lambda s: per_minute(s("in"), grace))
        return program(lambda s: s("other").join(s("in"), max, JoinWindows(MINUTE, grace=grace)))

    async def scenario(sim):
        for topic in ("in", "other", "late", "out"):
            await sim.create(topic, 1)
        await send(sim, 0, [1, 900], "other")
        for grace, seconds in ((0, [2, 900]), (60, [3, 2_000, 901])):
            await send(sim, 0, seconds)
            app = sim.instance(version(grace * MINUTE), {"late.records.topic.name": "late"}).start()
            await sim.settle()
            await app.stop()
        assert await values(sim, 0, "late") == [3], "a closed window took a record"
        assert (await values(sim, 0))[-1] == ([900, 901] if shape == "window" else 901)

    StreamWorld().run(scenario)


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, {"window.idle.close.ms": 300}])
def test_all_expired_rows_are_deleted_before_the_input_counts_as_drained(settings):
    def shape(source):
        per_minute(to_one_key(source).filter(lambda _, v: v > 1), emit="on_window_close")
        return source("in").to_table(ttl=MINUTE).to_stream()

    async def scenario(sim):
        await sim.create("in", 2)
        rows = [(b"%d" % number, b"1") for number in range(9_000)]
        await sim.send("in", rows, partition=0, timestamps_ms=BEGIN)
        await send(sim, 1, [600])
        app = sim.instance(program(shape), settings | {"stop.when.drained": True}).start()
        await sim.until(lambda: app.life is None, "it is drained", 30)
        assert [key for key, value in dict(await sim.rows("out")).items() if value] == [b"k1"]

    StreamWorld().run(scenario)
