"""BrokerRegistration (key 62), versions 0-4; controller listeners (KIP-631).

v2 adds the broker's log directories. v3 adds the broker epoch of its last clean shutdown (KIP-966).

Errors: INCONSISTENT_CLUSTER_ID, DUPLICATE_BROKER_REGISTRATION, INVALID_REGISTRATION,
UNSUPPORTED_VERSION, BROKER_ID_NOT_REGISTERED, NOT_CONTROLLER, CLUSTER_AUTHORIZATION_FAILED.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.broker_registration_request import BrokerRegistrationRequest
from barnabas.wire.messages.broker_registration_response import BrokerRegistrationResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(broker: Broker, request: Request, message: BrokerRegistrationRequest) -> Message:
    """Register a broker process and give it an epoch."""
    if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
        return BrokerRegistrationResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    return await broker.controller_role.handle(message, request.api_version)
