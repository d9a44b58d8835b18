"""Finds and aborts hanging transactions (KIP-664).

A transaction hangs if it is open in a partition and no coordinator will ever end it.
"""

from collections.abc import Iterable

from barnabas.client.admin.api import Admin
from barnabas.client.admin.errors import AdminError
from barnabas.client.admin.storage import ActiveProducer
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.partitions import TopicPartition


async def find_hanging(
    admin: Admin, partitions: Iterable[TopicPartition], oldest_ms: int
) -> list[ActiveProducer]:
    """Return the producers whose transactions hang in `partitions`.

    An open transaction hangs if no transactional id has its producer id, or if the coordinator does
    not list the partition in that producer's transaction. Only producers whose last record is older
    than the wall-clock time `oldest_ms` are considered. Raises `AdminError`.
    """
    producers = await admin.describe_producers(partitions)
    candidates = sorted(
        producer
        for active in producers.values()
        for producer in active
        if producer.transaction_start >= 0 and producer.last_timestamp < oldest_ms
    )
    if not candidates:
        return []
    ids = sorted({producer.id for producer in candidates})
    listed = await admin.list_transactions(producer_ids=ids)
    names = [each.transactional_id for each in listed]
    try:
        described = await admin.describe_transactions(names)
    except AdminError as error:
        gone = ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
        for cause in error.failures.values():
            if not isinstance(cause, KafkaError) or cause.code is not gone:
                raise
        described = error.results
    known = {each.producer_id: each.partitions for each in described.values()}
    return [p for p in candidates if (p.topic, p.partition) not in known.get(p.id, ())]


async def abort_at(admin: Admin, partition: TopicPartition, start_offset: int) -> None:
    """Write an abort marker for the open transaction that begins at `start_offset`.

    Raises `AdminError`, or `KafkaError` with INVALID_TXN_STATE if no transaction begins there.
    """
    for producer in (await admin.describe_producers([partition]))[partition]:
        if producer.transaction_start == start_offset:
            break
    else:
        raise KafkaError(
            ErrorCode.INVALID_TXN_STATE,
            f"no open transaction of {partition[0]}-{partition[1]} begins at offset {start_offset}",
        )
    await admin.abort_transaction(
        partition, producer.id, producer.epoch, producer.coordinator_epoch
    )
