"""AlterPartitionReassignments (key 45), versions 0-1; broker and controller listeners (KIP-455).

From v1 on, the request says whether the replication factor may change (KIP-860). The balancer's
own moves are cancelled first.

Errors for each partition: INVALID_REPLICA_ASSIGNMENT, INVALID_REPLICATION_FACTOR,
NO_REASSIGNMENT_IN_PROGRESS, UNKNOWN_TOPIC_OR_PARTITION. Top-level errors, which are repeated for
each partition: POLICY_VIOLATION, CLUSTER_AUTHORIZATION_FAILED.
"""

from itertools import chain
from typing import TYPE_CHECKING

from barnabas.security.operations import Operation
from barnabas.server.metadata.balancer.ledger import alter_for_user
from barnabas.server.metadata.controller.decision import MAX_RECORDS_PER_USER_OPERATION
from barnabas.server.requests.chunking import is_large, merged, partition_chunks
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
)
from barnabas.wire.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request


async def handle(
    broker: Broker, request: Request, message: AlterPartitionReassignmentsRequest
) -> AlterPartitionReassignmentsResponse:
    """Begin or cancel reassignments."""
    if not broker.allowed.cluster(request, Operation.ALTER):
        return _refused(
            message,
            KafkaError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "Cluster authorization failed."),
        )
    existing = 0
    async for topic in broker.slices.each(message.topics):
        async for each in broker.slices.each(topic.partitions):
            existing += broker.image.topics.partition(topic.name, each.partition_index) is not None
    if existing > MAX_RECORDS_PER_USER_OPERATION or not is_large(message):
        return await _alter(broker, message)
    responses = [
        await _alter(broker, part)
        async for part in broker.slices.each(partition_chunks(message), at_once=1)
    ]
    failed = next((response for response in responses if response.error_code), None)
    response = failed or responses[0]
    response.responses = await merged(
        broker.slices,
        chain.from_iterable(each.responses for each in responses),
        lambda topic: topic.name,
    )
    return response


async def _alter(
    broker: Broker, message: AlterPartitionReassignmentsRequest
) -> AlterPartitionReassignmentsResponse:
    if (balancer := broker.controller_role.balancer) is not None:
        balancer.disturb()
    try:
        return await broker.submit(lambda image: alter_for_user(image, broker.settings, message))
    except KafkaError as error:
        return _refused(message, error)


def _refused(
    message: AlterPartitionReassignmentsRequest, error: KafkaError
) -> AlterPartitionReassignmentsResponse:
    return AlterPartitionReassignmentsResponse(
        error_code=error.code,
        error_message=error.message,
        responses=[
            ReassignableTopicResponse(
                topic.name,
                [
                    ReassignablePartitionResponse(p.partition_index, error.code, error.message)
                    for p in topic.partitions
                ],
            )
            for topic in message.topics
        ],
    )
