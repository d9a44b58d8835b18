"""Key-value, window and session stores, as processors and queries see them."""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from struct import Struct
from typing import Any, Final, Generic, NamedTuple, TypeVar, cast

from barnabas.streams.topology.errors import StreamsError
from barnabas.streams.topology.rows import Entry, value_of
from barnabas.streams.topology.serdes import INT64, TWO_INT64, Codec
from barnabas.streams.topology.state.cache import Cache, CurrentRecord
from barnabas.streams.topology.state.layouts import (
    DATA,
    INDEX,
    LINGER_MS,
    TAGGED,
    SegmentedLayout,
    successor,
)
from barnabas.streams.topology.windows import FOREVER, LocalDayWindows, Windowed

K = TypeVar("K")
V = TypeVar("V")

WINDOW_SUFFIX: Final = Struct(">qI")
"""Ends a window's key: its start, and a sequence number that is 0 unless duplicates are kept."""
_FEW_SEGMENTS: Final = 4


class ValueAndTimestamp(NamedTuple, Generic[V]):
    """A value and the time of its last update."""

    value: V
    timestamp: int


class StateStore:
    """The base class of all stores.

    `current` gives access to the task's current record. If it is None, the store is read-only.
    """

    def __init__(self, name: str, keys: Codec, current: CurrentRecord | None) -> None:
        self.name = name
        self.keys = keys
        self._current = current

    def _key(self, key: object) -> bytes:
        if key is None:
            raise ValueError(f"The key must not be None in store {self.name!r}.")
        return self.keys.encode(key)

    def _write_time(self, timestamp: int | None) -> int:
        if self._current is None:
            raise StreamsError(f"Store {self.name!r} is read-only here.")
        if timestamp is None:
            return max(self._current.timestamp, 0)
        if timestamp < 0:
            raise ValueError(f"A timestamp must not be negative: {timestamp}.")
        return timestamp


class CachedStore(StateStore):
    """A store whose entries pass through a `Cache`."""

    def __init__(self, cache: Cache, keys: Codec, current: CurrentRecord | None) -> None:
        super().__init__(cache.name, keys, current)
        self.cache = cache
        self._get = cache.peek if current is None else cache.get


class KeyValueStore(CachedStore, Generic[K, V]):
    """Values by key. Scans are in the order of the serialized keys.

    Processors get stores from `context.store`. In every store a key of None or a negative timestamp
    raises `ValueError`, and a write to a read-only store raises `StreamsError`.

    Example:
        store = driver.store("totals")
        store.put("ann", 3)
        assert store.get("ann") == 3 and list(store.prefix("a")) == [("ann", 3)]
    """

    def get(self, key: K) -> V | None:
        """Return the value of `key`, or None."""
        found = self.get_with_timestamp(key)
        return None if found is None else found.value

    def get_with_timestamp(self, key: K) -> ValueAndTimestamp[V] | None:
        """Return the value of `key` and when it was put, or None."""
        entry = self._get(self._key(key))
        return None if entry is None else ValueAndTimestamp(*entry)

    def put(self, key: K, value: V | None, timestamp: int | None = None) -> None:
        """Set `key` to `value`; None deletes. `timestamp` defaults to the current record's."""
        self.cache.put(self._key(key), value, self._write_time(timestamp), key)

    def put_if_absent(self, key: K, value: V) -> V | None:
        """Set `key` to `value` unless it has one. Return the existing value, or None."""
        old = self.get(key)
        if old is None:
            self.put(key, value)
        return old

    def put_all(self, items: Iterable[tuple[K, V | None]]) -> None:
        """Put each (key, value) of `items`."""
        for key, value in items:
            self.put(key, value)

    def delete(self, key: K) -> V | None:
        """Remove `key` and return its value."""
        old = self.get(key)
        self.put(key, None)
        return old

    def range(
        self, first: K | None = None, last: K | None = None, *, reverse: bool = False
    ) -> Iterator[tuple[K, V]]:
        """Iterate over the (key, value) pairs in a range.

        Args:
            first, last: The bounds, both included. None leaves that end open.
            reverse: Start from `last`.
        """
        stop = None if last is None else self._key(last) + b"\0"
        return self._pairs(b"" if first is None else self._key(first), stop, reverse)

    def all(self, *, reverse: bool = False) -> Iterator[tuple[K, V]]:
        """Iterate over all (key, value) pairs, backwards with `reverse`."""
        return self._pairs(b"", None, reverse)

    def prefix(self, prefix: K | bytes) -> Iterator[tuple[K, V]]:
        """Iterate over the pairs whose serialized key begins with `prefix`: bytes, or a key."""
        start = prefix if isinstance(prefix, bytes) else self._key(prefix)
        return self._pairs(start, successor(start), False)

    def _pairs(self, start: bytes, stop: bytes | None, reverse: bool) -> Iterator[tuple[K, V]]:
        for key, (value, _) in self.cache.scan(start, stop, reverse):
            yield self.keys.decode(key), value


