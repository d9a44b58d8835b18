"""ControllerRegistration (key 70), version 0; controller listeners (KIP-919).

Errors: UNSUPPORTED_VERSION, NOT_CONTROLLER, CLUSTER_AUTHORIZATION_FAILED.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.controller_registration_request import ControllerRegistrationRequest
from barnabas.wire.messages.controller_registration_response import ControllerRegistrationResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: ControllerRegistrationRequest
) -> Message:
    """Record a controller's listeners and features."""
    if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
        return ControllerRegistrationResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    return await broker.controller_role.handle(message, request.api_version)
