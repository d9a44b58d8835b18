"""Ends a transaction, after an EndTxn, a timeout or the start of a newer producer.

First a Prepare record fixes the outcome. Then the markers are written to the partitions, and
finally a Complete record is written. `transaction.py` explains the states.

Kafka's coordinator has a pending transition while the markers are being written, and returns
CONCURRENT_TRANSACTIONS during it. Here the two Prepare states cover that period.
"""

from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.transactions.transaction import (
    COMPLETE,
    EPOCH_PER_TRANSACTION,
    MAX_EPOCH,
    NO_EPOCH,
    NO_PRODUCER_ID,
    PREPARED,
    SendMarkers,
    Transaction,
    TxnState,
    markers,
)
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.end_txn_response import EndTxnResponse

if TYPE_CHECKING:
    from barnabas.server.coordinators.transactions.records.transaction_log_value import (
        TransactionLogValue,
    )
    from barnabas.server.coordinators.transactions.state import TransactionsState
    from barnabas.wire.messages.end_txn_request import EndTxnRequest

#: The delay before a failed write of a Complete record is retried.
COMPLETE_AGAIN_MS: Final = 100


class CompleteTimer(NamedTuple):
    """The key of the timer that retries the write of a Complete record."""

    done: SendMarkers


def refuse_end(error: ErrorCode) -> EndTxnResponse:
    """An EndTxn error response."""
    return EndTxnResponse(error_code=error)


def end_transaction(
    state: TransactionsState,
    request: EndTxnRequest,
    client_version: int,
    ticket: Ticket,
    now: Now,
) -> Effects:
    """Handle an EndTxn from a client that uses transaction version `client_version`.

    Raises `KafkaError` if a new producer id is needed and none is available.
    """
    if not request.transactional_id:
        return Effects().reply(ticket, refuse_end(ErrorCode.INVALID_REQUEST))
    transaction = state.transactions.get(request.transactional_id)
    if transaction is None:
        return Effects().reply(ticket, refuse_end(ErrorCode.INVALID_PRODUCER_ID_MAPPING))
    bumps = client_version >= EPOCH_PER_TRANSACTION
    check = _check_bumping if bumps else _check_plain
    error = check(transaction, request)
    if error is not None:
        response = refuse_end(error)
        if bumps and not error:  # a retry: repeat the response that was lost
            response = _response(transaction.producer_id, transaction.epoch)
        return Effects().reply(ticket, response)
    value = _outcome(state, transaction, now, commit=request.committed, version=client_version)
    response = EndTxnResponse()
    if bumps:
        has_new_id = value.next_producer_id != NO_PRODUCER_ID
        response = _response(value.producer_id, value.producer_epoch)
        if has_new_id:
            response = _response(value.next_producer_id, 0)
    return _prepare(state, transaction, value).reply(ticket, response)


def _response(producer_id: int, epoch: int) -> EndTxnResponse:
    return EndTxnResponse(producer_id=producer_id, producer_epoch=epoch)


def _check_plain(transaction: Transaction, request: EndTxnRequest) -> ErrorCode | None:
    """Check an EndTxn before version 5, which does not bump the epoch.

    Returns None if the transaction is to be ended now. Otherwise returns the code for the response,
    which is `ErrorCode.NONE` if the transaction has already ended as requested.
    """
    if transaction.producer_id != request.producer_id:
        return ErrorCode.INVALID_PRODUCER_ID_MAPPING
    if transaction.epoch != request.producer_epoch:
        return ErrorCode.PRODUCER_FENCED
    if transaction.state in PREPARED:
        return ErrorCode.CONCURRENT_TRANSACTIONS
    if transaction.state is TxnState.ONGOING:
        return None
    return _check_ended(transaction, request)


def _check_ended(transaction: Transaction, request: EndTxnRequest) -> ErrorCode:
    """The result when no transaction is open: success if the last one ended as requested."""
    wanted = TxnState.COMPLETE_COMMIT if request.committed else TxnState.COMPLETE_ABORT
    return ErrorCode.NONE if transaction.state is wanted else ErrorCode.INVALID_TXN_STATE


