"""The class that converters extend."""

from collections.abc import Sequence
from typing import Any, ClassVar

from barnabas.connect.config import Config, Setting
from barnabas.connect.schema import Schema
from barnabas.serialization.base import frozen


class Converter:
    """Turns keys, values or headers into bytes and back. Each instance belongs to one task.

    Raise `DataError` for a bad record; `errors.tolerance` decides what happens to it.

    Args:
        config: The parsed `settings`.
        part: "key", "value" or "header".

    Example:
        class Hex(Converter):
            def encode(self, topic, schema, value):
                return None if value is None else value.hex().encode()

            def decode(self, topic, data):
                return Schema.BYTES, bytes.fromhex(data.decode())
    """

    settings: ClassVar[Sequence[Setting]] = ()
    accepted: ClassVar[Sequence[str]] = ()
    version: ClassVar[str | None] = None
    writes_microseconds: ClassVar[bool] = False
    """Whether the encoded bytes keep the microseconds of a Time or Timestamp.

    If they don't, the worker sends the microseconds in a header.
    """
    micros_in_header = False
    """Set by the worker if a header carries the microseconds of times that have a schema.

    The converter may then drop them.
    """

    def __init__(self, config: Config, part: str = "value") -> None:
        self.config = config
        self.part = part

    def encode(self, topic: str, schema: Schema | None, value: Any) -> bytes | None:
        """Return the bytes to write to `topic` for a `value` with this `schema`."""
        raise NotImplementedError

    def decode(self, topic: str, data: bytes) -> tuple[Schema | None, Any]:
        """Return the schema and value of `data` from `topic`. It is not called for null."""
        raise NotImplementedError

    def encode_many(
        self, topic: str, schema: Schema | None, values: Sequence[Any]
    ) -> Sequence[bytes | None]:
        """Encode many `values` that have the same `topic` and `schema`.

        If this raises, or returns a `bytearray` or `memoryview` in place of `bytes`, the worker
        encodes the values again one by one.
        """
        encode = self.encode
        return [frozen(encode(topic, schema, value)) for value in values]

    def decode_many(
        self, topic: str, column: Sequence[bytes | None]
    ) -> tuple[list[Schema | None], list[Any]]:
        """Decode a `column` of keys or values from one `topic`.

        Return the schemas and the values.
        """
        decode = self.decode
        pairs = [(None, None) if data is None else decode(topic, data) for data in column]
        return [pair[0] for pair in pairs], [pair[1] for pair in pairs]
