"""Kafka's transforms that change a value's type: Cast and TimestampConverter.

Java's Cast lets a number overflow, and reads any unknown text as false. This Cast raises
`DataError` in both cases.
"""

import math
import re
from collections.abc import Mapping
from datetime import date, time, timedelta
from decimal import Decimal
from typing import Any, Final

from barnabas.connect import logical
from barnabas.connect.change_events import is_unavailable, placeholder
from barnabas.connect.config import Setting
from barnabas.connect.dates import DatePattern
from barnabas.connect.errors import ConfigError, DataError, MismatchError
from barnabas.connect.forms import USE_DEFAULTS
from barnabas.connect.records import Record
from barnabas.connect.schema import INTEGER_BITS, TYPES, Schema
from barnabas.connect.transforms.base import PartTransform, for_keys
from barnabas.wire.logical_types import TIME_TYPES

_TARGETS: Final = TYPES[:8]
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,40}")
_FLOAT: Final = re.compile(
    r"\s*[+-]?(NaN|Infinity|([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?)\s*"
)


def _casts(spec: list[str]) -> dict[str | None, str]:
    """Parse the setting `spec` into target types by field. The key None means the whole value."""
    casts: dict[str | None, str] = {}
    for entry in spec:
        name, colon, target = entry.rpartition(":")
        if target.strip().lower() not in _TARGETS:
            raise ValueError(f"{target!r} is not one of {', '.join(_TARGETS)}")
        casts[name.strip() if colon else None] = target.strip().lower()
    if None in casts and len(spec) > 1:
        raise ValueError("a cast of the whole value must be the only entry")
    return casts


def cast(value: Any, target: str) -> Any:
    """Cast `value` to the primitive type `target`. Raises `DataError`."""
    if value is None:
        return None
    if not isinstance(value, str | bytes | int | float | Decimal | date | time):
        raise DataError(f"a {type(value).__name__} can't be cast")
    if target == "string":
        return logical.text_of(value)
    if isinstance(value, date | time):
        value = logical.to_days(value) if type(value) is date else logical.to_epoch_ms(value)
    try:
        if isinstance(value, bytes):
            raise ValueError
        if isinstance(value, str):
            value = _parse(value, target)
        if target == "boolean":
            return int(value) != 0
        if target not in INTEGER_BITS:
            return logical.to_float32(float(value)) if target == "float32" else float(value)
        number, limit = int(value), 1 << (INTEGER_BITS[target] - 1)
    except ValueError, OverflowError:
        raise DataError(f"the {type(value).__name__} can't be cast to {target}") from None
    if not -limit <= number < limit:
        raise DataError(f"the number is out of range for {target}")
    return number


def _parse(text: str, target: str) -> int | float:
    if target == "boolean":
        return ("false", "true").index(text.lower())
    if not (_INTEGER if target in INTEGER_BITS else _FLOAT).fullmatch(text):
        raise ValueError
    return int(text) if target in INTEGER_BITS else float(text)


class Cast(PartTransform):
    """Casts fields, or the whole key or value, to other primitive types."""

    settings = (
        Setting(
            "spec",
            "list",
            doc="The casts, as field:type pairs. A single type casts the whole key or value.",
            check=_casts,
        ),
        USE_DEFAULTS,
    )

    def configure(self) -> None:
        """Parse the setting `spec`."""
        self._casts = _casts(self.config["spec"])

    def make_schema(self, schema: Schema) -> Schema:
        """See `PartTransform`."""
        if None in self._casts:
            return _cast_schema(schema, self._casts[None]).replace(doc=schema.doc)
        fields = [
            (name, _cast_schema(kind, self._casts[name]) if name in self._casts else kind)
            for name, kind in schema.fields
        ]
        return schema.with_fields(fields, optional=schema.optional)

    def apply(self, schema: Schema | None, value: Any, record: Record) -> tuple[Schema | None, Any]:
        """See `PartTransform`."""
        del record
        if value is None:
            return schema, value
        if None in self._casts:
            return schema and self.updated(schema), cast(value, self._casts[None])
        fields = self.fields(schema, value)
        for name, target in self._casts.items():
            if name is not None and name not in fields and _is_nested_path(name, fields):
                raise DataError(f"Cast does not reach the nested field {name!r}: Flatten it first")
            if name is not None and (schema is None or name in fields):
                try:
                    kind = schema and schema.by_name[name]
                    fields[name] = _cast_field(kind, fields.get(name), target)
                except DataError as error:
                    raise DataError(f"field {name!r}: {error}") from None
        return schema and self.updated(schema), fields


def _is_nested_path(name: str, fields: Mapping[str, Any]) -> bool:
    outer, dot, _ = name.partition(".")
    return bool(dot) and isinstance(fields.get(outer), Mapping)


def _cast_field(schema: Schema | None, value: Any, target: str) -> Any:
    """Cast one field, but keep change capture's placeholder for an unchanged large value.

    It becomes the placeholder of the target type, so that a sink still keeps its stored value.
    """
    if target in ("string", "float64") and is_unavailable(schema, value):
        return placeholder(Schema(target))
    return cast(value, target)


