"""The rebalance of a classic group, from its trigger to the new generation.

`prepare` starts the join phase and `complete` ends it. `group.py` describes the states. An
*initial* rebalance is the first one of an empty group, which waits a while for more members.
"""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.member import ClassicMember
from barnabas.server.coordinators.groups.classic.records import write_generation
from barnabas.server.coordinators.groups.classic.timers import JoinTimer, SessionTimer, SyncTimer
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.join_group_response import JoinGroupResponse, JoinGroupResponseMember
from barnabas.wire.messages.sync_group_response import SyncGroupResponse

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.state import GroupsState


def refuse_join(error: ErrorCode, member_id: str = "") -> JoinGroupResponse:
    """A JoinGroup error response."""
    return JoinGroupResponse(
        error_code=error, generation_id=-1, protocol_name=None, member_id=member_id
    )


def refuse_sync(error: ErrorCode) -> SyncGroupResponse:
    """A SyncGroup error response."""
    return SyncGroupResponse(error_code=error)


def restart_session(effects: Effects, group: ClassicGroup, member: ClassicMember, now: Now) -> None:
    """Restart the member's session timer."""
    effects.set_timer(
        SessionTimer(group.group_id, member.member_id), now.monotonic + member.session_timeout_ms
    )


def join_response(
    group: ClassicGroup, member_id: str, *, leader: str | None = None, skip: bool = False
) -> JoinGroupResponse:
    """Build a member's JoinGroup response for the current generation.

    Only the leader's response lists the members and their metadata. `leader` overrides the leader's
    id, and then no members are listed. `skip` tells the leader not to compute an assignment
    (KIP-814).
    """
    members = []
    if leader is None and group.leader_id == member_id:
        members = [
            JoinGroupResponseMember(m.member_id, m.instance_id, m.metadata(group.protocol or ""))
            for m in group.members.values()
        ]
    return JoinGroupResponse(
        generation_id=group.generation,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol,
        leader=(group.leader_id if leader is None else leader) or "",
        skip_assignment=skip,
        member_id=member_id,
        members=members,
    )


def rebalance_or_complete(
    state: GroupsState, group: ClassicGroup, effects: Effects, now: Now
) -> None:
    """After a join, start a rebalance, or end the current join phase if all members have joined."""
    if group.state is not ClassicGroupState.PREPARING:
        prepare(state, group, effects, now)
    else:
        complete_if_all_joined(state, group, effects, now)


def prepare(state: GroupsState, group: ClassicGroup, effects: Effects, now: Now) -> None:
    """Start the join phase. An empty group first waits for more members (KIP-134)."""
    if group.state is ClassicGroupState.COMPLETING:
        abandon_assignment(group, effects, now, ErrorCode.REBALANCE_IN_PROGRESS)
    group.unsynced.clear()
    effects.cancel_timer(SyncTimer(group.group_id))
    group.initial = group.state is ClassicGroupState.EMPTY
    group.move_to(ClassicGroupState.PREPARING, now.wall)
    if group.initial:
        group.new_member_joined = False
        delay = state.settings.initial_rebalance_delay_ms
        group.remaining_delay_ms = max(group.rebalance_timeout_ms - delay, 0)
        effects.set_timer(JoinTimer(group.group_id), now.monotonic + delay)
    elif group.all_joined:
        complete(state, group, effects, now)
    else:
        at = now.monotonic + group.rebalance_timeout_ms
        effects.set_timer(JoinTimer(group.group_id), at)


def complete_if_all_joined(
    state: GroupsState, group: ClassicGroup, effects: Effects, now: Now
) -> None:
    """End the join phase if all members have joined. An initial rebalance waits for its timer."""
    if group.state is ClassicGroupState.PREPARING and not group.initial and group.all_joined:
        complete(state, group, effects, now)


