"""Debezium's mapping of PostgreSQL's types and defaults, for `output.form=java`. Pure.

This module has only the differences from Barnabas's mapping in `types.py`.
"""

import re
from collections.abc import Callable
from decimal import ROUND_HALF_UP, Decimal
from typing import Any, Final

from barnabas.connect import forms, logical
from barnabas.connect.change_events import UNAVAILABLE
from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.kinds import Kind, java_hash_order, named
from barnabas.connect.connectors.postgres import geometry
from barnabas.connect.connectors.postgres.types import (
    BYTEA,
    ESCAPE,
    NUMERIC,
    Described,
    Types,
    array_of,
    variable_decimal,
    zoned_text,
)
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import DataError
from barnabas.connect.schema import DECIMAL_NAME, Schema
from barnabas.connect.temporal import DAY_US, Date, Time, Timestamp

_UNAVAILABLE_UUID: Final = "b68a35a7-17ad-35b3-af2a-ae46edb4545a"
_MONEY: Final = 790
UNLIMITED: Final = 2**31 - 1
_TEXTS: Final = (
    *("char", "name", "citext", "isbn", "inet", "cidr", "macaddr", "macaddr8"),
    *(f"{name}range" for name in ("int4", "int8", "num", "date", "ts", "tstz")),
)
_WITHOUT_ARRAYS: Final = ("money", "name", "varbit", "interval", "xml", "point")
_INFINITE_DAYS: Final = {"infinity": 2146033979, "-infinity": -2147472691}
_INFINITE_STAMPS: Final = {"infinity": 2**63 - 1, "-infinity": -(2**63)}
_EPOCH: Final = "1970-01-01 00:00:00"
_ZEROS: Final = {
    **dict.fromkeys(("int2", "int4", "int8", "float4", "float8", "numeric", "bit", "varbit"), "0"),
    **dict.fromkeys(("text", "varchar", "bpchar", "xml"), ""),
    **dict.fromkeys(("json", "jsonb"), "{}"),
    "bool": "f",
    "uuid": "00000000-0000-0000-0000-000000000000",
    "date": _EPOCH[:10],
    "time": _EPOCH[11:],
    "timestamp": _EPOCH,
    "timestamptz": f"{_EPOCH}+00",
    "interval": "PT0S",
}
"""The types whose column defaults appear in the schema, each with its zero value as text. The zero
stands in for a default that calls a function, such as `now()`.
"""
_EMPTY: Final[dict[str, Any]] = {
    "string": "",
    "bytes": b"",
    "boolean": False,
    "array": [],
    "map": {},
}
_LITERAL: Final = re.compile(r"\(*'((?:[^']|'')*)'", re.DOTALL)
_CALL: Final = re.compile(r"\(*[\w.]+\(")
_PAIR: Final = re.compile(r'"((?:[^"\\]|\\.)*)"=>(?:NULL|"((?:[^"\\]|\\.)*)")', re.DOTALL)


def _hstore(text: str) -> dict[str, str | None]:
    pairs = {
        ESCAPE.sub(r"\1", p[1]): p[2] and ESCAPE.sub(r"\1", p[2]) for p in _PAIR.finditer(text)
    }
    return {name: pairs[name] for name in java_hash_order(list(pairs))}


