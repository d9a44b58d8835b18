"""TxnOffsetCommit (key 28), versions 0-6; broker listeners (KIP-98, KIP-447).

v2 adds the leader epoch. v3 is flexible, and adds the generation and the member id. v4 adds
TRANSACTION_ABORTABLE. From v5 on, this request also adds the group's offsets partition to the
transaction (KIP-890). v6 adds topic ids, GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH.

Errors for each partition: TRANSACTIONAL_ID_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED,
TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION, those of OffsetCommit,
INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING, INVALID_TXN_STATE, TRANSACTION_ABORTABLE,
CONCURRENT_TRANSACTIONS, and coordinator errors such as NOT_COORDINATOR.
"""

from itertools import chain
from typing import TYPE_CHECKING, Final

from barnabas.records.batch import NO_SEQUENCE
from barnabas.security.operations import Operation, ResourceType
from barnabas.server.controller.internal_topics import CONSUMER_OFFSETS
from barnabas.server.coordinators.groups.offsets.commit import refuse_txn_commit
from barnabas.server.coordinators.loading import client_error
from barnabas.server.handlers.common.chunked_commits import commit_in_parts, find_topic
from barnabas.server.handlers.common.verification import Producer, ask_coordinator, is_forged
from barnabas.server.requests.chunking import is_large, merged
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.txn_offset_commit_request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestTopic,
)
from barnabas.wire.messages.txn_offset_commit_response import (
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.coordinators.core.effects import Effects, Now
    from barnabas.server.coordinators.groups.shard import GroupShard
    from barnabas.server.coordinators.response_handles import FutureHandle
    from barnabas.server.datapath.network.request import Request
    from barnabas.server.datapath.state.producer_entry import Verification
    from barnabas.wire.partitions import TopicPartition

LOADING_FROM: Final = 2
ABORTABLE_FROM: Final = 4
ADDS_FROM: Final = 5
IDS_FROM: Final = 6


async def handle(
    broker: Broker, request: Request, message: TxnOffsetCommitRequest
) -> TxnOffsetCommitResponse:
    """Write offsets that take effect when the transaction commits."""
    allowed = broker.allowed.resource
    if not allowed(
        request, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, message.transactional_id
    ):
        return refuse_txn_commit(message, ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    if not allowed(request, Operation.READ, ResourceType.GROUP, message.group_id):
        return refuse_txn_commit(message, ErrorCode.GROUP_AUTHORIZATION_FAILED)
    refused: list[TxnOffsetCommitResponseTopic] = []
    async for topic in broker.slices.each(message.topics):
        await _keep_known(broker, request, topic, refused)
    message.topics, _ = await broker.slices.split(lambda t: bool(t.partitions), message.topics)
    if not message.topics:
        return TxnOffsetCommitResponse(topics=refused)
    try:
        response = await _commit(broker, request, message)
    except KafkaError as error:
        response = refuse_txn_commit(message, _error_for_version(error.code, request))
    if not refused:
        return response  # as in Kafka, a topic that is named twice gets two entries
    topics = await merged(broker.slices, chain(response.topics, refused), _identity)
    return TxnOffsetCommitResponse(topics=topics)


async def _commit(
    broker: Broker, request: Request, message: TxnOffsetCommitRequest
) -> TxnOffsetCommitResponse:
    """Verify the transaction, then commit. Raises `KafkaError`."""
    if not message.group_id:
        raise KafkaError(ErrorCode.INVALID_GROUP_ID)
    groups = broker.coordinators.groups
    place = (CONSUMER_OFFSETS, groups.runtime.partition_of(message.group_id))
    guard = await _verify(broker, request, message, place)
    if is_large(message):
        return await _commit_in_parts(broker, request, message, place, guard)

    def decide(shard: GroupShard, now: Now, ticket: FutureHandle) -> Effects:
        effects = shard.commit_in_transaction(message, ticket, now, request.api_version)
        effects.guard = guard
        return effects

    response: TxnOffsetCommitResponse = await groups.ask(message.group_id, decide)
    return response


def _error_for_version(error: ErrorCode, request: Request) -> ErrorCode:
    if error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS and request.api_version < LOADING_FROM:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return error


async def _commit_in_parts(
    broker: Broker,
    request: Request,
    message: TxnOffsetCommitRequest,
    place: TopicPartition,
    guard: Verification | None,
) -> TxnOffsetCommitResponse:
    """Commit in chunks, so that a large request does not block others.

    All chunks must belong to the same transaction as the first. The transaction's commit or abort
    marker may be written between two chunks. A chunk after the marker would open a new transaction
    that never ends.
    """
    transaction_start: int | None = None
    last: FutureHandle | None = None

    def decide(
        part: TxnOffsetCommitRequest, ticket: FutureHandle, shard: GroupShard, now: Now
    ) -> Effects:
        nonlocal transaction_start, last
        hosted = broker.partitions.opened(*place)
        if hosted is None:
            raise KafkaError(ErrorCode.NOT_COORDINATOR)
        if last is not None and last.error:
            # The previous append failed, so no transaction is open for this chunk.
            raise KafkaError(last.error)
        start = hosted.log.producers.transaction_start(part.producer_id, part.producer_epoch)
        if transaction_start is not None and transaction_start != start:
            raise KafkaError(ErrorCode.INVALID_TXN_STATE)
        effects = shard.commit_in_transaction(part, ticket, now, request.api_version)
        effects.guard = guard
        if effects.records:
            transaction_start = hosted.log.end_offset if start < 0 else start
            last = ticket
        return effects

    def refuse(part: TxnOffsetCommitRequest, error: ErrorCode) -> TxnOffsetCommitResponse:
        return refuse_txn_commit(part, _error_for_version(error, request))

    answers = await commit_in_parts(broker, message, decide, refuse)
    topics = chain.from_iterable(answer.topics for answer in answers)
    return TxnOffsetCommitResponse(topics=await merged(broker.slices, topics, _identity))


async def _verify(
    broker: Broker, request: Request, message: TxnOffsetCommitRequest, place: TopicPartition
) -> Verification | None:
    """Verify the transaction with its coordinator (KIP-890).

    Returns the verification guard, an object that the append must present to show that the
    transaction was verified. Returns None if no verification is needed.
    """
    adds = request.api_version >= ADDS_FROM
    if not adds and not broker.config.get_bool("transaction.partition.verification.enable"):
        return None
    hosted = await broker.partitions.open(*place)
    error = hosted if isinstance(hosted, ErrorCode) else hosted.error()
    if error or isinstance(hosted, ErrorCode):
        raise KafkaError(client_error(error))
    code, guard = hosted.log.producers.start_verification(
        message.producer_id,
        NO_SEQUENCE,
        message.producer_epoch,
        adds,
        broker.checked_clock.wall_ms(),
    )
    if code:
        raise KafkaError(client_error(ErrorCode(code)))
    if guard is not None:
        errors = await ask_coordinator(
            broker,
            Producer(message.transactional_id, message.producer_id, message.producer_epoch),
            [place],
            add=adds,
            abortable=request.api_version >= ABORTABLE_FROM,
        )
        if is_forged(broker, errors[place]):
            hosted.log.producers.forget_verification(message.producer_id)
        if errors[place]:
            raise KafkaError(client_error(errors[place]))
    return guard


async def _keep_known(
    broker: Broker,
    request: Request,
    topic: TxnOffsetCommitRequestTopic,
    refused: list[TxnOffsetCommitResponseTopic],
) -> None:
    """Keep the partitions that exist and are authorized, and add the others to `refused`."""
    code, existing = find_topic(broker, request, topic, by_id=request.api_version >= IDS_FROM)
    topic.partitions, missing = await broker.slices.split(
        lambda part: part.partition_index in existing, topic.partitions
    )
    if missing:
        answers = await broker.slices.map(
            lambda part: TxnOffsetCommitResponsePartition(part.partition_index, code), missing
        )
        refused.append(TxnOffsetCommitResponseTopic(topic.name, topic.topic_id, answers))


def _identity(topic: TxnOffsetCommitResponseTopic) -> tuple[str, bytes]:
    return topic.name, topic.topic_id
