"""The versioned store: each key's values over time, for lookups as of a timestamp.

A key's *latest* version is normally its newest. But in a table, a version that is far ahead of the
wall clock must not hide the updates that follow it. Such an update is *pinned* as the latest: an
entry with the suffix `_END` holds its timestamp, and a header carries that through the changelog.
"""

from collections.abc import Callable, Iterator
from struct import Struct
from typing import Any, Final, Generic, NamedTuple, TypeVar

from barnabas.records.record import Headers
from barnabas.streams.topology.batches import InputBatch, OutputBatch
from barnabas.streams.topology.rows import NO_ENTRY, Entry, value_of
from barnabas.streams.topology.serdes import INT64, Codec
from barnabas.streams.topology.state.backend import Backend
from barnabas.streams.topology.state.cache import CurrentRecord, Listener
from barnabas.streams.topology.state.layouts import DATA, META, Changes
from barnabas.streams.topology.state.stores import StateStore
from barnabas.streams.topology.windows import FOREVER

K = TypeVar("K")
V = TypeVar("V")

_HEAD: Final = Struct(">BI")
_TOMBSTONE: Final = b"\x00"
_END: Final = b"\x80"
"""A key suffix that sorts after every timestamp. It is the upper bound for scans of one key."""
_PIN_HEADER: Final = "__barnabas.latest"


class VersionedRecord(NamedTuple, Generic[V]):
    """A value, valid from `timestamp` until `valid_to`, which is None for the latest."""

    value: V
    timestamp: int
    valid_to: int | None = None


def _head(key: bytes) -> bytes:
    return _HEAD.pack(DATA, len(key)) + key


def _stored(data: bytes | None) -> bytes:
    return _TOMBSTONE if data is None else b"\x01" + data


def _store_time(backend: Backend) -> int:
    saved = backend.get(META)
    return -1 if saved is None else int(INT64.unpack(saved)[0])


def restore_versions(backend: Backend, batch: InputBatch) -> None:
    """Apply changelog records."""
    rows = zip(batch.keys, batch.values, batch.timestamps, strict=True)
    changes: Changes = {_head(k) + INT64.pack(t): _stored(v) for k, v, t in rows if k is not None}
    for key, headers in zip(batch.keys, batch.headers, strict=True):
        if key is not None and headers and headers[-1][0] == _PIN_HEADER:
            changes[_head(key) + _END] = headers[-1][1]
    if changes:
        changes[META] = INT64.pack(max(_store_time(backend), *batch.timestamps))
        backend.write(changes)


