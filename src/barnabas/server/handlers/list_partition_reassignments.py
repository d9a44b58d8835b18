"""ListPartitionReassignments (key 46), version 0; broker and controller listeners (KIP-455).

Topics and partitions that do not exist are left out. Error: CLUSTER_AUTHORIZATION_FAILED.
A request with the tagged field `BALANCER_STATUS` gets the balancer's status instead.
"""

from collections.abc import Container
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.metadata.balancer.ledger import running_moves
from barnabas.server.metadata.balancer.survey import Policy
from barnabas.server.metadata.controller.reassignments import list_reassignments
from barnabas.server.scheduling.time_slicing import pieces
from barnabas.wire.balancer import BalancerStatus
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
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.private_tags import BALANCER_STATUS, encode_tag, find_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

#: The client id of kafka-reassign-partitions. That tool refuses to work while any reassignment is
#: listed, so the balancer's are hidden from it. They are cancelled when it starts its own.
KAFKAS_TOOL: Final = "reassign-partitions-tool"


async def handle(
    broker: Broker, request: Request, message: ListPartitionReassignmentsRequest
) -> ListPartitionReassignmentsResponse:
    """List the ongoing reassignments, according to the committed metadata."""
    if broker.allowed.cluster(request, Operation.DESCRIBE):
        if find_tag(message.unknown_tags, BALANCER_STATUS) is not None:
            return _balancer_status(broker)
        if message.topics is None:
            hidden = running_moves(broker.image) if request.client_id == KAFKAS_TOOL else ()
            return await _of_all(broker, hidden)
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


def _balancer_status(broker: Broker) -> ListPartitionReassignmentsResponse:
    balancer = broker.controller_role.balancer
    if not (status := balancer.status() if balancer else None):
        off = Policy.of(broker.config, broker.image).off
        status = BalancerStatus("off" if off else "idle", off)
    response = ListPartitionReassignmentsResponse(error_message=None)
    response.unknown_tags = encode_tag(BALANCER_STATUS, status.encode())
    return response


async def _of_all(
    broker: Broker, hidden: Container[TopicPartition]
) -> ListPartitionReassignmentsResponse:
    image, found = broker.image, []
    async for topic in broker.slices.each(image.topics.by_name.values(), at_once=1):
        ongoing = []
        async for chunk in broker.slices.each(pieces([*topic.partitions]), at_once=1):
            asked = [
                ListPartitionReassignmentsTopics(
                    topic.name, [n for n in chunk if (topic.name, n) not in hidden]
                )
            ]
            part = list_reassignments(image, ListPartitionReassignmentsRequest(topics=asked))
            ongoing += [each for listed in part.topics for each in listed.partitions]
        if ongoing:
            found.append(OngoingTopicReassignment(topic.name, ongoing))
    return ListPartitionReassignmentsResponse(error_message=None, topics=found)
