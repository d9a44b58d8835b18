"""Decides when a reader that has caught up reads again (`gather.ms`). Pure.

Live traffic costs a reader by the wake-up, not by the record. So under steady traffic it leaves the
records where they are, and reads them once in each interval.

Traffic is *steady* from the moment that two reads find records within one interval. It stays so until
a read finds nothing, or finds its records more than an interval after it was due. A record after a
pause is therefore read at once, and sparse records cost no extra reads. A backlog never waits.

A wait that gathers hardly any records saves nothing. Their sender may even be waiting for the reader,
as in a request and its reply, or in a chain of topics. Each such wait is followed by a *rest*, in which
no read waits. The rests double until a wait gathers more.
"""

from typing import Final

_NEVER: Final = -(1 << 60)
_FEW_RECORDS: Final = 2
"""Enough for a lone record and the marker of its transaction."""
_MAX_REST_INTERVALS: Final = 32


class Gathering:
    """The pace of one reader. Times are monotonic milliseconds, and an interval of 0 never waits.

    A reader with a `fetch.min.bytes` above 1 has asked the broker to gather, and so never waits.
    """

    def __init__(self, interval_ms: int, min_bytes: int = 1) -> None:
        self.interval_ms = interval_ms if min_bytes <= 1 else 0
        self._found_ms = self._due_ms = self._rest_end_ms = _NEVER
        self._rest_intervals = 0

    def read(self, now: int, *, found: int) -> None:
        """Note a read that took all there was, and how many records it `found`."""
        has_waited = self._due_ms != _NEVER and 2 * self.wait_ms(now) < self.interval_ms
        if has_waited and found > _FEW_RECORDS:
            self._rest_intervals = 0
        elif has_waited and found:
            self._rest_intervals = min(2 * self._rest_intervals or 1, _MAX_REST_INTERVALS)
            self._rest_end_ms = now + self._rest_intervals * self.interval_ms
        is_steady = found and now - max(self._found_ms, self._due_ms) < self.interval_ms
        self._due_ms = now + self.interval_ms if is_steady and now >= self._rest_end_ms else _NEVER
        if found:
            self._found_ms = now

    def hurry(self) -> None:
        """Note that records are known to be waiting, so that the next read is due at once."""
        self._found_ms = self._due_ms = _NEVER

    def wait_ms(self, now: int) -> int:
        """Return the time until the next read is due, which is at most one interval."""
        return max(self._due_ms - now, 0)
