"""The consistent cut: decides which transactions a backup contains. Pure.

A backup must have all of a transaction or none of it, including the offsets that it commits. That
is hard for three reasons. The end offsets of all partitions cannot be read at one instant. A commit
writes its markers to the partitions one by one. And a marker names only its producer, not its
transaction. So the backup sees only *pieces*, each of which is what one transaction wrote to one
partition.

The backup therefore observes several *windows*. In each it reads the end offsets (`before`), lists
the producers that are committing, and reads the end offsets again (`after`). A window treats each
piece in one of four ways:

| the piece                        | included | unsettles its producer                   |
|----------------------------------|----------|------------------------------------------|
| was committed before the window  | yes      | no                                       |
| has its commit marker inside it  | no       | yes                                      |
| is still open at its end         | no       | if the producer was or may be committing |
| begins after it                  | no       | no                                       |

A piece *unsettles* its producer if its transaction may be committed in only some partitions. A
producer with no such piece is *settled* in that window. For each transaction of a settled producer,
the window includes all pieces or none. To see why, suppose that one marker of a transaction came
before the window and another did not. When the coordinator was queried, either the commit was still
in progress, or the other marker had been written and so lies inside the window. Both cases unsettle
the producer.

`split` chooses a window for each producer:

1. If all producers are settled in some window, that window acts as a single instant. The last such
   window is used for all of them.
2. A busy cluster may have no such window. Each producer then starts with the last window in which
   it is settled.
3. Different windows may keep a transaction that depends on one that is left out. For example,
   it consumed the other's records, or continued from the other's committed offsets. After a
   restore, an exactly-once application would then lose or repeat records. So the dependent producer
   goes back to an earlier window, and this repeats until no such dependency is left.
4. If a producer has no window left, `Unsettled` is raised, and the caller tries again.

The pieces that are left out are called *late*. Their records are still copied, but a restore aborts
them (see `restored_log.py`).
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from barnabas.wire.partitions import TopicPartition

OffsetKey = tuple[str, str, int]
"""Identifies a committed offset by its group, topic and partition."""


class Position(NamedTuple):
    """One offset commit. `log_offset` is the offset of its record in `__consumer_offsets`.

    Of two commits for the same key, the one with the higher `log_offset` is in force.
    """

    log_offset: int
    offset: int
    """The committed offset, or -1 if the commit deletes it."""
    metadata: str


class Piece(NamedTuple):
    """What one committed or open transaction wrote to one partition."""

    producer_id: int
    partition: TopicPartition
    first_offset: int
    commit_offset: int | None
    """The offset of the commit marker, or None if the transaction is still open."""
    positions: Mapping[OffsetKey, Position] = {}
    """For a piece in `__consumer_offsets`, the group offsets that the transaction commits."""


class Window(NamedTuple):
    """The end offsets `before` and `after` one query of the transaction coordinators."""

    before: Mapping[TopicPartition, int]
    after: Mapping[TopicPartition, int]
    committing: Mapping[int, bool]
    """Whether each producer was committing, by id. A producer that is not listed is assumed to be.
    """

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
    """No window is usable for this producer. An attempt with more windows may find one."""

    def __init__(self, producer_id: int) -> None:
        super().__init__(f"producer {producer_id} was never seen between two commits")
        self.producer_id = producer_id


def split(windows: Sequence[Window], pieces: Sequence[Piece]) -> tuple[list[Piece], list[Piece]]:
    """Split `pieces` into those that the backup contains, and the late ones. Raises `Unsettled`.

    `windows` are in order of time. `pieces` must have every piece that had not ended before the
    first window, except aborted ones.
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
    """Return `pieces` without those of the producers that write only to the schemas topic.

    The backup keeps all of their commits, however late, because a record outside any transaction
    may already use the schema. Such a transaction has only one marker, so it cannot be split.
    """
    others = {piece.producer_id for piece in pieces if piece.partition != (schemas_topic, 0)}
    return [piece for piece in pieces if piece.producer_id in others]


def _dependent_producers(kept: Iterable[Piece], late: Iterable[Piece]) -> set[int]:
    """Return the producers that have a kept transaction which depends on a late one.

    A transaction depends on a late one if it commits an offset beyond the late one's first record.
    It also does if it commits an offset for the same group and partition after the late one did.
    """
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
