"""Handles ShareGroupHeartbeat, with which members join, stay alive, leave and get partitions.

`group.py` explains the epochs that a heartbeat advances.
"""

from collections.abc import Iterable, Mapping, Set
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.consumer.topics import intersect_names
from barnabas.server.coordinators.groups.share import records
from barnabas.server.coordinators.groups.share.assignor import assign
from barnabas.server.coordinators.groups.share.group import (
    NOTHING,
    Assignment,
    ShareGroup,
    ShareMember,
    find_group,
)
from barnabas.server.coordinators.groups.share.partitions import write_initializing
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages import share_group_heartbeat_response as messages
from barnabas.wire.messages.share_group_heartbeat_response import ShareGroupHeartbeatResponse

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.consumer.topics import TopicMetadataView
    from barnabas.server.coordinators.groups.context import RequestContext
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.wire.messages.share_group_heartbeat_request import ShareGroupHeartbeatRequest

JOINING: Final = 0
LEAVING: Final = -1
HEARTBEAT_MS: Final = "share.heartbeat.interval.ms"
ASSIGNMENT_MS: Final = "share.assignment.interval.ms"
SOON_MS: Final = 200
"""The heartbeat interval while a member waits for an assignment, so that it can start promptly."""


def check_request(request: ShareGroupHeartbeatRequest) -> None:
    """Raise `KafkaError` INVALID_REQUEST unless the request is well-formed."""
    problem = None
    if not request.member_id.strip():
        problem = "The member id must not be empty."
    elif not request.group_id.strip():
        problem = "The group id must not be empty."
    elif request.rack_id is not None and not request.rack_id.strip():
        problem = "The rack id must not be empty."
    elif request.member_epoch == JOINING and not request.subscribed_topic_names:
        problem = "A joining member must subscribe to a topic."
    elif request.member_epoch < LEAVING:
        problem = "The member epoch must be at least -1."
    if problem:
        raise KafkaError(ErrorCode.INVALID_REQUEST, problem)


def heartbeat(
    state: GroupsState,
    context: RequestContext,
    request: ShareGroupHeartbeatRequest,
    effects: Effects,
    now: Now,
) -> ShareGroupHeartbeatResponse:
    """Handle a heartbeat that has passed `check_request`. Raises `KafkaError`."""
    group_id, member_id = request.group_id, request.member_id
    group = find_group(state, group_id, create=request.member_epoch == JOINING)
    old = _find_member(state, group, request)
    if request.member_epoch == LEAVING:
        group.write_departure(effects, member_id)
        return ShareGroupHeartbeatResponse(member_id=member_id, member_epoch=LEAVING)
    names = request.subscribed_topic_names
    member = old._replace(
        rack_id=request.rack_id or old.rack_id,
        client_id=context.client_id,
        client_host=context.client_host,
        names=old.names if names is None else frozenset(names),
    )
    if member != old:
        is_new = member_id not in group.members
        state.weights.admit(
            group, is_new, member.client_bytes - (0 if is_new else old.client_bytes)
        )
        records.write_member(effects, group_id, member)
    epoch = group.epoch
    if group.stale or member.names != old.names:
        epoch = _follow_topics(
            state, group, member, effects, resubscribed=member.names != old.names
        )
    assignment_epoch, target = group.assignment_epoch, group.targets.get(member_id, NOTHING)
    if epoch > assignment_epoch and _may_assign(state, group, now):
        assignment_epoch, target = epoch, _write_targets(state, group, member, effects)
        records.write_assignment_epoch(effects, group_id, epoch, now.wall)
    if member.epoch != assignment_epoch or member.names != old.names:
        subscribed = _topic_ids(state, member.names)
        member = member._replace(
            epoch=assignment_epoch,
            previous_epoch=member.epoch,
            assigned={topic: each for topic, each in target.items() if topic in subscribed},
        )
        records.write_current(effects, group_id, member)
    group.restart_member(state, member_id, effects, now)
    interval_ms = state.configs(group_id).get(HEARTBEAT_MS, state.settings.share.heartbeat_ms)
    if epoch > assignment_epoch or (not member.assigned and _topic_ids(state, member.names)):
        interval_ms = min(interval_ms, SOON_MS)
    response = ShareGroupHeartbeatResponse(0, 0, None, member_id, member.epoch, interval_ms)
    lost_response = request.member_epoch != old.epoch
    if names is not None or lost_response or member.assigned != old.assigned:
        topics = [messages.TopicPartitions(t, sorted(each)) for t, each in member.assigned.items()]
        response.assignment = messages.Assignment(topics)
    return response


