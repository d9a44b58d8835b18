"""The result of a health check."""

from __future__ import annotations

from typing import NamedTuple


class Health(NamedTuple):
    """Whether a consumer, a worker or a Streams application can do its work. It is true if so.

    `reason` says what is wrong, and is empty if nothing is.

    Example:
        status = 200 if Health(True) else 503
    """

    healthy: bool
    reason: str = ""

    def __bool__(self) -> bool:
        return self.healthy
