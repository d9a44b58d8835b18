"""The `simple` assignor of share groups, which spreads partitions evenly over the members.

Every partition gets at least one member, and every member at least one partition. With more members
than partitions, each partition is shared by the same number of members. Members keep their previous
partitions where the balance allows it.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING

from barnabas.wire.partitions import TopicIdPartition

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.share.group import Assignment


def assign(
    subscriptions: Mapping[str, Set[bytes]],
    assignable: Assignment,
    previous: Mapping[str, Assignment],
) -> dict[str, Assignment]:
    """Compute each member's target assignment from the `assignable` partitions.

    `subscriptions` has the topic ids that each member subscribes to, and `previous` has its last
    target.
    """
    # Topics with the same subscribers are balanced together.
    pools: dict[tuple[str, ...], list[TopicIdPartition]] = {}
    member_ids = sorted(subscriptions)
    for topic in sorted(assignable):
        members = tuple(each for each in member_ids if topic in subscriptions[each])
        if members and assignable[topic]:
            pools.setdefault(members, []).extend((topic, p) for p in sorted(assignable[topic]))
    found: dict[str, dict[bytes, set[int]]] = {member_id: {} for member_id in member_ids}
    for members, partitions in pools.items():
        for member_id, (topic, index) in _spread(members, partitions, previous):
            found[member_id].setdefault(topic, set()).add(index)
    return {
        member_id: {topic: frozenset(topics[topic]) for topic in sorted(topics)}
        for member_id, topics in found.items()
    }


def _spread(
    members: Sequence[str],
    partitions: Sequence[TopicIdPartition],
    previous: Mapping[str, Assignment],
) -> Iterator[tuple[str, TopicIdPartition]]:
    """Return (member, partition) pairs for partitions that have the same subscribers.

    Each partition goes to the same number of members: the member count divided by the partition
    count, rounded up. Members first keep their previous partitions up to an even share, and the
    remaining partitions go to the least loaded members.
    """
    sharing = -(-len(members) // len(partitions))
    least, extra = divmod(sharing * len(partitions), len(members))
    vacant = Counter(dict.fromkeys(partitions, sharing))
    held: dict[str, set[TopicIdPartition]] = {}
    for member_id in members:
        before = previous.get(member_id, {})
        kept = [(t, p) for t in sorted(before) for p in sorted(before[t]) if vacant[t, p]]
        if len(kept) > least and extra:
            extra -= 1
            del kept[least + 1 :]
        else:
            del kept[least:]
        vacant.subtract(kept)
        held[member_id] = set(kept)
    loads = [(len(each), member_id) for member_id, each in held.items()]
    heapify(loads)
    for partition in partitions:
        passed = []
        while vacant[partition] and loads:
            member_id = heappop(loads)[1]
            if partition not in held[member_id]:
                held[member_id].add(partition)
                vacant[partition] -= 1
            passed.append(member_id)
        for member_id in passed:
            heappush(loads, (len(held[member_id]), member_id))
    return ((member_id, partition) for member_id in members for partition in held[member_id])
