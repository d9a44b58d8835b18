"""One store of one task: its committed storage, overlaid by the writes since the last commit.

The storage only ever holds committed state, together with the changelog offset that this state
reflects. So after a crash or an aborted transaction, the changelog is replayed from that offset,
and the store never needs a full restore.
"""

import json
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from sortedcontainers import SortedList

from barnabas.streams.errors import StorageError
from barnabas.streams.state.storage import Changes, KeyRange, Storage

_ENTRY_BYTES: Final = 150
"""The estimated memory overhead of one uncommitted write: a dict entry and two `bytes` objects."""


class Checkpoint(NamedTuple):
    """The position in its changelog up to which a store's committed contents are current."""

    topic_id: str
    """The changelog's topic id, which reveals if the topic was deleted and created again."""
    offsets: Mapping[int, int]
    """The next offset to apply, by partition. Only a global store has several."""
    written_ms: int

    def encode(self) -> bytes:
        """Return the checkpoint as JSON."""
        return json.dumps(self._asdict()).encode()

    @classmethod
    def decode(cls, data: bytes | None) -> Checkpoint:
        """Parse the result of `encode`. None gives the checkpoint of a store that has no commit."""
        if data is None:
            return cls("", {}, 0)
        found = json.loads(data)
        offsets = {int(partition): offset for partition, offset in found["offsets"].items()}
        return cls(found["topic_id"], offsets, found["written_ms"])


class LocalStore:
    """A `Backend` that holds writes in memory until `commit`. Reads see those writes.

    `open_storage(wipe)` must open the storage, first deleting its files if `wipe` is true.
    """

    def __init__(self, open_storage: Callable[[bool], Storage]) -> None:
        self._open = open_storage
        self._storage = open_storage(False)
        self.checkpoint = Checkpoint.decode(self._storage.checkpoint())
        self.failure: StorageError | None = None
        """The storage's last error. It is kept because a user's error handler may swallow it."""
        self.uncommitted_bytes = 0
        self._changes: dict[bytes, bytes | None] = {}
        self._order: SortedList[bytes] | None = None
        self._deleted: list[KeyRange] = []

    def get(self, key: bytes, /) -> bytes | None:
        """Return the value of `key`, or None. Uncommitted writes take priority over the storage."""
        if key in self._changes:
            return self._changes[key]
        if self._deleted and self._in_deleted_range(key):
            return None
        try:
            return self._storage.get(key)
        except StorageError as error:
            self.failure = error
            raise

    def _in_deleted_range(self, key: bytes) -> bool:
        return any(start <= key < stop for start, stop in self._deleted)

    def write(self, changes: Changes, /) -> None:
        """Add changes to the uncommitted writes. A value of None deletes its key."""
        mine, order = self._changes, self._order
        if order is not None:
            order.update([key for key in changes if key not in mine])
        mine.update(changes)
        content = sum(map(len, changes)) + sum(map(len, filter(None, changes.values())))
        self.uncommitted_bytes += content + _ENTRY_BYTES * len(changes)
        if order is not None:
            # Drop a tombstone if the storage does not have its key. Otherwise a store that is used
            # as a queue would scan past the same tombstones again and again.
            for key in [key for key, value in changes.items() if value is None]:
                del mine[key]
                if self.get(key) is None:
                    order.remove(key)
                else:
                    mine[key] = None

    def delete_range(self, start: bytes, stop: bytes, /) -> None:
        """Delete the entries with start <= key < stop. The storage changes at the next commit."""
        if start >= stop:
            return
        for key in [key for key in self._changes if start <= key < stop]:
            del self._changes[key]
            if self._order is not None:
                self._order.remove(key)
        if self._deleted:
            last_start, last_stop = self._deleted[-1]
            if last_start <= start <= last_stop:
                self._deleted.pop()
                start, stop = last_start, max(stop, last_stop)
        self._deleted.append((start, stop))
        self.uncommitted_bytes += _ENTRY_BYTES

    def scan(
        self, start: bytes, stop: bytes | None, limit: int, reverse: bool = False, /
    ) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` entries with start <= key < stop, or with `reverse` the last.

        The storage is read a page at a time, and the uncommitted changes are merged into each page.
        """
        if self._order is None:
            self._order = SortedList(self._changes)
        found: list[tuple[bytes, bytes]] = []
        page = limit
        while len(found) < limit:
            try:
                rows = self._storage.scan(start, stop, page, reverse)
            except StorageError as error:
                self.failure = error
                raise
            if len(rows) < page:
                found += self._merge(rows, start, stop, limit, reverse)
                break
            last, _ = rows[-1]
            if reverse:
                found += self._merge(rows, last, stop, limit, reverse)
                stop = last
            else:
                found += self._merge(rows, start, last + b"\0", limit, reverse)
                start = last + b"\0"
            page = max(page, min(page * 4, 1_024))
        return found[:limit]

    def _merge(
        self,
        rows: list[tuple[bytes, bytes]],
        start: bytes,
        stop: bytes | None,
        limit: int,
        reverse: bool,
    ) -> list[tuple[bytes, bytes]]:
        """Merge the uncommitted changes into `rows`, which are all the storage's rows in the range.

        Only the first `limit` entries of the result are certain to be correct.
        """
        assert self._order is not None
        if self._deleted:
            rows = [(key, value) for key, value in rows if not self._in_deleted_range(key)]
        merged = dict(rows)
        for key in self._order.irange(start, stop, (True, False), reverse):
            value = self._changes[key]
            if value is None:
                merged.pop(key, None)
                continue
            merged[key] = value
            limit -= 1
            if not limit:
                break
        return sorted(merged.items(), reverse=reverse)

    def commit(self, checkpoint: Checkpoint) -> None:
        """Write the changes and the checkpoint to storage, atomically."""
        try:
            self._storage.apply(self._deleted, self._changes, checkpoint.encode())
        except StorageError as error:
            self.failure = error
            raise
        self.checkpoint = checkpoint
        self.rollback()

    def rollback(self) -> None:
        """Forget the changes since the last commit."""
        self._changes, self._order, self._deleted = {}, None, []
        self.uncommitted_bytes = 0

    def wipe(self) -> None:
        """Delete the store's contents and its checkpoint, and open it again empty."""
        self.close()
        self.checkpoint = Checkpoint.decode(None)
        self.failure = StorageError("the store could not be created again")
        self._storage = self._open(True)
        self.failure = None

    def close(self) -> None:
        """Release the storage; uncommitted changes are lost."""
        self.rollback()
        self._storage.close()
