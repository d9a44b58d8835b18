"""Results as plain values, JSON and CSV."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from typing import Any, Final

import msgspec
import pyarrow as pa

from barnabas.sql.errors import SqlError
from barnabas.sql.session import Result

_JSON: Final = msgspec.json.Encoder(decimal_format="number")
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
    """The rows as Python values. Raises `SqlError`."""
    for batch in result.batches():
        try:
            columns = [_values(column) for column in batch.columns]
        except (OverflowError, ValueError) as error:
            raise SqlError(f"A value cannot be shown ({error}); cast it to varchar.") from None
        yield from zip(*columns, strict=True)


def _values(column: Any) -> list[Any]:
    if pa.types.is_interval(column.type):
        return [
            each and timedelta(30 * each.months + each.days, 0, each.nanoseconds // 1000)
            for each in column.to_pylist()
        ]
    return list(column.to_pylist(maps_as_pydicts="lossy" if "map<" in str(column.type) else None))


def as_json(value: object) -> str:
    """JSON, with times in ISO 8601, bytes in base64, and NaN as null."""
    try:
        return _JSON.encode(value).decode()
    except TypeError as error:
        raise SqlError(f"A value cannot be shown ({error}); cast it to varchar.") from None


def as_text(value: object) -> str:
    """One cell of a table. Null is empty."""
    if value is None or isinstance(value, str | float):
        return "" if value is None else str(value)
    return as_json(value).strip('"')


def csv_lines(names: Sequence[str], values: Iterable[Sequence[object]]) -> Iterator[str]:
    """CSV with a header. Text that a spreadsheet would run as a formula gets a leading `'`."""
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
