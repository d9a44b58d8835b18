"""Encodes JSON text with a registered schema, for tools. A value is written exactly, or refused.

The JSON has the format that the command `consume` prints, with bytes in base64 and times in ISO
8601.
"""

import base64
import json
import math
import re
import struct
from collections.abc import Callable, Collection
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

from barnabas.serialization.base import Context
from barnabas.serialization.json_text import decimal, dumped
from barnabas.serialization.registry.admin import RegistryAdmin, split_version
from barnabas.serialization.registry.schemas import AVRO, PROTOBUF, Registered
from barnabas.serialization.wire import header

NUMBER: Final = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_WHOLE: Final = re.compile(r"(-?[0-9]+)\.00?")
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")
_MAX_SHOWN_CHARS: Final = 60


class Unfit(ValueError):
    """A part of the value does not fit the schema, or would be changed by encoding it."""

    def __init__(self, path: str, value: object, reason: str) -> None:
        shown = str(value) if isinstance(value, Decimal) else repr(value)
        super().__init__(f"{path or 'the value'} is {shown[:_MAX_SHOWN_CHARS]}, {reason}")
        self.path = path


class SchemaEncoder:
    """Encodes keys or values with one version of a subject. Only the constructor blocks."""

    def __init__(
        self,
        registry: RegistryAdmin,
        context: Context,
        choice: str | Registered,
        message: str | None = None,
        *,
        cells: bool = False,
        as_proxy: bool = False,
    ) -> None:
        """Fetch and parse the schema. Raises `RegistryError`, `ValueError` or `ImportError`.

        Args:
            registry: The client to fetch the schema with.
            context: The topic, and whether keys or values are encoded.
            choice: `SUBJECT[:VERSION]`. Just `latest` or a number selects a version of the subject
                `TOPIC-key` or `TOPIC-value`. A fetched Protobuf schema must be "serialized".
            message: The name of a Protobuf message. The default is the schema's first message.
            cells: Treat strings as table cells, which may also stand for numbers and booleans. An
                empty cell stands for null unless its field is a string.
            as_proxy: Read values as Confluent's REST Proxy does. Numbers are rounded to a float or
                a double, and Avro is in its own JSON encoding, where bytes are Latin-1.
        """
        found = choice if isinstance(choice, Registered) else _fetched(registry, context, choice)
        found.schema.refuse_rules("WRITE")
        self.title, kind = f"version {found.version} of {found.subject}", found.schema.kind
        self._header = header(found.id)
        self._encode: Callable[[bytes], bytes]
        if kind == PROTOBUF:
            from barnabas.serialization.registry.protobuf_from_json import ProtobufEncoder

            self._encode = ProtobufEncoder(registry, found.schema, message, cells, as_proxy).encode
        elif message is not None:
            raise ValueError(f"{self.title} is {kind}, which has no messages")
        elif kind == AVRO:
            from barnabas.serialization.registry.avro_from_json import AvroEncoder

            self._encode = AvroEncoder(registry, found.schema, cells, as_proxy).encode
        else:
            self._encode = _json_encoder(registry, found, cells)

    def encode(self, text: bytes) -> bytes:
        """Encode JSON text as a key or value, including the schema id. Raises `ValueError`."""
        try:
            return self._header + self._encode(text)
        except RecursionError:
            raise ValueError("it is nested too deeply") from None
        except ArithmeticError:
            raise ValueError("a number is out of range") from None


def _fetched(registry: RegistryAdmin, context: Context, choice: str) -> Registered:
    if choice == "latest" or choice.isdecimal():
        choice = f"{context.topic}-{context.part}:{choice}"
    stored = registry.stored(*split_version(choice))
    form = "serialized" if stored.schema_type == PROTOBUF else ""
    return registry.version(stored.subject, stored.version, form)


def _json_encoder(
    registry: RegistryAdmin, found: Registered, cells: bool
) -> Callable[[bytes], bytes]:
    from barnabas.serialization.json_schema import validator_of

    validate = validator_of(registry, found.schema)
    schema = json.loads(found.schema.text)

    def types(part: Any) -> list[str]:
        given = part.get("type", []) if isinstance(part, dict) else []
        return given if isinstance(given, list) else [given]

    def cell(name: str, text: str | None) -> object:
        wanted = types(schema.get("properties", {}).get(name))
        if text is None or not wanted or "string" in wanted:
            return text
        return from_cell(text) if text else None

    def encode(text: bytes) -> bytes:
        bare = types(schema) == ["string"] and not text.startswith(b'"')
        value: Any = text.decode() if bare else parse(text)
        if cells and isinstance(schema, dict):
            value = by_field_names(value, schema.get("required", ()))
            value = {name: cell(name, each) for name, each in value.items()}
        content = dumped(value, decimals=True) if bare or cells else text.strip()
        validate(content)
        return content

    return encode


