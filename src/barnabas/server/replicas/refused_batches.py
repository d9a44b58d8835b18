"""Batches that were refused with a retriable error, so that those in flight behind them are, too.

A producer has up to five batches of a partition in flight. When the first is refused because this
node does not lead yet, or lacks replicas, and that passes before the second is read, the second
leaves a gap. Kafka answers OUT_OF_ORDER_SEQUENCE_NUMBER, upon which librdkafka raises its epoch and
resends all that is unacknowledged, so that what was stored already is stored twice
(confluentinc/librdkafka#4953). And if the producer is new to the partition, Kafka appends the second
batch, which overtakes the first. A retriable error for the second avoids both.

The first batch may also have been refused by the former leader, of which this node knows nothing.
librdkafka can send the second to the new leader before it has queued the first again, and if the second
is appended, it reports the first as delivered too. So after a change of leaders, an unknown producer
that does not begin at sequence 0 is refused until its lowest batch comes a second time. So is a known
producer that leaves a gap in a replicated partition, which would otherwise raise its epoch.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from barnabas.ports import Buffer
from barnabas.records.batch import HEADER_SIZE, BatchHeader, add_to_sequence, read_header

#: Refusals that are remembered. One matters only until the requests behind it have been read.
CAPACITY: Final = 4096
#: How long a producer has at least to send a batch again that `is_first_attempt` had refused.
RETRY_MS: Final = 30_000


class _Attempt(NamedTuple):
    """The lowest sequence with which a producer was refused, when, and which one the log expected."""

    sequence: int
    at_ms: int
    expected: int


class RefusedBatches:
    """For each refused batch: producer id, epoch, partition index and the sequence that follows.

    The topic is left out, as a refusal may come before it is known. To mistake one for another costs
    one retry.
    """

    def __init__(self) -> None:
        self._successors: dict[tuple[int, int, int, int], None] = {}
        self._attempts: dict[tuple[str, int, int, int], _Attempt] = {}
        #: A refusal was dropped for lack of capacity, so `precede` may miss one.
        self.overflowed = False

    def add(self, index: int, records: Buffer | None) -> None:
        """The producer will send these records of partition `index` again."""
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
        """Whether the batch before this one was refused. True once: if this one comes back alone,
        its producer has given up the other, and must learn of the gap."""
        key = header.producer_id, header.producer_epoch, index, header.base_sequence
        found = key in self._successors
        if found:
            del self._successors[key]
        return found

    def is_first_attempt(
        self, topic: str, index: int, header: BatchHeader, expected: int, now_ms: int
    ) -> bool:
        """Whether a batch that does not continue a known sequence has to be refused.

        A producer sends its oldest batch first. If the lowest one that was refused comes back and still
        does not fit, no earlier one will come: the state has expired, or the gap is real. An attempt that
        cannot be remembered is refused too. An entry is free again after `RETRY_MS` at the latest.

        `expected` is the producer's next sequence in the log, or -1. Once it has moved past the refused
        batch, that batch is stored, and a later one leaves a new gap.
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
