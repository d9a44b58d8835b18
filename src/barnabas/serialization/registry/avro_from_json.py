"""Encodes JSON text as Avro, for `from_json.SchemaEncoder`."""

import datetime
import io
import re
import struct
from contextlib import suppress
from copy import copy
from decimal import Decimal
from typing import Any, Final

from barnabas.serialization.avro_schema import RECORDS, AvroSchema, fastavro, type_of
from barnabas.serialization.avro_values import Check, Checks, Mismatch
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.from_json import (
    NUMBER,
    Unfit,
    by_field_names,
    exact_float,
    from_base64,
    from_cell,
    integer_cell,
    parse,
    rounded,
    whole,
)
from barnabas.serialization.registry.schemas import Schema

_TIME: Final = r"\d\d:\d\d(:\d\d([.,]\d{1,6}0*)?)?(Z|[-+]\d\d(:?\d\d)?)?"
"""Matches a time with at most microseconds. `fromisoformat` would silently cut off nanoseconds."""
_LATER: Final = {"double": 2, "float": 3, "map": 4, "bytes": 5, "fixed": 5}
"""The ranks of the types that are tried late when a union's branch is chosen.

Branches are tried in order of rank. Logical types have rank 1, and types that are not listed rank
0. So text is written as a string rather than being decoded as base64.
"""
_MAX_FLOAT: Final = 3.4e38
_NUMBERS: Final = ("int", "long", "float", "double", "boolean")


class AvroEncoder:
    """Encodes JSON text with one Avro schema.

    The value of a union may be given directly, or as `{"BRANCH": value}`. With `cells`, strings are
    table cells, which may also stand for numbers, booleans and null. With `avro_json`, Avro's own JSON
    encoding wins wherever a value could be read in both ways. A value that does not fit exactly then
    gets a second attempt with rounded numbers, so that a union prefers a branch that needs no rounding.
    """

    def __init__(
        self, registry: RegistryClient, schema: Schema, cells: bool, avro_json: bool = False
    ) -> None:
        used = [each.schema.text for each in registry.referenced(schema).values()]
        self._schema = AvroSchema(schema.text, used)
        self._checks = Checks(self._schema)
        self._made: dict[int, Check] = {}
        self._cells, self._avro_json = cells, avro_json
        self._scalar = _as_avro_json if avro_json else _scalar

    def encode(self, text: bytes) -> bytes:
        """Return the Avro bytes that follow the schema id in a record. Raises `ValueError`."""
        root = self._schema.root
        try:
            value = self._value("", self._parsed(text), root)
        except Unfit:
            if not self._avro_json:
                raise
            rounding = copy(self)
            rounding._scalar = _rounded_scalar
            value = rounding._value("", self._parsed(text), root)
        value = self._check(root)(value)
        # Confluent's serializers write a plain `bytes` schema without Avro's length prefix.
        if type_of(root) == "bytes":
            return bytes(value)
        out = io.BytesIO()
        fastavro.schemaless_writer(out, self._schema.wrapped, {"value": value})
        return out.getvalue()

    def _parsed(self, text: bytes) -> Any:
        """Parse the JSON input. A key or value that is a single string needs no quotes."""
        kind = type_of(self._schema.resolved(self._schema.root))
        if kind == "string" and not self._avro_json:
            return text.decode()
        try:
            return parse(text)
        except ValueError:
            if kind in RECORDS or text.lstrip().startswith((b"{", b"[", b'"')):
                raise
            return text.decode()

    def _check(self, schema: Any) -> Check:
        if id(schema) not in self._made:
            self._made[id(schema)] = self._checks.check(schema)
        return self._made[id(schema)]

    def _value(self, path: str, value: Any, schema: Any) -> Any:
        """Convert a JSON value to the Python types that `Checks` accepts for `schema`."""
        schema = self._schema.resolved(schema)
        kind = type_of(schema)
        if kind == "union":
            return self._union(path, value, schema)
        if kind in RECORDS and isinstance(value, dict):
            types = {each["name"]: each["type"] for each in schema["fields"]}
            if self._cells:
                value = _row(value, types)
            if unknown := [name for name in value if name not in types]:
                raise Unfit(
                    _below(path, unknown[0]), value[unknown[0]], "but there is no such field"
                )
            for each in schema["fields"]:
                if each["name"] not in value and "value" not in each:
                    raise _Missing(_below(path, each["name"]))
            return {k: self._value(_below(path, k), v, types[k]) for k, v in value.items()}
        if kind == "array" and isinstance(value, list):
            return [self._value(f"{path}[{i}]", v, schema["items"]) for i, v in enumerate(value)]
        if kind == "map" and isinstance(value, dict):
            return {k: self._value(_below(path, k), v, schema["values"]) for k, v in value.items()}
        if self._cells and kind in _NUMBERS and isinstance(value, str):
            value = from_cell(value)
            is_date = isinstance(schema, dict) and schema.get("logicalType") == "date"
            # A number is ambiguous as a date: spreadsheets count days from 1900, and Avro from
            # 1970.
            if is_date and type(value) is int:
                raise Unfit(path, value, "not a date; write it as YYYY-MM-DD")
        made = self._scalar(path, value, schema)
        try:
            self._check(schema)(made)
        except Mismatch as error:
            _, wanted, reason = error.args
            raise Unfit(path, value, f"not {wanted}{reason and f': {reason}'}") from None
        return made

    def _union(self, path: str, value: Any, branches: list[Any]) -> Any:
        if "null" in branches:
            is_empty = self._cells and value == "" and "string" not in branches
            if value is None or is_empty:
                return None
        is_single = isinstance(value, dict) and len(value) == 1
        named = next((each for each in branches if is_single and type_of(each) in value), None)
        if named is not None and self._avro_json:
            return type_of(named), self._value(path, value[type_of(named)], named)
        records: list[tuple[int, tuple[str, Any]]] = []
        errors = []
        for branch in sorted(branches, key=self._rank):
            resolved = self._schema.resolved(branch)
            if branch == "null" or (records and type_of(resolved) not in RECORDS):
                continue
            try:
                made = type_of(branch), self._value(path, value, branch)
            except Unfit as error:
                errors.append(error)
                continue
            if type_of(resolved) not in RECORDS:
                return made
            records.append((len(resolved["fields"]), made))
        if records:
            best = [made for size, made in records if size == min(each[0] for each in records)]
            if len(best) == 1:
                return best[0]
            names = " and ".join(name for name, _ in best)
            raise Unfit(path, value, f'which fits {names}; write {{"{best[0][0]}": ...}}')
        if named is not None:
            return type_of(named), self._value(path, value[type_of(named)], named)
        if len(errors) == 1:
            raise errors[0]
        reasons = "; ".join(str(each) for each in errors[:3])
        raise Unfit(path, value, f"not {' or '.join(map(type_of, branches))} ({reasons})")

    def _rank(self, branch: Any) -> int:
        resolved = self._schema.resolved(branch)
        logical = isinstance(resolved, dict) and "logicalType" in resolved
        return 1 if logical else _LATER.get(type_of(resolved), 0)


