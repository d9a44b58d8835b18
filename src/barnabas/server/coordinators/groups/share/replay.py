"""Replay of share group records."""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Protocol

from barnabas.server.coordinators.groups.classic.group import ClassicGroup
from barnabas.server.coordinators.groups.records.share_group_current_member_assignment_value import (
    ShareGroupCurrentMemberAssignmentValue,
)
from barnabas.server.coordinators.groups.records.share_group_member_metadata_key import (
    ShareGroupMemberMetadataKey,
)
from barnabas.server.coordinators.groups.records.share_group_member_metadata_value import (
    ShareGroupMemberMetadataValue,
)
from barnabas.server.coordinators.groups.records.share_group_metadata_key import (
    ShareGroupMetadataKey,
)
from barnabas.server.coordinators.groups.records.share_group_metadata_value import (
    ShareGroupMetadataValue,
)
from barnabas.server.coordinators.groups.records.share_group_state_partition_metadata_key import (
    ShareGroupStatePartitionMetadataKey,
)
from barnabas.server.coordinators.groups.records.share_group_state_partition_metadata_value import (
    ShareGroupStatePartitionMetadataValue,
)
from barnabas.server.coordinators.groups.records.share_group_target_assignment_member_key import (
    ShareGroupTargetAssignmentMemberKey,
)
from barnabas.server.coordinators.groups.records.share_group_target_assignment_member_value import (
    ShareGroupTargetAssignmentMemberValue,
)
from barnabas.server.coordinators.groups.records.share_group_target_assignment_metadata_value import (
    ShareGroupTargetAssignmentMetadataValue,
)
from barnabas.server.coordinators.groups.share.group import (
    Assignment,
    ShareGroup,
    ShareMember,
    StatePartitions,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.framing import AnyRecord
    from barnabas.server.coordinators.groups.state import GroupsState
    from barnabas.wire.message import Message


class _TopicPartitions(Protocol):
    topic_id: bytes
    partitions: list[int]


def replay_share(state: GroupsState, record: AnyRecord) -> None:
    """Apply a share group record (types 10 to 15)."""
    key, value = record.key, record.value
    group_id: str = getattr(key, "group_id", "")
    group = state.groups.get(group_id)
    if isinstance(group, ShareGroup):
        before = group.stored_bytes
    else:
        # Replace an empty classic group with this id. It is an earlier group that only stored
        # offsets, and compaction may have removed its tombstone.
        leftover = isinstance(group, ClassicGroup) and not group.members
        if value is None or not (group is None or leftover):
            return
        group = state.groups[group_id] = ShareGroup(group_id)
        before = 0
    if value is not None:
        _apply(group, getattr(key, "member_id", ""), value)
    elif isinstance(key, ShareGroupMetadataKey):
        del state.groups[group_id]
    else:
        _remove(group, key)
    state.offsets.account.add((group.stored_bytes if group_id in state.groups else 0) - before)
    state.weigh(group_id)


def _apply(group: ShareGroup, member_id: str, value: Message) -> None:
    member = group.members.get(member_id) or ShareMember(member_id)
    match value:
        case ShareGroupMetadataValue():
            group.epoch, group.metadata_hash = value.epoch, value.metadata_hash
        case ShareGroupMemberMetadataValue():
            member = member._replace(
                rack_id=value.rack_id,
                client_id=value.client_id,
                client_host=value.client_host,
                names=frozenset(value.subscribed_topic_names),
            )
            group.set_member(member_id, member)
        case ShareGroupCurrentMemberAssignmentValue():
            member = member._replace(
                epoch=value.member_epoch,
                previous_epoch=value.previous_member_epoch,
                assigned=_assignment(value.assigned_partitions),
            )
            group.set_member(member_id, member)
        case ShareGroupTargetAssignmentMemberValue():
            group.set_target(member_id, _assignment(value.topic_partitions))
        case ShareGroupTargetAssignmentMetadataValue():
            group.assignment_epoch = value.assignment_epoch
            group.assignment_ms = value.assignment_timestamp
        case ShareGroupStatePartitionMetadataValue():
            deleting = {each.topic_id: each.topic_name for each in value.deleting_topics}
            topics = value.initializing_topics + value.initialized_topics
            group.partitions = StatePartitions(
                deleting | {each.topic_id: each.topic_name for each in topics},
                _assignment(value.initializing_topics),
                {each.topic_id: frozenset(each.partitions) for each in value.initialized_topics},
                frozenset(deleting),
            )
            group.stale = True


def _remove(group: ShareGroup, key: Message) -> None:
    """Apply the tombstone of a member, of its target, or of the group's partition list.

    Two tombstones are ignored. The tombstone of a member's current assignment is always followed by
    the member's tombstone. The tombstone of the assignment epoch is always followed by the group's
    tombstone.
    """
    match key:
        case ShareGroupMemberMetadataKey():
            group.set_member(key.member_id, None)
        case ShareGroupTargetAssignmentMemberKey():
            group.set_target(key.member_id, None)
        case ShareGroupStatePartitionMetadataKey():
            group.partitions = StatePartitions()


def _assignment(topics: Iterable[_TopicPartitions]) -> Assignment:
    return {each.topic_id: frozenset(each.partitions) for each in topics if each.partitions}
