"""A timer for each key. The generated histories compare timers by stream time with DuckDB."""

from datetime import timedelta

import pytest

from barnabas.serialization import Json, String
from barnabas.streams import (
    Processor,
    PunctuationType,
    Record,
    RecordError,
    Stores,
    StreamsBuilder,
    TopologyTestDriver,
    log_and_continue,
)

TIMERS = Stores.timers("timers", key=String())


def driver_of(kind, again=lambda _due: None, **settings):
    """A record's value is the time of its key's timer."""

    class Alarm(Processor):
        def init(self, context):
            if kind is not None:
                context.on_timer(TIMERS, kind, self.ring)

        def process(self, record):
            self.context.store(TIMERS).put(record.key, record.value)

        def ring(self, key, due_ms):
            self.context.store(TIMERS).put(key, again(due_ms))
            self.context.forward(Record(key, due_ms, due_ms))

    builder = StreamsBuilder()
    builder.stream("in", key=String(), value=Json()).process(Alarm, stores=[TIMERS]).to("out")
    return TopologyTestDriver(builder.build(), **settings)


@pytest.mark.parametrize("kind", PunctuationType)
def test_timers_move_are_cancelled_survive_restarts_and_fire_once_without_input(kind):
    with driver_of(kind, window_idle_close_ms=10) as driver:
        for key, due in (("a", 10), ("b", 20), ("c", 30), ("a", 40), ("c", None), ("d", 100)):
            driver.input_topic("in").pipe(key, due, 0)
        for expected in ([("b", 20), ("a", 40)], [("d", 100)], []):
            driver.restart()
            driver.advance_wall_clock(timedelta(milliseconds=50))
            assert driver.output_topic("out").read() == expected
        assert not list(driver.store(TIMERS).all())


def test_a_timer_may_repeat_or_be_overdue_and_fires_before_the_next_record():
    with driver_of(PunctuationType.STREAM_TIME, lambda due: due + 10) as driver:
        rows = [("a", 5, 9), ("a", 20, 9), ("a", None, 40)]
        driver.input_topic("in").pipe_batch(Record(*row) for row in rows)
        assert driver.output_topic("out").read_values() == [5, 20, 30, 40]


def test_a_callback_that_fails_can_be_skipped():
    skip = {"processing_exception_handler": log_and_continue}
    with driver_of(PunctuationType.STREAM_TIME, {2: None}.__getitem__, **skip) as driver:
        driver.input_topic("in").pipe_batch(
            [Record("a", 1, 0), Record("b", 2, 0), Record("c", 9, 5)]
        )
        assert (driver.output_topic("out").read(), driver.metrics["dropped"]) == ([("b", 2)], 1)


@pytest.mark.parametrize(
    ("kind", "due", "words"),
    [(None, 1, "on_timer"), ("stream_time", 1.5, "milliseconds"), ("stream_time", 1, "later time")],
)
def test_a_timer_that_would_never_fire_or_never_end_is_an_error(kind, due, words):
    with driver_of(kind, lambda due: due) as driver, pytest.raises(RecordError, match=words):
        driver.input_topic("in").pipe("a", due, 5)
