"""ListPartitionReassignments (key 46), version 0; broker and controller listeners (KIP-455).

Topics and partitions that do not exist are left out. Error: CLUSTER_AUTHORIZATION_FAILED.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.metadata.controller.reassignments import list_reassignments
from barnabas.server.scheduling.time_slicing import pieces
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsTopics,
)
from barnabas.wire.messages.list_partition_reassignments_response import (
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: ListPartitionReassignmentsRequest
) -> ListPartitionReassignmentsResponse:
    """List the ongoing reassignments, according to the committed metadata."""
    if broker.allowed.cluster(request, Operation.DESCRIBE):
        if message.topics is None:
            return await _of_all(broker)
        parts = (
            list_reassignments(broker.image, ListPartitionReassignmentsRequest(topics=[*chunk]))
            for chunk in pieces(message.topics)
        )
        found = await broker.slices.join(part.topics for part in parts)
        return ListPartitionReassignmentsResponse(error_message=None, topics=found)
    return ListPartitionReassignmentsResponse(
        error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        error_message="Cluster authorization failed.",
        topics=[
            OngoingTopicReassignment(
                topic.name, [OngoingPartitionReassignment(n) for n in topic.partition_indexes]
            )
            for topic in message.topics or ()
        ],
    )


async def _of_all(broker: Broker) -> ListPartitionReassignmentsResponse:
    image, found = broker.image, []
    async for topic in broker.slices.each(image.topics.by_name.values(), at_once=1):
        ongoing = []
        async for chunk in broker.slices.each(pieces([*topic.partitions]), at_once=1):
            asked = [ListPartitionReassignmentsTopics(topic.name, [*chunk])]
            part = list_reassignments(image, ListPartitionReassignmentsRequest(topics=asked))
            ongoing += [each for listed in part.topics for each in listed.partitions]
        if ongoing:
            found.append(OngoingTopicReassignment(topic.name, ongoing))
    return ListPartitionReassignmentsResponse(error_message=None, topics=found)
