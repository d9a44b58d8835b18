"""DeleteRecords (key 21), versions 0-2; broker listeners.

The log start offset moves immediately. The next retention run deletes the segments that lie
entirely below it. The response waits until `log-start-offset-checkpoint` is synced and every
follower on a live broker reports the new start, or until the timeout. v2 is flexible.

Errors for each partition: TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION,
INVALID_TOPIC_EXCEPTION (internal topics), NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR,
POLICY_VIOLATION (`cleanup.policy` is only `compact`, or the topic is an event store),
OFFSET_OUT_OF_RANGE, REQUEST_TIMED_OUT.
"""

from typing import TYPE_CHECKING, Final

from barnabas.security.operations import Operation
from barnabas.server.controller.topics import INTERNAL_TOPICS
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.handlers.common.acknowledged import AcknowledgedEnds
from barnabas.server.log.retention import raise_log_start
from barnabas.wire.errors import ErrorCode
from barnabas.wire.messages.delete_records_request import DeleteRecordsRequest
from barnabas.wire.messages.delete_records_response import (
    DeleteRecordsPartitionResult,
    DeleteRecordsResponse,
    DeleteRecordsTopicResult,
)
from barnabas.wire.private_tags import REASON, encode_tag

if TYPE_CHECKING:
    from barnabas.server.broker import Broker
    from barnabas.server.datapath.network.request import Request

HIGH_WATERMARK: Final = -1
NO_LOW_WATERMARK: Final = -1
RECHECK_MS: Final = 1_000
IS_STORE: Final = b"The topic is an event store, which keeps every event until it is deleted whole."


async def handle(
    broker: Broker, request: Request, message: DeleteRecordsRequest
) -> DeleteRecordsResponse:
    """Raise log start offsets, and respond once the change is durable."""
    # If a partition is named twice, its last offset counts.
    slices = broker.slices
    wanted: dict[str, dict[int, int]] = {}
    ends = AcknowledgedEnds(broker.partitions, broker.clock.monotonic_ms())
    async for topic in slices.each(message.topics):
        offsets = wanted.setdefault(topic.name, {})
        async for part in slices.each(topic.partitions):
            offsets[part.partition_index] = part.offset
            ends.add(topic.name, part.partition_index)
    topics: list[DeleteRecordsTopicResult] = []
    moved: list[tuple[HostedPartition, DeleteRecordsPartitionResult]] = []
    async for name, offsets in slices.each(wanted.items()):
        allowed = broker.allowed.topic(request, Operation.DELETE, name)
        results: list[DeleteRecordsPartitionResult] = []
        if offsets:
            topics.append(DeleteRecordsTopicResult(name, results))
        async for index, offset in slices.each(offsets.items()):
            result = DeleteRecordsPartitionResult(index, NO_LOW_WATERMARK)
            results.append(result)
            if not allowed:
                result.error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                continue
            hosted = await _find(broker, name, index)
            if isinstance(hosted, HostedPartition) and hosted.config.events_partitions:
                result.error_code = ErrorCode.POLICY_VIOLATION
                result.unknown_tags = encode_tag(REASON, IS_STORE) * (request.api_version >= 2)
                continue
            if isinstance(hosted, HostedPartition) and not await ends.committed(hosted):
                hosted = hosted.error() or ErrorCode.REQUEST_TIMED_OUT
            result.error_code = hosted if isinstance(hosted, ErrorCode) else _delete(hosted, offset)
            if isinstance(hosted, HostedPartition) and not result.error_code:
                # Read the log start now. Later, another request may have raised it beyond the
                # checkpoint that this request waits for.
                result.low_watermark = hosted.log.earliest_offset
                moved.append((hosted, result))
                broker.replication.expect_report(hosted)
    if moved:
        await _wait(broker, request, moved, message.timeout_ms)
    return DeleteRecordsResponse(topics=topics)


async def _wait(
    broker: Broker,
    request: Request,
    moved: list[tuple[HostedPartition, DeleteRecordsPartitionResult]],
    timeout_ms: int,
) -> None:
    """Wait for the checkpoint and the followers, and store the outcome in the results."""
    replication, clock = broker.replication, broker.clock
    deadline_ms = clock.monotonic_ms() + timeout_ms
    in_time = await broker.keep_log_starts(timeout_ms)
    behind = moved
    while behind := [
        (hosted, result)
        for hosted, result in behind
        if not hosted.error() and replication.low_watermark(hosted) < result.low_watermark
    ]:
        left_ms = deadline_ms - clock.monotonic_ms()
        if left_ms <= 0 or request.connection.closed:
            break
        await replication.low_watermark_change(min(left_ms, RECHECK_MS))
    for hosted, result in moved:
        lowest = replication.low_watermark(hosted)
        error = hosted.error()
        if error:
            result.low_watermark = NO_LOW_WATERMARK
        elif not in_time or lowest < result.low_watermark:
            error = ErrorCode.REQUEST_TIMED_OUT
            result.low_watermark = min(result.low_watermark, lowest)
        result.error_code = error


async def _find(broker: Broker, name: str, index: int) -> HostedPartition | ErrorCode:
    if broker.image.topics.partition(name, index) is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if name in INTERNAL_TOPICS:
        return ErrorCode.INVALID_TOPIC_EXCEPTION
    return await broker.partitions.open(name, index)


def _delete(hosted: HostedPartition, offset: int) -> ErrorCode:
    """Make records below `offset` unreadable. An offset below the log start changes nothing."""
    error = hosted.error()
    if error:
        return error
    if hosted.config.cleanup_policy == {"compact"} or hosted.config.events_partitions:
        return ErrorCode.POLICY_VIOLATION
    high_watermark = hosted.replica.high_watermark
    if offset == HIGH_WATERMARK:
        offset = high_watermark
    if not 0 <= offset <= high_watermark:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    raise_log_start(hosted.log, offset)
    return ErrorCode.NONE
