"""Builds and reads the quorum's requests and responses.

They are Kafka's messages, which have lists of topics and partitions. In the quorum each message has
exactly one entry, the metadata partition.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from barnabas.server.metadata_store.raft.types import (
    METADATA_PARTITION,
    METADATA_TOPIC,
    METADATA_TOPIC_ID,
    NO_NODE,
    Endpoint,
    OffsetAndEpoch,
    ReplicaKey,
)
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages import (
    begin_quorum_epoch_request,
    begin_quorum_epoch_response,
    end_quorum_epoch_request,
    end_quorum_epoch_response,
    fetch_request,
    fetch_snapshot_request,
    vote_request,
    vote_response,
)


class LeaderView(NamedTuple):
    """The leader and epoch reported in a response."""

    leader_id: int
    epoch: int
    endpoints: tuple[Endpoint, ...]


def partition_of(request: Any) -> Any:
    """The partition entry of a request or response; None unless it is the metadata partition alone."""
    if len(request.topics) != 1 or len(request.topics[0].partitions) != 1:
        return None
    partition = request.topics[0].partitions[0]
    if request.topics[0].topic_name != METADATA_TOPIC:
        return None
    return partition if partition.partition_index == METADATA_PARTITION else None


def build_vote_request(
    cluster_id: str,
    voter: ReplicaKey,
    own: ReplicaKey,
    epoch: int,
    last: OffsetAndEpoch,
    *,
    pre_vote: bool,
) -> vote_request.VoteRequest:
    """A Vote request; `last` is the end of the candidate's log."""
    partition = vote_request.PartitionData(
        partition_index=METADATA_PARTITION,
        replica_epoch=epoch,
        replica_id=own.id,
        replica_directory_id=own.directory_id,
        voter_directory_id=voter.directory_id,
        last_offset_epoch=last.epoch,
        last_offset=last.offset,
        pre_vote=pre_vote,
    )
    topic = vote_request.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    return vote_request.VoteRequest(cluster_id=cluster_id, voter_id=voter.id, topics=[topic])


def build_vote_response(
    error: ErrorCode, leader: LeaderView, version: int, *, granted: bool
) -> vote_response.VoteResponse:
    """The response to a Vote request for the metadata partition."""
    partition = vote_response.PartitionData(
        partition_index=METADATA_PARTITION,
        error_code=error,
        leader_id=leader.leader_id,
        leader_epoch=leader.epoch,
        vote_granted=granted,
    )
    topic = vote_response.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    response = vote_response.VoteResponse(topics=[topic])
    if version >= 1:
        response.node_endpoints = [
            vote_response.NodeEndpoint(node_id=leader.leader_id, host=e.host, port=e.port)
            for e in leader.endpoints[:1]
        ]
    return response


def build_begin_epoch_request(
    cluster_id: str, voter: ReplicaKey, leader_id: int, epoch: int, endpoints: Sequence[Endpoint]
) -> begin_quorum_epoch_request.BeginQuorumEpochRequest:
    """A BeginQuorumEpoch request, which announces a new leader."""
    partition = begin_quorum_epoch_request.PartitionData(
        partition_index=METADATA_PARTITION,
        voter_directory_id=voter.directory_id,
        leader_id=leader_id,
        leader_epoch=epoch,
    )
    topic = begin_quorum_epoch_request.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    return begin_quorum_epoch_request.BeginQuorumEpochRequest(
        cluster_id=cluster_id,
        voter_id=voter.id,
        topics=[topic],
        leader_endpoints=[
            begin_quorum_epoch_request.LeaderEndpoint(name=e.listener, host=e.host, port=e.port)
            for e in endpoints
        ],
    )


def build_begin_epoch_response(
    error: ErrorCode, leader: LeaderView, version: int
) -> begin_quorum_epoch_response.BeginQuorumEpochResponse:
    """The response to BeginQuorumEpoch."""
    partition = begin_quorum_epoch_response.PartitionData(
        partition_index=METADATA_PARTITION,
        error_code=error,
        leader_id=leader.leader_id,
        leader_epoch=leader.epoch,
    )
    topic = begin_quorum_epoch_response.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    response = begin_quorum_epoch_response.BeginQuorumEpochResponse(topics=[topic])
    if version >= 1:
        response.node_endpoints = [
            begin_quorum_epoch_response.NodeEndpoint(
                node_id=leader.leader_id, host=e.host, port=e.port
            )
            for e in leader.endpoints[:1]
        ]
    return response


