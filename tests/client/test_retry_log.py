"""Repeated failures are logged, but not every time."""

import logging

import pytest

from barnabas.client.retry_log import RetryLog


def told(caplog: pytest.LogCaptureFixture) -> list[str]:
    found = caplog.messages
    caplog.clear()
    return found


@pytest.fixture(autouse=True)
def warnings(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING, "barnabas.client")


def test_the_second_twentieth_and_two_hundredth_failure_in_a_row_are_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    retry_log = RetryLog()
    for _ in range(1_999):
        retry_log.failed("Metadata", "no answer")
    assert told(caplog) == [
        f"Metadata failed {times} times in a row and is tried again: no answer"
        for times in (2, 20, 200)
    ]


def test_one_failure_is_not_logged_and_success_resets_the_count(
    caplog: pytest.LogCaptureFixture,
) -> None:
    retry_log = RetryLog()
    for _ in range(5):
        retry_log.failed("Metadata", "no answer")
        retry_log.failed("Fetch", "no answer")
        retry_log.succeeded("Metadata")
        retry_log.succeeded("Fetch")
    assert told(caplog) == []


def test_the_number_of_tracked_failures_is_bounded() -> None:
    retry_log = RetryLog()
    for number in range(10_000):
        retry_log.failed(f"Fetch from node {number}", "no answer")
    assert len(retry_log._failures) <= 1_000
