"""Final results do not depend on commits, caches, restarts, or how far upstream tasks are apart."""

import asyncio
from datetime import timedelta
from re import compile as pattern

import pytest

from barnabas.serialization import Long, String
from barnabas.streams import StreamsBuilder, TimeWindows
from barnabas.streams.errors import StorageError
from tests.sim.checks import check_seed, fire_every_kind_of
from tests.sim.stream_final_joins import FinalJoinsSeed
from tests.sim.stream_results import BEGIN, MINUTE, SHAPES, ResultsSeed
from tests.sim.stream_world import JournalStorage, StreamWorld
from tests.streams.simulated import (
    AT_LEAST_ONCE,
    EOS,
    ROUND,
    copying,
    counted,
    expect_counts,
    failure,
)
from tests.streams.timed import results, send_at

pytestmark = pytest.mark.simulated


@pytest.mark.seeds(range(len(SHAPES)), release=12, turn_s=20)
@pytest.mark.slow
def test_results_equal_a_naive_computation(seed):
    check_seed(ResultsSeed, seed)


@pytest.mark.seeds(range(6), release=20, turn_s=20)
@pytest.mark.slow
def test_a_join_of_final_windows_emits_each_once(seed):
    check_seed(FinalJoinsSeed, seed)


@pytest.mark.slow
def test_every_kind_of_fault_fires():
    fire_every_kind_of(ResultsSeed)


def simulated(scenario):
    def test():
        StreamWorld().run(scenario)

    return test


def per_minute(*, rekeyed=True, step=None, size=timedelta(minutes=1)):
    builder = StreamsBuilder()
    stream = builder.stream("in", key=String())
    stream = stream if step is None else stream.map_values(step)
    grouped = stream.group_by(lambda *_: "all") if rekeyed else stream.group_by_key()
    counts = grouped.windowed_by(
        TimeWindows(size, grace=timedelta(0)), emit="on_window_close"
    ).count(store="counts")
    counts.to_stream().select_key(lambda window, _: str(window.start_ms)).to("out")
    return builder.build()


@pytest.mark.slow
@simulated
async def test_a_window_waits_for_a_paused_instance_but_not_for_an_empty_partition(sim):
    await sim.create("in", 3)
    apps = [sim.instance(per_minute(), EOS).start() for _ in range(3)]
    await sim.until(lambda: all(app.running and len(app.tasks()) == 2 for app in apps), "balance")
    await asyncio.sleep(4)
    await send_at(sim, 0, 0)
    await sim.settle()
    counts = next(
        a for a in apps if any(t.stores and t.offset_sum for t in a.worker.tasks.tasks.values())
    )
    slow = next(app for app in apps if app is not counts)
    behind, ahead = int(slow.tasks()[0][-1]), int(counts.tasks()[0][-1])
    slow.worker.paused = True
    await send_at(sim, behind, 10, 20)
    await send_at(sim, ahead, 30, 70, 600)
    assert await results(sim) == [], "a window closed before a slow task's records"
    slow.worker.paused = False
    assert await results(sim) == [(0, 4), (1, 1)]


@simulated
async def test_a_busy_task_whose_filter_lets_nothing_through_does_not_hold_windows(sim):
    builder = StreamsBuilder()
    grouped = builder.stream("in", key=String()).filter(lambda _, v: v).group_by(lambda *_: "all")
    counts = grouped.windowed_by(
        TimeWindows(timedelta(minutes=1), grace=timedelta(0)), emit="on_window_close"
    ).count()
    counts.to_stream().select_key(lambda window, _: str(window.start_ms)).to("out")
    await sim.create("in", 2)
    await send_at(sim, 0, 0, 70)
    sim.instance(builder.build(), {"source.idle.ms": 60_000}).start()
    for second in range(70, 75):
        await sim.send("in", [(b"k", b"")], partition=1, timestamps_ms=BEGIN + 1_000 * second)
        await asyncio.sleep(1)
    assert await results(sim, 0) == [(0, 1)]


