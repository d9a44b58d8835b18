"""Administration of groups: listing and describing them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from barnabas.client.admin.base import Area, allowed, check, failure, strings
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.progress import COORDINATOR, Failure
from barnabas.client.admin.routes import GROUP, coordinators
from barnabas.client.errors import error_code
from barnabas.security.operations import Operation
from barnabas.wire.codec import decode
from barnabas.wire.errors import ErrorCode, KafkaError, ProtocolError
from barnabas.wire.messages.consumer_group_describe_request import ConsumerGroupDescribeRequest
from barnabas.wire.messages.consumer_group_describe_response import (
    Assignment,
    ConsumerGroupDescribeResponse,
)
from barnabas.wire.messages.consumer_group_describe_response import (
    DescribedGroup as DescribedConsumerGroup,
)
from barnabas.wire.messages.consumer_protocol_assignment import ConsumerProtocolAssignment
from barnabas.wire.messages.describe_groups_request import DescribeGroupsRequest
from barnabas.wire.messages.describe_groups_response import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsResponse,
)
from barnabas.wire.messages.list_groups_request import ListGroupsRequest
from barnabas.wire.messages.list_groups_response import ListGroupsResponse
from barnabas.wire.partitions import TopicPartition

CONSUMER = "consumer"
CLASSIC = "classic"
SHARE = "share"
STREAMS = "streams"
DEAD = "Dead"


@dataclass(frozen=True, slots=True)
class GroupListing:
    """One group in the result of `Admin.list_groups`."""

    group_id: str
    protocol_type: str
    state: str
    kind: str
    """The group's type: classic, consumer, share or streams. Empty if the broker omits it."""


@dataclass(frozen=True, slots=True)
class StreamsTasks:
    """The tasks of one member of a streams group. Each task is (subtopology id, partition)."""

    process_id: str
    active: tuple[tuple[str, int], ...]
    standby: tuple[tuple[str, int], ...]
    warmup: tuple[tuple[str, int], ...]


@dataclass(frozen=True, slots=True)
class Subtopology:
    """A part of a streams group's topology, with its input topics and its stores' changelogs."""

    id: str
    source_topics: tuple[str, ...]
    repartition_topics: tuple[str, ...]
    changelog_topics: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class GroupMember:
    """A member of a group, with its assigned partitions.

    Classic groups report no `epoch`. Consumer and streams groups also report `target`, the target
    assignment, and `protocol`, the protocol that this member uses, which may be "classic". In a
    streams group, `partitions` are those that the active `tasks` read.
    """

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    partitions: tuple[TopicPartition, ...]
    epoch: int | None = None
    target: tuple[TopicPartition, ...] | None = None
    protocol: str | None = None
    tasks: StreamsTasks | None = None


@dataclass(frozen=True, slots=True)
class GroupDescription:
    """A group with its members; `coordinator` is the broker that coordinates it.

    `kind` is classic, consumer (KIP-848), share or streams. All but classic groups have epochs, of
    the group and of its assignment. `protocol` is the assignor. `operations` are the caller's
    authorized operations, if they were requested.
    """

    group_id: str
    state: str
    protocol_type: str
    protocol: str
    coordinator: int
    members: tuple[GroupMember, ...] = ()
    kind: str = CLASSIC
    epoch: int | None = None
    assignment_epoch: int | None = None
    operations: frozenset[Operation] | None = None
    subtopologies: tuple[Subtopology, ...] = ()


class Groups(Area):
    """Calls that list and describe groups."""

    async def list_groups(
        self,
        *,
        states: Iterable[str] = (),
        types: Iterable[str] = (),
        protocol_types: Iterable[str] = (),
        timeout_ms: int | None = None,
    ) -> dict[str, GroupListing]:
        """Return the cluster's groups by id. An empty filter matches all.

        Args:
            states: Only groups in these states, such as "Stable" or "Empty".
            types: Only groups of these types: "classic", "consumer", "share" or "streams".
            protocol_types: Only groups of these protocol types, such as "consumer" or "connect".
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some brokers failed. Its `failures` are keyed by broker id.

        Example:
            idle = await admin.list_groups(states=["Empty"])
        """
        wanted_states, wanted_types = strings(states), strings(types)
        protocols = frozenset(strings(protocol_types))

        async def ask(
            attempt: Attempt, brokers: list[int]
        ) -> dict[int, list[GroupListing] | Failure]:
            request = ListGroupsRequest(wanted_states, wanted_types)
            answer = await attempt.ask(request, ListGroupsResponse)
            check(answer.error_code)
            listed = [
                GroupListing(g.group_id, g.protocol_type, g.group_state, g.group_type)
                for g in answer.groups
                if not protocols or g.protocol_type in protocols
            ]
            return dict.fromkeys(brokers, listed)

        found = await self._calls().everywhere(ask, retried=COORDINATOR, timeout_ms=timeout_ms)
        groups = {each.group_id: each for listed in found.values() for each in listed}
        return dict(sorted(groups.items()))

    async def describe_consumer_groups(
        self,
        group_ids: Iterable[str],
        *,
        include_authorized_operations: bool = False,
        timeout_ms: int | None = None,
    ) -> dict[str, GroupDescription]:
        """Describe consumer groups of either protocol, with their members.

        Args:
            group_ids: The groups.
            include_authorized_operations: Also report what the caller may do.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some groups failed. Its `failures` are keyed by group id. An unknown group
                gives GROUP_ID_NOT_FOUND, and a group whose members are not consumers gives
                INCONSISTENT_GROUP_PROTOCOL.

        Example:
            members = (await admin.describe_consumer_groups(["billing"]))["billing"].members
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, GroupDescription | Failure]:
            found = await _consumer_groups(attempt, left, include_authorized_operations)
            others = [name for name in left if name not in found]
            if others:
                classic = await _classic_groups(attempt, others, include_authorized_operations)
                found |= {name: _of_consumers(each) for name, each in classic.items()}
            return found

        return await self._calls().each(
            strings(group_ids),
            ask,
            route=coordinators(GROUP),
            retried=COORDINATOR,
            timeout_ms=timeout_ms,
        )

    async def describe_classic_groups(
        self,
        group_ids: Iterable[str],
        *,
        include_authorized_operations: bool = False,
        timeout_ms: int | None = None,
    ) -> dict[str, GroupDescription]:
        """Describe classic groups of any protocol type. Only consumers have partitions.

        Args:
            group_ids: The groups.
            include_authorized_operations: Also report what the caller may do.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some groups failed, for example with GROUP_ID_NOT_FOUND. Its `failures` are
                keyed by group id.

        Example:
            state = (await admin.describe_classic_groups(["billing"]))["billing"].state
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, GroupDescription | Failure]:
            return await _classic_groups(attempt, left, include_authorized_operations)

        return await self._calls().each(
            strings(group_ids),
            ask,
            route=coordinators(GROUP),
            retried=COORDINATOR,
            timeout_ms=timeout_ms,
        )


