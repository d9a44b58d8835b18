"""Splits batched requests for old brokers, which accept only one item per request.

FindCoordinator takes many keys from version 4 on (KIP-699), and OffsetFetch many groups from
version 8 on (KIP-709). Both came with Kafka 3.0. The client always builds the batched form. For an
older broker this module sends one request per item, and merges the responses.
"""

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from barnabas.wire.message import Message
from barnabas.wire.messages.find_coordinator_request import FindCoordinatorRequest
from barnabas.wire.messages.find_coordinator_response import Coordinator, FindCoordinatorResponse
from barnabas.wire.messages.offset_fetch_request import OffsetFetchRequest, OffsetFetchRequestTopic
from barnabas.wire.messages.offset_fetch_response import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)

Send: TypeAlias = Callable[[Message], Awaitable[Any]]


def must_split(request: Message, version: int) -> bool:
    """Whether `request` is batched and `version` is too old for that."""
    if isinstance(request, FindCoordinatorRequest):
        return version < 4 and bool(request.coordinator_keys)
    return isinstance(request, OffsetFetchRequest) and version < 8 and bool(request.groups)


async def send_split(request: Message, send: Send) -> Message:
    """Send a request for which `must_split` is true item by item, and merge the responses."""
    if isinstance(request, FindCoordinatorRequest):
        return await _find_coordinators(request, send)
    assert isinstance(request, OffsetFetchRequest)
    return await _fetch_offsets(request, send)


async def _find_coordinators(request: FindCoordinatorRequest, send: Send) -> Message:
    found = []
    for key in request.coordinator_keys:
        one: FindCoordinatorResponse = await send(FindCoordinatorRequest(key, request.key_type))
        found.append(
            Coordinator(key, one.node_id, one.host, one.port, one.error_code, one.error_message)
        )
    return FindCoordinatorResponse(coordinators=found)


async def _fetch_offsets(request: OffsetFetchRequest, send: Send) -> Message:
    groups = []
    for group in request.groups:
        wanted = None
        if group.topics is not None:
            wanted = [OffsetFetchRequestTopic(t.name, t.partition_indexes) for t in group.topics]
        one: OffsetFetchResponse = await send(
            OffsetFetchRequest(group.group_id, wanted, require_stable=request.require_stable)
        )
        topics = [
            OffsetFetchResponseTopics(
                topic.name,
                partitions=[
                    OffsetFetchResponsePartitions(
                        part.partition_index,
                        part.committed_offset,
                        part.committed_leader_epoch,
                        part.metadata,
                        part.error_code,
                    )
                    for part in topic.partitions
                ],
            )
            for topic in one.topics
        ]
        groups.append(OffsetFetchResponseGroup(group.group_id, topics, one.error_code))
    return OffsetFetchResponse(groups=groups)
