"""Converts records to Arrow tables, for Parquet files and the warehouse sinks. Needs pyarrow.

Three kinds of type appear here: Connect's `Schema`, Arrow's types, and `exact.types.Type`, which
describes the values that a column can store unchanged. Values are checked against a `Type` before
Arrow gets them. The parameter `java` asks for the output that Java's sinks produce.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, Final
from uuid import UUID

from barnabas.connect import logical
from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.adjustments import Adjustments
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import MISFITS, Convert, converted, converter
from barnabas.connect.connectors.parquet_lists import with_two_level_lists
from barnabas.connect.errors import DataError, MismatchError, require
from barnabas.connect.records import Record
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema
from barnabas.connect.temporal import DATE_INFINITY

pa: Any = require("pyarrow", "parquet")

_PRIMITIVES: Final = {
    **{name: getattr(pa, name)() for name in ("int8", "int16", "int32", "int64", "string")},
    "float32": pa.float32(),
    "float64": pa.float64(),
    "boolean": pa.bool_(),
    "bytes": pa.binary(),
}
_LOGICAL: Final = {
    DATE_NAME: pa.date32(),
    TIME_NAME: pa.time64("us"),
    TIMESTAMP_NAME: pa.timestamp("us", "UTC"),
    "io.debezium.time.Date": pa.date32(),
    "io.debezium.time.MicroTime": pa.time64("us"),
    "io.debezium.time.Timestamp": pa.timestamp("ms"),
    "io.debezium.time.MicroTimestamp": pa.timestamp("us"),
}
_JAVA_LOGICAL: Final = {
    DATE_NAME: pa.date32(),
    TIME_NAME: pa.time32("ms"),
    TIMESTAMP_NAME: pa.timestamp("ms", "UTC"),
}
_IDENTIFIER: Final = re.compile(r"(?i:(^|[^a-z])id)$|[a-z]I[dD]$")
_CHOICES: Final = {"int64": types.INT64, "double": types.FLOAT64, "string": types.TEXT}
_OF_KIND: Final = {
    "boolean": pa.bool_(),
    "float32": pa.float32(),
    "float64": pa.float64(),
    "date": pa.date32(),
    "time": pa.time64("us"),
    "interval": pa.month_day_nano_interval(),
}
_INTEGERS: Final = {
    (kind.low, kind.high): getattr(pa, f"{'u' if unsigned else ''}int{bits}")()
    for bits in (8, 16, 32, 64)
    for unsigned in (False, True)
    for kind in [types.integer(bits, unsigned=unsigned)]
}
_FOREVER: Final = 2**63 - 1
"""The timestamp by which DuckDB represents infinity in Arrow and Parquet.

