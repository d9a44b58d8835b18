"""Positions in a partition, as `--from`, `--until`, `--before` and `--to` take them."""

from __future__ import annotations

import re
from datetime import datetime
from enum import Enum
from typing import NamedTuple

from barnabas.cli.exits import Exit, Failure
from barnabas.cli.output import note

_UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_AGO = re.compile(r"-(\d{1,12})(ms|s|m|h|d|w)")
_HELP = (
    "use beginning, end, an offset (42), the last N (-10), a span ago (-1h), "
    "a time (2026-01-31T12:00:00Z) or milliseconds (@1769860800000)"
)


class Anchor(Enum):
    """What a number in `Start` counts from."""

    BEGINNING = "beginning"
    END = "end"
    OFFSET = "offset"
    LAST = "last"
    TIME = "time"
    AGO = "ago"


class Start(NamedTuple):
    """Where to begin: `number` is an offset, a count of records, a time or a span in ms."""

    anchor: Anchor
    number: int = 0

    def time_ms(self, now_ms: int) -> int | None:
        """The timestamp of a position in time; None for other positions."""
        if self.anchor is Anchor.AGO:
            return max(0, now_ms - self.number)
        return self.number if self.anchor is Anchor.TIME else None


def parse_start(text: str) -> Start:
    """What a `--from` says. Raises `ValueError` with what may be said instead."""
    word = text.strip()
    if word.lower() in ("beginning", "earliest", "start"):
        return Start(Anchor.BEGINNING)
    if word.lower() in ("end", "latest"):
        return Start(Anchor.END)
    if ago := _AGO.fullmatch(word):
        return Start(Anchor.AGO, int(ago[1]) * _UNITS_MS[ago[2]])
    if re.fullmatch(r"\d{1,19}", word):
        return Start(Anchor.OFFSET, int(word))
    if re.fullmatch(r"-\d{1,18}", word):
        return Start(Anchor.LAST, int(word[1:]))
    if re.fullmatch(r"@\d{1,18}", word):
        return Start(Anchor.TIME, int(word[1:]))
    return Start(Anchor.TIME, _time_ms(word))


def _time_ms(word: str) -> int:
    try:
        moment = datetime.fromisoformat(word)
    except ValueError:
        raise ValueError(f"{word!r} is not a position: {_HELP}") from None
    if moment.year < 1969:
        return 0
    # A time without a zone is local. Negative timestamps have other meanings in the protocol.
    moment = moment.replace(year=9998, day=1) if moment.year == 9999 else moment
    return max(0, round(moment.timestamp() * 1000))


def option_position(option: str, text: str) -> Start:
    """`parse_start` for an option, with a warning for seconds. Raises `Failure`."""
    try:
        start = parse_start(text)
    except ValueError as error:
        raise Failure(f"{option}: {error}.", Exit.USAGE) from None
    if start.anchor is Anchor.TIME and "@" in text and looks_like_seconds(start.number):
        note(
            f"warning: {option} {text} looks like seconds, but counts milliseconds and is in 1970; "
            f"did you mean {text}000?"
        )
    return start


def looks_like_seconds(timestamp: int) -> bool:
    """Whether a timestamp is in 1970 as milliseconds, and between 1973 and 2286 as seconds."""
    return 10**8 <= timestamp < 10**10


def beyond_the_end(name: tuple[str, int], wanted: int, end: int) -> Failure:
    """The refusal of a command that would delete or skip records up to an offset that is not there."""
    return Failure(
        f"{name[0]}-{name[1]} ends at offset {end}, so {wanted} is beyond its end. "
        "Nothing was changed.",
        Exit.USAGE,
        "A plain number is an offset. Write a date as 2026-01-31, milliseconds as @1769860800000, "
        "and the end as `end`.",
    )


def in_the_future() -> Failure:
    """The same for a time."""
    return Failure(
        "That time is in the future, beyond the last record. Nothing was changed.",
        Exit.USAGE,
        "If you mean all records, write `end`.",
    )


def clamp(wanted: int, start: int, end: int) -> int:
    """The nearest offset that can be read."""
    return max(start, min(wanted, end))
