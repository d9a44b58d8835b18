"""A streams group (KIP-1071): its state, its timers, and which members may commit offsets.

A streams group works like a consumer group (`consumer/group.py`), but it assigns tasks instead of
partitions. The first member to join supplies the topology. The *layout* (`topology.py`) is the set
of tasks and internal topics that follows from the topology and the cluster's current topics.

The group epoch (`epoch`) increases when the members, the metadata that they report about
themselves, the topics or the assignor's configs change. `assignment_epoch` is the group epoch for
which `targets` was computed. Each member then moves to that epoch through its heartbeats
(`reconcile.py`).

The group's state is not stored. It is the first one whose condition holds:

| State       | Condition                                                              |
|-------------|------------------------------------------------------------------------|
| EMPTY       | The group has no members                                               |
| NOT_READY   | Topics of the topology are missing, or have the wrong partition counts |
| ASSIGNING   | The group epoch is ahead of the assignment epoch                       |
| RECONCILING | Some member has not reached its target                                 |
| STABLE      | Every member has reached its target                                    |

Three timers act on the group:

- `SessionTimer` removes a member that stops sending heartbeats.
- `RevocationTimer` removes a member that does not give up its tasks in time.
- `DelayTimer` computes the first assignment of a group that was empty. The delay lets members that
  start together get their tasks in one assignment.

Invariants:

- A task is active on at most one member, so its input is never processed by two members at the same
  time.
- No two members of one process hold the same task, in any role, because the threads of a process
  share a state directory.
- Requests only write records, and `replay.py` applies them. `StreamsGroup` lists the exceptions.
"""

from collections.abc import Iterable, Mapping, Set
from copy import copy
from dataclasses import dataclass
from enum import Enum
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.coordinators.groups.consumer.commits import MEMBER_EPOCHS_FROM
from barnabas.server.coordinators.groups.extensions import ExtensionGroup, ExtensionTimer
from barnabas.server.coordinators.groups.memory_accounting import ids_bytes
from barnabas.server.coordinators.groups.records.streams_group_metadata_value import (
    StreamsGroupMetadataValue,
)
from barnabas.server.coordinators.groups.records.streams_group_topology_value import (
    StreamsGroupTopologyValue,
)
from barnabas.server.coordinators.groups.streams import records
from barnabas.server.coordinators.groups.streams.member import (
    LEFT_TEMPORARILY,
    NO_TASKS,
    TASK_BYTES,
    MemberState,
    StreamsMember,
    Task,
    Tasks,
)
from barnabas.server.coordinators.groups.streams.settings import settings_of
from barnabas.server.coordinators.groups.streams.targets import write_targets
from barnabas.server.coordinators.groups.streams.topology import Layout, Topology, lay_out
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.state import GroupsState

FIRST_EPOCH: Final = 1
GROUP_BYTES: Final = 2_000
NO_TOPOLOGY: Final = Topology(StreamsGroupTopologyValue(epoch=-1))


class StreamsGroupState(Enum):
    """The states of a streams group, by the names that clients see."""

    EMPTY = "Empty"
    NOT_READY = "NotReady"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"
    STABLE = "Stable"


class TaskOffsets(NamedTuple):
    """How far a member's state stores have got, as it reports for each task.

    `positions` has the sum of the positions in the task's changelogs, and `ends` the sum of their
    end offsets.
    """

    positions: Mapping[Task, int] = MappingProxyType({})
    ends: Mapping[Task, int] = MappingProxyType({})

    @property
    def weight(self) -> int:
        """The estimated memory of the offsets."""
        return TASK_BYTES * (len(self.positions) + len(self.ends))


NO_OFFSETS: Final = TaskOffsets()


