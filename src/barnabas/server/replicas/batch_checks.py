"""Validates a produced batch that the fast check in `records/kernels/` did not accept as it is.

Such a batch is refused, rewritten, or *walked*, which means that each of its records is read and
checked. A slow walk runs on the executor, so that it does not block the event loop. The result is
stored in the `ProducedBatch`: either its `refusal`, or the bytes to append.
"""

from typing import TYPE_CHECKING, Final

from barnabas.records.batch import read_header
from barnabas.records.validate import WalkResult, check_produce, framing_error, walk
from barnabas.server.datapath.replicas.partition import HostedPartition
from barnabas.server.replicas.append import Appended
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.replicas.appending import Appending
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch

#: The largest batch that plain Python may walk on the event loop.
WALK_INLINE_BYTES: Final = 16 * 1024
TOO_LARGE_TO_CHECK: Final = (
    "The batch is too large to check (%s). Send smaller batches; max.message.bytes raises the "
    "limit on decompressed bytes."
)
#: The largest decompressed size that is validated. A larger `max.message.bytes` raises this limit.
INFLATED_BYTES: Final = 11 * 1024 * 1024
#: Batches that decompress to at most this size are validated concurrently. Larger ones are
#: validated one at a time, to bound memory.
INFLATED_LITTLE_BYTES: Final = 256 * 1024
#: The CPU time that a client is charged (`cpu_throttle.py`) for a large batch that turns out to be
#: invalid. It delays that client's next large batch by seconds.
INVALID_BATCH_PENALTY_NS: Final = 150_000_000
#: The most records that are validated in one batch; walking a record takes about a microsecond. A
#: batch with more gets MESSAGE_TOO_LARGE, which makes producers split it.
WALK_RECORDS: Final = 262_144


def check_on_loop(
    appending: Appending,
    hosted: HostedPartition,
    batch: ProducedBatch,
    version: int,
    now_ms: int,
    sliced: bool,
    header_valid: bool,
) -> bool:
    """Validate a batch on the event loop. Returns False if it needs `check_off_loop` instead.

    `version` is that of the Produce request. Walks may normally take only a share of the event
    loop's time. That limit does not apply if the argument `sliced` is true, which means that the
    caller already runs in time slices. `header_valid` means that the header and the CRC have passed,
    and that the records must be walked.
    """
    view, rules = batch.view(), hosted.rules
    code, header, must_walk = (
        (0, read_header(view), True)
        if header_valid
        else check_produce(view, rules, now_ms, version)
    )
    if header is None:
        batch.refusal = _unreadable(ErrorCode(code), view)
        return True
    if header.size != len(view):
        batch.replace(view := view[: header.size])
    if not must_walk:
        return True
    if header.records_count > WALK_RECORDS:
        why = TOO_LARGE_TO_CHECK % f"more than {WALK_RECORDS} records"
        batch.refusal = Appended(ErrorCode.MESSAGE_TOO_LARGE, message=why)
        return True
    if header.size > WALK_INLINE_BYTES or header.codec or rules.codec > 0:
        return False
    if not (sliced or appending.begin_slow_check()):
        return False
    _take(batch, walk(view, header, rules, now_ms, limit=INFLATED_BYTES))
    if not sliced:
        appending.end_slow_check()
    return True


async def check_off_loop(
    appending: Appending,
    hosted: HostedPartition,
    batch: ProducedBatch,
    now_ms: int,
    connection: Connection,
) -> None:
    """Validate a batch on the executor, after `check_on_loop` has returned False for it.

    `connection` is the sender, which is charged if a large batch is invalid.
    """
    view, rules = batch.view(), hosted.rules
    header = read_header(view)
    walked = None
    # Try the limit `INFLATED_LITTLE_BYTES` only on a small batch. A larger batch would usually
    # exceed it, and would have to be decompressed a second time.
    if len(view) <= INFLATED_LITTLE_BYTES // 2:
        walked = await appending.executor.run(
            lambda: walk(view, header, rules, now_ms, limit=INFLATED_LITTLE_BYTES)
        )
    if walked is None or walked.error_code == ErrorCode.MESSAGE_TOO_LARGE:
        most = max(INFLATED_BYTES, rules.max_bytes)
        await appending.cpu_throttle.wait(connection)
        async with appending.large_batch:
            walked = await appending.executor.run(
                lambda: walk(view, header, rules, now_ms, limit=most)
            )
        if walked.error_code:
            appending.cpu_throttle.charge(connection, INVALID_BATCH_PENALTY_NS)
        if walked.error_code == ErrorCode.MESSAGE_TOO_LARGE and walked.message:
            walked = walked._replace(message=TOO_LARGE_TO_CHECK % walked.message)
    _take(batch, walked)


def _take(batch: ProducedBatch, walked: WalkResult) -> None:
    """Store the result of a walk in `batch`: a refusal, or the rewritten bytes."""
    if walked.error_code:
        batch.refusal = Appended(
            ErrorCode(walked.error_code),
            message=walked.message,
            record_errors=tuple(walked.record_errors),
        )
    elif walked.replacement is not None:
        batch.replace(walked.replacement)


def _unreadable(error: ErrorCode, batch: memoryview) -> Appended:
    """The error result for bytes that are not a readable batch.

    As in Kafka, a wrong checksum gets no error message.
    """
    odd = framing_error(batch)
    corrupt = odd and error is ErrorCode.CORRUPT_MESSAGE
    return Appended(
        error,
        message="These bytes are no batch of records." if corrupt else None,
        early=odd != 0 or error is ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
    )
