"""A wrapper for an object store that retries calls during an outage."""

import errno
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypeVar

from barnabas.host.object_stores.errors import is_outage
from barnabas.ports import Buffer, ObjectInfo, ObjectStore

T = TypeVar("T")

FIRST_CONTACT_S: Final = 30
"""The longest wait for a store that has never responded, since its address may be mistyped."""
_MAX_PAUSE_S: Final = 10


class WaitingStore:
    """A `ports.ObjectStore` that retries each call of `store` for up to `timeout_ms` of an outage.

    `report` is called with a message once for each outage. A listing that is retried may yield an
    object twice. `put` keeps all its chunks in memory, so that it can send them again.
    """

    def __init__(self, store: ObjectStore, timeout_ms: int, report: Callable[[str], None]) -> None:
        self._store, self._timeout_s, self._report = store, timeout_ms / 1000, report
        self._reached = self._reported = False
        self.cancelled: Callable[[], object] = lambda: False
        """A function that is polled between retries. If it returns true, the error is raised."""

    @property
    def url(self) -> str:
        return self._store.url

    def put(self, key: str, chunks: Iterable[Buffer]) -> None:
        held = tuple(chunks)
        self._repeated(lambda: self._store.put(key, held))

    def create(self, key: str, data: Buffer) -> None:
        self._repeated(lambda: self._store.create(key, data))

    def get(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        return self._repeated(lambda: self._store.get(key, start, length))

    def head(self, key: str) -> ObjectInfo:
        return self._repeated(lambda: self._store.head(key))

    def list(self, folder: str = "") -> Iterator[ObjectInfo]:
        since = None
        while True:
            try:
                yield from self._store.list(folder)
            except OSError as error:
                since = self._wait(error, since)
            else:
                self._reached = True
                return

    def delete(self, key: str) -> None:
        self._repeated(lambda: self._store.delete(key))

    def _repeated(self, call: Callable[[], T]) -> T:
        since = None
        while True:
            try:
                result = call()
            except OSError as error:
                since = self._wait(error, since)
            else:
                self._reached, self._reported = True, False
                return result

    def _wait(self, error: OSError, since: float | None) -> float:
        """Sleep before the next attempt, or raise `error` if the call should not be retried.

        `since` is the time of the call's first failure, or None if this is the first. Returns the
        value to pass next time.
        """
        now = time.monotonic()
        since = now if since is None else since
        self._reached |= error.errno != errno.EHOSTUNREACH
        limit = self._timeout_s if self._reached else min(self._timeout_s, FIRST_CONTACT_S)
        if not is_outage(error) or now - since >= limit:
            raise error
        if not self._reported:
            self._reported = True
            self._report(f"Waiting up to {limit:.0f} s for {self.url}: {error.strerror}")
        until = now + min((now - since) / 4 + 0.05, _MAX_PAUSE_S)
        while time.monotonic() < until:
            if self.cancelled():
                raise error
            time.sleep(0.05)
        return since
