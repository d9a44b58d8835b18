"""The column types that Java's JDBC sinks create, under each database's names for them.

Confluent's and Aiven's sinks know only Connect's logical types, so they store a Debezium date as an
integer. If a Java sink has no type for a field and would fail, the field gets the type that
Barnabas normally uses.
"""

import re
from typing import Final, Literal, TypeAlias

from barnabas.connect import logical
from barnabas.connect.schema import DATE_NAME, DECIMAL_NAME, TIME_NAME, TIMESTAMP_NAME, Schema
from barnabas.wire.logical_types import DEBEZIUM, TIME_TYPES, VARIABLE_DECIMAL

Vendor: TypeAlias = Literal["confluent", "debezium"]
_DIALECTS: Final = ("postgresql", "mysql", "sqlite")
_CONFLUENT: Final[dict[str | None, tuple[str, ...]]] = {
    "int8": ("int2", "tinyint", "INTEGER"),
    "int16": ("int2", "smallint", "INTEGER"),
    "int32": ("int4", "int", "INTEGER"),
    "int64": ("int8", "bigint", "INTEGER"),
    "float32": ("float4", "float", "REAL"),
    "float64": ("float8", "double", "REAL"),
    "boolean": ("bool", "tinyint", "INTEGER"),
    "string": ("text", "text", "TEXT"),
    "bytes": ("bytea", "varbinary(1024)", "BLOB"),
    DATE_NAME: ("date", "date", "NUMERIC"),
    TIME_NAME: ("time", "time(3)", "NUMERIC"),
    TIMESTAMP_NAME: ("timestamp", "datetime(3)", "NUMERIC"),
}
_TIMES: Final = {"DATE": ("date", "date"), "TIME": ("time(6)", "time(6)")}
_DEBEZIUM: Final[dict[str | None, tuple[str, ...]]] = {
    **_CONFLUENT,
    "boolean": ("bool", "tinyint(1)"),
    "string": ("text", "longtext"),
    "bytes": ("bytea", "longblob"),
    "map": ("hstore", "json"),
    **{n: _TIMES.get(t.sql_type, ("timestamp(6)", "datetime(6)")) for n, t in TIME_TYPES.items()},
    f"{DEBEZIUM}ZonedTimestamp": ("timestamptz(6)", "timestamp(6)"),
    f"{DEBEZIUM}ZonedTime": ("timetz", "longtext"),
    f"{DEBEZIUM}MicroDuration": ("interval", "bigint"),
    f"{DEBEZIUM}Year": ("int4", "year"),
    VARIABLE_DECIMAL: ("float8", "double"),
    "io.debezium.data.Uuid": ("uuid", "longtext"),
    "io.debezium.data.Json": ("json", "json"),
    "io.debezium.data.Xml": ("xml", "longtext"),
    "io.debezium.data.Ltree": ("ltree", "longtext"),
    **{
        f"io.debezium.data.geometry.{name}": (name.lower(), "geometry")
        for name in ("Point", "Geometry", "Geography")
    },
}
_PROPAGATED: Final = re.compile("jsonb|citext|cidr|inet|macaddr|(int4|int8|num|ts|tstz|date)range")
"""The PostgreSQL types that Debezium's sink reuses if a schema names the source column's type."""
_MYSQL_KEYS: Final = {
    "text": "varchar(256)",
    "longtext": "varchar(255)",
    "longblob": "varbinary(255)",
}


def java_column(vendor: Vendor, dialect: str, schema: Schema, *, key: bool) -> str | None:
    """Return the SQL type that a Java sink creates for `schema`, or None if it has none."""
    if vendor == "debezium" and dialect == "sqlite":
        return None
    if schema.type == "array" and schema.values and dialect == "postgresql":
        item = java_column(vendor, dialect, schema.values, key=False)
        return item and f"{item.removesuffix('[]')}[]"
    if schema.name == DECIMAL_NAME:
        return _decimal(vendor, dialect, schema)
    if vendor == "debezium" and (sized := _by_parameters(dialect, schema)):
        return sized
    table = _DEBEZIUM if vendor == "debezium" else _CONFLUENT
    names = table.get(schema.name if "." in (schema.name or "") else None) or table.get(schema.type)
    if names is None:
        return None
    name = names[_DIALECTS.index(dialect)]
    return _MYSQL_KEYS.get(name, name) if key and dialect == "mysql" else name


def _decimal(vendor: Vendor, dialect: str, schema: Schema) -> str | None:
    scale = max(logical.scale_of(schema), 0)
    if scale > 30:
        return None
    if vendor == "confluent":
        return f"decimal(65,{scale})" if dialect == "mysql" else "numeric"
    digits = min(_size(schema, "connect.decimal.precision") or 38, 38)
    return f"{'decimal' if dialect == 'mysql' else 'numeric'}({max(digits, scale)},{scale})"


def _size(schema: Schema, parameter: str) -> int:
    text = schema.parameters.get(parameter, "")
    return int(text) if re.fullmatch("[0-9]{1,10}", text) else 0


def _by_parameters(dialect: str, schema: Schema) -> str | None:
    """Return the type that Debezium's sink derives from a schema's parameters, if any.

    The parameters come from records, so they are validated before they can reach a statement.
    """
    source = schema.parameters.get("__debezium.source.column.type", "").lower()
    length, labels = (
        _size(schema, "__debezium.source.column.length"),
        schema.parameters.get("allowed"),
    )
    if schema.name == "io.debezium.data.Bits":
        bits = _size(schema, "length")
        if dialect == "mysql":
            return f"bit({bits})" if 0 < bits <= 64 else None
        return f"bit({bits})" if 0 < bits < 2**31 - 1 else "varbit"
    if schema.name == "io.debezium.data.Enum" and dialect == "mysql":
        is_plain = labels and re.fullmatch(r"[\w ,.-]+", labels)
        return "enum('{}')".format(labels.replace(",", "','")) if labels and is_plain else None
    if source in ("varchar", "char", "bpchar") and 0 < length < 16_384:
        fixed = "char" if dialect == "mysql" else "bpchar"
        return f"{source if source == 'varchar' else fixed}({length})"
    return source if dialect == "postgresql" and _PROPAGATED.fullmatch(source) else None
