"""UnregisterBroker (key 64), version 0; broker and controller listeners (KIP-631).

Unlike Kafka, this refuses to unregister a broker that is running or holds replicas, unless the
request has the tagged field `FORCE`. A running broker that is unregistered by force serves nothing
until it restarts and registers again.

Errors: INVALID_REQUEST, BROKER_ID_NOT_REGISTERED, CLUSTER_AUTHORIZATION_FAILED.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.registration import check_unused, unregister
from barnabas.server.metadata.tags import get_tag
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.unregister_broker_request import UnregisterBrokerRequest
from barnabas.wire.messages.unregister_broker_response import UnregisterBrokerResponse
from barnabas.wire.private_tags import EVEN_IF_RUNNING, FORCE

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.metadata.controller.decision import Decision
    from barnabas.server.metadata.image import MetadataImage


async def handle(
    broker: Broker, request: Request, message: UnregisterBrokerRequest
) -> UnregisterBrokerResponse:
    """Remove a broker's registration."""
    if not broker.allowed.cluster(request, Operation.ALTER):
        return UnregisterBrokerResponse(
            error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            error_message="Cluster authorization failed.",
        )

    def decide(image: MetadataImage) -> Decision[None]:
        if (force := get_tag(message, FORCE)) in (None, EVEN_IF_RUNNING):
            check_unused(image, message.broker_id, may_run=force is not None)
        return unregister(image, broker.settings, message.broker_id)

    try:
        await broker.submit(decide)
    except KafkaError as error:
        return UnregisterBrokerResponse(error_code=error.code, error_message=error.message)
    return UnregisterBrokerResponse()
