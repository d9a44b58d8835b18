"""Finds deleted documents that a late request has brought back. No I/O.

A request that got no response may still be applied. The server refuses its outdated writes, but it
remembers the version of a deleted document only for `index.gc_deletes`. So if the task deletes a
document that such a request would write, it keeps reading that document, and repeats the delete if
the request's content appears. Any other content is from another writer, and stays.
"""

from collections.abc import Container, Iterable
from itertools import islice
from typing import Final

from barnabas.connect.connectors.opensearch.documents import Write

_WATCH_MS: Final = 3_600_000
_MAX_DOCUMENTS: Final = 100_000
_READS_AT_ONCE: Final = 500


class LateWrites:
    """The writes that may still arrive. Each watched delete is its document's latest write."""

    def __init__(self) -> None:
        self._hashes: dict[tuple[str, str], set[int]] = {}
        self._deletes: dict[tuple[str, str], Write] = {}
        self._until_ms = 0

    def expect(self, writes: Iterable[Write], now_ms: int) -> None:
        """Note the writes of a request that got no response."""
        self._until_ms = now_ms + _WATCH_MS
        for write in writes:
            self._hashes.setdefault(write.place, set()).add(hash(write.source))
        for place in list(self._hashes)[:-_MAX_DOCUMENTS]:
            del self._hashes[place]
            self._deletes.pop(place, None)

    def follow(self, writes: Iterable[Write]) -> None:
        """Note writes that the server has applied."""
        for write in writes if self._hashes else ():
            self._deletes.pop(write.place, None)
            if write.action == "delete" and write.place in self._hashes:
                self._deletes[write.place] = write

    def to_check(self, now_ms: int) -> list[Write]:
        """Return the next deletes to verify. If there are many, they take turns."""
        if now_ms >= self._until_ms:
            self._hashes, self._deletes = {}, {}
        due = [self._deletes.pop(place) for place in list(islice(self._deletes, _READS_AT_ONCE))]
        self.follow(due)
        return due

    def has_undone(self, delete: Write, source: bytes) -> bool:
        """Whether a late write has stored `source` in the place of a deleted document."""
        return bool(source) and hash(source) in self._hashes[delete.place]

    def forget(self, partitions: Container[object]) -> None:
        """Stop watching the deletes of revoked partitions, which another task may overwrite."""
        self._deletes = {
            at: each for at, each in self._deletes.items() if each.record.origin not in partitions
        }
