"""Each late record is counted and copied, and the advice of its warning gives the right result."""

from datetime import timedelta

import pytest

from barnabas.serialization import Json, String
from barnabas.streams import (
    JoinWindows,
    Processor,
    RecordError,
    SessionWindows,
    SlidingWindows,
    StreamsBuilder,
    StreamsError,
    Suppressed,
    TimeWindows,
    TopologyTestDriver,
)

JSON = {"key": String(), "value": Json()}
SECOND = timedelta(seconds=1)
TEN = 10 * SECOND


def both(left, right):
    return [left, right]


def collected(stream, windows, **options):
    return stream.group_by_key().windowed_by(windows).collect(**options)


def windows_of(kind, **options):
    return lambda a, _, more: collected(a, kind(TEN, grace=more, **options)).to_stream()


def joined_windows(a, b, more):
    left = collected(a, TimeWindows(TEN, grace=timedelta(0)), retention=TEN + more)
    return left.join(collected(b, TimeWindows(TEN, grace=9 * TEN)), both).to_stream()


def final_join(a, b, more):
    left, right = (collected(s, TimeWindows(TEN, grace=more), retention=99 * TEN) for s in (a, b))
    return left.left_join(right, both).suppress(Suppressed.until_window_closes()).to_stream()


def delayed_lookup(a, b, more):
    delayed = a.left_join(
        a.filter(lambda *_: False), lambda v, _: v, JoinWindows(TEN, grace=timedelta(0))
    )
    return delayed.join(b.to_table(**({"history_retention": SECOND} if more else {})), both)


def versioned(a, b, more):
    return a.join(b.to_table(history_retention=TEN + more), both)


def run(shape, records, more=0 * SECOND, **settings):
    """A record such as "a15" goes to topic a, with the value 15 at second 15. "+9" is a pause."""
    builder = StreamsBuilder()
    shape(builder.stream("a", **JSON), builder.stream("b", **JSON), more).to("out", value=Json())
    with TopologyTestDriver(builder.build(), late_records_topic_name="late", **settings) as driver:
        for record in records.split():
            topic, second = record[0], int(record[1:])
            if topic == "+":
                driver.advance_wall_clock(second * SECOND)
            else:
                driver.input_topic(topic).pipe("k", second, second * 1_000)
                driver.restart()
        late = driver.output_topic("late", value=Json()).read_records()
        return driver.output_topic("out").read_values(), late


CASES = {
    "tumbling": (windows_of(TimeWindows), "a1 a15 a2", "raise grace=", [1, 2]),
    "hopping": (windows_of(TimeWindows, advance=TEN / 2), "a1 a11 a7", "raise grace=", [1, 7]),
    "sliding": (windows_of(SlidingWindows), "a20 a33 a27", "raise grace=", [20, 27]),
    "session": (windows_of(SessionWindows), "a1 a15 a8", "raise grace=", [1, 15, 8]),
    "join": (
        lambda a, b, more: a.join(b, both, JoinWindows(TEN, grace=more)),
        "a1 a60 b2", "raise grace=", [1, 2],
    ),
    "joined windows": (joined_windows, "a1 a30 b30 b2", "table's retention=", [[1], [2]]),
    "old version": (versioned, "b1 b50 b5 a6", "raise history_retention=", [6, 5]),
    "old lookup": (versioned, "b1 b50 a6", "raise history_retention=", [6, 1]),
    "delayed lookup": (delayed_lookup, "b1 a2 b5 b9 a30", "give the table history_ret", [2, 1]),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_a_late_record_is_reported_and_the_advice_brings_its_result(case, caplog):
    shape, records, advice, result = CASES[case]
    results, late = run(shape, records)
    assert result not in results
    assert advice in caplog.text
    assert late, "a late record was not reported"
    for copy in late:
        second = int(dict(copy.headers)["__streams.late.timestamp"]) // 1_000
        assert copy.value == ([2] if case == "joined windows" else second)
    results, late = run(shape, records, 6 * TEN)
    assert (result in results, late) == (True, [])


@pytest.mark.parametrize(
    ("shape", "wrong", "right"),
    [
        (lambda a, b, more: a.left_join(b, both, JoinWindows(TEN, grace=more)), [1, None], [1, 8]),
        (final_join, [[1], None], [[1], [8]]),
    ],
)
def test_a_record_is_late_if_its_partner_was_emitted_alone(shape, wrong, right):
    results, late = run(shape, "a1 a15 b8 b200 a200")
    assert (wrong in results, [copy.value for copy in late]) == (True, right[1:])
    results, late = run(shape, "a1 a15 b8 b200 a200", TEN)
    assert (wrong in results, right in results, late) == (False, True, [])


def test_a_record_that_is_out_of_order_and_misses_nothing_is_not_late():
    def join(a, b, _):
        return a.left_join(b, both, JoinWindows(after=TEN, grace=timedelta(0)))

    assert run(join, "a50 a53 b52") == ([[50, 52]], [])
    assert run(windows_of(SessionWindows), "a1 a50 a48")[1] == []


def test_a_longer_idle_time_keeps_a_window_open_over_a_pause(caplog):
    shape = windows_of(TimeWindows)
    assert run(shape, "a1 +20 a2", window_idle_close_ms=5_000)[0] == [[1]]
    assert "window.idle.close.ms; raise that" in caplog.text
    assert run(shape, "a1 +20 a2", window_idle_close_ms=30_000) == ([[1], [1, 2]], [])


def test_a_larger_limit_lets_a_future_timestamp_in():
    with pytest.raises(RecordError, match="raise that setting"):
        run(lambda a, *_: a, "a9", start_ms=1, timestamp_after_max_ms=1_000)
    assert run(lambda a, *_: a, "a9", start_ms=1, timestamp_after_max_ms=9_000) == ([9], [])


@pytest.mark.parametrize("limit", ["max_records", "max_bytes"])
def test_a_larger_buffer_lets_suppress_continue(limit):
    def shape(a, _, most):
        rule = Suppressed.until_window_closes(**{limit: most})
        return collected(a, TimeWindows(TEN, grace=TEN)).suppress(rule).to_stream()

    with pytest.raises(StreamsError, match="Raise max_records or max_bytes"):
        run(shape, "a1 a11 a50", 1)
    assert run(shape, "a1 a11 a50", 1_000) == ([[1], [11]], [])


class Backdate(Processor):
    def process(self, record):
        self.context.forward(record.with_timestamp(record.timestamp // 100))


class Small(Processor):
    def process(self, record):
        if record.value < 5:
            self.context.forward(record)


@pytest.mark.parametrize("repartition", [False, True])
@pytest.mark.parametrize(
    ("processor", "records", "result"),
    [(Small, "a1 a2 a50", [1, 2]), (Backdate, "a100 a900 a1000", [100, 900])],
)
def test_the_watermark_passes_through_a_processor_unless_it_sets_timestamps(
    processor, records, result, repartition
):
    def shape(a, *_):
        grouped = (a.process if repartition else a.process_values)(processor).group_by_key()
        return (
            grouped.windowed_by(TimeWindows(TEN, grace=timedelta(0)), emit="on_window_close")
            .collect()
            .to_stream()
        )

    assert run(shape, records) == ([result], [])
