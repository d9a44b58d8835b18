"""Checks and unpacks a run of fetched batches, and decodes only the fields that a consumer uses.

Live traffic has a batch for every few records, so no object is made for a batch. The records of all
batches are concatenated, still encoded, and an index says where the fields of each one are.
"""

from bisect import bisect_right
from collections.abc import Container
from struct import Struct
from typing import TYPE_CHECKING, Any, Final, final

from librt.strings import BytesWriter, read_i32_le, read_i64_le, write_i32_le, write_i64_le

from barnabas.records.batch import (
    APPEND_TIME_BIT,
    ATTRIBUTES_OFFSET,
    CODEC_MASK,
    HEADER_SIZE,
    LOG_OVERHEAD,
    MAX_INT32,
)
from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.records.kernels.decoding import Cursor, Headers, decode_headers
from barnabas.records.kernels.inflating import decompress
from barnabas.wire.primitives import Buffer

if TYPE_CHECKING:
    from mypy_extensions import i64

UNPACKED_BYTES: Final = 256 * 1024
"""`Unpacked` takes no further batch once it has this many bytes."""
JOINED_BYTES: Final = 4 * 1024 * 1024
"""A batch that decompresses to more is unpacked alone, since joining would double its memory."""

# A row of the index has a record's offset, timestamp and start as 64-bit numbers. Its key and its
# value each follow as two 32-bit numbers: the distance from that start, and the size or -1 for null.
_TIME: Final = 8
_START: Final = 16
_KEY: Final = 24
_VALUE: Final = 32
_ROW: Final = 40
_FAR: Final = 1 << 61
_read_header: Final = Struct(">qi5xIhiqq14xi").unpack_from
_new: Final[Any] = tuple.__new__
_NO_HEADERS: Final[Headers] = ()


@final
class Records:
    """Valid, encoded records and their index. Methods take the numbers of existing records only."""

    def __init__(self, data: bytes, index: bytes) -> None:
        self.data = data
        self._index = index
        self.count: i64 = len(index) // _ROW
        self._origin: i64 = read_i64_le(index, _START) if index else 0

    def __reduce__(self) -> tuple[Any, ...]:
        return Records, (self.data, self._index)

    def offset(self, at: i64) -> int:
        """The offset of a record."""
        return read_i64_le(self._index, at * _ROW)

    def timestamp(self, at: i64) -> int:
        """The timestamp of a record."""
        return read_i64_le(self._index, at * _ROW + _TIME)

    def _start(self, at: i64) -> i64:
        if at == self.count:
            return len(self.data)
        return read_i64_le(self._index, at * _ROW + _START) - self._origin

    def string(self, at: i64, key: bool) -> bytes | None:
        """The value of a record, or its key."""
        field = at * _ROW + (_KEY if key else _VALUE)
        size = int(read_i32_le(self._index, field + 4))
        if size < 0:
            return None
        start = self._start(at) + int(read_i32_le(self._index, field))
        return self.data[start : start + size]

    def headers_of(self, at: i64) -> Headers:
        """The headers of a record."""
        field = at * _ROW + _VALUE
        start = self._start(at) + int(read_i32_le(self._index, field))
        start += max(int(read_i32_le(self._index, field + 4)), 0)
        return decode_headers(self.data, start) if self.data[start] else _NO_HEADERS

    def find(self, offset: int) -> int:
        """The number of the first record at or after `offset`, or `count`."""
        low: i64 = 0
        high = self.count
        while low < high:
            middle = (low + high) >> 1
            if self.offset(middle) < offset:
                low = middle + 1
            else:
                high = middle
        return low

    def offsets(self) -> list[int]:
        """The offset of each record."""
        return [self.offset(at) for at in range(self.count)]

    def timestamps(self) -> list[int]:
        """The timestamp of each record."""
        return [self.timestamp(at) for at in range(self.count)]

    def strings(self, keys: bool) -> list[bytes | None]:
        """The value of each record, or its key."""
        return [self.string(at, keys) for at in range(self.count)]

    def headers(self) -> list[Headers]:
        """The headers of each record."""
        return [self.headers_of(at) for at in range(self.count)]

    def part(self, start: i64, end: i64) -> Records:
        """The records from `start` up to `end`. They do not keep the others in memory."""
        if end - start == self.count:
            return self
        first, last = self._start(start), self._start(end)
        return Records(self.data[first:last], self._index[start * _ROW : end * _ROW])


