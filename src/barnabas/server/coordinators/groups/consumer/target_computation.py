"""Decides when a group's target assignment is recomputed, and runs the assignor."""

from typing import TYPE_CHECKING, NamedTuple

from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.consumer.assignors import ASSIGNORS
from barnabas.server.coordinators.groups.consumer.assignors.spec import (
    Assignment,
    GroupSpec,
    MemberSpec,
)
from barnabas.server.coordinators.groups.consumer.assignors.uniform import share_evenly
from barnabas.server.coordinators.groups.consumer.group import NO_PARTITIONS, ConsumerGroup
from barnabas.server.coordinators.groups.consumer.member import ConsumerMember, Partitions
from barnabas.server.coordinators.groups.consumer.records import write_target, write_target_epoch

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.consumer.topics import TopicMetadataView
    from barnabas.server.coordinators.groups.state import GroupsState


class Target(NamedTuple):
    """One member's target assignment and its epoch."""

    epoch: int
    partitions: Partitions


def update_target(
    state: GroupsState,
    group: ConsumerGroup,
    group_epoch: int,
    old: ConsumerMember,
    new: ConsumerMember,
    effects: Effects,
    now: Now,
) -> Target:
    """Recompute the group's target assignment if its epoch is behind the group epoch.

    The target is computed at most once per assignment interval (KIP-1263), as if the member `new`
    had already replaced `old`. Returns the target of the member `new`.
    """
    if group.assignment_epoch >= group_epoch or not _is_due(state, group, now):
        return current_target(group, new)
    settings = state.settings.consumer
    name = group.preferred_assignor(old, new) or settings.assignors[0]
    changes = _changes(state, group, name, new)
    for member_id, partitions in changes.items():
        write_target(effects, group.group_id, member_id, partitions)
    write_target_epoch(effects, group.group_id, group_epoch, now.wall)
    mine = changes.get(new.member_id)
    return Target(group_epoch, group.target_of(new.member_id) if mine is None else mine)


def _changes(
    state: GroupsState, group: ConsumerGroup, name: str, new: ConsumerMember
) -> Assignment:
    """Run the assignor called `name`, as if the member `new` were already in the group.

    Returns the targets that changed, in member order.
    """
    if name == "uniform":
        found = share(state, group, new)
        if found is not None:
            return found
    spec = _spec(state, group, new)
    assigned, targets = ASSIGNORS[name](spec), group.targets.of
    return {
        member_id: partitions
        for member_id in spec.members
        if (partitions := assigned.get(member_id, NO_PARTITIONS)) != targets.get(member_id)
    }


def share(state: GroupsState, group: ConsumerGroup, new: ConsumerMember) -> Assignment | None:
    """Compute the uniform assignor's changes incrementally, from the current targets.

    Returns None if the full assignor has to run, as it does when the members' subscriptions differ.
    """
    if new.instance_id is not None and group.static_ids.get(new.instance_id) not in (
        None,
        new.member_id,
    ):
        return None
    regex, names = subscription = new.subscription
    if regex and names:
        return None
    old = group.members.get(new.member_id)
    alike = group.subscribers[subscription]
    if len(group.members) - (old is not None) != alike - (
        old is not None and old.subscription == subscription
    ):
        return None
    members = group.members if old is not None else [*group.members, new.member_id]
    if not group.targets.of.keys() <= group.members.keys():
        return None  # a former member still has a target
    topics = _topics(state, group, new)
    counts = {topic.topic_id: topic.partitions for topic in topics}
    return share_evenly(members, group.targets, list(counts), counts)


def current_target(group: ConsumerGroup, member: ConsumerMember) -> Target:
    """The member's current target. A static member inherits that of the member it replaces."""
    member_id: str | None = member.member_id
    if member.instance_id is not None:
        member_id = group.static_ids.get(member.instance_id)
    return Target(group.assignment_epoch, group.target_of(member_id or ""))


def _is_due(state: GroupsState, group: ConsumerGroup, now: Now) -> bool:
    """Whether the target may be recomputed.

    It may once the assignment interval has passed, or if the clock was set back to before the last
    assignment.
    """
    age_ms = now.wall - group.assignment_ms
    return not group.assignment_ms or not 0 <= age_ms < state.assignment_ms(group.group_id)


def _spec(state: GroupsState, group: ConsumerGroup, new: ConsumerMember) -> GroupSpec:
    former = None if new.instance_id is None else group.static_ids.get(new.instance_id)
    members = {**group.members, new.member_id: new}
    if former is not None and former != new.member_id:
        del members[former]
    partitions: dict[bytes, int] = {}
    specs: dict[str, MemberSpec] = {}
    known: dict[tuple[str, frozenset[str]], tuple[bytes, ...]] = {}
    for member in members.values():
        key = (member.regex or "", member.names)
        topics = known.get(key)
        if topics is None:
            existing = _topics(state, group, member)
            partitions.update((topic.topic_id, topic.partitions) for topic in existing)
            topics = known[key] = tuple(topic.topic_id for topic in existing)
        source = former if member is new and former is not None else member.member_id
        specs[member.member_id] = MemberSpec(
            topics, group.target_of(source), member.instance_id, member.rack_id
        )
    # As in Kafka, a subscription with both names and a regex makes the group heterogeneous, even if
    # all members have that same subscription.
    alike = len(known) <= 1 and not any(regex and names for regex, names in known)
    return GroupSpec(specs, partitions, alike)


def _topics(
    state: GroupsState, group: ConsumerGroup, member: ConsumerMember
) -> list[TopicMetadataView]:
    """The existing topics that a member subscribes to, sorted by name."""
    names = sorted(group.subscriptions(member, state.topics.names()))
    found = [state.topics.by_name(name) for name in names]
    return [topic for topic in found if topic is not None]
