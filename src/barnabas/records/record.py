"""Decodes the single records of a batch, for clients, tools, compaction and full validation."""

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
    """One record, with its absolute offset and its time in ms. A `value` of None is a tombstone."""

    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: Headers


class Columns(NamedTuple):
    """The records of a batch as one list for each field. Deltas are relative to the header's bases."""

    offset_deltas: list[int]
    timestamp_deltas: list[int]
    keys: list[bytes | None]
    values: list[bytes | None]
    headers: list[Headers]


def read_records(batch_buf: Buffer, pos: int = 0, *, limit: int) -> list[Record]:
    """Decode the records of the batch at `pos`, which may have `limit` bytes when decompressed.

    Raises `CorruptRecord` for damage of any kind, and `InflateLimit` above the limit. The CRC is
    not checked.

    A decoded record needs about 300 bytes of memory in addition to its content, although it may
    count as only 7 bytes against the limit.
    """
    header = read_header(batch_buf, pos)
    columns = read_columns(batch_buf, pos, header, limit=limit)
    base = header.base_offset
    offsets = [base + delta for delta in columns.offset_deltas]
    timestamps = record_times(header, columns)
    fields = zip(offsets, timestamps, columns.keys, columns.values, columns.headers, strict=True)
    return list(map(tuple.__new__, repeat(Record), fields))


def record_times(header: BatchHeader, columns: Columns) -> list[int]:
    """The timestamp of each record, in ms: the append time, or base plus delta, wrapped to 64 bits."""
    if header.log_append_time:
        return [header.max_timestamp] * len(columns.keys)
    base = header.base_timestamp
    times = [base + delta for delta in columns.timestamp_deltas]
    if times and (min(times) < _MIN_INT64 or max(times) > _MAX_INT64):
        return [as_int64(time) for time in times]
    return times


def as_int64(number: int) -> int:
    """Wrap a number to a signed 64-bit value, like Java's `long`."""
    return (number - _MIN_INT64 & _MASK_64) + _MIN_INT64


def read_columns(buf: Buffer, pos: int, header: BatchHeader, *, limit: int) -> Columns:
    """Like `read_records`, as columns, for the batch at `pos` whose header is `header`."""
    return decode_columns(read_payload(buf, pos, header, limit=limit), header.records_count)


def read_payload(buf: Buffer, pos: int, header: BatchHeader, *, limit: int) -> bytes:
    """The records of the batch at `pos`, decompressed to at most `limit` bytes but not decoded.

    Raises `CorruptRecord` or `InflateLimit`.
    """
    if header.magic != MAGIC:
        raise CorruptRecord(f"magic {header.magic}")
    if header.batch_length < 0 or pos + header.size > len(buf):
        raise CorruptRecord(f"batch of {header.size} bytes, {len(buf) - pos} there")
    with memoryview(buf) as view, view[pos + HEADER_SIZE : pos + header.size] as payload:
        return decompress(header.codec, payload, limit)


def decode_columns(data: bytes, count: int) -> Columns:
    """Decode exactly `count` records that fill the decompressed `data`, or raise `CorruptRecord`.

    Any negative length means null, as in Kafka. The attributes of a record are ignored.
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
    """Pack byte strings into Arrow's layout.

    Returns the concatenated bytes, the start of each string plus the end of the last one, and a
    byte for each string that is 1 if it is null. The last result is None if no string is null.
    """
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
