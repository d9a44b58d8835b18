"""The range and round-robin assignors, and the table of all assignors.

Only the leader's result counts, so other clients in the group need not compute the same one. Names,
user data and the cooperative rules match Kafka's Java client.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from barnabas.client.membership.protocol import MemberAssignment, Subscription
from barnabas.client.membership.sticky import CooperativeSticky, Sticky
from barnabas.wire.partitions import TopicPartition

Assignment = dict[str, list[TopicPartition]]


class Assignor(Protocol):
    """Divides partitions among the members of a group.

    It may also have a method `on_assignment(assignment: MemberAssignment, generation: int)`, which
    each member calls with its result. All methods run on the consumer's thread and must not block.
    """

    @property
    def name(self) -> str:
        """What JoinGroup calls it."""

    @property
    def cooperative(self) -> bool:
        """Whether members keep their partitions during a rebalance (KIP-429)."""

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """The member's user data for the leader's assignor. `owned` is its last assignment, if
        any."""

    def assign(
        self, partitions: Mapping[str, int], members: Mapping[str, Subscription]
    ) -> Mapping[str, Sequence[TopicPartition] | MemberAssignment]:
        """Partitions for each member id; `partitions` has the number of each topic that exists."""


def in_order(members: Mapping[str, Subscription]) -> list[str]:
    """Member ids, static members first by instance id, then the others (Java's MemberInfo)."""
    return sorted(
        members, key=lambda m: (members[m].instance_id is None, members[m].instance_id or m)
    )


class Range:
    """Contiguous ranges, topic by topic: equal partition numbers of topics go together."""

    name = "range"
    cooperative = False

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """None."""
        del owned, generation
        return None

    def assign(
        self, partitions: Mapping[str, int], members: Mapping[str, Subscription]
    ) -> Assignment:
        """The first members get one partition more where it does not divide evenly."""
        result: Assignment = {member: [] for member in members}
        order = in_order(members)
        for topic in sorted(partitions):
            subscribers = [member for member in order if topic in members[member].topics]
            if not subscribers:
                continue
            each, more = divmod(partitions[topic], len(subscribers))
            start = 0
            for index, member in enumerate(subscribers):
                end = start + each + (index < more)
                result[member] += [(topic, number) for number in range(start, end)]
                start = end
        return result


class RoundRobin:
    """All partitions of all topics in a row, dealt out one by one."""

    name = "roundrobin"
    cooperative = False

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """None."""
        del owned, generation
        return None

    def assign(
        self, partitions: Mapping[str, int], members: Mapping[str, Subscription]
    ) -> Assignment:
        """A member that did not subscribe to a topic is passed over."""
        result: Assignment = {member: [] for member in members}
        order = in_order(members)
        at = 0
        for topic in sorted(partitions):
            subscribers = {member for member in order if topic in members[member].topics}
            if not subscribers:
                continue
            for number in range(partitions[topic]):
                while order[at % len(order)] not in subscribers:
                    at += 1
                result[order[at % len(order)]].append((topic, number))
                at += 1
        return result


ASSIGNORS: Mapping[str, Assignor] = {
    each.name: each for each in (Range(), RoundRobin(), Sticky(), CooperativeSticky())
}


def assignor_of(given: str | Assignor) -> Assignor:
    """An entry of `partition.assignment.strategy`: a name or an assignor. Raises `ValueError`."""
    if isinstance(given, str):
        if given not in ASSIGNORS:
            known = ", ".join(ASSIGNORS)
            raise ValueError(f"partition.assignment.strategy: {given!r} is none of {known}")
        return ASSIGNORS[given]
    if isinstance(given, type):
        raise ValueError(f"partition.assignment.strategy: give an instance of {given.__name__}")
    for needed in ("name", "cooperative", "user_data", "assign"):
        if not hasattr(given, needed):
            raise ValueError(f"partition.assignment.strategy: {given!r} has no {needed!r}")
    return given
