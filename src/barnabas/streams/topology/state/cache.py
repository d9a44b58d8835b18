"""The write-back cache, which merges a key's updates until they are flushed.

However often a key is updated between two flushes, the backend, the changelog and the *listener*
get only its last value. The listener is the step that forwards a table's updates downstream.

A key is in one of three states:

  State     Held in   Meaning
  --------  --------  -----------------------------------------------------------
  uncached  -         Only the backend knows the value.
  clean     `_clean`  The cache has the backend's value, or knows that it has none.
  dirty     `_dirty`  The cache has a newer value or a delete, not yet flushed.

`get` makes an uncached key clean, and `put` makes any key dirty. `flush` makes the dirty keys
clean, and `evict` makes clean keys uncached. The executor flushes before each commit and when the
caches are too large. It also flushes after each record if a later step needs every update.

Invariants:

- A key is never both clean and dirty, and a dirty key is never evicted.
- Dirty entries are flushed in the order of their last updates. The listener sees each with the
  topic, offset and headers of the record that last set it.
- A step never shares a mutable object with the cache. Results are therefore the same whether an
  entry was cached, evicted or restored. `put` serializes a mutable value, and every `get`
  deserializes it. Small, flat JSON values are copied instead, which has the same effect. The only
  exception is the fast path `Cache.folder`, which may pass the cached object to an aggregation's
  function.
"""

from collections.abc import Callable, Iterator
from heapq import merge
from itertools import islice
from typing import Any, Final, Protocol, TypeAlias

from sortedcontainers import SortedList

from barnabas.context_variables import run_isolated
from barnabas.records.kernels.json_values import is_plain
from barnabas.records.record import Headers
from barnabas.streams.topology.batches import OutputBatch
from barnabas.streams.topology.errors import ProgramError, fails_any_record
from barnabas.streams.topology.functions import finished
from barnabas.streams.topology.rows import OFFSET, Change, Entry, Row, Stored
from barnabas.streams.topology.serdes import INT64, Codec
from barnabas.streams.topology.state.layouts import Changes, KeyLayout
from barnabas.streams.topology.windows import FOREVER

_Clean: TypeAlias = tuple[Any, int, bytes | None]
"""A clean entry: the value, its timestamp and its bytes.

The value is None if only the bytes are cached, and the bytes are None if only the value is. Both
are None if the key has no value.
"""

_Dirty: TypeAlias = tuple[Any, int, bytes | None, Any, Headers, str | None, int]
"""A dirty entry, which begins with the three fields of `_Clean`.

The other fields are the key object, and the headers, topic and offset of the record that set it.
"""

Listener: TypeAlias = Callable[[Any, Change, int], object]

_ABSENT: Final[_Clean] = (None, -1, None)
_NOT_DIRTY: Final[_Dirty] = (None, -1, None, None, (), None, -1)
_IMMUTABLE: Final = frozenset({int, str, bytes, type(None)})
"""Values of these types are cached as objects. A float is not, since a serde may round it."""
_COPIED: Final = frozenset({dict, list})
_MAX_COPIED: Final = 16
"""The most items in a dict or list that is cached as a copy. Longer ones are cached as bytes.

The memory that a longer one takes is hard to estimate from its serialized size.
"""
_PAGE: Final = 256
_ENTRY_OVERHEAD: Final = 250


class CurrentRecord(Protocol):
    """The parts of the task's current record that a store needs. `Task` implements this."""

    topic: str | None
    row: Row
    headers: Headers
    stored: Stored | None
    timestamp: int


