"""Pauses between attempts double, are bounded, and spread by a fifth."""

from random import Random

from barnabas.wire.backoff import backoff_ms


def test_backoff_doubles_up_to_the_maximum() -> None:
    middle = [backoff_ms(attempt, 100, 1000, lambda n: n // 2) for attempt in range(6)]
    assert middle == [100, 200, 400, 800, 1000, 1000]


def test_backoff_has_20_percent_jitter() -> None:
    below = Random(1).randrange
    drawn = [backoff_ms(0, 100, 1000, below) for _ in range(500)]
    assert min(drawn) == 80
    assert max(drawn) == 120


def test_backoff_does_not_overflow_after_many_failures() -> None:
    assert backoff_ms(10**9, 100, 1000, lambda _n: 0) == 800