def _of_consumers(found: GroupDescription | Failure) -> GroupDescription | Failure:
    """Replace the description of a group whose members are not consumers with an error.

    An empty protocol type is accepted. Such a group only has offsets that were committed manually.
    """
    if isinstance(found, GroupDescription) and found.protocol_type not in (CONSUMER, ""):
        return KafkaError(
            ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
            f"{found.group_id} is a group of type {found.protocol_type!r}: "
            "use describe_classic_groups",
        )
    return found


async def _consumer_groups(
    attempt: Attempt, names: Sequence[str], operations: bool
) -> dict[str, GroupDescription | Failure]:
    """Describe those of the groups that use the consumer protocol of KIP-848.

    A group that is missing from the result may be a classic group.
    """
    if not attempt.connection.supports(ConsumerGroupDescribeRequest):
        return {}
    request = ConsumerGroupDescribeRequest(list(names), operations)
    answer = await attempt.ask(request, ConsumerGroupDescribeResponse)
    found: dict[str, GroupDescription | Failure] = {}
    for group in answer.groups:
        code = error_code(group.error_code)
        if code not in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNSUPPORTED_VERSION):
            error = failure(code, group.error_message)
            found[group.group_id] = error or _consumer_group(group, attempt.node)
    return found


async def _classic_groups(
    attempt: Attempt, names: Sequence[str], operations: bool
) -> dict[str, GroupDescription | Failure]:
    request = DescribeGroupsRequest(list(names), operations)
    answer = await attempt.ask(request, DescribeGroupsResponse)
    found: dict[str, GroupDescription | Failure] = {}
    for group in answer.groups:
        error = failure(group.error_code, group.error_message)
        if error is None and group.group_state == DEAD:
            # Before DescribeGroups v6, this is how brokers report an unknown group.
            error = KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, f"group {group.group_id} not found")
        found[group.group_id] = error or _classic_group(group, attempt.node)
    return found


def _consumer_group(group: DescribedConsumerGroup, node: int | None) -> GroupDescription:
    members = [
        GroupMember(
            member.member_id,
            member.instance_id,
            member.client_id,
            member.client_host.lstrip("/"),
            _partitions(member.assignment),
            member.member_epoch,
            _partitions(member.target_assignment),
            {0: CLASSIC, 1: CONSUMER}.get(member.member_type),
        )
        for member in group.members
    ]
    return GroupDescription(
        group.group_id,
        group.group_state,
        CONSUMER,
        group.assignor_name,
        -1 if node is None else node,
        tuple(members),
        CONSUMER,
        group.group_epoch,
        group.assignment_epoch,
        allowed(group.authorized_operations),
    )


def _partitions(assignment: Assignment) -> tuple[TopicPartition, ...]:
    parts = assignment.topic_partitions
    return tuple(sorted((each.topic_name, number) for each in parts for number in each.partitions))


def _classic_group(group: DescribedGroup, node: int | None) -> GroupDescription:
    reads = group.protocol_type == CONSUMER
    members = [
        GroupMember(
            member.member_id,
            member.group_instance_id,
            member.client_id,
            member.client_host.lstrip("/"),
            tuple(sorted(_assigned(member))) if reads else (),
        )
        for member in group.members
    ]
    return GroupDescription(
        group.group_id,
        group.group_state,
        group.protocol_type,
        group.protocol_data,
        -1 if node is None else node,
        tuple(members),
        operations=allowed(group.authorized_operations),
    )


def _assigned(member: DescribedGroupMember) -> Iterable[TopicPartition]:
    """The partitions in a member's assignment; none when it cannot be read."""
    raw = member.member_assignment
    if len(raw) < 2:
        return []
    try:
        found = decode(ConsumerProtocolAssignment, 0, raw, 2)
    except ProtocolError:
        return []
    return [(t.topic, number) for t in found.assigned_partitions for number in t.partitions]
