"""A token bucket: allows short bursts and limits the long-term rate (KIP-599)."""

from math import floor

from barnabas.server.quotas.rate import MAX_THROTTLE_MS


class TokenBucket:
    """A bucket that gains `limit` tokens per second, and holds at most `burst_s` seconds' worth.

    It starts full, and `take` may overdraw it. `limit` may change between calls.
    """

    __slots__ = ("_burst_s", "_limit", "_tokens", "_updated_ms")

    def __init__(self, burst_s: float, limit: float, now_ms: int) -> None:
        self._burst_s = burst_s
        self._limit = limit
        self._tokens = burst_s * limit
        self._updated_ms = now_ms

    def take(self, tokens: float, limit: float, now_ms: int) -> None:
        """Take `tokens`, even if that overdraws the bucket."""
        self._refill(limit, now_ms)
        self._tokens -= tokens

    def throttle_ms(self, limit: float, now_ms: int) -> int:
        """The ms until the bucket is no longer overdrawn. This is 0 only if it is not overdrawn."""
        self._refill(limit, now_ms)
        if self._tokens >= 0:
            return 0
        return max(1, floor(min(-self._tokens / limit * 1000 + 0.5, MAX_THROTTLE_MS)))

    def idle(self, now_ms: int) -> bool:
        """Whether the bucket is full at its latest limit, and so can be dropped."""
        return self._tokens + self._limit * (now_ms - self._updated_ms) / 1000 >= (
            self._burst_s * self._limit
        )

    def _refill(self, limit: float, now_ms: int) -> None:
        earned = limit * (now_ms - self._updated_ms) / 1000
        self._tokens = min(self._burst_s * limit, self._tokens + earned)
        self._updated_ms = now_ms
        self._limit = limit
