"""Records as Arrow tables and back, for Parquet and the warehouses. Needs pyarrow."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import IO, Any, Final

from barnabas.connect import logical
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import DataError, require
from barnabas.connect.records import Record
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema

pa: Any = require("pyarrow", "parquet")

ROWS_PER_READ: Final = 2000
_ERRORS: Final = (pa.ArrowException, OverflowError, TypeError, ValueError)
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
_BY_CLASS: Final = {
    bool: pa.bool_(),
    int: pa.int64(),
    float: pa.float64(),
    bytes: pa.binary(),
    date: pa.date32(),
    time: pa.time64("us"),
    datetime: pa.timestamp("us", "UTC"),
}
Report = Callable[[Record, Exception], None]


def arrow_type(schema: Schema) -> Any:
    """The Arrow type of a Connect schema. Every field may be null."""
    if schema.name == DECIMAL_NAME:
        scale = max(logical.scale_of(schema), 0)
        precision = int(schema.parameters.get("connect.decimal.precision", 38))
        return pa.decimal128(min(max(precision, scale, 1), 38), min(scale, 38))
    if schema.name in _LOGICAL:
        return _LOGICAL[schema.name]
    if schema.type == "struct":
        return pa.struct([(name, arrow_type(kind)) for name, kind in schema.fields])
    if schema.values is None:
        return _PRIMITIVES[schema.type]
    if schema.keys is None:
        return pa.list_(arrow_type(schema.values))
    return pa.map_(arrow_type(schema.keys), arrow_type(schema.values))


def to_table(
    records: Sequence[Record], report: Report, existing: Mapping[str, Any] | None = None
) -> tuple[Any, list[Record]]:
    """Records with one value schema as a table, and the records that are in it.

    `existing` has the Arrow types that columns must get. A record with a value that does not fit
    its column is reported. A value that is no struct or map goes to the column `value`.
    """
    schema, existing = records[0].value_schema, existing or {}
    is_row = schema is None or schema.type == "struct"
    rows = [
        r.value if is_row and isinstance(r.value, dict) else {"value": r.value} for r in records
    ]
    kinds: Mapping[str, Schema | None]
    if schema is None:
        kinds = dict.fromkeys(name for row in rows for name in row)
    else:
        kinds = schema.by_name if is_row else {"value": schema}
    columns, problems = {}, dict[int, str]()
    for name, kind in kinds.items():
        values = [row.get(name) for row in rows]
        wanted = existing.get(name)
        source = arrow_type(kind) if kind else _inferred(values, wanted)
        if source is not None:
            convert = _converter(source, source if wanted is None else wanted, kind is not None)
            columns[name] = _column(str(name), values, convert, problems)
    for index, problem in sorted(problems.items()):
        report(records[index], DataError(problem))
    kept = [index for index in range(len(records)) if index not in problems]
    table = pa.table({str(name): column for name, column in columns.items()})
    if problems and columns:
        table = table.take(pa.array(kept, pa.int64()))
    return table, [records[index] for index in kept]


def _inferred(values: list[Any], wanted: Any) -> Any:
    """The type of values without a schema: that of the first, with integers widened to floats.

    Lists and maps become JSON text. None if all are null.
    """
    first = next((type(value) for value in values if value is not None), None)
    if wanted is not None:
        if pa.types.is_boolean(wanted) or pa.types.is_nested(wanted):
            return wanted
        if pa.types.is_integer(wanted) or pa.types.is_floating(wanted):
            first = int
        elif pa.types.is_decimal(wanted) or _is_text(wanted):
            first = str
    if first is int and any(type(value) is float for value in values):
        return pa.float64()
    return None if first is None else _BY_CLASS.get(first, pa.string())


def _is_text(kind: Any) -> bool:
    return bool(pa.types.is_string(kind) or pa.types.is_large_string(kind))


def _converter(source: Any, target: Any, typed: bool) -> Callable[[list[Any]], Any]:
    """Makes an array of `target` without losing anything, or raises one of `_ERRORS`."""
    classes = {kind for kind, made in _BY_CLASS.items() if made == source} | {type(None)}
    classes |= {int} if float in classes else set()

    def convert(values: list[Any]) -> Any:
        if _is_text(source) and not typed:
            values = [v if v is None or isinstance(v, str) else dumps(v) for v in values]
        elif not typed and pa.types.is_nested(source):
            return pa.array(values).cast(target) if any(values) else pa.array(values, target)
        elif not typed and not classes.issuperset(map(type, values)):
            raise TypeError
        array = pa.array(values, source)
        if source == target or array.null_count == len(array):
            return array if source == target else pa.nulls(len(array), target)
        if _family(source) != _family(target) and not _is_text(target):
            if not _is_text(source) or not (
                _family(target) == "time" or pa.types.is_decimal(target)
            ):
                raise TypeError
        elif pa.types.is_decimal(target):
            array = array.cast(pa.string())  # a direct cast from float would round
        return array.cast(target)

    return convert


def _family(kind: Any) -> str:
    types = pa.types
    if types.is_integer(kind) or types.is_floating(kind) or types.is_decimal(kind):
        return "number"
    if types.is_temporal(kind):
        return "time"
    return "nested" if types.is_nested(kind) else str(kind).removeprefix("large_")


def _column(
    name: str, values: list[Any], convert: Callable[[list[Any]], Any], problems: dict[int, str]
) -> Any:
    try:
        return convert(values)
    except _ERRORS:
        pass
    arrays = []
    for index, value in enumerate(values):
        try:
            arrays.append(convert([value]))
        except _ERRORS:
            arrays.append(convert([None]))
            problem = f"the {type(value).__name__} in {name!r} does not fit its column's type"
            problems.setdefault(index, f"{problem}, {arrays[-1].type}")
    return pa.concat_arrays(arrays)


def parquet_bytes(table: Any, codec: str) -> bytes:
    """A Parquet file."""
    sink = pa.BufferOutputStream()
    require("pyarrow.parquet", "parquet").write_table(table, sink, compression=codec)
    return bytes(sink.getvalue())


def parquet_rows(file: IO[bytes]) -> Iterator[tuple[Schema, list[Any]]]:
    """The rows of a Parquet file in chunks. Raises `DataError`."""
    try:
        reader = require("pyarrow.parquet", "parquet").ParquetFile(file, pre_buffer=False)
        schema, fix = _connect_schema(pa.struct(list(reader.schema_arrow)))
        for batch in reader.iter_batches(ROWS_PER_READ, use_threads=False):
            rows = in_microseconds(batch).to_pylist()
            yield schema.as_optional(False), rows if fix is None else list(map(fix, rows))
    except (OSError, *_ERRORS) as error:
        raise DataError(f"it is not a complete Parquet file of known types: {error}") from None


def in_microseconds(batch: Any) -> Any:
    """A table or record batch with its timestamps in the unit of Python and Iceberg."""
    fields = [
        field.with_type(pa.timestamp("us", field.type.tz))
        if pa.types.is_timestamp(field.type)
        else field
        for field in batch.schema
    ]
    return batch.cast(pa.schema(fields), safe=False)


def _connect_schema(kind: Any) -> tuple[Schema, Callable[[Any], Any] | None]:
    """An optional schema, and what turns Arrow's Python values into Connect's where they differ."""
    types = pa.types
    if types.is_dictionary(kind):
        return _connect_schema(kind.value_type)
    if types.is_struct(kind):
        members = [(field.name, *_connect_schema(field.type)) for field in kind]
        fixes = {name: fix for name, _, fix in members if fix}
        schema = Schema.struct([member[:2] for member in members], optional=True)
        if not fixes:
            return schema, None
        return schema, lambda row: row and row | {k: fix(row[k]) for k, fix in fixes.items()}
    if types.is_map(kind):
        keys, (values, fix) = _connect_schema(kind.key_type)[0], _connect_schema(kind.item_type)
        item = fix or (lambda value: value)
        schema = Schema.map(keys.as_optional(False), values, optional=True)
        return schema, _unless_null(lambda pairs: {key: item(value) for key, value in pairs})
    if hasattr(kind, "value_type") and types.is_nested(kind):
        values, each = _connect_schema(kind.value_type)
        items = each and _unless_null(lambda items: list(map(each, items)))
        return Schema.array(values, optional=True), items
    schema, fix = _scalar_schema(kind)
    return schema.as_optional(), fix and _unless_null(fix)


def _scalar_schema(kind: Any) -> tuple[Schema, Callable[[Any], Any] | None]:
    types = pa.types
    if types.is_decimal(kind):
        return Schema.decimal(kind.scale, kind.precision), None
    if types.is_uint64(kind):
        return Schema.decimal(0, 20), Decimal
    if types.is_integer(kind):
        return Schema(f"int{kind.bit_width * (2 if types.is_unsigned_integer(kind) else 1)}"), None
    if types.is_floating(kind):
        return (Schema.FLOAT64 if kind.bit_width == 64 else Schema.FLOAT32), None
    if types.is_timestamp(kind):
        return Schema.TIMESTAMP, lambda at: at.astimezone(UTC) if at.tzinfo else at
    if types.is_date(kind) or types.is_time(kind):
        return (Schema.DATE if types.is_date(kind) else Schema.TIME), None
    if types.is_boolean(kind):
        return Schema.BOOLEAN, None
    if "binary" in str(kind):
        return Schema.BYTES, None
    return Schema.STRING, None if _is_text(kind) else str


def _unless_null(fix: Callable[[Any], Any]) -> Callable[[Any], Any]:
    return lambda value: None if value is None else fix(value)
