"""AddPartitionsToTxn (key 24), versions 0-5; broker listeners (KIP-98).

Clients send v0-3, with one transaction. Brokers send v4 and later, with several transactions and
the flag `verify_only` (KIP-890). v2 adds PRODUCER_FENCED, v3 is flexible, and v5 adds
TRANSACTION_ABORTABLE.

Errors for each partition: TRANSACTIONAL_ID_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED,
UNKNOWN_TOPIC_OR_PARTITION, OPERATION_NOT_ATTEMPTED, INVALID_REQUEST, INVALID_PRODUCER_ID_MAPPING,
PRODUCER_FENCED (before v2 INVALID_PRODUCER_EPOCH), CONCURRENT_TRANSACTIONS, TRANSACTION_ABORTABLE,
and coordinator errors such as NOT_COORDINATOR. A broker's request can also fail with the top-level
error CLUSTER_AUTHORIZATION_FAILED.
"""

import asyncio
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.add_partitions_to_txn_request import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTransaction,
)
from barnabas.wire.messages.add_partitions_to_txn_response import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request
    from barnabas.wire.partitions import TopicPartition

FENCED_FROM: Final = 2
BROKERS_FROM: Final = 4
#: How many transactions of a broker's request are processed concurrently.
AT_ONCE: Final = 32
#: The transaction.version that a request implies: `PLAIN` before v4, and `BUMPING` from v4 on.
PLAIN, BUMPING = 0, 2


async def handle(
    broker: Broker, request: Request, message: AddPartitionsToTxnRequest
) -> AddPartitionsToTxnResponse:
    """Add partitions to transactions."""
    if request.api_version >= BROKERS_FROM:
        if not broker.allowed.cluster(request, Operation.CLUSTER_ACTION):
            return AddPartitionsToTxnResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
        results: list[AddPartitionsToTxnResult] = []
        async for at in broker.slices.each(range(0, len(message.transactions), AT_ONCE), at_once=1):
            chunk = message.transactions[at : at + AT_ONCE]
            results += await asyncio.gather(*(_add(broker, request, each) for each in chunk))
        return AddPartitionsToTxnResponse(results_by_transaction=results)
    transaction = AddPartitionsToTxnTransaction(
        message.v3_and_below_transactional_id,
        message.v3_and_below_producer_id,
        message.v3_and_below_producer_epoch,
        topics=message.v3_and_below_topics,
    )
    result = await _add(broker, request, transaction)
    if request.api_version < FENCED_FROM:
        _rename_fenced(result)
    return AddPartitionsToTxnResponse(results_by_topic_v3_and_below=result.topic_results)


async def _add(
    broker: Broker, request: Request, transaction: AddPartitionsToTxnTransaction
) -> AddPartitionsToTxnResult:
    by_client = request.api_version < BROKERS_FROM
    transactional_id = transaction.transactional_id
    if by_client and not broker.allowed.resource(
        request, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id
    ):
        denied = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        return await _result(broker, transaction, {}, denied)
    refused: dict[TopicPartition, ErrorCode] = {}
    async for topic in broker.slices.each(transaction.topics):
        name = topic.name
        async for partition in broker.slices.each(topic.partitions):
            if by_client and not _may_write(broker, request, name):
                refused[name, partition] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            elif broker.image.topics.partition(name, partition) is None:
                refused[name, partition] = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if refused:
        return await _result(broker, transaction, refused, ErrorCode.OPERATION_NOT_ATTEMPTED)
    version = PLAIN if by_client else BUMPING
    try:
        response: AddPartitionsToTxnResponse = await broker.coordinators.transactions.ask(
            transactional_id,
            lambda shard, now, ticket: shard.add_partitions(transaction, version, ticket, now),
        )
    except KafkaError as error:
        return await _result(broker, transaction, {}, error.code)
    if response.results_by_transaction:
        return response.results_by_transaction[0]
    return await _result(broker, transaction, {}, ErrorCode(response.error_code))


async def _result(
    broker: Broker,
    transaction: AddPartitionsToTxnTransaction,
    errors: Mapping[TopicPartition, ErrorCode],
    other: ErrorCode,
) -> AddPartitionsToTxnResult:
    """Build a transaction's result. Partitions that are not in `errors` get the error `other`."""
    slices, topics = broker.slices, []
    async for topic in slices.each(transaction.topics):

        def result(part: int, name: str = topic.name) -> AddPartitionsToTxnPartitionResult:
            return AddPartitionsToTxnPartitionResult(part, errors.get((name, part), other))

        parts = await slices.map(result, topic.partitions)
        topics.append(AddPartitionsToTxnTopicResult(topic.name, parts))
    return AddPartitionsToTxnResult(transaction.transactional_id, topics)


def _may_write(broker: Broker, request: Request, topic: str) -> bool:
    return topic not in INTERNAL_TOPICS and broker.allowed.topic(request, Operation.WRITE, topic)


def _rename_fenced(result: AddPartitionsToTxnResult) -> None:
    for topic in result.topic_results:
        for each in topic.results_by_partition:
            if each.partition_error_code == ErrorCode.PRODUCER_FENCED:
                each.partition_error_code = ErrorCode.INVALID_PRODUCER_EPOCH
