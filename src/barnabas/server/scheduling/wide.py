"""A dict for ten thousands of entries, which never takes long to grow."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, MutableMapping
from typing import Any, Final, TypeVar

#: A plain dict that grows beyond eighty thousand entries takes up to five milliseconds at once, most of
#: them for fresh memory.
PARTS: Final = 32
#: Addresses as hashes have no lower bits.
SHIFT: Final = 6
#: Up to so many entries it takes less than half a millisecond.
NARROW: Final = 10_000

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class Wide(MutableMapping[K, V]):
    """Keeps its order, as a dict does; only the last entry can be taken out."""

    __slots__ = ("_keys", "_parts")

    def __init__(self) -> None:
        self._keys: list[K] = []
        self._parts: defaultdict[int, dict[K, V]] = defaultdict(dict)

    def __getitem__(self, key: K) -> V:
        return self._parts[(hash(key) >> SHIFT) % PARTS][key]

    def __contains__(self, key: object) -> bool:
        return key in self._parts[(hash(key) >> SHIFT) % PARTS]

    def __setitem__(self, key: K, value: V) -> None:
        part = self._parts[(hash(key) >> SHIFT) % PARTS]
        if key not in part:
            self._keys.append(key)
        part[key] = value

    def __delitem__(self, key: K) -> None:
        if not self._keys or self._keys[-1] != key:
            raise KeyError(key)
        del self._parts[(hash(key) >> SHIFT) % PARTS][self._keys.pop()]

    def popitem(self) -> tuple[K, V]:
        """Take the last one out."""
        key = self._keys.pop()
        return key, self._parts[(hash(key) >> SHIFT) % PARTS].pop(key)

    def __iter__(self) -> Iterator[K]:
        return iter(self._keys)

    def __len__(self) -> int:
        return len(self._keys)


def table(most: int) -> MutableMapping[Any, Any]:
    """An empty dict for up to so many entries."""
    return {} if most <= NARROW else Wide()
