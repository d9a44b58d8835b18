"""AddPartitionsToTxn: add partitions to a transaction, or verify them (KIP-98, KIP-890)."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.transactions.transaction import (
    PARTITION_BYTES,
    PREPARED,
    Transaction,
    TxnState,
    partitions_of,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.add_partitions_to_txn_response import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
)
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.coordinators.transactions.state import TransactionsState
    from barnabas.wire.messages.add_partitions_to_txn_request import AddPartitionsToTxnTransaction

_NONE: Final = ErrorCode.NONE


def requested_partitions(request: AddPartitionsToTxnTransaction) -> Iterator[TopicPartition]:
    """The partitions that a request names."""
    return ((topic.name, partition) for topic in request.topics for partition in topic.partitions)


def add_partitions(
    state: TransactionsState,
    request: AddPartitionsToTxnTransaction,
    client_version: int,
    ticket: Ticket,
    now: Now,
) -> Effects:
    """Handle an AddPartitionsToTxn. With `verify_only`, only check that the partitions were added.

    A verification responds with a result for each partition. Every other response has one error
    code for all of them. Raises `KafkaError` COORDINATOR_NOT_AVAILABLE if the partitions would
    exceed a memory limit.
    """
    transaction = state.transactions.get(request.transactional_id)
    error = _check(transaction, request)
    effects = Effects()
    if error or transaction is None:
        return effects.reply(ticket, AddPartitionsToTxnResponse(error_code=error))
    wanted = list(requested_partitions(request))
    added = transaction.partitions
    if request.verify_only:
        missing = {place: ErrorCode.TRANSACTION_ABORTABLE for place in wanted if place not in added}
        verified = _verified(request.transactional_id, wanted, missing)
        return effects.reply(ticket, AddPartitionsToTxnResponse(results_by_transaction=[verified]))
    ongoing = transaction.state is TxnState.ONGOING
    if not ongoing or any(place not in added for place in wanted):
        _admit(state, transaction, {place for place in wanted if place not in added})
        value = transaction.value(TxnState.ONGOING, now.wall)
        if not ongoing:
            value.transaction_start_timestamp_ms = now.wall
        value.transaction_partitions = partitions_of({**added, **dict.fromkeys(wanted)})
        value.client_transaction_version = client_version
        state.write(effects, request.transactional_id, value)
    return effects.reply(ticket, AddPartitionsToTxnResponse(error_code=_NONE))


def _admit(state: TransactionsState, transaction: Transaction, new: set[TopicPartition]) -> None:
    state.account.allowance.admit(len(new) * PARTITION_BYTES, 0, known=True)
    if not state.can_track_producer(transaction.producer_id, new):
        raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE)


def _verified(
    transactional_id: str, wanted: list[TopicPartition], errors: dict[TopicPartition, ErrorCode]
) -> AddPartitionsToTxnResult:
    """Build a verification result as Kafka does, with each partition once and no empty topics."""
    topics: dict[str, dict[int, AddPartitionsToTxnPartitionResult]] = {}
    for topic, part in wanted:
        error = errors.get((topic, part), _NONE)
        topics.setdefault(topic, {})[part] = AddPartitionsToTxnPartitionResult(part, error)
    results = [
        AddPartitionsToTxnTopicResult(name, [*results_by_index.values()])
        for name, results_by_index in topics.items()
    ]
    return AddPartitionsToTxnResult(transactional_id, results)


def _check(transaction: Transaction | None, request: AddPartitionsToTxnTransaction) -> ErrorCode:
    if not request.transactional_id:
        return ErrorCode.INVALID_REQUEST
    if transaction is not None and transaction.state in PREPARED and not request.verify_only:
        # Check for a Prepare state before the producer id. The response to EndTxn may have given
        # the producer a new id, which is not current until the transaction is complete.
        return ErrorCode.CONCURRENT_TRANSACTIONS
    if transaction is None or transaction.producer_id != request.producer_id:
        return ErrorCode.INVALID_PRODUCER_ID_MAPPING
    if transaction.epoch != request.producer_epoch:
        return ErrorCode.PRODUCER_FENCED
    return ErrorCode.CONCURRENT_TRANSACTIONS if transaction.state in PREPARED else _NONE
