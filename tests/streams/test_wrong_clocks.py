"""A wrong clock harms only its own records. The generated histories have more cases."""

import asyncio
import json
from datetime import timedelta

import pytest

from barnabas.admin import AlterOp, ConfigChange, ConfigResource, ResourceType
from barnabas.streams import Processor, Response, StreamsBuilder, TimeWindows
from barnabas.streams.deployment import reconcile, topic_configs
from barnabas.streams.status import State, metrics_of, process_status
from tests.sim.stream_queries import MINUTE, SERDES
from tests.sim.stream_world import StreamWorld
from tests.streams.simulated import EOS, copying, counted, expect_counts

pytestmark = [pytest.mark.simulated, pytest.mark.slow]

SECONDS = 14


class Restamp(Processor):
    def process(self, record):
        self.context.forward(record.with_timestamp(record.value))


def final_counts(way):
    """For each key and second. A record's value is its time."""
    builder = StreamsBuilder()
    if way == "processor":
        stream = builder.stream("in", **SERDES).process(Restamp)
    else:
        stream = builder.stream("in", **SERDES, timestamp_extractor=lambda _, time, __: time)
    grouped = stream.group_by_key() if way == "direct" else stream.group_by(lambda key, _: key)
    windows = grouped.windowed_by(
        TimeWindows(timedelta(seconds=1), grace=timedelta(0)), emit="on_window_close"
    )
    windows.count().to_stream().select_key(lambda window, _: window.key).to("out", **SERDES)
    return builder.build()


def run(way, errors, settings=None, seconds=SECONDS):
    """Each second, each partition gets a record whose clock is off by `errors(second)[partition]`.

    Returns how many results the records with the right time have had, before the input ends.
    """

    async def scenario(sim):
        await sim.create("in", len(errors(0)))
        await sim.create("out", 1)
        given = {"source.idle.ms": 1_500, "allow.split.keys": True} | (settings or {})
        app = sim.instance(final_counts(way), given).start()
        await sim.until(lambda: app.running, "it runs")
        clock = app.worker.context.clock
        for second in range(seconds):
            for partition, error in enumerate(errors(second)):
                row = b"wrong" if error else b"k%d" % partition, b"%d" % (clock.wall_ms() + error)
                await sim.send("in", [row], partition=partition)
            await asyncio.sleep(1)
        assert app.error is None
        counts = {}
        for key, value in await sim.rows("out"):
            counts[key.decode()] = counts.get(key.decode(), 0) + json.loads(value)
        return counts

    return StreamWorld().run(scenario)


@pytest.mark.parametrize(
    ("way", "minutes"),
    [("direct", 20), ("repartition", 20), ("processor", 20), ("repartition", 9_000)],
)
def test_one_record_from_the_future_makes_no_other_late(way, minutes, caplog):
    counts = run(way, lambda second: [minutes * MINUTE * (second == 2), 0])
    assert min(counts.get(key, 0) for key in ("k0", "k1")) >= SECONDS - 5, "records are missing"
    assert "timestamp.skew.max.ms" in caplog.text


@pytest.mark.parametrize("minutes", [20, -20])
def test_results_do_not_wait_for_a_partition_whose_clock_goes_wrong(minutes, caplog):
    counts = run("repartition", lambda second: [minutes * MINUTE * (second > 1), 0])
    assert counts.get("k1", 0) >= SECONDS - 6, "the results have stopped"
    assert ("in-0 stays far behind" if minutes < 0 else "far ahead") in caplog.text


def test_an_idle_partition_whose_last_record_was_far_ahead_delays_no_result():
    async def scenario(sim):
        await sim.create("in", 2)
        await sim.create("out", 1)
        builder = StreamsBuilder()
        stream = builder.stream("in", **SERDES)
        for _ in range(2):
            windows = TimeWindows(timedelta(seconds=1), grace=timedelta(0))
            counts = stream.group_by_key().windowed_by(windows, emit="on_window_close").count()
            stream = counts.to_stream().select_key(lambda window, _: window.key)
        stream.to("out", **SERDES)
        app = sim.instance(builder.build(), {"source.idle.ms": 500}).start()
        now = app.host.ports.clock.wall_ms()
        await sim.send("in", [(b"wrong", b"1")], partition=0, timestamps_ms=[now + 20 * MINUTE])
        times = [now + 40_000, now + 50_000, now + 55_000]
        await sim.send("in", [(b"right", b"1")] * 3, partition=1, timestamps_ms=times)
        await sim.until(lambda: sim.rows("out"), "the first window is closed", 15)

    StreamWorld().run(scenario)


def copied(times, *, behind_ms=0, extracts=False, settings=None, **input_configs):
    """Copies records whose times are so far ahead of the brokers' clock. Returns those that arrive."""
    builder = StreamsBuilder()
    extractor = (lambda _, time, __: time + 5) if extracts else None
    builder.stream("in", **SERDES, timestamp_extractor=extractor).to("out", **SERDES)

    async def scenario(sim):
        await sim.create("in", 1, **input_configs)
        await sim.create("out", 1)
        app = sim.instance(builder.build(), settings)
        now = app.host.ports.clock.wall_ms()
        app.host.ports.clock.skew_ms -= behind_ms
        rows = [(b"k", b"%d" % (now + time)) for time in times]
        await sim.send("in", rows, timestamps_ms=[now + time for time in times])
        app.start()
        await asyncio.sleep(10)
        assert app.error is None
        assert extracts or not app.worker.collector.times.restamped
        return [int(value) - now for _, value in await sim.rows("out")]

    return StreamWorld().run(scenario)


