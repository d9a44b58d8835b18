"""ShareGroupDescribe for one group."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from barnabas.server.coordinators.groups.share.group import ShareMember, find_group
from barnabas.wire.messages.share_group_describe_response import (
    Assignment,
    DescribedGroup,
    Member,
    TopicPartitions,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.consumer.topics import Topics
    from barnabas.server.coordinators.groups.state import GroupsState


def outline(state: GroupsState, group_id: str) -> tuple[DescribedGroup, Iterator[Member]]:
    """Return a group's description without members, and an iterator that describes its members.

    Raises `KafkaError` if there is no such share group.
    """
    group = find_group(state, group_id)
    described = DescribedGroup(
        group_id=group_id,
        group_state=group.state.value,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        assignor_name="simple",
    )
    return described, (_member(state.topics, each) for each in list(group.members.values()))


def _member(topics: Topics, member: ShareMember) -> Member:
    assigned = [
        TopicPartitions(topic_id, facts.name, sorted(partitions))
        for topic_id, partitions in member.assigned.items()
        if (facts := topics.by_id(topic_id)) is not None
    ]
    return Member(
        member.member_id,
        member.rack_id,
        member.epoch,
        member.client_id,
        member.client_host,
        sorted(member.names),
        Assignment(assigned),
    )
