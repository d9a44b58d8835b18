"""Maps MySQL's types to Debezium's schemas, and builds a table's event converter. Pure."""

import base64
import struct
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Final

from barnabas.connect import logical
from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.events import (
    SNAPSHOT_MARKER_SCHEMA,
    Key,
    Shape,
    SourceColumn,
    Table,
)
from barnabas.connect.connectors.capture.kinds import GEOMETRY, POINT, Kind, named
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.capture.selection import chosen_key
from barnabas.connect.connectors.mysql.cells import ZERO_DATE, text_reader
from barnabas.connect.connectors.mysql.columns import INTEGERS, NOW, Column, TableInfo
from barnabas.connect.connectors.mysql.settings import ZERO_DATES, boolean_rules
from barnabas.connect.errors import DataError
from barnabas.connect.schema import Schema
from barnabas.connect.temporal import Date, Timestamp

_EPOCH: Final = datetime(1970, 1, 1)
_DATES: Final = ("date", "datetime", "timestamp")
_WIDER: Final = {1: Schema.INT8, 2: Schema.INT16, 3: Schema.INT32, 4: Schema.INT32}
_ENCODINGS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "base64": base64.b64encode,
    "base64-url-safe": base64.urlsafe_b64encode,
    "hex": lambda data: data.hex().encode(),
}
_AS_NULL: Final = "event.converting.failure.handling.mode=warn sends it as null"
_ZERO_AS_NULL: Final = (
    f"{ZERO_DATES}=null sends it as null, or in a NOT NULL column as its default or 1970"
)


def source_schema(connector: str) -> Schema:
    """Return the schema of the envelope's `source`. `connector` is "mysql" or "mariadb"."""
    text, number = Schema.STRING.as_optional(), Schema.INT64.as_optional()
    fields = {
        **dict.fromkeys(("version", "connector", "name"), Schema.STRING),
        "ts_ms": Schema.INT64,
        "snapshot": SNAPSHOT_MARKER_SCHEMA,
        "db": Schema.STRING,
        "sequence": text,
        "ts_us": number,
        "ts_ns": number,
        "table": text,
        "server_id": Schema.INT64,
        "gtid": text,
        "file": Schema.STRING,
        "pos": Schema.INT64,
        "row": Schema.INT32,
        "thread": number,
        "query": text,
    }
    return Schema.struct(fields, name=f"io.debezium.connector.{connector}.Source", version=1)


def _of_calendar(convert: Callable[[int], Any]) -> Callable[[int | str], Any]:
    def parse(cell: int | str) -> Any:
        if isinstance(cell, str):
            advice = _ZERO_AS_NULL if cell == ZERO_DATE else _AS_NULL
            raise ValueError(f"{cell} is not a day of the calendar; {advice}")
        return convert(cell)

    return parse


def _text(cell: str | bytes) -> str:
    if isinstance(cell, bytes):
        raise ValueError(f"it is not valid in its character set; {_AS_NULL}")
    return cell


def _signed(number: int) -> int:
    if number >> 63:
        raise ValueError("it is too large for an int64; set bigint.unsigned.handling.mode=precise")
    return number


