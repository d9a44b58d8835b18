"""Maps PostgreSQL's types to Debezium's schemas, and parses values from their text format."""

import base64
import re
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple

from barnabas.connect import logical
from barnabas.connect.change_events import INFINITE_DURATIONS
from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.kinds import Kind, named
from barnabas.connect.microseconds import cut
from barnabas.connect.schema import Schema
from barnabas.connect.temporal import DAY_US, Date, Interval, Time, Timestamp
from barnabas.wire.logical_types import VARIABLE_DECIMAL

_EPOCH: Final = datetime(1970, 1, 1)
_MICROSECOND: Final = timedelta(microseconds=1)
ESCAPE: Final = re.compile(r"\\(.)", re.DOTALL)
_VARIABLE: Final = Schema.struct(
    {"scale": Schema.INT32, "value": Schema.BYTES},
    name=VARIABLE_DECIMAL,
    version=1,
    doc="Variable scaled decimal",
)
BOOL, BYTEA, NUMERIC, DATE, TIME, TIMESTAMP, INTERVAL = 16, 17, 1700, 1082, 1083, 1114, 1186


class Described(NamedTuple):
    """A type as `pg_type` describes it.

    `base` is the oid of a domain's base type, and `element` that of an array's items. `labels` are
    an enum's values. For money, `modifier` is the number of decimal places.
    """

    base: int
    modifier: int
    element: int
    labels: list[str] | None
    delimiter: str = ","
    name: str = ""


def _days(text: str) -> int:
    try:
        return logical.to_days(date.fromisoformat(text))
    except ValueError:
        # Python's parsers are faster, but handle only the years 1 to 9999.
        return Date.parse(text).days


def _timestamp(text: str, unit_us: int = 1) -> int:
    try:
        return (datetime.fromisoformat(text) - _EPOCH) // _MICROSECOND // unit_us
    except ValueError:
        return Timestamp.parse(text).number(unit_us)


def zoned_text(text: str) -> str:
    """Convert the text of a timestamptz to ISO 8601, with six decimal places."""
    if text[4] == "-" and text.endswith("+00"):
        return f"{text[:10]}T{text[11:19]}.{text[20:-3]:0<6}Z"
    return str(Timestamp.parse(text))


def _duration(text: str, approximate: bool) -> int:
    """Convert an interval to microseconds.

    With `approximate`, a month counts as 365.25 / 12 days, as in Debezium. Otherwise an interval
    with months raises `ValueError`.
    """
    if text in INFINITE_DURATIONS:
        return INFINITE_DURATIONS[text]
    span = Interval.parse(text)
    number = span.months * 2_629_800_000_000 + span.days * DAY_US + span.micros
    if abs(number) >= INFINITE_DURATIONS["infinity"]:
        raise ValueError("it is too long for microseconds; set interval.handling.mode=string")
    if span.months and not approximate:
        raise ValueError(
            "months have no exact length; set interval.handling.mode to string, which is exact, "
            "or to numeric, which approximates"
        )
    return number


def _finite(text: str) -> Decimal:
    number = Decimal(text)
    if not number.is_finite():
        raise ValueError("use decimal.handling.mode=string or double")
    return number


def variable_decimal(text: str, *, negative_scale: bool = True) -> dict[str, Any]:
    """Convert a number to Debezium's VariableScaleDecimal struct, without trailing zeros.

    For example, 1.20 gets scale 1. With `negative_scale`, 100 gets scale -2.
    """
    whole, _, fraction = text.partition(".")
    scale = len(fraction.rstrip("0"))
    if negative_scale and not scale and whole != "0":
        scale = len(whole.rstrip("0")) - len(whole)
    return {"scale": scale, "value": logical.decimal_to_bytes(_finite(text), scale)}


_PLAIN: Final = {
    BOOL: Kind(Schema.BOOLEAN, "t".__eq__),
    20: Kind(Schema.INT64, int),
    21: Kind(Schema.INT16, int),
    23: Kind(Schema.INT32, int),
    26: Kind(Schema.INT64, int),
    114: Kind(named("string", "data.Json"), str),
    142: Kind(named("string", "data.Xml"), str),
    700: Kind(Schema.FLOAT32, float),
    701: Kind(Schema.FLOAT64, float),
    1184: Kind(named("string", "time.ZonedTimestamp"), zoned_text),
    2950: Kind(named("string", "data.Uuid"), str),
    3802: Kind(named("string", "data.Json"), str),
}
_CONNECT_TIMES: Final = {
    DATE: Kind(Schema.DATE, lambda text: Date.parse(text).native()),
    TIME: Kind(Schema.TIME, lambda text: cut(Time.parse(text)).native()),
    TIMESTAMP: Kind(
        Schema.TIMESTAMP, lambda text: cut(Timestamp(Timestamp.parse(text).micros, True)).native()
    ),
}