def parse(text: bytes) -> Any:
    """Parse JSON, with a `Decimal` for each fraction. Raises `ValueError`."""
    try:
        return json.loads(
            text.decode(), parse_float=decimal, parse_constant=_constant, object_pairs_hook=_object
        )
    except json.JSONDecodeError as error:
        raise ValueError(f"it is not JSON ({error.msg}, character {error.pos + 1})") from None


def _constant(name: str) -> object:
    raise ValueError(f"{name} is not JSON; put it in quotes")


def _object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    found: dict[str, object] = {}
    for name, value in pairs:
        if name in found:
            raise ValueError(f"the field {name!r} is given twice")
        found[name] = value
    return found


def from_cell(text: str) -> object:
    """Return the number or boolean that a table cell spells, or otherwise the cell's text."""
    word = text.strip().lower()
    return parse(word.encode()) if word in ("true", "false") or NUMBER.fullmatch(word) else text


def integer_cell(value: object) -> object:
    """Prepare a table cell for an integer field, by turning `1.0` or `1.00` into `1`.

    `1.000` is left unchanged, because it may mean a thousand.
    """
    return found[1] if isinstance(value, str) and (found := _WHOLE.fullmatch(value)) else value


def by_field_names(row: dict[str, Any], fields: Collection[str]) -> dict[str, Any]:
    """Rename the columns of `row` that differ from a field only in case, such as `ID` for `id`.

    A column is renamed only if exactly one field matches it, and that field has no other column.
    """
    renamed: dict[str, Any] = {}
    for name, cell in row.items():
        alike = [] if name in fields else [each for each in fields if each.lower() == name.lower()]
        is_clear = len(alike) == 1 and alike[0] not in row and alike[0] not in renamed
        renamed[alike[0] if is_clear else name] = cell
    return renamed


def exact_float(path: str, value: object, bits: int) -> float:
    """Convert a number to a float of 32 or 64 bits. Raises `Unfit` if that would lose digits."""
    name, code = ("float", "<f") if bits == 32 else ("double", "<d")
    if value in _NOT_FINITE:
        return float(str(value))
    if isinstance(value, bool) or not isinstance(value, int | Decimal):
        raise Unfit(path, value, f"not a {name}")
    with suppress(OverflowError):
        stored: float = struct.unpack(code, struct.pack(code, float(value)))[0]
        if isinstance(value, int):
            if stored == value:
                return stored
        else:
            digits = len("".join(map(str, value.as_tuple().digits)).rstrip("0"))
            if Decimal(f"{stored:.{digits or 1}g}") == value:
                return stored
    raise Unfit(path, value, f"which a {name} can't hold without losing digits")


def rounded(value: object, bits: int) -> object:
    """Round a number to a float of 32 or 64 bits. Any other value, or an overflow, stays as it is."""
    code = "<f" if bits == 32 else "<d"
    with suppress(OverflowError):
        if isinstance(value, int | Decimal) and not isinstance(value, bool):
            stored = struct.unpack(code, struct.pack(code, float(value)))[0]
            return Decimal(stored) if math.isfinite(stored) else value
    return value


def whole(value: object) -> object:
    """Turn a number such as `1.0` or `1e3` into an integer. Any other value stays as it is."""
    if isinstance(value, Decimal) and abs(value) < 2**64 and value == int(value):
        return int(value)
    return value


def padded(text: str) -> str:
    """Turn base64 that has no padding, or the alphabet for URLs, into the standard form."""
    padding = "" if "=" in text else {2: "==", 3: "="}.get(len(text) % 4, "")
    return text.replace("-", "+").replace("_", "/") + padding


def from_base64(path: str, value: object) -> bytes:
    """Decode a base64 string. Raises `Unfit` for any other value."""
    if isinstance(value, str):
        with suppress(ValueError):
            return base64.b64decode(value, validate=True)
    raise Unfit(path, value, "not bytes in base64")
