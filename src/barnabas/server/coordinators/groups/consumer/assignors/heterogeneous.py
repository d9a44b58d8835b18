"""The uniform assignor for groups whose members subscribe to different topics."""

from collections import defaultdict
from typing import Final

from barnabas.server.coordinators.groups.consumer.assignors.spec import Assignment, GroupSpec

PASSES_MAX: Final = 16
"""Kafka's limit on the number of balancing passes over the topics."""
_NO_MEMBER: Final = -1


def assign_heterogeneous(group: GroupSpec) -> Assignment:
    """Assign partitions in three steps.

    Members first keep the partitions that they still subscribe to. The other partitions go to the
    least loaded subscribers. Then partitions are moved, topic by topic, to even out the load.
    """
    return _Assigner(group).assign()


class _Assigner:
    """The working state of one assignment.

    Members are identified by their index in `member_ids`. `loads` has each member's partition count
    over all topics, and `owners` has the member that owns each partition of a topic.
    """

    def __init__(self, group: GroupSpec) -> None:
        self.group = group
        self.member_ids = list(group.members)
        self.loads = [0] * len(self.member_ids)
        subscribers: defaultdict[bytes, list[int]] = defaultdict(list)
        for number, spec in enumerate(group.members.values()):
            for topic in spec.topics:
                subscribers[topic].append(number)
        self.subscribers = dict(subscribers)
        self.owners = {topic: [_NO_MEMBER] * group.partitions[topic] for topic in self.subscribers}

    def assign(self) -> Assignment:
        if not self.subscribers:
            return {}
        self._keep()
        topics = sorted(self.subscribers, key=self._sort_key)
        for topic in topics:
            self._assign_free(topic)
        self._balance([topic for topic in topics if len(self.subscribers[topic]) > 1])
        given: list[dict[bytes, list[int]]] = [{} for _ in self.member_ids]
        for topic, owners in self.owners.items():
            for partition, owner in enumerate(owners):
                given[owner].setdefault(topic, []).append(partition)
        return {
            member_id: {topic: tuple(partitions) for topic, partitions in mine.items()}
            for member_id, mine in zip(self.member_ids, given, strict=True)
        }

    def _sort_key(self, topic: bytes) -> tuple[float, int, int, int]:
        """Sort topics by most partitions per subscriber, fewest subscribers, then signed topic id."""
        subscribers = len(self.subscribers[topic])
        high = int.from_bytes(topic[:8], "big", signed=True)
        low = int.from_bytes(topic[8:], "big", signed=True)
        return -self.group.partitions[topic] / subscribers, subscribers, high, low

    def _keep(self) -> None:
        for number, spec in enumerate(self.group.members.values()):
            topics = set(spec.topics)
            for topic, partitions in spec.target.items():
                if topic in topics:
                    owners = self.owners[topic]
                    # A new coordinator may load the group before its metadata shows recently added
                    # partitions, so the target can name partitions that are unknown here.
                    existing = [partition for partition in partitions if partition < len(owners)]
                    self.loads[number] += len(existing)
                    for partition in existing:
                        owners[partition] = number

    def _give(self, topic: bytes, partition: int, number: int) -> None:
        owner = self.owners[topic][partition]
        if owner != _NO_MEMBER:
            self.loads[owner] -= 1
        self.owners[topic][partition] = number
        self.loads[number] += 1

    def _assign_free(self, topic: bytes) -> None:
        free = [p for p, owner in enumerate(self.owners[topic]) if owner == _NO_MEMBER]
        if free:
            balancer = _Balancer(self.loads, self.subscribers[topic])
            for partition in free:
                self._give(topic, partition, balancer.least_loaded())

    def _balance(self, topics: list[bytes]) -> None:
        """Balance each topic in turn, until a full pass moves nothing or after `PASSES_MAX` passes."""
        last_moved = -1
        for _ in range(PASSES_MAX):
            for at, topic in enumerate(topics):
                if at == last_moved:
                    return
                if self._balance_topic(topic) or last_moved == -1:
                    last_moved = at

    def _balance_topic(self, topic: bytes) -> int:
        subscribers = self.subscribers[topic]
        loads = [self.loads[number] for number in subscribers]
        if max(loads) - min(loads) <= 1:
            return 0
        balancer = _Balancer(self.loads, subscribers)
        held: defaultdict[int, list[int]] = defaultdict(list)
        for partition, owner in enumerate(self.owners[topic]):
            held[owner].append(partition)
        moved = 0
        while not balancer.balanced():
            source = balancer.most_loaded()
            while source != _NO_MEMBER and not held[source]:
                balancer.exclude()
                source = balancer.most_loaded()
            if source == _NO_MEMBER:
                break
            partition = held[source].pop()
            destination = balancer.least_loaded()
            if balancer.balanced():
                break
            self._give(topic, partition, destination)
            moved += 1
        return moved


class _Balancer:
    """Picks the least loaded and the most loaded subscribers of one topic.

    The subscribers are sorted by load once, and that order is kept while `loads` changes. The
    members with the lowest load form a range at the start of the order, and receive partitions
    round-robin. When each has received one, the range's load (its *level*) rises by one, and the
    members that already have this load join the range. The range of the most loaded members works
    the same way from the other end.
    """

    __slots__ = (
        "_loads",
        "_low_end",
        "_low_level",
        "_low_next",
        "_order",
        "_top_end",
        "_top_level",
        "_top_next",
        "_top_start",
    )

    def __init__(self, loads: list[int], subscribers: list[int]) -> None:
        self._loads = loads
        self._order = sorted(subscribers, key=lambda number: (loads[number], number))
        self._low_end = 0
        self._low_level = loads[self._order[0]] - 1
        self._low_next = 0
        self._top_start = self._top_end = len(self._order)
        self._top_level = loads[self._order[-1]] + 1
        self._top_next = len(self._order) - 1

    def balanced(self) -> bool:
        """Whether the highest and the lowest level differ by at most one."""
        return self._top_level - self._low_level <= 1

    def least_loaded(self) -> int:
        """The member that gets the next partition."""
        if self._low_next >= self._low_end:
            self._low_level += 1
            while (
                self._low_end < len(self._order)
                and self._loads[self._order[self._low_end]] == self._low_level
            ):
                self._low_end += 1
            self._low_next = 0
        self._low_next += 1
        return self._order[self._low_next - 1]

    def most_loaded(self) -> int:
        """The member that gives up the next partition; -1 if none is left."""
        if self._top_next < self._top_start:
            if self._top_end <= self._top_start and self._top_start > 0:
                # Every member of the range was excluded, so drop to the next member's load.
                self._top_level = self._loads[self._order[self._top_start - 1]]
            else:
                self._top_level -= 1
            while (
                self._top_start > 0
                and self._loads[self._order[self._top_start - 1]] == self._top_level
            ):
                self._top_start -= 1
            self._top_next = self._top_end - 1
        if self._top_next < 0:
            return _NO_MEMBER
        self._top_next -= 1
        return self._order[self._top_next + 1]

    def exclude(self) -> None:
        """Exclude the member that `most_loaded` last returned: it has no partition of this topic."""
        at, end = self._top_next + 1, self._top_end - 1
        self._order[at], self._order[end] = self._order[end], self._order[at]
        self._top_end -= 1
