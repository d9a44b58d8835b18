"""Looks up offsets with ListOffsets, by time or by one of the special timestamps below."""

from collections.abc import Mapping
from typing import NamedTuple

from barnabas.client.cluster import Cluster
from barnabas.client.errors import ClientError, broker_error
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.list_offsets_request import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from barnabas.wire.messages.list_offsets_response import ListOffsetsResponse
from barnabas.wire.partitions import TopicPartition

LATEST = -1
"""The end of what a consumer may read."""
EARLIEST = -2
"""The start of the log."""
MAX_TIMESTAMP = -3
"""The record with the largest timestamp (KIP-734)."""
EARLIEST_LOCAL = -4
"""The first offset that is still on the broker's local disk (KIP-405)."""
LATEST_TIERED = -5
"""The last offset that is in remote storage (KIP-1005)."""
EARLIEST_PENDING_UPLOAD = -6
"""The first offset that has not been uploaded to remote storage yet (KIP-1023)."""


class OffsetAt(NamedTuple):
    """An offset and its record's timestamp.

    The offset is -1 if no record matches. The timestamp is -1 unless the lookup was by time.
    """

    offset: int
    timestamp: int
    leader_epoch: int


async def list_offsets(
    cluster: Cluster, wanted: Mapping[TopicPartition, int], *, read_committed: bool = False
) -> dict[TopicPartition, OffsetAt]:
    """Look up an offset in each partition, by a time (ms) or a special timestamp.

    For a time, the result is the first record with that timestamp or a later one. Raises
    `KafkaError` if the lookup fails for any partition.
    """
    found: dict[TopicPartition, OffsetAt] = {}

    async def attempt() -> None:
        try:
            missing = {name: at for name, at in wanted.items() if name not in found}
            for node, part in (await _by_leader(cluster, missing)).items():
                await _request_offsets(cluster, node, part, read_committed, found)
        except KafkaError, ClientError:
            await cluster.refresh(sorted({name[0] for name in wanted}))
            raise

    await cluster.retrying(attempt)
    return found


async def _by_leader(
    cluster: Cluster, wanted: Mapping[TopicPartition, int]
) -> dict[int, dict[TopicPartition, int]]:
    by_node: dict[int, dict[TopicPartition, int]] = {}
    for name, at in wanted.items():
        node = await cluster.leader(*name)
        by_node.setdefault(node, {})[name] = at
    return by_node


async def _request_offsets(
    cluster: Cluster,
    node: int,
    wanted: Mapping[TopicPartition, int],
    read_committed: bool,
    found: dict[TopicPartition, OffsetAt],
) -> None:
    request = offsets_request(wanted, read_committed, cluster.config.request_timeout_ms)
    # With the leader epoch set, a former leader refuses the request instead of returning a stale
    # offset (KIP-320).
    for topic in request.topics:
        for part in topic.partitions:
            part.current_leader_epoch = cluster.metadata.leader_epoch(
                topic.name, part.partition_index
            )
    failure: KafkaError | None = None
    answer = await cluster.ask(request, ListOffsetsResponse, node=node)
    results = offsets_of(answer)
    for name in wanted:
        result = results.get(name)
        if result is None or (isinstance(result, OffsetAt) and result.offset < -1):
            raise ClientError(
                f"ListOffsets: the response has no usable result for {name[0]}-{name[1]}"
            )
        if isinstance(result, KafkaError):
            failure = result
        else:
            found[name] = result
    if failure is not None:
        raise failure


def offsets_request(
    wanted: Mapping[TopicPartition, int], read_committed: bool, timeout_ms: int
) -> ListOffsetsRequest:
    """Build a ListOffsets request. `timeout_ms` limits the leader's lookups in remote storage."""
    topics: dict[str, list[ListOffsetsPartition]] = {}
    for (topic, partition), at in wanted.items():
        topics.setdefault(topic, []).append(
            ListOffsetsPartition(partition_index=partition, timestamp=at)
        )
    return ListOffsetsRequest(
        replica_id=-1,
        isolation_level=1 if read_committed else 0,
        topics=[ListOffsetsTopic(name=name, partitions=parts) for name, parts in topics.items()],
        timeout_ms=timeout_ms,
    )


def offsets_of(answer: ListOffsetsResponse) -> dict[TopicPartition, OffsetAt | KafkaError]:
    """Each partition's offset or error in a response."""
    found: dict[TopicPartition, OffsetAt | KafkaError] = {}
    for topic in answer.topics:
        for entry in topic.partitions:
            name = (topic.name, entry.partition_index)
            if entry.error_code == ErrorCode.NONE:
                found[name] = OffsetAt(entry.offset, entry.timestamp, entry.leader_epoch)
            else:
                found[name] = broker_error(entry.error_code, f"{name[0]}-{name[1]}")
    return found