class StreamsGroup(ExtensionGroup):
    """One streams group.

    Only replay changes it, except for three things that Kafka does not store either: the cached
    layout, the `offsets` that members report, and a request to shut down (`shutdown_by`).

    Invariant: for each task, `running` lists the members that have it as an active task or are
    still revoking it. `standing_by` does the same for standby tasks.
    """

    kind = protocol_type = "streams"
    has_offsets = True

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.metadata = StreamsGroupMetadataValue(FIRST_EPOCH)
        self.topology = NO_TOPOLOGY
        self.assignment_epoch = FIRST_EPOCH
        self.assignment_ms = 0
        """The wall time of the last assignment; 0 if none was made since the group was empty."""
        self.targets: dict[str, Tasks] = {}
        self.running: dict[Task, tuple[str, ...]] = {}
        self.standing_by: dict[Task, tuple[str, ...]] = {}
        self.instances: dict[str, str] = {}
        """Instance id -> member id, for the static members."""
        self.endpoints_digest = 0
        self.offsets: dict[str, TaskOffsets] = {}
        self.shutdown_by: str | None = None
        self.client_bytes = GROUP_BYTES + ids_bytes(group_id)
        self._members: dict[str, StreamsMember] = {}
        self._layout: Layout | None = None

    @property
    def members(self) -> Mapping[str, StreamsMember]:
        """The group's members, by member id."""
        return self._members

    @property
    def epoch(self) -> int:
        """The group epoch."""
        return self.metadata.epoch

    @property
    def state(self) -> StreamsGroupState:
        """The group's state, derived from its members, topology and epochs."""
        if not self._members:
            return StreamsGroupState.EMPTY
        if self.metadata.validated_topology_epoch != self.topology.epoch:
            return StreamsGroupState.NOT_READY
        if self.epoch > self.assignment_epoch:
            return StreamsGroupState.ASSIGNING
        done = all(each.reconciled_to(self.assignment_epoch) for each in self._members.values())
        return StreamsGroupState.STABLE if done else StreamsGroupState.RECONCILING

    @property
    def unassigned(self) -> bool:
        """Whether there has been no assignment since the group was empty."""
        return not self.assignment_ms and not self.targets

    @property
    def may_expire(self) -> bool:
        """Whether the group may be deleted once its offsets expire, which needs it to be empty."""
        return not self._members

    @property
    def replaceable(self) -> bool:
        """Whether a classic group may replace this one, which it may if this one is empty.

        A stopped application can then restart with the classic protocol.
        """
        return not self._members

    def layout(self, state: GroupsState, topology: Topology | None = None) -> Layout:
        """The layout of the group's topology, or of a `topology` that is not stored yet.

        Raises `KafkaError` if the topology is invalid for the cluster's topics.
        """
        topology = topology or self.topology
        if topology is self.topology and self._layout is not None:
            return self._layout
        found = filter(None, map(state.topics.by_name, topology.required))
        existing = {topic.name: topic.partitions for topic in found}
        layout = lay_out(topology, existing, state.hashes.of_group(existing))
        if topology is self.topology:
            self._layout = layout
        return layout

    def set_topology(self, topology: Topology) -> None:
        """Replace the topology."""
        self.client_bytes += topology.weight - self.topology.weight
        self.topology, self._layout = topology, None

    def set_member(self, member_id: str, member: StreamsMember | None) -> None:
        """Add or replace a member. None removes it."""
        if (old := self._members.get(member_id)) is not None:
            self._count(old, -1)
            if self.instances.get(old.profile.instance_id or "") == member_id:
                del self.instances[old.profile.instance_id or ""]
        if member is None:
            self._members.pop(member_id, None)
            self.set_offsets(member_id, None)
            if not self._members:
                self.shutdown_by = None
            return
        self._members[member_id] = member
        self._count(member, 1)
        if member.profile.instance_id:
            self.instances[member.profile.instance_id] = member_id

    def _count(self, member: StreamsMember, sign: int) -> None:
        """Add a member to the group's totals and indexes (`sign` 1), or remove it (`sign` -1)."""
        has, revoking = member.assigned, member.revoking
        self.client_bytes += sign * member.client_bytes
        self.derived_bytes += sign * TASK_BYTES * (has.size + revoking.size)
        self.endpoints_digest ^= member.endpoint_digest
        added = (member.member_id,) if sign > 0 else ()
        for index, tasks in (
            (self.running, has.active | revoking.active),
            (self.standing_by, has.standby | revoking.standby),
        ):
            for task in tasks:
                others = tuple(each for each in index.pop(task, ()) if each != member.member_id)
                if others or added:
                    index[task] = others + added

    def set_target(self, member_id: str, target: Tasks | None) -> None:
        """Set a member's target. None removes it."""
        self.derived_bytes -= TASK_BYTES * self.targets.pop(member_id, NO_TASKS).size
        if target is not None:
            self.targets[member_id] = target
            self.derived_bytes += TASK_BYTES * target.size

    def set_offsets(self, member_id: str, offsets: TaskOffsets | None) -> None:
        """Store the task offsets that a member has reported. None removes them."""
        self.derived_bytes -= self.offsets.pop(member_id, NO_OFFSETS).weight
        if offsets is not None:
            self.offsets[member_id] = offsets
            self.derived_bytes += offsets.weight

    def subscriptions(self) -> dict[str, frozenset[str]]:
        """The topics that each member reads, which are the topology's input topics for all of them."""
        return dict.fromkeys(self._members, frozenset(self.topology.readers))

    def is_subscribed(self, topic: str) -> bool:
        """Whether the group has members and its topology reads the topic."""
        return bool(self._members) and topic in self.topology.readers

    def topics_changed(self, names: Set[str]) -> None:
        """Drop the cached layout if the topology uses any of these topics."""
        if not self.topology.required.isdisjoint(names):
            self._layout = None

    def check_commit(
        self,
        member_id: str,
        epoch: int,
        partitions: Iterable[tuple[str, int]],
        *,
        version: int,
        transactional: bool,
    ) -> ErrorCode:
        """Check that a member may commit offsets for these partitions with this epoch.

        An epoch older than the member's is accepted if the member has run the partitions' tasks
        since that epoch (KIP-1251).
        """
        if epoch < 0 and not self._members:
            return ErrorCode.NONE
        if transactional and epoch == -1 and not member_id:
            return ErrorCode.NONE
        member = self._members.get(member_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if not transactional and version < MEMBER_EPOCHS_FROM:
            return ErrorCode.UNSUPPORTED_VERSION
        readers = self.topology.readers
        if epoch == member.epoch or (
            epoch < member.epoch
            and all(
                topic in readers
                and member.since.get(Task(readers[topic], partition), epoch + 1) <= epoch
                for topic, partition in partitions
            )
        ):
            return ErrorCode.NONE
        return ErrorCode.STALE_MEMBER_EPOCH

    def check_fetch(self, member_id: str | None, epoch: int) -> ErrorCode:
        """Check an OffsetFetch: it must name no member, or a member with its current epoch."""
        if member_id is None and epoch < 0:
            return ErrorCode.NONE
        member = self._members.get(member_id or "")
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        return ErrorCode.NONE if epoch == member.epoch else ErrorCode.STALE_MEMBER_EPOCH

    def restart_member(
        self, state: GroupsState, member_id: str, effects: Effects, now: Now
    ) -> None:
        """Restart a member's timers after a load, and the group's initial delay if it is pending."""
        settings, member = settings_of(state, self.group_id), self._members[member_id]
        effects.set_timer(
            SessionTimer(self.group_id, member_id), now.monotonic + settings.session_ms
        )
        if member.state is MemberState.UNREVOKED:
            deadline = now.monotonic + member.profile.rebalance_timeout_ms
            effects.set_timer(RevocationTimer(self.group_id, member_id), deadline)
        if self.unassigned:
            effects.set_timer(DelayTimer(self.group_id), now.monotonic + settings.initial_delay_ms)

    def write_removal(self, effects: Effects, member_id: str) -> None:
        """Write a member's tombstones, and cancel its timers."""
        records.delete_member(effects, self.group_id, member_id)
        effects.cancel_timer(SessionTimer(self.group_id, member_id))
        effects.cancel_timer(RevocationTimer(self.group_id, member_id))

    def write_departure(self, effects: Effects, member_id: str) -> None:
        """Write the records that remove a member and bump the group epoch."""
        self.write_removal(effects, member_id)
        metadata = copy(self.metadata)
        metadata.epoch += 1
        records.write_metadata(effects, self.group_id, metadata)
        if len(self._members) == 1:
            records.write_assignment_epoch(effects, self.group_id, metadata.epoch, 0)
            effects.cancel_timer(DelayTimer(self.group_id))

    def write_tombstones(self, effects: Effects) -> None:
        """Write the records that delete the group."""
        records.delete_group(effects, self.group_id)


def find_group(state: GroupsState, group_id: str) -> StreamsGroup:
    """The streams group of this id. Raises `KafkaError` GROUP_ID_NOT_FOUND."""
    group = state.groups.get(group_id)
    if isinstance(group, StreamsGroup):
        return group
    text = f"There is no streams group {group_id}."
    if group is not None:
        text = f"Group {group_id} is a {group.kind} group, not a streams group."
    raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, text)


