"""Converts Connect's logical types to and from the integers and bytes that store them.

The logical types are Decimal, Date, Time and Timestamp. The module also formats any value as the
text that Java would print.
"""

import base64
import math
import struct
from datetime import UTC, date, datetime, time, timedelta
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from typing import Any, Final

from barnabas.connect.errors import DataError
from barnabas.connect.schema import Schema

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
DAY_MS: Final = 86_400_000
MAX_DECIMAL_DIGITS: Final = 150_000
"""The most digits that a Decimal may have, a little more than PostgreSQL's numeric holds.

It limits the work that a value such as `1e999999999` can cause.
"""
_EPOCH_DAY: Final = EPOCH.toordinal()
_MS: Final = timedelta(milliseconds=1)
_EXACT: Final = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)


def to_days(value: date) -> int:
    """Days since 1970-01-01."""
    return value.toordinal() - _EPOCH_DAY


def from_days(days: int) -> date:
    """The reverse of `to_days`. Raises `DataError`."""
    try:
        return date.fromordinal(days + _EPOCH_DAY)
    except ValueError, OverflowError:
        raise DataError("the date is outside the years 1 to 9999") from None


def to_time_ms(value: time) -> int:
    """Milliseconds since midnight."""
    return ((value.hour * 60 + value.minute) * 60 + value.second) * 1000 + value.microsecond // 1000


def from_time_ms(ms: int) -> time:
    """The reverse of `to_time_ms`. Raises `DataError`."""
    if not 0 <= ms < DAY_MS:
        raise DataError("the time of day is outside 00:00 to 23:59:59.999")
    return (EPOCH + ms * _MS).time()


def to_epoch_ms(value: date | time) -> int:
    """Milliseconds since the epoch. A date counts as its midnight, a time as on 1970-01-01."""
    if isinstance(value, datetime):
        return ((value if value.tzinfo else value.replace(tzinfo=UTC)) - EPOCH) // _MS
    return to_days(value) * DAY_MS if isinstance(value, date) else to_time_ms(value)


def from_epoch_ms(ms: int) -> datetime:
    """Return the UTC time for milliseconds since the epoch. Raises `DataError` if out of range."""
    try:
        return EPOCH + ms * _MS
    except OverflowError:
        raise DataError("the timestamp is outside the years 1 to 9999") from None


def scale_of(schema: Schema) -> int:
    """The scale of a Decimal schema. Raises `DataError`."""
    try:
        scale = int(schema.parameters["scale"])
    except KeyError, ValueError:
        raise DataError("a Decimal schema needs an integer parameter 'scale'") from None
    if abs(scale) > MAX_DECIMAL_DIGITS:
        raise DataError(f"a Decimal's scale can't be {scale}")
    return scale


def unscaled(value: Decimal, scale: int) -> int:
    """Return `value` times 10 to the power `scale` as an integer.

    Raises `DataError` if that would need rounding.
    """
    if not value.is_finite() or abs(value.adjusted()) > MAX_DECIMAL_DIGITS:
        raise DataError("the Decimal is not finite, or has too many digits")
    shifted = value.scaleb(scale, _EXACT)
    whole = int(shifted)
    if whole != shifted:
        raise DataError(f"the Decimal has more than the {scale} decimal places of its schema")
    return whole


def scaled(digits: int, scale: int) -> Decimal:
    """The reverse of `unscaled`."""
    return Decimal(digits).scaleb(-scale, _EXACT)


def decimal_to_bytes(value: Decimal, scale: int) -> bytes:
    """The unscaled value in big-endian two's complement, as short as possible."""
    whole = unscaled(value, scale)
    return whole.to_bytes((whole if whole >= 0 else ~whole).bit_length() // 8 + 1, signed=True)


def decimal_from_bytes(data: bytes, scale: int) -> Decimal:
    """The reverse of `decimal_to_bytes`. Raises `DataError`."""
    if not 0 < len(data) <= MAX_DECIMAL_DIGITS // 2:
        raise DataError(f"a Decimal can't have {len(data)} bytes")
    return scaled(int.from_bytes(data, signed=True), scale)


def to_float32(value: float) -> float:
    """Round `value` to float32, and return the shortest decimal that denotes the result.

    For example, the result for 0.1 is 0.1 and not 0.10000000149.
    """
    try:
        packed = struct.pack(">f", value)
    except OverflowError:
        raise DataError("the number is too large for float32") from None
    exact: float = struct.unpack(">f", packed)[0]
    for digits in (6, 7, 8):
        short = float(f"{exact:.{digits}g}")
        if abs(short) <= 3.4028235e38 and struct.pack(">f", short) == packed:
            return short
    return float(f"{exact:.9g}")


def float_text(value: float) -> str:
    """Format a float as Java's `Double.toString` does: 1.5, 1.0E10, NaN."""
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    if value == 0 or 1e-3 <= abs(value) < 1e7:
        return repr(value)
    number = Decimal(repr(abs(value)))
    digits = "".join(map(str, number.as_tuple().digits)).rstrip("0")
    return f"{'-' if value < 0 else ''}{digits[0]}.{digits[1:] or '0'}E{number.adjusted()}"


def temporal_text(value: date | time) -> str:
    """Format a date or time as ISO 8601 in UTC, with milliseconds or, if needed, microseconds."""
    if not isinstance(value, datetime | time):
        return value.isoformat()
    digits = "microseconds" if value.microsecond % 1000 else "milliseconds"
    if isinstance(value, datetime):
        value = from_epoch_ms(to_epoch_ms(value)) + timedelta(0, 0, value.microsecond % 1000)
    return value.replace(tzinfo=None).isoformat(timespec=digits) + "Z"


def text_of(value: Any, schema: Schema | None = None) -> str:
    """Format a value as Java's `toString` does, with bytes as base64 and times as ISO 8601."""
    if isinstance(value, str):
        return value
    if value is None or isinstance(value, bool):
        return "null" if value is None else str(value).lower()
    if isinstance(value, float):
        return float_text(value)
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, date | time):
        return temporal_text(value)
    inner = schema and schema.values
    if isinstance(value, list | tuple):
        return f"[{', '.join(text_of(each, inner) for each in value)}]"
    if not isinstance(value, dict):
        return str(value)
    if schema is not None and schema.type == "struct":
        present = ((name, kind) for name, kind in schema.fields if value.get(name) is not None)
        return f"Struct{{{','.join(f'{n}={text_of(value[n], kind)}' for n, kind in present)}}}"
    return f"{{{', '.join(f'{text_of(k)}={text_of(v, inner)}' for k, v in value.items())}}}"