@final
class Events:
    """An iterator that decodes the records from `start` up to `end`, one at a time.

    The argument `kind` is the tuple type of the results. Its fields are topic, partition, offset,
    timestamp, key, value and headers.
    """

    def __init__(
        self, records: Records, kind: Any, name: tuple[Any, Any], start: i64, end: i64
    ) -> None:
        self._records = records
        self._kind = kind
        self._topic: object = name[0]
        self._partition: object = name[1]
        self._at: i64 = start
        self._end: i64 = end

    def __reduce__(self) -> tuple[Any, ...]:
        name = self._topic, self._partition
        return Events, (self._records, self._kind, name, self._at, self._end)

    def __iter__(self) -> Events:
        return self

    def __next__(self) -> Any:
        at, records = self._at, self._records
        if at >= self._end:
            raise StopIteration
        self._at = at + 1
        fields = (
            self._topic,
            self._partition,
            records.offset(at),
            records.timestamp(at),
            records.string(at, True),
            records.string(at, False),
            records.headers_of(at),
        )
        return _new(self._kind, fields)


@final
class Unpacked:
    """Unpacks the whole batches between `start` and `stop`: at least one, and usually all.

    Batches that begin at a position in `hidden` are passed over. It ends before a damaged batch, and
    raises `CorruptRecord` only if that is the first one. The same goes for a batch with which the
    records would exceed `limit` bytes. A batch whose offsets are out of order is unpacked alone, so
    that a search for an offset can't miss records of other batches.

    `stop` and `next_offset` are the position and the offset after the last batch that was taken.
    """

    def __init__(
        self, data: Buffer, start: int, stop: int, hidden: Container[int], limit: int
    ) -> None:
        self.stop = start
        self.next_offset = 0
        #: For each visible batch, the number of records up to its end, and the offset after it.
        self._counts: list[int] = []
        self._ends: list[int] = []
        index = BytesWriter()
        parts: list[bytes] = []
        size = count = 0
        in_order = True
        while self.stop < stop and size < UNPACKED_BYTES and in_order:
            at = self.stop
            header: tuple[int, int, int, int, int, int, int, int] = _read_header(data, at)
            base, length, crc, attributes, last_delta, base_time, max_time, records = header
            end = at + LOG_OVERHEAD + length
            if at not in hidden:
                is_fixed = bool(attributes & APPEND_TIME_BIT)
                try:
                    if crc32c(data[at + ATTRIBUTES_OFFSET : end]) != crc:
                        raise CorruptRecord("the batch does not match its CRC")
                    most = min(limit - size, JOINED_BYTES) if size else limit
                    part = decompress(attributes & CODEC_MASK, data[at + HEADER_SIZE : end], most)
                    cursor, time = Cursor(part, records), max_time if is_fixed else base_time
                    in_order = _index(index, cursor, size, base, time, is_fixed) <= last_delta
                except CorruptRecord:
                    if at == start:
                        raise
                    break
                if count and not in_order:
                    break
                parts.append(part)
                size += len(part)
                count += records
                self._counts.append(count)
                self._ends.append(base + last_delta + 1)
            self.stop, self.next_offset = end, base + last_delta + 1
        index.truncate(count * _ROW)
        self.records = Records(b"".join(parts), index.getvalue())

    def batch_end(self, at: int) -> tuple[int, int]:
        """Return the record index and the offset just after the batch that has record `at`."""
        batch: int = bisect_right(self._counts, at)
        return self._counts[batch], self._ends[batch]

    def position_after(self, at: int) -> int:
        """The offset of the next record in the batch of record `at`, or else that batch's end."""
        count, end = self.batch_end(at)
        return end if at + 1 == count else self.records.offset(at + 1)


def _index(out: BytesWriter, cursor: Cursor, shift: i64, base: int, time: int, fixed: bool) -> int:
    """Check one batch's records and write their rows. `shift` is the position of the first record.

    Returns the last offset delta, or `_FAR` if the deltas do not ascend.
    """
    last: i64 = -1
    for _ in range(cursor.count):
        start = cursor.end
        cursor.advance()
        cursor.read_rest()
        if cursor.end - start > MAX_INT32:
            raise CorruptRecord("a record of more than 2 GiB")
        last = cursor.offset_delta if cursor.offset_delta > last else _FAR
        write_i64_le(out, _wrapped(base + int(cursor.offset_delta)))
        write_i64_le(out, time if fixed else _wrapped(time + int(cursor.timestamp_delta)))
        write_i64_le(out, shift + start)
        write_i32_le(out, int(cursor.key_start - start))
        write_i32_le(out, -1 if cursor.null_key else int(cursor.key_end - cursor.key_start))
        write_i32_le(out, int(cursor.value_start - start))
        write_i32_le(out, -1 if cursor.null_value else int(cursor.value_end - cursor.value_start))
    cursor.finish()
    return last


def _wrapped(number: int) -> int:
    """Wrap a number to a signed 64-bit integer, as Java's `long` does on overflow."""
    return number if -_FAR < number < _FAR else (number + (1 << 63)) % (1 << 64) - (1 << 63)
