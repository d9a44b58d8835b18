"""A server's connections: silent ones are closed, and a request can stop waiting once its own is lost.

uvicorn would wait forever for a request's headers or body, and for a client to read a response. A
connection is *silent* while the server waits for one of these and nothing moves. Headers that trickle in
count as silence, but a body that does is progress. A connection is not silent while the server works on
its request, however long that takes.

A silent connection is closed after `SILENT_MS`. If the server is nearly full, those that have been silent
the longest are closed sooner, so that they can't shut others out.
"""

import asyncio
from collections.abc import AsyncIterator, MutableMapping
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Any, Final

from barnabas.host.clock import monotonic_ms

SILENT_MS: Final = 80_000
"""It exceeds every service's keep-alive time, which ends a connection more gently."""
CROWDED_SILENT_MS: Final = 2_000
_SCOPE_KEY: Final = "barnabas.caller"


class Caller:
    """What the server knows about the sender of one request."""

    has_left = False
    reads = 0
    """How often the application has asked for more of the body."""
    timers: tuple[asyncio.Timeout, ...] = ()
    """Those of the running `while_connected` blocks."""


CALLER: Final[ContextVar[Caller | None]] = ContextVar(_SCOPE_KEY, default=None)
"""The sender of the request that the current task serves."""


def caller_of(scope: MutableMapping[str, Any]) -> Caller:
    """Return a request's `Caller`, which is kept in its ASGI scope."""
    caller: Caller = scope.setdefault(_SCOPE_KEY, Caller())
    return caller


@asynccontextmanager
async def while_connected(timeout_ms: int | None = None) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but it also raises `TimeoutError` once the request's caller has left.

    Use it for waits and reads. A change that has begun should go on, since a client may send it and
    hang up.
    """
    caller = CALLER.get() or Caller()
    limit_ms = 0 if caller.has_left else timeout_ms
    async with asyncio.timeout(None if limit_ms is None else limit_ms / 1000) as timer:
        caller.timers += (timer,)
        try:
            yield
        finally:
            caller.timers = tuple(each for each in caller.timers if each is not timer)


class Connections(set[Any]):
    """uvicorn's set of its protocol objects, one for each connection."""

    def __init__(self, capacity: int) -> None:
        super().__init__()
        self._crowded = capacity * 9 // 10
        self._silent: dict[Any, tuple[object, int]] = {}
        """The state of each silent connection, and since when it has had it, the oldest first."""

    def discard(self, connection: Any) -> None:
        """Forget a connection that is lost, and end the waits of its request. uvicorn calls this."""
        super().discard(connection)
        if (cycle := connection.cycle) is not None and not cycle.response_complete:
            caller = caller_of(cycle.scope)
            caller.has_left = True
            for timer in caller.timers:
                if not timer.expired():
                    timer.reschedule(0)

    def close_silent(self) -> int:
        """Close the connections that have been silent for too long. Call this about once a second.

        Returns how many were closed early, because the server is nearly full.
        """
        now_ms = monotonic_ms()
        states = {each: state for each in self if (state := _waiting_state(each)) is not None}
        self._silent = {c: seen for c, seen in self._silent.items() if states.get(c) == seen[0]}
        for connection, state in states.items():
            self._silent.setdefault(connection, (state, now_ms))
        excess, early = len(self) - self._crowded, 0
        for closed, (connection, (_, since_ms)) in enumerate(self._silent.items()):
            if now_ms - since_ms < SILENT_MS:
                if closed >= excess or now_ms - since_ms < CROWDED_SILENT_MS:
                    break
                early += 1
            connection.transport.abort()
        return early


def unsent_bytes(connection: Any) -> int:
    """How much of a connection's responses waits for the client to read."""
    try:
        return int(connection.transport.get_write_buffer_size())
    except AttributeError:  # asyncio's TLS transport raises this once it has been closed twice.
        return 0


def _waiting_state(connection: Any) -> object:
    """A value that changes with the client's progress, or None if the client waits for the server."""
    cycle, unsent = connection.cycle, unsent_bytes(connection)
    if unsent or cycle is None or cycle.response_complete:
        return cycle, unsent
    if cycle.more_body and not cycle.body and not cycle.waiting_for_100_continue:
        return cycle, unsent, caller_of(cycle.scope).reads
    return None
