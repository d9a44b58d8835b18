"""Writes the records of a batch, byte for byte as Kafka's DefaultRecord does.

When this is compiled, arguments must have exactly their declared types. A `bytearray` is not
accepted as `bytes`.
"""

from typing import TYPE_CHECKING, Final, final

from librt.strings import BytesWriter

from barnabas.records.kernels.decoding import Cursor, Headers

if TYPE_CHECKING:
    from mypy_extensions import i64, u8

NO_HEADERS: Final = b"\0"
_SHORT: Final = 1 << 60
"""Compiled code keeps integers of up to this magnitude unboxed, so it compares them quickly."""


def _varint_size(number: i64) -> i64:
    magnitude = (~number if number < 0 else number) >> 6
    size: i64 = 1
    while magnitude:
        magnitude >>= 7
        size += 1
    return size


def write_varint(out: BytesWriter, number: i64) -> None:
    """Write a zig-zag varint. The sign goes directly into the first byte, to avoid a 65th bit."""
    byte: i64 = 0
    if number < 0:
        number = ~number
        byte = 1
    byte |= (number & 63) << 1
    number >>= 6
    while number:
        small: u8 = int(byte | 128)  # for any other type, `append` is a slow generic call
        out.append(small)
        byte = number & 127
        number >>= 7
    small = int(byte)
    out.append(small)


def _field_size(content: bytes | None) -> i64:
    if content is None:
        return 1
    size: i64 = len(content)
    return size + (1 if size < 64 else _varint_size(size))


def write_field(out: BytesWriter, content: bytes | None) -> None:
    """Write bytes after their length, which is -1 for None."""
    if content is None:
        out.append(1)
    else:
        write_varint(out, len(content))
        out.write(content)


def _wrapped(number: int) -> i64:
    """Wrap `number` to a signed 64-bit value, as Java does when it subtracts timestamps."""
    if -_SHORT < number < _SHORT:
        return number
    return (number + (1 << 63)) % (1 << 64) - (1 << 63)


def encode_varint(number: int) -> bytes:
    """A number as a zig-zag varint of at most 64 bits."""
    out = BytesWriter()
    write_varint(out, _wrapped(number))
    return out.getvalue()


def encode_headers(headers: Headers) -> bytes:
    """Encode the last part of a record: the number of its headers, and then each header."""
    out = BytesWriter()
    write_varint(out, len(headers))
    for name, content in headers:
        write_field(out, name.encode())
        write_field(out, content)
    return out.getvalue()


@final
class RecordWriter:
    """Encodes the records of one batch, with offset deltas from `first` on.

    Invariant: the buffer holds `count` complete records in `size` bytes, even after a call has
    failed. `max_timestamp` is their highest timestamp, and at least -1.
    """

    def __init__(self, base_timestamp: int, first: int = 0) -> None:
        self.base_timestamp = base_timestamp
        self.max_timestamp = -1
        self.count: i64 = 0
        self.size: i64 = 0
        self._first: i64 = first
        self._out = BytesWriter()
        self._headers: Headers = ()
        self._encoded_headers = NO_HEADERS

    def getvalue(self) -> bytes:
        """The records so far."""
        return self._out.getvalue()

    def append(
        self, key: bytes | None, value: bytes | None, timestamp: int, headers: Headers
    ) -> int:
        """Add a record. Returns `size`."""
        if headers is not self._headers:  # consecutive records often have the same headers
            self._encoded_headers = encode_headers(headers)
            self._headers = headers
        return self.append_encoded(key, value, timestamp, self._encoded_headers)

    def append_encoded(
        self, key: bytes | None, value: bytes | None, timestamp: int, tail: bytes
    ) -> int:
        """Like `append`, with the result of `encode_headers` as `tail`."""
        out = self._out
        time = _wrapped(timestamp - self.base_timestamp)
        offset = self._first + self.count
        body = _varint_size(time) + _varint_size(offset) + _field_size(key) + _field_size(value)
        body += 1 + len(tail)
        size = self.size + _varint_size(body) + body
        try:
            write_varint(out, body)
            out.append(0)
            write_varint(out, time)
            write_varint(out, offset)
            write_field(out, key)
            write_field(out, value)
            out.write(tail)
        except BaseException:
            out.truncate(self.size)
            raise
        self.size = size
        self.count += 1
        if timestamp > self.max_timestamp:
            self.max_timestamp = timestamp
        return size


def encode_record(
    offset_delta: int,
    timestamp_delta: int,
    key: bytes | None,
    value: bytes | None,
    headers: Headers,
) -> bytes:
    """One record with its length in front."""
    writer = RecordWriter(0, offset_delta)
    writer.append(key, value, timestamp_delta, headers)
    return writer.getvalue()


def renumber(data: bytes, count: int, same_time: bool) -> bytes:
    """Rewrite records with offset deltas from 0, and with timestamp deltas of 0 if `same_time`.

    The records must have been checked already.
    """
    cursor, out = Cursor(data, count), BytesWriter()
    for index in range(cursor.count):
        cursor.advance()
        time: i64 = 0 if same_time else cursor.timestamp_delta
        rest = cursor.end - cursor.deltas_end
        write_varint(out, 1 + _varint_size(time) + _varint_size(index) + rest)
        out.append(0)
        write_varint(out, time)
        write_varint(out, index)
        out.write(data[cursor.deltas_end : cursor.end])
    return out.getvalue()
