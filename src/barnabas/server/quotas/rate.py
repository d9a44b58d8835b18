"""Measures a rate over a sliding window of samples, as Kafka does.

A sample sums the values of `window_ms`. The next sample starts with the first value after that.

The rate is the sum of all samples, divided by the time since the oldest one started. That time is
never taken as less than `samples - 1` windows, so that a short burst does not count as a high rate.
A *simple* rate takes it as at least one window, like Kafka's `SimpleRate`, and allows no such burst.
"""

from math import floor
from typing import Final

MAX_THROTTLE_MS: Final = 2**31 - 1


class Rate:
    """One measured rate. It keeps a ring of `samples + 1` samples. Times are monotonic ms."""

    __slots__ = (
        "_current",
        "_horizon_ms",
        "_lasts",
        "_least_s",
        "_samples",
        "_simple",
        "_starts",
        "_sums",
        "_total",
        "_whole_until_ms",
        "_window_ms",
    )

    def __init__(self, samples: int, window_ms: int, *, simple: bool = False) -> None:
        self._samples = samples
        self._simple = simple
        self._window_ms = window_ms
        self._horizon_ms = samples * window_ms
        self._current = 0
        self._starts: list[int] = []
        self._lasts: list[int] = []
        self._sums: list[float] = []
        self._total = 0.0
        self._least_s = (1 if simple else samples - 1) * window_ms / 1000
        """The shortest time, in seconds, by which the sum is divided."""
        self._whole_until_ms = 0
        """No sample expires before this time."""

    def add(self, value: float, now_ms: int) -> None:
        """Add `value` to the current sample. A negative value undoes an earlier `add`."""
        starts = self._starts
        at = self._current
        if not starts:
            starts.append(now_ms)
            self._lasts.append(now_ms)
            self._sums.append(0.0)
        elif now_ms - starts[at] >= self._window_ms:
            self._current = at = (at + 1) % (self._samples + 1)
            if at == len(starts):
                starts.append(now_ms)
                self._lasts.append(now_ms)
                self._sums.append(0.0)
            else:
                starts[at] = now_ms
                self._total -= self._sums[at]
                self._sums[at] = 0.0
        self._sums[at] += value
        self._total += value
        self._lasts[at] = now_ms

    def throttle_ms(self, limit: float, now_ms: int, longest_ms: int = MAX_THROTTLE_MS) -> int:
        """The pause that would bring the rate back to `limit` per second; 0 if it is not above it.

        Call `add` first.
        """
        if now_ms < self._whole_until_ms and self._total <= limit * self._least_s:
            return 0  # the common case
        lasts, starts = self._lasts, self._starts
        if now_ms - min(lasts) >= self._horizon_ms:
            for at, last_ms in enumerate(lasts):
                if now_ms - last_ms >= self._horizon_ms:
                    starts[at] = lasts[at] = now_ms
                    self._sums[at] = 0.0
        self._whole_until_ms = min(lasts) + self._horizon_ms
        self._total = sum(self._sums)
        window_ms = self._window_ms
        elapsed_ms = now_ms - min(starts)
        missing = self._samples - 1 - elapsed_ms // window_ms
        if self._simple:
            elapsed_ms = max(elapsed_ms, window_ms)
        elif missing > 0:
            elapsed_ms += missing * window_ms
        elapsed_ms = max(elapsed_ms, 1)
        rate = self._total / (elapsed_ms / 1000)
        if not rate > limit:
            return 0
        if limit <= 0:
            return longest_ms
        return floor(min((rate - limit) / limit * elapsed_ms + 0.5, longest_ms))

    def idle(self, now_ms: int) -> bool:
        """Whether all samples have expired."""
        return now_ms - max(self._lasts, default=0) >= self._horizon_ms
