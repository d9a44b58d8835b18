"""Handles JoinGroup for a classic group: admits the member and starts a rebalance if needed."""

from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.member import ClassicMember, Protocol
from barnabas.server.coordinators.groups.classic.rebalance import (
    complete_if_all_joined,
    join_response,
    prepare,
    rebalance_or_complete,
    refuse_join,
    refuse_sync,
    restart_session,
)
from barnabas.server.coordinators.groups.classic.records import write_generation, write_new_group
from barnabas.server.coordinators.groups.classic.timers import SessionTimer
from barnabas.server.coordinators.groups.memory_accounting import ids_bytes, protocols_bytes
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.state import AnyGroup, GroupsState
    from barnabas.wire.messages.join_group_request import JoinGroupRequest

KNOWN_ID_FROM: Final = 4
"""From this version a dynamic member must rejoin with the id that it is issued (KIP-394)."""
SKIP_ASSIGNMENT_FROM: Final = 9


def join_group(
    state: GroupsState,
    context: RequestContext,
    request: JoinGroupRequest,
    ticket: Ticket,
    now: Now,
) -> Effects:
    """Handle a JoinGroup for a group that is classic, empty or new.

    Raises `KafkaError` if the member would exceed the node's memory limit.
    """
    effects = Effects()
    error = check_session(state, request)
    if error:
        return effects.reply(ticket, refuse_join(error, request.member_id))
    group = state.classic(request.group_id)
    other = state.extension(request.group_id)
    if other is not None and not other.replaceable:
        error = ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        return effects.reply(ticket, refuse_join(error, request.member_id))
    former = other or state.consumer(request.group_id)
    is_new = group is None
    if group is None:
        if request.member_id:
            return effects.reply(
                ticket, refuse_join(ErrorCode.UNKNOWN_MEMBER_ID, request.member_id)
            )
        if former is not None:
            former.write_tombstones(effects)
        group = ClassicGroup(request.group_id, now.wall)
    _admit(state, group, context, request)
    state.groups[request.group_id] = group
    if not _has_capacity(state, group, request.member_id):
        group.remove(request.member_id)
        return effects.reply(ticket, refuse_join(ErrorCode.GROUP_MAX_SIZE_REACHED))
    if not group.supports(request.protocol_type, [p.name for p in request.protocols]):
        effects.reply(ticket, refuse_join(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, request.member_id))
    elif not request.member_id:
        _join_new(state, group, context, request, ticket, effects, now)
    else:
        _join_known(state, group, context, request, ticket, effects, now)
    if is_new:
        # Write the group when its first member joins, so that it exists after a crash.
        write_new_group(effects, group)
        effects.refused = lambda error: _undo_creation(state, group, former, ticket, error)
    return effects


def check_session(state: GroupsState, request: JoinGroupRequest) -> ErrorCode:
    """Check that the requested session timeout is within the configured limits."""
    settings = state.settings
    fits = settings.min_session_ms <= request.session_timeout_ms <= settings.max_session_ms
    return ErrorCode.NONE if fits else ErrorCode.INVALID_SESSION_TIMEOUT


def _admit(
    state: GroupsState, group: ClassicGroup, context: RequestContext, request: JoinGroupRequest
) -> None:
    """Raise `KafkaError` if a new member, or a member's new protocols, exceed the memory limit."""
    member_id, instance_id = request.member_id, request.group_instance_id
    if not member_id and instance_id is not None:
        member_id = group.static_ids.get(instance_id, "")
    member, protocols = group.members.get(member_id), _protocols(request)
    if member is None:
        # A new member's id does not exist yet. It will start with the instance id or the client id,
        # so estimate its size from those.
        member_id = member_id or instance_id or context.client_id
        ids = ids_bytes(member_id, instance_id, context.client_id, request.protocol_type)
        state.weights.admit(group, 1, ids + protocols_bytes(protocols))
    elif protocols != member.protocols:
        more = protocols_bytes(protocols) - protocols_bytes(member.protocols)
        state.weights.admit(group, 0, more)


def _undo_creation(
    state: GroupsState,
    group: ClassicGroup,
    former: AnyGroup | None,
    ticket: Ticket,
    error: ErrorCode,
) -> Effects:
    """Roll back a new group whose record was not written, and restore the group it replaced."""
    state.groups.pop(group.group_id, None)
    for member in group.members.values():
        member.settle()
    if former is not None:
        state.groups[group.group_id] = former
    state.weigh(group.group_id)
    return Effects().reply(ticket, refuse_join(error))


def _has_capacity(state: GroupsState, group: ClassicGroup, member_id: str) -> bool:
    limit = state.settings.max_size
    member = group.members.get(member_id)
    if group.state is ClassicGroupState.EMPTY:
        return True
    if group.state is ClassicGroupState.PREPARING:
        return (member is not None and member.joining is not None) or group.joined < limit
    return member is not None or len(group.members) < limit


def _protocols(request: JoinGroupRequest) -> tuple[Protocol, ...]:
    return tuple(Protocol(each.name, each.metadata) for each in request.protocols)


def _join_new(
    state: GroupsState,
    group: ClassicGroup,
    context: RequestContext,
    request: JoinGroupRequest,
    ticket: Ticket,
    effects: Effects,
    now: Now,
) -> None:
    instance_id = request.group_instance_id
    member_id = f"{instance_id or context.client_id}-{state.new_id()}"
    if instance_id is not None and instance_id in group.static_ids:
        _replace_static(state, group, context, request, member_id, ticket, effects, now)
    elif instance_id is None and context.api_version >= KNOWN_ID_FROM:
        group.pending_ids[member_id] = None
        state.given.add(group.group_id, member_id)
        at = now.monotonic + request.session_timeout_ms
        effects.set_timer(SessionTimer(group.group_id, member_id), at)
        effects.reply(ticket, refuse_join(ErrorCode.MEMBER_ID_REQUIRED, member_id))
    else:
        _add(state, group, context, request, member_id, ticket, effects, now)


