"""A share group (KIP-932): its members, its target assignment and its initialised partitions.

Several members of a share group may consume the same partition. A member therefore never has to
revoke a partition before another member gets it, and the group has only two states: EMPTY without
members, and STABLE with members.

Three epochs track a change of the assignment, as in a consumer group. Heartbeats advance them
(`heartbeat.py`), except that an expired session also increases the group epoch.

| Epoch              | Advances when                                                          |
|--------------------|------------------------------------------------------------------------|
| `epoch`            | A member joins, leaves or changes its subscription                     |
|                    | The subscribed topics change, or new partitions have been initialised  |
|                    | The group's start offsets are reset                                    |
| `assignment_epoch` | A heartbeat finds it behind `epoch`, and computes new `targets`        |
| A member's `epoch` | Its heartbeat finds it behind, and the member gets its entire target   |

`stale` is set whenever the group may be out of date with the cluster's topics. While it is not set,
heartbeats can skip comparing the group with the topics.

Invariants:

- Only partitions in `partitions.initialized` are assigned, so a member never fetches a partition
  for which the share coordinator has no state.
- A group cannot be deleted while `partitions` names any topic, because its state in the share
  coordinator would be left behind.
- Requests only write records, and `replay.py` applies them. A failed write therefore needs no
  rollback.
"""

from collections import Counter
from collections.abc import Mapping, Set
from dataclasses import dataclass
from enum import Enum
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.coordinators.groups.extensions import ExtensionGroup, ExtensionTimer
from barnabas.server.coordinators.groups.memory_accounting import ids_bytes
from barnabas.server.coordinators.groups.share import records
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.state import GroupsState

Assignment: TypeAlias = Mapping[bytes, frozenset[int]]
"""Partitions by topic id."""
NOTHING: Final[Assignment] = MappingProxyType({})

SHARE: Final = "share"
SESSION_MS: Final = "share.session.timeout.ms"
FIRST_EPOCH: Final = 1
NAME_BYTES: Final = 200
PARTITION_BYTES: Final = 80
TOPIC_BYTES: Final = 600
GROUP_BYTES: Final = 2_000


class ShareGroupState(Enum):
    """The states of a share group, by the names that clients see."""

    EMPTY = "Empty"
    STABLE = "Stable"


class ShareMember(NamedTuple):
    """One member of a share group. `names` are the topics that it subscribes to."""

    member_id: str
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    names: frozenset[str] = frozenset()
    epoch: int = 0
    previous_epoch: int = -1
    assigned: Assignment = NOTHING

    @property
    def client_bytes(self) -> int:
        """The estimated memory of the member's ids and subscription."""
        names = sum(NAME_BYTES + text_bytes(name) for name in self.names)
        return ids_bytes(self.member_id, self.rack_id, self.client_id) + names


class StatePartitions(NamedTuple):
    """The partitions for which the share coordinator has, or may have, state for a group.

    The state is being created (`initializing`), exists (`initialized`) or is being deleted
    (`deleting`), as `partitions.py` explains. `names` has each topic's name, by topic id.
    """

    names: Mapping[bytes, str] = MappingProxyType({})
    initializing: Assignment = NOTHING
    initialized: Assignment = NOTHING
    deleting: frozenset[bytes] = frozenset()

    @property
    def topic_ids(self) -> list[bytes]:
        """The sorted ids of all topics that are initialising, initialised or being deleted."""
        return sorted({*self.initializing, *self.initialized, *self.deleting})

    @property
    def weight(self) -> int:
        """The estimated memory of the listed partitions."""
        return assignment_bytes(self.initializing) + assignment_bytes(self.initialized)


def assignment_bytes(assignment: Assignment) -> int:
    """The estimated memory of an assignment."""
    return sum(TOPIC_BYTES + PARTITION_BYTES * len(each) for each in assignment.values())


@dataclass(frozen=True, slots=True)
class SessionTimer(ExtensionTimer):
    """Removes a member that has stopped sending heartbeats."""

    group_id: str
    member_id: str

    def expired(self, state: GroupsState, effects: Effects, now: Now) -> None:
        """Remove the member."""
        del now
        group = state.groups.get(self.group_id)
        if isinstance(group, ShareGroup) and self.member_id in group.members:
            group.write_departure(effects, self.member_id)


