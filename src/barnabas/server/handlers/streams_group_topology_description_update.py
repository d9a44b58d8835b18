"""StreamsGroupTopologyDescriptionUpdate (key 93), version 0; broker listeners (KIP-1331).

Kafka passes topology descriptions to a Java plugin, and refuses them if it has no plugin. Barnabas
has no such plugin, and never requests a description from a member.

The request always fails, with GROUP_AUTHORIZATION_FAILED or else UNSUPPORTED_VERSION.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.streams_groups import streams_groups_enabled
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.streams_group_topology_description_update_request import (
    StreamsGroupTopologyDescriptionUpdateRequest,
)
from barnabas.wire.messages.streams_group_topology_description_update_response import (
    StreamsGroupTopologyDescriptionUpdateResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def handle(
    broker: Broker, request: Request, message: StreamsGroupTopologyDescriptionUpdateRequest
) -> StreamsGroupTopologyDescriptionUpdateResponse:
    """Refuse the description."""
    if streams_groups_enabled(broker) and not broker.allowed.group(
        request, Operation.READ, message.group_id
    ):
        return StreamsGroupTopologyDescriptionUpdateResponse(
            0, ErrorCode.GROUP_AUTHORIZATION_FAILED
        )
    text = "This broker stores no topology descriptions."
    return StreamsGroupTopologyDescriptionUpdateResponse(0, ErrorCode.UNSUPPORTED_VERSION, text)
