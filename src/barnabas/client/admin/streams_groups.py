"""Administration of streams groups (KIP-1071), and the description of a group of any type."""

from collections.abc import Iterable, Sequence

from barnabas.client.admin.base import allowed, failure, strings
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.groups import (
    CLASSIC,
    STREAMS,
    GroupDescription,
    GroupMember,
    StreamsTasks,
    Subtopology,
)
from barnabas.client.admin.progress import COORDINATOR, Failure
from barnabas.client.admin.routes import GROUP, coordinators
from barnabas.client.admin.share_groups import ShareGroups
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.streams_group_describe_request import StreamsGroupDescribeRequest
from barnabas.wire.messages.streams_group_describe_response import (
    DescribedGroup,
    StreamsGroupDescribeResponse,
    TaskIds,
)
from barnabas.wire.partitions import TopicPartition

_OTHER_TYPE = (
    ErrorCode.GROUP_ID_NOT_FOUND,
    ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
    ErrorCode.UNSUPPORTED_VERSION,
)


class StreamsGroups(ShareGroups):
    """Calls that describe streams groups. For their offsets, use the calls for consumer groups."""

    async def describe_streams_groups(
        self,
        group_ids: Iterable[str],
        *,
        include_authorized_operations: bool = False,
        timeout_ms: int | None = None,
    ) -> dict[str, GroupDescription]:
        """Describe the groups of Kafka Streams applications that have `group.protocol=streams`.

        Each has `subtopologies`, and its members have `tasks`.

        Args:
            group_ids: The groups.
            include_authorized_operations: Also report what the caller may do.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some groups failed. Its `failures` are keyed by group id. An unknown group,
                or a group of another type, gives GROUP_ID_NOT_FOUND.

        Example:
            members = (await admin.describe_streams_groups(["word-count"]))["word-count"].members
        """

        async def ask(attempt: Attempt, left: list[str]) -> dict[str, GroupDescription | Failure]:
            request = StreamsGroupDescribeRequest(list(left), include_authorized_operations)
            response = await attempt.ask(request, StreamsGroupDescribeResponse)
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

    async def describe_groups(
        self, group_ids: Iterable[str], *, timeout_ms: int | None = None
    ) -> dict[str, GroupDescription]:
        """Describe groups of any type: consumer, classic, share or streams.

        Args:
            group_ids: The groups.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some groups failed, for example with GROUP_ID_NOT_FOUND. Its `failures` are
                keyed by group id.

        Example:
            kind = (await admin.describe_groups(["workers"]))["workers"].kind
        """
        left = strings(group_ids)
        found: dict[str, GroupDescription] = {}
        failures: dict[str, Failure] = {}
        with self._calls().steps(timeout_ms):
            for describe in (
                self.describe_consumer_groups,
                self.describe_classic_groups,
                self.describe_share_groups,
                self.describe_streams_groups,
            ):
                try:
                    found |= await describe(left)
                    break
                except AdminError as error:
                    found |= error.results
                    left = [
                        n for n, e in error.failures.items() if getattr(e, "code", 0) in _OTHER_TYPE
                    ]
                    for name, cause in error.failures.items():
                        if name not in left or name not in failures:
                            failures[name] = cause
        if failures := {name: cause for name, cause in failures.items() if name not in found}:
            raise AdminError(failures, found)
        return found


def _tasks(ids: Sequence[TaskIds]) -> tuple[tuple[str, int], ...]:
    return tuple(sorted((each.subtopology_id, index) for each in ids for index in each.partitions))


def _description(group: DescribedGroup, node: int | None) -> GroupDescription:
    subtopologies = tuple(
        Subtopology(
            each.subtopology_id,
            tuple(each.source_topics),
            tuple(topic.name for topic in each.repartition_source_topics),
            tuple(topic.name for topic in each.state_changelog_topics),
        )
        for each in (group.topology and group.topology.subtopologies) or ()
    )
    inputs = {each.id: each.source_topics + each.repartition_topics for each in subtopologies}

    def partitions(ids: Sequence[TaskIds]) -> tuple[TopicPartition, ...]:
        return tuple(sorted((t, index) for sub, index in _tasks(ids) for t in inputs.get(sub, ())))

    members = [
        GroupMember(
            member.member_id,
            member.instance_id,
            member.client_id,
            member.client_host.lstrip("/"),
            partitions(member.assignment.active_tasks),
            member.member_epoch,
            partitions(member.target_assignment.active_tasks),
            CLASSIC if member.is_classic else STREAMS,
            StreamsTasks(
                member.process_id,
                _tasks(member.assignment.active_tasks),
                _tasks(member.assignment.standby_tasks),
                _tasks(member.assignment.warmup_tasks),
            ),
        )
        for member in group.members
    ]
    return GroupDescription(
        group.group_id,
        group.group_state,
        STREAMS,
        group.assignor_name or "",
        -1 if node is None else node,
        tuple(members),
        STREAMS,
        group.group_epoch,
        group.assignment_epoch,
        allowed(group.authorized_operations),
        subtopologies,
    )
