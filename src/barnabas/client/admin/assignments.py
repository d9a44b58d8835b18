"""Reads where partitions' replicas are, together with the moves in progress.

No request returns both. A broker describes the replicas, and the controller lists the moves. If a
move ends between the two responses, its old replica looks like a permanent one. So a partition that
may be moving, and has no listed move, is described again until two descriptions agree.

A move ends as soon as all replicas are in sync. Only a partition with a replica out of sync can
therefore be moving, and describing a cluster without one takes no further request.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.replicas import PartitionReassignment
from barnabas.client.admin.topic_pages import PartitionDescription, TopicDescription
from barnabas.client.errors import ClientError
from barnabas.placement.replicas import is_under_replicated, replication_factor, target_replicas
from barnabas.wire.errors import KafkaError
from barnabas.wire.partitions import TopicPartition

#: How long a report waits for the controller, which may be down.
TIMEOUT_MS: Final = 3_000


class Assignments(NamedTuple):
    """Topics by name, and the moves of the whole cluster."""

    topics: Mapping[str, TopicDescription]
    moves: Mapping[TopicPartition, PartitionReassignment]
    problem: str = ""
    """Why the moves are unknown, if the controller did not respond or refused."""

    def partitions(self) -> dict[TopicPartition, PartitionDescription]:
        """The partitions of all the topics."""
        return {(t.name, p.partition): p for t in self.topics.values() for p in t.partitions}

    def replicas(self, topic: str, partition: PartitionDescription) -> PartitionReassignment:
        """A partition's replicas, with those that a move adds and removes."""
        move = self.moves.get((topic, partition.partition))
        return move or PartitionReassignment(partition.replicas, (), ())

    def targets(self) -> dict[TopicPartition, tuple[int, ...]]:
        """Each partition's replicas when the moves have ended."""
        return {k: target_replicas(self.replicas(k[0], p)) for k, p in self.partitions().items()}

    def replication_factors(self, topic: str) -> set[int]:
        """The replication factors of a topic's partitions, which normally all have the same.

        If the moves are unknown, partitions that may be moving count only if all may be.
        """
        partitions = self.topics[topic].partitions
        if self.problem:
            partitions = tuple(each for each in partitions if not _may_move(each)) or partitions
        return {replication_factor(self.replicas(topic, each)) for each in partitions}

    def replication_factor(self, topic: str) -> int:
        """A topic's replication factor: the largest of its partitions'."""
        return max(self.replication_factors(topic), default=0)

    def is_under_replicated(self, topic: str, partition: PartitionDescription) -> bool:
        """Whether a replica is out of sync, other than one that a move is still copying."""
        return _may_move(partition) and is_under_replicated(
            self.replicas(topic, partition), partition.isr
        )


def _may_move(partition: PartitionDescription) -> bool:
    return len(partition.isr) < len(partition.replicas)


async def read_assignments(
    admin: Admin,
    topics: Iterable[TopicDescription],
    *,
    required: bool = False,
    timeout_ms: int = TIMEOUT_MS,
) -> Assignments:
    """Add the moves to topics that have just been described.

    A report goes on without the moves if they can't be listed within `timeout_ms`. A plan must not:
    with `required` they are always listed, and `ClientError` or `KafkaError` is raised.
    """
    known = {each.name: each for each in topics}
    moves: dict[TopicPartition, PartitionReassignment] = {}
    limit_ms = None if required else timeout_ms

    def unexplained(name: str) -> list[tuple[int, tuple[int, ...]]]:
        partitions = filter(_may_move, known[name].partitions)
        return [(p.partition, p.replicas) for p in partitions if (name, p.partition) not in moves]

    while required or any(map(unexplained, known)):
        try:
            moves = await admin.list_partition_reassignments(timeout_ms=limit_ms)
        except (ClientError, KafkaError) as error:
            if required:
                raise
            return Assignments(known, {}, str(error))
        before = {name: found for name in known if (found := unexplained(name))}
        try:
            known |= await admin.describe_topics(before, timeout_ms=limit_ms) if before else {}
        except AdminError as error:  # a topic has been deleted meanwhile
            known |= error.results
        if all({*unexplained(name)} <= {*found} for name, found in before.items()):
            break
    return Assignments(known, moves)
