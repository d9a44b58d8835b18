"""EndTxn (key 26), versions 0-5; broker listeners (KIP-98).

v2 adds PRODUCER_FENCED, v3 is flexible, and v4 adds TRANSACTION_ABORTABLE. v5 returns the
producer's next epoch (KIP-890).

Errors: TRANSACTIONAL_ID_AUTHORIZATION_FAILED, INVALID_REQUEST, INVALID_PRODUCER_ID_MAPPING,
PRODUCER_FENCED (before v2 INVALID_PRODUCER_EPOCH), CONCURRENT_TRANSACTIONS, INVALID_TXN_STATE, and
coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.end_txn_request import EndTxnRequest
from barnabas.wire.messages.end_txn_response import EndTxnResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

FENCED_FROM: Final = 2
BUMPS_FROM: Final = 5
#: The transaction.version that a request implies: `PLAIN` before v5, and `BUMPING` from v5 on.
PLAIN, BUMPING = 0, 2


async def handle(broker: Broker, request: Request, message: EndTxnRequest) -> EndTxnResponse:
    """Commit or abort a transaction."""
    transactional_id = message.transactional_id
    if not broker.allowed.resource(
        request, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id
    ):
        return EndTxnResponse(error_code=ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    version = BUMPING if request.api_version >= BUMPS_FROM else PLAIN
    try:
        if version == BUMPING:  # bumping the epoch may need a new producer id
            await broker.producer_ids.ready()
        response: EndTxnResponse = await broker.coordinators.transactions.ask(
            transactional_id,
            lambda shard, now, ticket: shard.end_transaction(message, version, ticket, now),
        )
    except KafkaError as error:
        return EndTxnResponse(error_code=error.code)
    if response.error_code == ErrorCode.PRODUCER_FENCED and request.api_version < FENCED_FROM:
        response.error_code = ErrorCode.INVALID_PRODUCER_EPOCH
    return response
