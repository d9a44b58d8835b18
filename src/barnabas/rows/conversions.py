"""Converts values to JSON from which DuckDB can read the SQL types that their schema declares.

Formats store decimals as bytes, and times as integers or messages. Here they become JSON numbers
and ISO 8601 text. If a column's type could not hold some value exactly, the column becomes text.
"""

import base64
import math
import re
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import lru_cache
from itertools import repeat
from typing import Any, Final, NamedTuple

import msgspec

from barnabas.rows.inference import ANY_KEY, ORDINARY_WHOLE_DIGITS, Declaration, FieldPath
from barnabas.wire.logical_types import (
    CONNECT,
    DEBEZIUM,
    DECIMAL,
    TIME_TYPES,
    VARIABLE_DECIMAL,
    TimeType,
)
from barnabas.wire.micros_header import Times, with_fractions

_Convert = Callable[[Any], Any]
_Types = tuple[tuple[FieldPath, str], ...]
_DAY_NS: Final = 86_400 * 10**9
_CYCLE_DAYS: Final = 146_097
"""The days in 400 years, after which the Gregorian calendar repeats."""
_INFINITE_DAYS: Final = 2_147_472_691
_INFINITE: Final = 9223372036825200000
"""Debezium writes PostgreSQL's infinite timestamps as numbers of at least this magnitude.

`_INFINITE_DAYS` is the same threshold for dates.
"""
_TIMESTAMP_DAYS: Final = 106_000_000
"""The range of DuckDB's timestamps, in days before and after 1970."""
ANY: Final = "barnabas.any"
"""A schema type that allows any value, so that the SQL type has to be inferred."""
LONG_TEXT: Final = "barnabas.long"
"""The schema type of a 64-bit integer that is written as a string, as in Protobuf's JSON."""
NUMBER: Final = "barnabas.number"
"""JSON Schema's type `number`, which allows fractions and also integers of any size."""
ISO_DATE: Final = "barnabas.IsoDate"
ISO_INSTANT: Final = "barnabas.IsoInstant"
NANO_INSTANT: Final = "barnabas.NanoInstant"
MICRO_INSTANT: Final = "barnabas.MicroInstant"
DURATION: Final = "barnabas.Duration"
_TIMES: Final = TIME_TYPES | {
    NANO_INSTANT: TimeType("TIMESTAMPTZ", 1),
    MICRO_INSTANT: TimeType("TIMESTAMPTZ", 1000),
}
_COUNTED: Final = frozenset(f"{CONNECT}{each}" for each in ("Date", "Time", "Timestamp"))
"""The times that a transform makes of integers. So an older record's integer is such a time too."""
_SECONDS: Final = re.compile(r"-?\d{1,12}(\.\d{1,6})?s")
_ISO: Final = {
    ISO_DATE: ("DATE", re.compile(r"\d{4}-\d\d-\d\d")),
    ISO_INSTANT: (
        "TIMESTAMPTZ",
        re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6}0*)?(Z|[+-]\d\d:\d\d)"),
    ),
}
_SCALARS: Final = {
    **dict.fromkeys(("int8", "int16", "int32", "int64", LONG_TEXT), "BIGINT"),
    **dict.fromkeys(("float", "double", NUMBER), "DOUBLE"),
    **dict.fromkeys(("string", "bytes"), "VARCHAR"),
    "boolean": "BOOLEAN",
}
_TYPES: Final = frozenset({*_SCALARS, "array", "map", "struct", ANY})
NOTHING_DECLARED: Final = Declaration({})
_MAX_PRECISION: Final = 38
_EXACT_IN_DOUBLE: Final = 15
_MISMATCHES: Final = (
    ValueError,
    TypeError,
    LookupError,
    AttributeError,
    ArithmeticError,
    RecursionError,
)
_EPOCHS: Final = {
    "TIMESTAMP": datetime.fromisoformat("1970-01-01"),
    "TIMESTAMPTZ": datetime.fromtimestamp(0, UTC),
}
_ENCODE: Final = msgspec.json.Encoder(decimal_format="number").encode
_DECODE: Final = msgspec.json.Decoder(float_hook=Decimal).decode


