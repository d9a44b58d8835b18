"""Maps columns to fields as the Java JDBC sources do, where that differs from `columns.py`.

The Java sources use the type that the JDBC driver reports. They leave out columns whose type JDBC
has no name for, and round to doubles. Here that happens only if `FieldSettings.lossy` is set.
"""

import re
from collections.abc import Sequence
from contextlib import closing
from decimal import Decimal
from typing import Final

from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.tables import Column
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import Convert
from barnabas.connect.connectors.sql import columns
from barnabas.connect.connectors.sql.columns import Field, FieldSettings
from barnabas.connect.connectors.sql.dialect import Dialect
from barnabas.connect.logical import EPOCH
from barnabas.connect.schema import INTEGER_BITS, Schema
from barnabas.connect.temporal import DAY_US, Date, Time, Timestamp

_MAKES_NULLS: Final = re.compile(
    r"(?i)\b((left|right|full)\s+(outer\s+)?join|rollup|cube|grouping)\b"
)
_NOT_NULL: Final = "SELECT 1 FROM pg_attribute WHERE attrelid = %s AND attnum = %s AND attnotnull"
_MYSQL_BITS: Final = {1: 8, 2: 16, 9: 24, 3: 32}
_MYSQL_NOT_NULL, _MYSQL_UNSIGNED, _MYSQL_BIT = 1, 32, 16
_DIGITS: Final = {2: Schema.INT8, 4: Schema.INT16, 9: Schema.INT32, 18: Schema.INT64}


def of_query(db: Dialect, query: str, found: Sequence[Column]) -> list[Column]:
    """Give a query's columns the sizes and NOT NULL flags of the table columns behind them."""
    with closing(db.driver.cursor()) as cursor:
        cursor.execute(f"SELECT * FROM ({query}\n) q LIMIT 0" % ())
        fields = list(cursor._result.fields if db.name == "mysql" else cursor.description)
    made = []
    for column, field in zip(found, fields, strict=True):
        kind = column.type
        if db.name == "mysql":
            required, unsigned = field.flags & _MYSQL_NOT_NULL, bool(field.flags & _MYSQL_UNSIGNED)
            if field.type_code in _MYSQL_BITS:
                kind = types.integer(_MYSQL_BITS[field.type_code], unsigned=unsigned)
            elif field.type_code == _MYSQL_BIT:
                kind = kind.but(name=f"bit({field.length})")
            elif kind.kind == "decimal":  # the length counts the sign and the point
                kind = kind.but(precision=field.length - (not unsigned) - bool(field.scale))
        else:
            if kind.carries == "bit":  # the driver reports the length minus 4
                kind = kind.but(name=f"bit({field.internal_size + 4})")
            is_plain = field.table_oid and not _MAKES_NULLS.search(query)
            required = is_plain and db.query(_NOT_NULL, field.table_oid, field.table_column)
        made.append(column._replace(type=kind, nullable=not required))
    return made


def field_of(column: Column, reading: FieldSettings, database: str) -> Field | None:
    """Return the field that Java's source makes of a column, or None if it leaves the column out."""
    kind = column.type
    if found := _different(kind, reading, database):
        return Field(column.name, found[0].as_optional(column.nullable), found[1])
    if kind.kind == "time":
        return _shifted(columns.field_of(column, reading), reading)
    unnamed = kind.kind in ("list", "interval", "other") and kind.name != "xml"
    if unnamed and database == "postgresql":
        # The field is optional, so that the schema stays compatible with one that lacks it.
        return None if reading.lossy else columns.field_of(column._replace(nullable=True), reading)
    return columns.field_of(column, reading)


