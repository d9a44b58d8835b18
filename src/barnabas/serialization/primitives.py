"""Serializers for bytes, strings, numbers, booleans and UUIDs, compatible with Java's Serdes.

They write the same bytes as org.apache.kafka.common.serialization in Kafka 4.3. Numbers are
big-endian, a UUID is written as text, and a boolean is one byte. Data that Kafka's deserializers
refuse, such as an integer of three bytes, is refused here too.
"""

import uuid
from struct import Struct
from struct import error as StructError
from typing import Any, Final

from barnabas.serialization.base import Context, SerializationError

UUID_TEXT_BYTES: Final = 36


class Bytes:
    """Passes bytes through unchanged (Java's ByteArraySerializer).

    A client without a serializer does the same, and is faster.

    Example:
        assert Bytes().serialize(b"tea", Context("orders", "value")) == b"tea"
    """

    def serialize(self, value: bytes, _context: Context, /) -> bytes:
        """Return `value` as bytes. Raises `SerializationError` unless it is bytes-like."""
        if not isinstance(value, bytes | bytearray | memoryview):
            raise SerializationError(f"{type(value).__name__} is no bytes")
        return bytes(value)

    def deserialize(self, data: bytes, _context: Context, /) -> bytes:
        """Return `data`."""
        return data


class String:
    """Text (StringSerializer). Unlike Java's, it refuses invalid bytes instead of replacing them.

    Args:
        encoding: The name of a Python codec.

    Raises:
        LookupError: The encoding is unknown.

    Example:
        assert String().serialize("tea", Context("orders", "value")) == b"tea"
    """

    def __init__(self, encoding: str = "utf-8") -> None:
        "".encode(encoding)
        self._encoding = encoding

    def serialize(self, value: str, _context: Context, /) -> bytes:
        """Encode `value`. Raises `SerializationError` unless it is a str."""
        if not isinstance(value, str):
            raise SerializationError(f"{type(value).__name__} is no str")
        return value.encode(self._encoding)

    def deserialize(self, data: bytes, _context: Context, /) -> str:
        """Decode `data`. Raises `UnicodeDecodeError`."""
        return data.decode(self._encoding)


class _FixedWidthInteger:
    """The base of the serializers for signed integers of a fixed width."""

    _form: Struct

    def serialize(self, value: int, _context: Context, /) -> bytes:
        """Pack `value`. Raises `SerializationError` unless it is an int that fits."""
        if not isinstance(value, int) or isinstance(value, bool):
            raise SerializationError(f"{type(value).__name__} is no int")
        try:
            return self._form.pack(value)
        except StructError:
            bits = 8 * self._form.size
            raise SerializationError(
                f"{value} does not fit into {type(self).__name__}: {bits} bits, signed"
            ) from None

    def deserialize(self, data: bytes, _context: Context, /) -> int:
        """Unpack `data`. Raises `ValueError` if it has the wrong length."""
        return int(_unpacked(self, self._form, data))


class Short(_FixedWidthInteger):
    """A signed integer of 16 bits (ShortSerializer).

    Example:
        assert Short().serialize(1, Context("orders", "key")) == bytes([0, 1])
    """

    _form = Struct(">h")


class Integer(_FixedWidthInteger):
    """A signed integer of 32 bits (IntegerSerializer).

    Example:
        assert Integer().serialize(1, Context("orders", "key")) == bytes([0, 0, 0, 1])
    """

    _form = Struct(">i")


class Long(_FixedWidthInteger):
    """A signed integer of 64 bits (LongSerializer).

    Example:
        assert Long().deserialize(bytes(8), Context("orders", "key")) == 0
    """

    _form = Struct(">q")


class _Real:
    """The base of the serializers for floating-point numbers."""

    _form: Struct

    def serialize(self, value: float, _context: Context, /) -> bytes:
        """Pack `value`.

        Raises `SerializationError` if it is not a number, is too large, or is an int that would be
        rounded.
        """
        if not isinstance(value, int | float) or isinstance(value, bool):
            raise SerializationError(f"{type(value).__name__} is no number")
        try:
            data = self._form.pack(value)
        except StructError, OverflowError:
            data = b""
        if not data or (isinstance(value, int) and self._form.unpack(data)[0] != value):
            raise SerializationError(f"{value} does not fit into {type(self).__name__}")
        return data

    def deserialize(self, data: bytes, _context: Context, /) -> float:
        """Unpack `data`. Raises `ValueError` if it has the wrong length."""
        return float(_unpacked(self, self._form, data))


class Float(_Real):
    """A number of single precision (FloatSerializer).

    Example:
        assert Float().serialize(1.5, Context("prices", "value")).hex() == "3fc00000"
    """

    _form = Struct(">f")


class Double(_Real):
    """A number of double precision (DoubleSerializer).

    Example:
        assert Double().deserialize(bytes(8), Context("prices", "value")) == 0.0
    """

    _form = Struct(">d")


class Boolean:
    """True or false as one byte, 1 or 0 (BooleanSerializer).

    Example:
        assert Boolean().serialize(True, Context("flags", "value")) == bytes([1])
    """

    def serialize(self, value: bool, _context: Context, /) -> bytes:
        """Pack `value`. Raises `SerializationError` unless it is a bool."""
        if not isinstance(value, bool):
            raise SerializationError(f"{type(value).__name__} is no bool")
        return b"\x01" if value else b"\x00"

    def deserialize(self, data: bytes, _context: Context, /) -> bool:
        """Unpack `data`. Raises `ValueError` unless it is one byte, 0 or 1."""
        if data not in (b"\x00", b"\x01"):
            raise ValueError("a Boolean is one byte, 0 or 1")
        return data == b"\x01"


class UUID:
    """A `uuid.UUID` as its text of 36 characters (UUIDSerializer).

    Example:
        assert len(UUID().serialize(uuid.uuid4(), Context("orders", "key"))) == 36
    """

    def serialize(self, value: uuid.UUID, _context: Context, /) -> bytes:
        """Return the text of `value`. Raises `SerializationError` unless it is a `uuid.UUID`."""
        if not isinstance(value, uuid.UUID):
            raise SerializationError(f"{type(value).__name__} is no uuid.UUID")
        return str(value).encode("ascii")

    def deserialize(self, data: bytes, _context: Context, /) -> uuid.UUID:
        """Parse `data`. Raises `ValueError` unless it is the text of a UUID."""
        if len(data) != UUID_TEXT_BYTES:
            raise ValueError(f"a UUID is {UUID_TEXT_BYTES} characters, not {len(data)}")
        return uuid.UUID(data.decode("ascii"))


def _unpacked(kind: object, form: Struct, data: bytes) -> Any:
    if len(data) != form.size:
        raise ValueError(f"{type(kind).__name__} is {form.size} bytes, not {len(data)}")
    return form.unpack(data)[0]
