"""Spaces the polls of a busy log, because a poll and a sink's write cost as much as 50 rows.

The rule is that of a consumer's `gather.ms`. The interval is not Debezium's `poll.interval.ms`,
which configs often set to a second.
"""

from collections.abc import Sized

from barnabas.client.gathering import Gathering
from barnabas.connect.config import Config
from barnabas.connect.connector import SourceContext
from barnabas.host.clock import monotonic_ms


class Pacer:
    """Makes a task wait between its polls."""

    def __init__(self, config: Config, context: SourceContext) -> None:
        self._context, self._gathering = context, Gathering(config["gather.ms"])
        self._found = 0

    def polled(self, records: Sized, *, is_all: bool) -> None:
        """Note a poll's records. Unless that `is_all` there was, the next poll is due at once."""
        self._found += len(records)
        if is_all:
            self._gathering.read(monotonic_ms(), found=self._found)
            self._found = 0

    def wait(self) -> int:
        """Wait until the next poll is due, unless the task is behind. Return the milliseconds."""
        if self._context.backlog:
            self._gathering.hurry()
        if early_ms := self._gathering.wait_ms(monotonic_ms()):
            self._context.wait(early_ms / 1000)
        return early_ms
