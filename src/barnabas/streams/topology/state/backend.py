"""The ordered byte store under every typed store, and its in-memory form."""

from collections.abc import Mapping
from itertools import islice
from typing import Protocol

from sortedcontainers import SortedList


class Backend(Protocol):
    """A byte store whose keys are in unsigned byte order. Reads also see uncommitted writes."""

    def get(self, key: bytes, /) -> bytes | None:
        """Return the value of `key`, or None."""
        ...

    def write(self, changes: Mapping[bytes, bytes | None], /) -> None:
        """Put each value; None deletes its key."""
        ...

    def scan(
        self, start: bytes, stop: bytes | None, limit: int, reverse: bool = False, /
    ) -> list[tuple[bytes, bytes]]:
        """Return the first `limit` entries with start <= key < stop, or with `reverse` the last.

        A `stop` of None means that there is no upper bound.
        """
        ...

    def delete_range(self, start: bytes, stop: bytes, /) -> None:
        """Delete the entries with start <= key < stop. Used to drop expired windows."""
        ...


class MemoryBackend:
    """A `Backend` in a dict. The keys are sorted only once a scan needs their order."""

    def __init__(self) -> None:
        self._data: dict[bytes, bytes] = {}
        self._order: SortedList[bytes] | None = None

    def __len__(self) -> int:
        return len(self._data)

    def get(self, key: bytes, /) -> bytes | None:
        """Return the value of `key`, or None."""
        return self._data.get(key)

    def write(self, changes: Mapping[bytes, bytes | None], /) -> None:
        """Put each value. None deletes its key."""
        data, order = self._data, self._order
        for key, value in changes.items():
            if value is not None:
                if order is not None and key not in data:
                    order.add(key)
                data[key] = value
            elif data.pop(key, None) is not None and order is not None:
                order.remove(key)

    def scan(
        self, start: bytes, stop: bytes | None, limit: int, reverse: bool = False, /
    ) -> list[tuple[bytes, bytes]]:
        """Return up to `limit` entries with start <= key < stop, as `Backend.scan` describes."""
        if self._order is None:
            self._order = SortedList(self._data)
        keys = self._order.irange(start, stop, (True, False), reverse)
        return [(key, self._data[key]) for key in islice(keys, limit)]

    def delete_range(self, start: bytes, stop: bytes, /) -> None:
        """Delete the entries with start <= key < stop."""
        if self._order is None:
            doomed = [key for key in self._data if start <= key < stop]
        else:
            doomed = list(self._order.irange(start, stop, (True, False)))
        self.write(dict.fromkeys(doomed))
