"""Dates, times and intervals that cover the whole range that databases allow.

Python's types are limited to the years 1 to 9999 and to times before 24:00. They also have no
infinity, and `timedelta` has no months. The classes here hold plain integers instead. They use the
proleptic Gregorian calendar, in which 1 BC is the year 0.
"""

import re
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from typing import Final

DAY_US: Final = 86_400_000_000
DATE_INFINITY: Final = 2**31 - 1
"""The day number that stands for `infinity`. The number for `-infinity` is -2**31."""
TIMESTAMP_INFINITY: Final = 9223372036825200000
TIMESTAMP_MINUS_INFINITY: Final = -9223372036832400000
"""The numbers that Debezium writes for the infinite timestamps.

For timestamps in microseconds it also uses the largest and the smallest int64.
"""
_DEBEZIUM_DAYS: Final = {
    2146033979: DATE_INFINITY,
    -2147472692: DATE_INFINITY,
    -2147472691: ~DATE_INFINITY,
}
_FOREVER_US: Final = 1 << 80
_FOREVER_MONTHS: Final = 1 << 31
_SIGNS: Final = {"infinity": 1, "+infinity": 1, "-infinity": -1}
_CYCLE_DAYS: Final = 146_097
"""The number of days in 400 years, after which the calendar repeats."""
_EPOCH: Final = datetime(1970, 1, 1)
_UTC_EPOCH: Final = _EPOCH.replace(tzinfo=UTC)
_EPOCH_DAY: Final = _EPOCH.toordinal()
_US: Final = timedelta(microseconds=1)
_DATE: Final = r"([+-]?\d{4,7})-(\d\d)-(\d\d)"
_CLOCK: Final = r"(\d{1,10}):([0-5]\d)(?::([0-5]\d)(?:\.(\d{1,30}))?)?"
_DATE_TEXT: Final = re.compile(f"{_DATE}( BC)?", re.ASCII)
_TIME_TEXT: Final = re.compile(f"(-)?{_CLOCK}", re.ASCII)
_TIMESTAMP_TEXT: Final = re.compile(
    rf"{_DATE}(?:[T ]{_CLOCK} ?(Z|[+-]\d\d(?::?[0-5]\d){{0,2}})?)?( BC)?", re.ASCII
)
_USUAL_TIMESTAMP: Final = re.compile(
    r"[12]\d{3}-\d\d-\d\d[T ](?!24)\d\d:\d\d:\d\d(?:\.\d{1,6})?(?:Z|\+00)?", re.ASCII
)
"""Matches the common timestamps, which the faster `datetime.fromisoformat` parses correctly."""
_PART: Final = r"(?:(-?\d{{1,12}}){})?"
_INTERVAL_TEXT: Final = re.compile(
    f"P(?=.){''.join(map(_PART.format, 'YMWD'))}"
    rf"(?:T(?=.){''.join(map(_PART.format, 'HM'))}(?:(-?\d{{1,14}}(?:\.\d{{1,6}}0*)?)S)?)?",
    re.ASCII,
)


def _days(year: str, month: str, day: str, before_christ: str | None) -> int:
    cycles, rest = divmod(1 - int(year) if before_christ else int(year), 400)
    shifted = date(rest + 400, int(month), int(day)).toordinal()
    return shifted + (cycles - 1) * _CYCLE_DAYS - _EPOCH_DAY


def _micros(hours: str, minutes: str, seconds: str | None, fraction: str | None) -> int:
    fraction = (fraction or "").rstrip("0")
    if len(fraction) > 6:
        raise ValueError("it has digits beyond microseconds")
    whole = (int(hours) * 60 + int(minutes)) * 60 + int(seconds or 0)
    return whole * 1_000_000 + int(fraction.ljust(6, "0"))


def _infinity_text(sign: int) -> str:
    return "infinity" if sign > 0 else "-infinity"


