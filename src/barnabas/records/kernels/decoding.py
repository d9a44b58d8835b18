"""Reads the decompressed records of a batch. `Cursor` is the only reader that knows their layout.

Each function expects exactly `count` records that fill the data, and raises `CorruptRecord`
otherwise. Any negative length means null, as in Kafka. The attributes of a record are ignored.
"""

from typing import TYPE_CHECKING, Final, TypeAlias, final

from librt.strings import BytesWriter, write_i64_le

from barnabas.records.errors import CorruptRecord

if TYPE_CHECKING:
    from mypy_extensions import i64

Headers: TypeAlias = tuple[tuple[str, bytes | None], ...]

MIN_RECORD_SIZE: Final = 7
"""Length, attributes, two deltas, two null lengths and the header count, one byte each."""


def _varint(data: bytes, pos: i64) -> tuple[i64, i64]:
    """Read the 32-bit zig-zag varint at `pos`. Returns it and the position after it."""
    low: i64 = data[pos]
    if low < 128:
        return (low >> 1) ^ -(low & 1), pos + 1
    high: i64 = data[pos + 1]
    if high < 128:
        return ((low >> 1) - 64 + (high << 6)) ^ -(low & 1), pos + 2
    return _long_varint(data, pos, 31)


def _long_varint(data: bytes, pos: i64, bits: i64) -> tuple[i64, i64]:
    """Read a zig-zag varint of up to `bits` bits plus a sign.

    The sign is kept separately, so that a magnitude of 63 bits does not overflow an `i64`.
    """
    byte: i64 = data[pos]
    sign = byte & 1
    magnitude = (byte & 127) >> 1
    shift: i64 = 6
    while byte > 127:
        pos += 1
        byte = data[pos]
        if shift + 7 > bits and byte >> (bits - shift):
            raise CorruptRecord(f"varint of more than {bits + 1} bits")
        magnitude |= (byte & 127) << shift
        shift += 7
    return magnitude ^ -sign, pos + 1


@final
class Cursor:
    """Steps through `count` records without copying. Its fields describe the current record.

    The records fill the data from `start` up to `stop`, or up to its end if `stop` is -1.

    Invariant: after a call has succeeded, `end` and all positions that the call set are within the
    data.
    """

    def __init__(self, data: bytes, count: int, start: int = 0, stop: int = -1) -> None:
        if not 0 <= stop <= len(data):
            stop = len(data)
        if not 0 <= start <= stop or not 0 <= count <= (stop - start) // MIN_RECORD_SIZE:
            raise CorruptRecord(f"{count} records in {stop - start} bytes")
        self.data = data
        self.stop: i64 = stop
        self.count: i64 = count
        self.end: i64 = start
        self.timestamp_delta: i64 = 0
        self.offset_delta: i64 = 0
        self.deltas_end: i64 = 0
        self.key_start: i64 = 0
        self.key_end: i64 = 0
        self.null_key = True
        self.value_start: i64 = 0
        self.value_end: i64 = 0
        self.null_value = True
        self.header_count: i64 = 0
        self.headers_start: i64 = 0

    def advance(self) -> None:
        """Go to the next record and read it up to the end of its key."""
        data = self.data
        try:
            size, pos = _varint(data, self.end)
            end = pos + size
            time: i64 = data[pos + 1]  # skip the attributes byte
            if time < 128:
                self.timestamp_delta = (time >> 1) ^ -(time & 1)
                pos += 2
            else:
                self.timestamp_delta, pos = _long_varint(data, pos + 1, 63)
            self.offset_delta, pos = _varint(data, pos)
            self.deltas_end = pos
            size, pos = _varint(data, pos)
        except IndexError:
            raise CorruptRecord("records are cut off") from None
        self.key_start = pos
        self.null_key = size < 0
        if size > 0:
            pos += size
        if end > self.stop:
            raise CorruptRecord("records are cut off")
        if pos + 1 >= end:
            raise _wrong_length(end)
        self.key_end = pos
        self.end = end

    def read_rest(self) -> None:
        """Read the rest of the current record: locate its value, and check its headers and length."""
        data, end = self.data, self.end
        try:
            size, pos = _varint(data, self.key_end)
            self.value_start = pos
            self.null_value = size < 0
            if size > 0:
                pos += size
            self.value_end = pos
            if data[pos]:
                pos = self._skip_headers(pos)
            else:
                self.header_count = 0
                pos += 1
        except IndexError:
            raise CorruptRecord("records are cut off") from None
        if pos != end:
            raise _wrong_length(end)

    def _skip_headers(self, pos: i64) -> i64:
        data, end = self.data, self.end
        count, pos = _varint(data, pos)
        if count < 0 or count > (end - pos) >> 1:
            raise CorruptRecord(f"{count} record headers in {end - pos} bytes")
        self.header_count = count
        self.headers_start = pos
        while count:
            count -= 1
            size, pos = _varint(data, pos)
            if size < 0 or size > end - pos:
                raise CorruptRecord(f"record header key of {size} bytes, {end - pos} left")
            size, pos = _varint(data, pos + size)
            if size > 0:
                pos += size
        return pos

    def key(self) -> bytes | None:
        """The key, after `advance`."""
        return None if self.null_key else self.data[self.key_start : self.key_end]

    def value(self) -> bytes | None:
        """The value, after `read_rest`."""
        return None if self.null_value else self.data[self.value_start : self.value_end]

    def headers(self) -> Headers:
        """The headers, after `read_rest`. Invalid UTF-8 in a name is replaced, as in Java."""
        data, pos = self.data, self.headers_start
        found: list[tuple[str, bytes | None]] = []
        for _ in range(self.header_count):
            size, pos = _varint(data, pos)
            name = data[pos : pos + size].decode("utf-8", "replace")
            size, pos = _varint(data, pos + size)
            if size < 0:
                found.append((name, None))
            else:
                found.append((name, data[pos : pos + size]))
                pos += size
        return tuple(found)

    def finish(self) -> None:
        """Check that the current record is the end of the data."""
        if self.end != self.stop:
            raise CorruptRecord(f"{self.stop - self.end} bytes behind the last record")