class Schema(msgspec.Struct):
    """A schema as Connect's JsonConverter writes it. `field` is its name within a struct."""

    type: str
    name: str | None = None
    field: str = ""
    parameters: dict[str, str] | None = None
    fields: list[Schema] = []
    items: Schema | None = None
    keys: Schema | None = None
    values: Schema | None = None

    def called(self, field: str) -> Schema:
        """Return a copy of this schema for use as the struct field named `field`."""
        return msgspec.structs.replace(self, field=field)

    def declares_all(self) -> bool:
        """Whether the schema determines the type of every field. A union does not."""
        inner = filter(None, (*self.fields, self.items, self.values))
        return self.type != ANY and all(each.declares_all() for each in inner)


class _Field(NamedTuple):
    """How a struct's field is converted: by its own `fields` if it is a struct too."""

    schema: Schema
    convert: _Convert | None
    fields: dict[str, _Field] | None


class JsonConversion(NamedTuple):
    """The conversion of one schema's values to JSON, with the SQL types that the schema declares.

    `convert` is None if the values need no conversion.
    """

    convert: _Convert | None
    declared: Declaration
    declares_all: bool = False
    fields: dict[str, _Field] | None = None
    """The same conversion field by field, if the schema is a struct."""

    def from_rows(
        self, rows: list[Any], names: frozenset[str] | None
    ) -> tuple[list[bytes], Declaration] | None:
        """Convert decoded structs, or their fields `names`, and raise as `from_value` does.

        The rows are changed in place. If their types depend on their values, they are left
        unchanged and the result is None.
        """
        if self.fields is None or not isinstance(rows[0], dict):
            return None
        try:
            wanted = {n: f for n, f in self.fields.items() if names is None or n in names}
            columns = list(_columns(rows, wanted))
            for holders, name, field in columns:
                if not field.schema.declares_all() and not _is_json([h.get(name) for h in holders]):
                    return None
            for holders, name, field in columns:
                _convert_column(holders, name, field)
            return _encoded(rows, self.declared)
        except _MISMATCHES:
            raise ValueError("the payload does not match its Connect schema") from None

    def from_json(self, payload: bytes, times: Times | None) -> tuple[bytes | None, Declaration]:
        """Convert a JSON payload. Return the new JSON, or None for null, and its declared types.

        Raises `ValueError` if the payload does not match the schema.
        """
        if payload == b"null":
            return None, self.declared
        if self.convert is None:
            return payload, self.declared
        if times:
            payload = with_fractions(payload.decode(), "value", times)[0].encode()
        return self.from_value(_DECODE(payload))

    def from_value(self, value: object, then: _Convert | None = None) -> tuple[bytes, Declaration]:
        """Convert a decoded value, and return its JSON and its declared types.

        `then` is applied after the schema's conversion. Raises `ValueError` if the value does not
        match the schema.
        """
        try:
            value = self.convert(value) if self.convert else value
            (data,), declared = _encoded([then(value) if then else value], self.declared)
        except _MISMATCHES:
            raise ValueError("the payload does not match its Connect schema") from None
        return data, declared


def _fields(schema: Schema, path: FieldPath) -> dict[str, _Field] | None:
    if schema.type != "struct" or schema.name in (*_TIMES, *_ISO, DECIMAL, VARIABLE_DECIMAL):
        return None
    places = ((each, (*path, each.field)) for each in schema.fields)
    return {s.field: _Field(s, _converter_without_null(s, p, {}), _fields(s, p)) for s, p in places}


def _columns(rows: list[Any], fields: dict[str, _Field]) -> Iterator[tuple[list[Any], str, _Field]]:
    """Yield (the dicts that hold it, name, field) for each non-struct field, at any depth."""
    for name, field in fields.items():
        if field.fields is None:
            yield rows, name, field
        else:
            yield from _columns(list(filter(None, map(dict.get, rows, repeat(name)))), field.fields)


def _is_json(values: list[object]) -> bool:
    """Whether JSON holds the values as they are, so that they need no declared type."""
    return bool(msgspec.json.decode(msgspec.json.encode(values)) == values)


def _convert_column(rows: list[Any], name: str, field: _Field) -> None:
    if (convert := field.convert) is None:
        return
    with suppress(TypeError):
        if convert is _real and math.isfinite(sum(filter(None, map(dict.get, rows, repeat(name))))):
            return
    for row in rows:
        if (value := row.get(name)) is not None:
            row[name] = convert(value)


