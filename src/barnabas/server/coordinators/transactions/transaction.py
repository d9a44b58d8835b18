"""One transactional id: its producer, and the state machine of its transactions.

`Transaction.state` is one of:

- EMPTY: a producer has initialised the id, and has not started a transaction since.
- ONGOING: a transaction is open on `partitions`.
- PREPARE_COMMIT, PREPARE_ABORT: the outcome is decided, and its markers are being written.
- COMPLETE_COMMIT, COMPLETE_ABORT: all partitions have their markers.

EMPTY and the two COMPLETE states are *idle*. Kafka's DEAD and PREPARE_EPOCH_FENCE are never written
here. Every transition is a record, and takes effect when the record is replayed:

| From           | Event                                         | To                       |
|----------------|-----------------------------------------------|--------------------------|
| unknown, idle  | InitProducerId                                | EMPTY                    |
| idle, ONGOING  | AddPartitionsToTxn                            | ONGOING                  |
| ONGOING        | EndTxn                                        | PREPARE_COMMIT or _ABORT |
| ONGOING        | The timeout passes, or InitProducerId arrives | PREPARE_ABORT            |
| idle           | EndTxn version 5 or later aborts              | PREPARE_ABORT            |
| PREPARE_COMMIT | All markers are committed                     | COMPLETE_COMMIT          |
| PREPARE_ABORT  | All markers are committed                     | COMPLETE_ABORT           |
| idle           | transactional.id.expiration.ms passes         | deleted                  |

The producer epoch fences old producers: a request with another epoch is refused, unless it is
recognised as a retry. InitProducerId bumps the epoch, and so does an abort by the coordinator. From
transaction version 2 (KIP-890), every EndTxn bumps it too, so that a late write cannot become part
of the next transaction. An epoch of `MAX_EPOCH - 1` is *exhausted*, and the producer then gets a
new producer id. That leaves `MAX_EPOCH` free to fence it.

Invariants:

- Markers are sent only after the Prepare record is committed. The outcome therefore survives a
  change of coordinator, and all partitions get the same one.
- A Prepare state leads only to its Complete state. Requests that would change the transaction
  meanwhile get CONCURRENT_TRANSACTIONS. After a load, the markers of prepared transactions are sent
  again, so a transaction ends even if its producer is gone.
- A periodic scan (`shard.py`) aborts every transaction that outlives its timeout, because an open
  transaction blocks read_committed consumers. Two-phase commits have no timeout.
"""

from enum import IntEnum
from typing import Final, NamedTuple

from barnabas.server.coordinators.core.allowance import text_bytes
from barnabas.server.coordinators.transactions.records.transaction_log_value import (
    PartitionsSchema,
    TransactionLogValue,
)
from barnabas.wire.partitions import TopicPartition

NO_PRODUCER_ID: Final = -1
NO_EPOCH: Final = -1
MAX_EPOCH: Final = 0x7FFF
UNLIMITED_MS: Final = (1 << 31) - 1
"""The timeout value that means "never time out".

It is used for two-phase commits, whose outcome an external coordinator decides (KIP-939).
"""

#: From this transaction.version, ending a transaction bumps the producer's epoch (KIP-890).
EPOCH_PER_TRANSACTION: Final = 2


class TxnState(IntEnum):
    """The state of a transactional id, with Kafka's numbers."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5
    DEAD = 6
    PREPARE_EPOCH_FENCE = 7


STATE_NAMES: Final = {
    TxnState.EMPTY: "Empty",
    TxnState.ONGOING: "Ongoing",
    TxnState.PREPARE_COMMIT: "PrepareCommit",
    TxnState.PREPARE_ABORT: "PrepareAbort",
    TxnState.COMPLETE_COMMIT: "CompleteCommit",
    TxnState.COMPLETE_ABORT: "CompleteAbort",
    TxnState.DEAD: "Dead",
    TxnState.PREPARE_EPOCH_FENCE: "PrepareEpochFence",
}
"""The names of the states in ListTransactions and DescribeTransactions."""

PREPARED: Final = (TxnState.PREPARE_COMMIT, TxnState.PREPARE_ABORT)
COMPLETE: Final = (TxnState.COMPLETE_COMMIT, TxnState.COMPLETE_ABORT)
IDLE_STATES: Final = (TxnState.EMPTY, *COMPLETE)


class SendMarkers(NamedTuple):
    """An instruction to write a transaction's markers, once its Prepare record is committed."""

    transactional_id: str
    producer_id: int
    producer_epoch: int
    commit: bool
    transaction_version: int
    partitions: tuple[TopicPartition, ...]


class UnstoredFields(NamedTuple):
    """The fields of a transaction that version 0 of its __transaction_state record lacks."""

    previous_producer_id: int
    next_producer_id: int
    client_version: int


