"""Cheap timers for hot paths. They count durations in buckets, and compute percentiles when read.

Pure. Nothing here reads a clock. Durations are nanoseconds that the caller has measured.
"""

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

#: The upper bounds of the buckets, from 4 µs to 67 s. There are four buckets per doubling, so a
#: quantile is off by at most 9 %.
BOUNDS_NS: Final = tuple(round(4000 * 2 ** (step / 4)) for step in range(97))
BUCKETS: Final = len(BOUNDS_NS) + 1
#: Quantiles cover the last one to two windows of this length.
WINDOW_MS: Final = 60_000


class Times:
    """A histogram of one operation's durations.

    Hot paths inline `add`: `counts[bisect_left(BOUNDS_NS, ns)] += 1` and
    `total_ns += ns`.
    """

    __slots__ = ("_middle", "_old", "_turned_ms", "counts", "total_ns")

    def __init__(self) -> None:
        #: The number of durations in each bucket, since the start.
        self.counts = [0] * BUCKETS
        self.total_ns = 0
        self._old: list[int] = []
        self._middle: list[int] = []
        self._turned_ms: int | None = None

    def add(self, ns: int) -> None:
        """Record one duration."""
        self.counts[bisect_left(BOUNDS_NS, ns)] += 1
        self.total_ns += ns

    @property
    def count(self) -> int:
        """The number of durations recorded since the start."""
        return sum(self.counts)

    def recent(self, now_ms: int) -> list[int]:
        """The count in each bucket over the last one to two windows (at first, since the start).

        `now_ms` is monotonic time. Windows rotate only in this call, so a timer that nobody reads
        needs no maintenance.
        """
        if self._turned_ms is None:
            self._turned_ms = now_ms
            self._old = self._middle = [0] * BUCKETS
        elif now_ms - self._turned_ms >= WINDOW_MS:
            self._turned_ms = now_ms
            self._old, self._middle = self._middle, list(self.counts)
        return [now - then for now, then in zip(self.counts, self._old, strict=True)]


def quantile_ns(counts: Sequence[int], share: float) -> float:
    """Estimate the quantile `share` (0 to 1) from the bucket `counts`. Returns 0 if all are 0."""
    total = sum(counts)
    wanted = share * total
    below = 0
    for index, count in enumerate(counts):
        if count and below + count >= wanted:
            low = BOUNDS_NS[index - 1] if index else 0
            high = BOUNDS_NS[index] if index < len(BOUNDS_NS) else low
            return low + (high - low) * max(0.0, wanted - below) / count
        below += count
    return 0.0
