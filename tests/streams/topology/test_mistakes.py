"""A mistake in a program, or a wrong timestamp, gets a message that names it."""

import asyncio
import errno
from datetime import UTC, datetime, timedelta

import pytest

from barnabas.serialization import Json, Long, String
from barnabas.streams import (
    Processor,
    PunctuationType,
    Record,
    RecordError,
    SessionWindows,
    StreamsBuilder,
    StreamsError,
    TimeWindows,
    TopologyTestDriver,
    log_and_continue,
)

JSON = {"key": String(), "value": Json()}
MINUTE = timedelta(minutes=1)
NOW = 1_700_000_000_000
SKIP = {
    f"{s}_exception_handler": log_and_continue
    for s in ("deserialization", "processing", "production")
}


def driver_of(add_steps, source=JSON, **settings):
    builder = StreamsBuilder()
    add_steps(builder.stream("in", **source))
    return TopologyTestDriver(builder.build(), **settings)


def error_of(add_steps, source=JSON, **settings):
    with pytest.raises((StreamsError, TypeError)) as raised:  # noqa: PT012, SIM117
        with driver_of(add_steps, source, **settings) as driver:
            driver.input_topic("in", **JSON).pipe("k", {"n": 1})
            driver.advance_wall_clock(MINUTE)
    return str(raised.value)


async def later():
    return 1


def forgot(*_):
    return later()


def processor(**methods):
    return type("Mine", (Processor,), {"process": lambda *_: None} | methods)


def scheduling(punctuator):
    return processor(
        init=lambda _, c: c.schedule(MINUTE, PunctuationType.WALL_CLOCK_TIME, punctuator) and None
    )


STEPS = [
    "filter",
    "filter_not",
    "map",
    "map_values",
    "select_key",
    "flat_map",
    "flat_map_values",
    "foreach",
]


@pytest.mark.parametrize(
    "add_steps",
    [
        *(lambda s, step=step: getattr(s, step)(forgot) for step in STEPS),
        lambda s: s.split().branch(forgot),
        lambda s: s.to(forgot),
        lambda s: s.to_table().filter(forgot),
        lambda s: s.left_join(s.to_table(), forgot),
        lambda s: s.group_by_key().aggregate(int, forgot),
        lambda s: s.process(processor(process=forgot)),
        lambda s: s.process(processor(init=forgot)),
        lambda s: s.process(scheduling(forgot)),
    ],
)
def test_a_coroutine_that_nothing_awaits_stops_even_an_application_that_skips(add_steps):
    assert "would never be awaited" in error_of(add_steps, **SKIP)


def no_return(_key, value, seen):
    seen.append(value)


@pytest.mark.parametrize(
    ("add_steps", "source", "words"),
    [
        (lambda s: s.group_by_key().aggregate(list, no_return), JSON, "no `return`"),
        (
            lambda s: s.group_by_key().aggregate(list, lambda _, v, a: a.append(v)),
            JSON,
            "no `return`",
        ),
        (lambda s: s.filter(lambda value: value), JSON, "(key, value), but <lambda> takes (value)"),
        (lambda s: s.map_values(lambda _, value: value), JSON, "arguments (value)"),
        (lambda s: s.group_by_key().reduce(no_return), JSON, "(so_far, value)"),
        (lambda s: s.to("out", value=Long()), JSON, "pass value="),
        (lambda s: s.group_by_key().aggregate(list, lambda *_: [], value=Long()), JSON, "value="),
        (lambda s: s.to("out"), {"value": Long()}, "serdes of its source"),
        (lambda s: s.map_values(lambda v: v["n"]), {}, "value=Json()"),
        (lambda s: s.map_values(lambda v: v.get("n")), {"value": String()}, "value=Json()"),
        (lambda s: s.process(processor(init=lambda *_: 1 / 0)), JSON, "init of"),
    ],
)
def test_a_beginners_mistake_has_its_own_message(add_steps, source, words):
    message = error_of(add_steps, source)
    assert words in message
    assert "log_and_continue" not in message


def test_an_aggregator_may_delete_its_key_on_purpose():
    def close(_key, _value, seen):
        seen.clear()
        return None  # noqa: RET501

    with driver_of(lambda s: s.group_by_key().aggregate(list, close, store="s")) as driver:
        driver.input_topic("in").pipe("k", 1)
        assert driver.store("s").get("k") is None


@pytest.mark.parametrize("error", [MemoryError(), OSError(errno.EMFILE, "Too many open files")])
def test_a_lack_of_resources_skips_no_record(error):
    def step(_value):
        raise error

    assert "offset 0" in error_of(lambda s: s.map_values(step), **SKIP)


async def cancelled(value):
    if value == 1:
        raise asyncio.CancelledError
    return value


def cancelled_future(value):
    if value == 1:
        raise asyncio.CancelledError
    return value


