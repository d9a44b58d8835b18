"""A time to live for the entries of a key-value store, in event time.

Reads hide an entry as soon as it has expired, so results do not depend on when it is deleted.
Deletion is incremental, by a *sweep*: each of the task's flushes examines the next range of keys,
and deletes the expired ones. After the last key, the sweep starts again at the first.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

from barnabas.streams.topology.rows import NO_ENTRY, Entry
from barnabas.streams.topology.serdes import INT64, Codec
from barnabas.streams.topology.state.cache import Cache
from barnabas.streams.topology.windows import FOREVER

_MAX_SWEEP: Final = 32_000
_SWEEP: Final = 1_000
"""The minimum number of entries that one flush examines."""


class ExpiringCache(Cache):
    """A cache whose entries expire `ttl_ms` after their timestamps.

    Call `expire_after` before any other method.
    """

    def expire_after(self, ttl_ms: int, keys: Codec) -> None:
        """Set the time to live. `keys` decodes the keys of deleted entries for the listener."""
        self._ttl_ms = ttl_ms
        self._keys = keys
        self.horizon: Callable[[], int] = lambda: -1
        """Returns the watermark by which entries expire."""
        self._cursor = b""
        self._puts = 0
        self._limit, self._last_time = _SWEEP, -1
        self._oldest = -1
        """A lower bound for the timestamps of all entries."""
        self._oldest_in_round = FOREVER

    def _live(self, entry: Entry | None) -> Entry | None:
        _, timestamp = entry or NO_ENTRY
        return entry if timestamp + self._ttl_ms > self.horizon() else None

    def remembers(self, timestamp: int) -> bool:
        """Whether all entries with this timestamp or a later one are still unexpired."""
        return max(timestamp, 0) + self._ttl_ms > self.horizon()

    def get(self, key: bytes) -> Entry | None:
        """Return the current entry of `key`, or None if it is missing or has expired."""
        return self._live(super().get(key))

    def peek(self, key: bytes) -> Entry | None:
        """Like `get`, but without adding the entry to the cache."""
        return self._live(super().peek(key))

    def scan(
        self, start: bytes, stop: bytes | None, reverse: bool = False
    ) -> Iterator[tuple[bytes, Entry]]:
        """Yield the unexpired entries with start <= key < stop."""
        return (
            (key, entry) for key, entry in super().scan(start, stop, reverse) if self._live(entry)
        )

    def put(self, key: bytes, value: Any, timestamp: int, key_object: Any = None) -> None:
        """Set a value as `Cache.put` does, and keep track of the oldest timestamp."""
        self._puts += 1
        if timestamp < self._oldest_in_round:
            self._oldest_in_round, self._oldest = timestamp, min(self._oldest, timestamp)
        super().put(key, value, timestamp, key_object)

    @property
    def is_sweeping(self) -> bool:
        """Whether the store may still contain expired entries that have to be deleted."""
        return self._oldest + self._ttl_ms <= self.horizon()

    def expire(self) -> Iterator[None]:
        """Examine the next range of keys, and yield after deleting each expired entry.

        The range has at least twice as many entries as were put since the last call, so deletion
        keeps up with any rate of writes.
        """
        puts, self._puts, time = self._puts, 0, self.horizon()
        if not self.is_sweeping:
            return
        self.flush()
        if not self._cursor:
            self._oldest_in_round = FOREVER
        limit = max(self._limit, 2 * puts)
        page, deleted = self._backend.scan(self._cursor, None, limit, False), 0
        for key, data in page:
            (updated,) = INT64.unpack_from(data)
            # The key may have been put again while the sweep was paused.
            if updated + self._ttl_ms <= time and not (self._puts and self.peek(key)):
                super().put(key, None, updated + self._ttl_ms, self._keys.decode(key))
                deleted += 1
                yield
            elif updated < self._oldest_in_round:
                self._oldest_in_round = updated
        hurry = 2 * deleted > limit or time == self._last_time
        self._limit, self._last_time = min(2 * limit, _MAX_SWEEP) if hurry else _SWEEP, time
        self._cursor = page[-1][0] + b"\0" if len(page) == limit else b""
        if not self._cursor:
            self._oldest = self._oldest_in_round
