"""DescribeGroups for a classic group."""

from typing import Final

from barnabas.server.coordinators.groups.classic.group import ClassicGroup, ClassicGroupState
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_groups_response import DescribedGroup, DescribedGroupMember

DEAD: Final = "Dead"
NOT_FOUND_FROM: Final = 6
"""From this version an unknown group is an error, not just a Dead group (KIP-1043)."""


def describe_group(group: ClassicGroup) -> DescribedGroup:
    """Describe a group. The members' metadata is included only while the group is stable."""
    stable = group.state is ClassicGroupState.STABLE
    protocol = group.protocol or ""
    members = [
        DescribedGroupMember(
            member.member_id,
            member.instance_id,
            member.client_id,
            member.client_host,
            member.metadata(protocol) if stable else b"",
            member.assignment,
        )
        for member in group.members.values()
    ]
    return DescribedGroup(
        group_id=group.group_id,
        group_state=group.state.value,
        protocol_type=group.protocol_type or "",
        protocol_data=protocol if stable else "",
        members=members,
    )


def unknown_group(group_id: str, version: int) -> DescribedGroup:
    """The description of a group id that names no classic group."""
    if version >= NOT_FOUND_FROM:
        return DescribedGroup(
            error_code=ErrorCode.GROUP_ID_NOT_FOUND,
            error_message=f"Group {group_id} not found.",
            group_id=group_id,
            group_state=DEAD,
        )
    return DescribedGroup(group_id=group_id, group_state=DEAD)