@pytest.mark.parametrize("step", [cancelled, cancelled_future])
def test_a_cancelled_call_is_an_error_of_its_record(step):
    records = [Record("k", n, 0) for n in range(3)]
    with driver_of(lambda s: s.map_values(step).to("out"), **SKIP) as driver:
        driver.input_topic("in").pipe_batch(records)
        assert driver.output_topic("out").read_values() == [0, 2]
    with (
        driver_of(lambda s: s.map_values(step)) as driver,
        pytest.raises(RecordError, match="offset 1"),
    ):
        driver.input_topic("in").pipe_batch(records)


def windowed(stream):
    stream.group_by_key().windowed_by(TimeWindows(MINUTE, grace=timedelta(0))).count(store="counts")


def test_a_time_far_ahead_closes_no_window_and_is_a_bad_record_only_by_choice():
    with driver_of(windowed, start_ms=NOW, **SKIP) as driver:
        driver.input_topic("in").pipe_batch(
            [Record("k", 1, time) for time in (NOW, NOW * 1_000, NOW)]
        )
        assert [count for _, count in driver.store("counts").all()] == [2, 1]
    driver = driver_of(windowed, start_ms=NOW, timestamp_after_max_ms=1_000)
    with driver, pytest.raises(RecordError, match=r"offset 0.*timestamp\.after\.max\.ms"):
        driver.input_topic("in").pipe("k", 1, NOW + 1_001)


def test_a_warning_about_a_late_record_has_both_times_and_a_cause(caplog):
    with driver_of(windowed, start_ms=NOW) as driver:
        for time in (NOW + 600_000, NOW):
            driver.input_topic("in").pipe("k", 1, time)
    assert (
        f"Its time is {NOW} (2023-11-14 22:13:20 UTC), and the watermark is {NOW + 600_000}"
        in caplog.text
    )
    assert "a time in the future" in caplog.text


def test_a_none_key_from_group_by_counts_as_dropped():
    with driver_of(lambda s: s.group_by(lambda *_: None).count()) as driver:
        driver.input_topic("in").pipe("k", 1)
        assert driver.metrics["dropped"] == 1


def test_an_extractor_may_return_a_datetime_and_loses_no_delete():
    builder = StreamsBuilder()
    at = {"timestamp_extractor": lambda _k, row, _t: datetime.fromisoformat(row["at"])}
    builder.table("in", **JSON, **at).to_stream().to("out")
    with TopologyTestDriver(builder.build(), **SKIP) as driver:
        for value in ({"at": "2020-01-01T00:00Z"}, {"at": "2020-01-02T00:00"}, None):
            driver.input_topic("in").pipe("k", value, NOW)
        time = datetime(2020, 1, 1, tzinfo=UTC).timestamp() * 1_000
        found = [(r.value is None, r.timestamp) for r in driver.output_topic("out").read_records()]
        assert found == [(False, time), (True, time)]


@pytest.mark.parametrize(("dropped_at", "joined"), [(6, [9]), (7, [])])
def test_a_dropped_record_moves_the_watermark_of_a_join_like_any_other(dropped_at, joined):
    builder = StreamsBuilder()
    prices = builder.table("prices", history_retention=MINUTE, **JSON)
    builder.stream("in", **JSON).join(prices, max, grace=MINUTE / 30).to("out")
    with TopologyTestDriver(builder.build()) as driver:
        for topic, value, time in [
            ("in", 0, 5),
            ("in", None, dropped_at),
            ("prices", 9, 4),
            ("in", 0, 9),
        ]:
            driver.input_topic(topic).pipe("k", value, time * 1_000)
        assert driver.output_topic("out").read_values() == joined


@pytest.mark.parametrize(
    ("measure", "result"), [("sum", 9), ("mean", 3), ("min", 1), ("max", 6), ("collect", [2, 6, 1])]
)
def test_built_in_aggregations_leave_none_out_and_merge_sessions(measure, result):
    def add_steps(stream):
        grouped = stream.group_by_key()
        for topic, each in {
            "all": grouped,
            "sessions": grouped.windowed_by(SessionWindows(MINUTE, grace=MINUTE)),
        }.items():
            getattr(each, measure)(lambda value: value["n"]).to_stream().to(topic)

    with driver_of(add_steps) as driver:
        for number, time in [(None, 0), (2, 0), (6, 100_000), (1, 50_000), (None, 60_000)]:
            driver.input_topic("in").pipe("k", {"n": number}, time)
        assert [driver.output_topic(t).read_values()[-1] for t in ("all", "sessions")] == [
            result
        ] * 2


def test_calls_for_one_key_do_not_overlap_with_order_by_key():
    done = []

    async def save(key, value):
        for _ in range(9 - value):
            await asyncio.sleep(0)
        done.append((key["id"], value))

    source = {"key": Json(), "value": Json()}
    with driver_of(lambda s: s.foreach(save, order_by_key=True), source) as driver:
        driver.input_topic("in").pipe_batch(Record({"id": n % 2}, n, 0) for n in range(6))
    assert sorted(done, key=lambda each: each[0]) == sorted(done)
    assert done[0] == (1, 1)
