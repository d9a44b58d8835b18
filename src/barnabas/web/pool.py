"""Gives each login its own clients, so that the cluster's ACLs and quotas apply to each caller.

A login's clients are made at its first request. They are closed when they have been idle for
`IDLE_MS`, or earlier if they are idle and another login needs their place.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Generic, Protocol, TypeVar

from barnabas.host.clock import HostClock, monotonic_ms
from barnabas.web.errors import AccessError
from barnabas.web.logins import Login

IDLE_MS: Final = 600_000
_CHECK_MS: Final = 10_000


class Closable(Protocol):
    """The clients of one login."""

    def close(self) -> Coroutine[object, object, None]:
        """Disconnect."""


C = TypeVar("C", bound=Closable)


@dataclass
class _Entry(Generic[C]):
    clients: C
    requests: int = 0
    used_ms: int = 0


class LoginPool(Generic[C]):
    """The clients of up to `capacity` logins. `name` is the service's, for messages."""

    def __init__(self, name: str, capacity: int, make: Callable[[Login], C]) -> None:
        self._name, self._capacity, self._make = name, capacity, make
        self._entries: dict[Login, _Entry[C]] = {}
        self._closing: set[asyncio.Task[None]] = set()

    @property
    def open(self) -> dict[Login, C]:
        """The clients that are open now."""
        return {login: each.clients for login, each in self._entries.items()}

    @contextmanager
    def lent(self, login: Login) -> Iterator[C]:
        """Yield a login's clients for one request. Raises `AccessError` if all places are in use."""
        if (entry := self._entries.get(login)) is None:
            if len(self._entries) >= self._capacity:
                if not (idle := self._idle(0)):
                    text = f"The {self._name} is busy with {self._capacity} other users."
                    raise AccessError(503, text)
                self.end(idle[0])
            entry = self._entries[login] = _Entry(self._make(login))
        entry.requests += 1
        try:
            yield entry.clients
        finally:
            entry.requests -= 1
            entry.used_ms = monotonic_ms()

    def end(self, login: Login) -> None:
        """Close a login's clients in the background."""
        self._closing.add(task := asyncio.create_task(self._entries.pop(login).clients.close()))
        task.add_done_callback(self._closing.discard)

    def _idle(self, idle_ms: int) -> list[Login]:
        """The logins without a request for that long, starting with the longest idle."""
        since_ms = monotonic_ms() - idle_ms
        by_use = sorted(self._entries.items(), key=lambda each: each[1].used_ms)
        return [login for login, each in by_use if not each.requests and each.used_ms <= since_ms]

    async def run(self) -> None:
        """Close idle clients, until cancelled."""
        clock = HostClock(asyncio.get_running_loop())
        while True:
            await clock.sleep(_CHECK_MS)
            for login in self._idle(IDLE_MS):
                self.end(login)

    async def close(self) -> None:
        """Close all clients, after their requests have ended."""
        for login in list(self._entries):
            self.end(login)
        await asyncio.gather(*self._closing)
