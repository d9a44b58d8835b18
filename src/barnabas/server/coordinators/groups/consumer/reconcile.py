"""Reconciliation: moves one member a step towards its target assignment (KIP-848).

A partition moves between members in two steps. The old owner revokes it and confirms that in a
heartbeat. Only then does the new owner get it, in one of its heartbeats. A member *holds* the
partitions in its `assigned` and `revoking` fields.

`ConsumerMember.state` is one of:

- STABLE: the member has all partitions of the target for its epoch.
- UNREVOKED: the member must give up the partitions in `revoking`. Until it confirms that, it stays
  in its old epoch and gets no new partitions.
- UNRELEASED: the member is in the target's epoch, but other members still hold some of its target
  partitions.
- UNKNOWN: a later release wrote the state. The member must rejoin without partitions.

These heartbeats make `_next` compare the member's partitions with its target:

| State      | Heartbeat                                                        |
|------------|------------------------------------------------------------------|
| STABLE     | The target has a new epoch                                       |
| UNREVOKED  | The member reports that it owns no partition in `revoking`       |
| UNRELEASED | Every heartbeat                                                  |
| UNKNOWN    | The member reports that it owns nothing                          |

The first row that applies gives the result:

| Condition                                         | New state  | Member epoch |
|---------------------------------------------------|------------|--------------|
| It may still own partitions outside of its target | UNREVOKED  | Unchanged    |
| Other members hold some of its target partitions  | UNRELEASED | The target's |
| Otherwise                                         | STABLE     | The target's |

In the last two cases the member also gets every target partition that is free. A member that
unsubscribes from a topic starts to revoke its partitions without waiting for a new target.

A member that stays UNREVOKED for longer than its rebalance timeout is removed from the group
(`steps.reconcile_member`), so it cannot block the new owners for ever.
"""

from collections.abc import Callable, Container, Mapping
from typing import Final, NamedTuple

from barnabas.server.coordinators.groups.consumer.member import (
    NOTHING,
    ConsumerMember,
    Epochs,
    MemberState,
    Partitions,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.consumer_group_heartbeat_request import TopicPartitions


class Goal(NamedTuple):
    """What a member is reconciled to: the epoch and the partitions of its target assignment.

    `subscribed(topic id)` says whether the member still subscribes to a topic.
    """

    epoch: int
    partitions: Partitions
    subscribed: Callable[[bytes], bool]


NONE: Final[Mapping[int, int]] = {}

Owned = list[TopicPartitions] | None
"""The partitions that a member reports as owned; None if the request omits them."""


def reconcile(
    member: ConsumerMember,
    goal: Goal,
    owned: Owned,
    held: Callable[[bytes], Container[int]],
    *,
    subscription_changed: bool,
) -> ConsumerMember:
    """Return the member as it is after this heartbeat; the same object if it cannot take a step.

    `held(topic id)` returns the partitions that any member holds. Raises `KafkaError`
    FENCED_MEMBER_EPOCH if the member's state is UNKNOWN and it may still own partitions.
    """
    match member.state:
        case MemberState.STABLE:
            if member.epoch != goal.epoch:
                return _next(member, member.epoch, goal, owned, held)
            return _unsubscribe(member, goal, owned) if subscription_changed else member
        case MemberState.UNREVOKED:
            if _owns_any(owned, member.revoking):
                return _unsubscribe(member, goal, owned) if subscription_changed else member
            return _next(member, member.epoch, goal, owned, held)
        case MemberState.UNRELEASED:
            return _next(member, member.epoch, goal, owned, held)
        case MemberState.UNKNOWN:
            if owned is None or owned:
                raise KafkaError(
                    ErrorCode.FENCED_MEMBER_EPOCH,
                    "The member is in an unknown state: it must release its partitions and rejoin.",
                )
            return _next(member, goal.epoch, goal, owned, held)


def _owns_any(owned: Owned, held: Epochs) -> bool:
    """Whether the member may still be using any of the partitions in `held`.

    It may if it reports one of them as owned, or if its heartbeat omits the owned partitions.
    """
    if owned is None:
        return True
    return any(p in held.get(each.topic_id, NOTHING) for each in owned for p in each.partitions)


def _unsubscribe(member: ConsumerMember, goal: Goal, owned: Owned) -> ConsumerMember:
    """Revoke the topics that the member no longer subscribes to, without changing its epoch."""
    gone = {t: parts for t, parts in member.assigned.items() if not goal.subscribed(t)}
    if not gone:
        return member
    kept = {t: parts for t, parts in member.assigned.items() if t not in gone}
    revoking = dict(member.revoking)
    for topic, parts in gone.items():
        revoking[topic] = {**revoking.get(topic, {}), **parts}
    member = member.moved_to(member.epoch)._replace(assigned=kept)
    if _owns_any(owned, revoking):
        return member._replace(state=MemberState.UNREVOKED, revoking=revoking)
    return member  # the member has already given up these partitions


def _next(
    member: ConsumerMember,
    epoch: int,
    goal: Goal,
    owned: Owned,
    held: Callable[[bytes], Container[int]],
) -> ConsumerMember:
    """Compare the member with its target, and return it in its next state.

    `epoch` is the epoch that the member stays in if it has partitions to revoke first.
    """
    kept: dict[bytes, dict[int, int]] = {}
    revoking: dict[bytes, dict[int, int]] = {}
    added: dict[bytes, list[int]] = {}
    unreleased = False
    for topic in dict.fromkeys([*goal.partitions, *member.assigned]):
        ordered = goal.partitions.get(topic, ()) if goal.subscribed(topic) else ()
        assigned = member.assigned.get(topic, {})
        target = frozenset(ordered)
        keep = revoke = NONE
        if assigned:
            keep = {p: since for p, since in assigned.items() if p in target}
            revoke = {p: since for p, since in assigned.items() if p not in target}
        # The member has just confirmed that it gave up the partitions in its `revoking` field. They
        # still count as held by this member, but are free for it to take back.
        own = member.revoking.get(topic, NOTHING)
        wanted = [p for p in ordered if p not in keep]
        taken = held(topic)
        free = [p for p in wanted if p in own or p not in taken]
        unreleased = unreleased or len(free) < len(wanted)
        _put(kept, topic, keep)
        _put(revoking, topic, revoke)
        if free:
            added[topic] = free
    if revoking and _owns_any(owned, revoking):
        return member.moved(epoch, MemberState.UNREVOKED, kept, revoking)
    for topic, parts in added.items():
        kept[topic] = {**kept.get(topic, {}), **dict.fromkeys(parts, goal.epoch)}
    state = MemberState.UNRELEASED if unreleased else MemberState.STABLE
    return member.moved(goal.epoch, state, kept, NOTHING)


def _put(into: dict[bytes, dict[int, int]], topic: bytes, parts: Mapping[int, int]) -> None:
    if parts:
        into[topic] = dict(parts)