def build_end_epoch_request(
    cluster_id: str,
    leader_id: int,
    epoch: int,
    successors: Sequence[ReplicaKey],
    endpoints: Sequence[Endpoint],
) -> end_quorum_epoch_request.EndQuorumEpochRequest:
    """An EndQuorumEpoch request; `successors` are in order of preference."""
    partition = end_quorum_epoch_request.PartitionData(
        partition_index=METADATA_PARTITION,
        leader_id=leader_id,
        leader_epoch=epoch,
        preferred_successors=[key.id for key in successors],
        preferred_candidates=[
            end_quorum_epoch_request.ReplicaInfo(
                candidate_id=key.id, candidate_directory_id=key.directory_id
            )
            for key in successors
        ],
    )
    topic = end_quorum_epoch_request.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    return end_quorum_epoch_request.EndQuorumEpochRequest(
        cluster_id=cluster_id,
        topics=[topic],
        leader_endpoints=[
            end_quorum_epoch_request.LeaderEndpoint(name=e.listener, host=e.host, port=e.port)
            for e in endpoints
        ],
    )


def build_end_epoch_response(
    error: ErrorCode, leader: LeaderView, version: int
) -> end_quorum_epoch_response.EndQuorumEpochResponse:
    """The response to EndQuorumEpoch."""
    partition = end_quorum_epoch_response.PartitionData(
        partition_index=METADATA_PARTITION,
        error_code=error,
        leader_id=leader.leader_id,
        leader_epoch=leader.epoch,
    )
    topic = end_quorum_epoch_response.TopicData(topic_name=METADATA_TOPIC, partitions=[partition])
    response = end_quorum_epoch_response.EndQuorumEpochResponse(topics=[topic])
    if version >= 1:
        response.node_endpoints = [
            end_quorum_epoch_response.NodeEndpoint(
                node_id=leader.leader_id, host=e.host, port=e.port
            )
            for e in leader.endpoints[:1]
        ]
    return response


def build_fetch_request(
    cluster_id: str,
    own: ReplicaKey,
    epoch: int,
    log_end: OffsetAndEpoch,
    *,
    high_watermark: int,
    max_bytes: int,
    max_wait_ms: int,
) -> fetch_request.FetchRequest:
    """A Fetch request of version 15 or later.

    The leader takes it as proof that everything below `log_end` is durable, so sync before sending.
    """
    partition = fetch_request.FetchPartition(
        partition=METADATA_PARTITION,
        current_leader_epoch=epoch,
        fetch_offset=log_end.offset,
        last_fetched_epoch=log_end.epoch,
        replica_directory_id=own.directory_id,
        high_watermark=high_watermark,
    )
    return fetch_request.FetchRequest(
        cluster_id=cluster_id,
        replica_state=fetch_request.ReplicaState(replica_id=own.id),
        max_wait_ms=max_wait_ms,
        max_bytes=max_bytes,
        topics=[fetch_request.FetchTopic(METADATA_TOPIC, METADATA_TOPIC_ID, [partition])],
    )


def build_snapshot_request(
    cluster_id: str,
    own: ReplicaKey,
    epoch: int,
    snapshot: OffsetAndEpoch,
    *,
    position: int,
    max_bytes: int,
) -> fetch_snapshot_request.FetchSnapshotRequest:
    """A request for the part of a snapshot that begins at byte `position`."""
    partition = fetch_snapshot_request.PartitionSnapshot(
        partition=METADATA_PARTITION,
        current_leader_epoch=epoch,
        snapshot_id=fetch_snapshot_request.SnapshotId(snapshot.offset, snapshot.epoch),
        position=position,
        replica_directory_id=own.directory_id,
    )
    return fetch_snapshot_request.FetchSnapshotRequest(
        cluster_id=cluster_id,
        replica_id=own.id,
        max_bytes=max_bytes,
        topics=[fetch_snapshot_request.TopicSnapshot(METADATA_TOPIC, [partition])],
    )


def named_endpoints(endpoints: Sequence[Any]) -> tuple[Endpoint, ...]:
    """Convert the leader endpoints of a BeginQuorumEpoch or EndQuorumEpoch request."""
    return tuple(Endpoint(e.name, e.host, e.port) for e in endpoints)


def answered_leader(response: Any, partition: Any) -> LeaderView:
    """The leader reported in a response; `partition` has its id and epoch."""
    endpoints = tuple(
        Endpoint("", node.host, node.port)
        for node in response.node_endpoints
        if node.node_id == partition.leader_id
    )
    known = partition.leader_id >= 0
    return LeaderView(partition.leader_id if known else NO_NODE, partition.leader_epoch, endpoints)
