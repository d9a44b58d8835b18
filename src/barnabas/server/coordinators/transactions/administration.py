"""DescribeTransactions and ListTransactions (KIP-664, KIP-994, KIP-1152)."""

from typing import TYPE_CHECKING, NamedTuple

from barnabas.server.coordinators.transactions.transaction import (
    STATE_NAMES,
    Transaction,
    partitions_of,
)
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_transactions_response import TopicData
from barnabas.wire.messages.describe_transactions_response import TransactionState as Described
from barnabas.wire.messages.list_transactions_response import TransactionState as Listed

if TYPE_CHECKING:
    from barnabas.server.coordinators.core.effects import Now
    from barnabas.server.coordinators.transactions.state import TransactionsState


class Filters(NamedTuple):
    """The filters of a ListTransactions. An empty filter matches everything."""

    states: frozenset[str]
    producer_ids: frozenset[int]
    longer_than_ms: int
    """Match only transactions that started more than this long ago. Negative matches all."""


def describe(state: TransactionsState, transactional_id: str) -> Described:
    """Describe one transactional id. An unknown id gets the error TRANSACTIONAL_ID_NOT_FOUND."""
    transaction = state.transactions.get(transactional_id)
    if transaction is None:
        return Described(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, transactional_id)
    return Described(
        ErrorCode.NONE,
        transactional_id,
        STATE_NAMES[transaction.state],
        transaction.timeout_ms,
        transaction.start_ms,
        transaction.producer_id,
        transaction.epoch,
        [
            TopicData(schema.topic, schema.partition_ids)
            for schema in partitions_of(transaction.partitions)
        ],
    )


def list_transactions(state: TransactionsState, filters: Filters, now: Now) -> list[Listed]:
    """The transactional ids in `state` that match the filters."""
    return [
        Listed(name, transaction.producer_id, STATE_NAMES[transaction.state])
        for name, transaction in state.transactions.items()
        if _passes(transaction, filters, now)
    ]


def _passes(transaction: Transaction, filters: Filters, now: Now) -> bool:
    return (
        (not filters.producer_ids or transaction.producer_id in filters.producer_ids)
        and (not filters.states or STATE_NAMES[transaction.state] in filters.states)
        and (filters.longer_than_ms < 0 or now.wall - transaction.start_ms > filters.longer_than_ms)
    )
