"""DescribeQuorum (key 55), versions 0-2; broker and controller listeners (KIP-595).

v1 adds the time of each replica's last fetch (KIP-836). v2 adds directory ids, the voters'
listeners and error messages (KIP-853).

Top-level error: CLUSTER_AUTHORIZATION_FAILED. Errors for each partition: NOT_LEADER_OR_FOLLOWER,
and UNKNOWN_TOPIC_OR_PARTITION unless the request names only the metadata partition.
"""

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.handlers.common.quorum_access import quorum_of
from barnabas.server.metadata_store.raft.types import METADATA_PARTITION, METADATA_TOPIC
from barnabas.wire import uuids
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.describe_quorum_request import DescribeQuorumRequest
from barnabas.wire.messages.describe_quorum_response import (
    DescribeQuorumResponse,
    PartitionData,
    TopicData,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


def handle(
    broker: Broker, request: Request, message: DescribeQuorumRequest
) -> DescribeQuorumResponse:
    """Describe the metadata log's leader, epoch and high watermark, and each replica's progress."""
    try:
        quorum = quorum_of(broker, request, Operation.DESCRIBE)
    except KafkaError as error:
        return DescribeQuorumResponse(error.code, error.message)
    requested = [(t.topic_name, p.partition_index) for t in message.topics for p in t.partitions]
    if requested != [(METADATA_TOPIC, METADATA_PARTITION)] or len(message.topics) != 1:
        return _unknown(message)
    response = quorum.reads.describe_quorum()
    if request.api_version < 2:
        _strip_v2_fields(response)
    return response


def _strip_v2_fields(response: DescribeQuorumResponse) -> None:
    """Remove the fields that only version 2 has."""
    response.nodes = []
    for topic in response.topics:
        for partition in topic.partitions:
            for replica in (*partition.current_voters, *partition.observers):
                replica.replica_directory_id = uuids.ZERO


def _unknown(message: DescribeQuorumRequest) -> DescribeQuorumResponse:
    def partition(index: int) -> PartitionData:
        return PartitionData(
            index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "This is not the metadata partition."
        )

    return DescribeQuorumResponse(
        topics=[
            TopicData(t.topic_name, [partition(p.partition_index) for p in t.partitions])
            for t in message.topics
        ]
    )
