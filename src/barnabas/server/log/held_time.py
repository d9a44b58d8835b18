"""`HeldTime`: for how long one disk or one follower has held producers back."""

from math import exp
from typing import Final

RECENT_MS: Final = 10_000
"""About how far back `HeldTime.share` looks."""


class HeldTime:
    """A sum of times, in which overlapping waits count once."""

    def __init__(self) -> None:
        self.total_ms = 0
        self._share = 0.0
        self._until_ms: int | None = None

    def add(self, now_ms: int, ms: int) -> None:
        """Count a wait of `ms` that has lasted until now."""
        if self._until_ms is not None:
            ms = min(ms, now_ms - self._until_ms)
        self._share = self.share(now_ms) + 1 - exp(-ms / RECENT_MS)
        self._until_ms = now_ms
        self.total_ms += ms

    def share(self, now_ms: int) -> float:
        """The part of the recent time that was counted, from 0 to 1."""
        if self._until_ms is None:
            return 0.0
        return self._share * exp((self._until_ms - now_ms) / RECENT_MS)
