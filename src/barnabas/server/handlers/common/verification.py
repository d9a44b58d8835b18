"""Verifies with the coordinator that a producer's transaction is open (KIP-890).

With transaction version 1, the partition must already be part of the transaction. With version 2,
the verification also adds the partition to the transaction.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.server.controller.internal_topics import TRANSACTION_STATE
from barnabas.server.coordinators.core.placement import partition_for
from barnabas.server.coordinators.transactions.partitions import requested_partitions
from barnabas.server.datapath.handlers.delayed_produce import ADDS_FROM, DelayedProduce
from barnabas.server.metadata.image.partition import NO_LEADER
from barnabas.server.replicas.append import Appended
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.add_partitions_to_txn_request import (
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)
from barnabas.wire.messages.add_partitions_to_txn_response import AddPartitionsToTxnResponse

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch
    from barnabas.wire.partitions import TopicPartition

#: The first Produce version whose clients know TRANSACTION_ABORTABLE.
ABORTABLE_FROM: Final = 11

#: The transaction.version that an AddPartitionsToTxn request from a broker implies.
_BROKERS_VERSION: Final = 2

#: Errors that mean that the coordinator is temporarily unavailable. The client gets
#: NOT_ENOUGH_REPLICAS instead, because old clients retry on that error.
_COORDINATOR_UNAVAILABLE: Final = (
    ErrorCode.NETWORK_EXCEPTION,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
)
#: Errors from a remote coordinator that are treated as COORDINATOR_NOT_AVAILABLE. They mean that
#: its broker is unreachable, or that its metadata is behind.
_RETRIED: Final = dict.fromkeys(
    (
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.OPERATION_NOT_ATTEMPTED,
    ),
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
)


class Producer(NamedTuple):
    """A transactional producer."""

    transactional_id: str
    producer_id: int
    producer_epoch: int


async def ask_coordinator(
    broker: Broker,
    producer: Producer,
    places: Iterable[TopicPartition],
    *,
    add: bool,
    abortable: bool,
) -> dict[TopicPartition, ErrorCode]:
    """Add partitions to the producer's transaction if `add`, or else verify that they are in it.

    Returns the error that the client should get for each partition. `abortable` says whether the
    client knows TRANSACTION_ABORTABLE.
    """
    topics: dict[str, list[int]] = {}
    for topic, partition in places:
        topics.setdefault(topic, []).append(partition)
    transaction = AddPartitionsToTxnTransaction(
        *producer,
        verify_only=not add,
        topics=[AddPartitionsToTxnTopic(*topic) for topic in topics.items()],
    )
    errors = await _ask(broker, transaction)
    return {place: _client_error(error, abortable) for place, error in errors.items()}


async def _ask(
    broker: Broker, transaction: AddPartitionsToTxnTransaction
) -> dict[TopicPartition, ErrorCode]:
    topic = broker.image.topics.by_name.get(TRANSACTION_STATE)
    if topic is not None and topic.partitions:
        number = partition_for(transaction.transactional_id, len(topic.partitions))
        leader = topic.partitions[number].leader
        if leader not in (broker.node_id, NO_LEADER):
            errors = await broker.coordinators.remote.add_partitions(leader, transaction)
            return {place: _RETRIED.get(error, error) for place, error in errors.items()}
    coordinator = broker.coordinators.transactions
    try:
        answer: AddPartitionsToTxnResponse = await coordinator.ask(
            transaction.transactional_id,
            lambda shard, now, ticket: shard.add_partitions(
                transaction, _BROKERS_VERSION, ticket, now
            ),
        )
    except KafkaError as error:
        return dict.fromkeys(requested_partitions(transaction), error.code)
    if not answer.results_by_transaction:
        return dict.fromkeys(requested_partitions(transaction), ErrorCode(answer.error_code))
    return {
        (topic.name, each.partition_index): ErrorCode(each.partition_error_code)
        for topic in answer.results_by_transaction[0].topic_results
        for each in topic.results_by_partition
    }


def is_forged(broker: Broker, error: ErrorCode) -> bool:
    """Whether the coordinator's error means that the producer id was never issued.

    The caller must then drop its verification state for that id, or made-up ids would fill the
    memory.

    After any other error the state must be kept. A producer that a busy coordinator has refused
    will retry, and a later batch must not overtake the retry (`Verification.lowest_sequence`).
    """
    if error in (ErrorCode.INVALID_PRODUCER_ID_MAPPING, ErrorCode.INVALID_REQUEST):
        return True
    return bool(error) and TRANSACTION_STATE not in broker.image.topics.by_name


def _client_error(error: ErrorCode, abortable: bool) -> ErrorCode:
    if error is ErrorCode.PRODUCER_FENCED:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    if error is ErrorCode.TRANSACTION_ABORTABLE and not abortable:
        return ErrorCode.INVALID_TXN_STATE
    return error


async def verify_transaction(broker: Broker, produce: DelayedProduce) -> None:
    """Verify a Produce's transaction for the partitions on which it is not open yet.

    Batches that fail the verification are refused. A request without a transaction is left alone.

    With transaction version 2, the request waits briefly if the producer's previous transaction is
    still ending. That saves the producer a retry.
    """
    config, clock, version = broker.config, broker.clock, produce.request.api_version
    patience_ms = min(
        config.get_int("add.partitions.to.txn.retry.backoff.max.ms"),
        config.get_int("request.timeout.ms"),
    )
    until_ms, adds = clock.monotonic_ms() + patience_ms, version >= ADDS_FROM
    while asked := produce.begin_transaction():
        name = produce.produced.transactional_id or ""
        producer = Producer(name, asked[0].producer_id, asked[0].producer_epoch)
        places = {each: (each.hosted.topic, each.index) for each in asked if each.hosted}
        errors = await ask_coordinator(
            broker, producer, places.values(), add=adds, abortable=version >= ABORTABLE_FROM
        )
        busy = ErrorCode.CONCURRENT_TRANSACTIONS in errors.values()
        if busy and adds and clock.monotonic_ms() < until_ms:
            await clock.sleep(config.get_int("add.partitions.to.txn.retry.backoff.ms"))
            continue
        for batch, place in places.items():
            if error := errors[place]:
                _refuse(broker, produce, batch, error, adds=adds)
        return


def _refuse(
    broker: Broker, produce: DelayedProduce, batch: ProducedBatch, error: ErrorCode, *, adds: bool
) -> None:
    message = None
    if batch.hosted is not None and is_forged(broker, error):
        batch.hosted.log.producers.forget_verification(batch.producer_id)
    if error in _COORDINATOR_UNAVAILABLE or (
        error is ErrorCode.CONCURRENT_TRANSACTIONS and not adds
    ):
        message = f"The transaction can't be verified at the moment: {error.name}."
        error = ErrorCode.NOT_ENOUGH_REPLICAS
    elif error is ErrorCode.INVALID_TXN_STATE:
        message = "The partition is not in the transaction."
    produce.refuse(batch, Appended(error, message=message, early=True))