def _time_of_day(micros: int) -> Any:
    if not 0 <= micros < 86_400_000_000:
        raise ValueError("it is no time of day; set time.precision.mode=adaptive_time_microseconds")
    return (_EPOCH + timedelta(microseconds=micros // 1000 * 1000)).time()


def _zoned(digits: int) -> Kind:
    length = 20 + digits if digits else 19

    def parse(micros: int) -> str:
        return (_EPOCH + timedelta(0, 0, micros)).isoformat("T", "microseconds")[:length] + "Z"

    return Kind(named("string", "time.ZonedTimestamp"), _of_calendar(parse), "1970-01-01T00:00:00Z")


def _shape(data: bytes) -> dict[str, Any]:
    """Convert a geometry, which MySQL stores as a 4-byte SRID and then well-known binary."""
    return {"wkb": data[4:], "srid": int.from_bytes(data[:4], "little") or None}


def _point(data: bytes) -> dict[str, Any]:
    x, y = struct.unpack_from("<dd", data, 9) if len(data) >= 25 else (None, None)
    return {"x": x, "y": y, **_shape(data)}


_PLAIN: Final = {
    "double": Kind(Schema.FLOAT64, float),
    "year": Kind(named("int32", "time.Year"), int),
    "json": Kind(named("string", "data.Json"), _text),
    "uuid": Kind(named("string", "data.Uuid"), str),
    **dict.fromkeys(("text", "inet4", "inet6"), Kind(Schema.STRING, _text, "")),
    "geometry": Kind(GEOMETRY, _shape),
    "point": Kind(POINT, _point),
    "vector": Kind(
        Schema.array(Schema.FLOAT32, name="io.debezium.data.FloatVector", version=1),
        lambda data: list(struct.unpack(f"<{len(data) // 4}f", data)),
    ),
}


def source_type(column: Column) -> dict[str, str]:
    """Return a column's type, length and scale as Debezium reports them.

    If the catalog has no details of the column, its family is used as the type.
    """
    numbers = column.declared.numbers
    if column.family in ("enum", "set"):
        numbers = [1 if column.family == "enum" else 2 * len(column.labels) - 1]
    facts = dict(zip(("length", "scale"), map(str, numbers), strict=False))
    return {"type": column.declared.type_name or column.family.upper(), **facts}


class Types:
    """Chooses each column's schema and parser, according to the config."""

    def __init__(
        self, config: Config, selection: Protection, source: Schema, warn: Callable[[str], object]
    ) -> None:
        self._config, self._selection, self._source, self._warn = config, selection, source, warn
        self._booleans = boolean_rules(config)

    def table(self, info: TableInfo) -> Table:
        """Return the converter that builds a table's events. Raises `ConnectError`."""
        name, key = info.name.full_name, info.key
        if (chosen := self._selection.key_columns(name)) is not None:
            key = chosen_key(name, [each.name for each in info.columns], chosen)
        required = frozenset(each.name for each in info.columns if not each.nullable)
        columns = [self._described(name, each) for each in info.columns]
        shape = Shape(*info.name, columns, Key(key, required))
        return Table(shape, self._source, self._config, self._selection, self._warn)

    def _described(self, table: str, column: Column) -> SourceColumn:
        kind, declared, facts = self._kind(table, column), column.declared, source_type(column)
        default = None
        if kind is not None and declared.default is not None:
            with suppress(ValueError, ArithmeticError, DataError, struct.error):
                default = self._default(column, kind, declared.default)
        if kind is not None and declared.comment:
            kind, facts = (
                kind._replace(schema=kind.schema.replace(doc=declared.comment)),
                facts | {"comment": declared.comment},
            )
        width = declared.numbers[0] if column.family == "text" and declared.numbers else None
        zero = ZERO_DATE if column.family in _DATES and self._config[ZERO_DATES] == "null" else None
        return SourceColumn(column.name, kind, not column.nullable, default, width, facts, zero)

    def _default(self, column: Column, kind: Kind, text: str) -> Any:
        family = column.family
        if text == NOW and family in _DATES:
            return kind.empty
        if family == "bit":
            return kind.parse(int(text.strip("b'"), 2))
        if family in ("bytes", "binary"):
            data = bytes.fromhex(text[2:]) if text.startswith("0x") else text.encode()
            return kind.parse(data.ljust(column.size, b"\0"))
        if family in ("json", "geometry", "point", "vector"):
            return None
        if (cell := text_reader(column)(text.encode())) == ZERO_DATE and family in _DATES:
            return None if column.nullable else kind.empty
        return kind.parse(logical.to_float32(cell) if kind.schema.type == "float32" else cell)

    def _kind(self, table: str, column: Column) -> Kind | None:
        family, size = column.family, column.size
        if family in INTEGERS:
            return self._integer(table, column)
        if family in ("date", "time", "datetime"):
            kind = self._temporal(column)
            return kind._replace(empty=kind.parse(0))
        if family in ("enum", "set"):
            allowed = {"allowed": ",".join(each.replace(",", "\\,") for each in column.labels)}
            schema = named("string", "data.Enum" if family == "enum" else "data.EnumSet")
            return Kind(schema.replace(parameters=allowed), str)
        if family in ("bytes", "binary"):
            encode = _ENCODINGS.get(self._config["binary.handling.mode"])
            return (
                Kind(Schema.STRING, lambda data: encode(data).decode())
                if encode
                else Kind(Schema.BYTES, bytes)
            )
        bits = named("bytes", "data.Bits").replace(parameters={"length": str(size)})
        others = {
            "timestamp": _zoned(column.scale),
            "decimal": self._decimal(size, column.scale),
            "float": Kind(Schema.FLOAT64 if column.declared.numbers else Schema.FLOAT32, float),
            "bit": Kind(bits, lambda n: n.to_bytes((size + 7) // 8, "little"))
            if size > 1
            else Kind(Schema.BOOLEAN, bool),
        }
        return others.get(family) or _PLAIN.get(family)

    def _integer(self, table: str, column: Column) -> Kind:
        for rule in self._booleans if column.family == "tinyint" else ():
            chosen = not rule.selector or any(
                p.matches(f"{table}.{column.name}") for p in rule.selector
            )
            if chosen and (column.declared.numbers == [1] or not rule.only_width_one):
                return Kind(Schema.BOOLEAN, lambda number: number > 0)
        if column.family != "bigint" or not column.unsigned:
            return Kind(_WIDER.get(INTEGERS[column.family] + column.unsigned, Schema.INT64), int)
        if self._config["bigint.unsigned.handling.mode"] == "precise":
            return Kind(Schema.decimal(0, 20), Decimal)
        return Kind(Schema.INT64, _signed)

    def _decimal(self, precision: int, scale: int) -> Kind:
        mode = self._config["decimal.handling.mode"]
        if mode == "precise":
            return Kind(Schema.decimal(scale, precision), Decimal)
        return Kind(Schema.STRING, "{:f}".format) if mode == "string" else _PLAIN["double"]

    def _temporal(self, column: Column) -> Kind:
        if self._config["time.precision.mode"] == "connect":
            return {
                "date": Kind(Schema.DATE, _of_calendar(lambda days: Date(days).native())),
                "time": Kind(Schema.TIME, _time_of_day),
                "datetime": Kind(
                    Schema.TIMESTAMP,
                    _of_calendar(lambda n: Timestamp(n // 1000 * 1000, True).native()),
                ),
            }[column.family]
        if column.family == "date":
            return Kind(named("int32", "time.Date"), _of_calendar(int))
        if column.family == "time":
            return Kind(named("int64", "time.MicroTime"), int)
        if column.scale > 3:
            return Kind(named("int64", "time.MicroTimestamp"), _of_calendar(int))
        return Kind(named("int64", "time.Timestamp"), _of_calendar(lambda micros: micros // 1000))
