"""The interface for storing a store's committed contents together with its checkpoint."""

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, TypeAlias

from barnabas.streams.topology.state.backend import MemoryBackend

Changes: TypeAlias = Mapping[bytes, bytes | None]
KeyRange: TypeAlias = tuple[bytes, bytes]


class Storage(Protocol):
    """A key-value store of bytes, ordered by key. Any method may raise `StorageError`."""

    def get(self, key: bytes, /) -> bytes | None:
        """Return the value of `key`, or None."""

    def scan(
        self, start: bytes, stop: bytes | None, limit: int, reverse: bool = False, /
    ) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` entries with start <= key < stop, or with `reverse` the last.

        A `stop` of None means that there is no upper bound.
        """

    def apply(self, deleted: Sequence[KeyRange], changes: Changes, checkpoint: bytes) -> None:
        """Delete the ranges, then make the changes and set the checkpoint, all atomically."""

    def checkpoint(self) -> bytes | None:
        """Return the checkpoint of the last `apply`, or None if there was none."""

    def close(self) -> None:
        """Release the storage's files."""


StorageEngine: TypeAlias = Callable[[str], Storage]
"""Opens or creates persistent storage in a directory."""


class MemoryStorage(MemoryBackend):
    """A `Storage` in memory, whose contents are lost when the process ends."""

    _checkpoint: bytes | None = None

    def apply(self, deleted: Sequence[KeyRange], changes: Changes, checkpoint: bytes) -> None:
        """Delete the ranges, then make the changes and set the checkpoint."""
        for start, stop in deleted:
            self.delete_range(start, stop)
        self.write(changes)
        self._checkpoint = checkpoint

    def checkpoint(self) -> bytes | None:
        """Return the checkpoint of the last `apply`, or None if there was none."""
        return self._checkpoint

    def close(self) -> None:
        """There is nothing to release."""
