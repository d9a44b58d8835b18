"""Group administration: ListGroups, DescribeGroups and DeleteGroups."""

from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.effects import Effects, Ticket
from barnabas.server.coordinators.groups.classic.describe import describe_group, unknown_group
from barnabas.server.coordinators.groups.offsets.tombstones import deleted
from barnabas.server.coordinators.groups.records.offset_commit_key import OffsetCommitKey
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_groups_response import DescribedGroup
from barnabas.wire.messages.list_groups_response import ListedGroup

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.state import GroupsState

TOMBSTONE_BYTES: Final = 18
"""The size of an offset's tombstone in a batch, without the group and topic names."""


def list_groups(state: GroupsState, states: list[str], types: list[str]) -> list[ListedGroup]:
    """The groups with these states and types, ignoring case. An empty filter matches all."""
    if not state.groups:
        return []
    wanted_states = {each.lower() for each in states}
    wanted_types = {each.lower() for each in types}
    return [
        ListedGroup(group.group_id, group.protocol_type or "", group.state.value, group.kind)
        for group in state.groups.values()
        if (not wanted_states or group.state.value.lower() in wanted_states)
        and (not wanted_types or group.kind in wanted_types)
    ]


def describe(state: GroupsState, group_id: str, version: int) -> DescribedGroup:
    """Describe a classic group. Any other group is reported as unknown."""
    group = state.classic(group_id)
    return unknown_group(group_id, version) if group is None else describe_group(group)


def deletion_bytes(state: GroupsState, group_id: str) -> int:
    """Estimate the uncompressed size of a group's tombstones; 0 if the group cannot be deleted."""
    group = state.groups.get(group_id)
    if group is None or group.check_delete:
        return 0
    each = TOMBSTONE_BYTES + len(group_id.encode())
    topics = state.offsets.of_group(group_id).items()
    return each + sum((each + len(topic)) * len(partitions) for topic, partitions in topics)


def delete_group(state: GroupsState, group_id: str, ticket: Ticket) -> Effects:
    """Delete an empty group and all its offsets."""
    effects = Effects()
    effects.divisible = True  # if a later batch fails, the client retries
    group = state.groups.get(group_id)
    error = ErrorCode.GROUP_ID_NOT_FOUND if group is None else group.check_delete
    if group is not None and not error:
        for _, topic, partition in state.offsets.places(group_id):
            effects.write(OffsetCommitKey(group_id, topic, partition), None)
        group.write_tombstones(effects)
    return effects.reply(ticket, deleted(group_id, error))
