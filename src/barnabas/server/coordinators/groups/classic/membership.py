"""Heartbeat, LeaveGroup and session expiry for a classic group."""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.rebalance import (
    complete,
    prepare,
    rebalance_without,
    remove_member,
    restart_session,
)
from barnabas.server.coordinators.groups.classic.timers import SessionTimer
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.heartbeat_response import HeartbeatResponse
from barnabas.wire.messages.leave_group_response import LeaveGroupResponse, MemberResponse

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.wire.messages.heartbeat_request import HeartbeatRequest
    from barnabas.wire.messages.leave_group_request import LeaveGroupRequest, MemberIdentity


def heartbeat(state: GroupsState, request: HeartbeatRequest, ticket: Ticket, now: Now) -> Effects:
    """Handle a Heartbeat: restart the member's session, and report a rebalance in progress."""
    effects = Effects()
    group = state.classic(request.group_id)
    error = ErrorCode.UNKNOWN_MEMBER_ID
    if group is not None:
        error = group.check_member(request.member_id, request.group_instance_id)
        if not error and request.generation_id != group.generation:
            error = ErrorCode.ILLEGAL_GENERATION
        if not error:
            restart_session(effects, group, group.members[request.member_id], now)
            if group.state is ClassicGroupState.PREPARING:
                error = ErrorCode.REBALANCE_IN_PROGRESS
    return effects.reply(ticket, HeartbeatResponse(error_code=error))


def leave_group(
    state: GroupsState, request: LeaveGroupRequest, ticket: Ticket, now: Now
) -> Effects:
    """Handle a LeaveGroup. An administrator may name static members by instance id alone."""
    effects = Effects()
    group = state.classic(request.group_id)
    if group is None:
        results = [_left(each, ErrorCode.UNKNOWN_MEMBER_ID) for each in request.members]
        return effects.reply(ticket, LeaveGroupResponse(members=results))
    results = [_left(each, _leave(group, each, effects)) for each in request.members]
    if any(not result.error_code for result in results):
        rebalance_without(state, group, effects, now)
    return effects.reply(ticket, LeaveGroupResponse(members=results))


def _left(identity: MemberIdentity, error: ErrorCode) -> MemberResponse:
    return MemberResponse(identity.member_id, identity.group_instance_id, error)


def _leave(group: ClassicGroup, identity: MemberIdentity, effects: Effects) -> ErrorCode:
    member_id, instance_id = identity.member_id, identity.group_instance_id
    if not member_id:
        member_id = group.static_ids.get(instance_id or "", "")
        if not member_id:
            return ErrorCode.UNKNOWN_MEMBER_ID
    elif member_id in group.pending_ids:
        group.remove(member_id)
        effects.cancel_timer(SessionTimer(group.group_id, member_id))
        return ErrorCode.NONE
    error = group.check_member(member_id, instance_id)
    if not error:
        remove_member(group, group.members[member_id], effects)
    return error


def session_expired(
    state: GroupsState, group: ClassicGroup, member_id: str, effects: Effects, now: Now
) -> None:
    """Expire the session of a member or of a pending member id."""
    member = group.members.get(member_id)
    if member is None:
        if member_id not in group.pending_ids:
            return
        group.remove(member_id)
    elif member.waits:
        return  # the response to its waiting request will restart the session
    else:
        remove_member(group, member, effects)
        if group.state in (ClassicGroupState.STABLE, ClassicGroupState.COMPLETING):
            prepare(state, group, effects, now)
            return
    if group.state is ClassicGroupState.PREPARING and group.all_joined:
        complete(state, group, effects, now)
