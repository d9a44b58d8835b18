"""Converts a value so that its column stores exactly that value, or refuses it.

Databases and Arrow round, truncate and guess when they cast, so no conversion is left to them. A
converted value is a `bool`, `int`, `float`, `Decimal`, `str`, `bytes`, one of the date and time
classes of `barnabas.connect.temporal`, or a list or dict of these.

Error messages never quote a value, because they end up in logs.
"""

import json
import math
import re
import struct
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, Final, TypeAlias
from uuid import UUID

from barnabas.connect import logical
from barnabas.connect.connectors.exact.notations import notation
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.converters.json_data import dumps, exact_number
from barnabas.connect.errors import DataError
from barnabas.connect.schema import TIMESTAMP_NAME, Schema
from barnabas.connect.temporal import DAY_US, Date, Interval, Time, Timestamp
from barnabas.wire.logical_types import VARIABLE_DECIMAL

Convert: TypeAlias = Callable[[Any], Any]
MISFITS: Final = (
    ValueError,
    TypeError,
    AttributeError,
    ArithmeticError,
    LookupError,
    RecursionError,
    DataError,
)
"""The exceptions that a converter may raise for a value that does not fit."""
NUMBER_TEXT: Final = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d{1,6})?|NaN|-?Infinity", re.A)
_UUID_TEXT: Final = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.I)
_ZERO_DATE: Final = re.compile(r"\d{4}-(00-\d\d|\d\d-00)( \d\d:\d\d:\d\d(\.0+)?)?", re.A)
_ARRAY_TOKEN: Final = re.compile(r'"((?:[^"\\]|\\.)*)"|([{}])|([^,{}"]+)', re.S)
_TRUTHS: Final = {"true": True, "t": True, "false": False, "f": False}
_NOT_FINITE: Final = {"NAN": "NaN", "POSITIVE_INFINITY": "Inf", "NEGATIVE_INFINITY": "-Inf"}
"""The words that Debezium uses for NaN and infinity when it sends a decimal as text."""
_NONE: Final = type(None)
_WRONG_KIND: Final = "it is of another kind"


def _from_nanos(nanos: int) -> int:
    if nanos % 1000:
        raise ValueError("it has digits beyond microseconds")
    return nanos // 1000


def _nano_timestamp(nanos: int) -> Timestamp:
    value = Timestamp.from_number(nanos)
    return value if value.infinite else Timestamp(_from_nanos(nanos))


def _instant(value: Any) -> Any:
    """Convert a value of Connect's Timestamp type. A datetime without a zone is taken as UTC."""
    return Timestamp(Timestamp.of(value).micros, True) if isinstance(value, datetime) else value


_MEANINGS: Final[dict[str | None, Convert]] = {
    TIMESTAMP_NAME: _instant,
    VARIABLE_DECIMAL: lambda value: logical.decimal_from_bytes(value["value"], value["scale"]),
    "io.debezium.time.Date": Date.from_number,
    "io.debezium.time.Time": lambda ms: Time(ms * 1000),
    "io.debezium.time.MicroTime": Time,
    "io.debezium.time.NanoTime": lambda nanos: Time(_from_nanos(nanos)),
    "io.debezium.time.Timestamp": lambda ms: Timestamp.from_number(ms, 1000),
    "io.debezium.time.MicroTimestamp": Timestamp.from_number,
    "io.debezium.time.NanoTimestamp": _nano_timestamp,
    "io.debezium.time.ZonedTimestamp": Timestamp.parse,
    "io.debezium.time.MicroDuration": Interval.from_number,
    "io.debezium.time.Interval": Interval.parse,
}
_CARRIERS: Final = {"int32": "integer", "int64": "integer", "string": "text", "struct": "struct"}
_WIDE: Final[dict[type, Convert]] = {
    date: Date.of,
    time: Time.of,
    datetime: Timestamp.of,
    timedelta: lambda value: Interval(0, value.days, value.seconds * 10**6 + value.microseconds),
}


