"""Delays the new connections of a listener that exceed its connection rate (KIP-612).

Kafka stops accepting for a while, and new connections wait in the kernel's queue. Barnabas accepts
such a connection, but serves none of its requests until the rate allows it. To the client, both
look the same.
"""

from typing import TYPE_CHECKING

from barnabas.ports import Clock, Timer

if TYPE_CHECKING:
    from barnabas.server.datapath.network.connection import Connection
    from barnabas.server.network.connection_limits import ConnectionLimits
    from barnabas.server.requests.quotas import Quotas


class ConnectionRateLimiter:
    """Admits new connections in order, within the rates of the node and of the listener.

    If a single address exceeds its connection rate, its connections are closed after a delay.
    """

    __slots__ = ("_clock", "_head", "_limits", "_name", "_quotas", "_timer", "_waiting")

    def __init__(self, name: str, limits: ConnectionLimits, quotas: Quotas, clock: Clock) -> None:
        self._name = name
        self._limits = limits
        self._quotas = quotas
        self._clock = clock
        self._waiting: dict[Connection, None] = {}
        #: The connection that is admitted next. It has already been counted against the rate.
        self._head: Connection | None = None
        self._timer: Timer | None = None

    def arrived(self, connection: Connection) -> str | None:
        """Admit a new connection, or make it wait. Returns a reason to refuse it if too many wait."""
        if self._timer is not None:
            if len(self._waiting) >= self._limits.queue():
                return "too many connections wait for their turn (max.connection.creation.rate)"
            self._waiting[connection] = None
            connection.mute(None)
            return None
        wait_ms = self._count()
        if wait_ms:
            connection.mute(None)
            self._wait(connection, wait_ms)
        else:
            self._begin(connection)
        return None

    def left(self, connection: Connection) -> None:
        """Forget a connection that has closed."""
        self._waiting.pop(connection, None)
        if self._head is connection:
            self._head = None

    def _count(self) -> int:
        node_limit, listener_limit = self._limits.rates(self._name)
        now_ms = self._clock.monotonic_ms()
        return self._quotas.connections.wait_ms(self._name, node_limit, listener_limit, now_ms)

    def _wait(self, connection: Connection, wait_ms: int) -> None:
        self._head = connection
        self._timer = self._clock.call_later(wait_ms, self._go_on)

    def _go_on(self) -> None:
        self._timer = None
        if self._head is not None:
            head, self._head = self._head, None
            self._begin(head)
        while self._waiting:
            connection = next(iter(self._waiting))
            del self._waiting[connection]
            wait_ms = self._count()
            if wait_ms:
                self._wait(connection, wait_ms)
                return
            self._begin(connection)

    def _begin(self, connection: Connection) -> None:
        refused_ms = self._quotas.connections.refuse_ms(
            self._name, connection.peer[0], self._clock.monotonic_ms()
        )
        if refused_ms:
            # Delay the close, to slow down a client that reconnects immediately.
            connection.mute(None)
            self._clock.call_later(refused_ms, connection.close)
        else:
            connection.unmute()