def _different(kind: Type, reading: FieldSettings, database: str) -> tuple[Schema, Convert] | None:
    if kind.kind == "decimal" and reading.numbers != "string":
        # MySQL's JDBC driver reports the type DECIMAL, to which numeric.mapping does not apply.
        return _numeric(kind, reading._replace(numbers="none") if database == "mysql" else reading)
    # Java's types are not imitated here: SQLite's JDBC driver derives them from the first row.
    if database == "sqlite":
        return None
    if bits := re.fullmatch(r"bit\((\d+)\)", kind.name):
        return (Schema.INT8, _byte) if database == "mysql" else _bit_string(int(bits[1]))
    if kind.name.startswith("year"):
        return Schema.DATE, lambda year: Date.parse(f"{int(year):04}-01-01").native()
    if kind.kind == "integer":
        fitting = (name for name, bits in INTEGER_BITS.items() if (kind.high or 0) < 1 << bits - 1)
        return Schema(next(fitting, "int64")), _signed
    if kind.kind == "float32":
        return Schema.FLOAT32, float
    if kind.name == "money":
        return Schema.FLOAT64, lambda text: _double(_money(text), reading)
    if kind.kind == "other" and kind.name.endswith("with time zone"):
        return Schema.TIME, _time_in_utc
    return None


def _numeric(kind: Type, reading: FieldSettings) -> tuple[Schema, Convert]:
    schema, read = columns.numeric(kind, reading)
    if schema.type.startswith("int"):
        digits = (kind.precision or 0) - (kind.scale or 0)
        return next(each for most, each in _DIGITS.items() if digits <= most), read
    if schema.type == "string" and reading.java_scale is not None:
        # The precision must allow for digits before the point, because Avro's readers check it.
        precision = reading.java_scale + 64 if reading.java_scale else None
        return Schema.decimal(reading.java_scale, precision), columns.at_scale(
            reading.java_scale, rounds=False
        )
    return schema, float if schema.type == "float64" and reading.lossy else read


def _shifted(field: Field, reading: FieldSettings) -> Field:
    """Shift a time of day from `db.timezone` to UTC, with the zone's offset in 1970, as Java does.

    Java fails if the result crosses midnight. Here it wraps around.
    """
    read, shift = field.read, reading.zone.utcoffset(EPOCH.replace(tzinfo=None))
    if read is None or not shift or field.schema.name != Schema.TIME.name:
        return field
    micros = int(shift.total_seconds()) * 1_000_000

    def in_utc(text: str) -> object:
        read(text)  # raises if the text is not a valid time of day
        return read(str(Time((Time.parse(text).micros - micros) % DAY_US)))

    return field._replace(read=in_utc)


def _bit_string(length: int) -> tuple[Schema, Convert]:
    """Return the schema and reader for a PostgreSQL bit string, as Java's source has them.

    The JDBC driver reads up to 8 bits as if their digits were a decimal number, and longer strings
    as text.
    """
    if length == 1:
        return Schema.BOOLEAN, "1".__eq__
    if length > 8:
        return Schema.BYTES, str.encode
    return Schema.INT8, lambda digits: _byte(int(digits), highest=127)


def _byte(number: int, highest: int = 255) -> int:
    if number > highest:
        raise ValueError("Java's int8 can't hold these bits; output.form=barnabas sends them all")
    return (number ^ 128) - 128


def _signed(number: int) -> int:
    if number >= 1 << 63:
        raise ValueError("it is too large for int64; output.form=barnabas sends a Decimal")
    return number


def _double(text: str, reading: FieldSettings) -> float:
    if not reading.lossy and Decimal(repr(float(text))) != Decimal(text):
        raise ValueError("a double can't hold it; output.form=barnabas sends text, and java rounds")
    return float(text)


def _money(text: str) -> str:
    if not (found := re.fullmatch(r"(-|\()?\D*([\d,]+(?:\.\d+)?)\)?", text)):
        raise ValueError("the server's lc_monetary is not English; output.form=barnabas sends text")
    return ("-" if found[1] else "") + found[2].replace(",", "")


def _time_in_utc(text: str) -> object:
    instant = Timestamp.parse(f"1970-01-01 {text}")
    return Time(instant.micros % DAY_US).native()