def meaning(schema: Schema | None, value: Any) -> Any:
    """Decode a value's logical types at every depth, such as a day number to a `Date`."""
    if value is None:
        return None
    if schema is not None and schema.name in _MEANINGS:
        return _MEANINGS[schema.name](value)
    if isinstance(value, dict):
        kinds, rest = (schema.by_name, schema.values) if schema else ({}, None)
        return {name: meaning(kinds.get(name, rest), each) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return [meaning(schema and schema.values, each) for each in value]
    return widened(value)


def widened(value: Any) -> Any:
    """Convert Python's dates, times and timedeltas to the classes of `temporal`.

    Any other value is returned unchanged.
    """
    wide = _WIDE.get(type(value))
    if wide is None:
        return value
    if isinstance(value, time) and value.utcoffset():
        raise ValueError("a time of day can't have a zone")
    return wide(value)


def as_number(value: Any) -> Decimal:
    """Return a number, or its text, as a `Decimal`. Raises `ValueError`.

    Text must be written as JSON writes numbers, so "007" is refused. NaN and infinity are accepted
    too.
    """
    if type(value) in (int, Decimal) or (type(value) is str and NUMBER_TEXT.fullmatch(value)):
        number = Decimal(value)
    elif type(value) is str and value in _NOT_FINITE:
        number = Decimal(_NOT_FINITE[value])
    elif type(value) is float:
        number = Decimal(repr(value))
    else:
        raise ValueError("it is not a number")
    if number.is_finite() and abs(number.adjusted()) > logical.MAX_DECIMAL_DIGITS:
        raise ValueError("it has too many digits")
    return number


def _within(number: int, kind: Type) -> None:
    if (kind.low is not None and number < kind.low) or (
        kind.high is not None and number > kind.high
    ):
        raise ValueError("it is out of range")
    if number % kind.step:
        raise ValueError("it would be rounded")


def _boolean(_kind: Type, _zone: tzinfo, value: Any) -> bool:
    if type(value) in (bool, int) and value in (0, 1):
        return bool(value)
    if type(value) is str and value in _TRUTHS:
        return _TRUTHS[value]
    raise ValueError(_WRONG_KIND)


def _integer(kind: Type, _zone: tzinfo, value: Any) -> int:
    # Java's drivers read YEAR as a date.
    if type(value) is Date and kind.carries == "year":
        value, *month_and_day = value.civil()
        if month_and_day != [1, 1]:
            raise ValueError("it is not the first day of a year")
    if type(value) is not int:
        number = Decimal(value) if type(value) is bool and kind.special else as_number(value)
        if not number.is_finite() or number != number.to_integral_value():
            raise ValueError("it would be rounded")
        value = int(number)
    _within(value, kind)
    return int(value)


def to_float(value: Any) -> float:
    """Convert a number to a float. Raises `ValueError` if that would lose a digit."""
    if type(value) is float:
        return value
    number = as_number(value)
    result = float(number)
    if number.is_finite():
        digits = len("".join(map(str, number.as_tuple().digits)).rstrip("0")) or 1
        whole = type(value) is int
        if result != number and (whole or Decimal(f"{result:.{digits}g}") != number):
            raise ValueError("it would be rounded")
    return result


def _floating(kind: Type, zone: tzinfo, value: Any) -> float:
    number = to_float(value)
    if not math.isfinite(number):
        if not kind.special:
            raise ValueError("it is not finite")
        return number
    if kind.precision is not None:
        _decimal(kind, zone, number)
    if kind.kind == "float32":
        stored = struct.unpack("f", struct.pack("f", number))[0]
        if number not in (stored, logical.to_float32(number)):
            raise ValueError("it would be rounded")
    return number


def _decimal(kind: Type, _zone: tzinfo, value: Any) -> Decimal:
    number = as_number(value)
    if not number.is_finite():
        if not kind.special or (kind.precision is not None and number.is_infinite()):
            raise ValueError("it is not finite")
    elif kind.precision is not None:
        scale = kind.scale or 0
        if number and number.adjusted() >= kind.precision - scale:
            raise ValueError("it is out of range")
        if number.as_tuple().exponent != -scale:
            try:
                number = logical.scaled(logical.unscaled(number, scale), scale)
            except DataError:
                raise ValueError("it would be rounded") from None
    return number


def as_text(value: Any) -> str:
    """Any value as text: JSON for lists and dicts, ISO 8601 for times, base64 for bytes."""
    if type(value) is str:
        return value
    if isinstance(value, Decimal):
        return format(as_number(value), "f")
    if isinstance(value, Date | Time | Timestamp | Interval | UUID):
        return str(value)
    finite = not isinstance(value, float) or math.isfinite(value)
    return dumps(value) if finite and not isinstance(value, bytes) else logical.text_of(value)


def _sized(size: int, kind: Type) -> None:
    if kind.length is not None and (size > kind.length or (kind.fixed and size != kind.length)):
        raise ValueError(f"its length is {size}")


def _text(kind: Type, _zone: tzinfo, value: Any) -> str:
    text = as_text(value)
    _sized(len(text), kind)
    try:
        size = len(text.encode())
    except UnicodeEncodeError:
        raise ValueError("it has a lone surrogate, which UTF-8 can't hold") from None
    if kind.octets is not None and size > kind.octets:
        raise ValueError(f"it has {size} bytes")
    if not kind.holds_nul and "\0" in text:
        raise ValueError("it has the character NUL")
    if kind.labels and text not in kind.labels:
        raise ValueError("it is none of the labels")
    return text


def _bytes(kind: Type, _zone: tzinfo, value: Any) -> bytes:
    if type(value) is str:
        value = bytes.fromhex(value[2:]) if kind.special and value[:2] == "\\x" else value.encode()
    if not isinstance(value, bytes):
        raise ValueError(_WRONG_KIND)
    _sized(len(value), kind)
    return value


def _uuid(_kind: Type, _zone: tzinfo, value: Any) -> str:
    if isinstance(value, UUID) or (type(value) is str and _UUID_TEXT.fullmatch(value)):
        return str(UUID(str(value)))
    raise ValueError("it is not a UUID")


def _json(kind: Type, zone: tzinfo, value: Any) -> str:
    """Convert a value for a JSON column. A string is assumed to be JSON text already."""
    return _text(kind, zone, value if type(value) is str else dumps(value))


def _infinite(kind: Type) -> None:
    if not kind.special:
        raise ValueError("it is infinite")


def _date(kind: Type, zone: tzinfo, value: Any) -> Date | str:
    if type(value) is str:
        if kind.zero and _ZERO_DATE.fullmatch(value):
            return value
        value = Timestamp.parse(value)
    if type(value) is Timestamp and value.infinite:
        value = Date.parse(str(value))
    elif type(value) is Timestamp:
        days, rest = divmod(value.in_zone(zone, zoned=False).micros, DAY_US)
        if rest:
            raise ValueError("it has a time of day")
        value = Date(days)
    if type(value) is not Date:
        raise ValueError(_WRONG_KIND)
    _infinite(kind) if value.infinite else _within(value.days, kind)
    return value


def _time(kind: Type, _zone: tzinfo, value: Any) -> Time:
    if type(value) is str:
        value = Time.parse(value)
    elif type(value) is Interval and not (value.months or value.days):
        value = Time(value.micros)
    if type(value) is not Time:
        raise ValueError(_WRONG_KIND)
    _within(value.micros, kind)
    return value


def _timestamp(kind: Type, zone: tzinfo, value: Any) -> Timestamp | str:
    if type(value) is str and kind.zero and _ZERO_DATE.fullmatch(value):
        return value
    if type(value) in (str, Date):
        value = Timestamp.parse(str(value))
    if type(value) is not Timestamp:
        raise ValueError(_WRONG_KIND)
    stamp = value if value.zoned == kind.zoned else value.in_zone(zone, zoned=kind.zoned)
    _infinite(kind) if stamp.infinite else _within(stamp.micros, kind)
    return stamp


def _interval(kind: Type, _zone: tzinfo, value: Any) -> Interval | str:
    if type(value) is str:
        if kind.special and kind.step == 1 and not kind.month_step and not value.startswith("P"):
            # This is PostgreSQL's own notation, and the column stores it without loss.
            return value
        value = Interval.parse(value)
    elif type(value) is Time:
        value = Interval(micros=value.micros)
    if type(value) is not Interval:
        raise ValueError(_WRONG_KIND)
    if value.infinite:
        _infinite(kind)
        return value
    if max(abs(value.months), abs(value.days)) >= 2**31:
        raise ValueError("it is out of range")
    if kind.month_step and (value.days or value.micros or value.months % kind.month_step):
        raise ValueError("it would be rounded")
    _within(value.micros, kind)
    return value


def _other(kind: Type, zone: tzinfo, value: Any) -> Any:
    if kind.fit is not None:
        return kind.fit(value, zone)
    if isinstance(value, bytes | dict | bool):
        raise ValueError(_WRONG_KIND)
    text = _text(kind, zone, value)
    if kind.scale is not None and re.search(rf"\.\d{{{kind.scale}}}0*[1-9]", text):
        raise ValueError("it would be rounded")
    return text


_SCALARS: Final[dict[str, Callable[[Type, tzinfo, Any], Any]]] = {
    "boolean": _boolean,
    "integer": _integer,
    "float32": _floating,
    "float64": _floating,
    "decimal": _decimal,
    "text": _text,
    "bytes": _bytes,
    "uuid": _uuid,
    "json": _json,
    "date": _date,
    "time": _time,
    "timestamp": _timestamp,
    "interval": _interval,
    "other": _other,
}


def _array_items(text: str) -> list[Any]:
    """Parse PostgreSQL's text notation for an array into nested lists of strings and None."""
    stack: list[list[Any]] = [[]]
    for quoted, brace, bare in (found.groups() for found in _ARRAY_TOKEN.finditer(text)):
        if brace == "{":
            stack.append([])
        elif brace == "}" and len(stack) > 1:
            stack[-2].append(stack.pop())
        elif quoted is not None:
            stack[-1].append(re.sub(r"(?s)\\(.)", r"\1", quoted))
        elif bare and bare.strip():
            stack[-1].append(None if bare.strip() == "NULL" else bare.strip())
    if len(stack) != 1 or len(stack[0]) != 1 or not isinstance(stack[0][0], list):
        raise ValueError("it is not an array")
    return stack[0][0]


def _list(schema: Schema | None, kind: Type, zone: tzinfo) -> Convert:
    assert kind.item is not None
    inner = schema and schema.values
    while kind.special and inner is not None and inner.type == "array":
        inner = inner.values
    item, flat = converter(inner, kind.item, zone), not kind.special or kind.item.kind == "json"

    def items(values: Any, nested: bool) -> list[Any]:
        if not isinstance(values, list | tuple):
            raise ValueError(_WRONG_KIND)
        _sized(len(values), kind)
        return [items(v, True) if nested and isinstance(v, list) else item(v) for v in values]

    def convert(value: Any) -> Any:
        if type(value) is not str:
            return items(value, not flat)
        bounds = re.match(r"(\[-?\d+:-?\d+\])+=", value) if kind.special else None
        if not bounds and not value.startswith("{"):
            return items(json.loads(value, parse_float=exact_number), not flat)
        checked = items(_array_items(value[bounds.end() if bounds else 0 :]), kind.special)
        return value if kind.special else checked

    return convert


def _struct(schema: Schema | None, kind: Type, zone: tzinfo) -> Convert:
    kinds = schema.by_name if schema else {}
    rest = schema and schema.values
    fields = [(name, converter(kinds.get(name, rest), each, zone)) for name, each in kind.fields]
    names = dict(fields).keys()

    def convert(value: Any) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise ValueError(_WRONG_KIND)
        if not value.keys() <= names:
            for extra in (n for n in value if n not in names and value[n] is not None):
                raise ValueError(f"the column has no field {extra!r}")
        made, name = {}, ""
        try:
            for name, field in fields:
                made[name] = field(value.get(name))
        except MISFITS as error:
            raise ValueError(f"field {name!r}: {why(error)}") from None
        return made

    return convert


def _map(schema: Schema | None, kind: Type, zone: tzinfo) -> Convert:
    assert kind.key is not None
    assert kind.item is not None
    key, target = converter(schema and schema.keys, kind.key.but(required=True), zone), kind.item
    item = converter(schema and schema.values, target, zone)
    fields = {n: converter(each, target, zone) for n, each in (schema.fields if schema else ())}

    def convert(value: Any) -> dict[Any, Any]:
        if not isinstance(value, dict):
            raise ValueError(_WRONG_KIND)
        made = {key(name): fields.get(name, item)(each) for name, each in value.items()}
        if len(made) < len(value):
            raise ValueError("two of its keys would become one")
        return made

    return convert


@lru_cache(maxsize=4096)
def converter(schema: Schema | None, kind: Type, zone: tzinfo = UTC) -> Convert:
    """Return the function that converts one value of `schema` for a column of type `kind`.

    That function also takes None, and raises one of `MISFITS` if the value does not fit. `zone` is
    the time zone of timestamps that have none.

    If the column has a logical type's underlying type, the value is stored undecoded. An integer
    column, for example, gets the microseconds of Debezium's MicroDuration.
    """
    decode: Convert = widened
    if kind.kind in ("list", "struct", "map"):
        fit = {"list": _list, "struct": _struct, "map": _map}[kind.kind](schema, kind, zone)
    else:
        fit = partial(_SCALARS[kind.kind], kind, zone)
        if (rewrite := notation(schema, kind)) is not None:
            decode = rewrite
        elif schema is not None and schema.name in _MEANINGS:
            carried = kind.carries and str(schema.name).startswith(kind.carries)
            raw = carried or _CARRIERS.get(schema.type) == kind.kind
            if not raw or schema.name == TIMESTAMP_NAME:
                decode = _MEANINGS[schema.name]
        elif schema is not None and (schema.values or schema.fields):
            decode = partial(meaning, schema)

    def convert(value: Any) -> Any:
        if value is not None:
            return fit(decode(value))
        if kind.required:
            raise ValueError("the column is required")
        return None

    return convert


def why(error: BaseException) -> str:
    """Return the reason in a converter's error, in a form that is safe to log.

    Only a plain `ValueError` or `DataError` keeps its text. Other errors come from libraries, whose
    messages may quote the value.
    """
    return str(error) if type(error) in (ValueError, DataError) else "it is not valid there"


def converted(
    schema: Schema | None, kind: Type, values: Sequence[Any], zone: tzinfo = UTC
) -> Sequence[Any]:
    """Convert all values of one column, as `converter` would.

    Common types are checked in bulk, without a function call for each value.
    """
    if schema is None or schema.name not in _MEANINGS:
        classes = set(map(type, values))
        present = [v for v in values if v is not None] if _NONE in classes else values
        classes.discard(_NONE)
        allowed = len(present) == len(values) or not kind.required
        if allowed and (
            not present or (len(classes) == 1 and _all_fit(classes.pop(), kind, present))
        ):
            return values
    return list(map(converter(schema, kind, zone), values))


def _all_fit(cls: type, kind: Type, values: Sequence[Any]) -> bool:
    if cls is int and kind.kind == "integer" and kind.low is not None and kind.high is not None:
        return bool(kind.low <= min(values) and max(values) <= kind.high)
    if cls is str and kind.kind == "text" and not kind.labels and not kind.fixed:
        if b"\0" in "".join(values).encode() and not kind.holds_nul:
            return False
        limit = min(kind.length or math.inf, (kind.octets or math.inf) / 4)
        return limit == math.inf or max(map(len, values)) <= limit
    if cls is float and kind.kind == "float64" and kind.precision is None:
        return kind.special or all(map(math.isfinite, values))
    return cls is bool and kind.kind == "boolean"
