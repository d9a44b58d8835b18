"""Turns the values of Avro, MessagePack and numbers into JSON, and keeps the types that JSON lacks."""

from __future__ import annotations

import math
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Final

import msgspec

from barnabas.client.record_formats import to_json
from barnabas.sql.conversions import NOTHING_DECLARED, JsonConversion, declaration_of, exact
from barnabas.sql.inference import Declaration, FieldPath
from barnabas.wire.micros_header import Times, places

_MAX_PRECISION: Final = 38
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_PYTHON_MICROS: Final = range(-62_135_596_800 * 10**6, 253_402_300_800 * 10**6)
"""The years 1 to 9999."""
_PLAIN: Final = {float: "DOUBLE", date: "DATE", time: "TIME"}


def typed_json(value: object, times: Times | None = None) -> tuple[bytes, Declaration]:
    """A JSON object, with what is no mapping in its field `value`, and the SQL types of its fields.

    Values with the same types share one declaration. `times` are those of the record's header with
    microseconds.
    """
    value = _with_micros(value, times) if times else value
    kinds: dict[FieldPath, str | None] = {}
    plain = _walk(value if isinstance(value, dict) else {"value": value}, (), kinds)
    return to_json(plain), declaration_of(
        tuple((path, kind) for path, kind in kinds.items() if kind)
    )


def planned_json(
    value: object, plan: JsonConversion, times: Times | None
) -> tuple[bytes | None, Declaration]:
    """A registry's record as JSON. Where its schema has no one type, the values give theirs."""
    if isinstance(value, msgspec.Raw):
        try:
            return plan.from_json(bytes(value), times)
        except ValueError:  # a producer need not check JSON against its schema
            return bytes(value), NOTHING_DECLARED
    value = _with_micros(value, times) if times else value
    if plan.declares_all:
        return plan.from_value(value)
    kinds: dict[FieldPath, str | None] = {}
    path = () if isinstance(value, dict) else ("value",)
    _walk(value, path, kinds)
    data, (types, outline) = plan.from_value(value, lambda each: _walk(each, path, {}))
    found = {place: kind for place, kind in kinds.items() if kind} | dict(types)
    return data, declaration_of(tuple(found.items()), outline)


def _with_micros(value: object, times: Times) -> object:
    root = {"value": value}
    for steps, micros in times.items():
        exact = _EPOCH + timedelta(microseconds=micros) if micros in _PYTHON_MICROS else _EPOCH
        stored = exact.replace(microsecond=exact.microsecond // 1000 * 1000)
        for holder, name in places(root, steps):
            if holder[name] in (stored, stored.time()):
                holder[name] = holder[name].replace(microsecond=exact.microsecond)
    return root["value"]


def _walk(value: object, path: FieldPath, kinds: dict[FieldPath, str | None]) -> object:
    if isinstance(value, dict):
        return {key: _walk(each, (*path, str(key)), kinds) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return [_walk(each, path, kinds) for each in value]
    # Finite floats need no declaration. Under a map's keys, they would each have their own.
    if value is None or (isinstance(value, float) and math.isfinite(value)):
        return value
    if kinds.setdefault(path, kind := _kind(value)) != kind:
        kinds[path] = None  # the elements of a list disagree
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
