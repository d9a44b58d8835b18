"""Decides whether a leader can append a produced batch unchanged.

The checks run in Kafka's order, and return Kafka's error codes. A batch is passed as the position
of its header in a buffer, usually the whole request, so that nothing is copied. If a batch is
neither accepted nor refused here, `records/validate.py` decides about it.
"""

from typing import Final, final

from librt.strings import read_i16_be, read_i32_be, read_i64_be

from barnabas.records import batch as layout
from barnabas.records.batch import (
    APPEND_TIME_BIT,
    CODEC_MASK,
    CONTROL_BIT,
    HEADER_SIZE,
    LOG_OVERHEAD,
    MAGIC,
    NO_TIMESTAMP,
)
from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.records.kernels.decoding import check_records
from barnabas.records.kernels.inflating import ZSTD, decompress
from barnabas.wire.errors import ErrorCode
from barnabas.wire.primitives import Buffer

UNBOUNDED_MS: Final = 0x7FFFFFFFFFFFFFFF
"""The default of `message.timestamp.before.max.ms`: no bound."""

UNBOUNDED_RECORD: Final = 2147483639
"""The default of `max.decompressed.message.bytes`: no bound."""

KEEP_CODEC: Final = -1
"""`compression.type=producer`: batches stay as they were sent."""

FIRST_ZSTD_PRODUCE_VERSION: Final = 7
_crc32c: Final = crc32c

# The results of a check that are not error codes.
PASSES: Final = 0
MUST_WALK: Final = -1
"""The header is valid, but the records have to be examined one by one ("walked")."""
NOT_ONE_BATCH: Final = -2
"""The bytes are not exactly one batch of magic 2."""
NO_KEY: Final = -3
"""A record of a compacted topic has no key."""
BAD_TIME: Final = -4
"""A record's timestamp is too far from the leader's clock."""


@final
class ProduceRules:
    """The rules for a topic's produced batches. They are derived again when its configs change.

    * `codec` is `compression.type` as a number, or `KEEP_CODEC`. `level` is that codec's level.
    * `full` is the setting `validation=full`, which checks every record of every batch, as Kafka
      does.
    * `max_record_bytes` limits each record of a compressed batch.
    """

    __slots__ = (
        "after_ms",
        "append_time",
        "before_ms",
        "codec",
        "compacted",
        "level",
        "max_bytes",
        "max_record_bytes",
        "segment_bytes",
        "size_limit",
        "walk_all",
    )

    def __init__(
        self,
        *,
        max_bytes: int,
        segment_bytes: int,
        append_time: bool = False,
        before_ms: int = UNBOUNDED_MS,
        after_ms: int = UNBOUNDED_MS,
        codec: int = KEEP_CODEC,
        level: int | None = None,
        compacted: bool = False,
        full: bool = False,
        max_record_bytes: int = UNBOUNDED_RECORD,
    ) -> None:
        self.max_record_bytes = max_record_bytes
        self.max_bytes = max_bytes
        self.segment_bytes = segment_bytes
        self.size_limit = min(max_bytes, segment_bytes)
        self.append_time = append_time
        self.before_ms = before_ms
        self.after_ms = after_ms
        self.codec = codec
        self.level = level
        self.compacted = compacted
        self.walk_all = full or compacted or (not append_time and before_ms < UNBOUNDED_MS)


def broken_rule(rules: ProduceRules, keyed: bool, earliest: int, latest: int, now_ms: int) -> int:
    """Apply the topic's rules for keys and timestamps. Returns `PASSES`, `NO_KEY` or `BAD_TIME`.

    It takes one record, or a summary of several: whether all have a key, and the range of their
    timestamps. If a summary passes, so does each record. The reverse is not true, because a record
    without a timestamp is exempt, but widens the range.
    """
    if rules.compacted and not keyed:
        return NO_KEY
    if rules.append_time or earliest == latest == NO_TIMESTAMP:
        return PASSES
    # The usual `before_ms` is too large for a machine word, so comparing with it is slow.
    too_early = earliest < now_ms and now_ms - earliest > rules.before_ms
    return BAD_TIME if too_early or latest - now_ms > rules.after_ms else PASSES