def _add(
    state: GroupsState,
    group: ClassicGroup,
    context: RequestContext,
    request: JoinGroupRequest,
    member_id: str,
    ticket: Ticket,
    effects: Effects,
    now: Now,
) -> None:
    member = ClassicMember(
        member_id,
        request.group_instance_id,
        context.client_id,
        context.client_host,
        rebalance_timeout(request, context),
        request.session_timeout_ms,
        _protocols(request),
    )
    member.is_new = True
    member.joining = ticket
    if not group.members:
        group.protocol_type = request.protocol_type
    group.add(member)
    state.joining.add(group.group_id, member, context.connected)
    group.new_member_joined = group.new_member_joined or group.initial
    # This timeout replaces the session timeout, because a new member cannot send heartbeats before
    # its first generation.
    at = now.monotonic + state.settings.new_member_join_ms
    effects.set_timer(SessionTimer(group.group_id, member_id), at)
    rebalance_or_complete(state, group, effects, now)


def rebalance_timeout(request: JoinGroupRequest, context: RequestContext) -> int:
    """The member's rebalance timeout in ms. Version 0 has none and uses the session's (KIP-62)."""
    return request.rebalance_timeout_ms if context.api_version >= 1 else request.session_timeout_ms


def _update(
    state: GroupsState,
    group: ClassicGroup,
    member: ClassicMember,
    context: RequestContext,
    request: JoinGroupRequest,
    ticket: Ticket,
    effects: Effects,
) -> None:
    if member.joining is not None:  # a retry: fail the earlier request, which this one replaces
        effects.reply(member.joining, refuse_join(ErrorCode.REBALANCE_IN_PROGRESS))
    group.set_protocols(member, _protocols(request))
    state.joining.add(group.group_id, member, context.connected)
    member.rebalance_timeout_ms = rebalance_timeout(request, context)
    member.session_timeout_ms = request.session_timeout_ms
    member.joining = ticket


def _join_known(
    state: GroupsState,
    group: ClassicGroup,
    context: RequestContext,
    request: JoinGroupRequest,
    ticket: Ticket,
    effects: Effects,
    now: Now,
) -> None:
    member_id = request.member_id
    if member_id in group.pending_ids and request.group_instance_id is None:
        _add(state, group, context, request, member_id, ticket, effects, now)
        return
    error = group.check_member(member_id, request.group_instance_id)
    if not error and group.state is ClassicGroupState.EMPTY:
        error = ErrorCode.UNKNOWN_MEMBER_ID
    if error:
        effects.reply(ticket, refuse_join(error, member_id))
        return
    member = group.members[member_id]
    same = member.protocols == _protocols(request)
    if (same and group.state is ClassicGroupState.COMPLETING) or (
        same and group.state is ClassicGroupState.STABLE and group.leader_id != member_id
    ):
        effects.reply(ticket, join_response(group, member_id))
        return
    _update(state, group, member, context, request, ticket, effects)
    rebalance_or_complete(state, group, effects, now)


def _replace_static(
    state: GroupsState,
    group: ClassicGroup,
    context: RequestContext,
    request: JoinGroupRequest,
    member_id: str,
    ticket: Ticket,
    effects: Effects,
    now: Now,
) -> None:
    """Replace a static member that restarted without its id, if possible without a rebalance."""
    instance_id = request.group_instance_id or ""
    former_leader = group.leader_id or ""
    old_id = group.static_ids[instance_id]
    old = group.members[old_id]
    if old.joining is not None:
        effects.reply(old.joining, refuse_join(ErrorCode.FENCED_INSTANCE_ID, old_id))
    if old.syncing is not None:
        effects.reply(old.syncing, refuse_sync(ErrorCode.FENCED_INSTANCE_ID))
    effects.cancel_timer(SessionTimer(group.group_id, old_id))
    before = group.state
    member = group.replace_static(instance_id, member_id)
    _update(state, group, member, context, request, ticket, effects)
    restart_session(effects, group, member, now)
    if before is ClassicGroupState.STABLE and group.protocol == group.select_protocol():
        member.joining = None
        assignments = {each.member_id: each.assignment for each in group.members.values()}
        write_generation(effects, group, assignments)
        if context.api_version >= SKIP_ASSIGNMENT_FROM:
            skip = group.leader_id == member_id
            response = join_response(group, member_id, skip=skip)
        else:
            # This version has no flag to skip the assignment. Report the previous leader id, even
            # if it was this member's old id, so that the member does not act as the leader.
            response = join_response(group, member_id, leader=former_leader)
        effects.reply(ticket, response)
        effects.refused = lambda error: _undo_replacement(
            state, group, member, old, ticket, now, error
        )
    elif before in (ClassicGroupState.STABLE, ClassicGroupState.COMPLETING):
        prepare(state, group, effects, now)
    else:
        complete_if_all_joined(state, group, effects, now)


def _undo_replacement(
    state: GroupsState,
    group: ClassicGroup,
    new: ClassicMember,
    old: ClassicMember,
    ticket: Ticket,
    now: Now,
    error: ErrorCode,
) -> Effects:
    """Restore the old member after a failed write, so that the client's retry finds it."""
    effects = Effects()
    group.undo_replacement(new, old)
    state.weigh(group.group_id)
    restart_session(effects, group, old, now)
    return effects.reply(ticket, refuse_join(error))