class _Unfit:
    """Wraps a value that its declared SQL type cannot hold. `kind` is the type that it needs."""

    def __init__(self, path: FieldPath, value: object, kind: str = "VARCHAR") -> None:
        self.path, self.value, self.kind = path, value, kind


def _encoded(values: list[Any], declared: Declaration) -> tuple[list[bytes], Declaration]:
    with suppress(TypeError):
        return list(map(_ENCODE, values)), declared
    types = dict(declared.types)

    def unpack(unfit: _Unfit) -> object:
        if types.get(unfit.path, "VARCHAR") != "VARCHAR":
            types[unfit.path] = unfit.kind
        return unfit.value

    data = list(map(msgspec.json.Encoder(decimal_format="number", enc_hook=unpack).encode, values))
    unfit = tuple(each for each in declared.types.items() if types[each[0]] != each[1])
    return data, declaration_of(tuple(types.items()), *declared._replace(unfit=unfit)[1:])


@lru_cache(maxsize=256)
def declaration_of(
    types: _Types,
    outline: bytes = b"{}",
    name: str = "",
    version: int | None = None,
    unfit: _Types = (),
    counted: tuple[FieldPath, ...] = (),
    assumed: tuple[FieldPath, ...] = (),
) -> Declaration:
    """Return a cached `Declaration`, which holds the SQL types that a schema gives to fields.

    Equal declarations are then the same object, so `spool.py` can check together the values that
    have the same declaration.
    """
    return Declaration(dict(types), outline, name, version, unfit, counted, assumed)


def plan_of(schema: Schema) -> JsonConversion:
    """Build the conversion for a schema. Raises `ValueError` if it has an unknown type."""
    declared: dict[FieldPath, str] = {}
    path = () if schema.type in ("struct", "map", ANY) else ("value",)
    convert = _converter(schema, path, declared)
    # The keys of a map that is the whole value become the columns.
    outline = {"value": _outline(schema)} if path else schema.fields and _outline(schema)
    name = schema.name if schema.type == "struct" else None
    counted = tuple(_counted(schema, path))
    declaration = Declaration(declared, _ENCODE(outline or {}), name or "", counted=counted)
    return JsonConversion(convert, declaration, schema.declares_all(), _fields(schema, ()))


def _counted(schema: Schema, path: FieldPath) -> Iterator[FieldPath]:
    if schema.name in _COUNTED:
        yield path
    for each in schema.fields:
        yield from _counted(each, (*path, each.field))


def _outline(schema: Schema) -> object:
    if schema.items:
        return [_outline(schema.items)]
    if schema.values:
        # All keys of a map share one type. If the schema leaves that open, each key gets its own.
        return None if _is_open(schema) else {ANY_KEY: _outline(schema.values)}
    if schema.fields and schema.name != VARIABLE_DECIMAL:
        return {each.field: _outline(each) for each in schema.fields}
    return None


def _is_open(schema: Schema) -> bool:
    inner = schema.items or schema.values
    return _is_open(inner) if inner else schema.type == ANY


def _converter(schema: Schema, path: FieldPath, declared: dict[FieldPath, str]) -> _Convert | None:
    """Return the function that converts this schema's values, or None if they need none.

    The SQL types of the field at `path` and its subfields are added to `declared`.
    """
    convert = _converter_without_null(schema, path, declared)
    return convert and (lambda value: None if value is None else convert(value))


