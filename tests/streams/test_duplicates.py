"""`drop_duplicates(by)` keeps each key's order when records fail, are lost or are repeated."""

import asyncio
from datetime import timedelta
from random import Random

import pytest

from barnabas.streams import StreamsBuilder
from barnabas.streams.topology.operators import resequence
from tests.sim.stream_queries import SERDES
from tests.sim.stream_run import START_MS
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import AT_LEAST_ONCE, EOS, simulated

pytestmark = [pytest.mark.simulated, pytest.mark.slow]


def once(change=lambda value: value):
    builder = StreamsBuilder()
    stream = builder.stream("in", **SERDES).map_values(change)
    stream.drop_duplicates(lambda _, v: v, within=timedelta(days=1), store="ids").to("out")
    return builder.build()


async def send(sim, values, key=b"k", time=START_MS):
    await sim.send("in", [(key, b"%d" % n) for n in values], timestamps_ms=time)


async def results(sim, count):
    async def complete():
        return len(set(await sim.rows("out"))) >= count

    await sim.until(complete, "all results have come", 60)
    await sim.settle()
    return [int(value) for _, value in await sim.rows("out")]


async def topics(sim):
    await sim.create("in", 3)
    await sim.create("out", 1)


@pytest.mark.seeds([5008], release=2)
def test_crashes_without_transactions_lose_nothing_and_keep_the_order(seed):
    async def scenario(sim):
        random = Random(seed)
        await topics(sim)
        apps = [
            sim.instance(once(), AT_LEAST_ONCE | {"source.idle.ms": 200}).start() for _ in range(2)
        ]
        for first in range(0, 120, 10):
            await send(sim, range(max(first - 3, 0), first + 10), time=START_MS + first // 30)
            await asyncio.sleep(1.5 * random.random())
            if random.random() < 0.5:
                (app := random.choice(apps)).kill()
                app.start()
        found = await results(sim, 120)
        assert (list(dict.fromkeys(found)), found[-1]) == (list(range(120)), 119)

    StreamWorld(seed).run(scenario)


@simulated
async def test_ids_count_across_keys_and_skipped_records_hold_no_others_back(sim):
    await topics(sim)
    skip = {
        f"{stage}.exception.handler": "log_and_continue" for stage in ("processing", "production")
    }
    bad = {3: "x" * 2_000_000, 5: object()}
    sim.instance(once(lambda n: bad.get(n, n)), EOS | skip).start()
    await send(sim, range(9))
    for key in (b"a", b"b", None):
        await send(sim, [1, 2], key, START_MS + 1)
    assert await results(sim, 7) == [0, 1, 2, 4, 6, 7, 8]


def test_records_that_an_internal_topic_has_lost_are_given_up(monkeypatch, caplog):
    monkeypatch.setattr(resequence, "_PATIENCE_MS", 2_000)

    async def scenario(sim):
        await topics(sim)
        await send(sim, range(20))
        app = sim.instance(once(), {"source.idle.ms": 10**6}).start()
        await asyncio.sleep(4)
        await app.stop()
        await sim.client(sim.admin.delete_records({("app-ids-repartition", 0): -1}))
        sim.instance(once(), {"source.idle.ms": 200}).start()
        for n in range(20, 26):
            await send(sim, [n], time=START_MS + n)
            await asyncio.sleep(2)
        found = await results(sim, 1)
        assert found == sorted(found)
        assert (found[-1], 6 < len(found) < 26) == (25, True)

    StreamWorld().run(scenario)
    assert "an internal topic lost" in caplog.text
