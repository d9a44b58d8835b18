"""DescribeCluster (key 60), versions 0-2; broker and controller listeners.

v1 adds the endpoint type (KIP-919), and v2 can include fenced brokers.

Errors: UNSUPPORTED_ENDPOINT_TYPE, MISMATCHED_ENDPOINT_TYPE, INVALID_REQUEST.
"""

from typing import TYPE_CHECKING, Final

import msgspec

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.metadata.controller.node_rules import releases
from barnabas.server.requests.authorization import CLUSTER_NAME, NOT_REQUESTED
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.describe_cluster_request import DescribeClusterRequest
from barnabas.wire.messages.describe_cluster_response import (
    DescribeClusterBroker,
    DescribeClusterResponse,
)
from barnabas.wire.private_tags import NODES, encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

BROKERS: Final = 1
CONTROLLERS: Final = 2


def handle(
    broker: Broker, request: Request, message: DescribeClusterRequest
) -> DescribeClusterResponse:
    """List the brokers or the controllers, with their addresses for the client's listener."""
    on_controller = request.connection.on_controller
    wanted = message.endpoint_type
    if wanted not in (BROKERS, CONTROLLERS):
        return _refuse(ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, f"Unsupported endpoint type {wanted}")
    if wanted != (CONTROLLERS if on_controller else BROKERS):
        return _refuse(
            ErrorCode.MISMATCHED_ENDPOINT_TYPE,
            "The request was sent to an endpoint of the wrong type",
        )
    if on_controller and not broker.allowed.cluster(request, Operation.ALTER):
        return _refuse(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "")
    operations = NOT_REQUESTED
    if message.include_cluster_authorized_operations:
        operations = 0
        if broker.allowed.cluster(request, Operation.DESCRIBE):
            operations = broker.allowed.operations(request, ResourceType.CLUSTER, CLUSTER_NAME)
    if on_controller:
        nodes = broker.controller_nodes(request.connection.listener_name)
    elif message.include_fenced_brokers:
        nodes = broker.nodes(request.connection, include_fenced=True)
    else:
        nodes = broker.nodes_to_list(request.connection)
    response = DescribeClusterResponse(
        endpoint_type=wanted,
        cluster_id=broker.cluster_id,
        controller_id=broker.metadata.controller.node_id
        if on_controller
        else broker.controller_for_clients(),
        brokers=[DescribeClusterBroker(n.id, n.host, n.port, n.rack, n.fenced) for n in nodes],
        cluster_authorized_operations=operations,
    )
    if find_tag(message.unknown_tags, NODES) is not None:
        extra, known = broker.image.cluster.nodes, releases(broker.image, broker.metadata.voter_ids)
        own = {
            "nodes": [*extra.items()],
            "releases": [(n, known[n]) for n in known if n not in extra],
        }
        response.unknown_tags = encode_tag(NODES, msgspec.json.encode(own))
    return response


def _refuse(code: ErrorCode, text: str) -> DescribeClusterResponse:
    # Kafka leaves the endpoint type at its default in an error response.
    return DescribeClusterResponse(error_code=code, error_message=text)
