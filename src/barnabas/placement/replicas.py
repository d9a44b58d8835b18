"""How many replicas a partition has, also while it moves.

During a move, the metadata lists the old and the new replicas together. The length of that list is
therefore no replication factor, and a new replica that is still being copied is not missing.
"""

from collections.abc import Mapping, Sequence
from typing import Protocol, TypeAlias

from barnabas.wire.partitions import TopicPartition

Assignment: TypeAlias = Mapping[TopicPartition, Sequence[int]]


class Replicas(Protocol):
    """A partition's replicas, in a node's metadata or as a client has read them."""

    @property
    def replicas(self) -> Sequence[int]:
        """All replicas, with those that a move adds or removes."""

    @property
    def adding_replicas(self) -> Sequence[int]:
        """The replicas that a move adds."""

    @property
    def removing_replicas(self) -> Sequence[int]:
        """The replicas that a move removes when it ends."""


def original_replicas(partition: Replicas) -> tuple[int, ...]:
    """The replicas before the move, to which cancelling it returns."""
    return tuple(each for each in partition.replicas if each not in partition.adding_replicas)


def target_replicas(partition: Replicas) -> tuple[int, ...]:
    """The replicas when the move has ended, with the preferred leader first."""
    return tuple(each for each in partition.replicas if each not in partition.removing_replicas)


def replication_factor(partition: Replicas, *, before_move: bool = False) -> int:
    """The number of replicas that the partition is meant to have.

    While a move changes that number, this is the new one. Kafka's tools show the old one, which
    `before_move` selects.
    """
    surplus = partition.adding_replicas if before_move else partition.removing_replicas
    return len(partition.replicas) - len(surplus)


def is_under_replicated(partition: Replicas, isr: Sequence[int]) -> bool:
    """Whether fewer replicas are in sync than the partition had before any move (KIP-352)."""
    return len(isr) < replication_factor(partition, before_move=True)


def ends_on_join(partition: Replicas) -> bool:
    """Whether a move adds one replica, and ends as soon as that is in sync."""
    return len(partition.adding_replicas) == 1 and len(partition.removing_replicas) <= 1