def _converter_without_null(
    schema: Schema, path: FieldPath, declared: dict[FieldPath, str]
) -> _Convert | None:
    if schema.type not in _TYPES:
        raise ValueError(schema.type)
    if schema.name in _TIMES:
        kind, unit = _TIMES[schema.name]
        declared[path] = kind
        if schema.type == LONG_TEXT:
            return lambda value: _time(int(value), kind, unit, path)
        return lambda value: _time(value, kind, unit, path)
    if schema.name in _ISO:
        declared[path], form = _ISO[schema.name]
        if schema.type == "struct":
            return lambda value: _protobuf_time(value, path)
        return lambda value: _iso(value, form, path)
    if schema.name == DURATION:
        declared[path] = "INTERVAL"
        return lambda value: _duration(value, path)
    if schema.name == f"{DEBEZIUM}ZonedTimestamp":
        declared[path] = "TIMESTAMPTZ"
    if schema.name == DECIMAL:
        scale = int((schema.parameters or {}).get("scale", ""))
        if 0 <= scale <= _MAX_PRECISION:
            declared[path] = f"DECIMAL({_MAX_PRECISION},{scale})"
        return _decimal_converter(scale, path)
    if schema.name == VARIABLE_DECIMAL:
        return lambda value: exact(_decimal(value, value["scale"]))
    if schema.type in _SCALARS:
        declared.setdefault(path, _SCALARS[schema.type])
        if schema.type == NUMBER:
            return lambda v: _Unfit(path, v) if type(v) is int and abs(v) > 2**53 else _real(v)
        return _NUMBERS.get(schema.type)
    if schema.items and (item := _converter(schema.items, path, declared)):
        return lambda value: [item(each) for each in _list(value)]
    if schema.values:
        return _map(
            _converter(schema.keys, path, {}) if schema.keys else None,
            _converter(schema.values, (*path, ANY_KEY), declared),
        )
    fields = {
        each.field: convert
        for each in schema.fields
        if (convert := _converter(each, (*path, each.field), declared))
    }
    if not fields:
        return None
    return lambda value: (
        value | {name: to(value[name]) for name, to in fields.items() if name in value}
    )


def _map(key: _Convert | None, item: _Convert | None) -> _Convert:
    """Return a function that converts a map to a JSON object.

    Some formats store a map as a list of pairs if its keys are not strings.
    """

    def name(value: object) -> str:
        value = key(value) if key else value
        return text_of(_encoded([value], NOTHING_DECLARED)[0][0]).decode()

    def convert(value: Any) -> object:
        if not isinstance(value, dict):
            pairs = ((e["key"], e["value"]) if isinstance(e, dict) else e for e in value)
            value = {name(k): each for k, each in pairs}
        return {k: item(each) for k, each in value.items()} if item else value

    return convert


def text_of(data: bytes) -> bytes:
    """Return the contents of a JSON string. Any other JSON is returned unchanged."""
    return msgspec.json.decode(data, type=str).encode() if data.startswith(b'"') else data


def _list(value: object) -> list[object]:
    if not isinstance(value, list):
        raise TypeError(value)
    return value


def _real(value: object) -> object:
    if isinstance(value, float):
        return value if math.isfinite(value) else str(Decimal(value))
    if type(value) not in (int, Decimal) and value not in ("NaN", "Infinity", "-Infinity"):
        raise ValueError(value)
    return value


def _float32(value: object) -> object:
    """Return a 32-bit float with only the digits it needs: 0.1, not 0.10000000149011612."""
    if isinstance(value, float) and math.isfinite(value):
        for digits in range(6, 10):
            with suppress(OverflowError):
                if struct.pack("f", short := float(f"{value:.{digits}g}")) == struct.pack(
                    "f", value
                ):
                    return short
    return _real(value)


_NUMBERS: Final[dict[str, _Convert]] = {"float": _float32, "double": _real, LONG_TEXT: int}