@dataclass(frozen=True, slots=True)
class SessionTimer(ExtensionTimer):
    """Removes a member that has stopped sending heartbeats."""

    group_id: str
    member_id: str

    def expired(self, state: GroupsState, effects: Effects, now: Now) -> None:
        """Remove the member."""
        del now
        group = state.groups.get(self.group_id)
        if isinstance(group, StreamsGroup) and self.member_id in group.members:
            group.write_departure(effects, self.member_id)


@dataclass(frozen=True, slots=True)
class RevocationTimer(ExtensionTimer):
    """Removes a member that has not given up its tasks within its rebalance timeout."""

    group_id: str
    member_id: str

    def expired(self, state: GroupsState, effects: Effects, now: Now) -> None:
        """Remove the member, if it is still revoking."""
        del now
        group = state.groups.get(self.group_id)
        if not isinstance(group, StreamsGroup) or self.member_id not in group.members:
            return
        member = group.members[self.member_id]
        if member.state is MemberState.UNREVOKED and member.epoch != LEFT_TEMPORARILY:
            group.write_departure(effects, self.member_id)


@dataclass(frozen=True, slots=True)
class DelayTimer(ExtensionTimer):
    """Ends the wait for more members before a group's first assignment."""

    group_id: str

    def expired(self, state: GroupsState, effects: Effects, now: Now) -> None:
        """Compute the first assignment, unless the group is empty or already has one."""
        group = state.groups.get(self.group_id)
        if isinstance(group, StreamsGroup) and group.members and group.unassigned:
            try:
                layout = group.layout(state)
            except KafkaError:
                layout = Layout(0)  # assign no tasks; heartbeats will report the error
            write_targets(group, group.members, layout, group.metadata, effects, now)
