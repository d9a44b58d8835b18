"""Replays the records of streams groups.

Compaction may have changed their order, so any record except a tombstone can create its group.
"""

from itertools import chain, repeat
from typing import TYPE_CHECKING

from barnabas.server.coordinators.groups.classic.group import ClassicGroup
from barnabas.server.coordinators.groups.records.streams_group_current_member_assignment_key import (
    StreamsGroupCurrentMemberAssignmentKey,
)
from barnabas.server.coordinators.groups.records.streams_group_current_member_assignment_value import (
    StreamsGroupCurrentMemberAssignmentValue,
)
from barnabas.server.coordinators.groups.records.streams_group_member_metadata_key import (
    StreamsGroupMemberMetadataKey,
)
from barnabas.server.coordinators.groups.records.streams_group_member_metadata_value import (
    StreamsGroupMemberMetadataValue,
)
from barnabas.server.coordinators.groups.records.streams_group_metadata_key import (
    StreamsGroupMetadataKey,
)
from barnabas.server.coordinators.groups.records.streams_group_metadata_value import (
    StreamsGroupMetadataValue,
)
from barnabas.server.coordinators.groups.records.streams_group_target_assignment_member_key import (
    StreamsGroupTargetAssignmentMemberKey,
)
from barnabas.server.coordinators.groups.records.streams_group_target_assignment_member_value import (
    StreamsGroupTargetAssignmentMemberValue,
)
from barnabas.server.coordinators.groups.records.streams_group_target_assignment_metadata_value import (
    StreamsGroupTargetAssignmentMetadataValue,
)
from barnabas.server.coordinators.groups.records.streams_group_topology_value import (
    StreamsGroupTopologyValue,
)
from barnabas.server.coordinators.groups.streams.group import StreamsGroup
from barnabas.server.coordinators.groups.streams.member import (
    LEFT,
    Endpoint,
    MemberState,
    Profile,
    StreamsMember,
    Task,
    Tasks,
    tasks_of,
)
from barnabas.server.coordinators.groups.streams.topology import Topology

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.framing import AnyRecord
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.wire.message import Message


def replay_streams(state: GroupsState, record: AnyRecord) -> None:
    """Apply a streams group record (types 17 to 23)."""
    key, value = record.key, record.value
    group_id: str = getattr(key, "group_id", "")
    group = state.groups.get(group_id)
    if not isinstance(group, StreamsGroup):
        # If offsets were replayed before the group's first record, they created an empty classic
        # group. Replace it.
        leftover = isinstance(group, ClassicGroup) and not group.members
        if value is None or not (group is None or leftover):
            return
        group = state.groups[group_id] = StreamsGroup(group_id)
    if value is not None:
        _apply(group, getattr(key, "member_id", ""), value)
    elif isinstance(key, StreamsGroupMetadataKey):
        del state.groups[group_id]
    else:
        _remove(group, key)
    state.weigh(group_id)


def _apply(group: StreamsGroup, member_id: str, value: Message) -> None:
    member = group.members.get(member_id) or StreamsMember(member_id)
    match value:
        case StreamsGroupMetadataValue():
            group.metadata = value
        case StreamsGroupTopologyValue():
            group.set_topology(Topology(value))
        case StreamsGroupMemberMetadataValue():
            group.set_member(member_id, member._replace(profile=_profile(value)))
        case StreamsGroupCurrentMemberAssignmentValue():
            group.set_member(member_id, _with_tasks(member, value))
        case StreamsGroupTargetAssignmentMemberValue():
            standby = tasks_of(value.standby_tasks + value.warmup_tasks)
            group.set_target(member_id, Tasks(tasks_of(value.active_tasks), standby))
        case StreamsGroupTargetAssignmentMetadataValue():
            group.assignment_epoch = value.assignment_epoch
            group.assignment_ms = value.assignment_timestamp


def _remove(group: StreamsGroup, key: Message) -> None:
    """Apply the tombstone of a member, of its target, or of its current assignment.

    Other tombstones are ignored, because they are written together with the group's tombstone.
    """
    match key:
        case StreamsGroupMemberMetadataKey():
            group.set_member(key.member_id, None)
        case StreamsGroupTargetAssignmentMemberKey():
            group.set_target(key.member_id, None)
        case StreamsGroupCurrentMemberAssignmentKey() if key.member_id in group.members:
            profile = group.members[key.member_id].profile
            group.set_member(key.member_id, StreamsMember(key.member_id, profile, LEFT, LEFT))


def _profile(value: StreamsGroupMemberMetadataValue) -> Profile:
    endpoint = value.user_endpoint
    return Profile(
        value.instance_id,
        value.rack_id,
        value.client_id,
        value.client_host,
        value.rebalance_timeout_ms,
        value.topology_epoch,
        value.process_id,
        None if endpoint is None else Endpoint(endpoint.host, endpoint.port),
        tuple(sorted((each.key, each.value) for each in value.client_tags)),
    )


def _with_tasks(
    member: StreamsMember, value: StreamsGroupCurrentMemberAssignmentValue
) -> StreamsMember:
    # Early releases of Kafka stored no epoch per task. The member's epoch is used instead.
    default = max(0, value.member_epoch)
    since = {
        Task(each.subtopology_id, partition): epoch
        for each in value.active_tasks + value.active_tasks_pending_revocation
        for partition, epoch in zip(
            each.partitions, chain(each.assignment_epochs or (), repeat(default)), strict=False
        )
    }
    standby_revoking = (
        value.standby_tasks_pending_revocation + value.warmup_tasks_pending_revocation
    )
    return StreamsMember(
        member.member_id,
        member.profile,
        value.member_epoch,
        value.previous_member_epoch,
        next((each for each in MemberState if each == value.state), MemberState.UNKNOWN),
        Tasks(tasks_of(value.active_tasks), tasks_of(value.standby_tasks + value.warmup_tasks)),
        Tasks(tasks_of(value.active_tasks_pending_revocation), tasks_of(standby_revoking)),
        since,
    )
