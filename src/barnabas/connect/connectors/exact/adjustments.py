"""`value.adjustments`: how a sink may change a value that its column can't hold.

A value that fits is never adjusted. If the allowed adjustments don't make a value fit, those that
the user has not allowed are tried too, and the error names the mildest one that works. Following
the error's advice therefore always stores the value.
"""

import logging
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from datetime import UTC, tzinfo
from decimal import MAX_PREC, ROUND_HALF_UP, Context, Decimal
from typing import Any, Final

from barnabas.connect import logical
from barnabas.connect.config import Setting
from barnabas.connect.connectors.exact.types import NUMBERS, Type
from barnabas.connect.connectors.exact.values import (
    MISFITS,
    as_number,
    as_text,
    converter,
    meaning,
    why,
)
from barnabas.connect.converters.json_data import dumps
from barnabas.connect.errors import MismatchError
from barnabas.connect.schema import Schema
from barnabas.connect.temporal import DAY_US, Date, Interval, Time, Timestamp
from barnabas.telemetry import get_logger

_HALF_UP: Final = Context(prec=MAX_PREC, rounding=ROUND_HALF_UP)
_TIMES: Final = ("date", "time", "timestamp", "interval")
_TRUTHS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), False),
}
_EMPTY: Final[dict[str, object]] = {
    **dict.fromkeys((*NUMBERS, "boolean"), 0),
    **dict.fromkeys(("date", "timestamp"), "1970-01-01"),
    "time": Time(0),
    "interval": Interval(),
    "uuid": "0" * 32,
    "json": "{}",
    "list": (),
    "map": {},
}
_log = get_logger("barnabas.connect")


def _convert(kind: Type, _zone: tzinfo, value: Any) -> Any:
    """The adjustment `convert`, which changes a value to the column's kind of type.

    When a number is converted to a time or the reverse, the number counts days for a date, and
    otherwise milliseconds, as in Connect's logical types.
    """
    if kind.kind == "boolean":
        return _TRUTHS[as_text(value).strip().lower()]
    if kind.kind == "json":
        return dumps(value)
    if kind.kind in _TIMES:
        number = as_number(value)
        if kind.kind == "date":
            return Date.of(logical.from_days(int(number)))
        # This call only checks the range. It raises for a time beyond the year 9999, because such a
        # number can't be meant as milliseconds.
        logical.from_epoch_ms(int(number))
        micros = int(number * 1000)
        return Timestamp(micros, True) if kind.kind == "timestamp" else Time(micros)
    if kind.kind not in NUMBERS and kind.fit is None:
        return as_text(value)
    if isinstance(value, Date | Time | Timestamp):
        return value.days if isinstance(value, Date) else Decimal(value.micros) / 1000
    return Decimal(value) if isinstance(value, str | bool) else value


def _epoch(kind: Type, zone: tzinfo, value: Any) -> Any:
    """The adjustment `epoch`: the part of `convert` that only changes the notation of a time."""
    if kind.kind in _TIMES:
        fits = as_number(value) * (1 if kind.kind == "date" else 1000) % 1 == 0
    else:
        fits = kind.kind in NUMBERS and isinstance(value, Date | Time | Timestamp)
    return _convert(kind, zone, value) if fits else value


def _as_time(kind: Type, zone: tzinfo, value: Any) -> Time | Timestamp | Interval:
    """Convert a value to the column's kind of time, ignoring its range and precision.

    For a date column the result is a `Timestamp`.
    """
    if type(value) is str:
        value = re.sub(r"(\.\d{6})\d+", r"\1", value)
    free = Type("timestamp" if kind.kind == "date" else kind.kind, zoned=kind.zoned, special=True)
    found = converter(None, free, zone)(value)
    if not isinstance(found, Time | Timestamp | Interval):
        raise TypeError
    return found


