"""ListOffsets (key 2), versions 1-11; broker listeners.

Changes by version:

- v2: the isolation level
- v4: leader epochs
- v5: OFFSET_NOT_AVAILABLE
- v6: flexible
- v7: the special timestamp -3, for the record with the largest timestamp
- v8: the special timestamp -4, for the earliest local offset
- v9: the special timestamp -5, for the latest tiered offset
- v10: a timeout
- v11: the special timestamp -6, for the earliest offset that waits for its upload

Replica id -2 is Kafka's id for debugging tools. Any replica responds to it, and LATEST then means
the end of that replica's log. A follower returns the leader epoch of its last record with that
offset.

Errors for each partition: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, FENCED_LEADER_EPOCH,
UNKNOWN_LEADER_EPOCH, OFFSET_NOT_AVAILABLE, UNSUPPORTED_VERSION, INVALID_REQUEST (a duplicate
partition), KAFKA_STORAGE_ERROR, TOPIC_AUTHORIZATION_FAILED, REQUEST_TIMED_OUT (the object store is
too slow). As in Kafka, an unknown isolation level gets UNKNOWN_SERVER_ERROR.
"""

from typing import TYPE_CHECKING, Final, TypeAlias

from barnabas.security.operations import Operation
from barnabas.server.datapath.handlers.delayed_fetch import READ_COMMITTED, READ_UNCOMMITTED
from barnabas.server.datapath.replicas.fetch_sessions import DEBUG_CONSUMER
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.handlers.common.acknowledged import AcknowledgedEnds
from barnabas.server.log.errors import LogDamaged
from barnabas.server.log.timestamps import (
    TimestampOffset,
    by_max_timestamp,
    by_timestamp,
    run_search,
)
from barnabas.wire.errors import ErrorCode, KafkaError
from barnabas.wire.messages.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest
from barnabas.wire.messages.list_offsets_response import (
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

LATEST: Final = -1
EARLIEST: Final = -2
MAX_TIMESTAMP: Final = -3
EARLIEST_LOCAL: Final = -4
LATEST_TIERED: Final = -5
EARLIEST_PENDING_UPLOAD: Final = -6
#: First version that may ask for each special timestamp.
_SINCE: Final = {
    LATEST: 1,
    EARLIEST: 1,
    MAX_TIMESTAMP: 7,
    EARLIEST_LOCAL: 8,
    LATEST_TIERED: 9,
    EARLIEST_PENDING_UPLOAD: 11,
}
EPOCHS_FROM: Final = 4
CONSUMER: Final = -1

Topics: TypeAlias = dict[str, dict[int, ListOffsetsPartitionResponse]]
Found = tuple[int, int, int]
"""The result of a lookup: offset, timestamp and leader epoch. A missing value is -1."""
NOTHING: Final[Found] = (-1, -1, -1)


async def handle(
    broker: Broker, request: Request, message: ListOffsetsRequest
) -> ListOffsetsResponse:
    """Look up each partition's offset for a timestamp, or for one of the special timestamps."""
    known = message.isolation_level in (READ_UNCOMMITTED, READ_COMMITTED)
    slices = broker.slices
    topics: Topics = {}
    peer = message.replica_id == DEBUG_CONSUMER and broker.allowed.cluster(
        request, Operation.CLUSTER_ACTION
    )
    ends = AcknowledgedEnds(broker.partitions, broker.clock.monotonic_ms())
    async for topic in slices.each(message.topics if message.replica_id == CONSUMER else []):
        async for wanted in slices.each(topic.partitions):
            ends.add(topic.name, wanted.partition_index)
    async for topic in slices.each(message.topics):
        allowed = peer or broker.allowed.topic(request, Operation.DESCRIBE, topic.name)
        async for wanted in slices.each(topic.partitions):
            index = wanted.partition_index
            answers = topics.get(topic.name)
            if answers is None:
                answers = topics[topic.name] = {}
            if not known:
                answer = _error(index, ErrorCode.UNKNOWN_SERVER_ERROR)
            elif not allowed:
                answer = _error(index, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
            elif index in answers:
                answer = _error(index, ErrorCode.INVALID_REQUEST)
            else:
                answer = await _partition(broker, request, message, topic.name, wanted, ends)
            answers[index] = answer
    return ListOffsetsResponse(
        topics=[
            ListOffsetsTopicResponse(name, await slices.map(answers.__getitem__, answers))
            async for name, answers in slices.each(topics.items())
        ]
    )


async def _partition(
    broker: Broker,
    request: Request,
    message: ListOffsetsRequest,
    topic: str,
    wanted: ListOffsetsPartition,
    ends: AcknowledgedEnds,
) -> ListOffsetsPartitionResponse:
    index = wanted.partition_index
    hosted = await broker.partitions.open(topic, index)
    if isinstance(hosted, ErrorCode):
        return _error(index, hosted)
    complete = wanted.timestamp in (EARLIEST, EARLIEST_LOCAL) or await ends.committed(hosted)
    error = hosted.error(leader=message.replica_id != DEBUG_CONSUMER)
    error = error or hosted.replica.check_epoch(wanted.current_leader_epoch)
    if error:
        return _error(index, error)
    if wanted.timestamp < 0 and request.api_version < _SINCE.get(wanted.timestamp, 1 << 15):
        return _error(index, ErrorCode.UNSUPPORTED_VERSION)
    try:
        if not complete:
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE)
        found = await _find(broker, hosted, message, wanted.timestamp)
    except KafkaError as refused:
        code = refused.code
        if code is ErrorCode.OFFSET_NOT_AVAILABLE and request.api_version < 5:
            code = ErrorCode.LEADER_NOT_AVAILABLE
        return _error(index, code)
    except (OSError, LogDamaged) as failure:
        broker.storage_failed(hosted, failure)
        return _error(index, ErrorCode.KAFKA_STORAGE_ERROR)
    offset, timestamp, epoch = found
    if request.api_version < EPOCHS_FROM:
        epoch = -1
    return ListOffsetsPartitionResponse(index, ErrorCode.NONE, timestamp, offset, epoch)


async def _find(
    broker: Broker, hosted: HostedPartition, message: ListOffsetsRequest, timestamp: int
) -> Found:
    log, replica = hosted.log, hosted.replica
    client = message.replica_id == CONSUMER
    bound = log.end_offset
    if client:
        committed = message.isolation_level == READ_COMMITTED
        bound = hosted.last_stable_offset if committed else replica.high_watermark
    # A new leader's high watermark may be behind the old leader's until the watermark reaches the
    # first offset of the new epoch. Until then, a client could see the end offset move backwards
    # (KIP-207).
    fresh = client and replica.epoch_start_offset > replica.high_watermark
    if timestamp == LATEST:
        if fresh:
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE)
        return bound, -1, replica.leader_epoch if replica.is_leader else log.last_record_epoch
    if timestamp in (EARLIEST, EARLIEST_LOCAL):
        start = log.earliest_offset if timestamp == EARLIEST else log.log_start_offset
        epoch = log.epochs.epoch_for_offset(start)
        return start, -1, -1 if epoch is None else epoch
    if timestamp in (LATEST_TIERED, EARLIEST_PENDING_UPLOAD):
        if broker.tiers is None or not log.config.remote_storage:
            return NOTHING
        offset = await broker.tiers.highest_offset(hosted, message.timeout_ms)
        if timestamp == EARLIEST_PENDING_UPLOAD:
            offset = max(offset + 1, log.earliest_offset)
        return offset, -1, log.epochs.epoch_for_offset(offset)
    largest = timestamp == MAX_TIMESTAMP
    found = await _search(broker, hosted, timestamp, message.timeout_ms)
    for each in () if largest else log.integrity.damage:
        if each.start < each.end == (bound if found is None else found.offset):
            # The wanted record may be in the damaged range just before this offset. Return the
            # start of that range, so that the consumer gets an error there and does not silently
            # skip it.
            return max(each.start, log.log_start_offset), timestamp, -1
    if found is None or found.offset >= bound:
        if fresh:
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE)
        return NOTHING
    return found.offset, found.timestamp, found.leader_epoch


async def _search(
    broker: Broker, hosted: HostedPartition, timestamp: int, timeout_ms: int
) -> TimestampOffset | None:
    """Search the local log and tiered storage for a timestamp, or for `MAX_TIMESTAMP`."""
    log, largest = hosted.log, timestamp == MAX_TIMESTAMP
    # Search the local log first. If a segment is deleted from the disk meanwhile, the remote search
    # that follows still covers it.
    found = await run_search(
        log,
        broker.executor,
        lambda: by_max_timestamp(log) if largest else by_timestamp(log, timestamp),
    )
    if log.earliest_offset >= log.log_start_offset:
        return found
    if broker.tiers is None:
        raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR)
    if largest:
        timestamp = 0 if found is None else found.timestamp
    return await broker.tiers.search(hosted, timestamp, timeout_ms, largest=largest) or found


def _error(index: int, code: ErrorCode) -> ListOffsetsPartitionResponse:
    return ListOffsetsPartitionResponse(index, code)
