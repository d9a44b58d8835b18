"""UnregisterController (key 94), version 0; broker and controller listeners (KIP-1312).

Errors: CLUSTER_AUTHORIZATION_FAILED, INVALID_REQUEST for the active controller,
CONTROLLER_ID_NOT_REGISTERED, UNSUPPORTED_VERSION below metadata.version 4.4-IV2.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.registration import unregister_controller
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.unregister_controller_request import UnregisterControllerRequest
from barnabas.wire.messages.unregister_controller_response import UnregisterControllerResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: UnregisterControllerRequest
) -> UnregisterControllerResponse:
    """Remove a controller's registration, so that its feature levels stop limiting upgrades."""
    if not broker.allowed.cluster(request, Operation.ALTER):
        return UnregisterControllerResponse(
            error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            error_message="Cluster authorization failed.",
        )
    try:
        await broker.submit(
            lambda image: unregister_controller(image, broker.settings, message.controller_id)
        )
    except KafkaError as error:
        return UnregisterControllerResponse(error_code=error.code, error_message=error.message)
    return UnregisterControllerResponse()
