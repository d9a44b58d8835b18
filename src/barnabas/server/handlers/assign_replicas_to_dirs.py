"""AssignReplicasToDirs (key 73), version 0; controller listeners (KIP-858).

Errors for each partition: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER.
Top-level errors: STALE_BROKER_EPOCH, UNSUPPORTED_VERSION, NOT_CONTROLLER,
CLUSTER_AUTHORIZATION_FAILED.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.wire.errors import ErrorCode
from barnabas.wire.message import Message
from barnabas.wire.messages.assign_replicas_to_dirs_request import AssignReplicasToDirsRequest
from barnabas.wire.messages.assign_replicas_to_dirs_response import AssignReplicasToDirsResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(broker: Broker, request: Request, message: AssignReplicasToDirsRequest) -> Message:
    """Record the log directories of a broker's replicas."""
    if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
        return AssignReplicasToDirsResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    return await broker.controller_role.handle(message, request.api_version)