@dataclass(frozen=True, slots=True)
class Date:
    """A date, as the number of days since 1970-01-01."""

    days: int

    @staticmethod
    def of(value: date) -> Date:
        """Convert from Python's `date`."""
        return Date(value.toordinal() - _EPOCH_DAY)

    @staticmethod
    def from_number(days: int) -> Date:
        """Convert from the day number in a record, including Debezium's numbers for infinity."""
        return Date(_DEBEZIUM_DAYS.get(days, days))

    @staticmethod
    def parse(text: str) -> Date:
        """Parse ISO 8601 or PostgreSQL's format, including `BC` and `infinity`.

        Raises `ValueError`.
        """
        if text in _SIGNS:
            return Date(DATE_INFINITY if _SIGNS[text] > 0 else ~DATE_INFINITY)
        if not (found := _DATE_TEXT.fullmatch(text)):
            raise ValueError("it is not a date such as 2025-01-31")
        return Date(_days(*found.groups()))

    @property
    def infinite(self) -> int:
        """1 for `infinity`, -1 for `-infinity`, else 0."""
        return (self.days >= DATE_INFINITY) - (self.days <= -DATE_INFINITY)

    def civil(self) -> tuple[int, int, int]:
        """Return the year, month and day."""
        cycles, rest = divmod(self.days + _EPOCH_DAY - 1, _CYCLE_DAYS)
        day = date.fromordinal(rest + 1)
        return day.year + cycles * 400, day.month, day.day

    def native(self) -> date | Date:
        """Return Python's `date` if it can hold this value, and otherwise `self`."""
        ordinal = self.days + _EPOCH_DAY
        return date.fromordinal(ordinal) if 1 <= ordinal <= 3_652_059 else self

    def __str__(self) -> str:
        """Format as ISO 8601. A year outside 0 to 9999 gets a sign."""
        if self.infinite:
            return _infinity_text(self.infinite)
        year, month, day = self.civil()
        return f"{year:{'04' if 0 <= year <= 9999 else '+05'}}-{month:02}-{day:02}"


@dataclass(frozen=True, slots=True)
class Time:
    """A time of day, as microseconds since midnight.

    It may be 24:00. A value from MySQL may also be negative, or as large as 838 hours.
    """

    micros: int

    @staticmethod
    def of(value: time) -> Time:
        """Convert from Python's `time`."""
        seconds = (value.hour * 60 + value.minute) * 60 + value.second
        return Time(seconds * 1_000_000 + value.microsecond)

    @staticmethod
    def parse(text: str) -> Time:
        """Parse `HH:MM[:SS[.ffffff]]`. Raises `ValueError`."""
        if not (found := _TIME_TEXT.fullmatch(text)):
            raise ValueError("it is not a time such as 23:59:59")
        return Time(_micros(*found.groups()[1:]) * (-1 if found[1] else 1))

    def native(self) -> time | Time:
        """Return Python's `time` if it can hold this value, and otherwise `self`."""
        return (_EPOCH + self.micros * _US).time() if 0 <= self.micros < DAY_US else self

    def __str__(self) -> str:
        seconds, fraction = divmod(abs(self.micros), 1_000_000)
        sign = "-" if self.micros < 0 else ""
        return f"{sign}{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}.{fraction:06}"


