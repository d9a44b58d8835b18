"""ApiVersions (key 18), versions 0-5; broker and controller listeners.

v1 adds the throttle time. v3 is flexible, and adds the client's software (KIP-511) and the features
(KIP-584). v4 also lists features whose lowest level is 0. v5 adds the cluster and the node that the
client expects to reach (KIP-1242).

Errors:

- INVALID_REQUEST, if the name or version of the client software is illegal, or if the request gives
  only one of cluster and node.
- REBOOTSTRAP_REQUIRED, if the client has reached a different cluster or broker than it expects.
- UNSUPPORTED_VERSION, in a v0 response, for an unknown version of this API
  (`dispatch.unsupported_api_versions`).
"""

import re
from typing import TYPE_CHECKING, Final

import msgspec

from barnabas.server.metadata.features import KRAFT_VERSION, supported_features
from barnabas.server.storage.clock_watch import clock_tag
from barnabas.server.storage.ownership import IS_NODE, node_name
from barnabas.wire.apis import API
from barnabas.wire.errors import ErrorCode
from barnabas.wire.lineage import COPY_ID, ROLLBACKS
from barnabas.wire.messages.api_versions_request import ApiVersionsRequest
from barnabas.wire.messages.api_versions_response import (
    ApiVersion,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from barnabas.wire.private_tags import CLOCK, SAFE_OFFSET, encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

_SOFTWARE: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")


def handle(broker: Broker, request: Request, message: ApiVersionsRequest) -> ApiVersionsResponse:
    """List the APIs that this listener serves, and the cluster's feature levels."""
    if request.api_version >= 3 and not (
        _SOFTWARE.fullmatch(message.client_software_name)
        and _SOFTWARE.fullmatch(message.client_software_version)
    ):
        return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)
    if (message.cluster_id is None) != (message.node_id == -1):
        return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)
    checked = message.cluster_id is not None and not request.connection.on_controller
    if checked and (message.cluster_id, message.node_id) != (broker.cluster_id, broker.node_id):
        return ApiVersionsResponse(error_code=ErrorCode.REBOOTSTRAP_REQUIRED)
    image = broker.image
    # kraft.version is stored in the quorum's control records, not in the image (KIP-853).
    levels = image.features.levels() | {KRAFT_VERSION: broker.metadata.kraft_version}
    response = ApiVersionsResponse(
        api_keys=[
            ApiVersion(api.key, api.advertised_min, api.max_version)
            for api in map(API.__getitem__, request.connection.served_keys)
            # Some clients size a table by the highest key, and Kafka's tools print unknown ones.
            if not api.own or message.client_software_name == "barnabas"
        ],
        supported_features=[
            SupportedFeatureKey(name, levels.min, levels.max)
            for name, levels in supported_features().items()
            # Clients of v0-3 can't parse a lowest level of 0 (KIP-1022).
            if request.api_version >= 4 or levels.min > 0
        ],
        finalized_features_epoch=max(image.provenance.offset, 0),
        finalized_features=[
            FinalizedFeatureKey(name, level, level) for name, level in levels.items() if level > 0
        ],
    )
    if find_tag(message.unknown_tags, CLOCK) is not None:
        response.unknown_tags = clock_tag(broker.checked_clock)
    elif find_tag(message.unknown_tags, IS_NODE) == node_name(broker.cluster_id, broker.node_id):
        response.unknown_tags = encode_tag(IS_NODE)
    elif find_tag(message.unknown_tags, COPY_ID) is not None:
        response.unknown_tags = encode_tag(COPY_ID, broker.owned().copy_id.encode())
    elif find_tag(message.unknown_tags, ROLLBACKS) is not None:
        rollbacks = encode_tag(ROLLBACKS, msgspec.json.encode(broker.owned().rollbacks))
        response.unknown_tags = clock_tag(broker.checked_clock) + rollbacks
    elif find_tag(message.unknown_tags, SAFE_OFFSET) is not None:
        response.unknown_tags = encode_tag(SAFE_OFFSET)
    return response
