"""Appending a produced batch as the leader: check, assign, append. One batch, no I/O, no waiting."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from barnabas.records.batch import (
    APPEND_TIME_BIT,
    ATTRIBUTES_OFFSET,
    CODEC_MASK,
    HEADER_SIZE,
    LOG_OVERHEAD,
    TRANSACTIONAL_BIT,
    BatchHeader,
    assign,
    read_header,
    set_append_time,
)
from barnabas.records.checksum import crc32c
from barnabas.records.compression import decompress
from barnabas.records.errors import CorruptRecord
from barnabas.records.kernels.producing import is_ordinary
from barnabas.records.validate import (
    ProduceRules,
    WalkResult,
    check_produce,
    odd_bytes,
    stays_as_it_is,
    walk,
)
from barnabas.server.log.errors import StorageError
from barnabas.server.replicas.partition import HostedPartition, produce_rules
from barnabas.server.replicas.refused_batches import RefusedBatches
from barnabas.server.requests.limit_log import LimitLog
from barnabas.wire.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from barnabas.records.one_record import OneRecord
    from barnabas.server.context import NodeContext
    from barnabas.server.log.state.producer_entry import Verification
    from barnabas.server.network.connection import Connection
    from barnabas.server.requests.cpu_throttle import CpuThrottle

_new: Final = tuple.__new__  # what a NamedTuple calls, without the call
_NONE: Final = ErrorCode.NONE
_OUT_OF_ORDER: Final = int(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
_PASSED: Final = WalkResult(0, None, [], None)
ACKS_ALL: Final = -1
DISK_FULL: Final = "The disk of broker %d is full. Writes resume when space has been freed."
NO_LEASE: Final = "Broker %d reaches no controller, and an unclean election may have replaced it."
#: A batch up to this size may be inflated on the loop, or walked there if it is not compressed.
WALK_INLINE_BYTES: Final = 16 * 1024
#: Compiled kernels check an uncompressed batch up to this size on the loop, in 3 ms at worst.
CHECK_INLINE_BYTES: Final = 2 * 1024 * 1024
#: Outside time slices, the loop inflates and walks batches for at most this long in a row, and at most
#: `SLOW_CHECK_SHARE` times as long as it does other things.
SLOW_CHECK_BURST_NS: Final = 5_000_000
SLOW_CHECK_SHARE: Final = 4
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


class Appending:
    """The state that all appends of produced batches on a node share."""

    def __init__(self, node: NodeContext, cpu_throttle: CpuThrottle) -> None:
        self.node = node
        self.checked_clock = node.checked_clock
        self.executor = node.executor
        self.cpu_throttle = cpu_throttle
        self.refused_batches = RefusedBatches()
        self.unchecked_log = LimitLog(node.clock, STORED_UNCHECKED)
        #: Held by the one batch at a time that may inflate to much memory.
        self.large_batch = asyncio.Lock()
        self.compiled_kernels = node.ports.machine.compiled_kernels
        self._spent_ns = self._spent_at_ns = 0

    def check_slowly(
        self, batch: memoryview, header: BatchHeader, rules: ProduceRules, now_ms: int, sliced: bool
    ) -> WalkResult | None:
        """Run `walk` on a small batch. None if it must run on the executor instead."""
        began_ns = self.node.clock.monotonic_ns()
        spent_ns = max(0, self._spent_ns - (began_ns - self._spent_at_ns) * SLOW_CHECK_SHARE)
        if spent_ns > SLOW_CHECK_BURST_NS and not sliced:
            return None
        try:
            if not header.codec and rules.codec <= 0:
                return walk(batch, header, rules, now_ms, limit=INFLATED_BYTES)
            if not self.compiled_kernels:
                return None
            data = decompress(header.codec, batch[HEADER_SIZE : header.size], INFLATED_LITTLE_BYTES)
            return _PASSED if stays_as_it_is(data, header, rules, now_ms) else None
        except CorruptRecord:
            return None
        finally:
            if not sliced:
                self._spent_at_ns = self.node.clock.monotonic_ns()
                self._spent_ns = spent_ns + self._spent_at_ns - began_ns


class InTransaction(NamedTuple):
    """The transaction that a partition of a Produce belongs to, as far as it was verified."""

    guard: Verification | None
    """What the verification began with; None when the transaction is open here already."""
    verified: bool
    """Whether a guard is needed (transaction.partition.verification.enable)."""


class Appended(NamedTuple):
    """The result of an append: its offsets, or an error."""

    error: ErrorCode
    base_offset: int = -1
    #: Milliseconds, or -1 on topics with CreateTime.
    append_time: int = -1
    log_start: int = -1
    #: The acknowledgement waits until everything below this offset is safe.
    end_offset: int = -1
    message: str | None = None
    record_errors: tuple[tuple[int, str], ...] = ()
    #: Refused before reaching the partition, so the response omits the log start, as in Kafka.
    early: bool = False


def append_batch(
    appending: Appending,
    hosted: HostedPartition,
    batch: memoryview,
    version: int,
    acks: int,
    within: InTransaction | None,
    now_ms: int,
    sliced: bool = False,
) -> Appended | None:
    """Check and append the records of one partition of a Produce of `version`; `within` when it
    names a transaction, `sliced` when the caller works in time slices.

    `None`: the records have to be read first, which would block the loop (`check_batch_off_loop`).
    The caller has found this node to be the leader.
    """
    if acks == ACKS_ALL and hosted.replica.below_min_isr(hosted.log.config.min_insync_replicas):
        return Appended(ErrorCode.NOT_ENOUGH_REPLICAS)
    rules = hosted.rules
    if (
        rules.walk_all
        and appending.compiled_kernels
        and rules.codec <= 0
        and HEADER_SIZE <= len(batch) <= CHECK_INLINE_BYTES
        and len(batch) <= rules.size_limit
        and not batch[ATTRIBUTES_OFFSET + 1] & CODEC_MASK
        and is_ordinary(batch.tobytes(), crc32c(batch[ATTRIBUTES_OFFSET:]), rules.bounds, now_ms)
    ):
        return _append(appending, hosted, batch, read_header(batch), rules, now_ms, within)
    code, header, must_walk = check_produce(batch, rules, now_ms, version)
    if header is None:
        return _unreadable(ErrorCode(code), batch)
    if not must_walk:
        return _append(appending, hosted, batch, header, rules, now_ms, within)
    if header.records_count > WALK_RECORDS:
        if _header_suffices(appending, hosted, batch, now_ms, version):
            return _append(appending, hosted, batch, header, rules, now_ms, within)
        why = TOO_LARGE_TO_CHECK % f"more than {WALK_RECORDS} records"
        return Appended(ErrorCode.MESSAGE_TOO_LARGE, message=why)
    if header.size > WALK_INLINE_BYTES:
        return None
    walked = appending.check_slowly(batch, header, rules, now_ms, sliced)
    if walked is None:
        return None
    return _append_walked(appending, hosted, batch, rules, walked, now_ms, within)


async def check_batch_off_loop(
    appending: Appending,
    hosted: HostedPartition,
    batch: memoryview,
    version: int,
    acks: int,
    within: InTransaction | None,
    connection: Connection,
) -> Appended:
    """As `append_batch`, with the records read on the executor. `connection` sent them."""
    rules = hosted.rules
    now_ms = appending.checked_clock.wall_ms()
    code, header, _ = check_produce(batch, rules, now_ms, version)
    if header is None:
        return _unreadable(ErrorCode(code), batch)
    walked = None
    if len(batch) <= INFLATED_LITTLE_BYTES // 2:  # a larger one would mostly be inflated twice
        walked = await appending.executor.run(
            lambda: walk(batch, header, rules, now_ms, limit=INFLATED_LITTLE_BYTES)
        )
    if walked is None or walked.error_code == ErrorCode.MESSAGE_TOO_LARGE:
        most = max(INFLATED_BYTES, rules.max_bytes)
        await appending.cpu_throttle.wait(connection)
        async with appending.large_batch:
            walked = await appending.executor.run(
                lambda: walk(batch, header, rules, now_ms, limit=most)
            )
        if walked.error_code:
            appending.cpu_throttle.charge(connection, BOMB_NS)
        if walked.error_code == ErrorCode.MESSAGE_TOO_LARGE and walked.message:
            if _header_suffices(appending, hosted, batch, now_ms, version):
                walked = _PASSED
            else:
                walked = walked._replace(message=TOO_LARGE_TO_CHECK % walked.message)
    error = hosted.error()
    if error:
        return Appended(error)
    if acks == ACKS_ALL and hosted.replica.below_min_isr(hosted.log.config.min_insync_replicas):
        return Appended(ErrorCode.NOT_ENOUGH_REPLICAS)
    return _append_walked(appending, hosted, batch, rules, walked, now_ms, within)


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


def append_own(hosted: HostedPartition, batch: bytearray, *, limited: bool = True) -> Appended:
    """Append a batch that this node itself has built: records of a coordinator, a marker.

    Its sequences are not looked at. The errors are those of a Produce; one that is not `limited` may
    be larger than max.message.bytes.
    """
    error = hosted.error()
    if error:
        return Appended(error)
    log = hosted.log
    if hosted.replica.below_min_isr(log.config.min_insync_replicas):
        return Appended(ErrorCode.NOT_ENOUGH_REPLICAS)
    if limited and len(batch) > log.config.max_message_bytes:
        return Appended(ErrorCode.MESSAGE_TOO_LARGE)
    if log.volume.usable < log.volume.internal_floor:
        # Not KAFKA_STORAGE_ERROR, on which a coordinator would give up its shard.
        return Appended(ErrorCode.NOT_ENOUGH_REPLICAS)
    log.volume.charge(len(batch))
    base_offset = log.end_offset
    assign(batch, 0, base_offset, hosted.replica.leader_epoch)
    header = read_header(batch)
    try:
        log.append(batch, header)
    except KafkaError as refused:  # `StorageError` among them
        return Appended(refused.code, message=refused.message)
    counters = hosted.counters
    counters.bytes_in += len(batch)
    counters.events_in += header.records_count
    return Appended(ErrorCode.NONE, base_offset, end_offset=log.end_offset)


def append_one(hosted: HostedPartition, record: OneRecord, value: bytes, now_ms: int) -> int:
    """Like `append_own`, for one record. Returns its offset, or -1 where that would fail.

    The caller has found this node to be the leader.
    """
    log, replica = hosted.log, hosted.replica
    if (
        replica.below_min_isr(log.config.min_insync_replicas)
        or record.size > log.config.max_message_bytes
        or log.volume.usable < log.volume.internal_floor
    ):
        return -1
    log.volume.charge(record.size)
    base_offset = log.end_offset
    batch, header = record.batch(value, now_ms, base_offset, replica.leader_epoch)
    try:
        log.append(batch, header)
    except KafkaError:  # `StorageError` among them
        return -1
    counters = hosted.counters
    counters.bytes_in += record.size
    counters.events_in += 1
    return base_offset


def _append_walked(
    appending: Appending,
    hosted: HostedPartition,
    batch: memoryview,
    rules: ProduceRules,
    walked: WalkResult,
    now_ms: int,
    within: InTransaction | None,
) -> Appended:
    if walked.error_code:
        return Appended(
            ErrorCode(walked.error_code),
            message=walked.message,
            record_errors=tuple(walked.record_errors),
        )
    checked = batch if walked.replacement is None else memoryview(walked.replacement)
    return _append(appending, hosted, checked, read_header(checked), rules, now_ms, within)


def _may_overtake(
    appending: Appending, hosted: HostedPartition, header: BatchHeader, *, unknown: bool
) -> bool:
    """Whether this node refused the batch before, or a former leader may have refused or lost it."""
    refused = appending.refused_batches
    if refused.precede(hosted.index, header):
        return True
    entry = hosted.log.producers.producers.get(header.producer_id)
    expected = entry.next_sequence if entry and entry.epoch == header.producer_epoch else -1
    return (
        (unknown or bool(hosted.replica.followers))
        and header.base_sequence > 0
        and (hosted.replica.leader_epoch > 0 or refused.overflowed)
        and refused.is_first_attempt(
            hosted.topic, hosted.index, header, expected, appending.node.coarse_ms
        )
    )


def _append(
    appending: Appending,
    hosted: HostedPartition,
    batch: memoryview,
    header: BatchHeader,
    rules: ProduceRules,
    now_ms: int,
    within: InTransaction | None,
) -> Appended:
    log = hosted.log
    if within is None and header.attributes & TRANSACTIONAL_BIT:  # no id was authorized
        return Appended(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, early=True)
    if log.config.unclean_leader_election and hosted.may_lose_commits:
        return Appended(ErrorCode.NOT_ENOUGH_REPLICAS, message=NO_LEASE % appending.node.node_id)
    if header.producer_id >= 0 and not log.producers.continues(header):
        guard, verified = within or (None, True)
        code, duplicate = log.producers.check(header, guard, verify=verified)
        if code == _OUT_OF_ORDER and hosted.replica.followers and not hosted.has_lease():
            # A successor may have the gap's batches.
            return Appended(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        unsure = (
            code == _OUT_OF_ORDER if code else not log.producers.has_sequence(header.producer_id)
        )
        if unsure and _may_overtake(appending, hosted, header, unknown=not code):
            return Appended(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                message="The batch before this one may have been refused; send both again.",
            )
        if code:
            return Appended(ErrorCode(code))
        if duplicate is not None:
            return Appended(
                ErrorCode.NONE,
                duplicate.base_offset,
                duplicate.timestamp,
                log.earliest_offset,
                duplicate.last_offset + 1,
            )
    size = header.batch_length + LOG_OVERHEAD
    volume = log.volume
    if volume.usable < volume.reserve or volume.usable - size < volume.replica_floor:
        return Appended(ErrorCode.KAFKA_STORAGE_ERROR, message=DISK_FULL % appending.node.node_id)
    volume.charge(size)
    if size != len(batch):
        batch = batch[:size]
    base_offset = log.end_offset
    epoch = hosted.replica.leader_epoch
    append_time = -1
    if rules.append_time:
        append_time = now_ms
        set_append_time(batch, 0, now_ms)
        header = header._replace(
            max_timestamp=now_ms, attributes=header.attributes | APPEND_TIME_BIT
        )
    assign(batch, 0, base_offset, epoch)
    try:
        log.append(batch, header, base_offset, epoch)
    except StorageError as failure:
        return Appended(failure.code)
    except KafkaError as refused:
        return Appended(refused.code, message=refused.message)
    counters = hosted.counters
    counters.produces += 1
    counters.bytes_in += size
    counters.events_in += header.records_count
    return _new(
        Appended,
        (_NONE, base_offset, append_time, log.earliest_offset, log.end_offset, None, (), False),
    )
