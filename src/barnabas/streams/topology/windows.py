"""Window definitions, windowed keys, and the rules of `suppress`."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from functools import wraps
from typing import Final, Generic, Literal, NamedTuple, ParamSpec, TypeAlias, TypeVar
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from barnabas.streams.topology.errors import TopologyError

K = TypeVar("K")
P = ParamSpec("P")

FOREVER: Final = 2**63 - 1
YEAR_9999_MS: Final = 253_370_764_800_000
_ZERO: Final = timedelta(0)
_DAY: Final = timedelta(days=1)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

EmitStrategy: TypeAlias = Literal["on_window_update", "on_window_close"]


def millis(name: str, duration: object, least: int = 0) -> int:
    """Convert the `timedelta` argument `name` to milliseconds, which must be at least `least`."""
    if not isinstance(duration, timedelta):
        raise TypeError(
            f"{name} must be a datetime.timedelta, such as timedelta(seconds=30), not {duration!r}."
        )
    result = duration // timedelta(milliseconds=1)
    if result < least:
        raise ValueError(f"{name} must be at least {least} ms, not {result} ms.")
    return result


def epoch_ms(moment: datetime) -> int:
    """Convert to milliseconds since 1970. Raises `ValueError` for a time without a zone."""
    if moment.utcoffset() is None:
        raise ValueError(f"{moment} has no time zone. Give it one, as with .replace(tzinfo=UTC)")
    return (moment - _EPOCH) // timedelta(milliseconds=1)


def time_text(time_ms: int) -> str:
    """Format a timestamp for a message, with its date in UTC unless that is out of range."""
    try:
        return f"{time_ms} ({_EPOCH + timedelta(milliseconds=time_ms):%Y-%m-%d %H:%M:%S} UTC)"
    except OverflowError:
        return str(time_ms)


def _moment(time_ms: int) -> datetime:
    try:
        return datetime.fromtimestamp(time_ms / 1000, UTC)
    except ValueError, OverflowError, OSError:
        raise ValueError(
            f"The window's time {time_ms} is beyond the range of dates. Check the unit of the "
            "records' timestamps (milliseconds)"
        ) from None


def _needs_grace(init: Callable[P, None]) -> Callable[P, None]:
    """Replace Python's error for a missing `grace=` by one that shows the call to write.

    There is no default, because only the program's author knows how late its records can be.
    """

    @wraps(init)
    def checked(*args: P.args, **options: P.kwargs) -> None:
        if "grace" not in options:
            given = [*map(repr, args[1:]), *(f"{name}={each!r}" for name, each in options.items())]
            call = ", ".join([*given, "grace=timedelta(minutes=1)"]).replace("datetime.", "")
            raise TypeError(
                "grace= is required. It says how long a window waits for records that are out of "
                f"order, and later ones are left out. Write {type(args[0]).__name__}({call}). "
                "For the default of release 0.7 and earlier, write grace=timedelta(0)."
            )
        init(*args, **options)

    return checked


class Windowed(NamedTuple, Generic[K]):
    """The key of a windowed result."""

    key: K
    start_ms: int
    end_ms: int

    @property
    def start(self) -> datetime:
        """The start in UTC."""
        return _moment(self.start_ms)

    @property
    def end(self) -> datetime:
        """The end in UTC."""
        if self.end_ms == FOREVER:
            return datetime.max.replace(tzinfo=UTC)
        return _moment(self.end_ms)


class TimeWindows:
    """Windows of a fixed size, aligned to the epoch: [start, start + size).

    Args:
        size: The length of a window.
        advance: The distance between starts. Less than `size` makes windows overlap.
        grace: How long after its end a window still takes records.

    Raises:
        ValueError: A duration is too small, or `advance` exceeds `size`.

    Example:
        TimeWindows(timedelta(minutes=5), advance=timedelta(minutes=1), grace=timedelta(minutes=1))
    """

    @_needs_grace
    def __init__(
        self, size: timedelta, *, advance: timedelta | None = None, grace: timedelta
    ) -> None:
        self.size_ms = millis("size", size, 1)
        self.advance_ms = self.size_ms if advance is None else millis("advance", advance, 1)
        self.grace_ms = millis("grace", grace)
        if self.advance_ms > self.size_ms:
            raise ValueError("advance must not exceed size: records would fall between windows.")


class LocalDayWindows:
    """One window for each day in a time zone. When its clocks change, a day is not 24 hours long.

    Args:
        zone: A name such as "Europe/Oslo", a `ZoneInfo`, or a fixed `datetime.timezone`.
        offset: The local time at which a day begins. If that time occurs twice, it is the first.
        grace: How long after its end a day still takes records.

    Raises:
        ValueError: The zone is unknown, a duration is negative, or `offset` is a day or more.

    Example:
        LocalDayWindows("America/New_York", offset=timedelta(hours=4), grace=timedelta(hours=1))
    """

    size_ms: Final = 2 * 86_400_000
    """An upper bound for the length of a day, even in a zone that has crossed the date line."""

    @_needs_grace
    def __init__(
        self,
        zone: str | ZoneInfo | timezone,
        *,
        offset: timedelta = _ZERO,
        grace: timedelta,
    ) -> None:
        if not isinstance(zone, str | ZoneInfo | timezone):
            raise TypeError(
                f'zone must be a name such as "Europe/Oslo" or a ZoneInfo, not {zone!r}.'
            )
        try:
            self.zone = ZoneInfo(zone) if isinstance(zone, str) else zone
        except ZoneInfoNotFoundError, ValueError, OSError:
            raise ValueError(
                f'There is no time zone {zone!r}. Names look like "Europe/Oslo". If the machine '
                "has no database of zones, run `pip install tzdata`."
            ) from None
        self.offset_ms = millis("offset", offset)
        self.grace_ms = millis("grace", grace)
        if offset >= _DAY:
            raise ValueError("offset is a time of the day, so it must be less than 24 hours.")
        self._last = 0, 0

    def _start(self, day: date) -> int:
        local = datetime.combine(day, time.min, self.zone) + timedelta(milliseconds=self.offset_ms)
        return epoch_ms(local)

    def bounds(self, time_ms: int) -> tuple[int, int]:
        """Return the start and the end of the day that `time_ms` is in."""
        start, end = self._last
        if not start <= time_ms < end:
            if time_ms >= YEAR_9999_MS:  # No zone has rules for such a time, so use days of UTC.
                return (start := time_ms - time_ms % 86_400_000), start + 86_400_000
            day = (_EPOCH + timedelta(milliseconds=time_ms)).astimezone(self.zone).date()
            while (start := self._start(day)) > time_ms:
                day -= _DAY
            while (end := self._start(day := day + _DAY)) <= time_ms:
                start = end
            start = max(start, 0)  # Timestamps begin in 1970, so the first day is cut short.
            self._last = start, end
        return start, end


class SlidingWindows:
    """One window for each distinct set of records that are close in time.

    Args:
        difference: The largest time difference between two records of one window.
        grace: How long after its end a window still takes records.

    Raises:
        ValueError: A duration is negative.

    Example:
        SlidingWindows(timedelta(seconds=10), grace=timedelta(minutes=1))
    """

    @_needs_grace
    def __init__(self, difference: timedelta, *, grace: timedelta) -> None:
        self.size_ms = millis("difference", difference)
        self.grace_ms = millis("grace", grace)


class SessionWindows:
    """One window for each burst of a key's records.

    Args:
        gap: A longer pause between two records starts a new session.
        grace: How long after the gap a session still takes records.

    Raises:
        ValueError: A duration is negative.

    Example:
        SessionWindows(timedelta(minutes=30), grace=timedelta(minutes=1))
    """

    @_needs_grace
    def __init__(self, gap: timedelta, *, grace: timedelta) -> None:
        self.gap_ms = millis("gap", gap)
        self.grace_ms = millis("grace", grace)


class UnlimitedWindows:
    """One window that never closes.

    Args:
        start_ms: Earlier records are not aggregated.

    Raises:
        ValueError: `start_ms` is negative.

    Example:
        UnlimitedWindows(start_ms=1_700_000_000_000)
    """

    def __init__(self, start_ms: int = 0) -> None:
        if start_ms < 0:
            raise ValueError(f"start_ms must not be negative: {start_ms}.")
        self.start_ms = start_ms
        self.size_ms = FOREVER
        self.grace_ms = 0


Windows: TypeAlias = (
    TimeWindows | LocalDayWindows | SlidingWindows | SessionWindows | UnlimitedWindows
)


class JoinWindows:
    """How far apart in time the records of a join of two streams may be.

    Args:
        difference: The default of `before` and `after`.
        before: How much earlier than the left record the right record may be.
        after: How much later than the left record the right record may be.
        grace: How much longer records wait for a match that arrives out of order.

    Raises:
        ValueError: `before + after` is negative.

    Example:
        JoinWindows(after=timedelta(minutes=15), grace=timedelta(minutes=1))
    """

    @_needs_grace
    def __init__(
        self,
        difference: timedelta = _ZERO,
        *,
        before: timedelta | None = None,
        after: timedelta | None = None,
        grace: timedelta,
    ) -> None:
        millis("difference", difference)
        self.before_ms = millis("before", difference if before is None else before, -FOREVER)
        self.after_ms = millis("after", difference if after is None else after, -FOREVER)
        self.grace_ms = millis("grace", grace)
        if self.before_ms + self.after_ms < 0:
            raise ValueError("before + after must not be negative: no records could match.")


def closing_delay(windows: Windows) -> int:
    """Return how far past a window's end event time must be for the window to close."""
    if isinstance(windows, SessionWindows):
        return windows.gap_ms + windows.grace_ms + 1
    return windows.grace_ms + isinstance(windows, SlidingWindows)


