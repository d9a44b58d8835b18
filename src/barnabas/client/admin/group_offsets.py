"""Administration of groups: committed offsets, and the removal of groups and members."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from barnabas.client.admin.base import check, failure, strings
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.groups import Groups
from barnabas.client.admin.progress import COORDINATOR, UNKNOWN_TOPIC, Failure
from barnabas.client.admin.routes import GROUP, by_topic, coordinator, coordinators
from barnabas.client.consumer.subscription_state import OffsetAndMetadata
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_groups_request import DeleteGroupsRequest
from barnabas.wire.messages.delete_groups_response import DeleteGroupsResponse
from barnabas.wire.messages.leave_group_request import LeaveGroupRequest, MemberIdentity
from barnabas.wire.messages.leave_group_response import LeaveGroupResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from barnabas.wire.messages.offset_delete_request import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
)
from barnabas.wire.messages.offset_delete_response import OffsetDeleteResponse
from barnabas.wire.messages.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from barnabas.wire.messages.offset_fetch_response import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
)
from barnabas.wire.partitions import TopicPartition

Committed = dict[TopicPartition, OffsetAndMetadata | None]
_BY_NAME = 9
"""The last version of OffsetFetch and OffsetCommit that identifies topics by name, not by id."""
LEAVE_REASON = "removed through the Admin client"


@dataclass(frozen=True, slots=True)
class _Member:
    """A member to remove: by its instance id, or by its member id."""

    member_id: str
    instance_id: str | None

    def __str__(self) -> str:
        return self.member_id if self.instance_id is None else self.instance_id


class GroupOffsets(Groups):
    """Calls that manage committed offsets, and remove groups and members."""

    async def list_consumer_group_offsets(
        self,
        groups: Mapping[str, Iterable[TopicPartition] | None] | Iterable[str],
        *,
        require_stable: bool = False,
        timeout_ms: int | None = None,
    ) -> dict[str, Committed]:
        """Return committed offsets by group and partition. An unknown group has none.

        Args:
            groups: Group ids, or a mapping from group id to partitions (None: all). A named
                partition without a commit maps to None.
            require_stable: Wait for open transactions that may still change the offsets.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: The offsets of some groups could not be read. Its `failures` are keyed by
                group id.

        Example:
            offsets = (await admin.list_consumer_group_offsets(["billing"]))["billing"]
        """
        named = groups if isinstance(groups, Mapping) else dict.fromkeys(strings(groups))
        wanted = {name: None if some is None else list(some) for name, some in named.items()}

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, Committed | Failure]:
            request = OffsetFetchRequest(
                groups=[_fetch(name, wanted[name]) for name in left], require_stable=require_stable
            )
            answer = await attempt.ask(request, OffsetFetchResponse, at_most=_BY_NAME)
            return {
                each.group_id: failure(each.error_code) or _committed(each)
                for each in answer.groups
            }

        return await self._calls().each(
            wanted,
            ask,
            route=coordinators(GROUP),
            retried=COORDINATOR | {ErrorCode.UNSTABLE_OFFSET_COMMIT},
            timeout_ms=timeout_ms,
        )

    async def alter_consumer_group_offsets(
        self,
        group_id: str,
        offsets: Mapping[TopicPartition, int | OffsetAndMetadata],
        *,
        timeout_ms: int | None = None,
    ) -> None:
        """Commit offsets for a group that has no members.

        Args:
            group_id: The group.
            offsets: The next offset to read, or an `OffsetAndMetadata`, by (topic, partition).
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some commits failed. Its `failures` are keyed by (topic, partition). The
                error is UNKNOWN_MEMBER_ID if the group has members.

        Example:
            await admin.alter_consumer_group_offsets("billing", {("orders", 0): 0})
        """

        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, Failure | None]:
            topics = [
                OffsetCommitRequestTopic(
                    name, partitions=[_commit(n, offsets[name, n]) for n in numbers]
                )
                for name, numbers in by_topic(left).items()
            ]
            request = OffsetCommitRequest(group_id, topics=topics)
            answer = await attempt.ask(request, OffsetCommitResponse, at_most=_BY_NAME)
            return {
                (topic.name, part.partition_index): failure(part.error_code)
                for topic in answer.topics
                for part in topic.partitions
            }

        await self._calls().each(
            offsets,
            ask,
            route=coordinator(GROUP, group_id),
            retried=COORDINATOR | UNKNOWN_TOPIC | {ErrorCode.REBALANCE_IN_PROGRESS},
            timeout_ms=timeout_ms,
        )

    async def delete_consumer_group_offsets(
        self,
        group_id: str,
        partitions: Iterable[TopicPartition],
        *,
        timeout_ms: int | None = None,
    ) -> None:
        """Delete a group's committed offsets.

        Args:
            group_id: The group.
            partitions: (topic, partition) pairs, of topics that no member subscribes to.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some partitions failed, for example with GROUP_SUBSCRIBED_TO_TOPIC or
                GROUP_ID_NOT_FOUND. Its `failures` are keyed by (topic, partition).

        Example:
            await admin.delete_consumer_group_offsets("billing", [("orders", 0)])
        """

        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, Failure | None]:
            topics = [
                OffsetDeleteRequestTopic(name, [OffsetDeleteRequestPartition(n) for n in numbers])
                for name, numbers in by_topic(left).items()
            ]
            answer = await attempt.ask(OffsetDeleteRequest(group_id, topics), OffsetDeleteResponse)
            check(answer.error_code)
            return {
                (topic.name, part.partition_index): failure(part.error_code)
                for topic in answer.topics
                for part in topic.partitions
            }

        await self._calls().each(
            partitions,
            ask,
            route=coordinator(GROUP, group_id),
            retried=COORDINATOR,
            timeout_ms=timeout_ms,
        )

    async def delete_consumer_groups(
        self, group_ids: Iterable[str], *, timeout_ms: int | None = None
    ) -> None:
        """Delete groups of any type, with their offsets.

        Args:
            group_ids: The groups, which must have no members.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some groups failed, for example with NON_EMPTY_GROUP or GROUP_ID_NOT_FOUND.
                Its `failures` are keyed by group id.

        Example:
            await admin.delete_consumer_groups(["billing"])
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, Failure | None]:
            answer = await attempt.ask(DeleteGroupsRequest(list(left)), DeleteGroupsResponse)
            return {each.group_id: failure(each.error_code) for each in answer.results}

        await self._calls().each(
            strings(group_ids),
            ask,
            route=coordinators(GROUP),
            retried=COORDINATOR,
            timeout_ms=timeout_ms,
        )

    async def remove_members_from_consumer_group(
        self,
        group_id: str,
        instance_ids: Iterable[str] | None = None,
        *,
        member_ids: Iterable[str] | None = None,
        reason: str = LEAVE_REASON,
        timeout_ms: int | None = None,
    ) -> None:
        """Remove members from a group. A member that is still running rejoins.

        Args:
            group_id: The group.
            instance_ids: The `group.instance.id` of static members.
            member_ids: The ids of other members. If neither is given, all members are removed.
            reason: A note for the coordinator.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some members could not be removed. Its `failures` are keyed by instance id,
                or by member id for a member that has no instance id.

        Example:
            await admin.remove_members_from_consumer_group("billing")
        """
        members = [_Member("", each) for each in strings(instance_ids or ())]
        members += [_Member(each, None) for each in strings(member_ids or ())]

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, Failure | None]:
            request = LeaveGroupRequest(
                group_id,
                members=[
                    MemberIdentity(wanted[key].member_id, wanted[key].instance_id, reason)
                    for key in left
                ],
            )
            answer = await attempt.ask(request, LeaveGroupResponse)
            check(answer.error_code)
            return {
                str(_Member(each.member_id, each.group_instance_id)): failure(each.error_code)
                for each in answer.members
            }

        with (calls := self._calls()).steps(timeout_ms):
            if instance_ids is None and member_ids is None:
                members = [
                    _Member(each.member_id if each.instance_id is None else "", each.instance_id)
                    for each in (await self.describe_consumer_groups([group_id]))[group_id].members
                ]
            wanted = {str(each): each for each in members}
            await calls.each(wanted, ask, route=coordinator(GROUP, group_id), retried=COORDINATOR)


def _fetch(name: str, some: list[TopicPartition] | None) -> OffsetFetchRequestGroup:
    if some is None:
        return OffsetFetchRequestGroup(name, topics=None)
    topics = [
        OffsetFetchRequestTopics(topic, partition_indexes=numbers)
        for topic, numbers in by_topic(some).items()
    ]
    return OffsetFetchRequestGroup(name, topics=topics)


def _committed(group: OffsetFetchResponseGroup) -> Committed | Failure:
    """Return a group's offsets by partition, or the first error of any of its partitions."""
    found: Committed = {}
    for topic in group.topics:
        for part in topic.partitions:
            name = f"{topic.name}-{part.partition_index}"
            error = failure(part.error_code, name)
            if error is not None:
                return error
            found[topic.name, part.partition_index] = (
                OffsetAndMetadata(
                    part.committed_offset, part.metadata or "", part.committed_leader_epoch
                )
                if part.committed_offset >= 0
                else None
            )
    return found


def _commit(number: int, at: int | OffsetAndMetadata) -> OffsetCommitRequestPartition:
    where = at if isinstance(at, OffsetAndMetadata) else OffsetAndMetadata(at)
    return OffsetCommitRequestPartition(number, where.offset, where.leader_epoch, where.metadata)
