"""Removes (fences) members of a consumer group when they leave or miss a deadline."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.consumer.downgrade import downgrade, may_downgrade
from barnabas.server.coordinators.groups.consumer.group import ConsumerGroup
from barnabas.server.coordinators.groups.consumer.member import (
    LEFT_TEMPORARILY,
    NOTHING,
    ConsumerMember,
    MemberState,
)
from barnabas.server.coordinators.groups.consumer.records import (
    write_current,
    write_epoch,
    write_member_tombstones,
    write_resolved,
)
from barnabas.server.coordinators.groups.consumer.timers import ConsumerTimer, Wait, cancel_timers
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.wire.messages.consumer_group_heartbeat_request import (
        ConsumerGroupHeartbeatRequest,
    )


def leave(
    state: GroupsState, request: ConsumerGroupHeartbeatRequest, ticket: Ticket, now: Now
) -> Effects:
    """Handle a heartbeat with epoch -1 (leave) or -2 (a static member that will return).

    A static member that will return stays in the group and keeps its assignment. Raises
    `KafkaError`.
    """
    group = state.consumer(request.group_id)
    if group is None:
        raise KafkaError(
            ErrorCode.GROUP_ID_NOT_FOUND, f"There is no consumer group {request.group_id}."
        )
    effects = Effects()
    member = find_member(group, request.member_id, request.instance_id)
    if request.instance_id is not None and request.member_epoch == LEFT_TEMPORARILY:
        zeros = {topic: dict.fromkeys(parts, 0) for topic, parts in member.assigned.items()}
        away = member._replace(epoch=LEFT_TEMPORARILY, assigned=zeros, revoking=NOTHING)
        write_current(effects, group.group_id, away)
    else:
        fence(state, group, [member], effects, now)
    response = ConsumerGroupHeartbeatResponse(
        member_id=request.member_id, member_epoch=request.member_epoch
    )
    return effects.reply(ticket, response)


def find_member(group: ConsumerGroup, member_id: str, instance_id: str | None) -> ConsumerMember:
    """The member that a request identifies.

    Raises `KafkaError` UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if another member has the instance
    id.
    """
    if instance_id is None:
        found = group.member(member_id)
        if found is None:
            raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"{member_id} is not a member.")
        return found
    found = group.static_member(instance_id)
    if found is None:
        raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"Instance {instance_id} is unknown.")
    if found.member_id != member_id:
        raise KafkaError(
            ErrorCode.FENCED_INSTANCE_ID,
            f"Instance {instance_id} is now member {found.member_id}.",
        )
    return found


def fence(
    state: GroupsState,
    group: ConsumerGroup,
    members: Iterable[ConsumerMember],
    effects: Effects,
    now: Now,
) -> None:
    """Remove members and bump the group epoch, or downgrade if only classic members remain."""
    leaving = list({member.member_id: member for member in members}.values())
    if not leaving:
        return
    if may_downgrade(state, group, leaving):
        downgrade(state, group, leaving, effects, now)
        return
    for member in leaving:
        write_member_tombstones(effects, group.group_id, member.member_id)
    regexes = group.regexes_only_of(leaving)
    for regex in regexes:
        write_resolved(effects, group.group_id, regex, None)
    topics = group.topics_without(leaving, regexes, state.topics.names())
    metadata_hash = state.hashes.of_group(topics)
    write_epoch(effects, group.group_id, group.epoch + 1, metadata_hash)
    for member in leaving:
        cancel_timers(effects, group.group_id, member.member_id)


def deadline_expired(state: GroupsState, timer: ConsumerTimer, effects: Effects, now: Now) -> None:
    """Fence a member that has missed a deadline."""
    group = state.consumer(timer.group_id)
    member = None if group is None else group.member(timer.member_id)
    if group is None or member is None:
        return
    # The revocation deadline does not apply to a member that has already revoked its partitions, or
    # that has left temporarily.
    if timer.wait is Wait.REVOKE and (
        member.state is not MemberState.UNREVOKED or member.epoch == LEFT_TEMPORARILY
    ):
        return
    fence(state, group, [member], effects, now)
