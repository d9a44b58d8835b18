"""What becomes of a record that failed: one test for each rule."""

import pickle
from datetime import timedelta

import pytest

from barnabas.client.processing.failures import (
    Reject,
    Retry,
    RetryAfter,
    RetryLater,
    SendToDlq,
    Stop,
    Verdict,
    as_failure,
    judge,
)

ERROR = ValueError("bad")


def verdict(
    retry: Retry, attempts: int, error: BaseException = ERROR, *, dead_letter: bool = True
) -> Verdict:
    """With a draw in the middle: no jitter."""
    return judge(retry, attempts, error, dead_letter=dead_letter, below=lambda n: n // 2)


def test_backoff_doubles_up_to_a_limit() -> None:
    retry = Retry(attempts=6, backoff_ms=100, backoff_max_ms=500)
    found = [verdict(retry, attempt) for attempt in range(1, 6)]
    assert found == [
        RetryLater(100),
        RetryLater(200),
        RetryLater(400),
        RetryLater(500),
        RetryLater(500),
    ]


def test_backoff_has_jitter() -> None:
    retry = Retry(attempts=2, backoff_ms=100)
    least = judge(retry, 1, ERROR, dead_letter=True, below=lambda _n: 0)
    most = judge(retry, 1, ERROR, dead_letter=True, below=lambda n: n - 1)
    assert (least, most) == (RetryLater(80), RetryLater(120))


def test_a_record_becomes_a_dead_letter_after_its_last_attempt() -> None:
    assert verdict(Retry(attempts=3), 3) == SendToDlq()


def test_without_a_dead_letter_topic_the_last_failure_stops_processing() -> None:
    assert verdict(Retry(attempts=3), 3, dead_letter=False) == Stop()


def test_long_delays_alternate_with_series_of_quick_retries() -> None:
    retry = Retry(attempts=2, backoff_ms=100, delays_ms=(60_000, 600_000))
    found = [verdict(retry, attempt) for attempt in range(1, 7)]
    assert found == [
        RetryLater(100),
        RetryLater(60_000),
        RetryLater(100),
        RetryLater(600_000),
        RetryLater(100),
        SendToDlq(),
    ]


def test_a_rejected_record_is_not_tried_again() -> None:
    assert verdict(Retry(), 1, Reject("no")) == SendToDlq()
    assert verdict(Retry(), 1, Reject("no"), dead_letter=False) == Stop()


def test_only_the_listed_exceptions_are_retried() -> None:
    retry = Retry(backoff_ms=100, only=(OSError,))
    assert verdict(retry, 1) == SendToDlq()
    assert verdict(retry, 1, ConnectionError()) == RetryLater(100)


def test_a_handler_can_choose_the_retry_delay() -> None:
    retry = Retry(attempts=2, only=())
    assert verdict(retry, 1, RetryAfter(7_000)) == RetryLater(7_000)
    assert verdict(retry, 2, RetryAfter(7_000)) == SendToDlq()


def test_an_exit_in_a_handler_is_a_failure_of_its_record() -> None:
    assert verdict(Retry(attempts=1), 1, as_failure(SystemExit())) == SendToDlq()


@pytest.mark.parametrize("delay", ["2", None, float("nan"), float("inf"), timedelta(seconds=2)])
def test_a_delay_is_a_finite_number(delay) -> None:
    with pytest.raises(TypeError, match="number of milliseconds"):
        RetryAfter(delay)


def test_zero_attempts_and_negative_delays_are_refused() -> None:
    with pytest.raises(ValueError, match="attempts"):
        Retry(attempts=0)
    with pytest.raises(ValueError, match="negative"):
        Retry(delays_ms=(-1,))


def test_retry_after_has_a_message_and_can_be_pickled() -> None:
    assert str(RetryAfter(5)) == "again after 5 ms"
    again = pickle.loads(pickle.dumps(RetryAfter(5, "busy")))
    assert (again.delay_ms, str(again)) == (5, "busy")


def test_one_kind_of_exception_need_not_be_a_tuple() -> None:
    retry = Retry(only=ValueError, backoff_ms=100)
    assert verdict(retry, 1, ValueError()) == RetryLater(100)
    assert verdict(retry, 1, KeyError()) == SendToDlq()
    with pytest.raises(TypeError, match="only: expected exception types"):
        Retry(only=3)  # type: ignore[arg-type]
