"""Confluent's wire format, which names the registered schema that data was written with.

```
0 | schema id: 4 bytes, big-endian | Protobuf only: message indexes | the encoded value
```

The message indexes are the path to a message in its .proto file. They are written as a count
followed by the indexes, all as zig-zag varints. The most common path, [0], is shortened to the
single byte 0.

`1 | GUID: 16 bytes` may replace `0 | schema id`. The id or GUID and the message indexes may also be
in the record header `__key_schema_id` or `__value_schema_id`. The data then has only the encoded
value.
"""

from collections.abc import Sequence
from typing import Final
from uuid import UUID

from barnabas.serialization.base import Context

MAGIC: Final = 0
HEADER_BYTES: Final = 5
_GUID_MAGIC: Final = b"\x01"
_GUID_END: Final = 17
MAX_ID: Final = 0x7FFFFFFF
MAX_NESTING: Final = 32
"""The most message indexes in a path.

Real schemas need fewer. The limit bounds the work that hostile input can cause.
"""
_MAX_VARINT_BYTES: Final = 5


def header(schema_id: int) -> bytes:
    """Return the five bytes that precede a value written with `schema_id`.

    Example:
        assert header(7).hex() == "0000000007"
    """
    return bytes((MAGIC,)) + schema_id.to_bytes(4, "big")


def schema_id_of(data: bytes) -> int:
    """Return the id of the schema that `data` was written with.

    Raises:
        ValueError: It is not in the registry's wire format.

    Example:
        assert schema_id_of(header(7) + b"...") == 7
    """
    if len(data) < HEADER_BYTES or data[0] != MAGIC:
        raise ValueError(
            f"not in the registry's wire format (it begins with {data[:HEADER_BYTES].hex(' ')!r}, "
            "not with 00 and an id of four bytes): was it written without a registry?"
        )
    found = int.from_bytes(data[1:HEADER_BYTES], "big")
    if found > MAX_ID:
        raise ValueError(f"{found} is no id of a schema")
    return found


def unframed(data: bytes, context: Context, *, indexes: bool = False) -> tuple[int | str, bytes]:
    """Split a key or value into its schema's id or GUID and the encoded value.

    Set `indexes` for Protobuf, to skip the message indexes after the id. Raises `ValueError`.
    """
    prefix = None
    if context.headers:
        prefix = dict(context.headers).get(f"__{context.part}_schema_id")
    # In the usual form the magic byte is 0, so the whole header reads as the id.
    number = int.from_bytes(data[:HEADER_BYTES])
    start = HEADER_BYTES + indexes
    is_usual = prefix is None and number <= MAX_ID and len(data) >= start
    if is_usual and not (indexes and data[HEADER_BYTES]):
        return number, data[start:]
    source = data if prefix is None else prefix
    found: int | str
    if source[:1] == _GUID_MAGIC and len(source) >= _GUID_END:
        found, end = str(UUID(bytes=source[1:_GUID_END])), _GUID_END
    else:
        found, end = schema_id_of(source), HEADER_BYTES
    if indexes:
        _, end = read_message_indexes(source, end)
    return found, data[end:] if prefix is None else data


def message_path(data: bytes, context: Context) -> tuple[int, ...]:
    """Return the message indexes of a Protobuf record that `unframed` has accepted."""
    if context.headers:
        data = dict(context.headers).get(f"__{context.part}_schema_id") or data
    at = _GUID_END if data[0] else HEADER_BYTES
    return (0,) if data[at : at + 1] == b"\0" else read_message_indexes(data, at)[0]


def message_indexes(path: Sequence[int]) -> bytes:
    """Encode the `path` to a Protobuf message in its file, outermost message first.

    Example:
        assert message_indexes([1, 0]).hex() == "040200"
    """
    if list(path) == [0]:
        return b"\x00"
    return b"".join(varint(number) for number in (len(path), *path))


def read_message_indexes(data: bytes, at: int) -> tuple[tuple[int, ...], int]:
    """Read the message indexes that begin in `data` at position `at`.

    Returns the path, and the position at which the message itself begins.

    Raises:
        ValueError: The indexes are cut off or invalid.

    Example:
        assert read_message_indexes(bytes([4, 2, 0]), 0) == ((1, 0), 3)
    """
    count, at = _read_varint(data, at)
    if count == 0:
        return (0,), at
    if not 0 < count <= MAX_NESTING:
        raise ValueError(f"{count} message indexes: a path has 1 to {MAX_NESTING}")
    path = []
    for _ in range(count):
        number, at = _read_varint(data, at)
        if number < 0:
            raise ValueError(f"message index {number} is negative")
        path.append(number)
    return tuple(path), at


def varint(number: int) -> bytes:
    """Encode a non-negative number as a zig-zag varint."""
    rest = number << 1  # zig-zag encoding just doubles a non-negative number
    made = bytearray()
    while rest > 0x7F:
        made.append(rest & 0x7F | 0x80)
        rest >>= 7
    made.append(rest)
    return bytes(made)


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    raw = 0
    for index, byte in enumerate(data[at : at + _MAX_VARINT_BYTES]):
        raw |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            return raw >> 1 ^ -(raw & 1), at + index + 1
    raise ValueError("the message indexes are cut off, or no varints of 32 bits")
