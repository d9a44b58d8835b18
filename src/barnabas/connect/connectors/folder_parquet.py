"""Reads Parquet files as records with a schema. Needs pyarrow.

The unit of times comes from the config, never from the file. Otherwise the numbers in a topic could
change their meaning from one file to the next.

Connect's time types count milliseconds, so microseconds and nanoseconds get Debezium's types. A
file with values more precise than the unit is refused, so that no digits are lost.
"""

from collections.abc import Callable, Iterator
from datetime import UTC
from decimal import Decimal
from typing import IO, Any, Final

from barnabas.connect.errors import DataError, require
from barnabas.connect.schema import Schema

pa: Any = require("pyarrow", "parquet")

ROWS_PER_READ: Final = 2000
_FINE: Final = {"us": "Micro", "ns": "Nano"}


def parquet_rows(file: IO[bytes], unit: str) -> Iterator[tuple[Schema, list[Any]]]:
    """Yield the rows of a Parquet file in chunks, with times in `unit`. Raises `DataError`."""
    try:
        reader = require("pyarrow.parquet", "parquet").ParquetFile(file, pre_buffer=False)
        fields = list(reader.schema_arrow)
        if twice := [
            each.name for each in fields if reader.schema_arrow.names.count(each.name) > 1
        ]:
            raise DataError(f"it has the column {twice[0]!r} twice")
        for field in fields:
            _check_unit(reader, field, unit)
        members = {each.name: _connect_schema(each.type, unit) for each in fields}
        schema = Schema.struct({name: member[0] for name, member in members.items()})
        fixes = {name: fix for name, (_, fix) in members.items() if fix}
        exact = pa.schema([f.with_type(_with_times(f.type, unit)) for f in fields])
        plain = pa.schema([f.with_type(_with_times(f.type, unit, counts=True)) for f in fields])
        for batch in reader.iter_batches(ROWS_PER_READ, use_threads=False):
            rows = batch.cast(exact).cast(plain).to_pylist()
            for name, fix in fixes.items():
                for row in rows:
                    row[name] = fix(row[name])
            yield schema, rows
    except (OSError, pa.ArrowException, OverflowError, TypeError, ValueError) as error:
        raise DataError(f"it is not a complete Parquet file of known types: {error}") from None


def _with_times(kind: Any, unit: str, *, counts: bool = False) -> Any:
    """Return the Arrow type with all its times and timestamps changed to `unit`.

    With `counts`, they become plain integers instead, unless the unit is milliseconds.
    """
    types = pa.types

    def inner(field: Any) -> Any:
        return field.with_type(_with_times(field.type, unit, counts=counts))

    if types.is_timestamp(kind) or types.is_time(kind):
        if counts and unit != "ms":
            return pa.int64()
        if types.is_timestamp(kind):
            return pa.timestamp(unit, kind.tz and "UTC")
        return pa.time32(unit) if unit == "ms" else pa.time64(unit)
    if types.is_struct(kind):
        return pa.struct(list(map(inner, kind)))
    if types.is_map(kind):
        return pa.map_(inner(kind.key_field), inner(kind.item_field))
    if types.is_list(kind) or types.is_large_list(kind) or types.is_fixed_size_list(kind):
        return pa.large_list(inner(kind.value_field))
    return kind


def _check_unit(reader: Any, field: Any, unit: str) -> None:
    """Raise `DataError` unless every time in a column can be expressed exactly in `unit`."""
    has_times = _with_times(field.type, "ms") != _with_times(field.type, "us")
    if has_times and not _holds(reader, field, unit):
        other = next((each for each in ("ms", "us", "ns") if _holds(reader, field, each)), None)
        advice = f"; set parquet.time.unit={other}" if other else ""
        raise DataError(f"the column {field.name!r} has times that {unit} can't hold{advice}")


def _holds(reader: Any, field: Any, unit: str) -> bool:
    """Return whether `unit` can express all times of a column.

    The test is a cast, which Arrow refuses if it would lose digits or overflow.
    """
    for batch in reader.iter_batches(columns=[field.name], use_threads=False):
        try:
            batch.column(field.name).cast(_with_times(field.type, unit))
        except pa.ArrowInvalid:
            return False
    return True


def _connect_schema(kind: Any, unit: str) -> tuple[Schema, Callable[[Any], Any] | None]:
    """Return an optional Connect schema for an Arrow type, and a function to convert its values.

    The function is None if Arrow's Python values are already what Connect expects.
    """
    types = pa.types
    if types.is_dictionary(kind):
        return _connect_schema(kind.value_type, unit)
    if types.is_struct(kind):
        members = [(field.name, *_connect_schema(field.type, unit)) for field in kind]
        fixes = {name: fix for name, _, fix in members if fix}
        schema = Schema.struct([member[:2] for member in members], optional=True)
        if not fixes:
            return schema, None
        return schema, lambda row: row and row | {k: fix(row[k]) for k, fix in fixes.items()}
    if types.is_map(kind):
        keys, (values, fix) = (
            _connect_schema(kind.key_type, unit)[0],
            _connect_schema(kind.item_type, unit),
        )
        item = fix or (lambda value: value)
        schema = Schema.map(keys.as_optional(False), values, optional=True)
        return schema, _unless_null(lambda pairs: {key: item(value) for key, value in pairs})
    if hasattr(kind, "value_type") and types.is_nested(kind):
        values, each = _connect_schema(kind.value_type, unit)
        items = each and _unless_null(lambda items: list(map(each, items)))
        return Schema.array(values, optional=True), items
    schema, fix = _scalar_schema(kind, unit)
    return schema.as_optional(), fix and _unless_null(fix)


def _scalar_schema(kind: Any, unit: str) -> tuple[Schema, Callable[[Any], Any] | None]:
    types = pa.types
    if types.is_decimal(kind):
        return Schema.decimal(kind.scale, kind.precision), None
    if types.is_uint64(kind):
        return Schema.decimal(0, 20), Decimal
    if types.is_integer(kind):
        return Schema(f"int{kind.bit_width * (2 if types.is_unsigned_integer(kind) else 1)}"), None
    if types.is_floating(kind):
        return (Schema.FLOAT64 if kind.bit_width == 64 else Schema.FLOAT32), None
    if unit != "ms" and (types.is_timestamp(kind) or types.is_time(kind)):
        name = _FINE[unit] + ("Time" if types.is_time(kind) else "Timestamp")
        return Schema("int64", name=f"io.debezium.time.{name}"), None
    if types.is_timestamp(kind):
        return Schema.TIMESTAMP, lambda at: at.astimezone(UTC) if at.tzinfo else at
    if types.is_date(kind) or types.is_time(kind):
        return (Schema.DATE if types.is_date(kind) else Schema.TIME), None
    if types.is_boolean(kind):
        return Schema.BOOLEAN, None
    if "binary" in str(kind):
        return Schema.BYTES, None
    return Schema.STRING, None if str(kind) in ("string", "large_string") else str


def _unless_null(fix: Callable[[Any], Any]) -> Callable[[Any], Any]:
    return lambda value: None if value is None else fix(value)