def _round(kind: Type, zone: tzinfo, value: Any) -> Any:
    if kind.kind in _TIMES:
        at = _as_time(kind, zone, value)
        if not isinstance(at, Time) and at.infinite:
            return at
        if kind.kind == "date":
            return Date(at.micros // DAY_US)
        micros = (at.micros + (0 if kind.floors else kind.step // 2)) // kind.step * kind.step
        if isinstance(at, Interval):
            return Interval(at.months, at.days, micros)
        return Time(micros) if isinstance(at, Time) else Timestamp(micros, at.zoned)
    if kind.kind not in (*NUMBERS, "other"):
        return value
    number = as_number(value)
    if kind.kind == "integer" or kind.scale is not None:
        number = number.quantize(Decimal(1).scaleb(-(kind.scale or 0)), context=_HALF_UP)
    if not (kind.kind.startswith("float") or kind.fit) or number.adjusted() >= 308:
        return number
    return logical.to_float32(float(number)) if kind.kind == "float32" else float(number)


def _cut(kind: Type, _zone: tzinfo, value: Any) -> Any:
    if kind.kind == "bytes":
        return value[: kind.length].ljust((kind.length or 0) if kind.fixed else 0, b"\0")
    if kind.kind != "text" and not (kind.fit and type(value) is str):
        return value
    text = as_text(value) if kind.holds_nul else as_text(value).replace("\0", "")
    return text[: kind.length].encode(errors="ignore")[: kind.octets].decode(errors="ignore")


def _clamp(kind: Type, zone: tzinfo, value: Any) -> Any:
    if kind.kind == "decimal" and kind.precision:
        most = logical.scaled(10**kind.precision - 1, kind.scale or 0)
        return max(most.copy_negate(), min(most, as_number(value)))
    if kind.low is None or kind.high is None or kind.kind == "interval":
        return value
    if kind.kind == "integer":
        return max(Decimal(kind.low), min(Decimal(kind.high), as_number(value)))
    at = _as_time(kind, zone, value).micros // (DAY_US if kind.kind == "date" else 1)
    bound = max(kind.low, min(kind.high // kind.step * kind.step, at))
    if bound == at:
        return value
    if kind.kind == "timestamp":
        return Timestamp(bound, kind.zoned)
    return Date(bound) if kind.kind == "date" else Time(bound)


def _empty(kind: Type, zone: tzinfo, value: Any) -> Any:
    """The adjustment `default`, which replaces null in a required column with an empty value."""
    if value is not None or not kind.required:
        return value
    if kind.kind == "struct":
        return {name: _empty(each, zone, None) for name, each in kind.fields}
    if kind.fit and re.search("INT|REAL|FLOA|DOUB|NUM|DEC|BOOL", kind.name.upper()):
        return 0
    # The ranges of MySQL's TIMESTAMP and YEAR exclude zero.
    if kind.low is not None and kind.low > 0:
        return Timestamp(kind.low, kind.zoned) if kind.kind == "timestamp" else kind.low
    return kind.labels[0] if kind.labels else _EMPTY.get(kind.kind, "")


_STEPS: Final[dict[str, Callable[[Type, tzinfo, Any], Any]]] = {
    "epoch": _epoch,
    "convert": _convert,
    "round": _round,
    "cut": _cut,
    "clamp": _clamp,
    "null": lambda _kind, _zone, _value: None,
    "default": _empty,
}
"""The adjustments by name, in the order in which they are applied."""
_ADVICE: Final = {
    ("round",): "round it",
    ("convert",): "convert it to that type",
    ("convert", "round"): "convert and round it",
    ("cut",): "leave out the part that does not fit",
    ("clamp",): "store the nearest value of that type",
    ("default",): "store the column's default or an empty value",
    ("null",): "store null",
    ("null", "default"): "store the column's default or an empty value",
}


def _check_entries(entries: Sequence[str]) -> None:
    for entry in entries:
        if entry != "none" and entry.rpartition(":")[2] not in _STEPS:
            raise ValueError(f"{entry!r} is not one of none, {', '.join(_STEPS)}, or FIELD:one")


ADJUSTMENTS: Final = Setting(
    "value.adjustments",
    "list",
    (),
    f"How the sink may change a value that its column can't hold: {', '.join(_STEPS)}. An "
    "entry such as FIELD:round applies to one field. Key fields are changed only by such "
    "entries.",
    check=_check_entries,
    lossy_default=("round",),
)


def adjusted(
    how: Collection[str], schema: Schema | None, kind: Type, value: Any, zone: tzinfo = UTC
) -> Any:
    """Convert a value like `converter`, applying the adjustments `how` until it fits.

    Raises one of `MISFITS` if it still does not fit.
    """
    try:
        return converter(schema, kind, zone)(value)
    except MISFITS as error:
        refusal = error
    with suppress(*MISFITS):
        return _adjusted_parts(how, schema, kind, value, zone)
    try:
        if "round" in how and schema and "time.Nano" in (schema.name or "") and value:
            value -= value % 1000
        value = meaning(schema, value)
    except MISFITS:
        how = {"null", "default"}.intersection(how)
    for name, step in _STEPS.items():
        if name in how and (value is not None or name == "default"):
            with suppress(*MISFITS):
                value = step(kind, zone, value)
                return converter(None, kind, zone)(value)
    raise refusal


def _adjusted_parts(
    how: Collection[str], schema: Schema | None, kind: Type, value: Any, zone: tzinfo
) -> Any:
    inner, by_name = (schema.values, schema.by_name) if schema else (None, {})
    if kind.kind == "list" and kind.item and isinstance(value, list | tuple):
        made: Any = [adjusted(how, inner, kind.item, each, zone) for each in value]
    elif kind.kind == "map" and kind.item and isinstance(value, dict):
        made = {k: adjusted(how, by_name.get(k, inner), kind.item, value[k], zone) for k in value}
    elif kind.kind == "struct" and isinstance(value, dict):
        made = {} if "cut" in how else dict(value)
        for name, each in kind.fields:
            made[name] = adjusted(how, by_name.get(name, inner), each, value.get(name), zone)
    else:
        raise TypeError
    return converter(None, kind, zone)(made)


class Adjustments:
    """Applies a task's `value.adjustments`, and warns when it first adjusts each field."""

    def __init__(self, entries: Sequence[str] = (), log: logging.Logger = _log) -> None:
        self._entries = [each for each in entries if each != "none"]
        self._log, self._warned = log, set[tuple[str, str]]()

    def allowed(self, field: str, *, key: bool = False) -> set[str]:
        """Return the adjustments that are allowed for a field.

        Adjusting a key can merge different rows, so only `FIELD:adjustment` entries apply to a key.
        """
        pairs = (each.rpartition(":") for each in self._entries)
        return {how for name, _, how in pairs if name.lower() == field.lower() or not (name or key)}

    def note(self, field: str, what: object) -> None:
        """Warn once that a field's values are changed to fit `what`, such as a column's type."""
        if (field, str(what)) not in self._warned and len(self._warned) < 1000:
            self._warned.add((field, str(what)))
            text = "Values of %r are changed to fit %s, as %s=%s allows."
            self._log.warning(text, field, what, ADJUSTMENTS.name, ",".join(self._entries))

    def setting_with(self, field: str, how: Sequence[str]) -> str:
        """Return the setting as the user must write it to also allow `how` for this field."""
        prefix = f"{field}:" if re.fullmatch(r"[^,\s]([^,]*)", field) else ""
        return f"{ADJUSTMENTS.name}={','.join([*self._entries, *(prefix + each for each in how)])}"

    def fit(
        self,
        field: str,
        schema: Schema | None,
        kind: Type,
        value: Any,
        zone: tzinfo = UTC,
        *,
        key: bool = False,
    ) -> Any:
        """Adjust a value that `converter` has refused.

        If the allowed adjustments are not enough, this raises `MismatchError` with advice on how to
        store the value.
        """
        how = self.allowed(field, key=key)
        try:
            made = adjusted(how, schema, kind, value, zone)
        except MISFITS as error:
            what = "null" if value is None else type(value).__name__
            text = f"the {what} in {field!r} does not fit its column's type, {kind}: {why(error)}"
        else:
            self.note(field, kind)
            return made
        for more, effect in _ADVICE.items():
            try:
                adjusted(how.union(more), schema, kind, value, zone)
            except MISFITS:
                continue
            if not (key and "null" in more):
                raise MismatchError(f"{text}. To {effect}, set {self.setting_with(field, more)}")
        raise MismatchError(f"{text}. Change the column's type, or the value with a transform")