class Cache:
    """The cache of one store, in front of its backend and its changelog. Keys are backend keys.

    With caching off, every `put` is immediately written, logged and passed to the listener.
    """

    def __init__(
        self,
        name: str,
        layout: KeyLayout,
        values: Codec,
        changelog: OutputBatch | None,
        current: CurrentRecord,
        caching: bool,
    ) -> None:
        self.name = name
        self.layout = layout
        self.values = values
        self.listener: Listener | None = None
        self.send_old = False
        self.listener_key: Callable[[bytes, Any], Any] | None = None
        """Builds the listener's key from the backend key and the `key_object` of `put`."""
        self.log_headers: Headers = ()
        self.max_dirty = FOREVER
        self.on_full: Callable[[], None] = lambda: None
        """Called when more than `max_dirty` keys are dirty, to ask for a flush."""
        self._backend = layout.backend
        self._changelog = changelog
        self._current = current
        self._caching = caching
        self._dirty: dict[bytes, _Dirty] = {}  # ordered by last update
        self._clean: dict[bytes, _Clean] = {}
        self._dirty_order: SortedList[bytes] | None = None
        self._mean_bytes = 0.0
        self._copies = values.is_plain_json
        self._unwritten: Changes = {}
        """Changes that a flush in progress has not yet written. Reads must include them."""

    def get(self, key: bytes) -> Entry | None:
        """Return the current entry of `key`, or None."""
        if (dirty := self._dirty.get(key)) is not None:
            value, timestamp, data, _, _, _, _ = dirty
        else:
            if (clean := self._clean.get(key)) is None:
                clean = self._read(key)
                if self._caching:
                    self._clean[key] = clean
            value, timestamp, data = clean
        if value is not None:
            return value.copy() if type(value) in _COPIED else value, timestamp
        return None if data is None else (self.values.decode(data), timestamp)

    def get_flushed(self, key: bytes) -> Entry | None:
        """Return the entry as the listener last saw it, ignoring any unflushed update."""
        return self._opened(*self._read(key)) if key in self._dirty else Cache.get(self, key)

    def peek(self, key: bytes) -> Entry | None:
        """Return the current entry of `key` without adding it to the cache."""
        value, timestamp, data, *_ = self._dirty.get(key) or self._read(key)
        return self._opened(value, timestamp, data)

    def put(self, key: bytes, value: Any, timestamp: int, key_object: Any = None) -> None:
        """Set a value. None deletes the key. `key_object` is the key that the listener gets."""
        if not self._caching:
            self._write_through(key, value, timestamp, key_object)
            return
        dirty, now, data = self._dirty, self._current, None
        if (kind := type(value)) not in _IMMUTABLE:
            if (
                not self._copies
                or (kind in _COPIED and len(value) > _MAX_COPIED)
                or not is_plain(value, 1)
            ):
                value, data = None, self._encoded(value)
            elif kind in _COPIED:
                value = value.copy()
        if dirty.pop(key, None) is None:
            self._clean.pop(key, None)
            if len(dirty) >= self.max_dirty:
                self.on_full()
            if self._dirty_order is not None:
                self._dirty_order.add(key)
        dirty[key] = (value, timestamp, data, key_object, now.headers, now.topic, now.row[OFFSET])

    def folder(
        self,
        add: Callable[[Any, Any, Any], Any],
        result_time: Callable[[int, int], int],
        *,
        survives_errors: bool,
    ) -> Callable[[bytes, Any, Any, int], bool]:
        """Return a fast path for aggregations, which does `get`, `add` and `put` in one call.

        The returned function handles only an entry that is dirty and cached as an object. It
        replaces the value with `add(key, value, so_far)`, and returns True. For any other entry it
        does nothing, and returns False.

        `add` normally gets the cache's own object. If the task `survives_errors`, it gets a copy,
        because a call that fails may already have changed its argument.
        """
        dirty, now, put = self._dirty, self._current, self.put

        def fold(stored: bytes, key: Any, value: Any, time: int) -> bool:
            total, updated, _, _, _, _, _ = dirty.get(stored) or _NOT_DIRTY
            if total is None:
                return False
            if survives_errors and type(total) in _COPIED:
                total = total.copy()
            total = add(key, value, total)
            if time < updated:
                time = result_time(time, updated)
            if (kind := type(total)) is not int:
                if not (
                    kind in _COPIED
                    and self._copies
                    and len(total) <= _MAX_COPIED
                    and is_plain(total, 1)
                ):
                    put(stored, total, time, key)
                    return True
                total = total.copy()
            del dirty[stored]
            dirty[stored] = (total, time, None, key, now.headers, now.topic, now.row[OFFSET])
            return True

        return fold

    def scan(
        self, start: bytes, stop: bytes | None, reverse: bool = False
    ) -> Iterator[tuple[bytes, Entry]]:
        """Yield the entries with start <= key < stop. The caller may write while it iterates."""
        self._write()
        if self._dirty_order is None:
            self._dirty_order = SortedList(self._dirty)
        while True:
            page = self._backend.scan(start, stop, _PAGE, reverse)
            if not self._dirty and len(page) < _PAGE:
                for key, data in page:
                    yield key, self._entry(data)
                return
            keys = [key for key, _ in page]
            pending = self._dirty_order.irange(start, stop, (True, False), reverse)
            if unwritten := list(islice(pending, _PAGE)):
                keys = list(dict.fromkeys(merge(keys, unwritten, reverse=reverse)))[:_PAGE]
            stored = dict(page)
            found = [
                (key, Cache.peek(self, key) if key in self._dirty else self._entry(stored[key]))
                for key in keys
            ]
            yield from ((key, entry) for key, entry in found if entry is not None)
            if len(keys) < _PAGE:
                return
            start, stop = (start, keys[-1]) if reverse else (keys[-1] + b"\0", stop)

    def first_key(self, start: bytes, stop: bytes) -> bytes | None:
        """Return the first key with start <= key < stop. It may have an unflushed delete."""
        self._write()
        if self._dirty_order is None:
            self._dirty_order = SortedList(self._dirty)
        pending = islice(self._dirty_order.irange(start, stop, (True, False)), 1)
        stored = (key for key, _ in self._backend.scan(start, stop, 1, False))
        return min((*pending, *stored), default=None)

    @property
    def dirty(self) -> int:
        """How many entries a flush has to write."""
        return len(self._dirty)

    def flush(self) -> None:
        """Write, log and forward the dirty entries, oldest update first."""
        dirty, clean, current = self._dirty, self._clean, self._current
        if not dirty:
            return
        saved = current.topic, current.row, current.headers, current.stored
        for key in list(dirty):
            value, timestamp, data, key_object, headers, topic, offset = dirty.pop(key)
            if self._dirty_order is not None:
                self._dirty_order.remove(key)
            clean[key] = (value, timestamp, data)
            if data is None:
                data = self._encoded(value)
            old = self._backend.get(key) if data is None or self.send_old else None
            if data is None and old is None:
                continue
            self._unwritten[key] = self._logged(key, data, timestamp)
            if self.listener is not None:
                current.topic, current.headers = topic, headers
                current.row = (offset, None, None, timestamp, headers, None, None, None, timestamp)
                current.stored = key[self.layout.head_bytes :], data
                new = value.copy() if type(value) in _COPIED else self.values.load(data)
                self._notify(key, key_object, new, old, timestamp)
        current.topic, current.row, current.headers, current.stored = saved
        self._write()

    def _write(self) -> None:
        if self._unwritten:
            changes, self._unwritten = self._unwritten, {}
            self.layout.write(changes)

    def checkpoint(self) -> None:
        """Save the store's metadata and delete expired entries. Call it after a flush."""
        self.layout.checkpoint()

    def size_bytes(self) -> int:
        """Estimate the cache's memory from the sizes of recently read and written values."""
        if self._dirty:
            newest = next(reversed(self._dirty))
            value, _, data, *_ = self._dirty[newest]
            self._measure(len(newest) + len(data or self._encoded(value) or b""))
        each = _ENTRY_OVERHEAD * (1 + self._copies) + 2 * self._mean_bytes
        return int((len(self._dirty) + len(self._clean)) * each)

    def evict(self, share: float) -> None:
        """Evict the fraction `share` of the clean entries, starting with those cached first."""
        self._clean = dict(islice(self._clean.items(), round(len(self._clean) * share), None))

    def _write_through(self, key: bytes, value: Any, timestamp: int, key_object: Any) -> None:
        data = self._encoded(value)
        old = self._backend.get(key) if self.send_old else None
        self.layout.write({key: self._logged(key, data, timestamp)})
        if self.listener is not None:
            self._notify(key, key_object, self.values.load(data), old, timestamp)

    def _logged(self, key: bytes, data: bytes | None, timestamp: int) -> bytes | None:
        """Append an update to the changelog, and return its value in the backend's format."""
        if self._changelog is not None:
            headers = () if data is None else self.log_headers
            self._changelog.append(key[self.layout.head_bytes :], data, timestamp, headers)
        return None if data is None else INT64.pack(timestamp) + data

    def _notify(self, key: bytes, key_object: Any, new: Any, old: bytes | None, time: int) -> None:
        if self.listener is not None:
            if self.listener_key is not None:
                key_object = self.listener_key(key, key_object)
            previous = self.values.decode(old[8:]) if old and self.send_old else None
            run_isolated(self.listener, key_object, (new, previous, True), time)

    def _encoded(self, value: Any) -> bytes | None:
        if value is None:
            return None
        try:
            data = self.values.encode(value)
        except Exception as error:
            if fails_any_record(error):
                raise
            finished(f"The function that fills store {self.name!r}", value)
            raise ProgramError(
                f"Store {self.name!r} cannot serialize a {type(value).__name__}: {error}. "
                "Give the step that fills it a serde that fits, with value=."
            ) from error
        self._mean_bytes += (len(data) - self._mean_bytes) / 64
        return data

    def _measure(self, size: int) -> None:
        self._mean_bytes += (size - self._mean_bytes) / (8 if self._mean_bytes > size else 2)

    def _read(self, key: bytes) -> _Clean:
        data = self._unwritten[key] if key in self._unwritten else self._backend.get(key)
        if data is None:
            return _ABSENT
        self._mean_bytes += (len(data) - self._mean_bytes) / 64
        return None, INT64.unpack_from(data)[0], data[8:]

    def _opened(self, value: Any, timestamp: int, data: bytes | None) -> Entry | None:
        if value is not None:
            return value.copy() if type(value) in _COPIED else value, timestamp
        return None if data is None else (self.values.decode(data), timestamp)

    def _entry(self, data: bytes) -> Entry:
        return self.values.decode(data[8:]), INT64.unpack_from(data)[0]