class Versions:
    """The storage of a versioned store, which has an entry for each serialized key and timestamp.

    It offers the methods of `Cache` that tables use, but writes directly to the backend.
    """

    def __init__(
        self,
        backend: Backend,
        values: Codec,
        changelog: OutputBatch | None,
        history_ms: int,
    ) -> None:
        self.values = values
        self.listener: Listener | None = None
        self.send_old = False
        self._backend = backend
        self._changelog = changelog
        self._history_ms = history_ms
        self._time = _store_time(backend)
        self.horizon: Callable[[], int] = lambda: FOREVER
        """Returns the watermark by which old versions expire."""
        self.present: Callable[[], int] = lambda: FOREVER
        """Returns the latest plausible timestamp. A version after it counts as in the future."""

    @property
    def _horizon(self) -> int:
        return min(self._time, self.horizon()) - self._history_ms

    def get(self, key: bytes) -> Entry | None:
        """Return the latest version of `key`, or None."""
        found, _ = self._latest(_head(key))
        return self._entry(*found[0]) if found else None

    get_flushed = get

    def _latest(self, head: bytes) -> tuple[list[tuple[bytes, bytes]], bool]:
        """Return a list that has the latest version or nothing, and whether that is pinned."""
        found = self._backend.scan(head, head + _END + b"\0", 1, True)
        if found and found[0][0] == head + _END:
            return self._backend.scan(head, head + found[0][1] + b"\0", 1, True), True
        return found, False

    def next_time(self, key: bytes, timestamp: int) -> int:
        """Return the first time, `timestamp` or later, at which a put would become the latest."""
        head, present = _head(key), self.present()
        stop = INT64.pack(present + 1) if timestamp <= present < FOREVER else _END
        found = self._backend.scan(head, head + stop, 1, True)
        return max(timestamp, self._horizon, *(int.from_bytes(k[-8:]) for k, _ in found))

    def get_as_of(self, key: bytes, timestamp: int) -> Entry | None:
        """Return the version of `key` that was valid at `timestamp`, or None.

        For a time before the retained history, only the key's latest version can be returned, and
        only if it was already valid then.
        """
        if timestamp < max(self._horizon, 0) or timestamp >= FOREVER:
            latest = self.get(key)
            _, since = latest or NO_ENTRY
            return latest if since <= timestamp else None
        return self._newest(_head(key), INT64.pack(timestamp + 1))

    def has_forgotten(self, key: bytes, timestamp: int) -> bool:
        """Whether the version at `timestamp` may have expired, so `get_as_of` can miss it."""
        if self.accepts(timestamp):
            return False
        head = _head(key)
        return bool(self._backend.scan(head + INT64.pack(timestamp + 1), head + _END, 1, False))

    def accepts(self, timestamp: int) -> bool:
        """Whether a put with this timestamp is within the history retention."""
        return timestamp >= self._horizon

    def put(self, key: bytes, value: Any, timestamp: int, key_object: Any = None) -> None:
        """Add a version, unless it is too old."""
        if not self.accepts(timestamp):
            return
        head, data = _head(key), self.values.dump(value)
        stored = head + INT64.pack(timestamp)
        newest, pinned = self._latest(head)
        in_order = not newest or newest[0][0] <= stored
        latest = in_order or (
            INT64.unpack(newest[0][0][-8:])[0] > self.present()
            and self.next_time(key, timestamp) == timestamp
        )
        changes: Changes = {stored: _stored(data)}
        headers: Headers = ()
        if latest and (pinned or not in_order):
            hidden = self._backend.scan(stored + b"\0", head + _END, 1, False)
            pin = changes[head + _END] = stored[-8:] if hidden else None
            headers = ((_PIN_HEADER, pin),)
        if timestamp > self._time:
            self._time = timestamp
            changes[META] = INT64.pack(timestamp)
        self._backend.write(changes)
        if newest and (horizon := self._horizon) > 0:
            # Of the versions before the retained history, only the last can still be the result of
            # a lookup. Delete the others.
            old = self._backend.scan(head, head + INT64.pack(horizon + 1), 64, False)
            if len(old) > 1:
                self._backend.write({version: None for version, _ in old[:-1]})
        if self._changelog is not None:
            self._changelog.append(key, data, timestamp, headers)
        if self.listener is not None:
            previous = self._entry(*newest[0]) if newest and self.send_old else None
            change = self.values.load(data), value_of(previous), latest
            self.listener(key_object, change, timestamp)

    def history(self, key: bytes) -> Iterator[VersionedRecord[Any]]:
        """Yield the retained versions of `key`, newest first."""
        head = _head(key)
        stop, valid_to = head + _END, None
        while page := self._backend.scan(head, stop, 256, True):
            for stop, data in page:
                if valid_to is not None and not self.accepts(valid_to - 1):
                    return
                if (entry := self._entry(stop, data)) is not None:
                    yield VersionedRecord(*entry, valid_to)
                (valid_to,) = INT64.unpack(stop[-8:])

    def _newest(self, head: bytes, before: bytes) -> Entry | None:
        found = self._backend.scan(head, head + before, 1, True)
        return self._entry(*found[0]) if found else None

    def _entry(self, stored: bytes, data: bytes) -> Entry | None:
        if data == _TOMBSTONE:
            return None
        return self.values.decode(data[1:]), INT64.unpack(stored[-8:])[0]


class VersionedStore(StateStore, Generic[K, V]):
    """Values by key and time. Errors are those of `KeyValueStore`.

    Example:
        store = driver.store("prices")
        store.put("tea", 3, timestamp=100)
        store.put("tea", 4, timestamp=200)
        assert store.get("tea", as_of_ms=150).value == 3
    """

    def __init__(
        self, name: str, versions: Versions, keys: Codec, current: CurrentRecord | None
    ) -> None:
        super().__init__(name, keys, current)
        self.versions = versions

    def get(self, key: K, as_of_ms: int = FOREVER) -> VersionedRecord[V] | None:
        """Return the version of `key` at `as_of_ms`, or None. Its `valid_to` is not filled in."""
        entry = self.versions.get_as_of(self._key(key), as_of_ms)
        return None if entry is None else VersionedRecord(*entry)

    def put(self, key: K, value: V | None, timestamp: int | None = None) -> bool:
        """Add a version of `key`. Return False if it is older than the history retention.

        Args:
            value: None is a tombstone.
            timestamp: By default the current record's.
        """
        timestamp = self._write_time(timestamp)
        accepted = self.versions.accepts(timestamp)
        self.versions.put(self._key(key), value, timestamp, key)
        return accepted

    def delete(self, key: K, timestamp: int | None = None) -> VersionedRecord[V] | None:
        """Add a tombstone for `key` at `timestamp`, and return the version that it ends."""
        old = self.get(key, self._write_time(timestamp))
        return old if self.put(key, None, timestamp) else None

    def history(self, key: K, from_ms: int = 0, to_ms: int = FOREVER) -> list[VersionedRecord[V]]:
        """List the versions of `key` valid between `from_ms` and `to_ms`, oldest first."""
        return [
            version
            for version in self.versions.history(self._key(key))
            if version.timestamp <= to_ms and (version.valid_to or FOREVER) > from_ms
        ][::-1]
