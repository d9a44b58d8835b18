"""Works out the current time for a column whose timestamps have no time zone.

The source reads rows up to the current time. If it takes that time to be earlier than the column's
writers do, rows arrive hours late. If it takes it to be later, it moves past a second whose rows
are still being written, and loses them.

The column may be filled in `db.timezone`, or in the server's zone, as with `DEFAULT now()`. If the
two differ, the source assumes the zone with the earlier local time, which can't lose rows.

A row with a timestamp between the two local times would be in the future under that assumption.
Such a row proves that the column uses the later zone, and the source uses that zone from then on.
"""

from collections.abc import Callable
from datetime import timedelta, tzinfo
from typing import Final

from barnabas.connect.connectors.sql.dialect import Dialect
from barnabas.connect.temporal import Timestamp

_SECOND: Final = 1_000_000
_HOUR: Final = 3600 * _SECOND
_SKEW: Final = 300 * _SECOND
"""How far an application's clock may be ahead of the server's. Any two zones differ by more."""


class ColumnClock:
    """The clock of one timestamp column. Its methods must be called inside a transaction."""

    def __init__(
        self,
        db: Dialect,
        zone: tzinfo,
        has_rows_between: Callable[[Timestamp, Timestamp], bool],
        warn: Callable[[str], None],
    ) -> None:
        self._db, self._zone, self._has_rows_between, self._warn = db, zone, has_rows_between, warn
        self._proven: bool | None = None
        """Whether the column uses the server's zone. None until a row has proved it either way."""

    def _is_servers(self, now: Timestamp) -> bool:
        if self._proven is not None:
            return self._proven
        ours, servers = now.in_zone(self._zone, zoned=False), self._db.server_time(now)
        if servers is None or abs(servers.micros - ours.micros) < _SKEW:
            return False
        window = sorted(each.micros + _SKEW for each in (ours, servers))
        if not self._has_rows_between(Timestamp(window[0]), Timestamp(window[1])):
            return servers.micros < ours.micros
        self._proven = servers.micros > ours.micros
        if self._proven:
            self._warn(
                "Its timestamps go by the server's clock, and are sent as if they were times in "
                f"{self._zone}. To send the right instants, set db.timezone to the server's zone."
            )
        return self._proven

    def time_at(self, now: Timestamp) -> Timestamp:
        """Return the instant `now` as a local time in the column's zone."""
        servers = self._db.server_time(now) if self._is_servers(now) else None
        return servers or now.in_zone(self._zone, zoned=False)

    def passed_at(self, instant: Timestamp, now: Timestamp) -> Timestamp:
        """Return a local time that no row written after `instant` can precede.

        Shortly before the clocks are set back, the result stays before the hour that will be
        repeated.
        """
        if self._is_servers(now):
            later = self._db.server_time(Timestamp(instant.micros + _HOUR, True))
            if (present := self._db.server_time(instant)) and later:
                return Timestamp(min(present.micros, later.micros - _HOUR))
        limit = instant.in_zone(self._zone, zoned=False)
        wall = limit.native()
        if isinstance(wall, Timestamp):
            return limit
        if limit.in_zone(self._zone, zoned=True).micros >= instant.micros:
            while self._zone.utcoffset(wall) != self._zone.utcoffset(wall.replace(fold=1)):
                wall -= timedelta(seconds=1)
        return Timestamp.of(wall)