def _protobuf_time(value: Any, path: FieldPath) -> object:
    if isinstance(value, dict):  # It is outside the range that Protobuf allows.
        return _time(value["seconds"] * 10**6 + value["nanos"] // 1000, "TIMESTAMPTZ", 1000, path)
    # Protobuf's JSON has 0, 3, 6 or 9 decimals, where other formats have 0 or 6.
    decimals = len(value) - len("1970-01-01T00:00:00.Z")
    return _Unfit(path, value) if decimals > 6 else f"{value[:-1]}000Z" if decimals == 3 else value


def _duration(value: Any, path: FieldPath) -> object:
    if isinstance(value, timedelta):
        return f"{value.days} days {value.seconds}.{value.microseconds:06}s"
    return value if isinstance(value, str) and _SECONDS.fullmatch(value) else _Unfit(path, value)


def _iso(value: Any, form: re.Pattern[str], path: FieldPath) -> object:
    if isinstance(value, dict):  # google.type.Date, in which any part may be 0
        value = "{year:04}-{month:02}-{day:02}".format_map(value)
    with suppress(ValueError):
        if form.fullmatch(value) and datetime.fromisoformat(value):
            return value
    return _Unfit(path, value)


def _time(value: Any, kind: str, unit_ns: int, path: FieldPath) -> object:
    """Convert a date or time, counted in units of `unit_ns`, to ISO 8601 text.

    A number of milliseconds may have a fraction. That comes from the record header in which
    Barnabas's Connect sources send microseconds (`wire/micros_header.py`).
    """
    if type(value) is int and kind in _EPOCHS:
        micros, nanos = divmod(value * unit_ns, 1000)
        if not nanos and abs(micros) < 2**52:  # msgspec writes the same text, but faster.
            return _EPOCHS[kind] + timedelta(0, 0, micros)
    elif isinstance(value, (date, time)):
        return value
    if isinstance(value, dict):  # google.type.TimeOfDay
        seconds = value["hours"] * 3600 + value["minutes"] * 60 + value["seconds"]
        value = seconds * 10**9 + value["nanos"]
    has_decimals = type(value) is Decimal and unit_ns == 10**6 and value.adjusted() < 19
    if type(value) is not int and not has_decimals:
        raise ValueError(value)
    if abs(int(value)) >= (_INFINITE_DAYS if kind == "DATE" else _INFINITE):
        return "infinity" if value > 0 else "-infinity"
    total = int(value * unit_ns)
    if kind == "TIME":
        text, fits = "-" * (total < 0) + _clock(abs(total)), 0 <= total <= _DAY_NS
    else:
        days, rest = divmod(total, _DAY_NS)
        if kind == "DATE":
            return _day(days)
        text = f"{_day(days)}T{_clock(rest)}{'Z' if kind == 'TIMESTAMPTZ' else ''}"
        fits = abs(days) < _TIMESTAMP_DAYS
    return text if fits and not total % 1000 else _Unfit(path, text)


@lru_cache(maxsize=4096)
def _day(days: int) -> str:
    """Format days since 1970 as an ISO 8601 date, in which 1 BC is the year 0."""
    cycles, rest = divmod(days + 719_162, _CYCLE_DAYS)
    day = date.fromordinal(rest + 1)
    year = day.year + 400 * cycles
    return f"{'-' * (year < 0)}{abs(year):04}{day.isoformat()[4:]}"


def _clock(total_ns: int) -> str:
    seconds, nanos = divmod(total_ns, 10**9)
    fraction = f".{nanos:09}".removesuffix("000") if nanos else ""
    return f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}{fraction}"


def _decimal(value: Any, scale: int) -> Decimal:
    if isinstance(value, dict):
        value, scale = value["value"], value["scale"]
    if isinstance(value, str):
        value = base64.b64decode(value, validate=True)
    if isinstance(value, bytes):
        return Decimal(f"{int.from_bytes(value, signed=True)}e{-scale:d}")
    return Decimal(value)


def _decimal_converter(scale: int, path: FieldPath) -> _Convert:
    # `_fixed_point` costs as much as decoding the record. So skip it for a decimal that already has
    # the right scale, and few enough digits to be exact in a double.
    unit = Decimal(f"1e{-scale}" if 0 <= scale <= _MAX_PRECISION else "NaN")
    whole = _EXACT_IN_DOUBLE - scale
    return lambda value: (
        value
        if type(value) is Decimal and value.same_quantum(unit) and value.adjusted() < whole
        else _fixed_point(_decimal(value, scale), scale, path)
    )


def _fixed_point(number: Decimal, scale: int, path: FieldPath) -> object:
    whole = number.adjusted() + 1 if number else 0
    _, digits, exponent = number.as_tuple()
    excess = -int(exponent) - scale
    if whole + scale > _MAX_PRECISION or (excess > 0 and any(digits[-excess:])):
        return _Unfit(path, str(number))
    if whole > ORDINARY_WHOLE_DIGITS:
        return _Unfit(path, f"{number:f}", f"NUMERIC({_MAX_PRECISION},{scale})")
    return number if len(digits) <= _EXACT_IN_DOUBLE else str(number)


def exact(number: Decimal) -> Decimal | str:
    """Return the number, or its text if a double would lose some of its digits.

    DuckDB reads JSON numbers with a fraction as doubles.
    """
    return number if len(number.as_tuple().digits) <= _EXACT_IN_DOUBLE else str(number)