Dates use `DATE_INFINITY` instead. Minus infinity is the negated value in both cases.
"""
DATES: Final = types.dates(1 - DATE_INFINITY, DATE_INFINITY - 1)
TIMESTAMPS: Final = types.timestamps(-106_751_990, 106_751_990)
"""The range of timestamps: all complete days that fit in 64 bits of microseconds."""
Report = Callable[[Record, Exception], None]


def arrow_type(schema: Schema, *, java: bool = False) -> Any:
    """Return the Arrow type for a Connect schema. Every field is nullable.

    With `java`, the type matches Java's sinks. They convert through Avro, which has neither small
    integers nor Debezium's types.
    """
    inner, named = partial(arrow_type, java=java), _JAVA_LOGICAL if java else _LOGICAL
    if schema.name == DECIMAL_NAME:
        scale = max(logical.scale_of(schema), 0)
        usual, most = (64, 76) if java else (38, 38)
        if scale > usual and "connect.decimal.precision" not in schema.parameters:
            # This is a NUMERIC without a declared precision. Its scale exceeds the default
            # precision, so a decimal column could not even hold the number 1.
            return pa.string()
        precision = int(schema.parameters.get("connect.decimal.precision", usual))
        return _decimal(min(max(precision, scale, 1), most), min(scale, most))
    if schema.name in named:
        return named[schema.name]
    if schema.type == "struct":
        return pa.struct([(name, inner(kind)) for name, kind in schema.fields])
    if schema.values is None:
        return _PRIMITIVES["int32" if java and schema.type in ("int8", "int16") else schema.type]
    if schema.keys is None:
        return pa.list_(inner(schema.values))
    return pa.map_(inner(schema.keys), inner(schema.values))


def _decimal(precision: int | None, scale: int | None) -> Any:
    return (pa.decimal256 if (precision or 0) > 38 else pa.decimal128)(precision, scale)


def with_required(field: Any, schema: Schema | None, stored: Type | None = None) -> Any:
    """Return a copy of an Arrow field that forbids null wherever `schema` does, at every depth.

    The argument `stored` is the type of the table's column, if that already exists. Parts that are
    optional or missing in that column stay optional.
    """
    if schema is None:
        return field
    arrow, item = field.type, stored and stored.item
    if pa.types.is_struct(arrow):
        known = dict(stored.fields if stored else ())
        arrow = pa.struct(
            with_required(
                each, schema.by_name.get(each.name), stored and known.get(each.name, types.TEXT)
            )
            for each in arrow
        )
    elif pa.types.is_map(arrow):
        arrow = pa.map_(arrow.key_field, with_required(arrow.item_field, schema.values, item))
    elif pa.types.is_list(arrow):
        arrow = pa.list_(with_required(arrow.value_field, schema.values, item))
    return field.with_type(arrow).with_nullable(
        schema.optional or bool(stored and not stored.required)
    )


def type_of_arrow(arrow: Any, *, infinite: bool) -> Type:
    """Return the `Type` that describes which values a column of an Arrow type can hold.

    `infinite` says whether the column's readers understand infinite dates and timestamps.
    """
    test = pa.types

    def inner(field: Any) -> Type:
        return type_of_arrow(field.type, infinite=infinite).but(required=not field.nullable)

    if test.is_struct(arrow):
        kind = Type("struct", fields=tuple((field.name, inner(field)) for field in arrow))
    elif test.is_map(arrow):
        kind = Type("map", key=inner(arrow.key_field), item=inner(arrow.item_field))
    elif test.is_nested(arrow):
        kind = Type("list", item=inner(arrow.value_field))
    elif test.is_integer(arrow):
        kind = types.integer(arrow.bit_width, unsigned=test.is_unsigned_integer(arrow))
    elif test.is_floating(arrow):
        kind = types.FLOAT64 if arrow.bit_width == 64 else types.FLOAT32
    elif test.is_decimal(arrow):
        kind = Type("decimal", precision=arrow.precision, scale=arrow.scale)
    elif test.is_timestamp(arrow):
        step = {"s": 1_000_000, "ms": 1000}.get(arrow.unit, 1)
        kind = types.NANO_TIMESTAMPS if arrow.unit == "ns" else TIMESTAMPS.but(special=infinite)
        kind = kind.but(zoned=arrow.tz is not None, step=step, floors=step > 1)
    elif test.is_date(arrow):
        kind = DATES.but(special=infinite)
    elif test.is_time(arrow):
        kind = types.TIME if infinite else types.TIME.but(high=(types.TIME.high or 0) - 1)
        kind = kind.but(step=1000, floors=True) if arrow.unit == "ms" else kind
    elif test.is_fixed_size_binary(arrow):
        kind = Type("bytes", length=arrow.byte_width, fixed=True)
    elif "uuid" in str(arrow):
        kind = Type("uuid", fixed=True)
    else:
        kind = (
            types.BOOLEAN
            if test.is_boolean(arrow)
            else types.BYTES
            if "binary" in str(arrow)
            else types.TEXT
        )
    return kind.but(name=str(arrow).removeprefix("large_"))


def _ticks(unit_us: int) -> Convert:
    return lambda value: value.infinite * _FOREVER or value.micros // unit_us


@lru_cache(maxsize=4096)
def _form(kind: Type) -> tuple[Any, Convert | None]:
    """Return the Arrow type for values of `kind`, and a function that prepares a value for Arrow.

    The function is None if Arrow takes the values as they are.
    """
    if kind.kind == "struct":
        forms = [(name, *_form(each)) for name, each in kind.fields]
        fixes = [(name, _unless_null(fix)) for name, _, fix in forms if fix]
        fields = [pa.field(n, arrow) for n, arrow, _ in forms]
        return pa.struct(fields), (
            lambda row: row | {n: fix(row[n]) for n, fix in fixes}
        ) if fixes else None
    if kind.item is not None:
        arrow, fix = _form(kind.item)
        item = _unless_null(fix) if fix else lambda value: value
        if kind.key is None:
            return pa.list_(arrow), fix and (lambda values: list(map(item, values)))
        keys, key = _form(kind.key)
        return pa.map_(keys, arrow), lambda pairs: [
            (key(k) if key else k, item(v)) for k, v in pairs.items()
        ]
    return _scalar_form(kind)


def _scalar_form(kind: Type) -> tuple[Any, Convert | None]:
    if kind.kind == "integer":
        arrow = _INTEGERS.get((kind.low, kind.high))
        return (pa.string(), str) if arrow is None else (arrow, None)
    if kind.kind == "decimal":
        return _decimal(kind.precision, kind.scale), None
    if kind.kind == "timestamp":
        unit, step = ("ms", 1000) if kind.step == 1000 else ("us", 1)
        return pa.timestamp(unit, "UTC" if kind.zoned else None), _ticks(step)
    if kind.kind == "uuid" and kind.fixed:
        return pa.binary(16), lambda text: UUID(text).bytes
    if kind.kind == "bytes":
        return pa.binary(kind.length if kind.fixed else -1), None
    fixes: dict[str, Convert] = {
        "date": lambda value: value.infinite * DATE_INFINITY or value.days,
        "time": lambda value: value.micros,
        "interval": lambda value: (value.months, value.days, value.micros * 1000),
    }
    return _OF_KIND.get(kind.kind, pa.string()), fixes.get(kind.kind)


def arrow_of(kind: Type) -> Any:
    """Return the Arrow type of the arrays that `to_array` builds for `kind`."""
    return _form(kind)[0]


def to_array(values: Sequence[Any], kind: Type) -> Any:
    """Build an Arrow array from values that `exact.values` has already converted for `kind`."""
    arrow, fix = _form(kind)
    return pa.array(
        values if fix is None else [None if v is None else fix(v) for v in values], arrow
    )


def to_table(
    records: Sequence[Record],
    report: Report,
    existing: Mapping[str, Any] | None = None,
    adjustments: Adjustments | None = None,
    *,
    java: bool = False,
) -> tuple[Any, list[Record]]:
    """Convert records that share a value schema to an Arrow table for Parquet.

    Returns the table and the records that are in it. A record with a value that does not fit its
    column is passed to `report` and left out. A value that is not a struct or a map goes to the
    column `value`.

    `existing` has the Arrow types of the columns that earlier records created. These types are
    kept, so the result does not depend on how the records are divided into tables.
    """
    schema = records[0].value_schema
    is_row = schema is None or schema.type == "struct"
    rows = [
        r.value if is_row and isinstance(r.value, dict) else {"value": r.value} for r in records
    ]
    schemas: Mapping[str, Schema] = (
        {} if schema is None else schema.by_name if is_row else {"value": schema}
    )
    arrows = {name: arrow_type(each, java=java) for name, each in schemas.items()} | dict(
        existing or {}
    )
    kinds = {name: type_of_arrow(arrow, infinite=True) for name, arrow in arrows.items()}
    columns: dict[str, Sequence[Any]] = {}
    kept = list(records)
    try:
        guessed = dict(kinds)
        for row in rows:
            if not row.keys() <= guessed.keys():
                guessed |= _new_columns(row, guessed)
        for name, kind in guessed.items():
            columns[name] = converted(schemas.get(name), kind, [row.get(name) for row in rows])
        kinds = guessed
    except MISFITS:
        kept, rows = _one_by_one(
            records, rows, schemas, kinds, report, adjustments or Adjustments()
        )
        columns = {name: [row.get(name) for row in rows] for name in kinds}
    arrays = {name: to_array(values, kinds[name]) for name, values in columns.items()}
    table = pa.table({n: a.cast(arrows[n]) if n in arrows else a for n, a in arrays.items()})
    if java and schemas:
        # The cast fails for a tombstone, whose row has nulls in required fields.
        with suppress(ValueError):
            table = table.cast(
                pa.schema(with_required(f, schemas.get(f.name)) for f in table.schema)
            )
    return table, kept


def _new_columns(row: Mapping[str, Any], kinds: Mapping[str, Type]) -> dict[str, Type]:
    """Choose a type for each field of `row` that has no column yet.

    A number gets a double if that holds it exactly, because JSON writes 10.0 as 10 and a file's
    column can't be widened later. An integer field whose name marks it as an id is the exception:
    ids have no fractions, and may need all 64 bits.
    """
    new = {}
    for name, value in row.items():
        if name not in kinds and value is not None:
            name.encode()
            kind = types.type_of_value(value)
            if kind.kind in ("integer", "decimal"):
                choices = (
                    types.FLOAT64,
                    types.INT64,
                    Type("decimal", precision=38, scale=max(kind.scale or 0, 9)),
                )
                skipped = kind.kind == "integer" and bool(_IDENTIFIER.search(name))
                kind = next((each for each in choices[skipped:] if _holds(each, value)), types.TEXT)
            new[name] = type_of_arrow(arrow_of(kind), infinite=True)
    return new


def _holds(kind: Type, value: Any) -> bool:
    with suppress(*MISFITS):
        converter(None, kind)(value)
        return (kind.scale or 0) <= 38 and (kind.kind != "float64" or abs(value) <= 2**53)
    return False


def _one_by_one(
    records: Sequence[Record],
    rows: Sequence[Mapping[str, Any]],
    schemas: Mapping[str, Schema],
    kinds: dict[str, Type],
    report: Report,
    adjustments: Adjustments,
) -> tuple[list[Record], list[Any]]:
    """Convert the rows one at a time, and report the records that don't fit.

    Returns the other records and their rows. Only those records add columns to `kinds`.
    """
    kept, made = [], []
    for record, row in zip(records, rows, strict=True):
        try:
            new = _new_columns(row, kinds)
            values = {
                name: _fitted(name, schemas.get(name), kind, row.get(name), adjustments)
                for name, kind in (kinds | new).items()
            }
        except MISFITS as error:
            report(
                record,
                error
                if isinstance(error, DataError)
                else DataError("a field's name is not valid text"),
            )
        else:
            kinds |= new
            kept.append(record)
            made.append(values)
    return kept, made


def _fitted(
    name: str, schema: Schema | None, kind: Type, value: Any, adjustments: Adjustments
) -> Any:
    """Convert a value for its column, with `value.adjustments` if it does not fit.

    Without a schema, the column's type was guessed from its first value. A guess is no reason to
    change later values, so then only adjustments that name the field apply.
    """
    with suppress(*MISFITS):
        return converter(schema, kind)(value)
    try:
        return adjustments.fit(name, schema, kind, value, key=schema is None)
    except MismatchError as error:
        if schema or not (other := next((n for n, k in _CHOICES.items() if _holds(k, value)), "")):
            raise
        advice = (
            f"To keep it, in new objects of another type, set parquet.column.types={name}:{other}"
        )
        raise MismatchError(f"{error}. {advice}") from None


def parquet_bytes(table: Any, codec: str, *, java: bool = False) -> bytes:
    """Encode a table as a Parquet file. With `java`, lists are laid out as Java's writer does."""
    sink = pa.BufferOutputStream()
    write = require("pyarrow.parquet", "parquet").write_table
    write(table, sink, compression=codec, store_schema=not java)
    has_lists = java and any("list<" in str(each) for each in table.schema.types)
    return (with_two_level_lists if has_lists else bytes)(bytes(sink.getvalue()))


def _unless_null(fix: Callable[[Any], Any]) -> Callable[[Any], Any]:
    return lambda value: None if value is None else fix(value)
