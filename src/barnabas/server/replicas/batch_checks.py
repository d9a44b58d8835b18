"""Judges a produced batch that the kernel has not passed as it is: refuses it, mends it, or reads its
records off the event loop. The result is in the batch: its `refusal`, or the bytes to append."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from barnabas.records.batch import read_header
from barnabas.records.validate import WalkResult, check_produce, odd_bytes, walk
from barnabas.server.datapath.replicas.partition import HostedPartition, produce_rules
from barnabas.server.replicas.append import Appended
from barnabas.wire.errors import ErrorCode

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.datapath.replicas.appending import Appending
    from barnabas.server.datapath.replicas.produced_batch import ProducedBatch

#: A batch up to this size may be inflated on the loop, or walked there if it is not compressed.
WALK_INLINE_BYTES: Final = 16 * 1024
TOO_LARGE_TO_CHECK: Final = (
    "The batch is too large to check (%s), and the topic's settings, the batch's timestamps or "
    "barnabas.validation=full require a check. Send smaller batches."
)
STORED_UNCHECKED: Final = (
    "a batch for %s-%d is too large to check, so only its header was checked; have its producer "
    "send smaller batches, or set barnabas.validation=full to refuse them"
)
#: The maximum decompressed size of a batch that is validated, or `max.message.bytes` if larger.
INFLATED_BYTES: Final = 11 * 1024 * 1024
#: Batches that decompress to at most this are validated concurrently, larger ones one at a time.
INFLATED_LITTLE_BYTES: Final = 256 * 1024
#: The CPU time charged (`cpu_throttle.py`) for a batch that decompressed to a large size and was
#: invalid. It delays the client's next large batch by seconds.
BOMB_NS: Final = 150_000_000
#: The most records validated in one batch. Unless `_header_suffices`, more is MESSAGE_TOO_LARGE,
#: which makes producers split the batch. A record that has to be walked takes about a microsecond.
WALK_RECORDS: Final = 262_144


def check_on_loop(
    appending: Appending,
    hosted: HostedPartition,
    batch: ProducedBatch,
    version: int,
    now_ms: int,
    sliced: bool,
) -> bool:
    """Judge a batch of a Produce of `version`. False if that takes `check_off_loop`."""
    view, rules = batch.view(), hosted.rules
    code, header, must_walk = check_produce(view, rules, now_ms, version)
    if header is None:
        batch.refusal = _unreadable(ErrorCode(code), view)
        return True
    if header.size != len(view):
        batch.replace(view := view[: header.size])
    if not must_walk:
        return True
    if header.records_count > WALK_RECORDS:
        if not _header_suffices(appending, hosted, view, now_ms, version):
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
    version: int,
    now_ms: int,
    connection: Connection,
) -> None:
    """Read the records on the executor, after `check_on_loop` has left them. `connection` sent them."""
    view, rules = batch.view(), hosted.rules
    header = read_header(view)
    walked = None
    if len(view) <= INFLATED_LITTLE_BYTES // 2:  # a larger one would mostly be inflated twice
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
            appending.cpu_throttle.charge(connection, BOMB_NS)
        if walked.error_code == ErrorCode.MESSAGE_TOO_LARGE and walked.message:
            if _header_suffices(appending, hosted, view, now_ms, version):
                return
            walked = walked._replace(message=TOO_LARGE_TO_CHECK % walked.message)
    _take(batch, walked)


def _take(batch: ProducedBatch, walked: WalkResult) -> None:
    if walked.error_code:
        batch.refusal = Appended(
            ErrorCode(walked.error_code),
            message=walked.message,
            record_errors=tuple(walked.record_errors),
        )
    elif walked.replacement is not None:
        batch.replace(walked.replacement)


def _header_suffices(
    appending: Appending, hosted: HostedPartition, batch: memoryview, now_ms: int, version: int
) -> bool:
    """Whether a batch that is too large to check may be stored: only `auto` asks for its records.

    Warns if so.
    """
    if appending.node.config.validation == "full":
        return False
    rules = produce_rules(hosted.log.config, validate_all=False)
    code, _, must_walk = check_produce(batch, rules, now_ms, version)
    if code or must_walk:
        return False
    appending.unchecked_log.note_about(hosted.topic, hosted.index)
    return True


def _unreadable(error: ErrorCode, batch: memoryview) -> Appended:
    """The error for unreadable records. As in Kafka, a wrong checksum has no message."""
    odd = odd_bytes(batch)
    corrupt = odd and error is ErrorCode.CORRUPT_MESSAGE
    return Appended(
        error,
        message="These bytes are no batch of records." if corrupt else None,
        early=odd != 0 or error is ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
    )
