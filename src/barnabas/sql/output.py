"""Converts query results to plain Python values, JSON and CSV."""

import csv
import io
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from decimal import Decimal
from typing import Any, Final

import msgspec
import pyarrow as pa

from barnabas.client.record_formats import to_json
from barnabas.sql.errors import SqlError
from barnabas.sql.session import Result

_FORMULA_STARTS: Final = ("=", "+", "-", "@")


def column_names(result: Result) -> list[str]:
    """The names of the columns. A repeated name gets a suffix."""
    names: list[str] = []
    for given in result.reader.schema.names:
        name, copy = given, 0
        while name in names:
            copy += 1
            name = f"{given}_{copy}"
        names.append(name)
    return names


def rows(result: Result) -> Iterator[tuple[Any, ...]]:
    """The rows as Python values, with JSON as `msgspec.Raw`. Raises `SqlError`."""
    kinds = (result.json_schema or result.reader.schema).types
    for batch in result.batches():
        try:
            columns = list(map(_values, batch.columns, kinds))
        except (OverflowError, ValueError) as error:
            raise SqlError(f"A value cannot be shown ({error}); cast it to varchar.") from None
        yield from zip(*columns, strict=True)


def parquet_batches(result: Result) -> Iterator[Any]:
    """The rows with `parquet_schema`. Raises `SqlError`."""
    schema, kinds = parquet_schema(result), result.reader.schema.types
    for batch in result.batches():
        try:
            columns = [
                pa.array(_values(each, kind), _with_durations(kind))
                if "interval" in str(kind)
                else each
                for each, kind in zip(batch.columns, kinds, strict=True)
            ]
        except TypeError, OverflowError, ValueError:
            raise SqlError("Parquet has no interval of months; cast it to varchar.") from None
        yield pa.record_batch(columns, schema.names).cast(schema)


def parquet_schema(result: Result) -> Any:
    """The result's schema, with unique names, and durations instead of the intervals that Parquet lacks."""
    fields = zip(result.json_schema, column_names(result), strict=True)
    return pa.schema(
        [each.with_name(n).with_type(_with_durations(each.type)) for each, n in fields]
    )


def _with_durations(kind: Any) -> Any:
    if "interval" not in str(kind):
        return kind
    if pa.types.is_struct(kind):
        return pa.struct([each.with_type(_with_durations(each.type)) for each in kind])
    if pa.types.is_map(kind):
        return pa.map_(kind.key_type, _with_durations(kind.item_type))
    is_interval = pa.types.is_interval(kind)
    return pa.duration("us") if is_interval else pa.list_(_with_durations(kind.value_type))


def _values(column: Any, kind: Any) -> list[Any]:
    values = column.to_pylist(maps_as_pydicts="lossy" if "map<" in str(kind) else None)
    if "arrow.json" in str(kind) or "interval" in str(kind):
        return [_restored(each, kind) for each in values]
    return list(values)


def _restored(value: Any, kind: Any) -> object:
    """Convert the JSON and the intervals within a value to forms that `to_json` writes exactly."""
    if value is None:
        return None
    if isinstance(kind, pa.JsonType):
        try:
            return msgspec.json.decode(value, type=msgspec.Raw)
        except msgspec.DecodeError:
            # DuckDB's JSON may have NaN or trailing commas.
            return value
    if pa.types.is_interval(kind):
        rest = timedelta(value.days, 0, value.nanoseconds // 1000)
        if not value.months:
            return rest
        return f"P{value.months}M{value.days}DT{Decimal(value.nanoseconds) / 10**9:f}S"
    if pa.types.is_struct(kind):
        return {each.name: _restored(value[each.name], each.type) for each in kind}
    if pa.types.is_map(kind):
        return {key: _restored(each, kind.item_type) for key, each in value.items()}
    if isinstance(value, list):
        return [_restored(each, kind.value_type) for each in value]
    return value


def as_json(value: object) -> str:
    """Return a value as JSON text. Raises `SqlError` if its type is not supported."""
    try:
        return to_json(value).decode()
    except TypeError as error:
        raise SqlError(f"A value cannot be shown ({error}); cast it to varchar.") from None


def as_text(value: object) -> str:
    """Return a value as the text of a table cell. Null gives an empty string."""
    if value is None or isinstance(value, str | float):
        return "" if value is None else str(value)
    return as_json(value) if isinstance(value, msgspec.Raw) else as_json(value).strip('"')


def csv_lines(names: Sequence[str], values: Iterable[Sequence[object]]) -> Iterator[str]:
    """Yield the lines of a CSV file, beginning with the header.

    Text that a spreadsheet would run as a formula gets a leading `'`.
    """
    buffer = io.StringIO()
    writer = csv.writer(buffer)
    for part in ([names], values):
        for row in part:
            writer.writerow(map(_csv_cell, row))
            yield buffer.getvalue()
            buffer.seek(0)
            buffer.truncate()


def _csv_cell(value: object) -> str:
    text = as_text(value)
    is_formula = text.lstrip().startswith(_FORMULA_STARTS) or text.startswith(("\t", "\r"))
    return f"'{text}" if is_formula and isinstance(value, str | bytes) else text
