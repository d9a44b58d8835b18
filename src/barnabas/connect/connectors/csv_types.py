"""Converts the cells of CSV files to typed values, for the folder source.

Only the columns that `csv.types` names are converted. Types are never guessed.
"""

import math
import re
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final
from zoneinfo import ZoneInfo

from barnabas.connect import logical
from barnabas.connect.config import Config, suggestion
from barnabas.connect.dates import DatePattern
from barnabas.connect.errors import DataError
from barnabas.connect.schema import DECIMAL_NAME, INTEGER_BITS, Schema

_MICROS: Final = Schema("int64", name="io.debezium.time.MicroTimestamp")
_FRACTION: Final = re.compile(r":\d\d[.,](\d+)", re.ASCII)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_TYPES: Final = {
    **{name: Schema(name) for name in ("string", "boolean", "float64", *INTEGER_BITS)},
    "date": Schema.DATE,
    "timestamp": Schema.TIMESTAMP,
    "timestamp(6)": _MICROS,
}
_BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "0"), False),
}
_PLAIN: Final = re.compile(r"[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d{1,3})?", re.ASCII)
_AMBIGUOUS: Final = re.compile(r"[-+]?[1-9]\d{0,2}[.,]\d{3}", re.ASCII)
_GROUPED: Final = re.compile(r"[-+]?[1-9]\d{0,2}([., '’\xa0\u202f])(\d{2,3}\1)*\d{3}", re.ASCII)  # noqa: RUF001


def parse_types(items: Sequence[str]) -> dict[str, Schema]:
    """Parse `csv.types`, such as `id:int64,price:decimal(2)`, into a schema for each column.

    Raises `ValueError` for an invalid entry.
    """
    types = {}
    for item in items:
        name, _, kind = (part.strip() for part in item.rpartition(":"))
        if name and (scale := re.fullmatch(r"decimal\((\d{1,2})\)", kind.lower())):
            types[name] = Schema.decimal(int(scale[1]))
        elif name and kind.lower() in _TYPES:
            types[name] = _TYPES[kind.lower()]
        else:
            raise ValueError(
                f"{item!r} is not COLUMN:TYPE with one of {', '.join(_TYPES)}, decimal(PLACES)."
                + suggestion(kind, [*_TYPES, "decimal(2)"])
            )
    return types


def time_zone(name: str) -> ZoneInfo:
    """Return the time zone with this name. Raises `ValueError` if there is none."""
    try:
        return ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise ValueError(f"{name!r} is not a time zone such as UTC or Europe/Berlin") from None


class CellReader:
    """Builds the functions that convert the cells of one CSV file.

    The functions raise `DataError` for a cell that is not valid for its type.
    """

    def __init__(self, config: Config, separator: str) -> None:
        self._config, self._separator = config, separator

    def of(self, schema: Schema) -> Callable[[str], Any]:
        """Return the function that converts a cell's text to a value of `schema`."""
        if schema.name == DECIMAL_NAME:
            scale = logical.scale_of(schema)
            return lambda text: logical.scaled(logical.unscaled(self._number(text), scale), scale)
        if schema == Schema.DATE:
            return self._date_reader()
        if schema == Schema.TIMESTAMP:
            return self._timestamp_reader(3)
        if schema == _MICROS:
            read = self._timestamp_reader(6)
            return lambda text: (read(text) - _EPOCH) // timedelta(microseconds=1)
        if schema.type in INTEGER_BITS:
            return lambda text: self._integer(text, schema.type)
        return self._float if schema.type == "float64" else _boolean

    def _integer(self, text: str, kind: str) -> int:
        number, limit = self._number(text), 1 << (INTEGER_BITS[kind] - 1)
        if not -limit <= number < limit or number != int(number):
            raise DataError(f"it is not a whole number in the range of {kind}")
        return int(number)

    def _float(self, text: str) -> float:
        exact = self._number(text)
        if math.isinf(number := float(exact)) or (exact and not number):
            raise DataError("it is outside the range of float64")
        # C and Java print a double with up to 17 digits, and NumPy with 19. Such a long number is
        # accepted if it is just the printed form of a double.
        digits = len(exact.as_tuple().digits) if len(text) > 15 else 0
        if digits > 15 and exact not in (Decimal(repr(number)), Decimal(f"{number:.{digits}g}")):
            raise DataError("float64 would lose digits of it; use the type decimal(PLACES)")
        return number

    def _number(self, text: str) -> Decimal:
        text = text.replace("\u2212", "-")
        mark = self._config["csv.decimal.separator"] or self._decimal_mark(text)
        whole, point, fraction = text.partition(mark)
        if grouped := _GROUPED.fullmatch(whole):
            whole = whole.replace(grouped[1], "")
        plain = whole + ("." if point else "") + fraction
        if "." in whole or not _PLAIN.fullmatch(plain):
            raise DataError(
                f"it is not a number like -1234{mark}5; see csv.null.values and csv.decimal.separator"
            )
        return Decimal(plain)

    def _decimal_mark(self, text: str) -> str:
        """Infer the decimal separator of a number. Raises `DataError` if it is ambiguous.

        In a comma-separated file, 1.234 has a decimal point. In other files the dot could also
        separate thousands.
        """
        if _AMBIGUOUS.fullmatch(text) and not (self._separator == "," and "." in text):
            raise DataError("it may have decimals or thousands; set csv.decimal.separator")
        last = "," if text.rfind(",") > text.rfind(".") else "."
        return last if text.count(last) < 2 else ",."[last == ","]

    def _date_reader(self) -> Callable[[str], date]:
        if (pattern := self._config["csv.date.format"]) is not None:
            parse = DatePattern(pattern).parse
            return lambda text: parse(text).date()

        def read(text: str) -> date:
            try:
                return date.fromisoformat(text)
            except ValueError:
                raise DataError("it is not a date like 2024-12-31; set csv.date.format") from None

        return read

    def _timestamp_reader(self, places: int) -> Callable[[str], datetime]:
        pattern, zone = self._config["csv.timestamp.format"], time_zone(self._config["timezone"])
        parse = datetime.fromisoformat if pattern is None else DatePattern(pattern).parse
        local = pattern is not None and not re.search("[ZXz]", re.sub("'[^']*'", "", pattern))

        def read(text: str) -> datetime:
            fraction = found[1].rstrip("0") if (found := _FRACTION.search(text)) else ""
            if len(fraction) > places:
                wider = "timestamp(6)" if len(fraction) <= 6 else "string"
                raise DataError(
                    f"its seconds have more than {places} decimals; use the type {wider}"
                )
            try:
                at = parse(text)
                if len(fraction) > 3:
                    at = at.replace(microsecond=int(fraction.ljust(6, "0")))
                if local or not at.tzinfo:
                    at = at.replace(tzinfo=zone)
                    if at.utcoffset() != at.replace(fold=1).utcoffset():
                        raise DataError(
                            f"the clocks of {zone} skip or repeat that time; write it with its offset"
                        )
                return at.astimezone(UTC)
            except ValueError, OverflowError:
                raise DataError(
                    "it is not a time like 2024-12-31T23:59:00Z; set csv.timestamp.format"
                ) from None

        return read


def _boolean(text: str) -> bool:
    if text.lower() not in _BOOLEANS:
        raise DataError("it is neither true nor false")
    return _BOOLEANS[text.lower()]
