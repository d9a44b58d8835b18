"""A task's counts and activity, for the metrics and for the command line's progress table."""

from dataclasses import dataclass

from barnabas.connect.connector import Context
from barnabas.metrics.prometheus import Monitored


@dataclass
class Counters:
    """The counters of one task. The totals continue across automatic restarts."""

    records: int = 0
    bad: int = 0
    skipped: int = 0
    dead_letters: int = 0
    waiting: bool = False
    """True if the task has started, and its last poll found nothing to do."""
    context: Context | None = None
    client: Monitored | None = None
    """The producer or consumer that the task created at its latest start."""
    stop_failed: bool = False
    """True if the task raised an error while stopping, so its last records may not be committed."""
    awaited: frozenset[str] = frozenset()
    """The topics that did not exist when this sink task started.

    A topic is removed once one of its partitions is assigned to the task.
    """

    @property
    def is_idle(self) -> bool:
        """Whether the task has nothing to do, and its connector has not announced more records."""
        return self.waiting and not (self.context and self.context.unfinished)