@pytest.mark.slow
@pytest.mark.parametrize("stall", ["pause", "slow step"])
def test_idle_windows_close_only_when_all_input_is_read(stall):
    async def step(value):
        await asyncio.sleep(8 if stall == "slow step" and value == b"5" else 0)
        return value

    async def scenario(sim):
        await sim.create("in", 1)
        topology = per_minute(rekeyed=stall != "pause", step=step, size=timedelta(seconds=1))
        app = sim.instance(topology, {"window.idle.close.ms": 3_000}).start()
        await sim.until(lambda: app.running, "it runs")
        for number in range(30):
            app.worker.paused = stall == "pause" and 5 <= number < 25
            await sim.send("in", [(b"k", b"%d" % number)])
            await asyncio.sleep(0.3)
        assert sum(count for _, count in await results(sim, 10)) == 30

    StreamWorld().run(scenario)


@simulated
async def test_a_restore_keeps_the_windows_that_the_last_commit_left_open(sim):
    await sim.create("in", 1)
    app = sim.instance(per_minute(rekeyed=False), AT_LEAST_ONCE).start()
    await send_at(sim, 0, 0, 1, 2)
    await sim.settle()

    async def lost(*_):
        app.kill()

    app.worker._commit_offsets = lost  # The changelog is written, and the offsets are not.
    await send_at(sim, 0, 3, 600, 1_200)
    await sim.until(lambda: app.life is None, "the crash")
    app.start(lose_state=True)
    assert dict(await results(sim))[0] >= 4, "a final count is too low"


@simulated
async def test_stop_when_drained_stops_after_the_last_windows_have_closed(sim):
    await sim.create("in", 3)
    await send_at(sim, 0, 0, 70, 130)
    await send_at(sim, 1, 5)
    settings = {"stop.when.drained": True, "commit.interval.ms": 60_000}
    settings |= {"transaction.timeout.ms": 70_000}
    apps = [sim.instance(per_minute(), settings).start() for _ in range(2)]
    await sim.until(lambda: all(app.life is None for app in apps), "both stop", 30)
    assert [app.error for app in apps] == [None, None]
    assert await results(sim, 0) == [(0, 2), (1, 1)]


@simulated
async def test_a_pattern_may_match_nothing_at_first(sim):
    builder = StreamsBuilder()
    grouped = builder.stream(pattern("in.*"), key=String()).group_by(lambda key, _: key)
    grouped.count(store="counts").to_stream().to("out", value=Long())
    app = sim.instance(builder.build(), {"metadata.max.age.ms": 500}).start()
    await sim.until(lambda: app.running, "it runs")
    await sim.create("in", 3)
    await sim.send("in", ROUND)
    await sim.until(lambda: len(app.tasks()) == 6, "it has tasks")
    await expect_counts(sim, 1)


@pytest.mark.slow
@pytest.mark.parametrize("when", ["apply", "__init__"])
def test_a_full_disk_stops_the_application_and_deletes_nothing(when, monkeypatch):
    def full(*_):
        raise StorageError("IO error: No space left on device")

    async def scenario(sim):
        app = await counted(sim)
        await app.stop()
        with monkeypatch.context() as patch:
            patch.setattr(JournalStorage, when, full)
            patch.setattr("barnabas.streams.state.directory._remove", None)
            await sim.send("in", ROUND)
            assert "left as it is" in str(await failure(sim, app.start()))
        app.start()
        await expect_counts(sim, 2)

    StreamWorld().run(scenario)


@simulated
async def test_a_timestamp_too_old_for_the_output_goes_to_the_production_handler(sim):
    await sim.create("in", 1)
    await sim.create("out", 1, message_timestamp_before_max_ms="300000")
    now = sim.cluster.ports.clock.wall_ms()
    await sim.send("in", ROUND[:3], timestamps_ms=[now, now - 10 * MINUTE, now])
    sim.instance(copying(), EOS | {"production.exception.handler": "log_and_continue"}).start()
    await sim.settle()
    assert await sim.rows("out") == [ROUND[0], ROUND[2]]
