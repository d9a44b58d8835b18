"""A record with a future time changes nothing for the other records of its key."""

from datetime import timedelta
from random import Random

import pytest

from barnabas.serialization import Json, String
from barnabas.streams import (
    LocalDayWindows,
    Record,
    StreamsBuilder,
    TimeWindows,
    TopologyTestDriver,
    UnlimitedWindows,
    Windowed,
)

JSON = {"key": String(), "value": Json()}
HOUR = timedelta(hours=1)
BEGIN = 20_000 * 86_400_000
FUTURE = BEGIN + 9 * 3_600_000
CLOCK = {"start_ms": BEGIN + 3_600_000, "timestamp_skew_max_ms": 60_000}


def own(row, _):
    return row


def regrouped(table, **options):
    grouped = table.group_by(lambda key, row: (key, row))
    return grouped.reduce(lambda a, b: a + b, lambda a, b: a - b, **options)


SHAPES = {
    "sum": lambda s, _: s.group_by_key().sum(),
    "repartitioned": lambda s, _: s.group_by(lambda key, _: key).sum(),
    "ttl": lambda s, _: s.group_by_key().sum(ttl=HOUR),
    "versioned sum": lambda s, _: s.group_by_key().sum(history_retention=HOUR),
    "tumbling": lambda s, _: (
        s.group_by_key().windowed_by(TimeWindows(24 * HOUR, grace=timedelta(0))).sum()
    ),
    "day": lambda s, _: (
        s.group_by_key().windowed_by(LocalDayWindows("UTC", grace=timedelta(0))).sum()
    ),
    "unlimited": lambda s, _: s.group_by_key().windowed_by(UnlimitedWindows(0)).sum(),
    "regrouped": lambda s, _: regrouped(s.to_table()),
    "regrouped versions": lambda s, _: regrouped(
        s.to_table(history_retention=HOUR), history_retention=HOUR
    ),
    "joined": lambda s, other: s.to_table().left_join(other, own),
    "joined versions": lambda s, other: s.to_table(history_retention=HOUR).left_join(other, own),
    "foreign key": lambda s, other: s.to_table().left_join(other, own, on=lambda key, _: key),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_other_records_have_the_same_results_at_the_same_times(shape):
    builder, random = StreamsBuilder(), Random(shape)
    table = SHAPES[shape](builder.stream("in", **JSON), builder.table("other", **JSON))
    table.to_stream().to("out", value=Json())
    with (
        TopologyTestDriver(builder.build(), **CLOCK) as clean,
        TopologyTestDriver(builder.build(), **CLOCK) as spoiled,
    ):
        for n in range(1, 16):
            records = [Record("k", n, BEGIN + 1_000 * n)]
            clean.input_topic("in").pipe_batch(records)
            wrong = Record("k", 0, FUTURE + random.randrange(9))
            if n % 4 == 2:
                records.insert(0, wrong)
            elif n % 4 == 3:
                for topic in ("in", "other"):
                    spoiled.input_topic(topic).pipe_batch([wrong])
            if random.random() < 0.4:
                spoiled.restart()
            spoiled.input_topic("in").pipe_batch(records)
            wanted, found = (d.output_topic("out").read_records()[-1:] for d in (clean, spoiled))
            assert found == wanted != []
        assert spoiled.metrics["late"] == 0


def test_a_version_that_is_meant_for_the_future_is_kept_and_old_ones_stay_old():
    builder = StreamsBuilder()
    builder.table("in", **JSON, store="prices", history_retention=HOUR)
    updates = [(1, BEGIN + 5, 1), (9, FUTURE, 9), (0, BEGIN, 9), (2, BEGIN + 7, 2)]
    updates += [(0, BEGIN + 6, 2), (10, FUTURE + 1, 10)]
    with TopologyTestDriver(builder.build(), **CLOCK) as driver:
        for price, time, latest in updates:
            driver.input_topic("in").pipe("tea", price, time)
            driver.restart()
            assert driver.store("prices").get("tea").value == latest
        assert driver.store("prices").get("tea", as_of_ms=FUTURE).value == 9


def test_open_windows_survive_a_restart_after_a_future_record():
    builder = StreamsBuilder()
    hours = (
        builder.stream("in", **JSON)
        .group_by_key()
        .windowed_by(TimeWindows(HOUR, grace=timedelta(0)))
    )
    hours.sum().to_stream().to("out", value=Json())
    with TopologyTestDriver(builder.build(), **CLOCK) as driver:
        for value, time in [(1, BEGIN), (9, FUTURE), (2, BEGIN + 1)]:
            driver.input_topic("in").pipe("k", value, time)
            driver.restart()
        assert driver.output_topic("out").read_values() == [1, 9, 3]


def test_a_duplicate_is_dropped_after_a_future_record_with_its_id():
    builder = StreamsBuilder()
    builder.stream("in", **JSON).drop_duplicates(within=HOUR).to("out")
    with TopologyTestDriver(builder.build(), **CLOCK) as driver:
        for value, time in enumerate([BEGIN, FUTURE, BEGIN + 1]):
            driver.input_topic("in").pipe("k", value, time)
        assert driver.output_topic("out").read_values() == [0, 1]


@pytest.mark.parametrize("factor", [10**3, 10**6])
def test_a_window_beyond_all_dates_names_the_unit(factor):
    with pytest.raises(ValueError, match="milliseconds"):
        _ = Windowed("k", BEGIN * factor, BEGIN * factor + 1).start
