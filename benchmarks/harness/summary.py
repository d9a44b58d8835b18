"""The statistics: when a warm-up ends, and what a set of rounds shows. No clock is read here."""

import math
import statistics
from collections.abc import Sequence
from typing import NamedTuple

NOISE = 0.05
"""A smaller relative difference is neither progress in a warm-up nor a win."""
LEVEL_ROUNDS = 2
"""How many rounds in a row must bring no progress."""


class Spread(NamedTuple):
    """The median and the range of one side's rounds."""

    median: float
    low: float
    high: float


class Ratio(NamedTuple):
    """Our median divided by the peer's."""

    value: float
    inconclusive: bool


def spread(values: Sequence[float]) -> Spread:
    """Summarize the rounds of one side."""
    return Spread(statistics.median(values), min(values), max(values))


def is_steady(values: Sequence[float], *, lower_is_better: bool = False) -> bool:
    """Whether a warm-up has stopped improving.

    Its last rounds must be no better than the best round before them. One lucky round would let
    a slow rise pass that, so its last third must also be no better than its middle third.
    """
    rates = [1 / max(each, 1e-9) for each in values] if lower_is_better else values
    earlier, last = rates[:-LEVEL_ROUNDS], rates[-LEVEL_ROUNDS:]
    if not earlier or max(last) > max(earlier) * (1 + NOISE):
        return False
    third = len(rates) // 3
    middle = statistics.median(rates[-2 * third : -third])
    return statistics.median(rates[-third:]) <= middle * (1 + NOISE)


def ratio(ours: Sequence[float], peer: Sequence[float]) -> Ratio:
    """Compare rounds that were taken in turn.

    It is inconclusive unless the same side is ahead in every round, and its median by more than `NOISE`.
    Rounds are compared pair by pair, because a machine's speed drifts for both sides alike.
    """
    pairs = list(zip(ours, peer, strict=True))
    one_sided = all(a > b for a, b in pairs) or all(a < b for a, b in pairs)
    top, bottom = statistics.median(ours), statistics.median(peer)
    close = max(top, bottom) <= min(top, bottom) * (1 + NOISE)
    return Ratio(top / bottom if bottom else math.inf, close or not one_sided)


def next_count(count: int, seconds: float, wanted_seconds: float, most: int) -> int:
    """The work for a round of `wanted_seconds`. A very short round says little: tenfold at most."""
    factor = min(wanted_seconds / max(seconds, 1e-9), 10)
    return max(1, min(most, round(count * factor)))
