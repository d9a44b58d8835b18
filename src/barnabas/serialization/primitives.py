"""Bytes, texts, numbers, UUIDs: byte for byte what Kafka's own Serdes for Java write and read.

Numbers are big-endian, a UUID is its text, a boolean one byte (org.apache.kafka.common.serialization
of Kafka 4.3). What Kafka's deserializer refuses, such as an integer of three bytes, is refused here.
"""

from __future__ import annotations

import uuid
from struct import Struct
from struct import error as StructError
from typing import Any, Final

from barnabas.serialization.base import Context, SerializationError

UUID_TEXT_BYTES: Final = 36


class Bytes:
    """Bytes as they are (ByteArraySerializer, BytesSerializer). For a part that stays bytes where
    the other one does not, leave the setting out: that is cheaper."""

    def serialize(self, value: bytes, _context: Context, /) -> bytes:
        """Raises `SerializationError` for anything but bytes, bytearray and memoryview."""
        if not isinstance(value, bytes | bytearray | memoryview):
            raise SerializationError(f"{type(value).__name__} is no bytes")
        return bytes(value)

    def deserialize(self, data: bytes, _context: Context, /) -> bytes:
        """The bytes."""
        return data


class String:
    """Text (StringSerializer); UTF-8 unless another encoding is named.

    Unlike Java's it refuses bytes that are no text of the encoding, instead of replacing them.
    """

    def __init__(self, encoding: str = "utf-8") -> None:
        """Raises `LookupError` for an encoding that Python does not know."""
        "".encode(encoding)
        self._encoding = encoding

    def serialize(self, value: str, _context: Context, /) -> bytes:
        """Raises `SerializationError` for what is no str."""
        if not isinstance(value, str):
            raise SerializationError(f"{type(value).__name__} is no str")
        return value.encode(self._encoding)

    def deserialize(self, data: bytes, _context: Context, /) -> str:
        """Raises `UnicodeDecodeError`."""
        return data.decode(self._encoding)


class _Whole:
    """A whole number of fixed width."""

    _form: Struct

    def serialize(self, value: int, _context: Context, /) -> bytes:
        """Raises `SerializationError` for what is no int, or does not fit."""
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
        """Raises `ValueError` for another number of bytes."""
        return int(_unpacked(self, self._form, data))


class Short(_Whole):
    """A whole number of 16 bits (ShortSerializer)."""

    _form = Struct(">h")


class Integer(_Whole):
    """A whole number of 32 bits (IntegerSerializer)."""

    _form = Struct(">i")


class Long(_Whole):
    """A whole number of 64 bits (LongSerializer)."""

    _form = Struct(">q")


class _Real:
    """A floating-point number."""

    _form: Struct

    def serialize(self, value: float, _context: Context, /) -> bytes:
        """Raises `SerializationError` for what is no number, or an int that would be rounded."""
        if not isinstance(value, int | float) or isinstance(value, bool):
            raise SerializationError(f"{type(value).__name__} is no number")
        try:
            data = self._form.pack(value)
        except (StructError, OverflowError):
            data = b""
        if not data or (isinstance(value, int) and self._form.unpack(data)[0] != value):
            raise SerializationError(f"{value} does not fit into {type(self).__name__}")
        return data

    def deserialize(self, data: bytes, _context: Context, /) -> float:
        """Raises `ValueError` for another number of bytes."""
        return float(_unpacked(self, self._form, data))


class Float(_Real):
    """A number of single precision (FloatSerializer)."""

    _form = Struct(">f")


class Double(_Real):
    """A number of double precision (DoubleSerializer)."""

    _form = Struct(">d")


class Boolean:
    """True or false as one byte, 1 or 0 (BooleanSerializer)."""

    def serialize(self, value: bool, _context: Context, /) -> bytes:
        """Raises `SerializationError` for anything else."""
        if not isinstance(value, bool):
            raise SerializationError(f"{type(value).__name__} is no bool")
        return b"\x01" if value else b"\x00"

    def deserialize(self, data: bytes, _context: Context, /) -> bool:
        """Raises `ValueError` for anything else."""
        if data not in (b"\x00", b"\x01"):
            raise ValueError("a Boolean is one byte, 0 or 1")
        return data == b"\x01"


class UUID:
    """A `uuid.UUID` as its text of 36 characters (UUIDSerializer)."""

    def serialize(self, value: uuid.UUID, _context: Context, /) -> bytes:
        """Raises `SerializationError` for what is no `uuid.UUID`."""
        if not isinstance(value, uuid.UUID):
            raise SerializationError(f"{type(value).__name__} is no uuid.UUID")
        return str(value).encode("ascii")

    def deserialize(self, data: bytes, _context: Context, /) -> uuid.UUID:
        """Raises `ValueError` for anything but the text of a UUID."""
        if len(data) != UUID_TEXT_BYTES:
            raise ValueError(f"a UUID is {UUID_TEXT_BYTES} characters, not {len(data)}")
        return uuid.UUID(data.decode("ascii"))


def _unpacked(kind: object, form: Struct, data: bytes) -> Any:
    if len(data) != form.size:
        raise ValueError(f"{type(kind).__name__} is {form.size} bytes, not {len(data)}")
    return form.unpack(data)[0]
