"""Builds record batches (magic 2), byte for byte as Kafka's MemoryRecordsBuilder does."""

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

from barnabas.records.batch import (
    APPEND_TIME_BIT,
    CONTROL_BIT,
    DELETE_HORIZON_BIT,
    HEADER,
    HEADER_SIZE,
    LOG_OVERHEAD,
    MAGIC,
    NO_LEADER_EPOCH,
    NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID,
    NO_SEQUENCE,
    NO_TIMESTAMP,
    TRANSACTIONAL_BIT,
    BatchHeader,
    write_crc,
)
from barnabas.records.compression import compress
from barnabas.records.kernels.encoding import RecordWriter
from barnabas.records.kernels.encoding import encode_record as encode_record
from barnabas.records.record import Headers, Record
from barnabas.wire.primitives import uvarint_size

NewRecord: TypeAlias = tuple[bytes | None, bytes | None, int, Headers]
"""A record to be built: (key, value, timestamp in ms, headers)."""

MAX_RECORD_OVERHEAD: Final = 21
"""Kafka's bound on a record's bytes, apart from its key, value, headers and their lengths."""


def build_batch(
    records: Sequence[NewRecord],
    *,
    base_offset: int = 0,
    leader_epoch: int = NO_LEADER_EPOCH,
    codec: int = 0,
    level: int | None = None,
    producer_id: int = NO_PRODUCER_ID,
    producer_epoch: int = NO_PRODUCER_EPOCH,
    base_sequence: int = NO_SEQUENCE,
    transactional: bool = False,
    control: bool = False,
    log_append_time: int | None = None,
) -> bytearray:
    """Build a batch of `records` with consecutive offsets. Raises `ValueError` if there are none.

    With `log_append_time` (ms) the batch has that LogAppendTime. The records still keep their
    timestamp deltas.
    """
    if not records:
        raise ValueError("a batch needs a record")
    base_timestamp = records[0][2]
    attributes = (
        codec
        | (TRANSACTIONAL_BIT if transactional else 0)
        | (CONTROL_BIT if control else 0)
        | (0 if log_append_time is None else APPEND_TIME_BIT)
    )
    writer = RecordWriter(base_timestamp)
    for key, value, timestamp, headers in records:
        # The compiled kernel accepts only `bytes`, and no other type of buffer.
        writer.append(
            None if key is None else bytes(key),
            None if value is None else bytes(value),
            timestamp,
            headers,
        )
    max_timestamp = writer.max_timestamp if log_append_time is None else log_append_time
    header = BatchHeader(
        base_offset=base_offset,
        batch_length=0,
        leader_epoch=leader_epoch,
        magic=MAGIC,
        crc=0,
        attributes=attributes,
        last_offset_delta=len(records) - 1,
        base_timestamp=base_timestamp,
        max_timestamp=max(max_timestamp, NO_TIMESTAMP),
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=base_sequence,
        records_count=len(records),
    )
    return _assemble(header, writer.getvalue(), level)


def rebuild_batch(
    header: BatchHeader,
    records: Sequence[Record],
    *,
    level: int | None = None,
    delete_horizon: int | None = None,
) -> bytearray:
    """Rebuild the batch of `header` with only `records` left in it, as compaction does.

    The offsets, producer fields, codec and timestamp type are kept. The base timestamp is that of
    the first record, or the delete horizon if the batch has or gets one (KIP-534). Without records,
    the result is an uncompressed bare header, as from Kafka's `writeEmptyHeader`.
    """
    attributes = header.attributes
    if not records:
        kept = TRANSACTIONAL_BIT | CONTROL_BIT | APPEND_TIME_BIT
        bare = header._replace(
            attributes=attributes & kept, base_timestamp=NO_TIMESTAMP, records_count=0
        )
        return _assemble(bare, b"", None)
    base_timestamp = records[0].timestamp
    if delete_horizon is not None:
        attributes |= DELETE_HORIZON_BIT
        base_timestamp = delete_horizon
    elif header.has_delete_horizon:
        base_timestamp = header.base_timestamp
    base = header.base_offset
    payload = b"".join(
        encode_record(offset - base, timestamp - base_timestamp, key, value, headers)
        for offset, timestamp, key, value, headers in records
    )
    max_timestamp = header.max_timestamp
    if not header.log_append_time:
        max_timestamp = max(record.timestamp for record in records)
    rebuilt = header._replace(
        attributes=attributes,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        records_count=len(records),
    )
    return _assemble(rebuilt, payload, level)


def recode_batch(header: BatchHeader, payload: bytes, codec: int, level: int | None) -> bytearray:
    """Build the batch of `header` from its decompressed `payload`, compressed with `codec`."""
    attributes = header.attributes & ~0x07 | codec
    return _assemble(header._replace(attributes=attributes), payload, level)


def _assemble(header: BatchHeader, payload: bytes, level: int | None) -> bytearray:
    """Compress the payload, put the header in front, and fill in the length and the CRC."""
    codec = header.codec
    if codec:
        payload = compress(codec, payload, level)
    size = HEADER_SIZE + len(payload)
    out = bytearray(HEADER.pack(*header._replace(batch_length=size - LOG_OVERHEAD, crc=0)))
    out += payload
    write_crc(out, 0, size)
    return out


def record_size_bound(
    key: bytes | None, value: bytes | None, headers: Iterable[tuple[str, bytes | None]]
) -> int:
    """An upper bound on a record's size in a batch, for any offset and timestamp delta."""
    size = MAX_RECORD_OVERHEAD + 3
    for content in (key, value):
        if content is not None:
            size += len(content) + uvarint_size(len(content) << 1)
    for name, content in headers:
        size += 12 + 4 * len(name) + (0 if content is None else len(content))
    return size


def split_points(records: Sequence[NewRecord], limit: int) -> list[int]:
    """The indexes at which to split `records` into batches of at most `limit` bytes.

    The list begins with 0 and ends with `len(records)`. A record that exceeds the limit by itself
    gets a separate batch.
    """
    found = [0]
    size = HEADER_SIZE
    for at, (key, value, _, headers) in enumerate(records):
        more = record_size_bound(key, value, headers)
        if size + more > limit and at > found[-1]:
            found.append(at)
            size = HEADER_SIZE
        size += more
    return [*found, len(records)]
