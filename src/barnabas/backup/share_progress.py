"""Reads and writes the progress of share groups through the protocol.

The admin API gives only a group's start offset. Records are acknowledged out of order, so those
after the start offset have delivery states too, which are stored as *ranges* of offsets with the
same state. The ranges come from the share coordinator, which requires the ClusterAction permission.
"""

from typing import Final, NamedTuple

from barnabas.backup.manifest import DeliveryRange, ShareProgress
from barnabas.client.cluster import Cluster
from barnabas.client.errors import broker_error, only
from barnabas.wire import uuids
from barnabas.wire.messages import read_share_group_state_request as read
from barnabas.wire.messages import read_share_group_state_summary_request as summary
from barnabas.wire.messages import write_share_group_state_request as write
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import FindCoordinatorResponse
from barnabas.wire.messages.read_share_group_state_response import ReadShareGroupStateResponse
from barnabas.wire.messages.read_share_group_state_summary_response import (
    ReadShareGroupStateSummaryResponse,
)
from barnabas.wire.messages.write_share_group_state_response import WriteShareGroupStateResponse

_SHARE_COORDINATOR: Final = 2


class _Stored(NamedTuple):
    """The coordinator of a share group's state in one partition, and the state's current epochs.

    A request that uses these epochs does not fence the partition's leader.
    """

    node: int
    state_epoch: int
    leader_epoch: int


async def with_ranges(cluster: Cluster, progress: ShareProgress, topic_id: bytes) -> ShareProgress:
    """Return `progress` with the start and ranges from its coordinator. Raises the client's errors."""

    async def attempt() -> ShareProgress:
        node, _, leader_epoch = await _stored(cluster, progress, topic_id)
        topic = read.ReadStateData(topic_id, [read.PartitionData(progress.partition, leader_epoch)])
        request = read.ReadShareGroupStateRequest(progress.group, [topic])
        response = await cluster.ask(request, ReadShareGroupStateResponse, node=node)
        state = only(only(response.results, "ReadShareGroupState").partitions, "its topic")
        _check(state.error_code, progress)
        ranges = tuple(
            DeliveryRange(
                b.first_offset, b.last_offset, b.delivery_state, b.delivery_count, b.unknown_tags
            )
            for b in state.state_batches
        )
        return progress._replace(start=state.start_offset, ranges=ranges)

    return await cluster.retrying(attempt)


async def write_ranges(cluster: Cluster, progress: ShareProgress, topic_id: bytes) -> None:
    """Write the ranges of `progress` to its coordinator. Raises the client's errors.

    The group's start offset must have been set already.
    """

    async def attempt() -> None:
        node, state_epoch, leader_epoch = await _stored(cluster, progress, topic_id)
        part = write.PartitionData(
            progress.partition, state_epoch, leader_epoch, progress.start, progress.finished
        )
        part.state_batches = progress.batches(write.StateBatch)
        topics = [write.WriteStateData(topic_id, [part])]
        request = write.WriteShareGroupStateRequest(progress.group, topics)
        response = await cluster.ask(request, WriteShareGroupStateResponse, node=node)
        result = only(only(response.results, "WriteShareGroupState").partitions, "its topic")
        _check(result.error_code, progress)

    await cluster.retrying(attempt)


async def _stored(cluster: Cluster, progress: ShareProgress, topic_id: bytes) -> _Stored:
    key = f"{progress.group}:{uuids.to_text(topic_id)}:{progress.partition}"
    request = FindCoordinatorRequest(key_type=_SHARE_COORDINATOR, coordinator_keys=[key])
    response = await cluster.ask(request, FindCoordinatorResponse)
    found = only(response.coordinators, "FindCoordinator")
    _check(found.error_code, progress)
    topic = summary.ReadStateSummaryData(topic_id, [summary.PartitionData(progress.partition, 0)])
    asked = summary.ReadShareGroupStateSummaryRequest(progress.group, [topic])
    summaries = await cluster.ask(asked, ReadShareGroupStateSummaryResponse, node=found.node_id)
    state = only(only(summaries.results, "ReadShareGroupStateSummary").partitions, "its topic")
    _check(state.error_code, progress)
    return _Stored(found.node_id, state.state_epoch, max(state.leader_epoch, 0))


def _check(code: int, progress: ShareProgress) -> None:
    if code:
        raise broker_error(code, f"the state of share group {progress.group}", "ClusterAction")
