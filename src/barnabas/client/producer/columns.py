"""Converts Arrow, numpy and plain-buffer columns to the lists that the compiled encoder takes.

Columns are recognised by their module and attributes, without importing either library. A column is
converted one part at a time, so it never exists as Python objects all at once.
"""

from array import array
from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from numbers import Number
from typing import Any, Final, NamedTuple

from barnabas.client.column import Column
from barnabas.client.producer.rows import (
    CHUNK_BYTES,
    CHUNK_RECORDS,
    Rows,
    as_times,
    check_lengths,
    check_size,
)
from barnabas.client.producer.validation import HeaderColumn, header_column
from barnabas.records.kernels.sending import (
    CALLER_TIMESTAMP_BYTES,
    OVERHEAD_OF_LONG,
    RowLists,
    headers_size,
    longest_between,
    strings_between,
)

_ARROW_STRINGS: Final = ("binary", "string", "large_binary", "large_string")


class _Strings(NamedTuple):
    """A column of keys or values. `read(start, end)` returns that slice as a new list."""

    length: int
    read: Callable[[int, int], list[Any]]
    longest: int | None = None
    """The size of the longest element. None for Python objects, which are not yet checked."""
    nbytes: int = 0


class ColumnRows:
    """The records of one `send_columns` call. `timestamps` is a column, or one number for all.

    The constructor validates all records. It raises `TypeError`, `ValueError` or `RecordTooLarge`.
    """

    def __init__(
        self,
        values: object,
        keys: object,
        timestamps: object,
        headers: object,
        max_request_size: int,
    ) -> None:
        self._values = _strings("values", _known(values))
        self._keys = None if keys is None else _strings("keys", _known(keys))
        self._times = as_times(
            timestamps if isinstance(timestamps, Number) else _times(_known(timestamps))
        )
        tails = None if headers is None else _headers(_known(headers))
        key_count = None if self._keys is None else self._keys.length
        check_lengths(self._values.length, key_count, self._times, tails)
        self._headers = None if tails is None else tails.whole()
        columns = [self._values] if self._keys is None else [self._values, self._keys]
        self._nbytes = sum(each.nbytes for each in columns)
        bound = (
            OVERHEAD_OF_LONG + CALLER_TIMESTAMP_BYTES + sum(each.longest or 0 for each in columns)
        )
        if tails is not None:
            bound += max(map(headers_size, tails.different), default=0)
        if bound > max_request_size or any(each.longest is None for each in columns):
            for rows in self.parts():
                check_size(rows.largest, max_request_size)

    def parts(self) -> Iterator[Rows]:
        """Yield the records in order, about `CHUNK_BYTES` at a time."""
        count, keys, times, headers = self._values.length, self._keys, self._times, self._headers
        step = max(1, min(CHUNK_RECORDS, CHUNK_BYTES * count // (self._nbytes + 1)))
        for start in range(0, count, step):
            end = min(start + step, count)
            yield Rows(
                RowLists(
                    self._values.read(start, end),
                    None if keys is None else keys.read(start, end),
                    times if isinstance(times, int) else list(times[start:end]),
                    None if headers is None else headers[start:end],
                )
            )


def _library(column: object) -> str:
    return type(column).__module__.partition(".")[0]


def _known(column: object) -> Any:
    """Convert an object with Arrow's C interface (such as polars') to a pyarrow array.

    Other objects are returned unchanged.
    """
    if _library(column) != "pyarrow":
        if hasattr(column, "__arrow_c_stream__"):
            return import_module("pyarrow").chunked_array(column)
        if hasattr(column, "__arrow_c_array__"):
            return import_module("pyarrow").array(column)
    return column


def _headers(rows: Any) -> HeaderColumn:
    """Read headers from a list, or from an Arrow column in the format of `Batch.to_arrow`."""
    if _library(rows) == "pyarrow":
        rows = [
            tuple((each["name"], each["value"]) for each in row or ()) for row in rows.to_pylist()
        ]
    if not isinstance(rows, list | tuple):
        raise TypeError(f"headers: {type(rows).__name__} is not a column")
    return header_column(rows)


def _times(column: Any) -> Sequence[int]:
    """The column's timestamps in milliseconds."""
    if _library(column) == "pyarrow":
        if column.null_count:
            raise TypeError("timestamps: expected whole numbers")
        if not len(column):
            return []
        if str(column.type).startswith(("timestamp", "date")):
            column = column.cast("timestamp[ms]", safe=False)
        column = _whole(column.cast("int64"))
        data = memoryview(column.buffers()[1]).cast("B")
        return data[8 * column.offset : 8 * (column.offset + len(column))].cast("q")
    if _library(column) == "numpy" and column.ndim == 1:
        if column.dtype.kind == "M":
            column = column.astype("datetime64[ms]")
        return memoryview(column.astype("int64"))
    if isinstance(column, list | tuple | array):
        return column[:]
    raise TypeError(f"timestamps_ms: {type(column).__name__} is not a column")


def _strings(name: str, column: Any) -> _Strings:
    if isinstance(column, Column):
        return _between(column)
    if _library(column) == "pyarrow":
        return _arrow(name, column)
    if _library(column) == "numpy":
        return _numpy(name, column)
    if isinstance(column, list | tuple):
        return _Strings(len(column), lambda start, end: list(column[start:end]))
    raise TypeError(f"{name}: {type(column).__name__} is not a column")


def _between(column: Column) -> _Strings:
    """Validate the offsets of a `Column`, and wrap it as `_Strings`."""
    data, offsets = memoryview(column.data).cast("B"), memoryview(column.offsets)
    if offsets.format not in ("i", "l", "q", "I", "L", "Q") or offsets.ndim != 1:
        raise TypeError("offsets: expected a buffer of 32- or 64-bit integers")
    count, longest = len(column), 0
    if not 0 <= offsets[0] <= offsets[count] <= len(data):
        raise ValueError(f"offsets {offsets[0]} to {offsets[count]} in {len(data)} bytes")
    for at in range(0, count, CHUNK_RECORDS):
        longest = max(longest, longest_between(offsets[at : at + CHUNK_RECORDS + 1].tolist()))
    nulls = None if column.nulls is None else memoryview(column.nulls)
    if nulls is not None and len(nulls) < count:
        raise ValueError(f"{count} strings and {len(nulls)} nulls")

    def read(start: int, end: int) -> list[Any]:
        places = offsets[start : end + 1].tolist()
        found = strings_between(bytes(data[places[0] : places[-1]]), places)
        if nulls is None:
            return found
        return [None if null else each for each, null in zip(found, nulls[start:end], strict=True)]

    return _Strings(count, read, longest, offsets[count] - offsets[0])


def _whole(column: Any) -> Any:
    """Join the chunks of an Arrow column into one array."""
    if not hasattr(column, "chunks"):
        return column
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def _arrow(name: str, column: Any) -> _Strings:
    kind = str(column.type)
    if not len(column):
        return _strings(name, [])
    if kind.startswith(("int", "uint", "float", "double", "bool", "timestamp", "list", "struct")):
        raise TypeError(f"{name}: an Arrow array of {kind} is not a column of bytes")
    if kind not in _ARROW_STRINGS or hasattr(column, "chunks"):
        column, kind = _whole(column.cast("large_binary")), "large_binary"
    _, offsets, data = column.buffers()
    raw = memoryview(offsets).cast("B")
    view = raw.cast("q") if kind.startswith("large") else raw.cast("i")
    nulls = bytes(column.is_null().cast("uint8").buffers()[1]) if column.null_count else None
    places = view[column.offset : column.offset + len(column) + 1]
    return _between(Column(data or b"", places, nulls))


def _numpy(name: str, column: Any) -> _Strings:
    kind, width = column.dtype.kind, column.dtype.itemsize
    if column.ndim == 1 and kind in "SO":
        longest = width if kind == "S" else None
        return _Strings(
            len(column), lambda start, end: column[start:end].tolist(), longest, column.nbytes
        )
    if column.ndim == 2 and kind == "u" and width == 1:
        width = column.shape[1]
    elif column.ndim != 1 or kind != "V":
        raise TypeError(f"{name}: expected a numpy array of S, V, object or rows of uint8")

    def read(start: int, end: int) -> list[Any]:
        if not width:
            return [b""] * (end - start)
        data = column[start:end].tobytes()
        return strings_between(data, list(range(0, len(data) + 1, width)))

    return _Strings(len(column), read, width, column.nbytes)
