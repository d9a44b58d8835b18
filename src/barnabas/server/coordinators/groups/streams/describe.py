"""StreamsGroupDescribe for one group."""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.streams.group import (
    NO_OFFSETS,
    StreamsGroup,
    TaskOffsets,
    find_group,
)
from barnabas.server.coordinators.groups.streams.member import (
    NO_TASKS,
    StreamsMember,
    Task,
    Tasks,
    by_subtopology,
)
from barnabas.wire.errors import KafkaError
from barnabas.wire.messages import streams_group_describe_response as messages

if TYPE_CHECKING:
    from barnabas.server.coordinators.groups.records.streams_group_topology_value import TopicInfo
    from barnabas.server.coordinators.groups.state import GroupsState

ASSIGNOR: Final = "sticky"


def outline(
    state: GroupsState, group_id: str
) -> tuple[messages.DescribedGroup, Iterator[messages.Member]]:
    """Return a group's description without members, and an iterator that describes its members.

    Raises `KafkaError` if there is no such streams group.
    """
    group = find_group(state, group_id)
    described = messages.DescribedGroup(
        group_id=group_id,
        group_state=group.state.value,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        topology=_topology(state, group),
        assignor_name=ASSIGNOR,
    )
    members = [
        (member, group.targets.get(member_id, NO_TASKS), group.offsets.get(member_id, NO_OFFSETS))
        for member_id, member in group.members.items()
    ]
    return described, (_member(*each) for each in members)


def _topology(state: GroupsState, group: StreamsGroup) -> messages.Topology:
    """Describe the topology. Once it is ready, internal topics show their derived partition counts."""
    try:
        layout = group.layout(state)
        counts = layout.partitions if layout.problem is None else {}
    except KafkaError:
        counts = {}

    def topics(listed: Iterable[TopicInfo]) -> list[messages.TopicInfo]:
        return [
            messages.TopicInfo(
                topic.name,
                counts.get(topic.name, topic.partitions),
                topic.replication_factor,
                [messages.KeyValue(each.key, each.value) for each in topic.topic_configs],
            )
            for topic in sorted(listed, key=lambda topic: topic.name)
        ]

    subtopologies = [
        messages.Subtopology(
            name,
            sorted(each.source_topics),
            sorted(each.repartition_sink_topics),
            topics(each.state_changelog_topics),
            topics(each.repartition_source_topics),
        )
        for name, each in sorted(group.topology.subtopologies.items())
    ]
    return messages.Topology(group.topology.epoch, subtopologies)


def _member(member: StreamsMember, target: Tasks, offsets: TaskOffsets) -> messages.Member:
    profile = member.profile
    return messages.Member(
        member.member_id,
        member.epoch,
        profile.instance_id,
        profile.rack_id,
        profile.client_id,
        profile.client_host,
        profile.topology_epoch,
        profile.process_id,
        messages.Endpoint(*profile.endpoint) if profile.endpoint else None,
        [messages.KeyValue(*tag) for tag in profile.tags],
        _offsets(offsets.positions),
        _offsets(offsets.ends),
        _assignment(member.assigned),
        _assignment(target),
    )


def _offsets(offsets: Mapping[Task, int]) -> list[messages.TaskOffset]:
    return [messages.TaskOffset(*task, offset) for task, offset in sorted(offsets.items())]


def _assignment(tasks: Tasks) -> messages.Assignment:
    active, standby = ([messages.TaskIds(*ids) for ids in by_subtopology(each)] for each in tasks)
    return messages.Assignment(active, standby)
