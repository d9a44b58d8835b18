"""Kafka's SimpleHeaderConverter, which stores header values as text."""

import re
from typing import Any, Final

from barnabas.connect.converters.base import Converter
from barnabas.connect.logical import float_text, text_of
from barnabas.connect.schema import Schema

_INTEGER: Final = re.compile(r"0|-?[1-9][0-9]{0,17}")
_FLOAT: Final = re.compile(r"-?[0-9]{1,17}\.[0-9]{1,20}(E-?[0-9]{1,3})?")


def guess(text: str) -> tuple[Schema, Any]:
    """Infer the schema and value of a header from its text.

    The text becomes a boolean or a number only if writing that value gives the same text again. So
    `007` stays a string.
    """
    if text in ("true", "false"):
        return Schema.BOOLEAN, text == "true"
    if _INTEGER.fullmatch(text):
        return Schema.INT64, int(text)
    if _FLOAT.fullmatch(text) and float_text(float(text)) == text:
        return Schema.FLOAT64, float(text)
    return Schema.STRING, text


def _embedded(value: Any) -> str:
    """Format a list, a dict or one of their elements in a JSON-like way, with strings quoted."""
    if isinstance(value, list | tuple):
        return f"[{','.join(map(_embedded, value))}]"
    if isinstance(value, dict):
        return f"{{{','.join(f'{_embedded(k)}:{_embedded(v)}' for k, v in value.items())}}}"
    if isinstance(value, str | bytes):
        return '"' + text_of(value).replace("\\", "\\\\").replace('"', '\\"') + '"'
    return text_of(value)


class SimpleHeaderConverter(Converter):
    """Writes header values as text, and reads them as booleans, numbers or strings.

    Bytes that are not UTF-8 are read as bytes.
    """

    def encode(self, topic: str, schema: Schema | None, value: Any) -> bytes | None:
        """See `Converter`."""
        del topic, schema
        if value is None:
            return None
        return (_embedded(value) if isinstance(value, list | dict) else text_of(value)).encode()

    def decode(self, topic: str, data: bytes) -> tuple[Schema | None, Any]:
        """See `Converter`."""
        del topic
        try:
            return guess(data.decode())
        except UnicodeDecodeError:
            return Schema.BYTES, data
