"""AlterConfigs (key 33), versions 0-2; broker and controller listeners.

Replaces all dynamic configs of a resource. v2 is flexible.

Errors for each resource: INVALID_CONFIG, INVALID_REQUEST, UNKNOWN_TOPIC_OR_PARTITION,
BROKER_ID_NOT_REGISTERED, TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED,
POLICY_VIOLATION, GROUP_AUTHORIZATION_FAILED.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from barnabas.server.handlers.common.config_access import decide, for_controller, in_order
from barnabas.server.metadata.controller.configs import alter_configs
from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.image import MetadataImage
from barnabas.wire.messages.alter_configs_request import AlterConfigsRequest, AlterConfigsResource
from barnabas.wire.messages.alter_configs_response import (
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: AlterConfigsRequest
) -> AlterConfigsResponse:
    """Replace all dynamic configs of each resource."""
    resources = message.resources
    remaining, settled = await for_controller(
        broker, request, resources, None, AlterConfigsResourceResponse
    )
    settings, forwarded = broker.settings, request.via_broker

    def change(
        part: Sequence[AlterConfigsResource], image: MetadataImage
    ) -> Decision[AlterConfigsResponse]:
        chunk = AlterConfigsRequest(list(part), message.validate_only)
        return alter_configs(image, settings, chunk, forwarded=forwarded)

    def count(part: Sequence[AlterConfigsResource], image: MetadataImage) -> int:
        chunk = AlterConfigsRequest(list(part))
        return len(alter_configs(image, settings, chunk, forwarded=forwarded).records)

    message.resources = remaining
    responses = await decide(broker, request, message, change, count, AlterConfigsResourceResponse)
    return AlterConfigsResponse(responses=await in_order(broker, settled, responses))
