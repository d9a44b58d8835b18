"""IncrementalAlterConfigs (key 44), versions 0-1; broker and controller listeners (KIP-339).

The node that receives the request changes logger levels itself. The controller decides on all other
configs. v1 is flexible.

Errors for each resource: INVALID_CONFIG, INVALID_REQUEST, UNKNOWN_TOPIC_OR_PARTITION,
BROKER_ID_NOT_REGISTERED, TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED,
POLICY_VIOLATION, GROUP_AUTHORIZATION_FAILED, UNSUPPORTED_VERSION.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from barnabas.server.handlers.common import log_levels
from barnabas.server.handlers.common.config_access import decide, for_controller, in_order
from barnabas.server.metadata.controller.configs import incremental_alter_configs
from barnabas.server.metadata.controller.decision import Decision
from barnabas.server.metadata.image import MetadataImage
from barnabas.wire.messages.incremental_alter_configs_request import (
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from barnabas.wire.messages.incremental_alter_configs_response import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: IncrementalAlterConfigsRequest
) -> IncrementalAlterConfigsResponse:
    """Apply SET, DELETE, APPEND and SUBTRACT operations to individual configs."""
    resources = message.resources

    def change_levels(resource: AlterConfigsResource) -> None:
        log_levels.check(resource.configs)
        if not message.validate_only:
            log_levels.apply(resource.configs)
            broker.recorder.follow_level()

    left, settled = await for_controller(
        broker, request, resources, change_levels, AlterConfigsResourceResponse
    )
    settings, forwarded = broker.settings, request.via_broker

    def change(
        part: Sequence[AlterConfigsResource], image: MetadataImage
    ) -> Decision[IncrementalAlterConfigsResponse]:
        asked = IncrementalAlterConfigsRequest(list(part), message.validate_only)
        return incremental_alter_configs(image, settings, asked, forwarded=forwarded)

    def count(part: Sequence[AlterConfigsResource], image: MetadataImage) -> int:
        asked = IncrementalAlterConfigsRequest(list(part))
        return len(incremental_alter_configs(image, settings, asked, forwarded=forwarded).records)

    message.resources = left
    answers = await decide(broker, request, message, change, count, AlterConfigsResourceResponse)
    return IncrementalAlterConfigsResponse(responses=await in_order(broker, settled, answers))
