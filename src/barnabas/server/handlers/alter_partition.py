"""AlterPartition (key 56), versions 2-3; controller listeners (KIP-497).

v3 adds the broker epochs of the ISR's members (KIP-903).

Top-level errors: STALE_BROKER_EPOCH, NOT_CONTROLLER, CLUSTER_AUTHORIZATION_FAILED. The errors for
each partition are listed in `metadata/controller/isr_changes.py`.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.alter_partition_request import AlterPartitionRequest
from barnabas.wire.messages.alter_partition_response import AlterPartitionResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(broker: Broker, request: Request, message: AlterPartitionRequest) -> Message:
    """Shrink or expand ISRs as their leader proposes."""
    if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
        return AlterPartitionResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    return await broker.controller_role.handle(message, request.api_version)
