"""Generated joins of final windows emit each window once, whichever side closes it first."""

from collections import Counter, defaultdict
from datetime import timedelta

import pytest

from barnabas.streams import (
    TopologyTestDriver,
)
from tests.streams.topology.final_joins import (
    DAY_MS,
    JSON,
    KINDS,
    Joins,
    Parse,
    name_of,
    pipe,
    rates,
)


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 350, 50))
def test_each_window_ends_right_and_comes_once(first):
    for seed in range(first, first + 50):
        joins, results = Joins(seed), defaultdict(list)
        table, wanted = joins.join(2)
        table.to_stream().select_key(lambda window, _: name_of(window)).to("out", **JSON)
        for key, value in joins.run():
            results[key].append(value)
        assert results == {name_of(window): [value] for window, value in wanted.items()}, seed


@pytest.mark.release
@pytest.mark.slow
def test_a_regrouping_counts_each_window_once():
    for seed in range(150):
        joins = Joins(seed, reused=0)
        table, wanted = joins.join(2)
        regrouped = table.group_by(lambda window, _: (window.key, 1), **JSON)
        regrouped.count().to_stream().to("out", **JSON)
        counts = {key: count for key, count in dict(joins.run()).items() if count}
        assert counts == Counter(key for key, _, _ in wanted), seed


@pytest.mark.parametrize("kind", KINDS)
def test_a_held_window_outlives_its_retention_and_a_restart(kind):
    builder, joined = rates(KINDS[kind])
    joined.to("out", **JSON)
    with TopologyTestDriver(builder.build()) as driver:
        pipe(driver, "a", ("k", 5 * DAY_MS), ("l", 5 * DAY_MS))
        for day in (20, 40):
            pipe(driver, "a", (None, day * DAY_MS), ("end", day * DAY_MS))
            driver.restart()
        pipe(driver, "b", ("k", 5 * DAY_MS))
        assert "out" not in driver.produced_topic_names()
        pipe(driver, "b", ("end", 19 * DAY_MS))
        assert driver.output_topic("out").read()[:2] == [("k", [1, 1]), ("l", [1, None])]
        assert driver.metrics["late"] == 0


def test_the_driver_does_not_wait_for_an_empty_side_once_it_is_idle(caplog):
    builder, joined = rates(step=lambda s: s.process_values(Parse), retention=timedelta(minutes=1))
    joined.to("out", **JSON)
    with TopologyTestDriver(builder.build()) as driver:
        pipe(driver, "a", ("k", 0), ("end", 9_000))
        driver.advance_wall_clock(timedelta(seconds=2))
        assert driver.output_topic("out").read() == [("k", [1, None])]
        driver.restart()
        pipe(driver, "b", ("k", 0), ("end", 9_000))
        assert driver.output_topic("out").read() == [("k", [1, 1])]
    assert "A joined window is emitted again" in caplog.text

    (builder, joined), seen = rates(), []
    joined.foreach(lambda *row: seen.append(row))
    with TopologyTestDriver(builder.build()) as driver:
        pipe(driver, "a", ("k", 0), ("end", 9_000))
        driver.advance_wall_clock(timedelta(seconds=2))
        assert seen == [("k", [1, None])]


@pytest.mark.parametrize("kind", ["tumbling", "session"])
@pytest.mark.parametrize("is_regrouped", [False, True])
def test_a_quiet_side_with_an_open_window_follows_as_in_a_real_run(kind, is_regrouped):
    step = (lambda stream: stream.select_key(lambda key, _: key)) if is_regrouped else lambda s: s
    builder, joined = rates(KINDS[kind], step)
    joined.to("out", **JSON)
    with TopologyTestDriver(builder.build()) as driver:
        pipe(driver, "b", ("k", 0))
        pipe(driver, "a", ("k", 0), ("l", 5_000))
        assert driver.output_topic("out").read() == []
        pipe(driver, "a", ("end", 9_000))
        driver.advance_wall_clock(timedelta(seconds=2))
        assert driver.output_topic("out").read() == [("k", [1, 1]), ("l", [1, None])]


def test_a_quiet_side_follows_for_another_key_of_its_window_once_it_is_idle():
    (builder, joined), seen = rates(), []
    joined.foreach(lambda *row: seen.append(row))
    joined.to("out", **JSON)
    with TopologyTestDriver(builder.build()) as driver:
        pipe(driver, "b", ("k", 0))
        pipe(driver, "a", ("k", 0), ("l", 0), ("m", 1_000))
        pipe(driver, "b", ("k", 1))
        driver.advance_wall_clock(timedelta(seconds=2))
        assert driver.output_topic("out").read() == [("k", [1, 2]), ("l", [1, None])]
        pipe(driver, "b", ("m", 1_000))
        pipe(driver, "a", ("n", 2_000), ("end", 9_000))
        driver.advance_wall_clock(timedelta(seconds=2))
        assert seen[2:] == [("m", [1, 1]), ("n", [1, None])]


def test_a_side_that_cannot_follow_is_waited_for_only_while_it_has_open_windows():
    builder, joined = rates(step=lambda stream: stream.process_values(Parse))
    joined.to("out", **JSON)
    with TopologyTestDriver(builder.build()) as driver:
        pipe(driver, "a", ("k", 0), ("k", 1_000))
        assert "out" in driver.produced_topic_names()
        pipe(driver, "b", ("k", 1_000))
        pipe(driver, "a", ("end", 9_000))
        pipe(driver, "b", ("end", 9_000))
        assert driver.output_topic("out").read() == [("k", [1, None]), ("k", [1, 1])]
