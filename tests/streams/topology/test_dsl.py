"""Error handlers, stores, the Processor API and mistakes, through the test driver."""

import asyncio
import io
import re
from datetime import timedelta

import pyarrow.compute as pc
import pytest

from barnabas.client.processing.dead_letters import read_reason
from barnabas.serialization import Json, Long, String
from barnabas.streams.testing import TopologyTestDriver
from barnabas.streams.topology import (
    JoinWindows,
    Processor,
    PunctuationType,
    Record,
    RecordError,
    SessionWindows,
    Stores,
    StreamsBuilder,
    StreamsError,
    Suppressed,
    TimeWindows,
    Topology,
    TopologyError,
    ValueTransformer,
    Windowed,
    log_and_continue,
)

TEXT = {"key": String(), "value": String()}
MS = timedelta(milliseconds=1)
SKIP = {
    **{
        f"{s}_exception_handler": log_and_continue
        for s in ("deserialization", "processing", "production")
    },
    "errors_dead_letter_queue_topic_name": "dead",
}


def dead_offsets(driver):
    letters = driver.output_topic("dead").read_records()
    return sorted(int(dict(letter.headers)["__streams.errors.offset"]) for letter in letters)


def test_each_handler_skips_its_record_and_other_branches_continue():
    builder = StreamsBuilder()
    numbers = builder.stream("in", value=Json())
    numbers.map_values(lambda n: 10 // n).to("tenths", value=Long())
    numbers.to("all")
    with TopologyTestDriver(builder.build(), **SKIP) as driver:
        texts = ["5", "{", "0", "0.5", "2"]
        driver.input_topic("in", value=String()).pipe_batch(Record(None, t, 0) for t in texts)
        assert driver.output_topic("tenths").read_values() == [2, 5]
        assert driver.output_topic("all").read_values() == [5, 0, 0.5, 2]
        assert dead_offsets(driver) == [1, 2, 3]
        assert driver.metrics["dropped"] == 3


def test_a_dead_letter_has_a_new_timestamp_and_the_original_in_its_headers():
    builder = StreamsBuilder()
    builder.stream("in", value=Long()).to("out")
    with TopologyTestDriver(builder.build(), **SKIP) as driver:
        driver.advance_wall_clock(timedelta(days=30))
        driver.input_topic("in", value=String()).pipe(None, "x", 7)
        (letter,) = driver.output_topic("dead").read_records()
    assert letter.timestamp >= 10**9
    assert read_reason(letter.headers).timestamp == 7


def test_a_failure_still_writes_its_dead_letter():
    builder = StreamsBuilder()
    builder.stream("in", value=Long()).to("out")
    with TopologyTestDriver(builder.build(), errors_dead_letter_queue_topic_name="dead") as driver:
        with pytest.raises(RecordError, match=r"Deserialization failed .* offset 0.*8 bytes"):
            driver.input_topic("in", value=String()).pipe(None, "x")
        assert driver.output_topic("dead").read_values() == [b"x"]


@pytest.mark.parametrize("value", [float("nan"), {"a": [float("inf")]}, object()])
def test_a_value_that_is_not_valid_json_is_not_written(value):
    builder = StreamsBuilder()
    builder.stream("in", value=Json()).map_values(lambda _: value).to("out")
    with (
        TopologyTestDriver(builder.build()) as driver,
        pytest.raises(RecordError, match="Production"),
    ):
        driver.input_topic("in").pipe(None, 1)


@pytest.mark.parametrize(
    ("decimals", "text"), [(False, "0.12345678901234567890123"), (True, "1.10")]
)
def test_json_numbers_keep_their_digits_through_a_store(decimals, text):
    builder = StreamsBuilder()
    table = builder.table("in", key=String(), value=Json(decimals=decimals), store="rows")
    table.to_stream().to("out")
    with TopologyTestDriver(builder.build()) as driver:
        driver.input_topic("in", value=String()).pipe("k", text)
        assert driver.output_topic("out", value=String()).read_values() == [text]


def test_an_aggregate_that_its_serde_would_change_stops_even_a_skipping_task():
    builder = StreamsBuilder()
    grouped = builder.stream("in", **TEXT).group_by_key()
    grouped.aggregate(set, lambda _, value, seen: seen | {value}, store="seen", value=Json())
    with (
        TopologyTestDriver(builder.build(), **SKIP) as driver,
        pytest.raises(StreamsError, match="'seen' cannot serialize a set"),
    ):
        driver.input_topic("in").pipe("k", "v")


def test_an_async_filter_runs_inside_an_event_loop_and_skips_failures():
    async def odd(_key, value):
        await asyncio.sleep(0)
        return int(value) % 2

    async def main():
        builder = StreamsBuilder()
        builder.stream("in", **TEXT).filter(odd).to("out")
        with TopologyTestDriver(builder.build(), **SKIP) as driver:
            driver.input_topic("in").pipe_batch(Record("k", value, 0) for value in "12x3")
            return driver.output_topic("out").read_values(), dead_offsets(driver)

    assert asyncio.run(main()) == (["1", "3"], [2])


def test_a_batch_step_keeps_rows_together_and_finds_the_record_at_fault():
    def invert(batch):
        return batch.append_column("inverse", pc.divide(12, batch["n"])).sort_by(
            [("n", "descending")]
        )

    builder = StreamsBuilder()
    builder.stream("in", key=String(), value=Json()).map_batches(invert).to("out")
    with TopologyTestDriver(builder.build(), **SKIP) as driver:
        source = driver.input_topic("in")
        source.pipe_batch(Record(f"k{n}", {"n": n}, n, (("h", b"%d" % n),)) for n in (2, 3, 0, 4))
        assert driver.output_topic("out").read_records() == [
            Record(f"k{n}", {"n": n, "inverse": 12 // n}, n, (("h", b"%d" % n),)) for n in (3, 2, 4)
        ]
        assert dead_offsets(driver) == [2]


def test_idle_time_closes_suppressed_sessions_and_outer_joins_only_if_configured():
    def results(**settings):
        builder = StreamsBuilder()
        stream = builder.stream("in", **TEXT)
        sessions = (
            stream.group_by_key().windowed_by(SessionWindows(100 * MS, grace=timedelta(0))).count()
        )
        sessions.suppress(Suppressed.until_window_closes()).to_stream().to("sessions")
        other = builder.stream("other", **TEXT)
        stream.left_join(
            other, lambda a, b: f"{a}{b}", JoinWindows(100 * MS, grace=timedelta(0))
        ).to("joined")
        with TopologyTestDriver(builder.build(), **settings) as driver:
            driver.input_topic("in").pipe("k", "v", 5)
            for step in (60, 40, 1):
                driver.advance_wall_clock(step * MS)
                yield driver.output_topic("sessions").read() + driver.output_topic("joined").read()

    assert list(results()) == [[], [], []]
    closed = [(Windowed("k", 5, 5), 1), ("k", "vNone")]
    assert list(results(window_idle_close_ms=50)) == [[], [], closed]


def test_a_record_goes_to_late_records_only_if_all_its_windows_have_closed():
    builder = StreamsBuilder()
    windows = (
        builder.stream("in", **TEXT)
        .group_by_key()
        .windowed_by(TimeWindows(10 * MS, advance=5 * MS, grace=timedelta(0)))
    )
    windows.count()
    windows.late_records().to("late")
    with TopologyTestDriver(builder.build()) as driver:
        for time in (20, 16, 12):
            driver.input_topic("in").pipe("k", str(time), time)
        assert driver.output_topic("late").read() == [("k", "12")]
        assert (driver.metrics["late"], driver.metrics["dropped"]) == (2, 3)


def test_a_left_join_with_grace_takes_a_null_key_and_waits_for_the_table():
    builder = StreamsBuilder()
    table = builder.table("table", **TEXT, history_retention=100 * MS)
    builder.stream("in", **TEXT).left_join(table, lambda a, b: f"{a}{b}", grace=5 * MS).to("out")
    with TopologyTestDriver(builder.build()) as driver:
        driver.input_topic("in").pipe("k", "a", 10)
        driver.input_topic("table").pipe("k", "!", 9)
        driver.input_topic("in").pipe(None, "b", 15)
        assert driver.output_topic("out").read_values() == ["a!", "bNone"]


def test_either_input_of_a_cogroup_closes_the_others_windows():
    builder = StreamsBuilder()
    a, b = (builder.stream(topic, **TEXT).group_by_key() for topic in "ab")
    both = a.cogroup(lambda _, v, total: total + v).cogroup(b, lambda _, v, total: v + total)
    both.windowed_by(TimeWindows(10 * MS, grace=timedelta(0)), emit="on_window_close").aggregate(
        str
    ).to_stream().to("out")
    with TopologyTestDriver(builder.build()) as driver:
        for topic, time, closed in [
            ("b", 10, []),
            ("a", 20, ["b"]),
            ("b", 21, []),
            ("b", 30, ["ba"]),
        ]:
            driver.input_topic(topic).pipe("k", topic, time)
            assert driver.output_topic("out").read_values() == closed


def test_a_transformer_keeps_state_and_its_table_can_be_joined():
    class Numbered(ValueTransformer):
        def transform(self, key, value):
            seen = self.context.store("seen")
            seen.put(key, (seen.get(key) or 0) + 1)
            return f"{value}#{seen.get(key)}"

    builder = StreamsBuilder().add_state_store(Stores.key_value("seen", key=String(), value=Long()))
    table = builder.table("table", **TEXT).transform_values(Numbered, stores=["seen"], store="rows")
    builder.stream("in", **TEXT).join(table, str.__add__).to("out")
    with TopologyTestDriver(builder.build()) as driver:
        for topic, value in [("table", "a"), ("table", "b"), ("in", "x")]:
            driver.input_topic(topic).pipe("k", value)
        assert driver.output_topic("out").read_values() == ["xb#2"]


class Idle(Processor):
    def process(self, record):
        pass


def driver_with(store):
    topology = Topology().add_source("source", "in")
    return TopologyTestDriver(topology.add_processor("idle", Idle, "source", stores=[store]))


@pytest.mark.parametrize("caching", [False, True])
def test_key_value_scans_see_unflushed_changes(caching):
    with driver_with(Stores.key_value("s", **TEXT, caching=caching)) as driver:
        driver.store("s").put_all([("a", "1"), ("ab", "2"), ("b", "3")])
        driver.restart()
        store = driver.store("s")
        assert (store.delete("ab"), store.put_if_absent("a", "x")) == ("2", "1")
        store.put("ac", "4", 7)
        assert list(store.prefix("a")) == [("a", "1"), ("ac", "4")]
        assert list(store.range("ab", "b", reverse=True)) == [("b", "3"), ("ac", "4")]
        assert store.get_with_timestamp("ac") == ("4", 7)


def test_an_lru_store_deletes_the_least_recently_used():
    with driver_with(Stores.lru("s", 2, **TEXT)) as driver:
        store = driver.store("s")
        store.put_all([("a", "1"), ("b", "2")])
        store.get("a")
        store.put("c", "3")
        driver.restart()
        assert dict(driver.store("s").all()) == {"a": "1", "c": "3"}


def test_a_window_store_keeps_duplicates_over_a_restart_and_expires():
    with driver_with(
        Stores.window("s", 100_000 * MS, MS, retain_duplicates=True, **TEXT)
    ) as driver:
        for value, start in [("a", 5), ("b", 5), ("c", 90_000)]:
            driver.store("s").put("k", value, start)
            driver.restart()
        store = driver.store("s")
        assert [value for _, value in store.fetch("k", reverse=True)] == ["c", "b", "a"]
        store.put("other", "d", 100_005)
        assert [value for _, value in store.all()] == ["c", "d"]
        assert list(store.fetch_all(last_key="l")) == [(Windowed("k", 90_000, 90_001), "c")]


def test_a_session_store_finds_overlapping_sessions():
    with driver_with(Stores.session("s", 100 * MS, **TEXT)) as driver:
        store = driver.store("s")
        for start in (0, 10, 20):
            store.put(Windowed("k", start, start + 5), str(start))
        store.remove(Windowed("k", 0, 5))
        assert store.find_sessions("k", 5, 19) == [(Windowed("k", 10, 15), "10")]
        assert list(store.all()) == list(store.fetch("k")) != []


def test_a_versioned_store_serves_reads_within_its_history_retention():
    with driver_with(Stores.versioned("s", 20 * MS, **TEXT)) as driver:
        for value, time in [("a", 10), ("c", 30), (None, 25), ("b", 20)]:
            assert driver.store("s").put("k", value, time)
        driver.restart()
        store = driver.store("s")
        assert not store.put("k", "old", 9)
        assert [store.get("k", time) for time in (19, 25)] == [("a", 10, None), None]
        assert store.history("k") == [("a", 10, 20), ("b", 20, 25), ("c", 30, None)]


def test_processors_forward_by_name_read_global_stores_and_cancel_punctuators():
    class Load(Processor):
        def process(self, record):
            self.context.store("routes").put(record.key, record.value)

    class Route(Processor):
        def init(self, context):
            self.once = context.schedule(MS, PunctuationType.WALL_CLOCK_TIME, self.tick, start_ms=5)

        def tick(self, time):
            self.context.forward(Record("tick", str(time), time), to="a")
            self.once.cancel()

        def process(self, record):
            place = record.with_value(self.context.record_metadata.topic)
            self.context.forward(place, to=self.context.store("routes").get(record.key))

    topology = Topology().add_source("source", re.compile("in-.*"), **TEXT)
    topology.add_processor("route", Route, "source")
    topology.add_sink("a", "out-a", "route", **TEXT).add_sink("b", "out-b", "route", **TEXT)
    topology.add_global_store(Stores.key_value("routes", **TEXT), "global", "routes", "load", Load)
    with TopologyTestDriver(topology) as driver:
        driver.input_topic("routes").pipe("k", "b")
        driver.input_topic("in-1").pipe("k", "v")
        for _ in range(3):
            driver.advance_wall_clock(4 * MS)
        assert driver.output_topic("out-a").read() == [("tick", "8")]
        assert driver.output_topic("out-b").read() == [("k", "in-1")]
        with pytest.raises(StreamsError, match="read-only"):
            driver.store("routes").put("k", "a")


def test_mermaid_keeps_names_as_text_and_print_writes_lines():
    builder, lines = StreamsBuilder(), io.StringIO()
    builder.stream(re.compile('a|"]<b>'), **TEXT).print("seen", file=lines)
    assert '[/"a#124;#34;#93;#60;b#62;"/]' in builder.build().describe().mermaid()
    with TopologyTestDriver(builder.build()) as driver:
        driver.input_topic("a").pipe("k", "\x1b[2J")
    assert lines.getvalue() == "[seen]: 'k', '\\x1b[2J'\n"


@pytest.mark.parametrize(
    ("mistake", "advice"),
    [
        (lambda b, _: b.stream("x", key=String), r"String\(\), not the class"),
        (lambda b, _: b.table("in"), "already read"),
        (lambda b, _: b.stream("orders.*"), "re.compile"),
        (lambda _, s: s.group_by_key().count(stor="x"), "Did you mean 'store'"),
        (lambda _, s: s.group_by_key().aggregate(0, max), "lambda: 0"),
        (
            lambda _, s: s.group_by_key().windowed_by(TimeWindows(60, grace=timedelta(0))),
            "timedelta",
        ),
        (
            lambda _, s: (
                s.group_by_key()
                .windowed_by(SessionWindows(MS, grace=timedelta(0)))
                .aggregate(int, max)
            ),
            "merger",
        ),
        (
            lambda _, s: s.to_table().suppress(Suppressed.until_window_closes()),
            "windows that close",
        ),
        (lambda _, s: s.join(s, max), "JoinWindows"),
        (lambda b, s: s.join(b.table("t"), max, grace=MS), "history_retention"),
        (lambda _, s: s.merge(StreamsBuilder().stream("x")), "different builders"),
        (lambda _, s: s.process(Idle()), "each task needs its own"),
        (lambda _, s: s.process(Idle, stores=["absent"]), "add_state_store"),
        (lambda _, s: s.to_table().map_values(asyncio.sleep), "cannot be async"),
        (lambda _, s: [s.to_table(store="twice") for _ in range(2)], "Two stores"),
    ],
)
def test_a_mistake_is_refused_with_advice(mistake, advice):
    builder = StreamsBuilder()
    stream = builder.stream("in")
    with pytest.raises((TypeError, TopologyError), match=advice):  # noqa: PT012
        mistake(builder, stream)
        builder.build().plan("app")
