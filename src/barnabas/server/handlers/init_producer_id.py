"""InitProducerId (key 22), versions 0-5; broker listeners (KIP-98).

Without a transactional id, every request gets a new producer id with epoch 0.

v2 is flexible, and v3 adds the caller's current producer id and epoch (KIP-360). v4 adds
PRODUCER_FENCED, and v5 adds TRANSACTION_ABORTABLE.

Errors: CLUSTER_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, INVALID_REQUEST,
INVALID_TRANSACTION_TIMEOUT, CONCURRENT_TRANSACTIONS, PRODUCER_FENCED (before v4
INVALID_PRODUCER_EPOCH), and coordinator errors such as NOT_COORDINATOR.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.coordinators.transactions.producers import refuse_init
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.init_producer_id_request import InitProducerIdRequest
from barnabas.wire.messages.init_producer_id_response import InitProducerIdResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

FENCED_FROM: Final = 4


async def handle(
    broker: Broker, request: Request, message: InitProducerIdRequest
) -> InitProducerIdResponse:
    """Allocate a producer id. With a transactional id, also fence all earlier epochs."""
    denied = _denied(broker, request, message.transactional_id)
    if denied:
        return refuse_init(denied)
    if (message.producer_id == -1) != (message.producer_epoch == -1):
        return refuse_init(ErrorCode.INVALID_REQUEST)
    try:
        if message.transactional_id is None:
            return InitProducerIdResponse(
                producer_id=await broker.producer_ids.next(), producer_epoch=0
            )
        await broker.producer_ids.ready()
        response: InitProducerIdResponse = await broker.coordinators.transactions.ask(
            message.transactional_id,
            lambda shard, now, ticket: shard.init_producer_id(message, ticket, now),
        )
    except KafkaError as error:
        return refuse_init(error.code)
    if response.error_code == ErrorCode.PRODUCER_FENCED and request.api_version < FENCED_FROM:
        response.error_code = ErrorCode.INVALID_PRODUCER_EPOCH
    return response


def _denied(broker: Broker, request: Request, transactional_id: str | None) -> ErrorCode:
    if transactional_id is not None:
        if broker.allowed.resource(
            request, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id
        ):
            return ErrorCode.NONE
        return ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    if broker.allowed.any_topic(request, Operation.WRITE) or broker.allowed.cluster(
        request, Operation.IDEMPOTENT_WRITE
    ):
        return ErrorCode.NONE
    return ErrorCode.CLUSTER_AUTHORIZATION_FAILED
