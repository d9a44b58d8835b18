"""Reads a sink's keys and values where no converter is configured.

Connect's sources write envelopes, and other programs write plain JSON and text keys. Each record is
judged by its own bytes, so the result does not depend on the records around it:

1. An object with only `schema` and `payload`, whose schema is null or has a `type`, is an envelope.
   A damaged envelope is a bad record, so that it is not stored as a row with those two columns.
2. Any other value is plain JSON. An empty one, or `null`, is a bad record, so that only a real
   tombstone deletes a row.
3. Any other key is text, unless it is a JSON object. `007`, `1.0` and `true` stay as they are.
4. A key that is a JSON string is a bad record where it is used (see `quoted_keys.py`).
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from barnabas.connect.converters.base import Converter
from barnabas.connect.converters.json_ import JsonConverter, loads
from barnabas.connect.converters.quoted_keys import QUOTED
from barnabas.connect.errors import DataError
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema

_TEXT: Final = Schema.STRING.as_optional()
_TEXT_KEYS: Final = "key.converter=StringConverter"
_PLAIN: Final = "{}.converter.schemas.enable=false"


class DetectingConverter(JsonConverter):
    """A JsonConverter that also reads what is not an envelope."""

    def _decode_any(self, data: bytes) -> tuple[Schema | None, Any]:
        return _plain(self.part, data) or super()._decode_any(data)


def _plain(part: str, data: bytes) -> tuple[Schema | None, Any] | None:
    """Return the schema and content of a key or value, or None for an envelope. Raises `DataError`."""
    node = None
    if part == "value":
        if (node := loads(data)) is None:
            line = _PLAIN.format(part)
            raise DataError(f"the value is the text null; to read that as a tombstone set {line}")
    elif b"{" in data or b'"' in data:
        with suppress(DataError):
            node = loads(data)
    if isinstance(node, dict) and node.keys() == {"schema", "payload"}:
        schema = node["schema"]
        if schema is None or (isinstance(schema, dict) and "type" in schema):
            return None
    if part == "value" or isinstance(node, dict):
        return None, node
    # Binary numbers and a schema registry's framing have zero bytes, and are often valid UTF-8.
    with suppress(UnicodeError):
        if b"\0" not in data:
            return QUOTED if isinstance(node, str) else _TEXT, data.decode()
    raise DataError("the key is binary; set key.converter to its format, such as AvroConverter")


def missing_lines(converters: Mapping[str, Converter], raw: Record) -> str:
    """Name all settings that a sink which expects envelopes needs for the bytes in `raw`, if any."""
    lines, guess = [], ""
    for part, data in (("key", raw.key), ("value", raw.value)):
        converter = converters[part]
        if type(converter) is not JsonConverter or not converter.expects_envelopes:
            continue
        if data is None:
            what = ("text keys", _TEXT_KEYS) if part == "key" else ("JSON", _PLAIN.format(part))
            guess = " If other records have plain {}, also set {}.".format(*what)
            continue
        with suppress(DataError):
            if plain := _plain(part, data):
                lines.append(_TEXT_KEYS if plain[0] is _TEXT else _PLAIN.format(part))
    return f"To read such records set {' and '.join(lines)}.{guess}" if lines else ""
