"""Converts decoded Avro, MessagePack and numeric values to JSON, with their SQL types.

The types are returned separately, because JSON has no decimals, dates or times.
"""

import math
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Final

import msgspec

from barnabas.client.record_formats import to_json
from barnabas.rows.conversions import JsonConversion, declaration_of, exact
from barnabas.rows.inference import Declaration, FieldPath
from barnabas.wire.micros_header import Times, field_locations

_MAX_PRECISION: Final = 38
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_PYTHON_MICROS: Final = range(-62_135_596_800 * 10**6, 253_402_300_800 * 10**6)
"""The range of Python's `datetime`, the years 1 to 9999, in microseconds since 1970."""
_PLAIN: Final = {float: "DOUBLE", date: "DATE", time: "TIME"}


def typed_json(value: object, times: Times | None = None) -> tuple[bytes, Declaration]:
    """Return a value as a JSON object, and the SQL types of its fields.

    A value that is not a dict goes into the field `value`. Values with the same types share one
    `Declaration`.

    Connect stores times in milliseconds. `times` has their exact microseconds, if the record has a
    header with those (`wire/micros_header.py`).
    """
    value = with_micros(value, times) if times else value
    kinds: dict[FieldPath, str | None] = {}
    plain = _walk(value if isinstance(value, dict) else {"value": value}, (), kinds)
    return to_json(plain), declaration_of(
        tuple((path, kind) for path, kind in kinds.items() if kind)
    )


def planned_json(
    value: object, plan: JsonConversion, times: Times | None
) -> tuple[bytes | None, Declaration]:
    """Return the JSON and the SQL types of a value that has a schema in the registry.

    Where the schema does not fix a field's type, the type is taken from the value.
    """
    if isinstance(value, msgspec.Raw):
        try:
            return plan.from_json(bytes(value), times)
        except ValueError:  # producers may write JSON that violates its schema
            return bytes(value), declaration_of(
                (), name=plan.declared.name, version=plan.declared.version
            )
    value = with_micros(value, times) if times else value
    if plan.declares_all:
        return plan.from_value(value)
    kinds: dict[FieldPath, str | None] = {}
    path = () if isinstance(value, dict) else ("value",)
    _walk(value, path, kinds)
    data, (types, *rest) = plan.from_value(value, lambda each: _walk(each, path, {}))
    found = {place: kind for place, kind in kinds.items() if kind} | dict(types)
    return data, declaration_of(tuple(found.items()), *rest)


def with_micros(value: object, times: Times) -> object:
    """Put the microseconds of a record's header into its decoded value, and return that."""
    root = {"value": value}
    for steps, micros in times.items():
        exact = _EPOCH + timedelta(microseconds=micros) if micros in _PYTHON_MICROS else _EPOCH
        stored = exact.replace(microsecond=exact.microsecond // 1000 * 1000)
        for holder, name in field_locations(root, steps):
            if holder[name] in (stored, stored.time()):
                holder[name] = holder[name].replace(microsecond=exact.microsecond)
    return root["value"]


def _walk(value: object, path: FieldPath, kinds: dict[FieldPath, str | None]) -> object:
    if isinstance(value, dict):
        return {key: _walk(each, (*path, str(key)), kinds) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_walk(each, path, kinds) for each in value]
    # A finite float needs no declared type, because JSON holds it as it is. Declaring one would add
    # an entry to `kinds` for every key of a map of floats.
    if value is None or (isinstance(value, float) and math.isfinite(value)):
        return value
    if kinds.setdefault(path, kind := _kind(value)) != kind:
        kinds[path] = None  # a list's elements have different types
    if isinstance(value, float):
        return str(Decimal(value))
    return exact(value) if isinstance(value, Decimal) else value


def _kind(value: object) -> str | None:
    if isinstance(value, datetime):
        return "TIMESTAMP" if value.tzinfo is None else "TIMESTAMPTZ"
    if isinstance(value, Decimal):
        _, digits, exponent = value.as_tuple()
        if isinstance(exponent, int) and exponent <= 0:
            fits = max(len(digits), -exponent) <= _MAX_PRECISION
            return f"DECIMAL({_MAX_PRECISION},{-exponent})" if fits else None
    return _PLAIN.get(type(value))
