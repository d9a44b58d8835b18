"""Administration of share groups (KIP-932): their members, and their progress in each partition."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from barnabas.client.admin.base import allowed, check, failure, strings
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.group_offsets import GroupOffsets
from barnabas.client.admin.groups import SHARE, GroupDescription, GroupMember
from barnabas.client.admin.progress import COORDINATOR, LEADER, UNKNOWN_TOPIC, Failure
from barnabas.client.admin.routes import GROUP, by_topic, coordinator, coordinators
from barnabas.wire.messages.alter_share_group_offsets_request import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
)
from barnabas.wire.messages.alter_share_group_offsets_response import AlterShareGroupOffsetsResponse
from barnabas.wire.messages.delete_share_group_offsets_request import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic,
)
from barnabas.wire.messages.delete_share_group_offsets_response import (
    DeleteShareGroupOffsetsResponse,
)
from barnabas.wire.messages.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from barnabas.wire.messages.describe_share_group_offsets_response import (
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup,
)
from barnabas.wire.messages.share_group_describe_request import ShareGroupDescribeRequest
from barnabas.wire.messages.share_group_describe_response import (
    DescribedGroup,
    ShareGroupDescribeResponse,
)
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.share_tags import GivenUp, find_given_up


@dataclass(frozen=True, slots=True)
class ShareOffset:
    """A share group's progress in one partition.

    All records below `start_offset` are finished. `start_offset` is None until a member has fetched
    from the partition. Apache Kafka stores this offset lazily, so on Kafka it may be behind the
    first unfinished record.

    `lag` counts the unfinished records from `start_offset` on, and is None if the broker does not
    know it.

    `given_up` has the latest 100 ranges of records that will not be delivered again although no
    consumer accepted them. Apache Kafka reports none.
    """

    start_offset: int | None
    lag: int | None
    given_up: tuple[GivenUp, ...] = field(default=(), compare=False)


ShareOffsets = dict[TopicPartition, ShareOffset]


class ShareGroups(GroupOffsets):
    """Calls that describe share groups and manage their offsets."""

    async def describe_share_groups(
        self,
        group_ids: Iterable[str],
        *,
        include_authorized_operations: bool = False,
        timeout_ms: int | None = None,
    ) -> dict[str, GroupDescription]:
        """Describe share groups, with their members. Several members may have one partition.

        Args:
            group_ids: The groups.
            include_authorized_operations: Also report what the caller may do.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some groups failed. Its `failures` are keyed by group id. An unknown group,
                or a group of another type, gives GROUP_ID_NOT_FOUND.

        Example:
            members = (await admin.describe_share_groups(["workers"]))["workers"].members
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, GroupDescription | Failure]:
            request = ShareGroupDescribeRequest(list(left), include_authorized_operations)
            response = await attempt.ask(request, ShareGroupDescribeResponse)
            return {
                each.group_id: failure(each.error_code, each.error_message)
                or _description(each, attempt.node)
                for each in response.groups
            }

        return await self._calls().each(
            strings(group_ids),
            ask,
            route=coordinators(GROUP),
            retried=COORDINATOR,
            timeout_ms=timeout_ms,
        )

    async def list_share_group_offsets(
        self, group_ids: Iterable[str], *, timeout_ms: int | None = None
    ) -> dict[str, ShareOffsets]:
        """Return each group's `ShareOffset` by partition. An unknown group has none.

        Args:
            group_ids: The groups.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some groups failed. Its `failures` are keyed by group id. A group fails if
                even one of its partitions cannot be read.

        Example:
            lag = (await admin.list_share_group_offsets(["workers"]))["workers"]["jobs", 0].lag
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, ShareOffsets | Failure]:
            groups = [DescribeShareGroupOffsetsRequestGroup(name, None) for name in left]
            request = DescribeShareGroupOffsetsRequest(groups)
            response = await attempt.ask(request, DescribeShareGroupOffsetsResponse)
            return {
                each.group_id: failure(each.error_code, each.error_message) or _offsets(each)
                for each in response.groups
            }

        return await self._calls().each(
            strings(group_ids),
            ask,
            route=coordinators(GROUP),
            retried=COORDINATOR | LEADER,
            timeout_ms=timeout_ms,
        )

    async def alter_share_group_offsets(
        self, group_id: str, offsets: Mapping[TopicPartition, int], *, timeout_ms: int | None = None
    ) -> None:
        """Set the start offsets of a share group without members, and create it if it is new.

        All records from there on are delivered again, including those that were accepted.

        Args:
            group_id: The group.
            offsets: The first offset to deliver, by (topic, partition).
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some partitions failed. Its `failures` are keyed by (topic, partition). The
                error is NON_EMPTY_GROUP if the group has members.

        Example:
            await admin.alter_share_group_offsets("workers", {("jobs", 0): 0})
        """
        await self._set_share_offsets(group_id, offsets, timeout_ms)

    async def _set_share_offsets(
        self,
        group_id: str,
        offsets: Mapping[TopicPartition, int],
        timeout_ms: int | None,
        tags: bytes = b"",
    ) -> None:
        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, Failure | None]:
            topics = [
                AlterShareGroupOffsetsRequestTopic(
                    name, [AlterShareGroupOffsetsRequestPartition(n, offsets[name, n]) for n in own]
                )
                for name, own in by_topic(left).items()
            ]
            request = AlterShareGroupOffsetsRequest(group_id, topics)
            request.unknown_tags = tags
            response = await attempt.ask(request, AlterShareGroupOffsetsResponse)
            check(response.error_code, response.error_message)
            return {
                (topic.topic_name, each.partition_index): failure(
                    each.error_code, each.error_message
                )
                for topic in response.responses
                for each in topic.partitions
            }

        await self._calls().each(
            offsets,
            ask,
            route=coordinator(GROUP, group_id),
            retried=COORDINATOR | UNKNOWN_TOPIC,
            timeout_ms=timeout_ms,
        )

    async def delete_share_group_offsets(
        self, group_id: str, topics: Iterable[str], *, timeout_ms: int | None = None
    ) -> None:
        """Make a share group without members forget its progress in whole topics.

        Args:
            group_id: The group.
            topics: The topics' names.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some topics failed, for example with NON_EMPTY_GROUP or GROUP_ID_NOT_FOUND.
                Its `failures` are keyed by topic name.

        Example:
            await admin.delete_share_group_offsets("workers", ["jobs"])
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, Failure | None]:
            names = [DeleteShareGroupOffsetsRequestTopic(name) for name in left]
            request = DeleteShareGroupOffsetsRequest(group_id, names)
            response = await attempt.ask(request, DeleteShareGroupOffsetsResponse)
            check(response.error_code, response.error_message)
            return {
                t.topic_name: failure(t.error_code, t.error_message) for t in response.responses
            }

        await self._calls().each(
            strings(topics),
            ask,
            route=coordinator(GROUP, group_id),
            retried=COORDINATOR,
            timeout_ms=timeout_ms,
        )


