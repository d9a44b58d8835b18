"""Local days, rolling aggregates and dropped duplicates, on generated input against DuckDB."""

from datetime import UTC, datetime, timedelta
from random import Random

import duckdb
import pytest

from barnabas.serialization import Json, String
from barnabas.streams import (
    LocalDayWindows,
    StreamsBuilder,
    Suppressed,
    TopologyError,
    TopologyTestDriver,
)

JSON = {"key": String(), "value": Json()}
MS, HOUR = timedelta(milliseconds=1), 3_600_000


@pytest.fixture(scope="module")
def sql():
    with duckdb.connect(config={"threads": 1}) as database:

        def answer(select, rows):
            values = ", ".join(str((n, *row)).replace("None", "NULL") for n, row in enumerate(rows))
            return database.execute(f"WITH r(n, k, v, t) AS (VALUES {values}) {select}").fetchall()

        yield answer


def run(shape, rows, **settings):
    """Rows are (key, number, time). The state is lost and restored now and then."""
    builder = StreamsBuilder()
    shape(builder.stream("in", **JSON)).to("out")
    with TopologyTestDriver(builder.build(), **settings) as driver:
        for number, (key, value, time) in enumerate(rows):
            driver.input_topic("in").pipe(key, {"v": value}, time)
            if number % 23 == 7:
                driver.restart()
        return driver.output_topic("out").read(), driver.metrics["late"]


def v(value):
    return value["v"]


