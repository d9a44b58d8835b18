"""The list of a partition's stored segments, kept as a tree of index objects.

An *entry* of the list is either a segment (level 0) or an `Index`, which points to an object with
more entries. Whenever the list ends with `FANOUT` entries of the same level, they move to a new
index object, and one entry of the next level replaces them. A manifest and a run's memory therefore
grow only with the logarithm of the data. Later backups share the index objects.

The functions that take a `store` block on its I/O.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

import msgspec

from barnabas.ports import ObjectStore
from barnabas.records.stored_segment import DamagedObject, ObjectDigest, StoredObject, StoredSegment

FANOUT: Final = 64


class Index(msgspec.Struct, frozen=True, kw_only=True):
    """An entry that stands for the consecutive entries in `object` (segments, at level 1)."""

    level: int
    base_offset: int
    next_offset: int
    size: int
    """The total size of all segments below this index."""
    object: StoredObject


Entry = Index | StoredSegment


class SegmentList(msgspec.Struct, frozen=True, kw_only=True):
    """A list of entries whose offsets don't overlap. It is also the format of an index object."""

    indexes: tuple[Index, ...] = ()
    segments: tuple[StoredSegment, ...] = ()

    def entries(self) -> list[Entry]:
        """Return the indexes and segments together, in the order of their offsets."""
        found: list[Entry] = [*self.indexes, *self.segments]
        return sorted(found, key=lambda entry: entry.base_offset)

    @property
    def size(self) -> int:
        """The total size of all segments, including those below the indexes."""
        return sum(i.size for i in self.indexes) + sum(each.log.size for each in self.segments)


def listed(entries: Sequence[Entry]) -> SegmentList:
    """Convert entries to the `SegmentList` in which they are stored."""
    return SegmentList(
        indexes=tuple(each for each in entries if isinstance(each, Index)),
        segments=tuple(each for each in entries if isinstance(each, StoredSegment)),
    )


def object_of(entry: Entry) -> StoredObject:
    """The object that holds an entry's batches or entries."""
    return entry.object if isinstance(entry, Index) else entry.log


def read_object(store: ObjectStore, stored: StoredObject) -> bytes:
    """Read and verify an object. Raises `DamagedObject`, also if the object is missing."""
    try:
        return stored.read(store.get)
    except FileNotFoundError:
        raise DamagedObject(f"{stored.key} is missing") from None


def children(store: ObjectStore, index: Index) -> list[Entry]:
    """Read the entries of an index object. Raises `DamagedObject`."""
    try:
        return msgspec.json.decode(read_object(store, index.object), type=SegmentList).entries()
    except msgspec.DecodeError as error:
        raise DamagedObject(f"{index.object.key} is damaged: {error}") from None


def walk(
    store: ObjectStore, entries: Iterable[Entry], skip: Callable[[Entry], bool] = lambda _: False
) -> Iterator[Entry]:
    """Yield each entry and all entries below it, depth first. Raises `DamagedObject`.

    An entry for which `skip` is true is left out, with everything below it.
    """
    for entry in entries:
        if not skip(entry):
            yield entry
            if isinstance(entry, Index):
                yield from walk(store, children(store, entry), skip)


def appended(
    store: ObjectStore, entries: Sequence[Entry], new: Entry, key_of: Callable[[Entry], str]
) -> list[Entry]:
    """Return `entries` with `new` appended, and store an index object for each level that fills.

    `key_of` returns the key for a new index object, given its first entry.
    """
    found = [*entries, new]
    while len(full := found[-FANOUT:]) == FANOUT and len({_level(each) for each in full}) == 1:
        content, digest, key = listed(full), ObjectDigest(), key_of(full[0])
        data = msgspec.json.encode(content)
        digest.update(data)
        store.put(key, [data])
        found[-FANOUT:] = [
            Index(
                level=_level(full[0]) + 1,
                base_offset=full[0].base_offset,
                next_offset=full[-1].next_offset,
                size=content.size,
                object=digest.finish(key),
            )
        ]
    return found


def trimmed(store: ObjectStore, entries: Sequence[Entry], start: int) -> list[Entry]:
    """Return `entries` without the segments that end at or below `start`. Raises `DamagedObject`."""
    left = [each for each in entries if each.next_offset > start]
    if left and isinstance(first := left[0], Index) and first.base_offset < start:
        return [*trimmed(store, children(store, first), start), *left[1:]]
    return left


def _level(entry: Entry) -> int:
    return entry.level if isinstance(entry, Index) else 0
