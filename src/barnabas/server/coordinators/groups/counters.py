"""Counters for the group coordinator's metrics."""

from __future__ import annotations


class GroupCounters:
    """The event counts of one group coordinator, over all its partitions of __consumer_offsets.

    Records that are replayed during a load are not counted.
    """

    __slots__ = (
        "completed_rebalances",
        "consumer_rebalances",
        "offset_commits",
        "offset_deletions",
        "offset_expirations",
        "streams_rebalances",
    )

    def __init__(self) -> None:
        self.offset_commits = 0
        """Committed offsets. A request counts once for each of its partitions."""
        self.offset_expirations = 0
        self.offset_deletions = 0
        """Offsets deleted by OffsetDelete and DeleteGroups."""
        self.completed_rebalances = 0
        """Rebalances of classic groups that ended with an assignment for all members."""
        self.consumer_rebalances = 0
        """Rebalances of consumer groups. Each new group epoch counts as one."""
        self.streams_rebalances = 0
