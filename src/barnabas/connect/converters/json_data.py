"""Translates Connect's values and schemas to and from the JSON that JsonConverter uses."""

import base64
import json
import math
from collections.abc import Callable
from datetime import date, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from barnabas.connect import logical, temporal
from barnabas.connect.converters.mapping import (
    Convert,
    Reader,
    Writer,
    instance_of,
    mismatch,
    only_fields,
    plain_values,
)
from barnabas.connect.errors import DataError
from barnabas.connect.schema import DECIMAL_NAME, TYPES, Field, Schema

_TYPE_NAMES: Final = {"float32": "float", "float64": "double"}
_TYPES: Final = {_TYPE_NAMES.get(name, name): name for name in TYPES}
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")


def _other(value: Any) -> str:
    if isinstance(value, bytes | date | time | UUID):
        return logical.text_of(value)
    if isinstance(value, temporal.Date | temporal.Time | temporal.Timestamp | temporal.Interval):
        return str(value)
    raise TypeError


_dump: Final[Callable[[Any], str]] = json.JSONEncoder(
    ensure_ascii=False, check_circular=False, allow_nan=False, separators=(",", ":"), default=_other
).encode


def dumps(value: Any) -> str:
    """Return compact JSON. Decimals keep all digits, bytes become base64, and times ISO 8601."""
    try:
        return _dump(value)
    except TypeError, ValueError:
        return _dump_slowly(value)


def _dump_slowly(value: Any) -> str:
    """Encode a value that the standard encoder can't write, such as one with a Decimal or NaN."""
    if isinstance(value, dict):
        members = (f"{_dump(logical.text_of(k))}:{_dump_slowly(v)}" for k, v in value.items())
        return f"{{{','.join(members)}}}"
    if isinstance(value, list | tuple):
        return f"[{','.join(map(_dump_slowly, value))}]"
    if isinstance(value, Decimal):
        return str(value) if value.is_finite() else f'"{value}"'
    if isinstance(value, float) and not math.isfinite(value):
        return f'"{logical.float_text(value)}"'
    try:
        return _dump(value)
    except TypeError:
        raise DataError(f"a {type(value).__name__} can't be written as JSON") from None


def _to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _from_base64(value: Any) -> bytes:
    if not isinstance(value, str):
        raise mismatch("base64 text", value)
    try:
        return base64.b64decode(value, validate=True)
    except ValueError:
        raise DataError("the text is not base64") from None


class JsonWriter(Writer):
    """Converts Connect's values to values that `dumps` can write."""

    def __init__(self, *, use_defaults: bool | None = None, numeric_decimals: bool = False) -> None:
        super().__init__(use_defaults=use_defaults)
        self._numeric = numeric_decimals

    def unchanged(self, schema: Schema) -> tuple[tuple[type, ...], int]:
        """See `Translator`."""
        return plain_values(schema)

    def has_fractions(self, schema: Schema) -> bool:
        """Whether `schema` allows fractional numbers, which JSON encoders format differently."""
        if schema.type.startswith("float") or (self._numeric and schema.name == DECIMAL_NAME):
            return True
        inner = schema.keys, schema.values, *schema.by_name.values()
        return any(map(self.has_fractions, filter(None, inner)))

    def decimal(self, scale: int) -> Convert:
        """Write a decimal as a number, or as its unscaled bytes in base64."""
        if self._numeric:
            return super().decimal(scale)
        check = instance_of(Decimal, "Decimal")
        return lambda value: _to_base64(logical.decimal_to_bytes(check(value), scale))

    def binary(self) -> Convert:
        """Write bytes as base64."""
        check = super().binary()
        return lambda value: _to_base64(check(value))

    def map(self, schema: Schema) -> Convert:
        """Write a map as an object if its keys are strings, and otherwise as a list of pairs."""
        inner = super().map(schema)
        if schema.keys is not None and schema.keys.type == "string":
            return inner
        return lambda value: [list(pair) for pair in inner(value).items()]


