"""Parses partition positions as users write them: an offset, the last N, a span ago, or a time."""

import re
from datetime import UTC, datetime, timedelta, tzinfo
from enum import Enum
from typing import NamedTuple
from zoneinfo import ZoneInfo

from barnabas.client.units import span_ms

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_HELP = (
    "use beginning, end, an offset (42), the last N (-10), a span ago (-1h), "
    "a time (2026-01-31T12:00:00Z) or milliseconds (@1769860800000)"
)


class Anchor(Enum):
    """The kind of a `Start`, which determines what its number means."""

    BEGINNING = "beginning"
    END = "end"
    OFFSET = "offset"
    LAST = "last"
    TIME = "time"
    AGO = "ago"


class Start(NamedTuple):
    """A position at which to start reading.

    Depending on `anchor`, `number` is an offset, a count of records, or a time or a span in ms.
    """

    anchor: Anchor
    number: int = 0

    def time_ms(self, now_ms: int) -> int | None:
        """Return the timestamp for a `TIME` or `AGO` position, and None for any other."""
        if self.anchor is Anchor.AGO:
            return max(0, now_ms - self.number)
        return self.number if self.anchor is Anchor.TIME else None


class TimeRange(NamedTuple):
    """The timestamps from `low` (inclusive) to `high` (exclusive). None means unbounded.

    Producers set timestamps, so they are in no order, and a record inside the range can follow any
    number of records beyond it. No offset therefore marks the end of a range, and each record must
    be tested.
    """

    low: int | None = None
    high: int | None = None

    def holds(self, timestamp: int) -> bool:
        """Whether the timestamp is in the range."""
        return (self.low is None or self.low <= timestamp) and (
            self.high is None or timestamp < self.high
        )


def time_zone(name: str) -> tzinfo:
    """Return the time zone for a name such as Asia/Tokyo. Raises `ValueError`."""
    try:
        return UTC if name.upper() == "UTC" else ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise ValueError(
            f"{name!r} is not a time zone known here: use UTC or a name such as Asia/Tokyo"
        ) from None


def parse_start(text: str, zone: str | None = None) -> Start:
    """Parse a `--from` value. A time without a zone is in `zone`, by default the machine's.

    Raises `ValueError`, which lists the accepted forms.
    """
    word = text.strip()
    if word.lower() in ("beginning", "earliest", "start"):
        return Start(Anchor.BEGINNING)
    if word.lower() in ("end", "latest"):
        return Start(Anchor.END)
    if word.startswith("-") and (ago_ms := span_ms(word[1:])) is not None:
        return Start(Anchor.AGO, ago_ms)
    if re.fullmatch(r"\d{1,19}", word):
        return Start(Anchor.OFFSET, int(word))
    if re.fullmatch(r"-\d{1,18}", word):
        return Start(Anchor.LAST, int(word[1:]))
    if re.fullmatch(r"@\d{1,18}", word):
        return Start(Anchor.TIME, int(word[1:]))
    return Start(Anchor.TIME, _time_ms(word, zone))


def _time_ms(word: str, zone: str | None) -> int:
    try:
        moment = datetime.fromisoformat(word)
    except ValueError:
        raise ValueError(f"{word!r} is not a position: {_HELP}") from None
    if moment.year < 1969:
        return 0
    moment = moment.replace(year=9998, day=1) if moment.year == 9999 else moment
    if moment.tzinfo is None:
        moment = moment.astimezone() if zone is None else moment.replace(tzinfo=time_zone(zone))
    # Round up, which is correct for both an inclusive lower and an exclusive upper bound. Stop at
    # 0, because negative timestamps have special meanings in the protocol.
    return max(0, -((_EPOCH - moment) // timedelta(milliseconds=1)))


def clamp(wanted: int, start: int, end: int) -> int:
    """Return the offset from `start` to `end` that is nearest to `wanted`."""
    return max(start, min(wanted, end))
