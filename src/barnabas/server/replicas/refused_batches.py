"""Remembers batches that got a retriable error, so that the batches behind them get one too.

A producer has up to five batches in flight for a partition. Suppose that the first is refused
because this node is not the leader yet or lacks replicas, and that the cause is gone when the
second is read. The second batch then leaves a gap in the sequence, and Kafka does one of two
things:

- For a known producer it responds OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then raises its epoch
  and resends every unacknowledged batch, so batches that were already stored are stored twice
  (confluentinc/librdkafka#4953).
- For a producer that is new to the partition, it appends the second batch, which overtakes the
  first.

A retriable error for the second batch avoids both (`add` and `precede`).

The first batch may also have been refused by the former leader, which this node cannot know.
librdkafka can send the second batch to the new leader before it has queued the first again. If the
second is appended, librdkafka reports the first as delivered too.

So after a leader change, an unknown producer that does not begin at sequence 0 is refused until its
lowest batch arrives a second time (`is_first_attempt`). The same applies to a known producer that
leaves a gap in a replicated partition, because it would otherwise raise its epoch.
"""

from typing import Final, NamedTuple

from barnabas.ports import Buffer
from barnabas.records.batch import HEADER_SIZE, BatchHeader, add_to_sequence, read_header

#: The most refusals that are remembered. A refusal matters only until the requests that were in
#: flight behind it have been read.
CAPACITY: Final = 4096
#: A producer has at least this long to resend a batch that `is_first_attempt` has refused.
RETRY_MS: Final = 30_000


class _Attempt(NamedTuple):
    """The lowest batch of one producer that `is_first_attempt` has refused.

    `expected` is the sequence that the log expected at that time.
    """

    sequence: int
    at_ms: int
    expected: int


class RefusedBatches:
    """The recently refused batches of a node.

    Each is stored as its producer id, producer epoch, partition index and the sequence that follows
    it. The topic is left out, because a batch may be refused before its topic is known. Confusing
    two topics costs only one retry.
    """

    def __init__(self) -> None:
        self._successors: dict[tuple[int, int, int, int], None] = {}
        self._attempts: dict[tuple[str, int, int, int], _Attempt] = {}
        #: A refusal was forgotten for lack of capacity, so `precede` may wrongly return False.
        self.overflowed = False

    def add(self, index: int, records: Buffer | None) -> None:
        """Remember that `records` for partition `index` were refused with a retriable error."""
        if records is None or len(records) < HEADER_SIZE:
            return
        header = read_header(records)
        if header.producer_id < 0:
            return
        following = add_to_sequence(header.last_sequence, 1)
        self._successors[header.producer_id, header.producer_epoch, index, following] = None
        if len(self._successors) > CAPACITY:
            del self._successors[next(iter(self._successors))]
            self.overflowed = True

    def precede(self, index: int, header: BatchHeader) -> bool:
        """Whether the batch that precedes this one was refused.

        This returns True only once for each refusal. If the same batch arrives again without its
        predecessor, the producer has given up on the predecessor, and must learn of the gap.
        """
        key = header.producer_id, header.producer_epoch, index, header.base_sequence
        found = key in self._successors
        if found:
            del self._successors[key]
        return found

    def is_first_attempt(
        self, topic: str, index: int, header: BatchHeader, expected: int, now_ms: int
    ) -> bool:
        """Whether to refuse, with a retriable error, a batch that continues no known sequence.

        A producer resends its oldest batch first. So if the lowest refused batch arrives again and
        still does not fit, no earlier batch will follow: the producer's state has expired, or the
        gap is real. The result is then False.

        If the table is full, the batch is refused without being remembered. A slot is free again
        after `RETRY_MS` at the latest.

        `expected` is the producer's next sequence in the log, or -1. Once it has moved past the
        refused batch, that batch is stored, and a later batch counts as a new gap.
        """
        attempts, sequence = self._attempts, header.base_sequence
        key = topic, index, header.producer_id, header.producer_epoch
        known = attempts.get(key)
        if known is not None:
            stored = expected != known.expected and known.sequence < expected < sequence
            if sequence > known.sequence and not stored and now_ms - known.at_ms < RETRY_MS:
                return True
            del attempts[key]
            if sequence == known.sequence:
                return False
        elif len(attempts) >= CAPACITY:
            oldest = next(iter(attempts))
            if now_ms - attempts[oldest].at_ms < RETRY_MS:
                return True
            del attempts[oldest]
        attempts[key] = _Attempt(sequence, now_ms, expected)
        return True
