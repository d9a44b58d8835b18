"""Whether a leader takes a produced batch as it is, in Kafka's order of checks and with its codes.

A batch is given as the place of its header in some bytes, usually a whole request, so that nothing is
copied. `records/validate.py` decides about a batch that neither passes nor is refused here.
"""

from __future__ import annotations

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

# What a check returns, besides an error code.
PASSES: Final = 0
MUST_WALK: Final = -1
"""The header is in order, but the records decide."""
ODD_BYTES: Final = -2
"""The bytes are not exactly one batch of magic 2."""


@final
class ProduceRules:
    """What a topic's configs mean for a produced batch; made once per change of configs.

    `codec` is `compression.type` as a number or `KEEP_CODEC`, `level` that of the codec;
    `full` is the setting `validation=full`, Kafka's rule for every record of every batch;
    `max_record_bytes` limits each record of a compressed batch.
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
        self.after_ms = UNBOUNDED_MS if append_time else after_ms
        self.codec = codec
        self.level = level
        self.compacted = compacted
        self.walk_all = full or compacted or (not append_time and before_ms < UNBOUNDED_MS)


def check_header(
    data: bytes, at: int, size: int, covered: Buffer, rules: ProduceRules, now_ms: int, version: int
) -> int:
    """Judge the `size` bytes of a partition by the header at `at`, and by the bytes that its CRC has
    `covered`. `version` is that of the Produce request.

    Header and records can disagree despite a valid CRC. This check trusts the count, the largest
    timestamp, and that inner offsets run from 0. For an honest `max_timestamp` the bound after now is
    Kafka's rule exactly: some record breaks it if and only if the largest does. A header that claims
    less than its records hold slips through; one that claims more is walked, and so is one that
    claims less than its own first timestamp: older sarama leaves it at -1, and retention and the
    search by time go by it.
    """
    length = int(read_i32_be(data, at + layout.LENGTH_OFFSET))
    if data[at + layout.MAGIC_OFFSET] != MAGIC or length + LOG_OVERHEAD != size:
        return ODD_BYTES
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
        or latest - now_ms > rules.after_ms
        or (latest < first and not rules.append_time)
    ):
        return MUST_WALK
    return PASSES


def check_batch(
    data: bytes, at: int, size: int, covered: Buffer, rules: ProduceRules, now_ms: int, version: int
) -> int:
    """`check_header` for a batch that is whole in `data`, and its records unless they are compressed."""
    code = check_header(data, at, size, covered, rules, now_ms, version)
    if code != MUST_WALK or data[at + layout.ATTRIBUTES_OFFSET + 1] & CODEC_MASK:
        return code
    passes = records_pass(data, at, data, at + HEADER_SIZE, at + size, rules, now_ms)
    return PASSES if passes else MUST_WALK


def inflated_records_pass(
    data: bytes, at: int, size: int, rules: ProduceRules, now_ms: int, limit: int
) -> bool:
    """`records_pass` for a compressed batch that is whole in `data`. False beyond `limit` bytes."""
    codec = data[at + layout.ATTRIBUTES_OFFSET + 1] & CODEC_MASK
    try:
        records = decompress(codec, data[at + HEADER_SIZE : at + size], limit)
    except CorruptRecord:
        return False
    return records_pass(data, at, records, 0, len(records), rules, now_ms)


def records_pass(
    header: bytes, at: int, records: bytes, start: int, stop: int, rules: ProduceRules, now_ms: int
) -> bool:
    """Whether a leader neither refuses nor changes the batch whose header is at `at`, and whose
    records (inflated) lie between `start` and `stop`."""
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
        and (keyed or not rules.compacted)
        and (stop - start <= rules.max_record_bytes or not attributes & CODEC_MASK)
        and (rules.codec == KEEP_CODEC or rules.codec == attributes & CODEC_MASK)
        and (
            rules.append_time
            or (now_ms - earliest <= rules.before_ms and latest - now_ms <= rules.after_ms)
        )
    )
