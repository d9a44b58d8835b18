"""WriteTxnMarkers (key 27), versions 1-2; broker listeners.

Transaction coordinators and admin clients send this request. It needs ClusterAction or Alter on the
cluster. v2 adds the transaction's version (KIP-1228).

Errors for each partition: CLUSTER_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION,
NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR, NOT_ENOUGH_REPLICAS, REQUEST_TIMED_OUT,
INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED.
"""

from typing import TYPE_CHECKING, TypeAlias

from barnabas.security.operations import Operation
from barnabas.server.coordinators.markers import AppendedMarkers, Marker, Sender
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.write_txn_markers_request import (
    WritableTxnMarker,
    WriteTxnMarkersRequest,
)
from barnabas.wire.messages.write_txn_markers_response import (
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
)
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

Errors: TypeAlias = dict[TopicPartition, ErrorCode]


async def handle(
    broker: Broker, request: Request, message: WriteTxnMarkersRequest
) -> WriteTxnMarkersResponse:
    """Write commit or abort markers to the partitions that this broker leads."""
    allowed = broker.allowed.cluster
    denied = not (allowed(request, Operation.ALTER) or allowed(request, Operation.CLUSTER_ACTION))
    from_broker = len(broker.image.cluster.brokers) > 1 and allowed(
        request, Operation.CLUSTER_ACTION
    )
    sender = Sender.OTHER_BROKER if from_broker else Sender.CLIENT
    slices = broker.slices
    # All markers are appended before any is awaited, so that they are replicated together.
    appended: list[tuple[int, AppendedMarkers]] = []
    async for each in slices.each(message.markers):
        places: Errors = {}
        async for topic in slices.each(each.topics):
            async for index in slices.each(topic.partition_indexes):
                places[topic.name, index] = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        markers = AppendedMarkers(places, [])
        if not denied:
            markers = await broker.coordinators.markers.append(_marker(each), places, sender)
        if places:
            appended.append((each.producer_id, markers))
    results: dict[int, Errors] = {}
    async for producer_id, markers in slices.each(appended):
        errors = await markers.committed()
        merged = results.setdefault(producer_id, errors)
        if merged is not errors:
            async for place in slices.each(errors):
                merged[place] = errors[place]
    return WriteTxnMarkersResponse(
        [await _result(broker, *result) async for result in slices.each(results.items())]
    )


def _marker(marker: WritableTxnMarker) -> Marker:
    return Marker(
        marker.producer_id,
        marker.producer_epoch,
        marker.transaction_result,
        marker.coordinator_epoch,
        marker.transaction_version,
    )


async def _result(broker: Broker, producer_id: int, errors: Errors) -> WritableTxnMarkerResult:
    topics: dict[str, WritableTxnMarkerTopicResult] = {}
    results: list[WritableTxnMarkerTopicResult] = []
    async for place in broker.slices.each(errors):
        topic = topics.get(place[0])
        if topic is None:
            topic = topics[place[0]] = WritableTxnMarkerTopicResult(place[0])
            results.append(topic)
        topic.partitions.append(WritableTxnMarkerPartitionResult(place[1], errors[place]))
    return WritableTxnMarkerResult(producer_id, results)
