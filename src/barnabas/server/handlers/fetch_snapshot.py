"""FetchSnapshot (key 59), versions 0-1; controller listeners (KIP-630, KIP-853).

v1 adds directory ids and the leader's address.

Top-level errors: CLUSTER_AUTHORIZATION_FAILED, INCONSISTENT_CLUSTER_ID, INVALID_REQUEST,
KAFKA_STORAGE_ERROR. Errors for the partition: UNKNOWN_TOPIC_OR_PARTITION, FENCED_LEADER_EPOCH,
UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER, SNAPSHOT_NOT_FOUND, POSITION_OUT_OF_RANGE.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.quorum_access import quorum_of
from barnabas.server.metadata_store.raft.types import METADATA_PARTITION, METADATA_TOPIC
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.fetch_snapshot_request import FetchSnapshotRequest
from barnabas.wire.messages.fetch_snapshot_response import (
    FetchSnapshotResponse,
    NodeEndpoint,
    PartitionSnapshot,
    TopicSnapshot,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: FetchSnapshotRequest
) -> FetchSnapshotResponse:
    """Return one chunk of a snapshot of the metadata log."""
    try:
        return await _read_snapshot(broker, request, message)
    except KafkaError as error:
        return FetchSnapshotResponse(error_code=error.code)
    except OSError:
        return FetchSnapshotResponse(error_code=ErrorCode.KAFKA_STORAGE_ERROR)


async def _read_snapshot(
    broker: Broker, request: Request, message: FetchSnapshotRequest
) -> FetchSnapshotResponse:
    reads = quorum_of(broker, request, Operation.CLUSTER_ACTION).reads
    if message.cluster_id is not None and message.cluster_id != broker.cluster_id:
        raise KafkaError(ErrorCode.INCONSISTENT_CLUSTER_ID)
    if len(message.topics) != 1 or len(message.topics[0].partitions) != 1:
        raise KafkaError(ErrorCode.INVALID_REQUEST)
    name, wanted = message.topics[0].name, message.topics[0].partitions[0]
    if (name, wanted.partition) != (METADATA_TOPIC, METADATA_PARTITION):
        unknown = PartitionSnapshot(wanted.partition, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        return FetchSnapshotResponse(topics=[TopicSnapshot(name, [unknown])])
    part = await reads.fetch_snapshot(message.replica_id, wanted, message.max_bytes)
    response = FetchSnapshotResponse(topics=[TopicSnapshot(name, [part])])
    leader = reads.leader()
    if request.api_version >= 1:
        response.node_endpoints = [
            NodeEndpoint(leader.leader_id, e.host, e.port) for e in leader.endpoints[:1]
        ]
    return response
