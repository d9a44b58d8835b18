"""`foreach_batch` gets every record before its offset is committed."""

import asyncio

import pytest

from barnabas.streams import StreamsBuilder
from tests.sim.stream_queries import SERDES
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import EOS

pytestmark = pytest.mark.simulated


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("event", ["kill", "error"])
def test_no_record_is_lost(event, is_async):
    batches, broken = [], [event == "error"]

    def write(records):
        if broken[0] and len(records) < 100:
            raise OSError("the database is down")
        batches.append([record.value for record in records])

    async def write_async(records):
        await asyncio.sleep(0.01)
        write(records)

    builder = StreamsBuilder()
    stream = builder.stream("in", **SERDES)
    stream.foreach_batch(write_async if is_async else write, max_records=100)
    settings = {"commit.interval.ms": 5_000, "processing.exception.handler": "log_and_continue"}

    async def scenario(sim):
        await sim.create("in", 1)
        await sim.send("in", [(b"k", b"%d" % n) for n in range(280)])
        app = sim.instance(builder.build(), settings).start()
        await sim.until(lambda: len(batches) == 2, "two batches are full")
        if event == "error":
            await sim.until(lambda: app.error, "it stops")
            if app.life is not None:
                await asyncio.wait([app.life])  # it is still closing
            assert "the database is down" in str(app.error)
        app.kill()
        broken[0] = False
        app.start()
        await sim.settle()

    StreamWorld().run(scenario)
    assert list(map(len, batches)) == [100, 100, 100, 100, 80], "records are lost"
    assert [value for batch in batches[2:] for value in batch] == list(range(280))


def test_updates_that_a_commit_takes_from_a_cache_are_written_before_it():
    builder, totals = StreamsBuilder(), {}
    counts = builder.stream("in", **SERDES).group_by_key().count().to_stream()
    counts.foreach_batch(lambda records: totals.update((r.key, r.value) for r in records))

    async def scenario(sim):
        await sim.create("in", 1)
        await sim.send("in", [(b"k", b"1")] * 3)
        app = sim.instance(builder.build(), EOS | {"commit.interval.ms": 2_000}).start()
        await sim.until(lambda: app.running and app.worker.commits, "it has committed")
        assert totals == {"k": 3}, "a record is committed before it is written"

    StreamWorld().run(scenario)
