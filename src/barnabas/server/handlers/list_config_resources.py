"""ListConfigResources (key 74), versions 0-1; broker listeners (KIP-1000, KIP-1142).

v0 lists only client metrics subscriptions. v1 lists the requested resource types, or all types if
the request names none.

Errors: UNSUPPORTED_VERSION (a resource type that the version does not know),
CLUSTER_AUTHORIZATION_FAILED.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.metadata.image.configs import (
    BROKER,
    BROKER_LOGGER,
    CLIENT_METRICS,
    GROUP,
    TOPIC,
)
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.list_config_resources_request import ListConfigResourcesRequest
from barnabas.wire.messages.list_config_resources_response import (
    ConfigResource,
    ListConfigResourcesResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

#: The resource types, in the order in which Kafka lists them.
_KINDS: Final = (GROUP, CLIENT_METRICS, BROKER_LOGGER, BROKER, TOPIC)


async def handle(
    broker: Broker, request: Request, message: ListConfigResourcesRequest
) -> ListConfigResourcesResponse:
    """List the resources that have configs.

    Groups and client metrics subscriptions are listed only if a config has been set on them.
    """
    if not broker.allowed.cluster(request, Operation.DESCRIBE_CONFIGS):
        return ListConfigResourcesResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    known = _KINDS if request.api_version >= 1 else (CLIENT_METRICS,)
    wanted = set(message.resource_types or known)
    if not wanted <= set(known):
        return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    return ListConfigResourcesResponse(
        config_resources=[
            ConfigResource(name, kind)
            for kind in known
            if kind in wanted
            async for name in broker.slices.each(_names(broker, request, kind))
        ]
    )


def _names(broker: Broker, request: Request, kind: int) -> Iterator[str]:
    image = broker.image
    if kind == TOPIC:
        broker.slices.expect(len(image.topics.by_name))
        yield from image.topics.by_name
    elif kind in (BROKER, BROKER_LOGGER):
        listener = request.connection.listener_name
        for registration in image.cluster.brokers.values():
            if registration.endpoint(listener) is not None:
                yield str(registration.id)
    else:
        broker.slices.expect(len(image.configs.resources))
        for resource_type, name in image.configs.resources:
            if resource_type == kind:
                yield name
