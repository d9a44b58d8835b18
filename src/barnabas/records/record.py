"""Single records of a batch. Only clients, tools, compaction and deep validation need them."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from itertools import repeat
from typing import Final, NamedTuple

from barnabas.records.batch import HEADER_SIZE, MAGIC, BatchHeader, read_header
from barnabas.records.errors import CorruptRecord, InflateLimit
from barnabas.records.kernels import COMPILED
from barnabas.records.kernels.decoding import MIN_RECORD_SIZE, Cursor, Headers, decode_next
from barnabas.records.kernels.inflating import decompress
from barnabas.wire.primitives import Buffer

__all__ = [
    "COMPILED",
    "MIN_RECORD_SIZE",
    "Columns",
    "CorruptRecord",
    "Headers",
    "InflateLimit",
    "Record",
    "as_int64",
    "decode_columns",
    "iter_columns",
    "join",
    "read_columns",
    "read_payload",
    "read_records",
    "record_times",
]

_MIN_INT64: Final = -(1 << 63)
_MAX_INT64: Final = (1 << 63) - 1
_MASK_64: Final = (1 << 64) - 1


class Record(NamedTuple):
    """One record: absolute offset, time in ms, and its content. `value` None is a tombstone."""

    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: Headers


class Columns(NamedTuple):
    """The records of a batch, field by field; deltas are to the header's base offset and time."""

    offset_deltas: list[int]
    timestamp_deltas: list[int]
    keys: list[bytes | None]
    values: list[bytes | None]
    headers: list[Headers]


def read_records(batch_buf: Buffer, pos: int = 0, *, limit: int) -> list[Record]:
    """The records of the batch at `pos`, at most `limit` bytes of them when inflated.

    Raises `CorruptRecord` for damage of any kind, `InflateLimit` above the limit. The CRC is not
    checked. A record costs some 300 bytes of memory beside its content, and takes at least 7 of
    the limit.
    """
    header = read_header(batch_buf, pos)
    columns = read_columns(batch_buf, pos, header, limit=limit)
    base = header.base_offset
    offsets = [base + delta for delta in columns.offset_deltas]
    timestamps = record_times(header, columns)
    fields = zip(offsets, timestamps, columns.keys, columns.values, columns.headers, strict=True)
    return list(map(tuple.__new__, repeat(Record), fields))


def record_times(header: BatchHeader, columns: Columns) -> list[int]:
    """Timestamp of each record (ms): the append time, or base plus delta in 64 bits."""
    if header.log_append_time:
        return [header.max_timestamp] * len(columns.keys)
    base = header.base_timestamp
    times = [base + delta for delta in columns.timestamp_deltas]
    if times and (min(times) < _MIN_INT64 or max(times) > _MAX_INT64):
        return [as_int64(time) for time in times]
    return times


def as_int64(number: int) -> int:
    """The number as Java's `long` holds it."""
    return (number - _MIN_INT64 & _MASK_64) + _MIN_INT64


def read_columns(buf: Buffer, pos: int, header: BatchHeader, *, limit: int) -> Columns:
    """Like `read_records`, as columns, for the batch at `pos` whose header is `header`."""
    return decode_columns(read_payload(buf, pos, header, limit=limit), header.records_count)


def read_payload(buf: Buffer, pos: int, header: BatchHeader, *, limit: int) -> bytes:
    """The records of the batch at `pos`, inflated to at most `limit` bytes and not looked at.

    Raises `CorruptRecord`, `InflateLimit`.
    """
    if header.magic != MAGIC:
        raise CorruptRecord(f"magic {header.magic}")
    if header.batch_length < 0 or pos + header.size > len(buf):
        raise CorruptRecord(f"batch of {header.size} bytes, {len(buf) - pos} there")
    with memoryview(buf) as view, view[pos + HEADER_SIZE : pos + header.size] as payload:
        return decompress(header.codec, payload, limit)


def decode_columns(data: bytes, count: int) -> Columns:
    """Decode exactly `count` records that fill `data` (inflated), else `CorruptRecord`.

    Lengths of -1 and below are null, as Kafka reads them; record attributes are ignored.
    """
    cursor = Cursor(data, count)
    columns = Columns(*decode_next(cursor, count))
    cursor.finish()
    return columns


def iter_columns(data: bytes, count: int, at_once: int) -> Iterator[Columns]:
    """Like `decode_columns`, in pieces of at most `at_once` records, to keep each step short."""
    cursor = Cursor(data, count)
    for first in range(0, max(count, 1), at_once):
        columns = Columns(*decode_next(cursor, min(at_once, count - first)))
        if first + at_once >= count:
            cursor.finish()
        yield columns


def join(strings: list[bytes | None]) -> tuple[bytes, array[int], bytes | None]:
    """The strings concatenated; their starts, then the final end; and a 1 for each null, or None
    when there is none."""
    sure: list[bytes] = []
    places, end = [0], 0
    for string in strings:
        if string is not None:
            sure.append(string)
            end += len(string)
        places.append(end)
    nulls = None
    if len(sure) < len(strings):
        nulls = bytes([string is None for string in strings])
    return b"".join(sure), array("q", places), nulls
