"""Steps shared by ConsumerGroupHeartbeat and a classic member's JoinGroup."""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.consumer.group import ConsumerGroup
from barnabas.server.coordinators.groups.consumer.member import (
    FEW_NAMES,
    JOINING,
    ConsumerMember,
    MemberState,
    client_bytes_of,
)
from barnabas.server.coordinators.groups.consumer.reconcile import Goal, Owned, reconcile
from barnabas.server.coordinators.groups.consumer.records import (
    write_current,
    write_epoch,
    write_member,
    write_member_tombstones,
    write_partition_metadata_tombstone,
    write_target,
)
from barnabas.server.coordinators.groups.consumer.subscriptions import RegexChange, update_regexes
from barnabas.server.coordinators.groups.consumer.target_computation import Target
from barnabas.server.coordinators.groups.consumer.timers import ConsumerTimer, Wait, cancel_timers
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.state import GroupsState


def restart_session(
    effects: Effects, group_id: str, member_id: str, session_ms: int, now: Now
) -> None:
    """Restart the member's session timer."""
    effects.set_timer(ConsumerTimer(group_id, member_id, Wait.SESSION), now.monotonic + session_ms)


def replace_static(
    group: ConsumerGroup, old: ConsumerMember, member_id: str, effects: Effects
) -> ConsumerMember:
    """Move a static member's state to the new member id under which it has rejoined."""
    new = old._replace(member_id=member_id, epoch=JOINING, previous_epoch=JOINING)
    cancel_timers(effects, group.group_id, old.member_id)
    write_member_tombstones(effects, group.group_id, old.member_id)
    write_member(effects, group.group_id, new)
    write_target(effects, group.group_id, member_id, group.target_of(old.member_id))
    write_current(effects, group.group_id, new)
    return new


def member_changed(
    group: ConsumerGroup, old: ConsumerMember, new: ConsumerMember, effects: Effects
) -> bool:
    """Write the member's metadata if it changed. Returns whether its topic names changed."""
    if new != old:
        write_member(effects, group.group_id, new)
    return new.names != old.names


def subscription_changed(
    state: GroupsState,
    group: ConsumerGroup,
    old: ConsumerMember,
    new: ConsumerMember,
    context: RequestContext,
    effects: Effects,
    now: Now,
    *,
    names_changed: bool,
    classic: bool = False,
) -> tuple[bool, int]:
    """Apply a member's subscription. Returns whether it changed, and the resulting group epoch.

    The epoch is bumped if the subscription, the group's assignor or the topics' metadata changed. A
    new regular expression bumps it only once the expression has been matched against the topics.
    That exception does not apply if the argument `classic` is true, which means that the member
    uses the classic protocol. Raises `KafkaError`.
    """
    if names_changed:
        check_names(group, new, context)
    _admit(state, group, new)
    change = update_regexes(state, group, old, new, context, effects, now)
    changed = names_changed or change is not RegexChange.NONE
    bump = changed if classic else names_changed or change is RegexChange.RESOLVED
    if old.assignor != new.assignor and not classic:
        default = state.settings.consumer.assignors[0]
        before, after = group.preferred_assignor(), group.preferred_assignor(old, new)
        bump = bump or (before or default) != (after or default)
    if not bump and not group.must_refresh(now.wall):
        return changed, group.epoch
    metadata_hash = state.hashes.of_group(group.topics_with(old, new, state.topics.names()))
    epoch = group.epoch
    if bump or metadata_hash != group.metadata_hash:
        epoch += 1
        write_epoch(effects, group.group_id, epoch, metadata_hash)
    group.refreshed(now.wall, epoch)
    if group.has_partition_metadata:
        write_partition_metadata_tombstone(effects, group.group_id)
    return changed, epoch


def _admit(state: GroupsState, group: ConsumerGroup, member: ConsumerMember) -> None:
    """Raise `KafkaError` if adding or changing the member would exceed the memory limit.

    A subscription that is new to the group needs some free memory even if the member does not grow,
    because the size of its assignment is not yet known.
    """
    former = group.static_member(member.instance_id) or group.member(member.member_id)
    if former is None:
        state.weights.admit(group, 1, client_bytes_of(member))
    elif former != member:
        unknown = member.subscription not in group.subscribers
        state.weights.admit(
            group, 0, client_bytes_of(member) - client_bytes_of(former), at_least=int(unknown)
        )


def check_names(
    group: ConsumerGroup, member: ConsumerMember, context: RequestContext, uncounted: int = 0
) -> None:
    """Check the node's memory limit for subscribed topic names.

    Short lists of names are exempt, and so is a subscription that another member already has.
    `uncounted` is the size in bytes of names that are not included in the node's total yet. Raises
    `KafkaError` GROUP_MAX_SIZE_REACHED.
    """
    if (
        len(member.names) > FEW_NAMES
        and member.subscription not in group.subscribers
        and context.is_full(uncounted)
    ):
        raise KafkaError(
            ErrorCode.GROUP_MAX_SIZE_REACHED,
            "This node has reached its memory limit for subscribed topic names.",
        )


def reconcile_member(
    state: GroupsState,
    group: ConsumerGroup,
    member: ConsumerMember,
    target: Target,
    owned: Owned,
    effects: Effects,
    now: Now,
    *,
    changed: bool,
) -> ConsumerMember:
    """Move the member one step toward its target. Raises `KafkaError` FENCED_MEMBER_EPOCH."""
    if not changed and member.reconciled_to(target.epoch):
        return member

    def subscribed(topic_id: bytes) -> bool:
        topic = state.topics.by_id(topic_id)
        return topic is not None and group.reads(member, topic.name)

    goal = Goal(target.epoch, target.partitions, subscribed)
    after = reconcile(member, goal, owned, group.held, subscription_changed=changed)
    if after == member:
        return member
    write_current(effects, group.group_id, after)
    if after.classic is None:
        timer = ConsumerTimer(group.group_id, after.member_id, Wait.REVOKE)
        if after.state is MemberState.UNREVOKED:
            effects.set_timer(timer, now.monotonic + after.rebalance_timeout_ms)
        else:
            effects.cancel_timer(timer)
    return after


def restart_deadlines(
    state: GroupsState, group: ConsumerGroup, member: ConsumerMember, effects: Effects, now: Now
) -> None:
    """Restart the deadlines of a member that was loaded from the log."""
    session_ms = state.session_ms(group.group_id)
    restart_session(effects, group.group_id, member.member_id, session_ms, now)
    if member.state is MemberState.UNREVOKED:
        timer = ConsumerTimer(group.group_id, member.member_id, Wait.REVOKE)
        effects.set_timer(timer, now.monotonic + member.rebalance_timeout_ms)
