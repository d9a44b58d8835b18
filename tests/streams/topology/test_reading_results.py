"""When a test reads the driver's output changes nothing. Only the wall clock makes a side quiet."""

from datetime import timedelta

import pytest

from barnabas.streams import TopologyTestDriver
from tests.streams.topology.final_joins import JSON, Joins, name_of, pipe, rates


@pytest.mark.parametrize("seed", range(20))
def test_each_window_comes_once_however_often_the_test_looks(seed):
    joins, found, seen = Joins(seed), [], []
    table, wanted = joins.join(1)
    results = table.to_stream().select_key(lambda window, _: name_of(window))
    results.to("out", **JSON)
    results.foreach(lambda *row: seen.append(row))
    topology = joins.builder.build()
    with TopologyTestDriver(topology) as driver:
        for topic, rows in joins.rows.items():
            for row in [*rows, ("end", 1, 9_000)]:
                driver.input_topic(topic).pipe(*row)
                found += driver.output_topic("out").read()
                for store in topology.stores:
                    driver.store(store)
        assert sorted(found) == sorted((name_of(w), value) for w, value in wanted.items())
        assert (seen, driver.metrics["late"]) == (found, 0)


def left_join(**settings):
    builder, joined = rates()
    joined.to("out", **JSON)
    driver = TopologyTestDriver(builder.build(), settings)
    driver.advance_wall_clock(timedelta(minutes=1))
    pipe(driver, "a", ("k", 0), ("end", 9_000))
    return driver


def test_a_side_is_quiet_after_source_idle_ms(caplog):
    with left_join(source_idle_ms=5_000) as driver:
        driver.advance_wall_clock(timedelta(milliseconds=4_999))
        assert driver.output_topic("out").read() == []
        driver.advance_wall_clock(timedelta(milliseconds=1))
        assert driver.output_topic("out").read() == [("k", [1, None])]
    assert not caplog.text


def test_a_test_that_fails_for_a_held_window_is_told_what_to_call(caplog):
    call = "advance_wall_clock(timedelta(seconds=2))"
    with pytest.raises(AssertionError) as failure, left_join() as driver:
        assert driver.output_topic("out").read()
    assert call in failure.value.__notes__[0]
    assert caplog.text.count(call) == 1


def test_it_is_told_also_if_the_results_go_to_no_topic():
    (builder, joined), seen = rates(), []
    joined.foreach(lambda *row: seen.append(row))
    driver = TopologyTestDriver(builder.build())
    pipe(driver, "a", ("k", 0), ("end", 9_000))
    with pytest.raises(AssertionError) as failure, driver:
        assert seen
    assert "advance_wall_clock" in failure.value.__notes__[0]
