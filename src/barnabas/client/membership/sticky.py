"""The sticky assignors: balance first, then as few moves as possible (KIP-54, KIP-429).

A member's load is the number of its partitions. If all members subscribe to the same topics, loads
differ by at most one. Otherwise each unowned partition goes to the least loaded subscriber of its
topic. Partitions then move one at a time, for as long as that evens out the loads.
"""

from collections.abc import Mapping

from barnabas.client.membership.protocol import (
    Subscription,
    decode_cooperative,
    decode_sticky,
    encode_cooperative,
    encode_sticky,
)
from barnabas.wire.partitions import TopicPartition

Loads = dict[str, list[TopicPartition]]
Claims = Mapping[str, tuple[tuple[TopicPartition, ...], int]]
"""The partitions that each member claims, and the generation of the claim."""


class Sticky:
    """The `sticky` assignor. Members revoke all partitions in a rebalance, and get most back."""

    name = "sticky"
    cooperative = False

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """Return the member's last assignment, encoded, or None if it has had none."""
        return None if owned is None else encode_sticky(owned, generation)

    def assign(self, partitions: Mapping[str, int], members: Mapping[str, Subscription]) -> Loads:
        """Balance the partitions, starting from the last assignments in the members' user data."""
        claims = {member: decode_sticky(each.user_data) for member, each in members.items()}
        return balance(partitions, members, claims)


class CooperativeSticky:
    """The `cooperative-sticky` assignor. Members keep their partitions during a rebalance.

    A partition that has to move is assigned to nobody at first. Its owner revokes it and rejoins,
    and the next rebalance gives it to its new owner.
    """

    name = "cooperative-sticky"
    cooperative = True

    def user_data(self, owned: frozenset[TopicPartition] | None, generation: int) -> bytes | None:
        """Return the generation, encoded. The owned partitions are in the subscription itself."""
        del owned
        return encode_cooperative(generation)

    def assign(self, partitions: Mapping[str, int], members: Mapping[str, Subscription]) -> Loads:
        """Balance the partitions, but assign none that another member still owns."""
        claims = {member: (each.owned, _generation(each)) for member, each in members.items()}
        result = balance(partitions, members, claims)
        held = {name for each in members.values() for name in each.owned}
        return {
            member: [n for n in share if n not in held or n in members[member].owned]
            for member, share in result.items()
        }


def _generation(subscription: Subscription) -> int:
    """Return a member's generation. Before version 2 of the subscription it is in the user data."""
    if subscription.generation >= 0:
        return subscription.generation
    return decode_cooperative(subscription.user_data)


def balance(
    partitions: Mapping[str, int], members: Mapping[str, Subscription], claims: Claims
) -> Loads:
    """Divide the partitions evenly, leaving as many as possible with their current owners."""
    loads: Loads = {member: [] for member in sorted(members)}
    wants = {member: frozenset(each.topics) for member, each in members.items()}
    owners = _owners(partitions, wants, claims)
    for name in sorted(owners):
        loads[owners[name]].append(name)
    rest = [
        (topic, number)
        for topic, count in partitions.items()
        for number in range(count)
        if (topic, number) not in owners
    ]
    if len(set(wants.values())) <= 1:
        _even(loads, rest, partitions, wants)
    else:
        _spread(loads, rest, wants)
        _level(loads, wants)
    return loads


def _owners(
    partitions: Mapping[str, int], wants: Mapping[str, frozenset[str]], claims: Claims
) -> dict[TopicPartition, str]:
    """Return the current owner of each claimed partition.

    Of two claims, the one with the later generation wins. If the generations are equal, the
    partition has no owner.
    """
    best: dict[TopicPartition, tuple[int, str | None]] = {}
    for member in sorted(claims):
        owned, generation = claims[member]
        for name in dict.fromkeys(owned):
            if not 0 <= name[1] < partitions.get(name[0], 0):
                continue
            before = best.get(name)
            if before is None or generation > before[0]:
                best[name] = (generation, member)
            elif generation == before[0]:
                best[name] = (generation, None)
    return {
        name: member
        for name, (_, member) in best.items()
        if member is not None and name[0] in wants[member]
    }


def _even(
    loads: Loads,
    rest: list[TopicPartition],
    partitions: Mapping[str, int],
    wants: Mapping[str, frozenset[str]],
) -> None:
    """Balance members that have identical subscriptions.

    A member's quota is an equal share of the partitions, rounded up or down. Each member keeps its
    partitions up to its quota, and the rest go to the least loaded members.
    """
    if not loads:
        return
    wanted = next(iter(wants.values()))
    rest = [name for name in rest if name[0] in wanted]
    total = sum(count for topic, count in partitions.items() if topic in wanted)
    floor, more = divmod(total, len(loads))
    # The members with the most partitions keep the larger quotas.
    for member in sorted(loads, key=lambda m: (-len(loads[m]), m)):
        share = loads[member]
        quota = floor + (more > 0)
        if len(share) > floor:
            more -= more > 0
        rest += share[quota:]
        del share[quota:]
    rest.sort()
    for member in sorted(loads, key=lambda m: (len(loads[m]), m)):
        while len(loads[member]) < floor:
            loads[member].append(rest.pop(0))
    for member in sorted(loads, key=lambda m: (len(loads[m]), m)):
        if rest and len(loads[member]) == floor:
            loads[member].append(rest.pop(0))


def _spread(loads: Loads, rest: list[TopicPartition], wants: Mapping[str, frozenset[str]]) -> None:
    """Give each unowned partition to the least loaded subscriber of its topic.

    The topics with the fewest subscribers are assigned first.
    """
    subscribers: dict[str, list[str]] = {}
    for topic in {name[0] for name in rest}:
        subscribers[topic] = [member for member in loads if topic in wants[member]]
    for name in sorted(rest, key=lambda n: (len(subscribers[n[0]]), n)):
        if subscribers[name[0]]:
            least = min(subscribers[name[0]], key=lambda m: (len(loads[m]), m))
            loads[least].append(name)


def _level(loads: Loads, wants: Mapping[str, frozenset[str]]) -> None:
    """Move single partitions to subscribers that have at least two fewer than the owner.

    This repeats until no such move is left. Each move lowers the sum of the squared loads, so the
    loop ends.
    """
    moved = True
    while moved:
        moved = False
        for member in sorted(loads, key=lambda m: (-len(loads[m]), m)):
            for name in sorted(loads[member], reverse=True):
                subscribers = [other for other in loads if name[0] in wants[other]]
                least = min(subscribers, key=lambda m: (len(loads[m]), m), default=member)
                if len(loads[least]) + 2 <= len(loads[member]):
                    loads[member].remove(name)
                    loads[least].append(name)
                    moved = True
