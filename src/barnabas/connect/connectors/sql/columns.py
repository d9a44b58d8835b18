"""Maps a database column to a field of the source's records: its schema and value conversion."""

import re
from datetime import tzinfo
from decimal import MAX_PREC, ROUND_HALF_UP, Context, Decimal
from typing import Any, Final, NamedTuple

from barnabas.connect import logical
from barnabas.connect.connectors.exact.tables import Column
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import Convert, as_text, to_float
from barnabas.connect.microseconds import cut
from barnabas.connect.schema import Schema
from barnabas.connect.temporal import DAY_US, Date, Time, Timestamp

GRANULARITIES: Final = (
    "connect_logical",
    *(
        f"{u}_{form}"
        for u in ("micros", "nanos")
        for form in ("long", "string", "iso_datetime_string")
    ),
)
_ZERO_DATE: Final = re.compile(r"\d{4}-(00|\d\d-00)")
_ADAPTIVE: Final = "set time.precision.mode=adaptive"


class FieldSettings(NamedTuple):
    """The settings that decide the schemas and values of fields."""

    zone: tzinfo
    numbers: str
    """The value of `numeric.mapping`."""
    times: str | None
    """The value of `time.precision.mode`."""
    granularity: str
    zero_dates: str
    scale: int | None = None
    """The value of `numeric.unbounded.scale`."""
    java_scale: int | None = None
    """The scale that the Java connector gives a NUMERIC without one, used if `scale` is not set."""
    lossy: bool = False
    """Whether columns may be left out, and numbers rounded, as in Java."""


class Field(NamedTuple):
    """One field of the source's records.

    `read` converts a value from the driver, and is None if no conversion is needed. It is never
    called with null, and raises `ValueError` if the field can't hold the value.
    """

    name: str
    schema: Schema
    read: Convert | None


def field_of(column: Column, reading: FieldSettings) -> Field:
    """Return the field for a column. A type that Connect lacks is sent as the database's text."""
    kind, read = column.type, None
    if kind.kind in ("date", "time", "timestamp"):
        schema, read = _temporal(column, reading)
    elif kind.kind == "decimal":
        schema, read = numeric(kind, reading)
    elif kind.kind == "integer":
        high = kind.high or 0
        schema = (
            Schema.INT16 if high == 2**15 - 1 else Schema.INT32 if high < 2**31 else Schema.INT64
        )
        if high >= 2**63:
            schema, read = Schema.decimal(0, 20), Decimal
        elif kind.low == 0:
            schema = Schema.INT64
    elif kind.kind in ("float32", "float64"):
        schema, read = Schema.FLOAT64, to_float if kind.special else _mysql_float(kind)
    elif kind.kind == "boolean":
        schema, read = Schema.BOOLEAN, lambda value: bool(value) if value in (0, 1) else value
    elif kind.kind == "bytes":
        schema, read = Schema.BYTES, lambda v: bytes(v) if isinstance(v, memoryview) else v
    else:
        schema, read = Schema.STRING, as_text
    nullable = column.nullable or (kind.zero and reading.zero_dates == "null")
    return Field(column.name, schema.as_optional(nullable), read)


def _mysql_float(kind: Type) -> Convert | None:
    """Return the reader for a float column. A FLOAT becomes the double with exactly its value."""
    return logical.to_float32 if kind.kind == "float32" else None


def _decimal(value: Any) -> Decimal:
    number = Decimal(repr(value) if isinstance(value, float) else value)
    if not number.is_finite():
        raise ValueError("it is not finite; numeric.mapping=string sends it")
    return number


def _whole(value: Any) -> int:
    return logical.unscaled(_decimal(value), 0)


def at_scale(scale: int, *, rounds: bool) -> Convert:
    """Return a function that reads a number as a Decimal with `scale` decimal places.

    Unless `rounds` is set, the function raises `ValueError` for a number with more places.
    """
    step, context = Decimal(1).scaleb(-scale), Context(MAX_PREC, ROUND_HALF_UP)

    def read(value: Any) -> Decimal:
        rounded = context.quantize(number := _decimal(value), step)
        if rounded != number and not rounds:
            raise ValueError(f"it has more than {scale} places; set numeric.unbounded.scale")
        return rounded

    return read


def _exact_float(value: Any) -> float:
    try:
        return to_float(value)
    except ValueError as error:
        raise ValueError(
            f"{error}; numeric.mapping=none is exact, and output.form=java rounds"
        ) from None