class LruStore(KeyValueStore[K, V]):
    """A key-value store that deletes the least recently used key when it is full."""

    def __init__(self, cache: Cache, keys: Codec, current: CurrentRecord, max_entries: int) -> None:
        super().__init__(cache, keys, current)
        self._max_entries = max_entries
        by_age = sorted((time, key) for key, (_, time) in cache.scan(b"", None))
        self._used = OrderedDict.fromkeys(key for _, key in by_age)

    def get_with_timestamp(self, key: K) -> ValueAndTimestamp[V] | None:
        """Return the value of `key` and when it was put, or None. Counts as a use of the key."""
        if (stored := self._key(key)) in self._used:
            self._used.move_to_end(stored)
        return super().get_with_timestamp(key)

    def put(self, key: K, value: V | None, timestamp: int | None = None) -> None:
        """Set `key` to `value`. If the store is full, delete the least recently used key."""
        super().put(key, value, timestamp)
        self._used.pop(stored := self._key(key), None)
        if value is not None:
            self._used[stored] = None
        while len(self._used) > self._max_entries:
            oldest, _ = self._used.popitem(last=False)
            self.cache.put(oldest, None, self._write_time(timestamp))


class SegmentedStore(CachedStore, Generic[K, V]):
    """The base class of window and session stores. Old entries expire as later ones are put.

    An entry's *time* is its window's start or its session's end. Entries are grouped into
    *segments*, which are numbered spans of that time (see `layouts.py`).
    """

    def __init__(self, cache: Cache, keys: Codec, current: CurrentRecord | None) -> None:
        super().__init__(cache, keys, current)
        assert isinstance(cache.layout, SegmentedLayout)
        self.layout = cache.layout

    def windowed(self, stored: bytes, key: Any) -> Windowed[Any]:
        """Combine `key` with the window that is encoded in the backend key `stored`."""
        raise NotImplementedError

    def user_key(self, stored: bytes) -> bytes:
        """Return the serialized user's key that is inside the backend key `stored`."""
        return stored[self.layout.head_bytes : -self.layout.suffix_bytes]

    def entries(
        self, key: bytes, first: int, last: int, reverse: bool = False
    ) -> Iterator[tuple[bytes, Entry]]:
        """Yield the unexpired entries of `key` with times from `first` to `last`.

        They come oldest first, or newest first with `reverse`.
        """
        return self._stored(key, max(first, self.layout.oldest), last, reverse)

    def may_have_had(self, key: bytes, first: int, last: int) -> bool:
        """Whether `key` has an entry with a time from `first` to `last`, or may have had one.

        The result is also True if the range is so old that its entries may have been deleted.
        """
        first = max(first, 0)
        if first <= last and first < self.layout.oldest - LINGER_MS:
            return True
        return any(self._stored(key, first, last, False))

    def _stored(
        self, key: bytes, first: int, last: int, reverse: bool
    ) -> Iterator[tuple[bytes, Entry]]:
        layout = self.layout
        if first > (last := min(last, layout.time)):
            return
        segments: Iterable[int] = range(first // layout.width, last // layout.width + 1)
        if last - first > _FEW_SEGMENTS * layout.width:
            segments = self._filled_segments(first // layout.width, last // layout.width)
        for segment in reversed(list(segments)) if reverse else segments:
            head = layout.head(key, segment * layout.width)
            yield from self.cache.scan(
                head + INT64.pack(first), head + INT64.pack(last + 1), reverse
            )

    def _filled_segments(self, first: int, last: int) -> Iterator[int]:
        """Yield the numbers of the segments from `first` to `last` that contain entries.

        Nothing expires while a slow input holds event time back. The range can therefore have too
        many segments to look into each one.
        """
        stop = TAGGED.pack(DATA, last + 1)
        while (key := self.cache.first_key(TAGGED.pack(DATA, first), stop)) is not None:
            _, segment = TAGGED.unpack_from(key)
            yield segment
            first = segment + 1

    def indexed(self, first: int, limit: int = 256) -> Iterator[tuple[bytes, int]]:
        """Yield the backend key and the time of each flushed entry, from the time `first` on.

        This reads the store's time index, at first `limit` entries at a time.
        """
        start = TAGGED.pack(INDEX, max(first, 0))
        stored_key, prefix = self.layout.stored_key, TAGGED.size
        while page := self.layout.backend.scan(start, bytes([INDEX + 1]), limit, False):
            for key, _ in page:
                yield stored_key(key[prefix:])
            start, limit = page[-1][0] + b"\0", min(2 * limit, 1_024)

    def write(self, key: bytes, suffix: bytes, value: Any, timestamp: int, key_object: Any) -> None:
        """Put an entry, unless its time has expired.

        Args:
            key, suffix: The serialized key and window.
            value, timestamp: The entry.
            key_object: The key that downstream steps get.
        """
        layout = self.layout
        (time,) = INT64.unpack_from(suffix)
        layout.time = max(layout.time, time)
        if time >= layout.oldest:
            self.cache.put(layout.head(key, time) + suffix, value, timestamp, key_object)

    def _pairs(self, entries: Iterable[tuple[bytes, Entry]]) -> Iterator[tuple[Windowed[K], V]]:
        for stored, (value, _) in entries:
            yield self.windowed(stored, self.keys.decode(self.user_key(stored))), value

    def _every_key(
        self, first: int, last: int, first_key: K | None, last_key: K | None
    ) -> Iterator[tuple[Windowed[K], V]]:
        layout = self.layout
        first, last = max(first, layout.oldest), min(last, layout.time)
        low, high = self.keys.dump(first_key) or b"", self.keys.dump(last_key)
        start = TAGGED.pack(DATA, first // layout.width)
        stop = TAGGED.pack(DATA, max(last, 0) // layout.width + 1)
        for stored, entry in self.cache.scan(start, stop):
            key = self.user_key(stored)
            (time,) = INT64.unpack_from(stored, len(stored) - layout.suffix_bytes)
            if first <= time <= last and low <= key and (high is None or key <= high):
                yield from self._pairs([(stored, entry)])


class WindowStore(SegmentedStore[K, V]):
    """Values by key and window start. Errors are those of `KeyValueStore`.

    Example:
        store = driver.store("hourly")
        store.put("ann", 3, start_ms=0)
        assert list(store.fetch("ann")) == [(Windowed("ann", 0, 3_600_000), 3)]
    """

    def __init__(
        self,
        cache: Cache,
        keys: Codec,
        current: CurrentRecord | None,
        size: int,
        duplicates: bool,
        days: LocalDayWindows | None = None,
    ) -> None:
        super().__init__(cache, keys, current)
        self._size, self._days = size, days
        self._duplicates = duplicates

    def windowed(self, stored: bytes, key: Any) -> Windowed[Any]:
        """Combine `key` with the window that is encoded in the backend key `stored`."""
        (start,) = INT64.unpack_from(stored, -12)
        if self._days is not None:
            return Windowed(key, *self._days.bounds(start))
        end = start + self._size
        # This runs for every update, and `tuple.__new__` is faster than `Windowed(...)`.
        return tuple.__new__(Windowed, (key, start, end if end < FOREVER else FOREVER))

    def entry(self, key: bytes, start_ms: int, flushed: bool = False) -> Entry | None:
        """Return the unexpired entry of `key` in the window at `start_ms`, or None.

        With `flushed`, updates that are still in the cache are ignored.
        """
        # An update that was delayed in a cache must still see the windows that were unexpired when
        # it was made. So a `flushed` read judges expiry as of the store's last `checkpoint`, which
        # follows a flush.
        if start_ms < (self.layout.oldest_at_checkpoint if flushed else self.layout.oldest):
            return None
        stored = self.layout.head(key, start_ms) + WINDOW_SUFFIX.pack(start_ms, 0)
        return self.cache.get_flushed(stored) if flushed else self._get(stored)

    def put(self, key: K, value: V | None, start_ms: int, timestamp: int | None = None) -> None:
        """Set a window's value. A store that retains duplicates appends instead.

        Args:
            key, start_ms: The window. A put to an expired window is ignored.
            value: None deletes, except where duplicates are retained.
            timestamp: By default the current record's.
        """
        sequence = 0
        self._write_time(start_ms)
        if self._duplicates:
            if value is None:
                return
            sequence = self.layout.sequence = (self.layout.sequence + 1) & 0x7FFFFFFF
        suffix = WINDOW_SUFFIX.pack(start_ms, sequence)
        self.write(self._key(key), suffix, value, self._write_time(timestamp), key)

    def get(self, key: K, start_ms: int) -> V | None:
        """Return the value of `key` in the window that starts at `start_ms`, or None."""
        if self._duplicates:
            return next((value for _, value in self.fetch(key, start_ms, start_ms)), None)
        return cast("V | None", value_of(self.entry(self._key(key), start_ms)))

    def fetch(
        self, key: K, from_ms: int = 0, to_ms: int = FOREVER, *, reverse: bool = False
    ) -> Iterator[tuple[Windowed[K], V]]:
        """Iterate over the (window, value) pairs of `key`, oldest first.

        Args:
            from_ms, to_ms: The range of the windows' starts, both included.
            reverse: Newest first.
        """
        return self._pairs(self.entries(self._key(key), from_ms, to_ms, reverse))

    def fetch_all(
        self,
        from_ms: int = 0,
        to_ms: int = FOREVER,
        *,
        first_key: K | None = None,
        last_key: K | None = None,
    ) -> Iterator[tuple[Windowed[K], V]]:
        """Iterate over the windows of many keys. Only each key's windows are in order.

        Args:
            from_ms, to_ms: The range of the windows' starts, both included.
            first_key, last_key: The range of keys, both included. None leaves that end open.
        """
        return self._every_key(from_ms, to_ms, first_key, last_key)

    def all(self) -> Iterator[tuple[Windowed[K], V]]:
        """Iterate over the unexpired windows of all keys."""
        return self.fetch_all()


class SessionStore(SegmentedStore[K, V]):
    """Values by key and session. Errors are those of `KeyValueStore`.

    Example:
        store = driver.store("visits")
        store.put(Windowed("ann", 100, 200), 3)
        assert store.find_sessions("ann", 150, 300) == [(Windowed("ann", 100, 200), 3)]
    """

    def windowed(self, stored: bytes, key: Any) -> Windowed[Any]:
        """Combine `key` with the session that is encoded in the backend key `stored`."""
        end, start = TWO_INT64.unpack(stored[-16:])
        return Windowed(key, start, end)

    def entry(self, session: Windowed[K], flushed: bool = False) -> Entry | None:
        """Return the entry of `session`, or None if it is missing or has expired.

        With `flushed`, updates that are still in the cache are ignored.
        """
        key, start, end = session
        if end < (self.layout.oldest_at_checkpoint if flushed else self.layout.oldest):
            return None
        stored = self.layout.head(self._key(key), end) + TWO_INT64.pack(end, start)
        return self.cache.get_flushed(stored) if flushed else self._get(stored)

    def put(self, session: Windowed[K], value: V | None) -> None:
        """Set the `value` of a `session`; None deletes."""
        key, start, end = session
        self.write(self._key(key), TWO_INT64.pack(end, start), value, self._write_time(end), key)

    def remove(self, session: Windowed[K]) -> None:
        """Delete a `session`."""
        self.put(session, None)

    def get(self, session: Windowed[K]) -> V | None:
        """Return the value of exactly this `session`, or None."""
        return cast("V | None", value_of(self.entry(session)))

    def find_sessions(
        self, key: K, earliest_end_ms: int, latest_start_ms: int, *, reverse: bool = False
    ) -> list[tuple[Windowed[K], V]]:
        """List the sessions of `key` that overlap a span, in order of their ends.

        Args:
            earliest_end_ms, latest_start_ms: The span, both included.
            reverse: Latest first.
        """
        found = self._pairs(self.entries(self._key(key), earliest_end_ms, FOREVER, reverse))
        return [(session, value) for session, value in found if session.start_ms <= latest_start_ms]

    def fetch(self, key: K, *, reverse: bool = False) -> Iterator[tuple[Windowed[K], V]]:
        """Iterate over the unexpired sessions of `key`, latest first with `reverse`."""
        return self._pairs(self.entries(self._key(key), 0, FOREVER, reverse))

    def all(
        self, *, first_key: K | None = None, last_key: K | None = None
    ) -> Iterator[tuple[Windowed[K], V]]:
        """Iterate over the unexpired sessions of all keys, or from `first_key` to `last_key`."""
        return self._every_key(0, FOREVER, first_key, last_key)