def _cast_schema(schema: Schema, target: str) -> Schema:
    return Schema(target, schema.optional, cast(schema.default, target))


_TIME_SCHEMAS: Final = {
    "string": Schema.STRING,
    "unix": Schema.INT64,
    "Date": Schema.DATE,
    "Time": Schema.TIME,
    "Timestamp": Schema.TIMESTAMP,
}
_NANOSECONDS: Final = {
    "seconds": 10**9,
    "milliseconds": 10**6,
    "microseconds": 10**3,
    "nanoseconds": 1,
}


def _divide(number: int, by: int) -> int:
    """Divide and round towards zero, as Java does."""
    return number // by if number >= 0 else -(-number // by)


class TimestampConverter(PartTransform):
    """Converts between text, Unix time, Date, Time and Timestamp, in UTC.

    A number whose schema is one of Debezium's date or time types is read in that type's unit.

    Microseconds are preserved. A time with nanoseconds is a bad record if the target type can't
    hold them, unless `cut.to` is set. In `format`, three or more `S` mean a fraction of a second.
    """

    settings = (
        Setting(
            "field",
            "string",
            "",
            "The field to convert. If empty, the whole key or value is converted.",
        ),
        Setting("target.type", doc="The type to convert to.", choices=tuple(_TIME_SCHEMAS)),
        Setting(
            "format",
            "string",
            "",
            "The Java date pattern with which text is read and written.",
            check=DatePattern,
        ),
        Setting(
            "unix.precision",
            "string",
            "milliseconds",
            "The unit of Unix times.",
            choices=tuple(_NANOSECONDS),
        ),
        Setting(
            "cut.to",
            "string",
            None,
            "Truncate times to this unit. Java's transform always truncates to milliseconds.",
            choices=("seconds", "milliseconds", "microseconds"),
        ),
        USE_DEFAULTS,
    )

    def configure(self) -> None:
        """Compile the date pattern, and check that a conversion to text has one."""
        self._target = self.config["target.type"]
        self._pattern = DatePattern(self.config["format"])
        self._unit = _NANOSECONDS[self.config["unix.precision"]]
        self._step = _NANOSECONDS.get(self.config["cut.to"], 1)
        if self._target == "string" and not self.config["format"]:
            raise ConfigError("format", "is required with target.type=string")

    def make_schema(self, schema: Schema) -> Schema:
        """See `PartTransform`."""
        target, field = _TIME_SCHEMAS[self._target], self.config["field"]
        if not field:
            return target.as_optional(schema.optional)
        fields = [
            (n, target.as_optional(k.optional) if n == field else k) for n, k in schema.fields
        ]
        return schema.with_fields(fields, optional=schema.optional)

    def apply(self, schema: Schema | None, value: Any, record: Record) -> tuple[Schema | None, Any]:
        """See `PartTransform`."""
        del record
        field = self.config["field"]
        if not field or value is None:
            value = self._convert(schema, value)
        else:
            value = self.fields(schema, value)
            if schema is None or field in value:
                value[field] = self._convert(schema and schema.by_name[field], value.get(field))
        return schema and self.updated(schema), value

    def _convert(self, schema: Schema | None, value: Any) -> Any:
        if value is None:
            return None
        total = self._nanoseconds(schema, value)
        total -= total % self._step
        if self._target == "unix":
            return _divide(total, self._unit)
        ms, rest = divmod(total, 10**6)
        at, nanos = logical.from_epoch_ms(ms) + timedelta(0, 0, rest // 1000), rest % 1000
        if self._target == "string":
            return self._pattern.format(at, nanos)
        if self._target == "Date":
            return at.date()
        if nanos:
            raise MismatchError(
                f"the time has nanoseconds, and a {self._target} holds microseconds; set the "
                "transform's cut.to=microseconds to drop them"
            )
        return at.time() if self._target == "Time" else at

    def _nanoseconds(self, schema: Schema | None, value: Any) -> int:
        """Return `value` as nanoseconds since the epoch.

        Fractional numbers are accepted, because a sink that reads without a schema gets times with
        microseconds as fractional milliseconds.
        """
        nanos = 0
        if isinstance(value, str):
            if not self.config["format"]:
                raise DataError("TimestampConverter needs a format to read text")
            value, nanos = self._pattern.parse_with_nanos(value)
        if isinstance(value, date | time):
            micros: int = getattr(value, "microsecond", 0) % 1000
            return logical.to_epoch_ms(value) * 10**6 + micros * 1000 + nanos
        if type(value) is int:
            declared = TIME_TYPES.get(schema.name if schema else None)
            return value * (declared.unit_ns if declared else self._unit)
        if isinstance(value, float | Decimal) and math.isfinite(value):
            return logical.unscaled(Decimal(str(value)), len(str(self._unit)) - 1)
        raise DataError(f"a {type(value).__name__} is not a timestamp")


CastKey = for_keys(Cast)
TimestampConverterKey = for_keys(TimestampConverter)
