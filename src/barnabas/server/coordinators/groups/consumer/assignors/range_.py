"""The range assignor: each member gets one contiguous range of each topic."""

from collections import Counter

from barnabas.server.coordinators.groups.consumer.assignors.spec import Assignment, GroupSpec
from barnabas.server.coordinators.groups.consumer.member import Partitions


def assign_range(group: GroupSpec) -> Assignment:
    """Assign ranges to static members first, by instance id, and then to the others by member id.

    The ranges of a topic have the same size, except that the first members get one more partition
    if there is a remainder. Topics with the same subscribers and partition count are assigned
    identically, so a member that joins two such topics gets matching partitions of both.
    """
    subscribers = Counter(topic for spec in group.members.values() for topic in spec.topics)
    given = dict.fromkeys(subscribers, 0)
    extra = {topic: group.partitions[topic] % count for topic, count in subscribers.items()}
    result: dict[str, Partitions] = {}
    for member_id in sorted(group.members, key=lambda each: _sort_key(group, each)):
        mine: dict[bytes, tuple[int, ...]] = {}
        result[member_id] = mine
        for topic in group.members[member_id].topics:
            size = group.partitions[topic] // subscribers[topic]
            if extra[topic]:
                size += 1
                extra[topic] -= 1
            start = given[topic]
            given[topic] = start + size
            if size:
                mine[topic] = tuple(range(start, start + size))
    return result


def _sort_key(group: GroupSpec, member_id: str) -> tuple[bool, bytes]:
    """Sort static members first, and compare ids by UTF-16 code units, as Java does."""
    instance = group.members[member_id].instance_id
    text = member_id if instance is None else instance
    return instance is None, text.encode("utf-16-be", "surrogatepass")
