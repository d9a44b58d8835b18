"""Several aggregates at once, decimals and times in aggregates, and records far in the future."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest

from barnabas.serialization import Json, String
from barnabas.streams import (
    JoinWindows,
    LocalDayWindows,
    Measure,
    SessionWindows,
    SlidingWindows,
    StreamsBuilder,
    TimeWindows,
    TopologyTestDriver,
)

SECOND = timedelta(seconds=1)
NOON = datetime(2024, 5, 1, 12, 0, 0, 1, UTC)
SHAPES = {
    "all": lambda grouped: grouped,
    "rolling": lambda grouped: grouped.rolling(3),
    "tumbling": lambda grouped: grouped.windowed_by(TimeWindows(9 * SECOND, grace=timedelta(0))),
    "sessions": lambda grouped: grouped.windowed_by(SessionWindows(SECOND, grace=9 * SECOND)),
}
COLUMNS = {
    "sum": (lambda payment: payment.amount, Decimal("19.30")),
    "mean": (lambda payment: payment.amount, Decimal("9.65")),
    "min": (lambda payment: payment.at.date(), NOON.date()),
    "max": (lambda payment: payment.at, NOON + 2 * SECOND),
    "collect": (lambda payment: payment.amount and {"a": [NOON]}, [{"a": [NOON]}] * 2),
}


@dataclass
class Payment:
    amount: Decimal | None
    at: datetime


def last_result(aggregate):
    """As the next task gets it, and as text in an output topic."""
    builder, seen = StreamsBuilder(), []
    results = aggregate(builder.stream("in", key=String(), value=Json(Payment)).group_by_key())
    stream = results.to_stream() if hasattr(results, "to_stream") else results
    stream.drop_tombstones().repartition().peek(lambda _, value: seen.append(value)).to("out")
    with TopologyTestDriver(builder.build()) as driver:
        for second, amount in ((0, Decimal("9.10")), (2, None), (1, Decimal("10.20"))):
            payment = Payment(amount, NOON + second * SECOND)
            driver.input_topic("in").pipe("ann", payment, second * 1_000)
            driver.restart()
        return seen[-1], driver.output_topic("out", value=String()).read_values()[-1]


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
@pytest.mark.parametrize("name", COLUMNS)
def test_an_aggregate_keeps_decimals_and_times(shape, name):
    of, expected = COLUMNS[name]
    found, _ = last_result(lambda grouped: getattr(shape(grouped), name)(of))
    assert repr(found) == repr(expected)


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
def test_a_summary_has_the_results_of_its_measures(shape):
    columns = {name: getattr(Measure, name)(of) for name, (of, _) in COLUMNS.items()}
    columns |= {"n": Measure.count(), "none": Measure.mean(lambda _: None)}
    found, text = last_result(lambda grouped: shape(grouped).summarize(columns))
    assert found == {name: value for name, (_, value) in COLUMNS.items()} | {"n": 3, "none": None}
    assert text.startswith('{"sum":19.30,"mean":9.65,"min":"2024-05-01"')


@pytest.mark.parametrize("columns", [{}, {"n": Measure.count}, [Measure.count()]])
def test_summarize_refuses_what_is_no_dict_of_measures(columns):
    with pytest.raises(TypeError, match="dict of measures"):
        StreamsBuilder().stream("in").group_by_key().summarize(columns)


@pytest.mark.parametrize("factor", [2, 1_000, 1_000_000])
def test_every_operator_takes_a_time_in_the_wrong_unit(factor):
    builder, now = StreamsBuilder(), 1_700_000_000_000
    stream = builder.stream("in", key=String(), value=Json())
    kinds = (
        TimeWindows(SECOND, grace=timedelta(0)),
        SlidingWindows(SECOND, grace=timedelta(0)),
        SessionWindows(SECOND, grace=timedelta(0)),
        LocalDayWindows("UTC", grace=timedelta(0)),
    )
    for windows in kinds:
        stream.group_by_key().windowed_by(windows, emit="on_window_close").count()
    stream.outer_join(stream.repartition(), lambda *_: 1, JoinWindows(SECOND, grace=timedelta(0)))
    stream.left_join(stream.to_table(history_retention=SECOND), lambda *_: 1)
    stream.group_by_key().rolling(SECOND).count()
    stream.drop_duplicates(lambda _, value: value, within=SECOND).to("out")
    with TopologyTestDriver(builder.build(), start_ms=now, timestamp_skew_max_ms=9) as driver:
        for number, time in enumerate((now * factor, now, now * factor, now + 1)):
            driver.input_topic("in").pipe("k", number, time)
            driver.restart()
        assert driver.output_topic("out").read_values() == [0, 1, 2, 3]
        assert (driver.metrics["dropped"], driver.metrics["late"]) == (0, 0)


def test_a_tuple_is_compared_with_one_that_was_stored():
    def bid(price):
        return price, f"bidder {price}"

    builder = StreamsBuilder()
    bids = builder.stream("in", key=String(), value=Json()).group_by_key()
    bids.max(bid).to_stream().to("max")
    bids.summarize({"low": Measure.min(bid)}).to_stream().to("min")
    bids.rolling(3).max(bid).to("rolling")
    with TopologyTestDriver(builder.build()) as driver:
        for price in (2, 3, 1):
            driver.input_topic("in").pipe("vase", price)
        last = [driver.output_topic(name).read_values()[-1] for name in ("max", "min", "rolling")]
    assert last == [[3, "bidder 3"], {"low": [1, "bidder 1"]}, [3, "bidder 3"]]
