"""ConsumerGroupDescribe for one group."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.consumer.member import ConsumerMember, Partitions
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.consumer_group_describe_response import (
    Assignment,
    DescribedGroup,
    Member,
    TopicPartitions,
)

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.consumer.topics import Topics
    from barnabas.server.coordinators.groups.state import GroupsState

CLASSIC_MEMBER: Final = 0
CONSUMER_MEMBER: Final = 1


def outline(state: GroupsState, group_id: str) -> tuple[DescribedGroup, Iterable[Member]]:
    """Return a group's description without members, and an iterator that describes its members.

    The iterator is lazy, but describes the members as they were at the time of this call.
    """
    group = state.consumer(group_id)
    if group is None:
        known = group_id in state.groups
        text = (
            f"Group {group_id} is not a consumer group."
            if known
            else f"Group {group_id} not found."
        )
        return refuse_describe(group_id, ErrorCode.GROUP_ID_NOT_FOUND, text), ()
    targets = dict(group.targets.of)
    members = (
        _member(state.topics, each, targets.get(each.member_id, {}))
        for each in list(group.members.values())
    )
    described = DescribedGroup(
        group_id=group_id,
        group_state=group.state.value,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        assignor_name=group.preferred_assignor() or state.settings.consumer.assignors[0],
    )
    return described, members


def refuse_describe(group_id: str, error: ErrorCode, text: str | None = None) -> DescribedGroup:
    """The result for a group that cannot be described because of `error`."""
    return DescribedGroup(error_code=error, error_message=text, group_id=group_id)


def _member(topics: Topics, member: ConsumerMember, target: Partitions) -> Member:
    """Describe a member. Partitions that are being revoked still count as assigned."""
    held = {topic: list(parts) for topic, parts in member.assigned.items()}
    for topic, parts in member.revoking.items():
        held.setdefault(topic, []).extend(parts)
    return Member(
        member.member_id,
        member.instance_id,
        member.rack_id,
        member.epoch,
        member.client_id,
        member.client_host,
        sorted(member.names),
        member.regex,
        _assignment(topics, held),
        _assignment(topics, target),
        CONSUMER_MEMBER if member.classic is None else CLASSIC_MEMBER,
    )


def _assignment(topics: Topics, partitions: Mapping[bytes, Iterable[int]]) -> Assignment:
    found = []
    for topic_id, numbers in partitions.items():
        topic = topics.by_id(topic_id)
        if topic is not None:
            found.append(TopicPartitions(topic_id, topic.name, sorted(numbers)))
    return Assignment(found)