@dataclass(frozen=True, slots=True)
class Timestamp:
    """A timestamp, as microseconds since 1970.

    If `zoned` is true it is an instant, counted in UTC. Otherwise it is a local time without a
    zone.
    """

    micros: int
    zoned: bool = False

    @staticmethod
    def of(value: datetime) -> Timestamp:
        """Convert from Python's `datetime`. The result is zoned if `value` has a time zone."""
        zoned = value.tzinfo is not None
        return Timestamp((value - (_UTC_EPOCH if zoned else _EPOCH)) // _US, zoned)

    @staticmethod
    def from_number(number: int, unit_us: int = 1, *, zoned: bool = False) -> Timestamp:
        """Convert from the number in a record, which counts units of `unit_us` microseconds.

        The numbers that are reserved for infinity give an infinite timestamp.
        """
        if number in (TIMESTAMP_INFINITY, TIMESTAMP_MINUS_INFINITY, 2**63 - 1, -(2**63)):
            return Timestamp(_FOREVER_US if number > 0 else -_FOREVER_US, zoned)
        return Timestamp(number * unit_us, zoned)

    @staticmethod
    def parse(text: str) -> Timestamp:
        """Parse ISO 8601 or PostgreSQL's format. Raises `ValueError`.

        The result is zoned if the text has a UTC offset.
        """
        if text in _SIGNS:
            return Timestamp(_SIGNS[text] * _FOREVER_US)
        if _USUAL_TIMESTAMP.fullmatch(text):
            return Timestamp.of(datetime.fromisoformat(text))
        if not (found := _TIMESTAMP_TEXT.fullmatch(text)):
            raise ValueError("it is not a timestamp such as 2025-01-31T23:59:59Z")
        clock = _micros(*found.group(4, 5, 6, 7)) if found[4] else 0
        if clock > DAY_US:
            raise ValueError("its time is after 24:00")
        micros, zone = _days(*found.group(1, 2, 3, 9)) * DAY_US + clock, found[8]
        if zone and zone != "Z":
            digits = zone[1:].replace(":", "").ljust(6, "0")
            offset = _micros(digits[:2], digits[2:4], digits[4:], None)
            micros += offset if zone[0] == "-" else -offset
        return Timestamp(micros, zone is not None)

    @property
    def infinite(self) -> int:
        """1 for `infinity`, -1 for `-infinity`, else 0."""
        return (self.micros >= _FOREVER_US) - (self.micros <= -_FOREVER_US)

    def number(self, unit_us: int = 1) -> int:
        """The reverse of `from_number`, rounded down. Raises `ValueError` if int64 is too small."""
        if self.infinite:
            return TIMESTAMP_INFINITY if self.micros > 0 else TIMESTAMP_MINUS_INFINITY
        number = self.micros // unit_us
        if not TIMESTAMP_MINUS_INFINITY < number < TIMESTAMP_INFINITY:
            raise ValueError("it is too far from 1970 for 64 bits")
        return number

    def native(self) -> datetime | Timestamp:
        """Return Python's `datetime` (UTC if zoned) if it can hold this value, else `self`."""
        try:
            return (_UTC_EPOCH if self.zoned else _EPOCH) + self.micros * _US
        except OverflowError:
            return self

    def in_zone(self, zone: tzinfo, *, zoned: bool) -> Timestamp:
        """Convert a local time in `zone` to an instant (`zoned=True`), or back (`zoned=False`).

        A local time that occurs twice is taken as its first occurrence. Outside the years that
        Python supports, the UTC offset is that of the nearest supported time.
        """
        if self.zoned == zoned or self.infinite or zone is UTC:
            return Timestamp(self.micros, zoned)
        near = min(max(self.micros, -719_160 * DAY_US), 2_932_894 * DAY_US) * _US
        at = (_EPOCH + near).replace(tzinfo=zone) if zoned else (_UTC_EPOCH + near).astimezone(zone)
        offset = (at.utcoffset() or timedelta()) // _US
        return Timestamp(self.micros - offset if zoned else self.micros + offset, zoned)

    def __str__(self) -> str:
        """Format as ISO 8601 with microseconds, and with `Z` if zoned."""
        if self.infinite:
            return _infinity_text(self.infinite)
        days, clock = divmod(self.micros, DAY_US)
        return f"{Date(days)}T{Time(clock)}{'Z' if self.zoned else ''}"


@dataclass(frozen=True, slots=True)
class Interval:
    """A duration in months, days and microseconds.

    The three are stored separately because the length of a month or a day varies.
    """

    months: int = 0
    days: int = 0
    micros: int = 0

    @staticmethod
    def from_number(micros: int) -> Interval:
        """Convert from the microseconds in a record. The extremes of int64 mean infinity."""
        if micros in (2**63 - 1, -(2**63)):
            return Interval.parse(_infinity_text(micros))
        return Interval(micros=micros)

    @staticmethod
    def parse(text: str) -> Interval:
        """Parse `infinity`, or ISO 8601 in which each part may have a sign. Raises `ValueError`."""
        if text in _SIGNS:
            return Interval(_SIGNS[text] * _FOREVER_MONTHS * 2)
        if not (found := _INTERVAL_TEXT.fullmatch(text)):
            raise ValueError("it is not an interval such as P1Y2M3DT4H5M6.7S")
        years, months, weeks, days, hours, minutes = (int(n or 0) for n in found.groups()[:6])
        micros = (hours * 60 + minutes) * 60_000_000 + int(Decimal(found[7] or 0) * 1_000_000)
        if abs(years * 12 + months) > _FOREVER_MONTHS:
            raise ValueError("it has too many months")
        return Interval(years * 12 + months, weeks * 7 + days, micros)

    @property
    def infinite(self) -> int:
        """1 for `infinity`, -1 for `-infinity`, else 0."""
        return (self.months > _FOREVER_MONTHS) - (self.months < -_FOREVER_MONTHS)

    def __str__(self) -> str:
        """Format as Debezium does: P1Y2M3DT4H5M6.78S."""
        if self.infinite:
            return _infinity_text(self.infinite)
        years, months = _split(self.months, 12)
        hours, rest = _split(self.micros, 3_600_000_000)
        minutes, rest = _split(rest, 60_000_000)
        seconds = format(Decimal(rest).scaleb(-6).normalize(), "f")
        return f"P{years}Y{months}M{self.days}DT{hours}H{minutes}M{seconds}S"


def _split(number: int, unit: int) -> tuple[int, int]:
    """Like `divmod`, but both results have the sign of `number`."""
    whole, rest = divmod(abs(number), unit)
    return (whole, rest) if number >= 0 else (-whole, -rest)