def _find_member(
    state: GroupsState, group: ShareGroup, request: ShareGroupHeartbeatRequest
) -> ShareMember:
    member, epoch = group.members.get(request.member_id), request.member_epoch
    if member is None:
        limit = state.settings.share.max_size
        if epoch != JOINING:
            text = f"{request.member_id} is not a member of group {group.group_id}."
            raise KafkaError(ErrorCode.UNKNOWN_MEMBER_ID, text)
        if len(group.members) >= limit:
            text = f"The group has reached group.share.max.size={limit}."
            raise KafkaError(ErrorCode.GROUP_MAX_SIZE_REACHED, text)
        return ShareMember(request.member_id)
    if epoch not in (JOINING, LEAVING, member.epoch, member.previous_epoch):
        text = f"The member's epoch is {member.epoch}, not {epoch}; it must join again."
        raise KafkaError(ErrorCode.FENCED_MEMBER_EPOCH, text)
    return member


def _follow_topics(
    state: GroupsState,
    group: ShareGroup,
    member: ShareMember,
    effects: Effects,
    *,
    resubscribed: bool,
) -> int:
    """Compare the group with the cluster's topics, and return the resulting group epoch.

    New partitions are recorded as initialising. The epoch is bumped if the assignment is outdated.
    """
    written = len(effects.records)
    names = frozenset().union(*_subscriptions(group, member).values())
    facts = [
        state.topics.by_name(name) for name in sorted(intersect_names(state.topics.names(), names))
    ]
    wanted = {each.topic_id: frozenset(range(each.partitions)) for each in facts if each}
    write_initializing(state, group, wanted, effects, _awaited(group, filter(None, facts)))
    metadata_hash = state.hashes.of_group(each.name for each in facts if each)
    epoch = group.epoch
    if resubscribed or metadata_hash != group.metadata_hash or _has_unassigned(group, wanted):
        epoch += 1
        records.write_epoch(effects, group.group_id, epoch, metadata_hash)
    # A write may fail, so the group stays stale until a heartbeat finds nothing to write.
    group.stale = len(effects.records) > written
    return epoch


def _awaited(group: ShareGroup, topics: Iterable[TopicMetadataView]) -> list[bytes]:
    """The ids of topics that were created or recreated after the group subscribed to their names.

    All their records are newer than the subscription, so the group must not skip any of them, even
    if its share.auto.offset.reset is `latest`.
    """
    old = group.partitions
    names = {*group.subscribers, *(old.names[each] for each in old.initialized)}
    return [
        each.topic_id for each in topics if each.name in names and each.topic_id not in old.names
    ]


def _has_unassigned(group: ShareGroup, wanted: Assignment) -> bool:
    """Whether some initialised partition is in no member's target.

    Returns False if a new assignment is already due.
    """
    if group.epoch > group.assignment_epoch:
        return False
    missing = {t: set(each) for t, each in group.partitions.initialized.items() if t in wanted}
    for target in group.targets.values():
        for topic, partitions in target.items():
            missing.get(topic, set()).difference_update(partitions)
    return any(missing.values())


def _may_assign(state: GroupsState, group: ShareGroup, now: Now) -> bool:
    """Whether the assignment interval (KIP-1263) has passed, or the last assignment was empty."""
    interval_ms = state.configs(group.group_id).get(
        ASSIGNMENT_MS, state.settings.share.assignment_ms
    )
    return not (0 <= now.wall - group.assignment_ms < interval_ms and any(group.targets.values()))


def _write_targets(
    state: GroupsState, group: ShareGroup, member: ShareMember, effects: Effects
) -> Assignment:
    """Compute and write the target assignment. Returns the target of `member`."""
    subscriptions = _subscriptions(group, member)
    ids = {names: _topic_ids(state, names) for names in set(subscriptions.values())}
    targets = assign(
        {member_id: ids[names] for member_id, names in subscriptions.items()},
        group.partitions.initialized,
        group.targets,
    )
    for member_id, target in targets.items():
        if target != group.targets.get(member_id):
            records.write_target(effects, group.group_id, member_id, target)
    return targets[member.member_id]


def _subscriptions(group: ShareGroup, member: ShareMember) -> Mapping[str, frozenset[str]]:
    return group.subscriptions() | {member.member_id: member.names}


def _topic_ids(state: GroupsState, names: Set[str]) -> set[bytes]:
    found = map(state.topics.by_name, intersect_names(state.topics.names(), names))
    return {each.topic_id for each in found if each is not None}
