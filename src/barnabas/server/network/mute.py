"""Stops reading a connection while its client is throttled by a quota (KIP-219).

The throttled request itself is answered at once. Later requests stay in the socket or in the
connection's backlog.
"""

from typing import TYPE_CHECKING

from barnabas.ports import Clock, Timer

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection


class Mute:
    """The timer that unmutes a connection. It starts when the method `last` sets a duration."""

    __slots__ = ("_clock", "_connection", "_timer", "_until_ms")

    def __init__(self, connection: Connection, clock: Clock) -> None:
        self._connection = connection
        self._clock = clock
        self._until_ms = 0
        self._timer: Timer | None = None

    def last(self, ms: int) -> None:
        """Stay muted for at least `ms` from now."""
        until_ms = self._clock.monotonic_ms() + ms
        if until_ms > self._until_ms:
            self._until_ms = until_ms
            if self._timer is None:
                self._timer = self._clock.call_later(ms, self._over)

    def _over(self) -> None:
        self._timer = None
        left_ms = self._until_ms - self._clock.monotonic_ms()
        if left_ms > 0:
            self._timer = self._clock.call_later(left_ms, self._over)
        else:
            self._connection.unmute()

    def cancel(self) -> None:
        """Stop the timer, because the connection was unmuted or has closed."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
