"""Finds the member that sent a streams heartbeat, updates its profile, and handles its leaving.

A member's *profile* is the metadata that it reports about itself (`member.py`).
"""

from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.streams import records
from barnabas.server.coordinators.groups.streams.member import (
    JOINING,
    LEFT_TEMPORARILY,
    NO_TASKS,
    Endpoint,
    Profile,
    StreamsMember,
    Tasks,
)
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.streams.group import StreamsGroup
    from barnabas.wire.messages.streams_group_heartbeat_request import StreamsGroupHeartbeatRequest

UNCHANGED: Final = -1
"""A heartbeat sends this as its rebalance timeout to keep the previous value."""


def find_member(group: StreamsGroup, request: StreamsGroupHeartbeatRequest) -> StreamsMember:
    """The member that a request names. Raises `KafkaError`."""
    member_id, instance_id = request.member_id, request.instance_id
    if instance_id is not None:
        holder = group.instances.get(instance_id)
        if holder is None:
            raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, f"Instance {instance_id} is unknown.")
        if holder != member_id:
            text = f"Instance {instance_id} belongs to member {holder}."
            raise KafkaError(ErrorCode.FENCED_INSTANCE_ID, text)
    if member_id not in group.members:
        text = f"{member_id} is not a member of group {group.group_id}."
        raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, text)
    return group.members[member_id]


def find_joining(
    group: StreamsGroup, request: StreamsGroupHeartbeatRequest, max_size: int
) -> StreamsMember | None:
    """Find the existing member that a joining heartbeat refers to; None if the member is new.

    That is the member with the same member id, or the static member that the sender replaces.
    Raises `KafkaError`.
    """
    holder = group.instances.get(request.instance_id or "")
    if holder is None:
        if request.member_id not in group.members and len(group.members) >= max_size:
            text = f"The group has reached group.streams.max.size={max_size}."
            raise KafkaError(ErrorCode.GROUP_MAX_SIZE_REACHED, text)
        return group.members.get(request.member_id)
    # The member that has the instance id may itself join again, after it was fenced or the response
    # to its join was lost. Any other member must wait until that member has left.
    if holder != request.member_id and (
        group.members[holder].epoch != LEFT_TEMPORARILY or request.member_id in group.members
    ):
        text = f"Instance {request.instance_id} is in use by member {holder}."
        raise KafkaError(ErrorCode.UNRELEASED_INSTANCE_ID, text)
    return group.members[holder]


def check_epoch(member: StreamsMember, epoch: int, owned: Tasks | None) -> None:
    """Raise `KafkaError` FENCED_MEMBER_EPOCH unless the heartbeat's epoch is acceptable.

    The member's current epoch always is. The previous epoch means that a response was lost, and is
    accepted if the member runs only tasks that are assigned to it.
    """
    lost_response = epoch == member.previous_epoch and epoch < member.epoch
    if epoch == member.epoch or (lost_response and owned and owned.within(member.assigned)):
        return
    raise KafkaError(
        ErrorCode.FENCED_MEMBER_EPOCH,
        f"The member is in epoch {member.epoch}, not {epoch}: it must give up its tasks and rejoin.",
    )


def profile_of(
    old: Profile, context: RequestContext, request: StreamsGroupHeartbeatRequest
) -> Profile:
    """Return the profile with a request's fields applied. A null field keeps its old value."""
    endpoint = None if request.member_epoch == JOINING else old.endpoint
    if request.user_endpoint is not None:
        endpoint = Endpoint(request.user_endpoint.host, request.user_endpoint.port)
    tags, timeout_ms = old.tags, request.rebalance_timeout_ms
    if request.client_tags is not None:
        tags = tuple(sorted({each.key: each.value for each in request.client_tags}.items()))
    return Profile(
        request.instance_id or old.instance_id,
        request.rack_id or old.rack_id,
        context.client_id,
        context.client_host,
        old.rebalance_timeout_ms if timeout_ms == UNCHANGED else timeout_ms,
        old.topology_epoch if request.topology is None else request.topology.epoch,
        old.process_id if request.process_id is None else request.process_id,
        endpoint,
        tags,
    )


def leave(group: StreamsGroup, request: StreamsGroupHeartbeatRequest, effects: Effects) -> None:
    """Handle a heartbeat with epoch -1 (leave) or -2 (a static member that will return).

    Raises `KafkaError`.
    """
    member = find_member(group, request)
    if request.shutdown_application:
        group.shutdown_by = group.shutdown_by or member.member_id
    if request.member_epoch == LEFT_TEMPORARILY:
        since = dict.fromkeys(member.assigned.active, 0)
        away = member._replace(epoch=LEFT_TEMPORARILY, revoking=NO_TASKS, since=since)
        records.write_current(effects, group.group_id, away)
    else:
        group.write_departure(effects, member.member_id)
