"""PostgreSQL's types as Debezium's schemas, and parsers of their text form."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple

from barnabas.connect import logical
from barnabas.connect.errors import DataError
from barnabas.connect.schema import Schema

UNAVAILABLE: Final = "__debezium_unavailable_value"
_EPOCH: Final = datetime(1970, 1, 1)
_MICROSECOND: Final = timedelta(microseconds=1)
_INFINITE: Final = {"infinity": 9223372036825200000, "-infinity": -9223372036832400000}
_ELEMENT: Final = re.compile(r'"((?:[^"\\]|\\.)*)"|([^,]+)', re.DOTALL)
_INTERVAL: Final = re.compile(r"(-?[\d.]+)([A-Z])")
_VARIABLE: Final = Schema.struct(
    {"scale": Schema.INT32, "value": Schema.BYTES},
    name="io.debezium.data.VariableScaleDecimal",
    version=1,
    doc="Variable scaled decimal",
)
BOOL, BYTEA, NUMERIC, DATE, TIME, TIMESTAMP = 16, 17, 1700, 1082, 1083, 1114


class Kind(NamedTuple):
    """A column's schema, and what makes a value of its text. Parsers raise `ValueError`."""

    schema: Schema
    parse: Callable[[str], Any]


class Described(NamedTuple):
    """A row of pg_type."""

    base: int
    modifier: int
    element: int
    labels: list[str] | None


def _named(kind: str, name: str) -> Schema:
    return Schema(kind, name=f"io.debezium.{name}", version=1)


def _micros(text: str) -> int:
    return _INFINITE.get(text) or (datetime.fromisoformat(text) - _EPOCH) // _MICROSECOND


def _time_micros(text: str) -> int:
    hours, minutes, seconds = text.split(":")
    return (int(hours) * 60 + int(minutes)) * 60_000_000 + int(Decimal(seconds) * 1_000_000)


def _zoned(text: str) -> str:
    if text in _INFINITE:
        return text
    return datetime.fromisoformat(text[:-3]).isoformat(timespec="microseconds") + "Z"


def _duration(text: str) -> int:
    """Debezium's approximation: a month has 365.25 / 12 days."""
    days, _, clock = text.partition("T")
    units = {"Y": 31_557_600, "M": 2_629_800, "D": 86_400}, {"H": 3600, "M": 60, "S": 1}
    parts = zip((days, clock), units, strict=True)
    seconds = sum(Decimal(n) * unit[u] for part, unit in parts for n, u in _INTERVAL.findall(part))
    return int(seconds * 1_000_000)


def _finite(text: str) -> Decimal:
    number = Decimal(text)
    if not number.is_finite():
        raise ValueError("use decimal.handling.mode=string or double")
    return number


def _variable(text: str) -> dict[str, Any]:
    """Without trailing zeros, as Debezium sends it: 1.20 has scale 1, and 100 scale -2."""
    whole, _, fraction = text.partition(".")
    scale = len(fraction.rstrip("0"))
    if not scale and whole != "0":
        scale = len(whole.rstrip("0")) - len(whole)
    return {"scale": scale, "value": logical.decimal_to_bytes(_finite(text), scale)}


_PLAIN: Final = {
    BOOL: Kind(Schema.BOOLEAN, "t".__eq__),
    BYTEA: Kind(Schema.BYTES, lambda text: bytes.fromhex(text[2:])),
    20: Kind(Schema.INT64, int),
    21: Kind(Schema.INT16, int),
    23: Kind(Schema.INT32, int),
    26: Kind(Schema.INT64, int),
    114: Kind(_named("string", "data.Json"), str),
    142: Kind(_named("string", "data.Xml"), str),
    700: Kind(Schema.FLOAT32, float),
    701: Kind(Schema.FLOAT64, float),
    1184: Kind(_named("string", "time.ZonedTimestamp"), _zoned),
    1186: Kind(_named("int64", "time.MicroDuration"), _duration),
    2950: Kind(_named("string", "data.Uuid"), str),
    3802: Kind(_named("string", "data.Json"), str),
}
_CONNECT_TIMES: Final = {
    DATE: Kind(Schema.DATE, date.fromisoformat),
    TIME: Kind(Schema.TIME, time.fromisoformat),
    TIMESTAMP: Kind(Schema.TIMESTAMP, lambda text: datetime.fromisoformat(f"{text}+00:00")),
}


class Types:
    """`describe` looks a type up in the catalog. Types without a mapping are text."""

    def __init__(self, describe: Callable[[int], Described], decimals: str, times: str) -> None:
        self._describe, self._decimals, self._times = describe, decimals, times

    def kind(self, oid: int, modifier: int) -> Kind:
        """For a column of this type and type modifier."""
        if oid in _PLAIN:
            return _PLAIN[oid]
        if oid == NUMERIC:
            return self._numeric(modifier)
        if oid in _CONNECT_TIMES:
            return (
                _CONNECT_TIMES[oid] if self._times == "connect" else self._adaptive(oid, modifier)
            )
        described = self._describe(oid)
        if described.base:
            return self.kind(described.base, described.modifier)
        if described.element:
            item = self.kind(described.element, modifier)
            return Kind(Schema.array(item.schema.as_optional()), lambda t: _array(t, item.parse))
        if described.labels:
            allowed = {"allowed": ",".join(described.labels)}
            return Kind(_named("string", "data.Enum").replace(parameters=allowed), str)
        return Kind(Schema.STRING, str)

    def _numeric(self, modifier: int) -> Kind:
        if self._decimals != "precise":
            return Kind(Schema.STRING, str) if self._decimals == "string" else _PLAIN[701]
        if modifier < 0:
            return Kind(_VARIABLE, _variable)
        scale = (((modifier - 4) & 0x7FF) ^ 0x400) - 0x400
        return Kind(Schema.decimal(scale, (modifier - 4) >> 16), _finite)

    def _adaptive(self, oid: int, modifier: int) -> Kind:
        coarse = 0 <= modifier <= 3
        if oid == DATE:
            return Kind(
                _named("int32", "time.Date"), lambda t: logical.to_days(date.fromisoformat(t))
            )
        if oid == TIMESTAMP and coarse:
            return Kind(
                _named("int64", "time.Timestamp"), lambda t: _INFINITE.get(t) or _micros(t) // 1000
            )
        if oid == TIMESTAMP:
            return Kind(_named("int64", "time.MicroTimestamp"), _micros)
        if coarse and self._times == "adaptive":
            return Kind(_named("int32", "time.Time"), lambda text: _time_micros(text) // 1000)
        return Kind(_named("int64", "time.MicroTime"), _time_micros)


def _array(text: str, parse: Callable[[str], Any]) -> list[Any]:
    inner = text[text.index("{") + 1 : -1]
    if inner.startswith("{"):
        raise ValueError("arrays of more than one dimension are not supported")
    return [
        None if found[2] == "NULL" else parse(found[2] or re.sub(r"(?s)\\(.)", r"\1", found[1]))
        for found in _ELEMENT.finditer(inner)
    ]


def placeholder(schema: Schema) -> Any:
    """What stands for a large value that an update did not change and the log does not have."""
    item = schema.values.type if schema.values else None
    if schema.type == "string" or item == "string":
        return [UNAVAILABLE] if item else UNAVAILABLE
    if schema.type == "bytes" and schema.name is None:
        return UNAVAILABLE.encode()
    if item is not None and item.startswith(("int", "float")):
        return list(UNAVAILABLE.encode())
    raise DataError("the log lacks an unchanged large value; set REPLICA IDENTITY FULL")
