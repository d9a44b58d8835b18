"""Reads the objects of a remote segment (`layout.py`), and checks every byte against its checksum.

A segment's *description* is the JSON object with its metadata.

All functions block. They raise `DamagedObject` if the content is wrong, and `OSError` if the store
fails.
"""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Generator
from contextlib import closing
from typing import Final, NamedTuple, TypeVar

import msgspec

from barnabas.ports import ObjectStore
from barnabas.records.batch import BatchHeader, iter_batches
from barnabas.records.stored_segment import (
    DamagedObject,
    StoredObject,
    StoredSegment,
    decode_segment,
)
from barnabas.server.log.txn_index import AbortedTxn
from barnabas.server.tiers.layout import (
    DATA_SUFFIXES,
    INDEX,
    PRODUCERS,
    ProducerSnapshots,
    RemoteSegment,
    SegmentIndex,
)

T = TypeVar("T")

MAX_DESCRIPTION_BYTES: Final = 4 << 20
#: Python objects take about this many times the bytes of their JSON.
_JSON_FACTOR: Final = 8


class OpenSegment(NamedTuple):
    """A remote segment's description and index, which are enough to find and check its batches."""

    description: StoredSegment
    contents: SegmentIndex

    @property
    def weight(self) -> int:
        """An estimate of its size in memory, in bytes."""
        described = self.description
        return 1000 + _JSON_FACTOR * _attachment(described, INDEX).size + described.log.size // 2000

    def chunk_of(self, offset: int) -> int:
        """The number of the chunk that covers `offset`, or -1 if the segment has no batches."""
        return bisect_right(self.contents.chunks, offset, key=lambda entry: entry.offset) - 1


class Chunk(NamedTuple):
    """Consecutive batches of a remote segment that were downloaded together.

    Batch `i` begins at byte `positions[i]` of `data`, and its last offset is `lasts[i]`.
    """

    data: bytes
    lasts: array[int]
    positions: array[int]
    aborted: list[AbortedTxn]

    @property
    def weight(self) -> int:
        """An estimate of its size in memory, in bytes."""
        return 1000 + len(self.data) + 16 * len(self.lasts) + 8 * len(self.aborted)


def describe(store: ObjectStore, segment: RemoteSegment) -> StoredSegment:
    """Read a segment's description, and check that it describes this segment and no other."""
    key = segment.description_key
    found = decode_segment(store.get(key, 0, MAX_DESCRIPTION_BYTES))
    objects = [found.log, *found.attachments.values()]
    expected = {segment.stem + suffix for suffix in DATA_SUFFIXES}
    if {each.key for each in objects} != expected or (
        (found.base_offset, found.next_offset, found.max_timestamp)
        != (segment.base, segment.end, segment.max_timestamp)
    ):
        raise DamagedObject(f"{key} is damaged: it describes another segment")
    return found


def open_segment(store: ObjectStore, segment: RemoteSegment) -> OpenSegment:
    """Read a segment's description and index."""
    description = describe(store, segment)
    return OpenSegment(description, _decode(store, _attachment(description, INDEX), SegmentIndex))


def read_producers(store: ObjectStore, description: StoredSegment) -> ProducerSnapshots:
    """Read the snapshots of the producer state at the start and at the end of a segment."""
    return _decode(store, _attachment(description, PRODUCERS), ProducerSnapshots)


def read_chunk(store: ObjectStore, opened: OpenSegment, number: int) -> Chunk:
    """Read one chunk of a segment, with the aborted transactions that overlap it."""
    entry, data = opened.contents.chunks[number], _chunk_bytes(store, opened, number)
    lasts, positions = array("q"), array("q")
    for position, header in iter_batches(data):
        lasts.append(header.last_offset)
        positions.append(position)
    positions.append(len(data))
    aborted = [
        each
        for each in opened.contents.aborted
        if each.last_offset >= entry.offset and each.first_offset <= lasts[-1]
    ]
    return Chunk(data, lasts, positions, aborted)


def verify(
    store: ObjectStore,
    segment: RemoteSegment,
    progress: Callable[[], None],
    expected: Generator[BatchHeader],
) -> int | None:
    """Read back an entire segment, and check that it has the `expected` batches.

    Returns the base offset of the first expected batch that is missing, or None if all are there.
    """
    opened = open_segment(store, segment)
    read_producers(store, opened.description)
    with closing(expected):
        wanted = next(expected, None)
        for number in range(len(opened.contents.chunks)):
            progress()
            for _, header in iter_batches(_chunk_bytes(store, opened, number)):
                if header == wanted:  # the comparison includes the offset, epoch and checksum
                    wanted = next(expected, None)
    return None if wanted is None else wanted.base_offset


def _chunk_bytes(store: ObjectStore, opened: OpenSegment, number: int) -> bytes:
    chunks, log = opened.contents.chunks, opened.description.log
    start = chunks[number].position
    end = chunks[number + 1].position if number + 1 < len(chunks) else log.size
    return log.read(store.get, start, end - start)


def _attachment(description: StoredSegment, suffix: str) -> StoredObject:
    found = description.attachments.get(suffix[1:])
    if found is None:
        raise DamagedObject(f"the description of {description.log.key} names no {suffix}")
    return found


def _decode(store: ObjectStore, stored: StoredObject, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(stored.read(store.get), type=kind)
    except msgspec.DecodeError as error:
        raise DamagedObject(f"{stored.key} is damaged: {error}") from None
