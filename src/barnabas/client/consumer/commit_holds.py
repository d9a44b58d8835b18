"""Keeps commits from passing records that another thread is still processing.

Before a thread gets records of a partition, it puts a hold on the partition's current position. The
committed offset cannot move past a hold. The thread releases its holds when it has finished the
records.
"""

from collections.abc import Callable

from barnabas.client.consumer.subscription_state import AssignedPartition, CommitRefused
from barnabas.host.background import Thread, current_thread
from barnabas.telemetry import get_logger

_log = get_logger("barnabas.client")


class CommitHolds:
    """Tracks the records in progress in each thread that shares a blocking consumer.

    Methods act for the calling thread. `moved` is called when a thread has finished its records of
    a partition that is being revoked, to wake the engine. `commits` is true if the consumer has a
    group.
    """

    def __init__(self, moved: Callable[[], None], *, commits: bool) -> None:
        self._moved = moved
        self._commits = commits
        self._held: dict[Thread, set[AssignedPartition]] = {}

    def hold(self, assigned: AssignedPartition) -> None:
        """Put a hold on the partition's position, before this thread gets its next events."""
        thread = current_thread()
        self._held.setdefault(thread, set()).add(assigned)
        assigned.hold(thread)

    def release(self) -> None:
        """Mark this thread's events as processed.

        Threads that have ended are cleaned up too. Their events keep blocking commits, because they
        may be unfinished.
        """
        if not self._held:
            return
        self._release(current_thread(), done=True)
        for thread in list(self._held):
            if not thread.is_alive():
                self._release(thread, done=False)

    def _release(self, thread: Thread, *, done: bool) -> None:
        for assigned in self._held.pop(thread, ()):
            if not done and assigned.abandoned is None:
                self.warn_of_ended_thread(thread, assigned)
            assigned.release(thread, done=done)
            if assigned.token is None:
                self._moved()

    def warn_of_ended_thread(self, thread: Thread, assigned: AssignedPartition) -> None:
        """Log why a partition's commits have stopped, if the consumer commits at all."""
        if self._commits and assigned.token is not None:
            _log.warning(
                "Thread %s has ended with events of %s-%d unfinished: commits stop in front"
                " of them. A thread that is done calls commit() before it ends.",
                thread.name,
                *assigned.name,
            )

    def check_owned(self) -> None:
        """Raises `CommitRefused` if this thread holds events of a partition that was lost."""
        lost = {assigned.name for assigned in self._held.get(current_thread(), ()) if assigned.gone}
        if lost:
            raise CommitRefused(lost)
