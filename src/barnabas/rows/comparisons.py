"""The rule by which SQL and the console's filter compare text.

Text is compared as a number with a number, and as a time with a time if both are in ISO 8601.
Quantities are ordered as numbers. Other text is compared as text.
DuckDB gets these patterns, so they are in RE2's syntax too.
"""

import re
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Final
from zoneinfo import ZoneInfo

NUMBER: Final = r"\s*[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?\s*"
CODE: Final = r"^(0\d|\+)"
"""How a `NUMBER` begins that is no quantity, such as '007' or a telephone number."""
COMPACT_TIME: Final = r"(19|20)\d\d(0[1-9]|1[0-2])[0-3]\d(\d\d){0,3}(\d{3})?"
"""A date or time such as '20260131'. It is ordered as text, so that '202602' is a later bound."""
DAY: Final = r"\d{4}-\d\d?-\d\d?"
_ZONE: Final = r" ?([Zz]|[+-][\d:]+)(\[\S+\]| [A-Z\d+-]+( m=\S+)?)?| UTC| \w+/\w+"
_CLOCK: Final = rf"[Tt ](\d\d?:\d\d[\d:]*)[.,]?(\d*)({_ZONE})?"
TIME: Final = rf"\d{{4}}-[01]\d-[0-3]\d|{DAY}{_CLOCK}"
"""A date alone must have all its digits, because '1001-1-2' is more likely an id."""
_PARTS: Final = re.compile(f"({DAY})(?:{_CLOCK})?", re.ASCII)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def instant_ns(text: str, zone: tzinfo | None = UTC) -> int | None:
    """Return the nanoseconds since 1970, or None if the text is no time.

    `zone` applies to a time without one. None is the machine's.
    """
    if (found := _PARTS.fullmatch(text)) is None:
        return None
    day, clock, fraction, named, offset = (each or "" for each in found.groups()[:5])
    try:
        if named:
            zone = UTC if offset or named == " UTC" else ZoneInfo(named.strip())
        midnight = datetime.combine(date(*map(int, day.split("-"))), datetime.min.time(), zone)
        local = midnight + _span(clock.split(":") if clock else [])
        span = (local if zone else local.astimezone()) - _EPOCH
        east = _span(re.findall(r"\d\d?", offset)) * (-1 if offset.startswith("-") else 1)
    except ValueError, KeyError, OverflowError, OSError:
        return None  # An invalid date, such as '2026-02-31', is compared as text.
    return (span - east) // timedelta(seconds=1) * 10**9 + int(fraction[:9].ljust(9, "0"))


def _span(parts: list[str]) -> timedelta:
    return timedelta(seconds=sum(int(n) * s for n, s in zip(parts, (3600, 60, 1), strict=False)))
