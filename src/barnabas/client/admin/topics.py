"""Administration of topics and their partitions."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeVar, cast

from barnabas.client.admin.base import Area, allowed, check, failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.configs import ConfigEntry, ConfigSource
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.progress import CONTROL, Failure
from barnabas.client.admin.recent_topics import RecentTopic
from barnabas.client.admin.routes import any_node, controller
from barnabas.client.admin.topic_pages import PartitionDescription, TopicDescription, pages
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError, UnsupportedVersion
from barnabas.wire.messages.create_partitions_request import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from barnabas.wire.messages.create_partitions_response import CreatePartitionsResponse
from barnabas.wire.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from barnabas.wire.messages.create_topics_response import (
    CreatableTopicResult,
    CreateTopicsResponse,
)
from barnabas.wire.messages.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from barnabas.wire.messages.delete_topics_response import DeleteTopicsResponse
from barnabas.wire.messages.describe_topic_partitions_request import DescribeTopicPartitionsRequest
from barnabas.wire.messages.metadata_request import MetadataRequest, MetadataRequestTopic
from barnabas.wire.messages.metadata_response import MetadataResponse, MetadataResponseTopic

Topic = TypeVar("Topic", bound=str | bytes)
_WITH_QUOTA = CONTROL | {ErrorCode.THROTTLING_QUOTA_EXCEEDED}


@dataclass(frozen=True, slots=True)
class NewTopic:
    """A topic to create.

    A count of -1 means the broker's default. `assignments` gives the broker ids of each partition's
    replicas.
    """

    name: str
    partitions: int = -1
    replication_factor: int = -1
    configs: Mapping[str, str] = field(default_factory=dict)
    assignments: Mapping[int, Sequence[int]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NewPartitions:
    """A topic's new total of partitions.

    `assignments` gives the broker ids of each new partition's replicas.
    """

    total: int
    assignments: Sequence[Sequence[int]] | None = None


@dataclass(frozen=True, slots=True)
class CreatedTopic:
    """A created or validated topic. `id` is 16 bytes, and meaningless with `validate_only`.

    If the caller may not describe the topic's configs, `configs` is None and the numbers are -1.
    """

    name: str
    id: bytes
    partitions: int
    replication_factor: int
    configs: Mapping[str, ConfigEntry] | None


@dataclass(frozen=True, slots=True)
class TopicListing:
    """One topic in the result of `Admin.list_topics`."""

    name: str
    id: bytes
    internal: bool


class Topics(Area):
    """Calls that create, describe and delete topics, and add partitions."""

    async def create_topics(
        self,
        topics: Iterable[NewTopic],
        *,
        if_not_exists: bool = False,
        validate_only: bool = False,
        retry_on_quota_violation: bool = True,
        timeout_ms: int | None = None,
    ) -> dict[str, CreatedTopic]:
        """Create topics, and return their ids and settings by name.

        Args:
            topics: The topics to create.
            if_not_exists: Leave a topic that exists as it is, and out of the result.
            validate_only: Check the request and change nothing.
            retry_on_quota_violation: Retry when the controller throttles the request.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some topics failed, for example with TOPIC_ALREADY_EXISTS. Its `failures`
                are keyed by topic name.

        Example:
            await admin.create_topics([NewTopic("users", 6, configs={"cleanup.policy": "compact"})])
        """
        calls, wanted = self._calls(), {topic.name: topic for topic in topics}

        async def ask(attempt: Attempt, names: list[str]) -> dict[str, CreatedTopic | Failure]:
            request = CreateTopicsRequest(
                [_creatable(wanted[name]) for name in names], attempt.timeout_ms, validate_only
            )
            answer = await attempt.ask(request, CreateTopicsResponse)
            calls.recent.add(
                RecentTopic(each.name, each.num_partitions, each.topic_id)
                for each in answer.topics
                if not validate_only
                and each.error_code in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)
            )
            return {
                each.name: failure(each.error_code, each.error_message) or _created(each)
                for each in answer.topics
            }

        retried = _WITH_QUOTA if retry_on_quota_violation else CONTROL
        with calls.steps(timeout_ms):
            try:
                return await calls.each(wanted, ask, route=controller, retried=retried)
            except AdminError as error:
                if not if_not_exists:
                    raise
                existing = _with_code(error, ErrorCode.TOPIC_ALREADY_EXISTS)
                # A login that may not create a topic is refused even if the topic exists.
                refused = _with_code(error, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
                try:
                    existing.update(await self.describe_topics(refused))
                except AdminError as unseen:
                    existing.update(unseen.results)
                if others := {n: each for n, each in error.failures.items() if n not in existing}:
                    raise AdminError(others, error.results) from None
                return error.results

    async def delete_topics(
        self,
        topics: Iterable[str | bytes],
        *,
        retry_on_quota_violation: bool = True,
        timeout_ms: int | None = None,
    ) -> None:
        """Delete topics with all their records.

        Args:
            topics: Names, or 16-byte ids.
            retry_on_quota_violation: Retry when the controller throttles the request.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some topics failed. Its `failures` are keyed by the name or id that was
                given.
            TypeError: `topics` is not a list of names and ids.

        Example:
            await admin.delete_topics(["orders"])
        """

        async def ask(
            attempt: Attempt, left: list[str | bytes]
        ) -> dict[str | bytes, Failure | None]:
            request = DeleteTopicsRequest(timeout_ms=attempt.timeout_ms)
            if attempt.connection.version(DeleteTopicsRequest) >= 6:
                request.topics = [
                    DeleteTopicState(None, each)
                    if isinstance(each, bytes)
                    else DeleteTopicState(each)
                    for each in left
                ]
            elif any(isinstance(each, bytes) for each in left):
                raise UnsupportedVersion("the node deletes topics by name only")
            else:
                request.topic_names = [each for each in left if isinstance(each, str)]
            answer = await attempt.ask(request, DeleteTopicsResponse)
            found: dict[str | bytes, Failure | None] = {}
            for each in answer.responses:
                key = each.topic_id if each.topic_id in left else each.name or ""
                found[key] = failure(each.error_code, each.error_message)
            return found

        retried = _WITH_QUOTA if retry_on_quota_violation else CONTROL
        calls, wanted = self._calls(), _topics(topics)
        calls.recent.forget(wanted)
        await calls.each(wanted, ask, route=controller, retried=retried, timeout_ms=timeout_ms)

    async def list_topics(
        self, *, list_internal: bool = False, timeout_ms: int | None = None
    ) -> dict[str, TopicListing]:
        """Return the topics that the caller may describe, by name.

        Args:
            list_internal: Include internal topics, such as `__consumer_offsets`.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: The broker refused.

        Example:
            names = list(await admin.list_topics())
        """

        async def ask(attempt: Attempt) -> dict[str, TopicListing]:
            answer = await attempt.ask(MetadataRequest(None), MetadataResponse)
            return {
                each.name: TopicListing(each.name, each.topic_id, each.is_internal)
                for each in sorted(answer.topics, key=lambda topic: topic.name or "")
                if each.name is not None and (list_internal or not each.is_internal)
            }

        return await self._calls().one(ask, timeout_ms=timeout_ms)

    async def describe_topics(
        self,
        topics: Iterable[Topic],
        *,
        include_authorized_operations: bool = False,
        partition_size_limit: int = 2000,
        timeout_ms: int | None = None,
    ) -> dict[Topic, TopicDescription]:
        """Describe topics and their partitions.

        Args:
            topics: Names, or 16-byte ids. Eligible leader replicas are reported only for names.
            include_authorized_operations: Also report what the caller may do.
            partition_size_limit: The most partitions per response. All pages are fetched.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some topics failed, for example with UNKNOWN_TOPIC_OR_PARTITION. Its
                `failures` are keyed by the name or id that was given.

        Example:
            partitions = (await admin.describe_topics(["orders"]))["orders"].partitions
        """

        async def ask(
            attempt: Attempt, left: list[Topic]
        ) -> dict[Topic, TopicDescription | Failure]:
            names = [each for each in left if isinstance(each, str)]
            ids = [each for each in left if isinstance(each, bytes)]
            found: dict[str | bytes, TopicDescription | Failure] = {}
            if names and attempt.connection.supports(DescribeTopicPartitionsRequest):
                found |= await pages(attempt, names, partition_size_limit)
            elif names:
                found |= await _by_metadata(attempt, names, include_authorized_operations)
            if ids:
                found |= await _by_metadata(attempt, ids, include_authorized_operations)
            if not include_authorized_operations:
                found = {key: _without_operations(each) for key, each in found.items()}
            return cast("dict[Topic, TopicDescription | Failure]", found)

        return await self._calls().each(_topics(topics), ask, route=any_node, timeout_ms=timeout_ms)

    async def create_partitions(
        self,
        counts: Mapping[str, int | NewPartitions],
        *,
        validate_only: bool = False,
        retry_on_quota_violation: bool = True,
        timeout_ms: int | None = None,
    ) -> None:
        """Add partitions to topics.

        Args:
            counts: The new total, or a `NewPartitions`, by topic name.
            validate_only: Check the request and change nothing.
            retry_on_quota_violation: Retry when the controller throttles the request.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some topics failed, for example with INVALID_PARTITIONS. Its `failures` are
                keyed by topic name.

        Example:
            await admin.create_partitions({"orders": 12})
        """
        calls = self._calls()

        async def ask(attempt: Attempt, names: list[str]) -> dict[str, Failure | None]:
            request = CreatePartitionsRequest(
                [_more(name, counts[name]) for name in names], attempt.timeout_ms, validate_only
            )
            answer = await attempt.ask(request, CreatePartitionsResponse)
            if not validate_only:
                grown = {each.name for each in answer.results if not each.error_code}
                calls.recent.add(
                    RecentTopic(t.name, t.count) for t in request.topics if t.name in grown
                )
            return {
                each.name: failure(each.error_code, each.error_message) for each in answer.results
            }

        retried = _WITH_QUOTA if retry_on_quota_violation else CONTROL
        await calls.each(counts, ask, route=controller, retried=retried, timeout_ms=timeout_ms)


def _with_code(error: AdminError, code: ErrorCode) -> set[str]:
    failures = error.failures.items()
    return {name for name, each in failures if isinstance(each, KafkaError) and each.code is code}


def _topics(topics: Iterable[Topic]) -> list[Topic]:
    """Return the topic names and ids as a list. Raises `TypeError` for anything else."""
    if isinstance(topics, str | bytes):
        raise TypeError(f"{topics!r} is one topic: give a list of them")
    found = list(topics)
    for each in found:
        if isinstance(each, bytes) and len(each) != len(uuids.ZERO):
            raise TypeError(f"{each!r} is not a topic id, which has 16 bytes")
        if not isinstance(each, str | bytes):
            raise TypeError(f"{each!r} is neither a topic's name nor its id")
    return found


def _creatable(topic: NewTopic) -> CreatableTopic:
    return CreatableTopic(
        name=topic.name,
        num_partitions=-1 if topic.assignments else topic.partitions,
        replication_factor=-1 if topic.assignments else topic.replication_factor,
        assignments=[
            CreatableReplicaAssignment(partition_index=index, broker_ids=list(brokers))
            for index, brokers in sorted(topic.assignments.items())
        ],
        configs=[CreatableTopicConfig(name=k, value=v) for k, v in topic.configs.items()],
    )


def _created(topic: CreatableTopicResult) -> CreatedTopic:
    configs = {
        each.name: ConfigEntry(
            each.name,
            each.value,
            ConfigSource.of(each.config_source),
            each.read_only,
            each.is_sensitive,
            None,
        )
        for each in topic.configs or ()
    }
    hidden = topic.topic_config_error_code != ErrorCode.NONE
    return CreatedTopic(
        topic.name,
        topic.topic_id,
        topic.num_partitions,
        topic.replication_factor,
        None if hidden else configs,
    )


def _more(name: str, wanted: int | NewPartitions) -> CreatePartitionsTopic:
    new = wanted if isinstance(wanted, NewPartitions) else NewPartitions(wanted)
    places = new.assignments
    return CreatePartitionsTopic(
        name,
        new.total,
        None if places is None else [CreatePartitionsAssignment(list(each)) for each in places],
    )


async def _by_metadata(
    attempt: Attempt, wanted: Sequence[str | bytes], operations: bool
) -> dict[str | bytes, TopicDescription | Failure]:
    """Describe topics with a Metadata request.

    This is used for topic ids, and for names if the node lacks DescribeTopicPartitions.
    """
    request = MetadataRequest(
        [
            MetadataRequestTopic(each, None)
            if isinstance(each, bytes)
            else MetadataRequestTopic(name=each)
            for each in wanted
        ],
        allow_auto_topic_creation=False,
        include_topic_authorized_operations=operations,
    )
    answer = await attempt.ask(request, MetadataResponse)
    check(answer.error_code)
    found: dict[str | bytes, TopicDescription | Failure] = {}
    for topic in answer.topics:
        key = topic.topic_id if topic.topic_id in wanted else topic.name or ""
        found[key] = failure(topic.error_code) or _description(topic)
    return found


def _without_operations(found: TopicDescription | Failure) -> TopicDescription | Failure:
    return replace(found, operations=None) if isinstance(found, TopicDescription) else found


def _description(topic: MetadataResponseTopic) -> TopicDescription:
    partitions = [
        PartitionDescription(
            each.partition_index,
            each.leader_id,
            each.leader_epoch,
            tuple(each.replica_nodes),
            tuple(each.isr_nodes),
            tuple(each.offline_replicas),
        )
        for each in sorted(topic.partitions, key=lambda part: part.partition_index)
    ]
    return TopicDescription(
        topic.name or "",
        topic.topic_id,
        topic.is_internal,
        tuple(partitions),
        allowed(topic.topic_authorized_operations),
    )
