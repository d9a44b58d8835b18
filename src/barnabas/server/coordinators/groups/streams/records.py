"""Writes the records of streams groups: types 17 and 19 to 23 of __consumer_offsets."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from barnabas.server.coordinators.groups.records import (
    streams_group_current_member_assignment_value as current,
)
from barnabas.server.coordinators.groups.records import (
    streams_group_member_metadata_value as metadata,
)
from barnabas.server.coordinators.groups.records import (
    streams_group_target_assignment_member_value as targets,
)
from barnabas.server.coordinators.groups.records.streams_group_current_member_assignment_key import (
    StreamsGroupCurrentMemberAssignmentKey,
)
from barnabas.server.coordinators.groups.records.streams_group_member_metadata_key import (
    StreamsGroupMemberMetadataKey,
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
from barnabas.server.coordinators.groups.records.streams_group_target_assignment_metadata_key import (
    StreamsGroupTargetAssignmentMetadataKey,
)
from barnabas.server.coordinators.groups.records.streams_group_target_assignment_metadata_value import (
    StreamsGroupTargetAssignmentMetadataValue,
)
from barnabas.server.coordinators.groups.records.streams_group_topology_key import (
    StreamsGroupTopologyKey,
)
from barnabas.server.coordinators.groups.streams.member import (
    StreamsMember,
    Task,
    Tasks,
    by_subtopology,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects
    from barnabas.server.coordinators.groups.streams.topology import Topology


def write_metadata(effects: Effects, group_id: str, value: StreamsGroupMetadataValue) -> None:
    """Write the group's epoch, with the metadata hash and configs that its assignment depends on."""
    effects.write(StreamsGroupMetadataKey(group_id), value)


def write_topology(effects: Effects, group_id: str, topology: Topology) -> None:
    """Write the group's topology."""
    effects.write(StreamsGroupTopologyKey(group_id), topology.value)


def write_profile(effects: Effects, group_id: str, member: StreamsMember) -> None:
    """Write the metadata that a member reports about itself."""
    profile = member.profile
    value = metadata.StreamsGroupMemberMetadataValue(
        profile.instance_id,
        profile.rack_id,
        profile.client_id,
        profile.client_host,
        profile.rebalance_timeout_ms,
        profile.topology_epoch,
        profile.process_id,
        metadata.Endpoint(*profile.endpoint) if profile.endpoint else None,
        [metadata.KeyValue(*tag) for tag in profile.tags],
    )
    effects.write(StreamsGroupMemberMetadataKey(group_id, member.member_id), value)


def write_current(effects: Effects, group_id: str, member: StreamsMember) -> None:
    """Write a member's epochs and current tasks."""

    def active(tasks: Iterable[Task]) -> list[current.TaskIds]:
        return [
            current.TaskIds(name, numbers, [member.since[Task(name, n)] for n in numbers])
            for name, numbers in by_subtopology(tasks)
        ]

    def standby(tasks: Iterable[Task]) -> list[current.TaskIds]:
        return [current.TaskIds(*each) for each in by_subtopology(tasks)]

    value = current.StreamsGroupCurrentMemberAssignmentValue(
        member.epoch,
        member.previous_epoch,
        int(member.state),
        active_tasks=active(member.assigned.active),
        standby_tasks=standby(member.assigned.standby),
        active_tasks_pending_revocation=active(member.revoking.active),
        standby_tasks_pending_revocation=standby(member.revoking.standby),
    )
    effects.write(StreamsGroupCurrentMemberAssignmentKey(group_id, member.member_id), value)


def write_target(effects: Effects, group_id: str, member_id: str, target: Tasks) -> None:
    """Write a member's target assignment."""
    active, standby = ([targets.TaskIds(*ids) for ids in by_subtopology(each)] for each in target)
    value = targets.StreamsGroupTargetAssignmentMemberValue(active, standby)
    effects.write(StreamsGroupTargetAssignmentMemberKey(group_id, member_id), value)


def write_assignment_epoch(effects: Effects, group_id: str, epoch: int, wall_ms: int) -> None:
    """Write the epoch and the time of the target assignment."""
    key = StreamsGroupTargetAssignmentMetadataKey(group_id)
    effects.write(key, StreamsGroupTargetAssignmentMetadataValue(epoch, wall_ms))


def delete_member(effects: Effects, group_id: str, member_id: str) -> None:
    """Write a member's tombstones, in the order that Kafka's replay requires."""
    effects.write(StreamsGroupCurrentMemberAssignmentKey(group_id, member_id), None)
    effects.write(StreamsGroupTargetAssignmentMemberKey(group_id, member_id), None)
    effects.write(StreamsGroupMemberMetadataKey(group_id, member_id), None)


def delete_group(effects: Effects, group_id: str) -> None:
    """Write an empty group's tombstones, in the order that Kafka's replay requires."""
    effects.write(StreamsGroupTargetAssignmentMetadataKey(group_id), None)
    effects.write(StreamsGroupMetadataKey(group_id), None)
    effects.write(StreamsGroupTopologyKey(group_id), None)
