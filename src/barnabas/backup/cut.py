"""Decides which transactions a backup contains. Pure.

The ends of the partitions cannot be read at one instant, and a commit reaches them one by one. A
marker does not say which transaction it ends, either. So the backup observes *windows*: it reads the
ends, asks the coordinators which producers are committing, and reads the ends again. A producer is
*settled* in a window if it was not committing and none of its commit markers falls inside. Each of its
transactions then has all commit markers before the window, or none.

A window in which all producers are settled is a true instant. On a busy cluster there may be none.
Then each producer gets its own window, and goes back to an earlier one for as long as it keeps a
transaction that depends on one left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from barnabas.wire.partitions import TopicPartition

OffsetKey = tuple[str, str, int]
"""Group, topic and partition."""


class Position(NamedTuple):
    """An offset commit. Of two for one key, the one with the higher `log_offset` is in force."""

    log_offset: int
    offset: int
    """-1 if the commit deletes the offset."""
    metadata: str


class Piece(NamedTuple):
    """What one committed or open transaction wrote to one partition."""

    producer_id: int
    partition: TopicPartition
    first_offset: int
    commit_offset: int | None
    """Where its commit marker is. None if it is open."""
    positions: Mapping[OffsetKey, Position] = {}
    """The group offsets that it commits, in `__consumer_offsets`."""


class Window(NamedTuple):
    """The ends of all partitions before and after the coordinators were asked."""

    before: Mapping[TopicPartition, int]
    after: Mapping[TopicPartition, int]
    committing: Mapping[int, bool]
    """By producer id. A producer that no coordinator listed may be committing."""

    def includes(self, piece: Piece) -> bool:
        """Whether the piece was committed before the window."""
        marker = piece.commit_offset
        return marker is not None and marker < self.before[piece.partition]

    def unsettles(self, piece: Piece) -> bool:
        """Whether the piece's transaction may be committed in some partitions only."""
        after = self.after[piece.partition]
        if self.includes(piece) or piece.first_offset >= after:
            return False
        if piece.commit_offset is not None and piece.commit_offset < after:
            return True
        return self.committing.get(piece.producer_id, True)


class Unsettled(Exception):
    """No window suits this producer. More windows may."""

    def __init__(self, producer_id: int) -> None:
        super().__init__(f"producer {producer_id} was never seen between two commits")
        self.producer_id = producer_id


def split(windows: Sequence[Window], pieces: Sequence[Piece]) -> tuple[list[Piece], list[Piece]]:
    """The pieces that the backup contains, and the others. Raises `Unsettled`.

    `pieces` has every piece that was not ended before the first window, except aborted ones.
    """
    unsettled = [{p.producer_id for p in pieces if window.unsettles(p)} for window in windows]
    instants = [at for at, producers in enumerate(unsettled) if not producers]
    usable = instants[-1:] or range(len(windows))
    choices = {
        producer: [windows[at] for at in usable if producer not in unsettled[at]]
        for producer in {piece.producer_id for piece in pieces}
    }
    while True:
        for producer, left in choices.items():
            if not left:
                raise Unsettled(producer)
        kept = [piece for piece in pieces if choices[piece.producer_id][-1].includes(piece)]
        late = [piece for piece in pieces if not choices[piece.producer_id][-1].includes(piece)]
        ahead = set() if instants else _dependent_producers(kept, late)
        if not ahead:
            return kept, late
        for producer in ahead:
            choices[producer].pop()


def without_registry(pieces: Sequence[Piece], schemas_topic: str) -> list[Piece]:
    """`pieces` without those of producers that write only schemas.

    Their commits all count, however late, because a record outside any transaction may use the schema.
    They have one marker, so they can't be split.
    """
    others = {piece.producer_id for piece in pieces if piece.partition != (schemas_topic, 0)}
    return [piece for piece in pieces if piece.producer_id in others]


def _dependent_producers(kept: Iterable[Piece], late: Iterable[Piece]) -> set[int]:
    """Producers of kept transactions that consumed a late one's records, or went on from its offsets."""
    first_record: dict[TopicPartition, int] = {}
    first_commit: dict[OffsetKey, int] = {}
    for piece in late:
        first = first_record.get(piece.partition, piece.first_offset)
        first_record[piece.partition] = min(first, piece.first_offset)
        for key, position in piece.positions.items():
            first_commit[key] = min(first_commit.get(key, position.log_offset), position.log_offset)
    return {
        piece.producer_id
        for piece in kept
        for key, position in piece.positions.items()
        if position.offset > first_record.get(key[1:], position.offset)
        or position.log_offset > first_commit.get(key, position.log_offset)
    }