class ShareGroup(ExtensionGroup):
    """One share group. Only replay changes its state, except for the `stale` flag."""

    kind = protocol_type = SHARE

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.epoch = self.assignment_epoch = FIRST_EPOCH
        self.metadata_hash = 0
        self.assignment_ms = 0
        self.targets: dict[str, Assignment] = {}
        self.partitions = StatePartitions()
        self.subscribers: Counter[str] = Counter()
        """How many members subscribe to each topic name."""
        self.stale = True
        """Whether the next heartbeat must compare the group with the cluster's topics."""
        self._members: dict[str, ShareMember] = {}

    @property
    def members(self) -> Mapping[str, ShareMember]:
        """The group's members, by member id."""
        return self._members

    @property
    def state(self) -> ShareGroupState:
        """The group's state: stable if it has members, and empty otherwise."""
        return ShareGroupState.STABLE if self._members else ShareGroupState.EMPTY

    @property
    def stored_bytes(self) -> int:
        """The memory that the group still takes when all its members have left.

        It is charged to the memory limit of committed offsets.
        """
        return GROUP_BYTES + text_bytes(self.group_id) + self.partitions.weight

    @property
    def check_delete(self) -> ErrorCode:
        """The error that DeleteGroups returns for this group; NONE if it may be deleted.

        GROUP_DELETION_FAILED means that its state in the share coordinator must be deleted first.
        """
        if not self._members and self.partitions.topic_ids:
            return ErrorCode.GROUP_DELETION_FAILED
        return super().check_delete

    def set_member(self, member_id: str, member: ShareMember | None) -> None:
        """Add or replace a member. None removes it."""
        old = self._members.get(member_id)
        if old is not None:
            self.client_bytes -= old.client_bytes
            self.derived_bytes -= assignment_bytes(old.assigned)
        if member is None:
            self._members.pop(member_id, None)
        else:
            self._members[member_id] = member
            self.client_bytes += member.client_bytes
            self.derived_bytes += assignment_bytes(member.assigned)
        before, after = (frozenset() if each is None else each.names for each in (old, member))
        if before != after:
            self.subscribers.update(after)
            self.subscribers -= Counter(before)
            self.stale = True

    def set_target(self, member_id: str, target: Assignment | None) -> None:
        """Set a member's target assignment. None removes it."""
        self.derived_bytes -= assignment_bytes(self.targets.pop(member_id, NOTHING))
        if target is not None:
            self.targets[member_id] = target
            self.derived_bytes += assignment_bytes(target)

    def subscriptions(self) -> dict[str, frozenset[str]]:
        """The topic names that each member subscribes to, by member id."""
        return {member_id: each.names for member_id, each in self._members.items()}

    def topics_changed(self, names: Set[str]) -> None:
        """Mark the group as `stale` if it subscribes to any of these topics."""
        self.stale = self.stale or not names.isdisjoint(self.subscribers)

    def restart_member(
        self, state: GroupsState, member_id: str, effects: Effects, now: Now
    ) -> None:
        """Restart the member's session timer."""
        session_ms = state.configs(self.group_id).get(SESSION_MS, state.settings.share.session_ms)
        effects.set_timer(SessionTimer(self.group_id, member_id), now.monotonic + session_ms)

    def write_departure(self, effects: Effects, member_id: str) -> None:
        """Write the records that remove a member and bump the group epoch."""
        records.delete_member(effects, self.group_id, member_id)
        records.write_epoch(effects, self.group_id, self.epoch + 1, self.metadata_hash)
        effects.cancel_timer(SessionTimer(self.group_id, member_id))

    def write_tombstones(self, effects: Effects) -> None:
        """Write the records that delete the group."""
        records.delete_group(effects, self.group_id)


def find_group(state: GroupsState, group_id: str, *, create: bool = False) -> ShareGroup:
    """Return the share group with this id.

    With `create`, an unused id returns a new group, which is stored only when its records are
    replayed. Raises `KafkaError` GROUP_ID_NOT_FOUND, or COORDINATOR_NOT_AVAILABLE at the memory
    limit.
    """
    group = state.groups.get(group_id)
    if isinstance(group, ShareGroup):
        return group
    if group is not None:
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} is not a share group.")
    if not create:
        raise KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id} not found.")
    created = ShareGroup(group_id)
    state.offsets.account.allowance.admit(created.stored_bytes, 0, known=False)
    return created
