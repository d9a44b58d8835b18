"""Describes which values a column can hold, in the same terms for every database.

It also derives the column type that a schema or a value needs, and widens types.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import date, datetime, time, tzinfo
from decimal import Decimal
from typing import Any, Final, Literal, TypeAlias

from barnabas.connect import logical
from barnabas.connect.schema import (
    DATE_NAME,
    DECIMAL_NAME,
    INTEGER_BITS,
    TIME_NAME,
    TIMESTAMP_NAME,
    Field,
    Schema,
)
from barnabas.connect.temporal import DAY_US, Date, Interval, Time, Timestamp
from barnabas.wire.logical_types import VARIABLE_DECIMAL

Kind: TypeAlias = Literal[
    "boolean",
    "integer",
    "float32",
    "float64",
    "decimal",
    "text",
    "bytes",
    "uuid",
    "json",
    "date",
    "time",
    "timestamp",
    "interval",
    "list",
    "map",
    "struct",
    "other",
]
NUMBERS: Final = ("integer", "float32", "float64", "decimal")
FIRST_DAY, LAST_DAY = -719_162, 2_932_896
"""The first day of the year 1 and the last day of the year 9999, in days since 1970."""


@dataclass(frozen=True)
class Type:
    """The set of values that a column stores unchanged.

    The kind "other" is for any remaining database type, which takes text that the database parses.
    """

    kind: Kind
    low: int | None = None
    high: int | None = None
    """Inclusive bounds of an integer, of a date in days, or of a time or timestamp in microseconds."""
    precision: int | None = None
    scale: int | None = None
    """The total number of digits, and the number after the point. Without a precision, the scale is
    not enforced on decimals, and only guides the choice of a new column.
    """
    step: int = 1
    """A time, timestamp or interval must be a multiple of this many microseconds."""
    floors: bool = False
    """Whether the database truncates a finer time, instead of rounding it to the nearest `step`."""
    holds_nul: bool = True
    """Whether a text may have the character U+0000."""
    month_step: int = 0
    """If set, an interval holds only a multiple of this many months."""
    length: int | None = None
    """The maximum number of characters, bytes or items. With `fixed`, it is the exact number."""
    fixed: bool = False
    octets: int | None = None
    """The maximum size of a text in UTF-8, in bytes."""
    zoned: bool = False
    special: bool = False
    """Whether the column also holds the special values of its kind:

    - floats and decimals: NaN and infinity;
    - dates, timestamps and intervals: infinity;
    - integers: booleans;
    - lists: several dimensions.

    Bytes, intervals and lists with this flag also accept PostgreSQL's text notation.
    """
    zero: bool = False
    """Whether a date or timestamp column holds MySQL's zero dates, such as 0000-00-00."""
    labels: tuple[str, ...] = ()
    key: Type | None = None
    item: Type | None = None
    fields: tuple[tuple[str, Type], ...] = ()
    required: bool = False
    name: str = field(default="", compare=False)
    """The type's name in the database."""
    carries: str | None = None
    """Names further input that the column accepts. It is one of:

    - "bit", "point" or "hstore": values that `notations.py` rewrites for this type;
    - a prefix of logical type names: values of those types are passed on undecoded;
    - "year": an integer column also accepts a date, if that is the first day of a year.
    """
    fit: Callable[[Any, tzinfo], Any] | None = None
    """Converts and checks a value for an "other" type that accepts more than text. It raises
    `ValueError` if the value does not fit.
    """

    def __str__(self) -> str:
        return self.name or self.kind

    def but(self, **changes: Any) -> Type:
        """Return a copy with these attributes changed."""
        return replace(self, **changes)

    def nested(self, each: Callable[[Type], Type]) -> Type:
        """Return a copy with `each` applied to its key type, item type and field types."""
        fields = tuple((name, each(kind)) for name, kind in self.fields)
        key, item = self.key and each(self.key), self.item and each(self.item)
        return replace(self, key=key, item=item, fields=fields)


def integer(bits: int, *, unsigned: bool = False) -> Type:
    """The integer type that is `bits` wide."""
    low = 0 if unsigned else -(1 << (bits - 1))
    return Type("integer", low, low + (1 << bits) - 1)


def dates(first: int = FIRST_DAY, last: int = LAST_DAY, **more: Any) -> Type:
    """Return the date type from day `first` to day `last`, counted since 1970."""
    return Type("date", first, last, **more)


def timestamps(first: int = FIRST_DAY, last: int = LAST_DAY, **more: Any) -> Type:
    """Return the timestamp type from the start of day `first` to the end of day `last`."""
    return Type("timestamp", first * DAY_US, (last + 1) * DAY_US - 1, **more)