def earliest_open(windows: Windows, watermark: int) -> int:
    """Return the earliest timestamp that a result of a still open window can have.

    `watermark` is the event time by which windows have been closed so far.
    """
    if isinstance(windows, TimeWindows):
        start = watermark - windows.size_ms - windows.grace_ms + 1
        return start + -start % windows.advance_ms
    if isinstance(windows, SessionWindows):
        return watermark - closing_delay(windows) + 1
    if isinstance(windows, LocalDayWindows):
        if not 0 <= (open_ms := watermark - windows.grace_ms) < YEAR_9999_MS:
            return open_ms
        start, _ = windows.bounds(open_ms)
        return start
    return watermark - windows.size_ms - closing_delay(windows) + 1


@dataclass(frozen=True, slots=True)
class Suppressed:
    """How long `KTable.suppress` holds updates back.

    Example:
        hours = TimeWindows(timedelta(hours=1), grace=timedelta(minutes=1))
        counts = orders.group_by_key().windowed_by(hours).count()
        counts.suppress(Suppressed.until_window_closes(max_records=1_000_000))
    """

    time_limit_ms: int | None
    max_records: int | None
    max_bytes: int | None
    emit_when_full: bool
    logging: bool
    topic_config: Mapping[str, str] | None

    @classmethod
    def until_window_closes(
        cls,
        *,
        max_records: int | None = None,
        max_bytes: int | None = None,
        logging: bool = True,
        topic_config: Mapping[str, str] | None = None,
    ) -> Suppressed:
        """Emit only each window's final result. A full buffer stops the application.

        Args:
            max_records, max_bytes: The limits of each task's buffer. By default it has none.
            logging, topic_config: Whether the buffer has a changelog, and that topic's configs.
        """
        return cls(None, max_records, max_bytes, False, logging, topic_config)

    @classmethod
    def until_time_limit(
        cls,
        limit: timedelta,
        *,
        max_records: int | None = None,
        max_bytes: int | None = None,
        when_full: Literal["emit_early", "shut_down"] = "emit_early",
        logging: bool = True,
        topic_config: Mapping[str, str] | None = None,
    ) -> Suppressed:
        """Emit a key's latest value some time after its first held update.

        Args:
            limit: How long to hold it, in stream time.
            max_records, max_bytes: The limits of each task's buffer. By default it has none.
            when_full: "emit_early" emits the oldest keys; "shut_down" stops the application.
            logging, topic_config: Whether the buffer has a changelog, and that topic's configs.

        Raises:
            TopologyError: `when_full` is unknown.
        """
        if when_full not in ("emit_early", "shut_down"):
            raise TopologyError(f"when_full is 'emit_early' or 'shut_down', not {when_full!r}.")
        early = when_full == "emit_early"
        return cls(millis("limit", limit), max_records, max_bytes, early, logging, topic_config)