@pytest.mark.slow
@pytest.mark.parametrize("emit", ["update", "close", "suppress"])
@pytest.mark.parametrize(
    ("zone", "day", "hours"),
    [
        ("Europe/Oslo", "2024-03-31", 0),
        ("America/New_York", "2024-11-03", 4),
        ("America/Sao_Paulo", "2018-11-04", 0),  # It had no midnight.
        ("America/Havana", "2023-11-05", 0),  # It had two.
        ("Australia/Lord_Howe", "2024-04-07", 6),
        ("Pacific/Apia", "2011-12-30", 0),  # It had no such day.
    ],
)
def test_local_days_are_those_of_the_zone(sql, seed, zone, day, hours, emit):
    random = Random(seed)
    first = int(datetime.fromisoformat(day).replace(tzinfo=UTC).timestamp()) * 1_000 - 40 * HOUR
    rows = [("k", n, first + n * HOUR // 2 - random.choice((0, 0, 1, HOUR))) for n in range(170)]
    days = LocalDayWindows(zone, offset=timedelta(hours=hours), grace=HOUR * MS)

    def shape(stream):
        strategy = "on_window_close" if emit == "close" else "on_window_update"
        table = stream.group_by_key().windowed_by(days, emit=strategy).collect(v)
        if emit == "suppress":
            table = table.suppress(Suppressed.until_window_closes())
        return table.to_stream()

    found, late = run(shape, [*rows, ("end", 0, first + 300 * HOUR), rows[0]])
    found = [(window, values) for window, values in found if window.key == "k"]
    local = f"timezone('{zone}', to_timestamp(t // 1000)) - INTERVAL {hours} HOUR"
    expected = sql(f"SELECT list(v ORDER BY n) FROM r GROUP BY ({local})::DATE ORDER BY 1", rows)
    windows = dict(found)
    assert ([(values,) for values in windows.values()], late) == (expected, 1)
    assert emit == "update" or len(found) == len(windows)
    assert [w.end_ms for w in windows][:-1] == [w.start_ms for w in windows][1:]
    assert all(w.start_ms <= rows[n][2] < w.end_ms for w in windows for n in windows[w])


def test_a_day_closes_at_local_midnight_also_in_1970():
    def shape(stream):
        days = stream.group_by_key().windowed_by(
            LocalDayWindows("Asia/Tokyo", grace=timedelta(0)), emit="on_window_close"
        )
        return days.count().to_stream()

    rows = [("k", 0, 0), ("k", 0, 15 * HOUR - 1), ("k", 0, 15 * HOUR)]
    assert run(shape, rows[:2]) == ([], 0)
    assert run(shape, rows) == ([(("k", 0, 15 * HOUR), 2)], 0)


def readings(seed, disorder):
    random = Random(seed)
    values = [None, *range(9)]
    return [
        (random.choice("abc"), random.choice(values), 100 + n * 3 - random.randint(0, disorder))
        for n in range(120)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 4, 20 * MS])
@pytest.mark.parametrize("measure", ["sum", "mean", "min", "max", "collect", "count", "aggregate"])
def test_each_record_gets_one_rolling_result(sql, seed, measure, size):
    def shape(stream):
        rolling = stream.group_by(lambda key, _: key.upper()).rolling(size)
        if measure == "aggregate":
            return rolling.aggregate(int, lambda _, value, total: total + (v(value) or 0))
        return getattr(rolling, measure)(*[v] * (measure != "count"))

    rows = readings(seed, disorder=15)
    within, order = "b.t > a.t - 20 AND b.t <= a.t", "b.t, b.n"
    if isinstance(size, int):
        between = "SELECT count(*) FROM r WHERE k = a.k AND n BETWEEN b.n AND a.n"
        within, order = f"({between}) <= {size}", "b.n"
    value = {
        "count": "count(*)",
        "aggregate": "coalesce(sum(b.v), 0)",
        "collect": f"list(b.v ORDER BY {order}) FILTER (b.v IS NOT NULL)",
    }.get(measure, f"{measure}(b.v)")
    joined = f"r a, r b WHERE a.k = b.k AND b.n <= a.n AND {within}"
    expected = sql(f"SELECT upper(a.k), {value} FROM {joined} GROUP BY a.n, a.k ORDER BY a.n", rows)
    assert run(shape, rows) == (expected, 0)


def test_a_rolling_window_that_has_expired_is_reported_and_grace_keeps_it(caplog):
    rows = [("k", 1, 100), ("other", 0, 500), ("k", 2, 105)]
    for grace, last, late in ((None, 2, 1), (1_000 * MS, 3, 0)):
        found = run(lambda s, g=grace: s.group_by_key().rolling(10 * MS, grace=g).sum(v), rows)
        assert found == ([("k", 1), ("other", 0), ("k", last)], late)
    assert "raise grace=" in caplog.text


@pytest.mark.parametrize("by", [None, lambda _, value: v(value) and {"id": v(value)}])
def test_a_duplicate_is_dropped_within_the_span_of_the_last_record_that_passed(seed, by):
    rows, kept, last = readings(seed, disorder=2), [], {}
    for key, value, time in rows:
        identity = key if by is None else value
        if identity is None or abs(time - last.get(identity, -99)) > 24:
            last[identity] = time
            kept.append((key, {"v": value}))
    assert run(lambda s: s.drop_duplicates(by, within=24 * MS), rows) == (kept, 0)
    assert len(kept) < len(rows) - 10


def test_a_duplicate_that_comes_too_late_is_reported_and_a_longer_span_drops_it(caplog):
    rows = [("k", 1, 100), ("other", 0, 500), ("k", 1, 100)]
    for within, count, late in ((10, 3, 1), (400, 2, 0)):
        found, reported = run(lambda s, ms=within: s.drop_duplicates(within=ms * MS), rows)
        assert (len(found), reported) == (count, late)
    assert "raise within=" in caplog.text


@pytest.mark.parametrize(
    ("make", "error", "words"),
    [
        (lambda _: LocalDayWindows("Oslo", grace=timedelta(0)), ValueError, "no time zone 'Oslo'"),
        (lambda _: LocalDayWindows("../x", grace=timedelta(0)), ValueError, "no time zone"),
        (lambda _: LocalDayWindows(1, grace=timedelta(0)), TypeError, "zone must be"),
        (
            lambda _: LocalDayWindows("UTC", offset=24 * HOUR * MS, grace=timedelta(0)),
            ValueError,
            "less than 24",
        ),
        (lambda s: s.group_by_key().rolling(0), ValueError, "at least 1"),
        (lambda s: s.group_by_key().rolling("5min"), TypeError, "timedelta or a number"),
        (lambda s: s.group_by_key().rolling(5, grace=MS), TopologyError, "by time"),
        (lambda s: s.drop_duplicates(within=600), TypeError, "timedelta"),
        (lambda s: s.drop_duplicates(v, within=MS), TypeError, "key, value"),
        (lambda s: s.foreach_batch(print, max_records=0), ValueError, "max_records"),
        (lambda s: s.foreach_batch(lambda _key, _value: 0), TypeError, "records"),
    ],
)
def test_invalid_operator_arguments_get_a_specific_error(make, error, words):
    with pytest.raises(error, match=words):
        make(StreamsBuilder().stream("in"))
