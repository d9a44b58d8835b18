"""Formats and parses dates by Java's patterns, such as `yyyy-MM-dd'T'HH:mm:ss.SSSXXX`.

The names of months and days are English. Parsing differs from Java's in two ways:

- It is strict. Java would read month 13 as January, and ignore text after the date.
- Three or more `S` mean a fraction of a second. Java would read both .12 and .000012 as 12
  milliseconds.
"""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone
from typing import Final

from barnabas.connect.errors import DataError

_MONTHS: Final = (
    *("January", "February", "March", "April", "May", "June", "July"),
    *("August", "September", "October", "November", "December"),
)
_DAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_TOKEN: Final = re.compile(r"'((?:[^']|'')*)'|(([A-Za-z])\3*)|([^A-Za-z']+)|'")


def _week(at: datetime) -> tuple[int, int]:
    """Return the week-based year and the week number, as Java counts them in the US locale.

    Weeks begin on Sunday, and week 1 is the week that contains January 1.
    """
    saturday = at + timedelta(days=6 - at.isoweekday() % 7)
    return saturday.year, (saturday.timetuple().tm_yday + 6) // 7


_NUMBERS: Final[dict[str, Callable[[datetime], int]]] = {
    "y": lambda at: at.year,
    "Y": lambda at: _week(at)[0],
    "w": lambda at: _week(at)[1],
    "M": lambda at: at.month,
    "L": lambda at: at.month,
    "d": lambda at: at.day,
    "D": lambda at: at.timetuple().tm_yday,
    "u": lambda at: at.isoweekday(),
    "H": lambda at: at.hour,
    "k": lambda at: at.hour or 24,
    "K": lambda at: at.hour % 12,
    "h": lambda at: at.hour % 12 or 12,
    "m": lambda at: at.minute,
    "s": lambda at: at.second,
    "S": lambda at: at.microsecond // 1000,
}
_ZONE: Final = r"(Z|UTC|GMT|(?:GMT)?[+-]\d\d(?::?\d\d)?)"


class DatePattern:
    """A compiled Java date pattern."""

    def __init__(self, pattern: str) -> None:
        """Compile `pattern`. Raises `ValueError` if it is not valid."""
        self._pattern = pattern
        self._parts: list[tuple[str, int] | str] = []
        for match in _TOKEN.finditer(pattern):
            quoted, run, letter, plain = match.groups()
            if run and letter not in _NUMBERS and letter not in "EaZXzG":
                raise ValueError(f"{letter!r} is not a letter of date patterns; quote text: 'T'")
            if quoted is None and not run and not plain:
                raise ValueError("a quote in the date pattern is not closed")
            text = plain or (quoted or "''").replace("''", "'")
            self._parts.append((letter, len(run)) if run else text)
        self._regex = re.compile(
            "".join(map(self._expression, range(len(self._parts)))), re.IGNORECASE | re.ASCII
        )

    def format(self, at: datetime, nanos: int = 0) -> str:
        """Format `at` in its own time zone. `nanos` adds 0 to 999 nanoseconds to it."""
        return "".join(p if isinstance(p, str) else _field(at, nanos, *p) for p in self._parts)

    def parse(self, text: str) -> datetime:
        """Parse `text` into a time in UTC.

        Text without a zone counts as UTC. Raises `DataError`.
        """
        at, nanos = self.parse_with_nanos(text)
        if nanos:
            raise DataError("the time has digits beyond microseconds")
        return at

    def parse_with_nanos(self, text: str) -> tuple[datetime, int]:
        """Like `parse`, but also return the 0 to 999 nanoseconds that a `datetime` can't hold."""
        match = self._regex.fullmatch(text)
        try:
            if match is None:
                raise ValueError
            letters = [part for part in self._parts if not isinstance(part, str)]
            return _assemble(dict(zip(letters, match.groups(), strict=True)))
        except ValueError, OverflowError:
            raise DataError(f"the text is not a date of the form {self._pattern}") from None

    def _expression(self, index: int) -> str:
        """Return the regular expression that matches the pattern's part at `index`."""
        part = self._parts[index]
        if isinstance(part, str):
            return re.escape(part)
        letter, width = part
        if letter in "ZXz":
            return _ZONE
        if letter in "EaG" or (letter in "ML" and width > 2):
            return "([a-z]{2,9})"
        following = self._parts[index + 1] if index + 1 < len(self._parts) else ""
        packed = not isinstance(following, str) and following[0] in _NUMBERS
        # For `yyyy`, require four digits. Java would read "24" as the year 24 AD.
        if letter in "yY" and not packed:
            return r"(\d{4})" if width > 2 else r"(\d{2}|\d{4})"
        return rf"(\d{{{width}}})" if packed else r"(\d{1,9})"


def _field(at: datetime, nanos: int, letter: str, width: int) -> str:
    if letter == "S" and width > 3:
        return f"{at.microsecond:06}{nanos:03}"[:width].ljust(width, "0")
    if letter == "E" or (letter in "ML" and width > 2):
        name = _DAYS[at.weekday()] if letter == "E" else _MONTHS[at.month - 1]
        return name if width > 3 else name[:3]
    if letter in _NUMBERS:
        number = _NUMBERS[letter](at)
        return f"{number % 100 if letter in 'yY' and width == 2 else number:0{width}}"
    if letter in "aGz":
        return {"a": "AM" if at.hour < 12 else "PM", "G": "AD", "z": at.tzname() or "UTC"}[letter]
    zone = at.strftime("%z")[:5] or "+0000"
    if letter == "Z":
        return zone
    if zone == "+0000":
        return "Z"
    return zone[:3] if width == 1 else zone if width == 2 else f"{zone[:3]}:{zone[3:]}"


def _assemble(fields: dict[tuple[str, int], str]) -> tuple[datetime, int]:
    """Build a UTC time and its extra nanoseconds from the text that each pattern letter matched."""
    got: dict[str, int] = {}
    zone = UTC
    for (letter, width), text in fields.items():
        if letter in "ML" and width > 2:
            got["M"] = [name[:3] for name in _MONTHS].index(text[:3].title()) + 1
        elif letter == "a":
            got["a"] = ("AM", "PM").index(text.upper())
        elif letter in "ZXz" and (digits := re.sub(r"\D", "", text)):
            offset = timedelta(hours=int(digits[:2]), minutes=int(digits[2:] or 0))
            zone = timezone(-offset if "-" in text else offset)
        elif letter in "yY" and width <= 2 and len(text) == 2:
            earliest = datetime.now(UTC).year - 80
            got["y"] = earliest + (int(text) - earliest) % 100
        elif letter == "S":
            is_fraction = width >= 3 or len(text) > 3
            got["S"] = int(text[:9].ljust(9, "0")) if is_fraction else int(text) * 10**6
        elif letter in _NUMBERS:
            got[{"L": "M", "Y": "y"}.get(letter, letter)] = int(text)
    if got.get("h", 0) > 12 or got.get("K", 0) > 11 or got.get("k", 0) > 24:
        raise ValueError
    half_day = got.get("h", got.get("K", 0)) % 12 + 12 * got.get("a", 0)
    hour = got.get("H", got["k"] % 24 if "k" in got else half_day)
    day = (got.get("y", 1970), got.get("M", 1), got.get("d", 1))
    micros, nanos = divmod(got.get("S", 0), 1000)
    at = datetime(*day, hour, got.get("m", 0), got.get("s", 0), micros, zone)
    if "D" in got and "d" not in got:
        at += timedelta(days=got["D"] - 1)
    return at.astimezone(UTC), nanos