def check_header(
    data: bytes, at: int, size: int, covered: Buffer, rules: ProduceRules, now_ms: int, version: int
) -> int:
    """Check a batch by its header and CRC, without reading its records.

    The batch has `size` bytes, and its header is at `at` in `data`. `covered` is the part that its
    CRC covers, and `version` is that of the Produce request. Returns `PASSES`, `MUST_WALK`,
    `NOT_ONE_BATCH` or an error code.

    A header can disagree with its records despite a valid CRC. This check trusts the record count
    and the largest timestamp, and assumes that the offset deltas count up from 0. If
    `max_timestamp` is correct, checking it against the limit on future timestamps is exactly
    Kafka's rule. If it is too low, records beyond that limit slip through.

    The result is `MUST_WALK` if `max_timestamp` is beyond the limit, or below the batch's first
    timestamp. Older versions of sarama leave it at -1, and retention and lookups by time rely on
    it.
    """
    length = int(read_i32_be(data, at + layout.LENGTH_OFFSET))
    if data[at + layout.MAGIC_OFFSET] != MAGIC or length + LOG_OVERHEAD != size:
        return NOT_ONE_BATCH
    attributes = int(read_i16_be(data, at + layout.ATTRIBUTES_OFFSET))
    codec = attributes & CODEC_MASK
    if codec == ZSTD and version < FIRST_ZSTD_PRODUCE_VERSION:
        return int(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE)
    if int(read_i64_be(data, at)):
        return int(ErrorCode.INVALID_RECORD)
    if size > rules.max_bytes:
        return int(ErrorCode.MESSAGE_TOO_LARGE)
    if size > rules.segment_bytes:
        return int(ErrorCode.RECORD_LIST_TOO_LARGE)
    crc: int = _crc32c(covered)
    if crc != int(read_i32_be(data, at + layout.CRC_OFFSET)) & 0xFFFFFFFF:
        return int(ErrorCode.CORRUPT_MESSAGE)
    if codec > ZSTD:
        return int(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE)
    count = int(read_i32_be(data, at + layout.RECORDS_COUNT_OFFSET))
    if (
        count != int(read_i32_be(data, at + layout.LAST_DELTA_OFFSET)) + 1
        or count <= 0
        or attributes & CONTROL_BIT
        or (
            int(read_i32_be(data, at + layout.BASE_SEQUENCE_OFFSET)) < 0
            and int(read_i64_be(data, at + layout.PRODUCER_ID_OFFSET)) >= 0
        )
    ):
        return int(ErrorCode.INVALID_RECORD)
    first = int(read_i64_be(data, at + layout.BASE_TIMESTAMP_OFFSET))
    latest = int(read_i64_be(data, at + layout.MAX_TIMESTAMP_OFFSET))
    if (
        rules.walk_all
        or attributes & APPEND_TIME_BIT
        or (codec != rules.codec and rules.codec >= 0)
        or (codec and rules.max_record_bytes < UNBOUNDED_RECORD)
        # Without `walk_all`, only a timestamp in the future can break a rule.
        or (latest > now_ms and broken_rule(rules, True, latest, latest, now_ms) != PASSES)
        or (latest < first and not rules.append_time)
    ):
        return MUST_WALK
    return PASSES


def check_batch(
    data: bytes, at: int, size: int, covered: Buffer, rules: ProduceRules, now_ms: int, version: int
) -> int:
    """Run `check_header`, and then check the records if that is needed and they are uncompressed.

    The whole batch must be in `data`.
    """
    code = check_header(data, at, size, covered, rules, now_ms, version)
    if code != MUST_WALK or data[at + layout.ATTRIBUTES_OFFSET + 1] & CODEC_MASK:
        return code
    passes = records_pass(data, at, data, at + HEADER_SIZE, at + size, rules, now_ms)
    return PASSES if passes else MUST_WALK


def inflated_records_pass(
    data: bytes, at: int, size: int, rules: ProduceRules, now_ms: int, limit: int
) -> bool:
    """Decompress a batch that is entirely in `data`, and run `records_pass` on it.

    Returns False if the records are damaged, or have more than `limit` bytes.
    """
    codec = data[at + layout.ATTRIBUTES_OFFSET + 1] & CODEC_MASK
    try:
        records = decompress(codec, memoryview(data)[at + HEADER_SIZE : at + size], limit)
    except CorruptRecord:
        return False
    return records_pass(data, at, records, 0, len(records), rules, now_ms)


def records_pass(
    header: bytes, at: int, records: bytes, start: int, stop: int, rules: ProduceRules, now_ms: int
) -> bool:
    """Whether a leader can append a batch unchanged, judging by its records.

    The header is at `at` in `header`. The uncompressed records are `records[start:stop]`.
    """
    count = int(read_i32_be(header, at + layout.RECORDS_COUNT_OFFSET))
    try:
        lowest, highest, in_order, keyed = check_records(records, count, start, stop)
    except CorruptRecord:
        return False
    attributes = int(read_i16_be(header, at + layout.ATTRIBUTES_OFFSET))
    base = int(read_i64_be(header, at + layout.BASE_TIMESTAMP_OFFSET))
    latest = int(read_i64_be(header, at + layout.MAX_TIMESTAMP_OFFSET))
    earliest = base + lowest
    return (
        in_order
        and latest == base + highest
        and earliest >= NO_TIMESTAMP
        and not attributes & APPEND_TIME_BIT
        and (stop - start <= rules.max_record_bytes or not attributes & CODEC_MASK)
        and (rules.codec == KEEP_CODEC or rules.codec == attributes & CODEC_MASK)
        and broken_rule(rules, keyed, earliest, latest, now_ms) == PASSES
    )