BOOLEAN: Final = Type("boolean")
INT64: Final = integer(64)
FLOAT32: Final = Type("float32", special=True)
FLOAT64: Final = Type("float64", special=True)
DECIMAL: Final = Type("decimal")
TEXT: Final = Type("text")
BYTES: Final = Type("bytes")
TIME: Final = Type("time", 0, DAY_US)
NANO_TIMESTAMPS: Final = timestamps(-106_751, 106_750)
"""The timestamps of all complete days that fit in 64 bits of nanoseconds since 1970."""
_DATE, _LOCAL, _INSTANT = Type("date"), Type("timestamp"), Type("timestamp", zoned=True)
_PLAIN: Final = {
    **{name: integer(bits) for name, bits in INTEGER_BITS.items()},
    "float32": FLOAT32,
    "float64": FLOAT64,
    "boolean": BOOLEAN,
    "string": TEXT,
    "bytes": BYTES,
}
_NAMED: Final = {
    DATE_NAME: _DATE,
    TIME_NAME: TIME,
    TIMESTAMP_NAME: _INSTANT.but(name=TIMESTAMP_NAME),
    VARIABLE_DECIMAL: DECIMAL,
    "io.debezium.data.Uuid": Type("uuid"),
    "io.debezium.data.Json": Type("json"),
    "io.debezium.time.Date": _DATE,
    "io.debezium.time.Time": TIME,
    "io.debezium.time.MicroTime": TIME,
    "io.debezium.time.Timestamp": _LOCAL,
    "io.debezium.time.MicroTimestamp": _LOCAL,
    "io.debezium.time.ZonedTimestamp": _INSTANT,
    "io.debezium.time.MicroDuration": Type("interval"),
    "io.debezium.time.Interval": Type("interval"),
}
_BY_CLASS: Final = {
    bool: BOOLEAN,
    float: FLOAT64,
    bytes: BYTES,
    Interval: Type("interval"),
    date: _DATE,
    Date: _DATE,
    time: TIME,
    Time: TIME,
    **dict.fromkeys((datetime, Timestamp), _NAMED[TIMESTAMP_NAME]),
}


def type_of_schema(schema: Schema) -> Type:
    """Return the type that a field needs. Each sink maps it to the nearest type that it has."""
    if schema.name == DECIMAL_NAME:
        scale, digits = logical.scale_of(schema), schema.parameters.get("connect.decimal.precision")
        if digits is None or not digits.isdecimal():
            return Type("decimal", scale=max(scale, 0))
        precision = max(int(digits) - min(scale, 0), scale, 1)
        return Type("decimal", precision=precision, scale=max(scale, 0))
    if schema.name in _NAMED:
        return _NAMED[schema.name]
    if schema.type == "struct":
        return Type("struct", fields=tuple((n, type_of_schema(kind)) for n, kind in schema.fields))
    if schema.values is None:
        return _PLAIN[schema.type]
    key = None if schema.keys is None else type_of_schema(schema.keys)
    return Type("map" if key else "list", key=key, item=type_of_schema(schema.values))


def without_debezium_names(schema: Schema) -> Schema:
    """Remove Debezium's logical type names from a schema, at every depth.

    The result is how a sink sees the schema if it knows only Connect's own logical types.
    """
    return schema.replace(
        name=None if (schema.name or "").startswith("io.debezium.") else schema.name,
        fields=tuple(Field(name, without_debezium_names(each)) for name, each in schema.fields),
        values=schema.values and without_debezium_names(schema.values),
    )


def type_of_value(value: Any) -> Type:
    """Return the type that a value without a schema needs. Lists and objects need JSON text."""
    if type(value) is int:
        return INT64 if -(2**63) <= value < 2**63 else Type("decimal", scale=0)
    if isinstance(value, Decimal):
        exponent = value.as_tuple().exponent
        return Type("decimal", scale=max(-exponent, 0) if isinstance(exponent, int) else None)
    return _BY_CLASS.get(type(value), TEXT)


def wider(have: Type, need: Type) -> Type:
    """Return a type that holds the values of both types, or `have` if there is none.

    The result may not hold every number that the type `have` holds. For example, a float can't hold
    a large integer exactly. The sink therefore checks the stored values before it widens a column.
    """
    kinds = {have.kind, need.kind}
    if kinds == {"integer"}:
        return have if (have.high or 0) >= (need.high or 0) else need
    if kinds <= {"integer", "float32", "float64"}:
        return have if kinds == {"float32"} else FLOAT64
    if kinds <= set(NUMBERS):
        if have.kind == "decimal" and have == need:
            return have
        scales = (18 if "float" in each.kind else each.scale or 0 for each in (have, need))
        return Type("decimal", scale=max(scales))
    if len(kinds) > 1:
        return have
    if have.item is not None and need.item is not None:
        return have.but(item=wider(have.item, need.item))
    fields = dict(have.fields)
    for name, kind in need.fields:
        fields[name] = wider(fields[name], kind) if name in fields else kind
    return have.but(fields=tuple(fields.items()))


def decimal_38(kind: Type) -> Type | None:
    """Return a decimal type of at most 38 digits for `kind`, or None if it needs more."""
    if kind.precision is None:
        scale = 9 if kind.scale is None else kind.scale
        return Type("decimal", precision=38, scale=scale) if scale <= 38 else None
    return (
        Type("decimal", precision=kind.precision, scale=kind.scale)
        if kind.precision <= 38
        else None
    )
