"""`GivenUpLog`: the warnings about the offsets that one share partition gives up.

An operator has to learn of each rare loss, but a group that rejects every record must not flood the
log. So the lines are limited in length and in rate. The metrics count every record.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from barnabas.telemetry import get_logger

if TYPE_CHECKING:
    from barnabas.ports import Clock

log = get_logger("barnabas.server")

LOGGED_RANGES: Final = 10
"""The most ranges of offsets that one line lists."""
LOGGED_LINES: Final = 5
"""The most lines in `PERIOD_MS`."""
PERIOD_MS: Final = 60_000


class GivenUpLog:
    """Logs given-up offsets, and says how many it has left out."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._period_end_ms = clock.monotonic_ms()
        self._lines = self._unlogged = 0

    def note(self, source: object, ranges: Sequence[range], cause: str, fate: str) -> None:
        """Report that the share partition `source` has given up these offsets."""
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._period_end_ms:
            self._period_end_ms, self._lines = now_ms + PERIOD_MS, 0
        if self._lines == LOGGED_LINES:
            self._unlogged += sum(map(len, ranges))
            return
        self._lines += 1
        offsets = ", ".join(
            f"{each[0]}-{each[-1]}" if len(each) > 1 else str(each[0])
            for each in ranges[:LOGGED_RANGES]
        )
        if more := sum(map(len, ranges[LOGGED_RANGES:])):
            offsets += f" and {more} more up to {max(each[-1] for each in ranges)}"
        if self._unlogged:
            fate += f"; {self._unlogged} earlier offsets were not logged"
            self._unlogged = 0
        if self._lines == LOGGED_LINES:
            fate += "; further ones are only counted for up to a minute"
        log.warning("%s: gave up offset %s (%s); %s", source, offsets, cause, fate)
