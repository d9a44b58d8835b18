"""Counters for the group coordinator's metrics."""

from array import array
from typing import Final

_REBALANCES_KEPT: Final = 1024


class GroupCounters:
    """The event counts of one group coordinator, over all its partitions of __consumer_offsets.

    Records that are replayed during a load are not counted.
    """

    __slots__ = (
        "_recent",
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
        self._recent = array("q", [0]) * (3 * _REBALANCES_KEPT)
        """The group id's hash, the wall time and the group's size, for each of the last rebalances."""

    def note_rebalance(self, group_id: str, at_ms: int, members: int) -> None:
        """Remember a rebalance, and forget the oldest one."""
        del self._recent[:3]
        self._recent.extend((hash(group_id), at_ms, members))

    def rebalances(self, group_id: str) -> list[tuple[int, int]]:
        """The wall time and the number of members of each recent rebalance of a group."""
        recent, wanted = self._recent, hash(group_id)
        rows = zip(recent[::3], recent[1::3], recent[2::3], strict=True)
        return [(at_ms, members) for key, at_ms, members in rows if key == wanted and at_ms]
