"""Exponential backoff (KIP-580): the delay doubles up to a limit, with a jitter of 20 %."""

from collections.abc import Callable, Iterator
from itertools import count

_JITTER_PERCENT = 20


def backoff_ms(
    attempt: int, first_ms: int, max_ms: int, below: Callable[[int], int] | None = None
) -> int:
    """The delay after failed attempt number `attempt`, counted from 0.

    `below(n)` returns a random number in `range(n)`. Without it there is no jitter.
    """
    base = min(first_ms << min(attempt, 30), max_ms)
    spread = base * _JITTER_PERCENT // 100
    return base if below is None else base - spread + below(2 * spread + 1)


def delays_ms(first_ms: int, max_ms: int) -> Iterator[int]:
    """The endless series of `backoff_ms`, without jitter, for a loop that counts no attempts."""
    return (backoff_ms(attempt, first_ms, max_ms) for attempt in count())