ID_BYTES: Final = 1024
"""The memory charged for a transactional id.

If the id is longer than `ORDINARY_ID_BYTES`, the rest is charged on top, as *excess*. That is the
memory of unusually large entries, which has a lower limit (`core/allowance.py`).
"""
ORDINARY_ID_BYTES: Final = 256
PARTITION_BYTES: Final = 150
"""The memory charged for each partition of an open transaction."""


def id_weight(transactional_id: str) -> tuple[int, int]:
    """The (total, excess) bytes that a transactional id is charged against the memory limit."""
    excess = max(0, text_bytes(transactional_id) - ORDINARY_ID_BYTES)
    return ID_BYTES + excess, excess


class Transaction:
    """The state of a transactional id. Everything except `last_epoch` comes from its newest record.

    `last_epoch` is the epoch before the last bump that the producer itself requested. A retry that
    still carries this epoch is not fenced. It exists only in memory, and is -1 after a load. A
    write stages its new value in `next_last_epoch`, which becomes `last_epoch` when the record is
    replayed.
    """

    __slots__ = (
        "client_version",
        "epoch",
        "last_epoch",
        "next_last_epoch",
        "next_producer_id",
        "partitions",
        "previous_producer_id",
        "producer_id",
        "start_ms",
        "state",
        "timeout_ms",
        "transactional_id",
        "updated_ms",
    )

    def __init__(self, transactional_id: str) -> None:
        self.transactional_id = transactional_id
        self.producer_id = NO_PRODUCER_ID
        self.previous_producer_id = NO_PRODUCER_ID
        self.next_producer_id = NO_PRODUCER_ID
        self.epoch = NO_EPOCH
        self.last_epoch = NO_EPOCH
        self.next_last_epoch = NO_EPOCH
        self.timeout_ms = 0
        self.state = TxnState.EMPTY
        #: The partitions of the transaction, in the order in which they were added.
        self.partitions: dict[TopicPartition, None] = {}
        self.start_ms = -1
        self.updated_ms = -1
        self.client_version = 0

    @property
    def exhausted(self) -> bool:
        """Whether the epoch is the highest that a producer may have, so a bump needs a new id."""
        return is_exhausted(self.epoch)

    def adopt(self, value: TransactionLogValue, unstored: UnstoredFields | None = None) -> None:
        """Apply a record of this transactional id."""
        self.producer_id = value.producer_id
        self.previous_producer_id, self.next_producer_id, self.client_version = unstored or (
            value.previous_producer_id,
            value.next_producer_id,
            value.client_transaction_version,
        )
        self.epoch = value.producer_epoch
        self.last_epoch = self.next_last_epoch
        self.timeout_ms = value.transaction_timeout_ms
        self.state = TxnState(value.transaction_status)
        self.partitions = {
            (schema.topic, partition): None
            for schema in value.transaction_partitions or ()
            for partition in schema.partition_ids
        }
        self.start_ms = value.transaction_start_timestamp_ms
        self.updated_ms = value.transaction_last_update_timestamp_ms

    @property
    def markers(self) -> SendMarkers:
        """The markers to send again for a prepared transaction after a load."""
        return SendMarkers(
            self.transactional_id,
            self.producer_id,
            self.epoch,
            self.state is TxnState.PREPARE_COMMIT,
            self.client_version,
            tuple(self.partitions),
        )

    def value(self, state: TxnState, now_ms: int) -> TransactionLogValue:
        """Build the value of the next record: a copy of the current fields, but in `state`."""
        self.next_last_epoch = self.last_epoch
        return TransactionLogValue(
            producer_id=self.producer_id,
            previous_producer_id=self.producer_id,
            next_producer_id=self.next_producer_id,
            producer_epoch=self.epoch,
            transaction_timeout_ms=self.timeout_ms,
            transaction_status=state,
            transaction_partitions=None
            if state is TxnState.EMPTY
            else partitions_of(self.partitions),
            transaction_last_update_timestamp_ms=now_ms,
            transaction_start_timestamp_ms=self.start_ms,
            client_transaction_version=self.client_version,
        )


def is_exhausted(epoch: int) -> bool:
    """Whether `epoch` is the highest that a producer may get. `MAX_EPOCH` is kept for fencing."""
    return epoch >= MAX_EPOCH - 1


def partitions_of(places: dict[TopicPartition, None]) -> list[PartitionsSchema]:
    """Group partitions by topic, in the form that a record stores."""
    topics: dict[str, list[int]] = {}
    for topic, partition in places:
        topics.setdefault(topic, []).append(partition)
    return [PartitionsSchema(topic, indexes) for topic, indexes in topics.items()]


def markers(transactional_id: str, value: TransactionLogValue) -> SendMarkers:
    """The markers to send for a Prepare record."""
    return SendMarkers(
        transactional_id,
        value.producer_id,
        value.producer_epoch,
        value.transaction_status == TxnState.PREPARE_COMMIT,
        value.client_transaction_version,
        tuple(
            (schema.topic, partition)
            for schema in value.transaction_partitions or ()
            for partition in schema.partition_ids
        ),
    )