class _Missing(Unfit):
    def __init__(self, path: str) -> None:
        ValueError.__init__(self, f"{path} is missing, and has no default")


def _row(cells: dict[str, Any], types: dict[str, Any]) -> dict[str, Any]:
    row = by_field_names(cells, types)
    for name, schema in types.items():
        branches = schema if isinstance(schema, list) else [schema]
        if name in row and all(type_of(each) in ("null", "int", "long") for each in branches):
            row[name] = integer_cell(row[name])
    return row


def _below(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name


def _rounded_scalar(path: str, value: Any, schema: Any) -> Any:
    if (kind := type_of(schema)) in ("float", "double"):
        value = rounded(value, 32 if kind == "float" else 64)
    return _as_avro_json(path, whole(value) if kind in ("int", "long") else value, schema)


def _as_avro_json(path: str, value: Any, schema: Any) -> Any:
    """Convert a scalar by the rules of Avro's JSON encoding.

    There, a string for bytes or a decimal has one character for each byte. A float is rounded to 32
    bits.
    """
    kind = type_of(schema)
    if kind == "float" and isinstance(value, Decimal) and abs(value) < _MAX_FLOAT:
        return struct.unpack("f", struct.pack("f", value))[0]
    if kind not in ("bytes", "fixed") or not isinstance(value, str):
        return _scalar(path, value, schema)
    if value and max(value) > "\xff":
        raise Unfit(path, value, "not bytes, each as a character up to \\u00ff")
    made = value.encode("latin-1")
    if isinstance(schema, dict) and schema.get("logicalType") == "decimal":
        is_too_long = abs(int.from_bytes(made, signed=True)) >= 10 ** schema["precision"]
        if is_too_long or re.fullmatch(r"-?\d+\.\d+", value):
            raise Unfit(
                path, value, "but a text stands for a decimal's bytes; leave out the quotes"
            )
    return made


def _scalar(path: str, value: Any, schema: Any) -> Any:
    kind = type_of(schema)
    logical = schema.get("logicalType", "") if isinstance(schema, dict) else ""
    if logical == "decimal":
        if type(value) in (int, Decimal) or (isinstance(value, str) and NUMBER.fullmatch(value)):
            return Decimal(value)
        raise Unfit(path, value, "not a decimal number")
    if "time" in logical and isinstance(value, str):
        with suppress(ValueError):
            if "timestamp" in logical and re.fullmatch(rf"[-\d]{{10}}[T ]{_TIME}", value):
                return datetime.datetime.fromisoformat(value)
            if re.fullmatch(_TIME, value):
                return datetime.time.fromisoformat(value)
        raise Unfit(path, value, f"not {logical} in ISO 8601, with at most microseconds")
    if kind in ("float", "double"):
        return exact_float(path, value, 32 if kind == "float" else 64)
    is_binary = kind in ("bytes", "fixed") and logical != "uuid"
    return from_base64(path, value) if is_binary else value
