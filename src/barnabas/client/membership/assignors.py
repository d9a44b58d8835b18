"""The range and round-robin assignors, and the table of all assignors.

Only the leader's result counts, so other clients in the group need not compute the same one. Names,
user data and the cooperative rules match Kafka's Java client.
"""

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
        """The assignor's protocol name in JoinGroup."""

    @property
    def cooperative(self) -> bool:
        """Whether members keep their partitions during a rebalance (KIP-429)."""

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """Return the data that this member sends to the leader's assignor.

        `owned` is the member's last assignment, or None if it has had none.
        """

    def assign(
        self, partitions: Mapping[str, int], members: Mapping[str, Subscription]
    ) -> Mapping[str, Sequence[TopicPartition] | MemberAssignment]:
        """Return the partitions for each member id.

        `partitions` has the partition count of each topic that exists.
        """


def in_order(members: Mapping[str, Subscription]) -> list[str]:
    """Member ids, static members first by instance id, then the others (Java's MemberInfo)."""
    return sorted(
        members, key=lambda m: (members[m].instance_id is None, members[m].instance_id or m)
    )


class Range:
    """Gives each member a contiguous range of each topic's partitions.

    Topics with the same subscribers and partition count are divided alike, so partitions with the
    same number go to the same member.
    """

    name = "range"
    cooperative = False

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """Return None: this assignor needs no user data."""
        del owned, generation
        return None

    def assign(
        self, partitions: Mapping[str, int], members: Mapping[str, Subscription]
    ) -> Assignment:
        """Divide each topic. If it divides unevenly, the first members get an extra partition."""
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
    """Deals out the partitions of all topics to the members, one at a time."""

    name = "roundrobin"
    cooperative = False

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """Return None: this assignor needs no user data."""
        del owned, generation
        return None

    def assign(
        self, partitions: Mapping[str, int], members: Mapping[str, Subscription]
    ) -> Assignment:
        """Deal out the partitions, skipping members that are not subscribed to the topic."""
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
    """Return the assignor for an entry of `partition.assignment.strategy`.

    The entry is a name or an assignor object. Raises `ValueError` if it is invalid.
    """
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