def _bits(text: str) -> bytes:
    number = int(text or "0", 2)
    return number.to_bytes((number.bit_length() + 7) // 8, "little")


def _iso(value: Time | Timestamp) -> str:
    return str(value).removesuffix("Z").rstrip("0").rstrip(".") + "Z"


def _zoned_time(text: str) -> str:
    return _iso(Time(Timestamp.parse(f"1970-01-01 {text}").micros % DAY_US))


def _zoned(digits: int) -> Kind:
    def parse(text: str) -> str:
        whole, point, fraction = zoned_text(text).partition(".")
        fraction = fraction[:digits] if digits else fraction.rstrip("0Z")
        return f"{whole}.{fraction}".rstrip(".") + "Z" if point else whole

    schema = named("string", "time.ZonedTimestamp")
    return Kind(schema, parse if 0 <= digits < 6 else zoned_text, "1970-01-01T00:00:00Z")


def _nanos(text: str) -> int:
    number = Timestamp.parse(text).micros * 1000
    if abs(number) >= 2**63:
        raise ValueError("it is too far from 1970; set time.precision.mode=microseconds")
    return number


def _with_infinities(kind: Kind, values: dict[str, Any]) -> Kind:
    parse = kind.parse
    return kind._replace(parse=lambda text: values.get(text) or parse(text))


_TIMES: Final = {
    ("isostring", "date"): Kind(
        named("string", "time.IsoDate"),
        lambda text: f"{Date(_INFINITE_DAYS.get(text) or Date.parse(text).days)}Z",
    ),
    ("isostring", "time"): Kind(named("string", "time.IsoTime"), lambda t: _zoned_time(f"{t}Z")),
    ("isostring", "timestamp"): _with_infinities(
        Kind(named("string", "time.IsoTimestamp"), lambda text: _iso(Timestamp.parse(text))),
        {"infinity": "+292278994-08-16T23:00:00Z", "-infinity": "-292275055-05-16T23:00:00Z"},
    ),
    ("nanoseconds", "time"): Kind(
        named("int64", "time.NanoTime"), lambda text: Time.parse(text).micros * 1000
    ),
    ("nanoseconds", "timestamp"): _with_infinities(
        Kind(named("int64", "time.NanoTimestamp"), _nanos), _INFINITE_STAMPS
    ),
}


class JavaTypes(Types):
    """Maps types as Debezium does. Every `Kind` that `captured` returns has an `empty` value."""

    def __init__(self, describe: Callable[[int], Described], config: Config) -> None:
        super().__init__(describe, config)
        self._unknown: bool = config["include.unknown.datatypes"]
        missing = {UNAVAILABLE: UNAVAILABLE}
        hstore = Kind(Schema.map(Schema.STRING, Schema.STRING.as_optional()), _hstore, {}, missing)
        if config["hstore.handling.mode"] == "json":
            hstore = Kind(
                named("string", "data.Json"),
                lambda text: dumps(_hstore(text)),
                "{}",
                dumps(missing),
            )
        rounds = forms.Capture(config).rounds_money or "money.fraction.digits" in config.raw
        self._by_name = geometry.KINDS | {
            **dict.fromkeys(_TEXTS, Kind(Schema.STRING, str)),
            "ltree": Kind(named("string", "data.Ltree"), str),
            "tsvector": Kind(named("string", "data.Tsvector"), str),
            "timetz": Kind(named("string", "time.ZonedTime"), _zoned_time, "00:00:00Z"),
            "hstore": hstore,
            "money": self._money(config["money.fraction.digits"], rounds=rounds),
        }

    def captured(self, oid: int, modifier: int) -> Kind | None:
        """Return the `Kind` of a column, or None for a type that Debezium leaves out."""
        described = self.describe(oid)
        if described.base:
            return self.captured(described.base, described.modifier)
        kind = self._mapped(oid, modifier, described)
        if kind is None or kind.empty is not None:
            return kind
        if described.name in ("date", "time", "timestamp", "interval"):
            return kind._replace(empty=kind.parse(_ZEROS[described.name]))
        return kind._replace(empty=_EMPTY.get(kind.schema.type, 0))

    def _mapped(self, oid: int, modifier: int, described: Described) -> Kind | None:
        name = described.name
        if described.labels or (described.element and self._arrays_as_text):
            return self.kind(oid, modifier)
        if described.element:
            return self._array(described, modifier)
        if name in self._by_name:
            return self._by_name[name]
        if name in ("date", "time", "timestamp", "timestamptz"):
            return self._temporal(oid, modifier, name)
        if name in ("bit", "varbit"):
            if modifier == 1:
                return Kind(Schema.BOOLEAN, "1".__eq__)
            length = {"length": str(modifier if modifier > 0 else UNLIMITED)}
            return Kind(named("bytes", "data.Bits").replace(parameters=length), _bits)
        if oid == NUMERIC:
            return self._number(modifier)
        if oid in self._plain or not self._unknown:
            return self._plain.get(oid)
        binary = self._plain[BYTEA]
        return Kind(binary.schema, lambda text: binary.parse(f"\\x{text.encode().hex()}"))

    def _array(self, described: Described, modifier: int) -> Kind | None:
        element, item = self.describe(described.element), self.captured(described.element, modifier)
        if item is None or (
            not self._unknown and (element.base or element.name in _WITHOUT_ARRAYS)
        ):
            return None
        kind = array_of(item, described.delimiter)
        if not element.labels:
            return (
                kind._replace(unavailable=[_UNAVAILABLE_UUID]) if element.name == "uuid" else kind
            )

        def parse(text: str) -> Any:
            if None in (labels := kind.parse(text)):
                raise ValueError("an array of enums has a null; set array.handling.mode=string")
            return labels

        return Kind(Schema.array(item.schema), parse)

    def _temporal(self, oid: int, modifier: int, name: str) -> Kind:
        if name == "timestamptz":
            return _zoned(modifier)
        if (self._times, name) in _TIMES:
            return _TIMES[self._times, name]
        kind = self.kind(oid, -1 if self._times == "microseconds" else modifier)
        if name == "date":
            wrap = Date if self._times == "connect" else int
            return _with_infinities(kind, {text: wrap(n) for text, n in _INFINITE_DAYS.items()})
        is_micros = kind.schema.name == "io.debezium.time.MicroTimestamp"
        return _with_infinities(kind, _INFINITE_STAMPS) if is_micros else kind

    def _number(self, modifier: int) -> Kind:
        kind = self._numeric(modifier)
        if kind.schema.type == "struct":
            kind = kind._replace(parse=lambda text: variable_decimal(text, negative_scale=False))
        elif kind.schema.type == "string":
            special = {
                "NaN": "NAN",
                "Infinity": "POSITIVE_INFINITY",
                "-Infinity": "NEGATIVE_INFINITY",
            }
            kind = _with_infinities(kind, special)
        return kind._replace(empty=kind.parse(_at_scale("0", modifier)))

    def _money(self, scale: int, *, rounds: bool) -> Kind:
        """Return the `Kind` for MONEY, with `scale` decimal places.

        The text format depends on the session's `lc_monetary`, so only digits and sign are read.
        """
        kind, places = self._numeric(4 + scale), self.describe(_MONEY).modifier

        def parse(text: str) -> Any:
            sign = "-" if "-" in text or "(" in text else ""
            number = Decimal(sign + re.sub(r"\D", "", text)).scaleb(-places)
            rounded = number.quantize(Decimal(1).scaleb(-scale), ROUND_HALF_UP)
            if rounded != number and not rounds:
                raise ValueError(f"it has more than {scale} places; set money.fraction.digits")
            return kind.parse(f"{rounded:f}")

        schema = Schema.decimal(scale) if kind.schema.name == DECIMAL_NAME else kind.schema
        return Kind(schema, parse, kind.parse(f"{0:.{scale}f}"))

    def default(self, oid: int, modifier: int, kind: Kind, expression: str | None) -> Any:
        """Return the schema's default for a column with the DEFAULT `expression`.

        A literal gives its value, and a function call gives the type's zero. Other expressions give
        None.
        """
        described = self.describe(oid)
        name, zero = described.name, "" if described.labels else _ZEROS.get(described.name)
        if not expression or expression.startswith("NULL") or zero is None or kind.schema.fields:
            return None
        if found := _LITERAL.match(expression):
            text = found[1].replace("''", "'")
        elif _CALL.match(expression) or name.startswith(("date", "time")):
            text = zero
        else:
            text = expression[0] if name == "bool" else expression
        try:
            value = kind.parse(_at_scale(text, modifier) if oid == NUMERIC else text)
            if isinstance(value, Decimal):
                logical.unscaled(value, logical.scale_of(kind.schema))
        except ValueError, ArithmeticError, DataError:
            return None
        # NaN is not used as a default, because the schema would then not equal itself.
        is_nan = isinstance(value, float) and text == "NaN"
        return None if is_nan or (name == "timestamptz" and "inf" in text) else value


def _at_scale(text: str, modifier: int) -> str:
    """Pad a number's text with zeros to the scale of its NUMERIC column."""
    scale = (modifier - 4) & 0x7FF
    return f"{Decimal(text):.{scale}f}" if len(text.partition(".")[2]) < scale < 0x400 else text


_LENGTHS: Final = {"bool": 1, "char": 1, "int2": 5, "int4": 10, "int8": 19, "oid": 10, "date": 13}
_CLOCKS: Final = {"time": 8, "timetz": 14, "timestamp": 22, "timestamptz": 28}


def source_type(types: Types, oid: int, modifier: int, default: str | None) -> dict[str, str]:
    """A column's type, length and scale as JDBC reports them, for `*.propagate.source.type`."""
    described = types.describe(oid)
    shown = described.name
    if (default or "").startswith("nextval("):
        shown = {"int2": "smallserial", "int4": "serial", "int8": "bigserial"}.get(shown, shown)
    while described.base or described.element:
        modifier = described.modifier if described.base else modifier
        described = types.describe(described.base or described.element)
    name = described.name
    length, scale = {"float4": (8, 8), "float8": (17, 17), "interval": (49, 6)}.get(
        name, (_LENGTHS.get(name, UNLIMITED), 0)
    )
    if name in _CLOCKS:
        scale = 6 if modifier < 0 else modifier
        length = _CLOCKS[name] + (scale and max(scale, 2) + 1)
    elif name == "numeric":
        length, scale = divmod(modifier - 4, 1 << 16) if modifier > 0 else (131089, 0)
    elif modifier > 0 and name in ("varchar", "bpchar", "bit", "varbit"):
        length = modifier - (4 if "char" in name else 0)
    return {"type": shown.upper(), "length": str(length), "scale": str(scale)}
