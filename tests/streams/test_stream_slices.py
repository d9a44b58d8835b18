"""The runtime commits between slices, and holds the watermark back until results are complete."""

import asyncio
from datetime import timedelta

import pytest

from barnabas.serialization import Json, String
from barnabas.streams import StreamsBuilder, TimeWindows
from tests.sim.stream_run import START_MS
from tests.sim.stream_slices import SlicedHistory, SlicedOrderHistory
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import EOS

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

JSON = {"key": String(), "value": Json()}
MINUTES = TimeWindows(timedelta(minutes=1), grace=timedelta(0))
BEGIN = (START_MS // 60_000 - 60) * 60_000
ROWS = [(b"k%d" % n, b"1") for n in range(150)]
SETTINGS = EOS | {"transaction.timeout.ms": 10_000, "stop.when.drained": True}


@pytest.mark.seeds([1, 924308252552, 7271058811], release=4, turn_s=30)
@pytest.mark.parametrize("kind", [SlicedHistory, SlicedOrderHistory])
def test_results_equal_duckdbs(kind, seed):
    kind(seed).execute()


async def look_up(value):
    """For all `ROWS`, this takes longer than a transaction may."""
    await asyncio.sleep(0.1)
    return value


def drain(builder, rows):
    """The first partition has the rows and goes idle, so that the second closes their window."""
    found = []

    async def scenario(sim):
        await sim.create("in", 2)
        await sim.create("out", 1)
        await sim.send("in", rows, partition=0, timestamps_ms=[BEGIN] * len(rows))
        await sim.send("in", [(b"last", b"0")], partition=1, timestamps_ms=[BEGIN + 600_000])
        app = sim.instance(builder.build(), SETTINGS).start()
        await sim.until(lambda: app.life is None and not app.error, "it is drained")
        found.extend(await sim.rows("out"))

    StreamWorld().run(scenario)
    return found


def summed(grouped):
    return grouped.windowed_by(MINUTES, emit="on_window_close").sum().to_stream()


def test_the_input_is_not_drained_between_slices():
    builder = StreamsBuilder()
    totals = summed(builder.stream("in", **JSON).group_by_key())
    totals.map_values(look_up, concurrency=1).to("out", value=Json())
    assert len(drain(builder, ROWS)) == len(ROWS), "it stopped too early"


def test_a_window_behind_a_repartition_waits_for_all_slices(caplog):
    builder = StreamsBuilder()
    totals = summed(builder.stream("in", **JSON).group_by_key()).map_values(look_up, concurrency=1)
    summed(totals.group_by(lambda *_: "all", **JSON)).to("out", value=Json())
    assert [value for _, value in drain(builder, ROWS)] == [b"150"], "results came too late"
    assert "barnabas.streams" not in caplog.text


def test_a_cache_holds_no_more_than_a_commit_can_forward(caplog):
    builder = StreamsBuilder()
    counts = builder.stream("in", **JSON).group_by_key().count().to_stream()
    counts.map_values(look_up, concurrency=1).to("out", **JSON)
    assert dict(drain(builder, ROWS)) == dict(ROWS) | {b"last": b"1"}
    assert "barnabas.streams" not in caplog.text


@pytest.mark.parametrize("advised", [False, True])
def test_a_repartition_divides_the_results_of_one_record(advised, caplog):
    builder = StreamsBuilder()
    many = builder.stream("in", **JSON).flat_map_values(range)
    many = many.repartition(**JSON) if advised else many
    many.map_values(look_up, concurrency=1).to("out", **JSON)
    assert len(drain(builder, [(b"k", b"150")])) == 150
    assert ("call repartition()" in caplog.text) != advised
