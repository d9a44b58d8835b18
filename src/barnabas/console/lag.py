"""Computes a group's lag, and how exact the number is. An unknown lag is never shown as zero."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, NamedTuple


class Lag(NamedTuple):
    """The number of records that a group has yet to consume, or None if that is unknown.

    `bound` is set if the number is not exact.
    """

    lag: int | None
    bound: Literal["at most", "at least", "about"] | None = None

    @staticmethod
    def total(parts: Iterable[Lag]) -> Lag:
        """Sum the lags of partitions. The sum is marked inexact if a part is inexact or unknown."""
        every = list(parts)
        known = [each.lag for each in every if each.lag is not None]
        if not known:
            return Lag(None)
        is_high = any(each.bound == "at most" for each in every)
        if len(known) < len(every):
            return Lag(sum(known), "about" if is_high else "at least")
        return Lag(sum(known), "at most" if is_high else None)


def partition_lag(committed: int | None, first: int | None, end: int | None) -> Lag:
    """Return a group's lag in one partition, from its committed offset and the log's two ends.

    Before the first commit a member may be at any offset, so the lag is "at most" the whole
    partition. Records that were deleted unread do not count as lag. A committed offset beyond the
    end comes from a log that was truncated or recreated, so the lag is then unknown.
    """
    if end is not None and committed is not None:
        return Lag(None) if committed > end else Lag(end - min(end, max(committed, first or 0)))
    if end is None or first is None:
        return Lag(None)
    return Lag(end - first, "at most") if end > first else Lag(0)
