"""What goes wrong behind the application's back and is tried again: the log tells of it."""

from __future__ import annotations

import logging
from collections import Counter

_log = logging.getLogger("barnabas.client")
_MOST = 1_000
"""Things that are remembered."""


class RetryLog:
    """Counts failures in a row. The 2nd, 20th, 200th ... is a warning: one alone is part of life."""

    def __init__(self) -> None:
        self._failures: Counter[str] = Counter()

    def again(self, what: str, why: object) -> None:
        """`what` has failed, and will be tried again."""
        if len(self._failures) >= _MOST:
            self._failures.clear()
        self._failures[what] = count = self._failures[what] + 1
        while count % 10 == 0:
            count //= 10
        if count == 2:
            times = self._failures[what]
            _log.warning("%s failed %d times in a row and is tried again: %s", what, times, why)

    def over(self, what: str) -> None:
        """It has worked."""
        if self._failures:
            self._failures.pop(what, None)