class JsonReader(Reader):
    """Converts the values that `json.loads` returns to Connect's values."""

    def __init__(self, *, use_defaults: bool | None = None, selects_fields: bool = False) -> None:
        """With `selects_fields`, drop a field that the schema lacks instead of refusing it."""
        super().__init__(use_defaults=use_defaults)
        self._selects_fields = selects_fields

    def struct(self, schema: Schema) -> Convert:
        """Read a struct.

        A field that the schema lacks is an error, unless `selects_fields` is set.
        """
        inner = super().struct(schema)
        return inner if self._selects_fields else only_fields(schema, inner)

    def decimal(self, scale: int) -> Convert:
        """Read a decimal from a number, or from its unscaled bytes in base64."""
        number = super().decimal(scale)

        def convert(value: Any) -> Any:
            if isinstance(value, str):
                return logical.decimal_from_bytes(_from_base64(value), scale)
            return number(Decimal(repr(value)) if isinstance(value, float) else value)

        return convert

    def floating(self, schema: Schema) -> Convert:
        """Read a float. NaN and the infinities are given as strings."""
        inner = super().floating(schema)

        def convert(value: Any) -> Any:
            if value in _NOT_FINITE:
                return float(value)
            if (
                type(value) is int
                and type(exact_number(str(value))) is Decimal
                and float(str(value)) != value
            ):
                raise DataError(f"{schema.type} would lose digits of the number")
            if math.isinf(number := inner(value)):
                raise DataError(f"the number is too large for {schema.type}")
            return number

        return convert

    def binary(self) -> Convert:
        """Read bytes from base64."""
        return _from_base64

    def map(self, schema: Schema) -> Convert:
        """Read a map from an object if its keys are strings, and otherwise from a list of pairs."""
        inner = super().map(schema)
        if schema.keys is not None and schema.keys.type == "string":
            return inner

        def convert(value: Any) -> Any:
            try:
                pairs = dict(value) if all(type(pair) is list for pair in value) else None
            except TypeError, ValueError:
                pairs = None
            if pairs is None:
                raise mismatch("a list of [key, value] pairs with primitive keys", value)
            return inner(pairs)

        return convert


def exact_number(text: str) -> float | Decimal:
    """Parse a JSON number as a float, or as a `Decimal` if a float would lose digits."""
    number = float(text)
    if (len(text) < 16 and 1e-300 < abs(number) < 1e300) or repr(number) == text:
        return number
    exact = Decimal(text)
    return number if exact == Decimal(repr(number)) else exact


def has_decimal(schema: Schema | None) -> bool:
    """Whether `schema` contains a Decimal, so that numbers must not be parsed as floats."""
    return schema is not None and (
        schema.name == DECIMAL_NAME
        or any(map(has_decimal, (schema.keys, schema.values, *schema.by_name.values())))
    )


def schema_to_json(schema: Schema, writer: JsonWriter) -> dict[str, Any]:
    """Return the `schema` member of the envelope, with its keys in the order that Java writes."""
    made: dict[str, Any] = {"type": _TYPE_NAMES.get(schema.type, schema.type)}
    if schema.keys is not None:
        made["keys"] = schema_to_json(schema.keys, writer)
    if schema.values is not None:
        made["items" if schema.type == "array" else "values"] = schema_to_json(
            schema.values, writer
        )
    if schema.type == "struct":
        made["fields"] = [
            {**schema_to_json(kind, writer), "field": name} for name, kind in schema.fields
        ]
    made["optional"] = schema.optional
    parameters = dict(schema.parameters) or None
    extras = {"name": schema.name, "version": schema.version, "doc": schema.doc}
    made |= {k: v for k, v in (*extras.items(), ("parameters", parameters)) if v is not None}
    if schema.default is not None:
        made["default"] = writer(schema)(schema.default)
    return made


def schema_from_json(node: Any, reader: JsonReader) -> Schema:
    """The reverse of `schema_to_json`. Raises `DataError`."""
    if not isinstance(node, dict) or not isinstance(node.get("type"), str):
        raise DataError("a schema must be an object with a 'type'")
    if node["type"] not in _TYPES:
        raise DataError(f"{node['type'][:40]!r} is not a schema type; use {', '.join(_TYPES)}")
    kind, parameters = _TYPES[node["type"]], node.get("parameters") or {}
    if not isinstance(parameters, dict) or not all(type(v) is str for v in parameters.values()):
        raise DataError("a schema's parameters must be strings")
    members = node.get("fields") if kind == "struct" else []
    if not isinstance(members, list) or not all(
        isinstance(each, dict) and isinstance(each.get("field"), str) for each in members
    ):
        raise DataError("a struct's schema needs 'fields', each with its name in 'field'")
    inner = {"array": "items", "map": "values"}.get(kind)
    try:
        schema = Schema(
            kind,
            optional=node.get("optional") is True,
            name=node["name"] if isinstance(node.get("name"), str) else None,
            version=node["version"] if type(node.get("version")) is int else None,
            doc=node["doc"] if isinstance(node.get("doc"), str) else None,
            parameters=parameters,
            fields=tuple(Field(each["field"], schema_from_json(each, reader)) for each in members),
            keys=schema_from_json(node.get("keys"), reader) if kind == "map" else None,
            values=schema_from_json(node.get(inner), reader) if inner else None,
        )
    except ValueError as error:
        raise DataError(str(error)) from None
    if node.get("default") is None:
        return schema
    return schema.replace(default=reader.present(schema)(node["default"]))
