"""Decides when a job may start: not before it is due, and not above its worker's rate limit.

A due time is a header, so any client can write one. The share consumer that gets a job too early
postpones it, which uses no attempt.
"""

import math
from datetime import datetime, timedelta
from typing import Final

from barnabas.client.processing.dead_letters import DUE
from barnabas.records.record import Headers
from barnabas.wire.share_tags import MAX_DELAY_MS

EXACT_MS: Final = 60_000
"""A longer wait is made in steps, because a broker with many delays rounds them up by up to 8 %."""
SLACK_MS: Final = 20
"""How much lost time, such as a fetch, a rate limit lets a worker make up for."""


def due(when: datetime | timedelta) -> dict[str, bytes]:
    """Return the headers for a job that no `ShareConsumer` starts before `when`.

    A queue keeps the job until then. Any other topic needs a `retention.ms` that does.

    Args:
        when: A time, which is local if it has no zone, or a delay from the record's timestamp.

    Raises:
        TypeError: `when` is neither of these.

    Example:
        producer.send("jobs", b"remind Ann", headers=due(timedelta(hours=1)))
    """
    if isinstance(when, timedelta):
        return {DUE: b"+%d" % max(0, math.ceil(when.total_seconds() * 1000))}
    if isinstance(when, datetime):
        return {DUE: b"%d" % max(0, math.ceil(datetime.timestamp(when) * 1000))}
    raise TypeError(f"due() takes a datetime or a timedelta, not {when!r}")


def due_ms(headers: Headers, timestamp: int) -> int:
    """Return the time at which a job is due. Raises `ValueError`."""
    text = dict(headers).get(DUE, b"0") or b""
    if not text.removeprefix(b"+").isdigit() or len(text) > 20:
        raise ValueError(f"the header {DUE} is not a number of milliseconds: {text[:40]!r}")
    return int(text) + (timestamp if text.startswith(b"+") else 0)


def wait_ms(headers: Headers, timestamp: int, now_ms: int) -> int:
    """Return for how long to postpone a job, or 0 if it is due. Raises `ValueError`."""
    left = due_ms(headers, timestamp) - now_ms
    return max(0, left) if left <= EXACT_MS else min(left * 9 // 10, MAX_DELAY_MS)


class RateLimit:
    """Spaces starts so that no second has more than `per_second` of them, rounded up."""

    def __init__(self, per_second: float) -> None:
        self._gap_ms = (1000 + SLACK_MS) / per_second
        self.next_ms = -math.inf
        """The time from which the next start is allowed."""

    def allowed(self, now_ms: int) -> int:
        """Return how many jobs may start now."""
        self.next_ms = max(self.next_ms, now_ms - SLACK_MS)
        return max(0, 1 + math.floor((now_ms - self.next_ms) / self._gap_ms))

    def started(self, count: int) -> None:
        """Count jobs that `allowed` has just admitted."""
        self.next_ms += count * self._gap_ms
