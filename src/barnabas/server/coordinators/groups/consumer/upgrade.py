"""Online upgrade of a classic group to a consumer group (KIP-848)."""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.effects import Effects, Now
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.member import ClassicMember
from barnabas.server.coordinators.groups.classic.rebalance import refuse_join, refuse_sync
from barnabas.server.coordinators.groups.classic.timers import JoinTimer, SessionTimer, SyncTimer
from barnabas.server.coordinators.groups.consumer.embedded import read_assignment, read_subscription
from barnabas.server.coordinators.groups.consumer.group import CONSUMER, NAME_BYTES, ConsumerGroup
from barnabas.server.coordinators.groups.consumer.member import (
    ClassicMetadata,
    ClassicProtocol,
    ConsumerMember,
    in_order,
    stamped,
)
from barnabas.server.coordinators.groups.consumer.records import (
    write_current,
    write_epoch,
    write_member,
    write_target,
    write_target_epoch,
)
from barnabas.server.coordinators.groups.consumer.steps import check_names
from barnabas.server.coordinators.groups.consumer.timers import ConsumerTimer, Wait
from barnabas.wire.errors import ErrorCode, KafkaError, ProtocolError

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.state import GroupsState


def upgrade(
    state: GroupsState, classic: ClassicGroup, context: RequestContext, effects: Effects, now: Now
) -> ConsumerGroup:
    """Build a consumer group from a classic group, whose members keep using the classic protocol.

    The new group takes effect when its records are replayed. Members with a waiting request are
    asked to rejoin. Raises `KafkaError` GROUP_ID_NOT_FOUND if the group cannot be upgraded, and
    GROUP_MAX_SIZE_REACHED if its subscriptions exceed the memory limit.
    """
    _check(state, classic)
    group = ConsumerGroup(classic.group_id)
    group.epoch = group.assignment_epoch = classic.generation
    protocol = classic.protocol or classic.select_protocol()
    try:
        for member in classic.members.values():
            converted = _convert_member(state, group, member, protocol, classic.generation)
            check_names(
                group,
                converted,
                context,
                group.subscribed_bytes + len(converted.names) * NAME_BYTES,
            )
            group.put(converted)
    except ProtocolError as error:
        raise _cannot(classic, f"its members' metadata is malformed: {error}") from error
    group.metadata_hash = state.hashes.of_group(group.topics)
    _end_classic_waits(classic, effects)
    classic.write_tombstones(effects)
    _write(group, effects)
    if classic.state is not ClassicGroupState.STABLE:
        # The group was rebalancing, so some partitions are unassigned. Invalidate the metadata hash
        # to make the current heartbeat compute a new target assignment. Without this, the heartbeat
        # of a static member that replaces a classic member would compute none.
        group.metadata_hash = ~group.metadata_hash
    for each in group.members.values():
        assert each.classic is not None
        timer = ConsumerTimer(group.group_id, each.member_id, Wait.SESSION)
        effects.set_timer(timer, now.monotonic + each.classic.session_timeout_ms)
    return group


def _check(state: GroupsState, classic: ClassicGroup) -> None:
    if not state.settings.consumer.upgrade:
        raise _cannot(classic, "online upgrades are disabled")
    if classic.protocol_type != CONSUMER:
        raise _cannot(classic, "it is not a group of consumers")
    if len(classic.members) > state.settings.consumer.max_size:
        raise _cannot(classic, "it has too many members")


def _cannot(classic: ClassicGroup, reason: str) -> KafkaError:
    return KafkaError(
        ErrorCode.GROUP_ID_NOT_FOUND,
        f"The classic group {classic.group_id} cannot become a consumer group: {reason}.",
    )


def _convert_member(
    state: GroupsState, group: ConsumerGroup, member: ClassicMember, protocol: str, epoch: int
) -> ConsumerMember:
    assigned: dict[bytes, tuple[int, ...]] = {}
    if member.assignment:
        found = read_assignment(member.assignment)
        if found.user_data:
            raise ProtocolError("a custom assignor's data would be lost")
        for part in found.assigned_partitions:
            topic = state.topics.by_name(part.topic)
            if topic is not None:
                # The leader may have assigned any number of partitions that do not exist.
                real = (each for each in part.partitions if 0 <= each < topic.partitions)
                assigned[topic.topic_id] = in_order(real)
    subscription = read_subscription(member.metadata(protocol))
    protocols = tuple(ClassicProtocol(p.name, bytes(p.metadata)) for p in member.protocols)
    group.targets.put(member.member_id, assigned)
    return ConsumerMember(
        member.member_id,
        epoch,
        epoch,
        instance_id=member.instance_id,
        rack_id=subscription.rack_id or None,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        client_id=member.client_id,
        client_host=member.client_host,
        names=frozenset(subscription.topics),
        assigned=stamped(assigned, epoch),
        classic=ClassicMetadata(member.session_timeout_ms, protocols),
    )


def _end_classic_waits(classic: ClassicGroup, effects: Effects) -> None:
    group_id = classic.group_id
    effects.cancel_timer(JoinTimer(group_id))
    effects.cancel_timer(SyncTimer(group_id))
    for member_id in (*classic.members, *classic.pending_ids):
        effects.cancel_timer(SessionTimer(group_id, member_id))
    # The members' `joining` and `syncing` fields stay set. If the upgrade's write fails, the
    # responses below are not sent, and the requests go on waiting.
    for member in classic.members.values():
        if member.joining is not None:
            effects.reply(member.joining, refuse_join(ErrorCode.REBALANCE_IN_PROGRESS))
        if member.syncing is not None:
            effects.reply(member.syncing, refuse_sync(ErrorCode.REBALANCE_IN_PROGRESS))


def _write(group: ConsumerGroup, effects: Effects) -> None:
    members = group.members.values()
    for member in members:
        write_member(effects, group.group_id, member)
    write_epoch(effects, group.group_id, group.epoch, group.metadata_hash)
    for member in members:
        write_target(effects, group.group_id, member.member_id, group.target_of(member.member_id))
    write_target_epoch(effects, group.group_id, group.assignment_epoch, group.assignment_ms)
    for member in members:
        write_current(effects, group.group_id, member)
