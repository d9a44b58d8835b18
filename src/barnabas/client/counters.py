"""The counters behind the clients' `metrics()`. They are updated per batch, not per record.

A client's counters outlive its connection, so that a closed client still has its totals.
"""

from dataclasses import dataclass, field
from typing import Protocol


@dataclass(slots=True)
class ProducerCounters:
    """A producer's counts of records.

    Each queued record is counted in `delivered` or in `failed` before its result is set.
    """

    delivered: int = 0
    failed: int = 0
    retried: int = 0


class Cursor(Protocol):
    """An iterator over the events of one batch, as far as the counters need it."""

    def passed(self) -> int:
        """The number of events that the iterator has returned so far."""


@dataclass(slots=True)
class ConsumerCounters:
    """A consumer's counts of records, rebalances and commits.

    `iterated` and `cursors` change only under the consumer's lock. Each other field has a single
    writer.
    """

    taken: int = 0
    """The number of records that were returned in lists and batches, or given to `process`."""
    iterated: int = 0
    """The number of records that were returned one by one, by iterators that have ended."""
    cursors: set[Cursor] = field(default_factory=set)
    rebalances: int = 0
    commits: int = 0

    @property
    def consumed(self) -> int:
        """The total of records given to the application.

        While the consumer is running, hold its lock to read this.
        """
        return self.taken + self.iterated + sum(each.passed() for each in list(self.cursors))


@dataclass(slots=True)
class ShareCounters:
    """A share consumer's counts of records. Only the engine's thread writes them.

    `confirmed` and `failed` count the records whose acknowledgement succeeded or failed.
    """

    acquired: int = 0
    confirmed: int = 0
    failed: int = 0
