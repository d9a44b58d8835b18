"""A classic group in the log: one GroupMetadata record for each completed generation."""

from collections.abc import Mapping

from barnabas.server.coordinators.core.effects import Effects
from barnabas.server.coordinators.groups.classic.generation import VALUE_VERSION, GenerationRecord
from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.server.coordinators.groups.classic.member import ClassicMember, Protocol
from barnabas.server.coordinators.groups.records.group_metadata_key import GroupMetadataKey
from barnabas.server.coordinators.groups.records.group_metadata_value import GroupMetadataValue


def write_generation(
    effects: Effects, group: ClassicGroup, assignments: Mapping[str, bytes]
) -> None:
    """Write the group's generation. Members missing from `assignments` get an empty assignment."""
    effects.records.append(GenerationRecord(group, assignments))


def write_new_group(effects: Effects, group: ClassicGroup) -> None:
    """Write a group that has no generation yet."""
    value = GroupMetadataValue("", 0, None, None, group.state_ms, [])
    effects.write(GroupMetadataKey(group.group_id), value, VALUE_VERSION)


def group_of(group_id: str, value: GroupMetadataValue) -> ClassicGroup:
    """Build a group from its record. It is stable if it has members, and empty otherwise."""
    group = ClassicGroup(group_id, value.current_state_timestamp)
    group.protocol_type = value.protocol_type or None
    group.generation = value.generation
    for each in value.members:
        protocol = Protocol(value.protocol or "", each.subscription)
        group.add(
            ClassicMember(
                each.member_id,
                each.group_instance_id,
                each.client_id,
                each.client_host,
                # Version 0 has no rebalance timeout; use the session timeout.
                each.session_timeout if each.rebalance_timeout == -1 else each.rebalance_timeout,
                each.session_timeout,
                (protocol,),
                each.assignment,
            )
        )
    group.protocol = value.protocol
    group.leader_id = value.leader
    group.state = ClassicGroupState.STABLE if value.members else ClassicGroupState.EMPTY
    group.note_subscriptions()
    return group


def adopt_generation(group: ClassicGroup, record: GenerationRecord) -> None:
    """Apply the record that a group in memory has just written: store the members' assignments.

    If the record completes the current generation, the group becomes stable.
    """
    for member_id, assignment in record.assignments.items():
        member = group.members.get(member_id)
        if member is not None:
            group.assign(member, assignment)
    if group.state is ClassicGroupState.COMPLETING and group.generation == record.generation:
        group.move_to(ClassicGroupState.STABLE, record.state_ms)
