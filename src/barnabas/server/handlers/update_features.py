"""UpdateFeatures (key 57), versions 0-2; broker and controller listeners (KIP-584, KIP-778).

v1 adds upgrade types and `validate_only`. v2 drops the results for single features. As in Kafka,
the `allow_downgrade` of v0 is ignored.

Any error fails the entire request, and nothing is changed. Errors: INVALID_UPDATE_VERSION,
CLUSTER_AUTHORIZATION_FAILED.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.feature_updates import Quorum, update_features
from barnabas.server.metadata_store.kraft.metadata_log import MetadataLog
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.update_features_request import UpdateFeaturesRequest
from barnabas.wire.messages.update_features_response import (
    UpdatableFeatureResult,
    UpdateFeaturesResponse,
)
from barnabas.wire.messages.voters_record import (
    VotersRecord,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: UpdateFeaturesRequest
) -> UpdateFeaturesResponse:
    """Set finalised levels of features."""
    if not broker.allowed.cluster(request, Operation.ALTER):
        return UpdateFeaturesResponse(
            error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            error_message="Cluster authorization failed.",
        )
    try:
        await broker.submit(
            lambda image: update_features(image, broker.settings, _quorum(broker), message)
        )
    except KafkaError as error:
        return UpdateFeaturesResponse(error_code=error.code, error_message=error.message)
    response = UpdateFeaturesResponse(error_message=None)
    if request.api_version <= 1:
        response.results = [
            UpdatableFeatureResult(update.feature, ErrorCode.NONE, ErrorCode.NONE.name)
            for update in message.feature_updates
        ]
    return response


def _quorum(broker: Broker) -> Quorum:
    """The quorum's state for checking an upgrade. Without a KRaft quorum, kraft.version is 0."""
    store = broker.metadata
    return store.upgrade_view() if isinstance(store, MetadataLog) else Quorum(0, VotersRecord())
