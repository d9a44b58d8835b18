"""Computes and writes the target assignment of a streams group."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.groups.streams import records
from barnabas.server.coordinators.groups.streams.assignor import Candidate, assign
from barnabas.server.coordinators.groups.streams.member import NO_TASKS, StreamsMember, Task, Tasks

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.records.streams_group_metadata_value import (
        StreamsGroupMetadataValue,
    )
    from barnabas.server.coordinators.groups.streams.group import StreamsGroup
    from barnabas.server.coordinators.groups.streams.topology import Layout

#: The keys of the assignor's configs in a group's metadata record.
STANDBYS: Final = "num.standby.replicas"
RACK_TAGS: Final = "rack.aware.assignment.tags"


def write_targets(
    group: StreamsGroup,
    members: Mapping[str, StreamsMember],
    layout: Layout,
    metadata: StreamsGroupMetadataValue,
    effects: Effects,
    now: Now,
    previous: Mapping[str, Tasks] | None = None,
) -> dict[str, Tasks]:
    """Assign the tasks in `layout.tasks` to `members`, and write the targets that changed.

    Returns all targets, which are for the group epoch in `metadata`. If the same heartbeat has
    already changed the targets, pass those as `previous`. They are then used instead of the group's
    stored targets.
    """
    previous = group.targets if previous is None else previous
    configs = {each.key: each.value for each in metadata.last_assignment_configs or ()}
    rack_tags = configs.get(RACK_TAGS, "").split(",")
    candidates = {
        member_id: Candidate(
            member.profile.process_id,
            previous.get(member_id, NO_TASKS),
            group.offsets[member_id].positions if member_id in group.offsets else {},
            frozenset(tag for tag in member.profile.tags if tag[0] in rack_tags),
        )
        for member_id, member in members.items()
    }
    stateful: list[Task] = []
    stateless: list[Task] = []
    for name, count in layout.tasks.items():
        tasks = stateful if name in layout.stateful else stateless
        tasks += [Task(name, partition) for partition in range(count)]
    targets = assign(candidates, stateful, stateless, int(configs.get(STANDBYS, 0)))
    for member_id, target in targets.items():
        if target != previous.get(member_id):
            records.write_target(effects, group.group_id, member_id, target)
    records.write_assignment_epoch(effects, group.group_id, metadata.epoch, now.wall)
    return targets
