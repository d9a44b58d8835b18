"""Decides when a reader that has caught up reads again (`gather.ms`). Pure.

Live traffic costs a reader by the wake-up, not by the record. So under steady traffic it leaves the
records where they are, and reads them once in each interval.

Traffic is *steady* from the moment that two reads find records within one interval. It stays so until
a read finds nothing, or finds its records more than an interval after it was due. A record after a
pause is therefore read at once, and sparse records cost no extra reads. A backlog never waits.
"""

from typing import Final

_NEVER: Final = -(1 << 60)


class Gathering:
    """The pace of one reader. Times are monotonic milliseconds, and an interval of 0 never waits.

    A reader with a `fetch.min.bytes` above 1 has asked the broker to gather, and so never waits.
    """

    def __init__(self, interval_ms: int, min_bytes: int = 1) -> None:
        self.interval_ms = interval_ms if min_bytes <= 1 else 0
        self._found_ms = self._due_ms = _NEVER

    def read(self, now: int, *, found: bool) -> None:
        """Note a read that took all there was, and whether it `found` any records."""
        is_steady = found and now - max(self._found_ms, self._due_ms) < self.interval_ms
        self._due_ms = now + self.interval_ms if is_steady else _NEVER
        if found:
            self._found_ms = now

    def hurry(self) -> None:
        """Note that records are known to be waiting, so that the next read is due at once."""
        self._found_ms = self._due_ms = _NEVER

    def wait_ms(self, now: int) -> int:
        """Return the time until the next read is due, which is at most one interval."""
        return max(self._due_ms - now, 0)
