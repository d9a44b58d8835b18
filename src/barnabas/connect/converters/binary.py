"""Debezium's BinaryDataConverter, for an outbox whose payloads are serialized already."""

from typing import Any, Final

from barnabas.connect.config import Config, Setting, parsed
from barnabas.connect.converters.base import Converter
from barnabas.connect.converters.json_ import JsonConverter
from barnabas.connect.converters.simple import ByteArrayConverter, StringConverter
from barnabas.connect.errors import MismatchError
from barnabas.connect.schema import Schema

_DELEGATE: Final = "delegate.converter.type"
_DELEGATES: Final[dict[str, type[Converter]]] = {
    "org.apache.kafka.connect.json.JsonConverter": JsonConverter,
    "org.apache.kafka.connect.storage.StringConverter": StringConverter,
}


class BinaryDataConverter(ByteArrayConverter):
    """Passes bytes through unchanged.

    Other values, such as heartbeats, go to a second converter.
    """

    settings = (
        Setting(
            _DELEGATE,
            default=None,
            doc="The converter for values that are not bytes.",
            choices=tuple(_DELEGATES),
        ),
    )
    accepted = tuple(f"{_DELEGATE}.{s.name}" for cls in _DELEGATES.values() for s in cls.settings)

    def __init__(self, config: Config, part: str = "value") -> None:
        super().__init__(config, part)
        cls, raw = _DELEGATES.get(config[_DELEGATE]), config.prefixed(f"{_DELEGATE}.")
        self._delegate = cls(parsed(cls.settings, raw), part) if cls else None

    def encode(self, topic: str, schema: Schema | None, value: Any) -> bytes | None:
        """See `Converter`."""
        if value is None or isinstance(value, bytes | bytearray | memoryview):
            return None if value is None else bytes(value)
        if self._delegate is None:
            raise MismatchError(f"the {self.part} is not bytes; set the converter's {_DELEGATE}")
        return self._delegate.encode(topic, schema, value)
