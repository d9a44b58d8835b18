"""Tasks, and the members of a streams group that hold them."""

from collections.abc import Iterable, Mapping, Sequence
from enum import IntEnum
from types import MappingProxyType
from typing import Final, NamedTuple, Protocol

from xxhash import xxh3_64_intdigest

from barnabas.server.coordinators.groups.memory_accounting import ids_bytes

JOINING: Final = 0
LEFT: Final = -1
LEFT_TEMPORARILY: Final = -2
TASK_BYTES: Final = 250
"""The estimated memory of a task in one assignment, with its entry in the group's index."""
TAG_BYTES: Final = 200


class Task(NamedTuple):
    """One partition of a subtopology."""

    subtopology: str
    partition: int


class TaskIds(Protocol):
    """The tasks of one subtopology, in the form in which messages and records list them."""

    subtopology_id: str
    partitions: list[int]


def tasks_of(listed: Iterable[TaskIds]) -> frozenset[Task]:
    """The tasks that a message or a record lists."""
    return frozenset(Task(each.subtopology_id, n) for each in listed for n in each.partitions)


def by_subtopology(tasks: Iterable[Task]) -> list[tuple[str, list[int]]]:
    """Group tasks into (subtopology, partitions) pairs. Both levels are sorted."""
    found: dict[str, list[int]] = {}
    for subtopology, partition in sorted(tasks):
        found.setdefault(subtopology, []).append(partition)
    return list(found.items())


class Tasks(NamedTuple):
    """The active and standby tasks of one assignment.

    Warm-up tasks, which Kafka's assignor never hands out, count as standby tasks.
    """

    active: frozenset[Task] = frozenset()
    standby: frozenset[Task] = frozenset()

    @property
    def size(self) -> int:
        """The number of active and standby tasks."""
        return len(self.active) + len(self.standby)

    def overlaps(self, other: Tasks) -> bool:
        """Whether the two assignments have a task in common, in the same role."""
        return not (self.active.isdisjoint(other.active) and self.standby.isdisjoint(other.standby))

    def within(self, other: Tasks) -> bool:
        """Whether `other` has all of these tasks, in the same roles."""
        return self.active <= other.active and self.standby <= other.standby


NO_TASKS: Final = Tasks()


class MemberState(IntEnum):
    """A member's reconciliation state (see `reconcile.py`), numbered as in Kafka's records."""

    STABLE = 1
    UNREVOKED = 2
    """The member must give up some tasks."""
    UNRELEASED = 3
    """The member waits for other members to give up tasks of its target."""
    UNKNOWN = 127


class Endpoint(NamedTuple):
    """The address at which an instance serves interactive queries (`application.server`)."""

    host: str
    port: int


class Profile(NamedTuple):
    """The metadata that a member reports about itself in its heartbeats."""

    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout_ms: int = -1
    topology_epoch: int = -1
    process_id: str = ""
    endpoint: Endpoint | None = None
    tags: Sequence[tuple[str, str]] = ()

    def affects_assignment(self, other: Profile) -> bool:
        """Whether changing a static member's profile to `other` requires a new assignment."""
        mine = (self.topology_epoch, self.rack_id, self.tags, self.process_id)
        return mine != (other.topology_epoch, other.rack_id, other.tags, other.process_id)


class StreamsMember(NamedTuple):
    """One member of a streams group, which is one stream thread.

    `since` has the epoch in which the member was assigned each of its active tasks.
    """

    member_id: str
    profile: Profile = Profile()
    epoch: int = JOINING
    previous_epoch: int = JOINING
    state: MemberState = MemberState.STABLE
    assigned: Tasks = NO_TASKS
    revoking: Tasks = NO_TASKS
    since: Mapping[Task, int] = MappingProxyType({})

    def reconciled_to(self, epoch: int) -> bool:
        """Whether the member has reached its target for the assignment epoch `epoch`."""
        return self.state is MemberState.STABLE and self.epoch == epoch

    @property
    def client_bytes(self) -> int:
        """The estimated memory of the member's id and profile."""
        profile = self.profile
        host = profile.endpoint.host if profile.endpoint else None
        ids = (profile.instance_id, profile.rack_id, profile.client_id, profile.process_id, host)
        tags = sum(TAG_BYTES + ids_bytes(*tag) for tag in profile.tags)
        return ids_bytes(self.member_id, *ids) + tags

    @property
    def endpoint_digest(self) -> int:
        """A hash of the member's endpoint and assigned tasks; 0 if it has no endpoint."""
        if self.profile.endpoint is None:
            return 0
        tasks = [by_subtopology(each) for each in self.assigned]
        return xxh3_64_intdigest(ascii((self.member_id, *self.profile.endpoint, tasks)).encode())
