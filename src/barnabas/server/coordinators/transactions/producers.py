"""Handles InitProducerId with a transactional id.

The producer gets a producer id, and an epoch that fences all earlier producers with that
transactional id. An epoch is *exhausted* if it is the highest that a producer may have.
"""

from typing import TYPE_CHECKING

from barnabas.server.coordinators.core.effects import Effects, Now, Ticket
from barnabas.server.coordinators.transactions.end import abort
from barnabas.server.coordinators.transactions.transaction import (
    IDLE_STATES,
    NO_EPOCH,
    NO_PRODUCER_ID,
    PREPARED,
    UNLIMITED_MS,
    Transaction,
    TxnState,
    id_weight,
    is_exhausted,
)
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.init_producer_id_response import InitProducerIdResponse

if TYPE_CHECKING:
    from barnabas.server.coordinators.transactions.state import TransactionsState
    from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest


def refuse_init(error: ErrorCode) -> InitProducerIdResponse:
    """An InitProducerId error response."""
    return InitProducerIdResponse(error_code=error, producer_id=-1, producer_epoch=-1)


def init_producer_id(
    state: TransactionsState, request: InitProducerIdRequest, ticket: Ticket, now: Now
) -> Effects:
    """Handle an InitProducerId with a transactional id (KIP-98, KIP-360, KIP-890, KIP-939).

    Raises `KafkaError` if a new producer id is needed and none is available, or if a new
    transactional id would exceed the memory limit.
    """
    error = _check(state, request)
    if error:
        return Effects().reply(ticket, refuse_init(error))
    transactional_id = request.transactional_id or ""
    transaction = state.transactions.get(transactional_id)
    if transaction is None:
        state.account.allowance.admit(*id_weight(transactional_id), known=False)
        transaction = Transaction(transactional_id)
        transaction.producer_id = state.new_producer_id()
        # An epoch in the request is ignored for a new transactional id.
        return _begin(state, transaction, request, (transaction.producer_id, 0), ticket, now)
    # Check for a Prepare state before the producer id. The response to EndTxn may have given the
    # producer a new id, which is not current until the transaction is complete.
    if transaction.state in PREPARED:
        return Effects().reply(ticket, refuse_init(ErrorCode.CONCURRENT_TRANSACTIONS))
    if not _is_valid_producer(transaction, request):
        return Effects().reply(ticket, refuse_init(ErrorCode.PRODUCER_FENCED))
    if transaction.state in IDLE_STATES:
        return _bump(state, transaction, request, ticket, now)
    effects = Effects()
    if transaction.state is TxnState.ONGOING:
        # Fence the former producer and abort its transaction. The client retries until that is
        # done.
        effects = abort(state, transaction, now)
    return effects.reply(ticket, refuse_init(ErrorCode.CONCURRENT_TRANSACTIONS))


def _check(state: TransactionsState, request: InitProducerIdRequest) -> ErrorCode:
    settings = state.settings
    if not request.transactional_id:
        return ErrorCode.INVALID_REQUEST
    if request.enable2_pc and not settings.two_phase_commit:
        return ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    if request.keep_prepared_txn:
        return ErrorCode.UNSUPPORTED_VERSION
    if not request.enable2_pc and not 0 < request.transaction_timeout_ms <= settings.max_timeout_ms:
        return ErrorCode.INVALID_TRANSACTION_TIMEOUT
    return ErrorCode.NONE


def _names_producer(request: InitProducerIdRequest) -> bool:
    """Whether the request carries a producer id (KIP-360)."""
    return request.producer_id != NO_PRODUCER_ID


def _is_valid_producer(transaction: Transaction, request: InitProducerIdRequest) -> bool:
    """Whether the request may act on this transactional id.

    It may if it has no producer id, the current one, or the previous one with an exhausted epoch.
    """
    return (
        not _names_producer(request)
        or transaction.epoch == NO_EPOCH
        or request.producer_id == transaction.producer_id
        or (
            request.producer_id == transaction.previous_producer_id
            and is_exhausted(request.producer_epoch)
        )
    )


def _bump(
    state: TransactionsState,
    transaction: Transaction,
    request: InitProducerIdRequest,
    ticket: Ticket,
    now: Now,
) -> Effects:
    """Give the producer the next epoch, or a new producer id if the epoch is exhausted.

    A retry gets the same epoch as the original request.
    """
    producer_id, epoch = transaction.producer_id, transaction.epoch
    requested_epoch = request.producer_epoch if _names_producer(request) else None
    last = NO_EPOCH if requested_epoch is None else epoch
    if requested_epoch is None or requested_epoch == epoch:
        given = (producer_id, epoch + 1)
        if transaction.exhausted:
            given = (state.new_producer_id(), 0)
    elif transaction.exhausted:
        # Kafka 4.3.1 returns this error too, even for a retry. A new instance of the producer,
        # which sends no epoch, succeeds.
        return Effects().reply(ticket, refuse_init(ErrorCode.UNKNOWN_SERVER_ERROR))
    elif requested_epoch == transaction.last_epoch:
        given, last = (producer_id, epoch), requested_epoch
    else:
        return Effects().reply(ticket, refuse_init(ErrorCode.PRODUCER_FENCED))
    return _begin(state, transaction, request, given, ticket, now, last)


def _begin(
    state: TransactionsState,
    transaction: Transaction,
    request: InitProducerIdRequest,
    given: tuple[int, int],
    ticket: Ticket,
    now: Now,
    last_epoch: int = NO_EPOCH,
) -> Effects:
    """Store the transactional id's new (producer id, epoch), the argument `given`, and respond."""
    effects = Effects()
    value = transaction.value(TxnState.EMPTY, now.wall)
    value.producer_id, value.producer_epoch = given
    value.transaction_timeout_ms = (
        UNLIMITED_MS if request.enable2_pc else request.transaction_timeout_ms
    )
    value.transaction_start_timestamp_ms = -1
    transaction.next_last_epoch = last_epoch
    state.write(effects, transaction.transactional_id, value)
    response = InitProducerIdResponse(producer_id=given[0], producer_epoch=given[1])
    return effects.reply(ticket, response)
