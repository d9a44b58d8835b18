"""How each kind of store arranges its entries in a backend.

A backend value is an int64 timestamp followed by the serialized value. A key-value store uses the
serialized keys as they are. The other kinds begin each key with a tag (`META`, `DATA` or `INDEX`),
so that their metadata and their time index can share the backend with the data.
"""

from collections.abc import Callable
from struct import Struct
from typing import Final

from barnabas.streams.topology.batches import InputBatch
from barnabas.streams.topology.serdes import INT64
from barnabas.streams.topology.state.backend import Backend

META: Final = b"\x00"
DATA: Final = 1
INDEX: Final = 2
SEGMENT_HEAD: Final = Struct(">BqI")
"""The start of a window's backend key: the tag, the segment and the length of the user's key.

The changelog's key follows it.
"""
TAGGED: Final = Struct(">Bq")
_META: Final = Struct(">qqq")
_MIN_SEGMENT_MS: Final = 60_000
LINGER_MS: Final = 10_000
"""How long expired entries are kept before they are deleted.

When a record is slightly late, a join looks among these entries to see whether the record has
really missed a match.
"""

Changes = dict[bytes, bytes | None]


def successor(prefix: bytes) -> bytes | None:
    """Return the smallest key after all keys that begin with `prefix`, or None if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else None


class KeyLayout:
    """The layout of a key-value store."""

    head_bytes = 0
    """The length of the prefix that a backend key has in front of the changelog's key."""

    def __init__(self, backend: Backend) -> None:
        self.backend = backend

    def write(self, changes: Changes) -> None:
        """Apply changes to the backend."""
        self.backend.write(changes)

    def checkpoint(self) -> None:
        """Save metadata and delete what has expired."""

    def restore(self, batch: InputBatch) -> None:
        """Apply changelog records."""
        pack = INT64.pack
        rows = zip(batch.keys, batch.values, batch.timestamps, strict=True)
        self.backend.write(
            {k: None if v is None else pack(t) + v for k, v, t in rows if k is not None}
        )


class SegmentedLayout(KeyLayout):
    """The layout of window and session stores.

    Entries are grouped into segments of time, so that one range delete removes the expired ones. A
    changelog key is the user's key and a suffix. The suffix begins with the entry's time as an
    int64, which is a window's start or a session's end.
    """

    head_bytes = SEGMENT_HEAD.size

    def __init__(
        self,
        backend: Backend,
        suffix_bytes: int,
        retention: int,
        indexed: bool,
        horizon: Callable[[], int],
    ) -> None:
        """Entries expire relative to the newest entry or to `horizon()`, whichever is earlier.

        The newest entry alone is not enough, because older records may still arrive. They can come
        from a slower upstream task, or be processed again after a crash.
        """
        super().__init__(backend)
        self.suffix_bytes = suffix_bytes
        self.retention = max(retention, 1)
        self._indexed = indexed
        self._saved = backend.get(META)
        # The segment width is saved with the data, so that entries are still found after the
        # retention has changed.
        fresh = (-1, 0, max(retention // 2, _MIN_SEGMENT_MS))
        self.time, self.sequence, self.width = _META.unpack(self._saved) if self._saved else fresh
        self.horizon = horizon
        self.oldest_at_checkpoint = self.oldest

    @property
    def oldest(self) -> int:
        """The earliest time that has not expired."""
        horizon = self.horizon()
        oldest: int = (horizon if horizon < self.time else self.time) - self.retention + 1
        return oldest if oldest > 0 else 0

    def _first_segment(self, oldest: int) -> int:
        return max(oldest - LINGER_MS, 0) // int(self.width)

    def head(self, key: bytes, time: int) -> bytes:
        """Return the backend key for a user's key at `time`, without the suffix."""
        return SEGMENT_HEAD.pack(DATA, time // self.width, len(key)) + key

    def stored_key(self, logged: bytes) -> tuple[bytes, int]:
        """Convert a changelog key to its backend key, and also return the entry's time."""
        length = len(logged) - self.suffix_bytes
        (time,) = INT64.unpack_from(logged, length)
        return SEGMENT_HEAD.pack(DATA, time // self.width, length) + logged, time

    def write(self, changes: Changes) -> None:
        """Apply changes, and update the time index if the store has one."""
        if self._indexed:
            tag, size = bytes([INDEX]), self.suffix_bytes
            changes = changes | {
                tag + key[-size:][:8] + key[self.head_bytes :]: None if value is None else b""
                for key, value in changes.items()
            }
        self.backend.write(changes)

    def checkpoint(self) -> None:
        """Save the layout's metadata, and delete the segments that have expired."""
        meta = _META.pack(self.time, self.sequence, self.width)
        if meta != self._saved and self.time >= 0:
            self.backend.write({META: meta})
            self._saved = meta
        before, self.oldest_at_checkpoint = self.oldest_at_checkpoint, self.oldest
        if (first := self._first_segment(self.oldest_at_checkpoint)) > self._first_segment(before):
            self.backend.delete_range(TAGGED.pack(DATA, 0), TAGGED.pack(DATA, first))
            if self._indexed:
                stop = TAGGED.pack(INDEX, first * self.width)
                self.backend.delete_range(TAGGED.pack(INDEX, 0), stop)

    def restore(self, batch: InputBatch) -> None:
        """Apply changelog records, skipping those whose segments have expired."""
        changes: Changes = {}
        floor = self._first_segment(self.oldest) * self.width
        for key, value, timestamp in zip(batch.keys, batch.values, batch.timestamps, strict=True):
            if key is None:
                continue
            stored, time = self.stored_key(key)
            if time > self.time:
                self.time = time
            if self.suffix_bytes == 12 and key[-4:] != b"\0\0\0\0":
                self.sequence = int.from_bytes(key[-4:])
            if time >= floor:
                changes[stored] = None if value is None else INT64.pack(timestamp) + value
        self.write(changes)
        self.checkpoint()