def _check_bumping(transaction: Transaction, request: EndTxnRequest) -> ErrorCode | None:
    """Like `_check_plain`, for EndTxn version 5 and later, which bumps the epoch.

    A retry carries the epoch from before the bump.
    """
    # Check for a Prepare state first. In that state the producer has already been given its next
    # epoch or producer id, so the checks below could wrongly refuse it.
    if transaction.state in PREPARED:
        return ErrorCode.CONCURRENT_TRANSACTIONS
    epoch = request.producer_epoch
    retried_with_new_id = (
        transaction.previous_producer_id == request.producer_id
        and epoch == MAX_EPOCH - 1
        and transaction.epoch == 0
    )
    retried = transaction.epoch == epoch + 1 or retried_with_new_id
    if transaction.producer_id != request.producer_id and not retried_with_new_id:
        return ErrorCode.INVALID_PRODUCER_ID_MAPPING
    if transaction.state in COMPLETE:
        valid = retried or transaction.epoch == epoch
    else:
        valid = transaction.epoch == epoch
    if not valid:
        return ErrorCode.PRODUCER_FENCED
    if transaction.state is TxnState.ONGOING:
        return None
    if retried and transaction.state in COMPLETE:
        return _check_ended(transaction, request)
    # No transaction is open, but an abort still bumps the producer's epoch.
    return ErrorCode.INVALID_TXN_STATE if request.committed else None


def _outcome(
    state: TransactionsState, transaction: Transaction, now: Now, *, commit: bool, version: int
) -> TransactionLogValue:
    """Build the Prepare record for a commit or an abort, under transaction version `version`.

    From `EPOCH_PER_TRANSACTION` on, the record bumps the epoch. If the epoch is already the highest
    that a producer may have, the record also reserves a new producer id.
    """
    bumps = version >= EPOCH_PER_TRANSACTION
    fresh = state.new_producer_id() if bumps and transaction.exhausted else NO_PRODUCER_ID
    value = transaction.value(
        TxnState.PREPARE_COMMIT if commit else TxnState.PREPARE_ABORT, now.wall
    )
    value.next_producer_id = fresh
    value.client_transaction_version = version
    if transaction.state is not TxnState.ONGOING:
        value.transaction_start_timestamp_ms = now.wall
    if bumps:
        transaction.next_last_epoch = transaction.epoch
        value.producer_epoch = min(transaction.epoch + 1, MAX_EPOCH)
    return value


def _prepare(
    state: TransactionsState, transaction: Transaction, value: TransactionLogValue
) -> Effects:
    """Write the Prepare record. The markers are sent once it is committed.

    The record may exceed max.message.bytes: a transaction that was allowed to start must be able to
    end.
    """
    effects = Effects()
    effects.divisible = True
    order = markers(transaction.transactional_id, value)
    state.write(effects, transaction.transactional_id, value)
    return effects.order(order)


def abort(state: TransactionsState, transaction: Transaction, now: Now) -> Effects:
    """Abort an ongoing transaction, and fence its producer by bumping the epoch.

    Raises `KafkaError` if a new producer id is needed and none is available.
    """
    version = state.version()
    if version < EPOCH_PER_TRANSACTION:
        version = 0
    value = _outcome(state, transaction, now, commit=False, version=version)
    if not version:
        transaction.next_last_epoch = NO_EPOCH
        value.producer_epoch = min(transaction.epoch + 1, MAX_EPOCH)
    return _prepare(state, transaction, value)


def complete(state: TransactionsState, done: SendMarkers, now: Now) -> Effects:
    """Write the Complete record once all partitions have their markers.

    Does nothing if the transaction's state has changed meanwhile. A failed write is retried.
    """
    effects = Effects()
    effects.divisible = True
    transaction = state.transactions.get(done.transactional_id)
    if (
        transaction is None
        or transaction.state not in PREPARED
        or (transaction.producer_id, transaction.epoch) != (done.producer_id, done.producer_epoch)
    ):
        return effects
    committed = transaction.state is TxnState.PREPARE_COMMIT
    value = transaction.value(
        TxnState.COMPLETE_COMMIT if committed else TxnState.COMPLETE_ABORT, now.wall
    )
    value.transaction_partitions = []
    bumps = transaction.client_version >= EPOCH_PER_TRANSACTION
    if bumps and transaction.next_producer_id != NO_PRODUCER_ID:
        value.producer_id, value.producer_epoch = transaction.next_producer_id, 0
    value.next_producer_id = NO_PRODUCER_ID
    state.write(effects, transaction.transactional_id, value)
    effects.refused = lambda _: _retry_complete(done, now)
    return effects


def _retry_complete(done: SendMarkers, now: Now) -> Effects:
    return Effects().set_timer(CompleteTimer(done), now.monotonic + COMPLETE_AGAIN_MS)
