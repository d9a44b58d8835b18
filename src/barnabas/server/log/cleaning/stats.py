"""The cleaner's statistics: the metrics of Kafka's `LogCleaner` and `LogCleanerManager`."""

from collections import deque
from typing import NamedTuple

from barnabas.server.log.cleaning.plan import Summary


class Cleaned(NamedTuple):
    """The figures of one finished cleaning."""

    took_ms: int
    summary: Summary


class CleanerStats:
    """Statistics of the last check of all logs, and of the most recent cleanings.

    It remembers as many cleanings as the cleaner has threads. Times are monotonic milliseconds.
    """

    def __init__(self, now_ms: int) -> None:
        self.looked_ms = now_ms
        """When the cleaner last checked the logs."""
        self.dirtiest = 0.0
        """The highest share of cleanable bytes in a log."""
        self.overdue_ms = 0
        """The longest delay beyond `max.compaction.lag.ms`, at the last check that found work."""
        self.last: deque[Cleaned] = deque(maxlen=1)

    def looked(self, now_ms: int, dirtiest: float, overdue_ms: int | None) -> None:
        """Record a check of all logs. `overdue_ms` is None if no log was due for cleaning."""
        self.looked_ms = now_ms
        self.dirtiest = dirtiest
        if overdue_ms is not None:
            self.overdue_ms = overdue_ms

    def cleaned(self, took_ms: int, summary: Summary, threads: int) -> None:
        """Record a finished cleaning."""
        if self.last.maxlen != threads:
            self.last = deque(self.last, maxlen=threads)
        self.last.append(Cleaned(took_ms, summary))

    @property
    def recopied(self) -> float:
        """Share of the bytes read that was written again."""
        read = sum(one.summary.bytes_read for one in self.last)
        return sum(one.summary.bytes_written for one in self.last) / max(read, 1)

    @property
    def longest_ms(self) -> int:
        """The duration of the longest cleaning."""
        return max((one.took_ms for one in self.last), default=0)

    @property
    def fullest(self) -> float:
        """The highest fraction of its memory that a key-to-offset map used."""
        return max((one.summary.map_used for one in self.last), default=0.0)