def numeric(kind: Type, reading: FieldSettings) -> tuple[Schema, Convert]:
    """Return the schema for a NUMERIC column, and the function that reads its values."""
    precision, scale, mapping = kind.precision, kind.scale or 0, reading.numbers
    if mapping == "string":
        return Schema.STRING, as_text
    if precision is None and reading.scale is not None:
        return Schema.decimal(reading.scale), at_scale(reading.scale, rounds=True)
    fits = mapping.startswith("best_fit")
    if precision is None:  # no declared scale, so values may differ in scale
        return (Schema.FLOAT64, _exact_float) if fits else (Schema.STRING, as_text)
    if mapping != "none" and scale <= 0 and precision - scale <= 18:
        return Schema.INT32 if precision - scale < 10 else Schema.INT64, _whole
    if fits and scale > 0 and (precision <= 18 or mapping == "best_fit_eager_double"):
        return Schema.FLOAT64, _exact_float
    return Schema.decimal(scale, precision), _decimal


def _named(kind: str, name: str) -> Schema:
    return Schema(kind, name=f"io.debezium.time.{name}", version=1)


def _temporal(column: Column, reading: FieldSettings) -> tuple[Schema, Convert]:
    kind = column.type
    if reading.times == "isostring":
        return Schema.STRING, as_text
    if kind.kind == "time":
        if reading.times == "adaptive":
            return _named("int64", "MicroTime"), lambda text: Time.parse(text).micros
        return Schema.TIME, lambda text: _connect_time(Time.parse(text), reading)
    schema, finish = _dated(column, reading)

    def read(text: Any) -> Any:
        if not isinstance(text, str):
            raise ValueError("it is not a date in text")
        if kind.zero and _ZERO_DATE.match(text):
            if reading.zero_dates == "exception":
                raise ValueError(
                    "it is a zero date; add zeroDateTimeBehavior=convertToNull to connection.url, or "
                    "set time.precision.mode=isostring to send it as text"
                )
            if reading.zero_dates == "null":
                return None
            text = "0001-01-01"
        return finish(text)

    return schema, read


def stamp_of(text: str, kind: Type) -> Timestamp:
    """Parse a timestamp from the driver. In a column with a zone, text without an offset is UTC."""
    stamp = Timestamp.parse(text)
    return Timestamp(stamp.micros, True) if kind.zoned and not stamp.zoned else stamp


def _dated(column: Column, reading: FieldSettings) -> tuple[Schema, Convert]:
    kind, zone, adaptive = column.type, reading.zone, reading.times == "adaptive"
    if kind.kind == "date" and adaptive:
        return _named("int32", "Date"), lambda text: Date.parse(text).days
    if kind.kind == "date":
        return Schema.DATE, lambda text: Date.parse(text).native()

    def instant(text: str) -> Timestamp:
        return stamp_of(text, kind).in_zone(zone, zoned=True)

    def wall(text: str) -> Timestamp:
        return stamp_of(text, kind).in_zone(zone, zoned=False)

    def number(text: str) -> int:
        return _finite(instant(text)).micros * (1000 if unit == "nanos" else 1)

    unit, _, form = reading.granularity.partition("_")
    if form == "iso_datetime_string":
        zeros = "000" if unit == "nanos" else ""
        return Schema.STRING, lambda text: f"{wall(text)}{'' if 'inf' in text else zeros}"
    if form == "long":
        return Schema.INT64, number
    if form == "string":
        return Schema.STRING, lambda text: str(number(text))
    if adaptive and kind.zoned:
        return _named("string", "ZonedTimestamp"), lambda text: str(instant(text))
    if adaptive:
        return _named("int64", "MicroTimestamp"), lambda text: wall(text).number()
    return Schema.TIMESTAMP, lambda text: _native(instant(text), reading)


def _finite(stamp: Timestamp) -> Timestamp:
    if stamp.infinite:
        raise ValueError(f"it is infinite; remove timestamp.granularity and {_ADAPTIVE}")
    return stamp


def _connect_time(value: Time, reading: FieldSettings) -> Any:
    if not 0 <= value.micros <= DAY_US:
        raise ValueError(f"Connect's Time holds 00:00 to 24:00; {_ADAPTIVE}")
    return _native(value, reading)


def _native(value: Time | Timestamp, reading: FieldSettings) -> Any:
    """Convert a time to Python's type, keeping its microseconds.

    Connect's types hold milliseconds, so the worker sends the microseconds in a header. With
    `time.precision.mode=connect`, the time is truncated to milliseconds instead.
    """
    return (cut(value) if reading.times == "connect" else value).native()