def _encoded(encode: Callable[[bytes], bytes]) -> Kind:
    return Kind(Schema.STRING, lambda text: encode(bytes.fromhex(text[2:])).decode())


BINARY: Final = {
    "bytes": Kind(Schema.BYTES, lambda text: bytes.fromhex(text[2:])),
    "base64": _encoded(base64.b64encode),
    "base64-url-safe": _encoded(base64.urlsafe_b64encode),
    "hex": Kind(Schema.STRING, lambda text: text[2:]),
}
_INTERVALS: Final = {
    None: Kind(named("int64", "time.MicroDuration"), lambda text: _duration(text, False)),
    "numeric": Kind(named("int64", "time.MicroDuration"), lambda text: _duration(text, True)),
    "string": Kind(named("string", "time.Interval"), lambda text: str(Interval.parse(text))),
}


class Types:
    """Chooses the `Kind` (schema and parser) for each PostgreSQL type, for `output.form=barnabas`.

    `describe` looks up a type in the catalog. Types without a mapping are sent as text.
    """

    def __init__(self, describe: Callable[[int], Described], config: Config) -> None:
        self.describe = describe
        self._decimals, self._times = config["decimal.handling.mode"], config["time.precision.mode"]
        self._arrays_as_text = config["array.handling.mode"] == "string"
        self._plain = _PLAIN | {
            BYTEA: BINARY[config["binary.handling.mode"]],
            INTERVAL: _INTERVALS[config["interval.handling.mode"]],
            **dict.fromkeys((25, 1042, 1043), Kind(Schema.STRING, str)),
        }

    def captured(self, oid: int, modifier: int) -> Kind | None:
        """Like `kind`, but a subclass may return None to leave out columns of this type."""
        return self.kind(oid, modifier)

    def default(self, oid: int, modifier: int, kind: Kind, expression: str | None) -> Any:
        """Return the default to put in a column's schema. This class never gives one."""

    def kind(self, oid: int, modifier: int) -> Kind:
        """Return the `Kind` of a column with this type oid and type modifier."""
        if oid in self._plain:
            return self._plain[oid]
        if oid == NUMERIC:
            return self._numeric(modifier)
        if oid in _CONNECT_TIMES:
            return (
                _CONNECT_TIMES[oid] if self._times == "connect" else self._adaptive(oid, modifier)
            )
        described = self.describe(oid)
        if described.base:
            return self.kind(described.base, described.modifier)
        if described.element and not self._arrays_as_text:
            item = self.kind(described.element, modifier)
            return array_of(item, described.delimiter)
        if described.labels:
            allowed = {"allowed": ",".join(described.labels)}
            return Kind(named("string", "data.Enum").replace(parameters=allowed), str)
        return Kind(Schema.STRING, str)

    def _numeric(self, modifier: int) -> Kind:
        if self._decimals != "precise":
            return Kind(Schema.STRING, str) if self._decimals == "string" else _PLAIN[701]
        if modifier < 0:
            return Kind(_VARIABLE, variable_decimal)
        scale = (((modifier - 4) & 0x7FF) ^ 0x400) - 0x400
        return Kind(Schema.decimal(scale, (modifier - 4) >> 16), _finite)

    def _adaptive(self, oid: int, modifier: int) -> Kind:
        coarse = 0 <= modifier <= 3
        if oid == DATE:
            return Kind(named("int32", "time.Date"), _days)
        if oid == TIMESTAMP and coarse:
            return Kind(named("int64", "time.Timestamp"), lambda text: _timestamp(text, 1000))
        if oid == TIMESTAMP:
            return Kind(named("int64", "time.MicroTimestamp"), _timestamp)
        if coarse and self._times == "adaptive":
            return Kind(named("int32", "time.Time"), lambda text: Time.parse(text).micros // 1000)
        return Kind(named("int64", "time.MicroTime"), lambda text: Time.parse(text).micros)


def array_of(item: Kind, delimiter: str) -> Kind:
    """Return the `Kind` of a one-dimensional array of `item`. Its items may be null."""
    element = re.compile(rf'"((?:[^"\\]|\\.)*)"|([^{re.escape(delimiter)}]+)', re.DOTALL)

    def parse(text: str) -> list[Any]:
        if text.startswith(("{{", "[")):
            raise ValueError(
                "an array must have one dimension, whose index starts at 1; "
                "array.handling.mode=string sends arrays as text"
            )
        return [
            None if found[2] == "NULL" else item.parse(found[2] or ESCAPE.sub(r"\1", found[1]))
            for found in element.finditer(text, 1, len(text) - 1)
        ]

    return Kind(Schema.array(item.schema.as_optional()), parse)
