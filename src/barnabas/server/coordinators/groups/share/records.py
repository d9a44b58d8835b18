"""Writes the records of share groups: types 10 to 15 of __consumer_offsets."""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.groups.records.share_group_current_member_assignment_key import (
    ShareGroupCurrentMemberAssignmentKey,
)
from barnabas.server.coordinators.groups.records.share_group_current_member_assignment_value import (
    ShareGroupCurrentMemberAssignmentValue,
    TopicPartitions,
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
    TopicInfo,
    TopicPartitionsInfo,
)
from barnabas.server.coordinators.groups.records.share_group_target_assignment_member_key import (
    ShareGroupTargetAssignmentMemberKey,
)
from barnabas.server.coordinators.groups.records.share_group_target_assignment_member_value import (
    ShareGroupTargetAssignmentMemberValue,
    TopicPartition,
)
from barnabas.server.coordinators.groups.records.share_group_target_assignment_metadata_key import (
    ShareGroupTargetAssignmentMetadataKey,
)
from barnabas.server.coordinators.groups.records.share_group_target_assignment_metadata_value import (
    ShareGroupTargetAssignmentMetadataValue,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects
    from barnabas.server.coordinators.groups.share.group import (
        Assignment,
        ShareMember,
        StatePartitions,
    )


def write_epoch(effects: Effects, group_id: str, epoch: int, metadata_hash: int) -> None:
    """Write the group's epoch and the hash of its topics' metadata."""
    effects.write(ShareGroupMetadataKey(group_id), ShareGroupMetadataValue(epoch, metadata_hash))


def write_member(effects: Effects, group_id: str, member: ShareMember) -> None:
    """Write a member's identity and subscription."""
    value = ShareGroupMemberMetadataValue(
        member.rack_id, member.client_id, member.client_host, sorted(member.names)
    )
    effects.write(ShareGroupMemberMetadataKey(group_id, member.member_id), value)


def write_current(effects: Effects, group_id: str, member: ShareMember) -> None:
    """Write a member's epochs and current assignment."""
    topics = [TopicPartitions(topic, sorted(each)) for topic, each in member.assigned.items()]
    value = ShareGroupCurrentMemberAssignmentValue(member.epoch, member.previous_epoch, 0, topics)
    effects.write(ShareGroupCurrentMemberAssignmentKey(group_id, member.member_id), value)


def write_target(effects: Effects, group_id: str, member_id: str, target: Assignment) -> None:
    """Write a member's target assignment."""
    topics = [TopicPartition(topic, sorted(each)) for topic, each in target.items()]
    key = ShareGroupTargetAssignmentMemberKey(group_id, member_id)
    effects.write(key, ShareGroupTargetAssignmentMemberValue(topics))


def write_assignment_epoch(effects: Effects, group_id: str, epoch: int, wall_ms: int) -> None:
    """Write the epoch and the time of the target assignment."""
    key = ShareGroupTargetAssignmentMetadataKey(group_id)
    effects.write(key, ShareGroupTargetAssignmentMetadataValue(epoch, wall_ms))


def write_partitions(effects: Effects, group_id: str, partitions: StatePartitions) -> None:
    """Write which of the group's partitions have state in the share coordinator."""
    names = partitions.names

    def infos(of: Assignment) -> list[TopicPartitionsInfo]:
        return [TopicPartitionsInfo(topic, names[topic], sorted(of[topic])) for topic in sorted(of)]

    value = ShareGroupStatePartitionMetadataValue(
        infos(partitions.initializing),
        infos(partitions.initialized),
        [TopicInfo(topic, names[topic]) for topic in sorted(partitions.deleting)],
    )
    effects.write(ShareGroupStatePartitionMetadataKey(group_id), value)


def delete_member(effects: Effects, group_id: str, member_id: str) -> None:
    """Write a member's tombstones, in the order that Kafka's replay requires."""
    effects.write(ShareGroupCurrentMemberAssignmentKey(group_id, member_id), None)
    effects.write(ShareGroupTargetAssignmentMemberKey(group_id, member_id), None)
    effects.write(ShareGroupMemberMetadataKey(group_id, member_id), None)


def delete_group(effects: Effects, group_id: str) -> None:
    """Write an empty group's tombstones, in the order that Kafka's replay requires."""
    effects.write(ShareGroupTargetAssignmentMetadataKey(group_id), None)
    effects.write(ShareGroupStatePartitionMetadataKey(group_id), None)
    effects.write(ShareGroupMetadataKey(group_id), None)
