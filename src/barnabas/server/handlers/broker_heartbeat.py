"""BrokerHeartbeat (key 63), versions 0-2; controller listeners (KIP-631).

v1 adds the broker's offline log directories, and v2 its cordoned log directories.

Errors: STALE_BROKER_EPOCH, NOT_CONTROLLER, CLUSTER_AUTHORIZATION_FAILED.
"""

from typing import TYPE_CHECKING, cast

from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.broker_heartbeat_request import BrokerHeartbeatRequest
from barnabas.wire.messages.broker_heartbeat_response import BrokerHeartbeatResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(broker: Broker, request: Request, message: BrokerHeartbeatRequest) -> Message:
    """Renew a broker's session, and decide whether to fence it, unfence it or let it shut down."""
    if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
        return BrokerHeartbeatResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    response = cast(BrokerHeartbeatResponse, await broker.controller_role.handle(message))
    if not response.error_code:
        broker.controller_role.fast_fencing.heard(message.broker_id, request.connection)
    return response