def _description(group: DescribedGroup, node: int | None) -> GroupDescription:
    members = []
    for member in group.members:
        topics = member.assignment.topic_partitions
        partitions = tuple(sorted((t.topic_name, index) for t in topics for index in t.partitions))
        host = member.client_host.lstrip("/")
        members.append(
            GroupMember(
                member.member_id, None, member.client_id, host, partitions, member.member_epoch
            )
        )
    return GroupDescription(
        group.group_id,
        group.group_state,
        SHARE,
        group.assignor_name,
        -1 if node is None else node,
        tuple(members),
        SHARE,
        group.group_epoch,
        group.assignment_epoch,
        allowed(group.authorized_operations),
    )


def _offsets(group: DescribeShareGroupOffsetsResponseGroup) -> ShareOffsets | Failure:
    found: ShareOffsets = {}
    for topic in group.topics:
        for part in topic.partitions:
            name = f"{topic.topic_name}-{part.partition_index}"
            if error := failure(part.error_code, f"{name}: {part.error_message or 'no offset'}"):
                return error
            found[topic.topic_name, part.partition_index] = ShareOffset(
                part.start_offset if part.start_offset >= 0 else None,
                part.lag if part.lag >= 0 else None,
                tuple(find_given_up(part.unknown_tags)),
            )
    return dict(sorted(found.items()))
