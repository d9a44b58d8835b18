"""The converters for strings, bytes, booleans and numbers. They write the same bytes as Kafka's."""

import codecs
import struct
from collections.abc import Sequence
from typing import Any, ClassVar

from barnabas.connect.config import Config, Setting
from barnabas.connect.converters.base import Converter
from barnabas.connect.errors import DataError
from barnabas.connect.logical import text_of, to_float32
from barnabas.connect.schema import Schema

_STRING = Schema.STRING.as_optional()
_BYTES = Schema.BYTES.as_optional()


def _check_encoding(name: str) -> None:
    try:
        "a".encode(name)
    except LookupError:
        raise ValueError(f"{name!r} is not a text encoding") from None


class StringConverter(Converter):
    """Reads and writes text. Values that are not strings are written as Java prints them."""

    settings = (
        Setting(
            "converter.encoding",
            "string",
            "UTF-8",
            "The character encoding of the text.",
            check=_check_encoding,
        ),
    )
    writes_microseconds = True

    def __init__(self, config: Config, part: str = "value") -> None:
        super().__init__(config, part)
        self._encoding: str = config["converter.encoding"]
        self._is_utf16 = codecs.lookup(self._encoding).name == "utf-16"
        """UTF-16 needs special handling.

        Without a byte order mark, Java reads it as big-endian, but Python would use the machine's
        byte order.
        """

    def encode(self, topic: str, schema: Schema | None, value: Any) -> bytes | None:
        """See `Converter`."""
        del topic
        try:
            return None if value is None else text_of(value, schema).encode(self._encoding)
        except UnicodeError:
            raise DataError(f"the text can't be written as {self._encoding}") from None

    def decode(self, topic: str, data: bytes) -> tuple[Schema | None, Any]:
        """See `Converter`."""
        del topic
        try:
            if self._is_utf16 and not data.startswith((codecs.BOM_UTF16_BE, codecs.BOM_UTF16_LE)):
                return _STRING, data.decode("utf-16-be")
            return _STRING, data.decode(self._encoding)
        except UnicodeError:
            raise DataError(
                f"the bytes are not {self._encoding}; for binary data use ByteArrayConverter"
            ) from None

    def encode_many(
        self, topic: str, schema: Schema | None, values: Sequence[Any]
    ) -> Sequence[bytes | None]:
        """See `Converter`."""
        encoding = self._encoding
        try:
            return [value.encode(encoding) for value in values]
        except AttributeError:
            return super().encode_many(topic, schema, values)

    def decode_many(
        self, topic: str, column: Sequence[bytes | None]
    ) -> tuple[list[Schema | None], list[Any]]:
        """See `Converter`."""
        if None in column or self._is_utf16:
            return super().decode_many(topic, column)
        encoding = self._encoding
        present: Any = column
        return [_STRING] * len(column), [data.decode(encoding) for data in present]


class ByteArrayConverter(Converter):
    """Passes bytes through unchanged."""

    def encode(self, topic: str, schema: Schema | None, value: Any) -> bytes | None:
        """See `Converter`."""
        del topic
        if schema is not None and schema.type != "bytes":
            raise DataError(f"ByteArrayConverter takes bytes, but the schema is {schema.type}")
        if value is not None and not isinstance(value, bytes | bytearray | memoryview):
            raise DataError(f"ByteArrayConverter takes bytes, not {type(value).__name__}")
        return None if value is None else bytes(value)

    def decode(self, topic: str, data: bytes) -> tuple[Schema | None, Any]:
        """See `Converter`."""
        del topic
        return _BYTES, data

    def encode_many(
        self, topic: str, schema: Schema | None, values: Sequence[Any]
    ) -> Sequence[bytes | None]:
        """See `Converter`."""
        if (schema is None or schema.type == "bytes") and set(map(type, values)) == {bytes}:
            return values
        return super().encode_many(topic, schema, values)


class _Fixed(Converter):
    """The base class of the converters for big-endian values of a fixed size."""

    schema: ClassVar[Schema]
    layout: ClassVar[struct.Struct]
    takes: ClassVar[tuple[type, ...]] = (int,)

    def encode(self, topic: str, schema: Schema | None, value: Any) -> bytes | None:
        del topic, schema
        if value is None:
            return None
        if type(value) not in self.takes:
            raise DataError(f"expected {self.schema.type}, found {type(value).__name__}")
        try:
            return self.layout.pack(value)
        except struct.error, OverflowError:
            raise DataError(f"the number is out of range for {self.schema.type}") from None

    def decode(self, topic: str, data: bytes) -> tuple[Schema | None, Any]:
        del topic
        if len(data) != self.layout.size:
            raise DataError(f"{self.schema.type} takes {self.layout.size} bytes, not {len(data)}")
        if self.schema.type == "boolean" and data[0] > 1:
            raise DataError("a boolean is the byte 0 or 1")
        value = self.layout.unpack(data)[0]
        return self.schema, to_float32(value) if self.schema.type == "float32" else value


class BooleanConverter(_Fixed):
    """Reads and writes a boolean as one byte."""

    schema, layout, takes = Schema.BOOLEAN.as_optional(), struct.Struct(">?"), (bool,)


class ShortConverter(_Fixed):
    """Reads and writes an int16 as 2 big-endian bytes."""

    schema, layout = Schema.INT16.as_optional(), struct.Struct(">h")


class IntegerConverter(_Fixed):
    """Reads and writes an int32 as 4 big-endian bytes."""

    schema, layout = Schema.INT32.as_optional(), struct.Struct(">i")


class LongConverter(_Fixed):
    """Reads and writes an int64 as 8 big-endian bytes."""

    schema, layout = Schema.INT64.as_optional(), struct.Struct(">q")


class FloatConverter(_Fixed):
    """Reads and writes a float32 as 4 big-endian bytes."""

    schema, layout, takes = Schema.FLOAT32.as_optional(), struct.Struct(">f"), (float, int)


class DoubleConverter(_Fixed):
    """Reads and writes a float64 as 8 big-endian bytes."""

    schema, layout, takes = Schema.FLOAT64.as_optional(), struct.Struct(">d"), (float, int)
