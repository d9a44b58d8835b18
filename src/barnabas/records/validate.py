"""What a leader checks before it appends a produced batch, in Kafka's order, with Kafka's codes.

`kernels/checking.py` has the rules for a batch and for its records' keys and timestamps. If it does
not accept a batch unchanged, this module reports what is wrong, or rebuilds the batch. There are two
steps, and both are pure:

1. `check_produce` checks the header, and says whether the records have to be read too.
2. If so, `walk` checks the records one by one. The caller can run it off the event loop.

The caller then appends `header.size` bytes, or the replacement. Before that it sets the offset and
epoch (`assign`), and on topics with `message.timestamp.type=LogAppendTime` the timestamp
(`set_append_time`).

Sources: ProduceRequest.validateRecords, UnifiedLog.analyzeAndValidateRecords, LogValidator.
"""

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
    BAD_TIME,
    KEEP_CODEC,
    MUST_WALK,
    NO_KEY,
    ProduceRules,
    broken_rule,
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
"""The most record errors that are listed for one batch. Kafka lists all of them, even a million."""

_INVALID_RECORD: Final = int(ErrorCode.INVALID_RECORD)
_INVALID_TIMESTAMP: Final = int(ErrorCode.INVALID_TIMESTAMP)
_CORRUPT: Final = int(ErrorCode.CORRUPT_MESSAGE)
_TOO_LARGE: Final = int(ErrorCode.MESSAGE_TOO_LARGE)
_LARGER_THAN_SEGMENT: Final = int(ErrorCode.RECORD_LIST_TOO_LARGE)


class WalkResult(NamedTuple):
    """The result of `walk`.

    If `error_code` is 0, the caller appends `replacement`, or the original batch if that is None.
    """

    error_code: int
    message: str | None
    record_errors: list[tuple[int, str]]
    """(index in the batch, reason) for each invalid record, as in `recordErrors` of Produce v8+."""
    replacement: bytearray | None


def check_produce(
    buf: Buffer, rules: ProduceRules, now_ms: int, version: int
) -> tuple[int, BatchHeader | None, bool]:
    """Check the header of the batch that a Produce has for one partition.

    Returns the error code, the header, and whether `walk` has to check the records. The header is
    None only with an error. `version` is that of the Produce request.
    """
    size = len(buf)
    if size < HEADER_SIZE:
        return framing_error(buf), None, False
    header = read_header(buf)
    if header.magic != MAGIC or header.size != size:
        if code := framing_error(buf):
            return code, None, False
        size = header.size
    covered = memoryview(buf)[ATTRIBUTES_OFFSET:size]
    code = check_header(bytes(buf[:HEADER_SIZE]), 0, size, covered, rules, now_ms, version)
    return (code, None, False) if code > 0 else (0, header, code == MUST_WALK)


def framing_error(buf: Buffer) -> int:
    """The error code for bytes that are not exactly one batch of magic 2.

    Returns 0 if they are one complete batch followed by the start of another. As in Kafka, those
    trailing bytes are ignored.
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
    """Return the size of the batch at `pos`, which is 0 if it is cut off, and an error code."""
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
    """Whether `walk` would accept a batch unchanged. `data` has its decompressed records."""
    return records_pass(HEADER.pack(*header), 0, data, 0, len(data), rules, now_ms)


def walk(
    buf: Buffer, header: BatchHeader, rules: ProduceRules, now_ms: int, *, limit: int
) -> WalkResult:
    """Check every record of a batch that `check_produce` accepted, and rebuild it if needed.

    A batch is rebuilt in these cases:

    * The topic requires another codec.
    * Its offset deltas do not count up from 0, as with old clients.
    * Its header has the wrong largest timestamp, or the wrong timestamp type.

    Decompressing to more than `limit` bytes gives MESSAGE_TOO_LARGE (10), and damage gives
    INVALID_RECORD (87). The call needs twice the decompressed size in memory.
    """
    try:
        with memoryview(buf) as view, view[HEADER_SIZE : header.size] as payload:
            data = decompress(header.codec, payload, limit)
        if stays_as_it_is(data, header, rules, now_ms):
            return WalkResult(0, None, [], None)
        found = _check_each_record(header, rules, now_ms, data)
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


def _check_each_record(
    header: BatchHeader, rules: ProduceRules, now_ms: int, data: bytes
) -> _Found:
    """Check each record's key and timestamp, and summarise the batch. Uses constant memory."""
    found = _Found()
    cursor = Cursor(data, header.records_count)
    base, same_time = header.base_timestamp, header.log_append_time
    for index in range(header.records_count):
        cursor.advance()
        cursor.read_rest()
        time = header.max_timestamp if same_time else as_int64(base + cursor.timestamp_delta)
        found.latest = max(found.latest, time)
        found.in_order = found.in_order and cursor.offset_delta == index
        broken = broken_rule(rules, not cursor.null_key, time, time, now_ms)
        if broken == NO_KEY:
            why: str | None = "a record of a compacted topic needs a key"
        else:
            why = _time_error(header, rules, now_ms, time, broken)
            found.bad_time = found.bad_time or why is not None
        if why is not None and len(found.errors) < MAX_RECORD_ERRORS:
            found.errors.append((index, why))
    cursor.finish()
    return found


def _refusal(found: _Found) -> WalkResult:
    """The result for a batch with invalid records. A single one refuses the whole batch."""
    if found.bad_time:
        message = "One or more records have been rejected due to invalid timestamp"
        return WalkResult(_INVALID_TIMESTAMP, message, found.errors, None)
    message = f"One or more records have been rejected; the first: {found.errors[0][1]}"
    return WalkResult(_INVALID_RECORD, message, found.errors, None)


def _time_error(
    header: BatchHeader, rules: ProduceRules, now_ms: int, time: int, broken: int
) -> str | None:
    """Say what is wrong with a record's timestamp. `broken` is the result of `broken_rule`."""
    if broken == BAD_TIME:
        low, high = now_ms - rules.before_ms, now_ms + rules.after_ms
        return f"timestamp {time} is not within [{low}, {high}]"
    # Kafka refuses this flag only where it has no CreateTime to check. Otherwise it clears it.
    if header.log_append_time and (rules.append_time or time == NO_TIMESTAMP):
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
    # Only the broker may set LogAppendTime, so clear that flag if the producer has set it.
    attributes = header.attributes & KNOWN_ATTRIBUTES & ~APPEND_TIME_BIT
    changed = header._replace(attributes=attributes, max_timestamp=latest)
    if codec == header.codec and in_order:
        mended = bytearray(buf[: header.size])
        HEADER.pack_into(mended, 0, *changed)
        write_crc(mended, 0, len(mended))
        return WalkResult(0, None, [], mended)
    # Kafka re-encodes each record with the timestamp that it read. If the producer set
    # LogAppendTime, all records are read with the same timestamp.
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
