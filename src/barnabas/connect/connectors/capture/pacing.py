"""Spaces the polls of a busy log, because a poll and a sink's write cost as much as 50 rows.

A poll that has emptied the log delays the next by a millisecond for each of its records. Below
1,000 rows a second, that is over before as many have come again. Above, polls grow up to the limit.
The limit is not Debezium's `poll.interval.ms`, which configs often set to a second.
"""

from barnabas.connect.config import Config
from barnabas.connect.connector import SourceContext
from barnabas.host.clock import monotonic_ms


class Pacer:
    """`least_ms` is the pause after even one record, for a log that is costly to wake up for."""

    def __init__(self, config: Config, context: SourceContext, least_ms: int = 0) -> None:
        self._context, self._least_ms, self._due_ms = context, least_ms, 0
        self._most_ms: int = config["poll.pause.max.ms"]

    def emptied(self, records: int) -> None:
        """Note that a poll has read all there was. Fewer than ten records are no sign of a load."""
        pause_ms = max(records if records >= 10 else 0, self._least_ms if records else 0)
        self._due_ms = monotonic_ms() + min(pause_ms, self._most_ms)

    def wait(self) -> int:
        """Wait until the next poll is due, unless the task is behind. Return the milliseconds."""
        if (early_ms := 0 if self._context.backlog else max(self._due_ms - monotonic_ms(), 0)) > 0:
            self._context.wait(early_ms / 1000)
        return early_ms
