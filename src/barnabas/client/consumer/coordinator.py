"""Talks to a group's coordinator, over connections that carry no fetches.

JoinGroup and SyncGroup block until the other members are ready, so they have their own connection,
and heartbeats and commits continue meanwhile.
"""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import TypeVar

from barnabas.client.cluster import Cluster
from barnabas.client.connection import Connection
from barnabas.client.consumer.subscription_state import OffsetAndMetadata
from barnabas.client.errors import ClientError, ConnectionLost, broker_error, error_code, only
from barnabas.client.membership.protocol import by_topic
from barnabas.client.metadata import COORDINATOR_MOVED
from barnabas.client.watchdog import Awaited
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.message import Message
from barnabas.wire.messages.describe_configs_request import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
)
from barnabas.wire.messages.describe_configs_response import DescribeConfigsResponse
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.metadata_request import MetadataRequest
from barnabas.wire.messages.metadata_response import MetadataResponse
from barnabas.wire.messages.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from barnabas.wire.messages.offset_commit_response import OffsetCommitResponse
from barnabas.wire.messages.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from barnabas.wire.messages.offset_fetch_response import OffsetFetchResponse
from barnabas.wire.partitions import TopicPartition

Response = TypeVar("Response", bound=Message)
_GROUP = 0
GROUP_RESOURCE = 32
_BY_NAME = 9
"""The highest OffsetCommit and OffsetFetch version that has topic names. Later ones use ids."""


async def read_configs(cluster: Cluster, resource_type: int, name: str) -> dict[str, str]:
    """Return a resource's configs, or none if they cannot be read."""
    request = DescribeConfigsRequest([DescribeConfigsResource(resource_type, name, None)])
    try:
        response = await cluster.ask(request, DescribeConfigsResponse, timeout_ms=5_000)
    except ClientError, KafkaError:
        return {}
    return {c.name: c.value or "" for each in response.results for c in each.configs}


class Coordinator:
    """Finds the coordinator of one group, and holds the connections to it."""

    def __init__(self, cluster: Cluster, group_id: str) -> None:
        self._cluster = cluster
        self.group_id = group_id
        self._awaited = partial(Awaited, keys=[(_GROUP, group_id)])
        self._address: tuple[str, int] | None = None
        self._connection: Connection | None = None
        self._waiting: Connection | None = None

    @property
    def connection(self) -> Connection | None:
        """The open connection to the coordinator, or None."""
        connection = self._connection
        return connection if connection is not None and not connection.closed else None

    async def find(self) -> Connection:
        """Find the coordinator, and connect to it.

        Raises `KafkaError` or `ClientError`. It is up to the caller to retry.
        """
        before = self._connection
        request = FindCoordinatorRequest(key_type=_GROUP, coordinator_keys=[self.group_id])
        answer = await self._cluster.ask(request, FindCoordinatorResponse)
        found = only(answer.coordinators, "FindCoordinator")
        if found.error_code:
            raise broker_error(found.error_code, f"group {self.group_id!r}")
        if self.connection is not None and self._connection is not before:
            # Another task has connected in the meantime. Reconnecting would fail its requests.
            return self.connection
        self.forget()
        self._address = (found.host, found.port)
        opened = await self._open()
        if (known := self.connection) is not None:  # another task has connected meanwhile
            opened.close()
            return known
        self._connection = opened
        return opened

    async def _open(self) -> Connection:
        if self._address is None:
            raise ConnectionLost("the coordinator is unknown")
        return await self._cluster.own_connection(*self._address, self._awaited)

    async def waiting(self) -> Connection:
        """Return the second connection, for requests whose responses the coordinator delays.

        These are JoinGroup and SyncGroup. Raises `CannotConnect`.
        """
        if self._waiting is None or self._waiting.closed:
            opened = await self._open()
            if self._waiting is None or self._waiting.closed:
                self._waiting = opened
            else:  # another task has connected meanwhile
                opened.close()
        return self._waiting

    async def answers(self) -> bool:
        """Whether the coordinator responds to an empty Metadata request. Reconnects if needed."""
        try:
            connection = self.connection or await self.find()
            await connection.request(MetadataRequest(topics=[]), MetadataResponse)
        except ClientError, KafkaError:
            return False
        return True

    def forget(self) -> None:
        """Close the connections, so that the next request looks the coordinator up again."""
        for connection in (self._connection, self._waiting):
            if connection is not None:
                connection.close()
        self._connection = self._waiting = None

    async def _ask(self, request: Message, response: type[Response], at_most: int) -> Response:
        connection = self.connection or await self.find()
        version = connection.version(type(request), at_most)
        return await connection.request(request, response, version=version)

    async def commit(
        self,
        offsets: Mapping[TopicPartition, OffsetAndMetadata],
        member: tuple[str, int],
        instance_id: str | None,
    ) -> dict[TopicPartition, ErrorCode]:
        """Send one OffsetCommit, and return each partition's error code.

        `member` is the member id and the generation. Raises `ClientError`, and the errors of
        `find`.
        """
        member_id, generation = member
        request = OffsetCommitRequest(
            self.group_id,
            generation,
            member_id,
            instance_id,
            topics=[
                OffsetCommitRequestTopic(
                    topic,
                    partitions=[
                        OffsetCommitRequestPartition(
                            number,
                            offsets[topic, number].offset,
                            offsets[topic, number].leader_epoch,
                            offsets[topic, number].metadata,
                        )
                        for number in numbers
                    ],
                )
                for topic, numbers in by_topic(offsets).items()
            ],
        )
        answer = await self._ask(request, OffsetCommitResponse, _BY_NAME)
        return {
            (topic.name, part.partition_index): error_code(part.error_code)
            for topic in answer.topics
            for part in topic.partitions
        }

    async def fetch(
        self, names: Iterable[TopicPartition], member: tuple[str, int]
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Fetch the group's committed offsets. Partitions without one are left out.

        Retriable errors are retried. Raises `KafkaError` or `ClientError`.
        """
        topics = [
            OffsetFetchRequestTopics(t, partition_indexes=n) for t, n in by_topic(names).items()
        ]

        async def attempt() -> dict[TopicPartition, OffsetAndMetadata]:
            member_id, epoch = member
            group = OffsetFetchRequestGroup(self.group_id, member_id or None, epoch, topics)
            request = OffsetFetchRequest(groups=[group], require_stable=True)
            response = await self._ask(request, OffsetFetchResponse, _BY_NAME)
            answer = only(response.groups, "OffsetFetch")
            self._raise(answer.error_code)
            found = {}
            for topic in answer.topics:
                for part in topic.partitions:
                    self._raise(part.error_code)
                    if part.committed_offset >= 0:
                        found[topic.name, part.partition_index] = OffsetAndMetadata(
                            part.committed_offset, part.metadata or "", part.committed_leader_epoch
                        )
            return found

        return await self._cluster.retrying(attempt)

    def _raise(self, code: int) -> None:
        if code:
            named = error_code(code)
            if named in COORDINATOR_MOVED:
                self.forget()
            raise KafkaError(named, f"group {self.group_id!r}")