def join_timer_expired(state: GroupsState, group: ClassicGroup, effects: Effects, now: Now) -> None:
    """Handle the join timer. An initial rebalance is extended while members keep joining."""
    if group.state is not ClassicGroupState.PREPARING:
        return
    if group.initial and group.new_member_joined and group.remaining_delay_ms:
        group.new_member_joined = False
        delay = min(state.settings.initial_rebalance_delay_ms, group.remaining_delay_ms)
        group.remaining_delay_ms -= delay
        effects.set_timer(JoinTimer(group.group_id), now.monotonic + delay)
        return
    complete(state, group, effects, now)


def complete(state: GroupsState, group: ClassicGroup, effects: Effects, now: Now) -> None:
    """End the join phase: remove dynamic members that did not rejoin, and start a generation."""
    del state
    effects.cancel_timer(JoinTimer(group.group_id))
    missing = [m for m in group.members.values() if m.joining is None and m.instance_id is None]
    for member in missing:
        group.remove(member.member_id)
        effects.cancel_timer(SessionTimer(group.group_id, member.member_id))
    if group.members and not group.elect_leader():
        # Only static members are left and none has rejoined, so wait again.
        at = now.monotonic + group.rebalance_timeout_ms
        effects.set_timer(JoinTimer(group.group_id), at)
        return
    group.initial = False
    group.next_generation(now.wall)
    if group.state is ClassicGroupState.EMPTY:
        write_generation(effects, group, {})
        return
    for member in group.members.values():
        if member.joining is not None:
            effects.reply(member.joining, join_response(group, member.member_id))
            member.joining = None
        member.is_new = False
        restart_session(effects, group, member, now)
        group.unsynced[member.member_id] = None
    effects.set_timer(SyncTimer(group.group_id), now.monotonic + group.rebalance_timeout_ms)


def sync_timer_expired(state: GroupsState, group: ClassicGroup, effects: Effects, now: Now) -> None:
    """Remove the members that did not send SyncGroup in time."""
    if (
        group.state not in (ClassicGroupState.COMPLETING, ClassicGroupState.STABLE)
        or not group.unsynced
    ):
        return
    for member_id in list(group.unsynced):
        group.remove(member_id)
        effects.cancel_timer(SessionTimer(group.group_id, member_id))
    prepare(state, group, effects, now)


def abandon_assignment(group: ClassicGroup, effects: Effects, now: Now, error: ErrorCode) -> None:
    """Clear the assignments and fail the waiting SyncGroup requests."""
    for member in group.members.values():
        group.assign(member, b"")
        if member.syncing is not None:
            effects.reply(member.syncing, refuse_sync(error))
            member.syncing = None
            restart_session(effects, group, member, now)


def remove_member(group: ClassicGroup, member: ClassicMember, effects: Effects) -> None:
    """Remove a member and fail its waiting requests, without starting a rebalance."""
    effects.cancel_timer(SessionTimer(group.group_id, member.member_id))
    if member.joining is not None:
        effects.reply(member.joining, refuse_join(ErrorCode.UNKNOWN_MEMBER_ID))
        member.joining = None
    if member.syncing is not None:
        effects.reply(member.syncing, refuse_sync(ErrorCode.UNKNOWN_MEMBER_ID))
        member.syncing = None
    group.remove(member.member_id)


def rebalance_without(state: GroupsState, group: ClassicGroup, effects: Effects, now: Now) -> None:
    """Start or complete a rebalance after members were removed."""
    if group.state in (ClassicGroupState.STABLE, ClassicGroupState.COMPLETING):
        prepare(state, group, effects, now)
    else:
        complete_if_all_joined(state, group, effects, now)


def waiting(group: ClassicGroup) -> list[Ticket]:
    """Remove and return all waiting requests of a group."""
    tickets: list[Ticket] = []
    for member in group.members.values():
        tickets += [each for each in (member.joining, member.syncing) if each is not None]
        member.joining = member.syncing = None
        member.settle()
    return tickets
