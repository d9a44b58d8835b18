"""Batches that were refused with a retriable error, so that those in flight behind them are, too.

A producer has up to five batches of a partition in flight. When the first is refused because this
node does not lead yet, or lacks replicas, and that passes before the second is read, the second
leaves a gap. Kafka answers OUT_OF_ORDER_SEQUENCE_NUMBER, upon which librdkafka raises its epoch and
sends all that is unacknowledged anew, so that what was stored already is stored twice
(confluentinc/librdkafka#4953). And if the producer is new to the partition, Kafka appends the second
batch, which overtakes the first. A retriable error for the second avoids both.
"""

from __future__ import annotations

from typing import Final

from barnabas.ports import Buffer
from barnabas.records.batch import HEADER_SIZE, BatchHeader, add_to_sequence, read_header

#: Refusals that are remembered. One matters only until the requests behind it have been read.
CAPACITY: Final = 4096


class RefusedBatches:
    """For each refused batch: producer id, epoch, partition index and the sequence that follows.

    The topic is left out, as a refusal may come before it is known. To mistake one for another costs
    one retry.
    """

    def __init__(self) -> None:
        self._successors: dict[tuple[int, int, int, int], None] = {}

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

    def precede(self, index: int, header: BatchHeader) -> bool:
        """Whether the batch before this one was refused. True once: if this one comes back alone,
        its producer has given up the other, and must learn of the gap."""
        key = header.producer_id, header.producer_epoch, index, header.base_sequence
        found = key in self._successors
        if found:
            del self._successors[key]
        return found