def _wrong_length(end: i64) -> Exception:
    return CorruptRecord(f"record does not end where its length says, at {end}")


def decode_headers(data: bytes, start: int = 0) -> Headers:
    """The reverse of `encoding.encode_headers`, for the bytes from `start` on."""
    cursor = Cursor(data, 0)
    cursor.header_count, cursor.headers_start = _varint(data, start)
    return cursor.headers()


def check_records(
    data: bytes, count: int, start: int = 0, stop: int = -1
) -> tuple[int, int, bool, bool]:
    """Check the framing of every record, in constant memory.

    Returns the lowest and the highest timestamp delta, whether the offset deltas count up from 0, and
    whether every record has a key.
    """
    cursor = Cursor(data, count, start, stop)
    lowest: i64 = 0
    highest: i64 = 0
    in_order = keyed = True
    for index in range(cursor.count):
        cursor.advance()
        cursor.read_rest()
        time = cursor.timestamp_delta
        if time < lowest or not index:
            lowest = time
        if time > highest or not index:
            highest = time
        if cursor.offset_delta != index:
            in_order = False
        if cursor.null_key:
            keyed = False
    cursor.finish()
    return lowest, highest, in_order, keyed


def decode_next(
    cursor: Cursor, count: int
) -> tuple[list[int], list[int], list[bytes | None], list[bytes | None], list[Headers]]:
    """The next `count` records: offset deltas, timestamp deltas, keys, values and headers."""
    offsets: list[int] = []
    times: list[int] = []
    keys: list[bytes | None] = []
    values: list[bytes | None] = []
    headers: list[Headers] = []
    none: Headers = ()
    for _ in range(count):
        cursor.advance()
        cursor.read_rest()
        offsets.append(cursor.offset_delta)
        times.append(cursor.timestamp_delta)
        keys.append(cursor.key())
        values.append(cursor.value())
        headers.append(cursor.headers() if cursor.header_count else none)
    return offsets, times, keys, values, headers


def decode_keys(
    data: bytes, count: int
) -> tuple[list[bytes | None], list[int], list[int], list[int], list[int]]:
    """Keys, offset deltas, timestamp deltas, the end of each record, and the indexes of tombstones.

    Headers and the ends of values are not checked.
    """
    cursor = Cursor(data, count)
    keys: list[bytes | None] = []
    offsets: list[int] = []
    times: list[int] = []
    ends: list[int] = []
    tombstones: list[int] = []
    for index in range(count):
        cursor.advance()
        keys.append(cursor.key())
        offsets.append(cursor.offset_delta)
        times.append(cursor.timestamp_delta)
        ends.append(cursor.end)
        if data[cursor.key_end] & 1:
            tombstones.append(index)
    cursor.finish()
    return keys, offsets, times, ends, tombstones


def decode_packed(data: bytes, count: int, keys: bool) -> tuple[bytes, bytes, bytes | None]:
    """Decode the values, or the keys if `keys` is set, into Arrow's layout.

    Returns three buffers:

    * all the bytes, concatenated;
    * the start of each item and the end of the last one, as little-endian 64-bit numbers;
    * a byte for each item that is 1 if the item is null. This is None if no item is null.
    """
    cursor = Cursor(data, count)
    joined, offsets, nulls = BytesWriter(), BytesWriter(), BytesWriter()
    any_null = False
    write_i64_le(offsets, 0)
    for _ in range(cursor.count):
        cursor.advance()
        cursor.read_rest()
        content = cursor.key() if keys else cursor.value()
        if content is None:
            any_null = True
            nulls.append(1)
        else:
            joined.write(content)
            nulls.append(0)
        write_i64_le(offsets, len(joined))
    cursor.finish()
    return joined.getvalue(), offsets.getvalue(), nulls.getvalue() if any_null else None


def all_start_with(
    data: bytes, count: int, keys: bool, prefixes: tuple[bytes, ...], header: str
) -> bool:
    """Whether each value, or each key if `keys` is set, is null or starts with one of `prefixes`.

    If a record's last header with the name `header` is not null, that header's value is checked
    instead.
    """
    cursor = Cursor(data, count)
    for _ in range(cursor.count):
        cursor.advance()
        cursor.read_rest()
        if cursor.null_key if keys else cursor.null_value:
            continue
        given: bytes | None = None
        if cursor.header_count:
            for name, content in cursor.headers():
                if name == header:
                    given = content
        if given is not None:
            found = _starts_with(given, 0, len(given), prefixes)
        elif keys:
            found = _starts_with(data, cursor.key_start, cursor.key_end, prefixes)
        else:
            found = _starts_with(data, cursor.value_start, cursor.value_end, prefixes)
        if not found:
            return False
    cursor.finish()
    return True


def _starts_with(data: bytes, start: i64, end: i64, prefixes: tuple[bytes, ...]) -> bool:
    for prefix in prefixes:
        behind = start + len(prefix)
        if behind <= end and data[start:behind] == prefix:
            return True
    return False
