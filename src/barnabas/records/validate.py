"""What a leader checks before it appends a produced batch, in Kafka's order, with Kafka's codes.

`kernels/checking.py` has the rules by which a batch passes as it is. This module says what is wrong
with any other, or mends it. `check_produce` looks at the header alone and says when that is not
enough; then `walk` decides, off the event loop if need be. Both are pure. The caller then
appends `header.size` bytes (or the replacement), stamped with `set_append_time` on topics with
`message.timestamp.type=LogAppendTime`, and with `assign`ed offset and epoch.

Sources: ProduceRequest.validateRecords, UnifiedLog.analyzeAndValidateRecords, LogValidator.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from barnabas.records.batch import (
    APPEND_TIME_BIT,
    ATTRIBUTES_OFFSET,
    HEADER,
    HEADER_SIZE,
    KNOWN_ATTRIBUTES,
    LOG_OVERHEAD,
    MAGIC,
    MAGIC_OFFSET,
    NO_TIMESTAMP,
    BatchHeader,
    read_header,
    write_crc,
)
from barnabas.records.builder import recode_batch
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.kernels.checking import (
    KEEP_CODEC,
    MUST_WALK,
    ProduceRules,
    check_header,
    records_pass,
)
from barnabas.records.kernels.decoding import Cursor
from barnabas.records.kernels.encoding import renumber
from barnabas.records.kernels.inflating import decompress
from barnabas.records.legacy import MIN_MESSAGE_SIZE
from barnabas.records.record import as_int64
from barnabas.wire.errors import ErrorCode
from barnabas.wire.primitives import Buffer, read_uvarint

MAX_RECORD_ERRORS: Final = 1000
"""Errors listed for one batch. Kafka lists them all, a million if it must."""

_INVALID_RECORD: Final = int(ErrorCode.INVALID_RECORD)
_INVALID_TIMESTAMP: Final = int(ErrorCode.INVALID_TIMESTAMP)
_CORRUPT: Final = int(ErrorCode.CORRUPT_MESSAGE)
_TOO_LARGE: Final = int(ErrorCode.MESSAGE_TOO_LARGE)
_LARGER_THAN_SEGMENT: Final = int(ErrorCode.RECORD_LIST_TOO_LARGE)


class WalkResult(NamedTuple):
    """What `walk` found. With `error_code` 0 append `replacement`, or the batch itself if None."""

    error_code: int
    message: str | None
    record_errors: list[tuple[int, str]]
    """(index in the batch, why), as `recordErrors` of Produce v8+ has it."""
    replacement: bytearray | None


def check_produce(
    buf: Buffer, rules: ProduceRules, now_ms: int, version: int
) -> tuple[int, BatchHeader | None, bool]:
    """(error code, header, whether `walk` must decide) of the records of one partition.

    `version` is that of the Produce request. The header is None only with an error.
    """
    size = len(buf)
    if size < HEADER_SIZE:
        return odd_bytes(buf), None, False
    header = read_header(buf)
    if header.magic != MAGIC or header.size != size:
        if code := odd_bytes(buf):
            return code, None, False
        size = header.size
    covered = memoryview(buf)[ATTRIBUTES_OFFSET:size]
    code = check_header(bytes(buf[:HEADER_SIZE]), 0, size, covered, rules, now_ms, version)
    return (code, None, False) if code > 0 else (0, header, code == MUST_WALK)


def odd_bytes(buf: Buffer) -> int:
    """Error code for bytes that are not one whole batch of magic 2; 0 when only a tail is cut off.

    Such a tail is ignored, as Kafka does: it trims what follows the last whole batch.
    """
    with memoryview(buf) as view:
        size, code = _whole_batch(view, 0)
        if code or not size:
            return code or _INVALID_RECORD
        if view[MAGIC_OFFSET] != MAGIC:
            return _INVALID_RECORD
        if size < HEADER_SIZE:
            return _CORRUPT
        another, code = _whole_batch(view, size)
        if code:
            return code
        return _INVALID_RECORD if another else 0


def _whole_batch(view: memoryview, pos: int) -> tuple[int, int]:
    """(size of the batch at `pos` or 0 when it is cut off, error code)."""
    if len(view) - pos < LOG_OVERHEAD:
        return 0, 0
    length = int.from_bytes(view[pos + 8 : pos + LOG_OVERHEAD], "big", signed=True)
    if length < MIN_MESSAGE_SIZE:
        return 0, _CORRUPT
    if len(view) - pos <= MAGIC_OFFSET:
        return 0, 0
    if view[pos + MAGIC_OFFSET] > MAGIC:
        return 0, _CORRUPT
    size = length + LOG_OVERHEAD
    return (size, 0) if size <= len(view) - pos else (0, 0)


def stays_as_it_is(data: bytes, header: BatchHeader, rules: ProduceRules, now_ms: int) -> bool:
    """Whether `walk` would neither refuse nor change a batch with these records (inflated)."""
    return records_pass(HEADER.pack(*header), 0, data, 0, len(data), rules, now_ms)


def walk(
    buf: Buffer, header: BatchHeader, rules: ProduceRules, now_ms: int, *, limit: int
) -> WalkResult:
    """Check every record of a batch that `check_produce` let pass, and rebuild it if needed.

    It is rebuilt for another codec, for inner offsets that do not run from 0 (old clients), and
    when the header's largest timestamp or its time type is not what the topic wants. Inflating
    beyond `limit` bytes is MESSAGE_TOO_LARGE (10), damage is INVALID_RECORD (87). Memory: twice what
    it inflates to.
    """
    try:
        with memoryview(buf) as view, view[HEADER_SIZE : header.size] as payload:
            data = decompress(header.codec, payload, limit)
        if stays_as_it_is(data, header, rules, now_ms):
            return WalkResult(0, None, [], None)
        found = _look(header, rules, now_ms, data)
        if header.codec and len(data) > rules.max_record_bytes:
            _check_sizes(data, rules.max_record_bytes)
    except InflateLimit as error:
        return WalkResult(_TOO_LARGE, str(error), [], None)
    except CorruptRecord as error:
        return WalkResult(_INVALID_RECORD, str(error), [], None)
    if found.errors:
        return _refusal(found)
    return _replace(buf, header, rules, data, found)


def _check_sizes(data: bytes, limit: int) -> None:
    """Raises `CorruptRecord` if one of the records, which are well formed, is larger than `limit`."""
    pos = 0
    while pos < len(data):
        zigzag, pos = read_uvarint(data, pos)
        size = zigzag >> 1
        if size > limit:
            raise CorruptRecord(
                f"a record has {size} bytes, and max.decompressed.message.bytes is {limit}"
            )
        pos += size


class _Found:
    """A summary of the records of a batch."""

    __slots__ = ("bad_time", "errors", "in_order", "latest")

    def __init__(self) -> None:
        self.errors: list[tuple[int, str]] = []
        self.bad_time = False
        self.in_order = True
        self.latest = NO_TIMESTAMP


def _look(header: BatchHeader, rules: ProduceRules, now_ms: int, data: bytes) -> _Found:
    """Look at one record after the other, in constant memory."""
    found = _Found()
    cursor = Cursor(data, header.records_count)
    base, same_time = header.base_timestamp, header.log_append_time
    for index in range(header.records_count):
        cursor.advance()
        cursor.read_rest()
        time = header.max_timestamp if same_time else as_int64(base + cursor.timestamp_delta)
        found.latest = max(found.latest, time)
        found.in_order = found.in_order and cursor.offset_delta == index
        if rules.compacted and cursor.null_key:
            why: str | None = "a record of a compacted topic needs a key"
        else:
            why = _time_error(header, rules, now_ms, time)
            found.bad_time = found.bad_time or why is not None
        if why is not None and len(found.errors) < MAX_RECORD_ERRORS:
            found.errors.append((index, why))
    cursor.finish()
    return found


def _refusal(found: _Found) -> WalkResult:
    """One bad record refuses the batch."""
    if found.bad_time:
        message = "One or more records have been rejected due to invalid timestamp"
        return WalkResult(_INVALID_TIMESTAMP, message, found.errors, None)
    message = f"One or more records have been rejected; the first: {found.errors[0][1]}"
    return WalkResult(_INVALID_RECORD, message, found.errors, None)


def _time_error(header: BatchHeader, rules: ProduceRules, now_ms: int, time: int) -> str | None:
    if not rules.append_time and time != NO_TIMESTAMP:
        if now_ms - time > rules.before_ms or time - now_ms > rules.after_ms:
            low, high = now_ms - rules.before_ms, now_ms + rules.after_ms
            return f"timestamp {time} is not within [{low}, {high}]"
        return None
    if header.log_append_time:
        return "a producer must not set the timestamp type to LogAppendTime"
    return None


def _replace(
    buf: Buffer, header: BatchHeader, rules: ProduceRules, data: bytes, found: _Found
) -> WalkResult:
    """The result for a valid batch, with a rebuilt batch if one is needed."""
    codec = header.codec if rules.codec == KEEP_CODEC else rules.codec
    in_order, latest = found.in_order, found.latest
    if (
        codec == header.codec
        and in_order
        and not header.log_append_time
        and latest == header.max_timestamp
    ):
        return WalkResult(0, None, [], None)
    # Append time is for the caller to set; a producer's own claim of it is not kept.
    attributes = header.attributes & KNOWN_ATTRIBUTES & ~APPEND_TIME_BIT
    changed = header._replace(attributes=attributes, max_timestamp=latest)
    if codec == header.codec and in_order:
        mended = bytearray(buf[: header.size])
        HEADER.pack_into(mended, 0, *changed)
        write_crc(mended, 0, len(mended))
        return WalkResult(0, None, [], mended)
    # Kafka re-encodes records with the timestamps that it read; with append time these are all equal.
    same_time = header.log_append_time
    if same_time:
        changed = changed._replace(base_timestamp=latest)
    if same_time or not in_order:
        data = renumber(data, header.records_count, same_time)
    replacement = recode_batch(changed, data, codec, rules.level if codec == rules.codec else None)
    if len(replacement) > rules.size_limit:
        code = _TOO_LARGE if len(replacement) > rules.max_bytes else _LARGER_THAN_SEGMENT
        return WalkResult(code, None, [], None)
    return WalkResult(0, None, [], replacement)
