"""Administration of replicas: leader elections and reassignments."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum

from barnabas.client.admin.base import Area, check, failure
from barnabas.client.admin.calls import Attempt
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.progress import Failure
from barnabas.client.admin.routes import by_topic, controller
from barnabas.wire.messages import alter_partition_reassignments_request as altering
from barnabas.wire.messages import list_partition_reassignments_request as listing
from barnabas.wire.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponse,
)
from barnabas.wire.messages.elect_leaders_request import ElectLeadersRequest, TopicPartitions
from barnabas.wire.messages.elect_leaders_response import ElectLeadersResponse
from barnabas.wire.messages.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponse,
)
from barnabas.wire.partitions import TopicPartition


class ElectionType(IntEnum):
    """The kind of leader election.

    PREFERRED elects a partition's first replica. UNCLEAN may elect a replica that lacks records.
    """

    PREFERRED = 0
    UNCLEAN = 1


@dataclass(frozen=True, slots=True)
class PartitionReassignment:
    """A reassignment in progress: all replicas, and those being added and removed."""

    replicas: tuple[int, ...]
    adding_replicas: tuple[int, ...]
    removing_replicas: tuple[int, ...]


class Replicas(Area):
    """Calls that elect leaders and reassign partitions."""

    async def elect_leaders(
        self,
        election: ElectionType,
        partitions: Iterable[TopicPartition] | None = None,
        *,
        timeout_ms: int | None = None,
    ) -> list[TopicPartition]:
        """Elect partition leaders, and return the partitions that got a new one.

        Args:
            election: PREFERRED, or UNCLEAN, which can lose records.
            partitions: (topic, partition) pairs. None means all that need an election.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some elections failed, for example with ELECTION_NOT_NEEDED. Its `failures`
                are keyed by (topic, partition).

        Example:
            elected = await admin.elect_leaders(ElectionType.PREFERRED)
        """
        if partitions is None:
            return await self._elect_everywhere(election, timeout_ms)

        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, Failure | None]:
            topics = [TopicPartitions(name, some) for name, some in by_topic(left).items()]
            return await _elect(attempt, election, topics)

        found = await self._calls().each(partitions, ask, route=controller, timeout_ms=timeout_ms)
        return list(found)

    async def _elect_everywhere(
        self, election: ElectionType, timeout_ms: int | None
    ) -> list[TopicPartition]:
        async def ask(attempt: Attempt) -> dict[TopicPartition, Failure | None]:
            return await _elect(attempt, election, None)

        found = await self._calls().one(ask, route=controller, timeout_ms=timeout_ms)
        failures = {name: error for name, error in found.items() if error is not None}
        elected = [name for name in found if name not in failures]
        if failures:
            raise AdminError(failures, dict.fromkeys(elected))
        return elected

    async def alter_partition_reassignments(
        self,
        targets: Mapping[TopicPartition, Sequence[int] | None],
        *,
        allow_replication_factor_change: bool = True,
        timeout_ms: int | None = None,
    ) -> None:
        """Start or cancel moving partitions to other brokers.

        Args:
            targets: The new replicas' broker ids, by (topic, partition). None cancels a move.
            allow_replication_factor_change: Allow a different number of replicas.
            timeout_ms: The time limit of the whole call.

        Raises:
            AdminError: Some partitions failed. Its `failures` are keyed by (topic, partition).

        Example:
            await admin.alter_partition_reassignments({("orders", 0): [1]})
        """

        async def ask(
            attempt: Attempt, left: list[TopicPartition]
        ) -> dict[TopicPartition, Failure | None]:
            topics = [
                altering.ReassignableTopic(
                    name,
                    [altering.ReassignablePartition(n, _ids(targets[name, n])) for n in some],
                )
                for name, some in by_topic(left).items()
            ]
            request = altering.AlterPartitionReassignmentsRequest(
                attempt.timeout_ms, allow_replication_factor_change, topics
            )
            answer = await attempt.ask(request, AlterPartitionReassignmentsResponse)
            check(answer.error_code, answer.error_message)
            return {
                (topic.name, part.partition_index): failure(part.error_code, part.error_message)
                for topic in answer.responses
                for part in topic.partitions
            }

        await self._calls().each(targets, ask, route=controller, timeout_ms=timeout_ms)

    async def list_partition_reassignments(
        self,
        partitions: Iterable[TopicPartition] | None = None,
        *,
        timeout_ms: int | None = None,
    ) -> dict[TopicPartition, PartitionReassignment]:
        """Return the reassignments in progress.

        Args:
            partitions: (topic, partition) pairs. None means all.
            timeout_ms: The time limit of the whole call.

        Raises:
            KafkaError: The controller refused.

        Example:
            moving = await admin.list_partition_reassignments()
        """
        topics = None
        if partitions is not None:
            topics = [
                listing.ListPartitionReassignmentsTopics(name, some)
                for name, some in by_topic(partitions).items()
            ]

        async def ask(attempt: Attempt) -> dict[TopicPartition, PartitionReassignment]:
            request = listing.ListPartitionReassignmentsRequest(attempt.timeout_ms, topics)
            answer = await attempt.ask(request, ListPartitionReassignmentsResponse)
            check(answer.error_code, answer.error_message)
            return {
                (topic.name, part.partition_index): PartitionReassignment(
                    tuple(part.replicas),
                    tuple(part.adding_replicas),
                    tuple(part.removing_replicas),
                )
                for topic in answer.topics
                for part in topic.partitions
            }

        return await self._calls().one(ask, route=controller, timeout_ms=timeout_ms)


async def _elect(
    attempt: Attempt, election: ElectionType, topics: list[TopicPartitions] | None
) -> dict[TopicPartition, Failure | None]:
    request = ElectLeadersRequest(election, topics, attempt.timeout_ms)
    answer = await attempt.ask(request, ElectLeadersResponse)
    check(answer.error_code)
    return {
        (topic.topic, part.partition_id): failure(part.error_code, part.error_message)
        for topic in answer.replica_election_results
        for part in topic.partition_result
    }


def _ids(target: Sequence[int] | None) -> list[int] | None:
    return None if target is None else list(target)
