"""DescribeTransactions (key 65), version 0; broker listeners (KIP-664).

Topics that the client may not describe are left out.

Errors for each transactional id: TRANSACTIONAL_ID_AUTHORIZATION_FAILED, INVALID_REQUEST,
TRANSACTIONAL_ID_NOT_FOUND, and coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.core.effects import Effects
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.describe_transactions_request import DescribeTransactionsRequest
from barnabas.wire.messages.describe_transactions_response import (
    DescribeTransactionsResponse,
    TransactionState,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: DescribeTransactionsRequest
) -> DescribeTransactionsResponse:
    """Describe transactional ids. An id that is named twice is described once."""
    wanted = await broker.slices.distinct(message.transactional_ids)
    states = [
        await _describe(broker, request, each)
        async for each in broker.slices.each(wanted, at_once=1)
    ]
    return DescribeTransactionsResponse(transaction_states=states)


async def _describe(broker: Broker, request: Request, transactional_id: str) -> TransactionState:
    if not broker.allowed.resource(
        request, Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, transactional_id
    ):
        return TransactionState(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, transactional_id)
    if not transactional_id:
        return TransactionState(ErrorCode.INVALID_REQUEST, transactional_id)
    try:
        state: TransactionState = await broker.coordinators.transactions.ask(
            transactional_id,
            lambda shard, _, ticket: Effects().reply(ticket, shard.describe(transactional_id)),
        )
    except KafkaError as error:
        return TransactionState(error.code, transactional_id)
    state.topics = [
        topic
        async for topic in broker.slices.each(state.topics)
        if broker.allowed.visible(request, topic.topic)
    ]
    return state