@pytest.mark.parametrize("extracts", [False, True])
@pytest.mark.parametrize("minutes", [30, 61, 24 * 60])
@pytest.mark.parametrize("handler", [{}, {"deserialization.exception.handler": "log_and_fail"}])
def test_an_application_whose_own_clock_is_behind_skips_nothing(minutes, extracts, handler):
    times = [-3_000 * MINUTE, -2, -1, 0]
    assert copied(times, behind_ms=minutes * MINUTE, extracts=extracts, settings=handler) == times


def test_an_explicit_timestamp_limit_uses_the_applications_clock():
    with pytest.raises(AssertionError, match="TooFarAhead"):
        copied([0], behind_ms=61 * MINUTE, settings={"timestamp.after.max.ms": 60 * MINUTE})


def test_a_handler_that_the_user_has_named_decides_on_a_record_far_ahead():
    setting, times = "deserialization.exception.handler", [0, 9_000 * MINUTE, 1]
    with pytest.raises(AssertionError, match="TooFarAhead"):
        run("direct", lambda _: [9_000 * MINUTE], {setting: "log_and_fail"})
    options = {"extracts": True, "message_timestamp_after_max_ms": str(2**62)}
    assert copied(times, settings={setting: lambda *_: Response.RESUME}, **options) == [0, 1]
    assert copied(times, settings={setting: "log_and_continue"}, **options) == times


def test_a_limit_and_a_handler_skip_a_record_far_ahead():
    skip = {
        "timestamp.after.max.ms": MINUTE,
        "deserialization.exception.handler": "log_and_continue",
    }
    assert copied([0, 30 * MINUTE, 1], settings=skip) == [0, 1]


@pytest.mark.parametrize("guarantee", ["at_least_once", "exactly_once_v2"])
@pytest.mark.parametrize(("limit", "kept"), [(0, 0), (60, 1), (10_000, 2)])
def test_only_a_time_that_the_output_would_refuse_moves_to_a_header(limit, kept, guarantee, caplog):
    builder = StreamsBuilder()
    stream = builder.stream("in", **SERDES, timestamp_extractor=lambda _, time, __: time)
    stream.repartition().to_table(store="last", caching=False).to_stream().to("out")

    async def scenario(sim):
        await sim.create("in", 1)
        await sim.create("out", 1, message_timestamp_after_max_ms=str(limit * MINUTE))
        now = sim.cluster.ports.clock.wall_ms()
        times = [now + 30 * MINUTE, now + 120 * MINUTE, now * 1_000]
        await sim.send("in", [(b"k", b"%d" % time) for time in times])
        app = sim.instance(builder.build(), {"processing.guarantee": guarantee}).start()
        await sim.settle()
        assert [each.timestamp for each in (await sim.read("app-last-changelog"))[0]] == times
        results = (await sim.read("out"))[0]
        assert [(r.timestamp, r.headers) for r in results[:kept]] == [(t, ()) for t in times[:kept]]
        for result, time in zip(results[kept:], times[kept:], strict=True):
            assert now <= result.timestamp < now + MINUTE
            assert dict(result.headers) == {"__streams.original.timestamp": b"%d" % time}
        metrics = metrics_of([process_status(app.worker, State.RUNNING)], State.RUNNING)
        assert (metrics.value("restamped_records_total"), app.worker.rollbacks) == (3 - kept, 0)

    StreamWorld().run(scenario)
    assert "raise the topic's message.timestamp.after.max.ms" in caplog.text


def test_a_limit_that_is_lowered_while_the_application_runs_drops_nothing():
    async def scenario(sim):
        await sim.create("in", 1)
        sim.instance(copying(), EOS).start()
        out = ConfigResource(ResourceType.TOPIC, "out")
        lower = ConfigChange("message.timestamp.after.max.ms", AlterOp.SET, "1000")
        for _ in range(2):
            ahead = sim.cluster.ports.clock.wall_ms() + 30 * MINUTE
            await sim.send("in", [(b"k", b"v")], timestamps_ms=ahead)
            await sim.settle()
            await sim.client(sim.admin.incremental_alter_configs({out: [lower]}))
        assert [len(each.headers) for each in (await sim.read("out"))[0]] == [0, 1]

    StreamWorld().run(scenario)


def test_an_application_starts_on_a_broker_that_does_not_know_the_limit(monkeypatch, caplog):
    for module in (reconcile, topic_configs):
        monkeypatch.setattr(module, "TIME_LIMIT", "unknown.limit.ms")

    async def scenario(sim):
        await (app := await counted(sim)).stop()
        app.start()
        await expect_counts(sim, 1)

    StreamWorld().run(scenario)
    assert "Cannot correct" not in caplog.text


def test_a_larger_skew_waits_for_a_slow_partition_and_reports_it(caplog):
    settings = {"timestamp.skew.max.ms": 30 * MINUTE}
    counts = run("repartition", lambda _: [-20 * MINUTE, 0], settings)
    assert list(counts) == ["wrong"]
    assert counts["wrong"] >= SECONDS - 5
    assert "Records of in-1 wait" in caplog.text


def test_windows_close_by_the_wall_clock_if_all_records_are_ahead():
    counts = run("direct", lambda _: [4_000], {"timestamp.skew.max.ms": 2_000})
    assert counts["wrong"] >= SECONDS - 9


def test_results_that_wait_for_a_paused_instance_name_its_partition(caplog):
    async def scenario(sim):
        await sim.create("in", 2)
        app = sim.instance(final_counts("repartition")).start()
        await sim.until(lambda: app.running, "it runs")
        app.worker.paused = True
        await sim.send("in", [(b"k", b"1")], partition=1)
        await sim.until(lambda: "wait for in-1" in caplog.text, "it says what it waits for", 30)

    StreamWorld().run(scenario)
