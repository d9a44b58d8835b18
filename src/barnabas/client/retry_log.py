"""Logs background requests that keep failing, without flooding the log."""

from collections import Counter

from barnabas.client.health import Outages
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")
_MAX_TRACKED = 1_000
"""The maximum number of distinct requests to count. All counts are reset when it is reached."""


class RetryLog:
    """Counts consecutive failures of each request, and warns at the 2nd, 20th, 200th and so on.

    A single failure is normal, and is not logged.
    """

    def __init__(self, outages: Outages | None = None) -> None:
        self._outages = outages
        self._failures: Counter[str] = Counter()

    def failed(self, what: str, why: object) -> None:
        """Count a failure of the request described by `what`, which the caller will retry."""
        if self._outages is not None:
            self._outages.failed(what, why)
        if len(self._failures) >= _MAX_TRACKED:
            self._failures.clear()
        self._failures[what] = count = self._failures[what] + 1
        while count % 10 == 0:
            count //= 10
        if count == 2:
            times = self._failures[what]
            _log.warning("%s failed %d times in a row and is tried again: %s", what, times, why)

    def succeeded(self, what: str) -> None:
        """Reset the failure count of `what`."""
        if self._outages is not None:
            self._outages.succeeded(what)
        if self._failures:
            self._failures.pop(what, None)
