"""Which requests are valid, which appends win, and which stored records are events. Pure."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from barnabas.records.batch import crc_valid, iter_batches
from barnabas.records.builder import NewRecord
from barnabas.records.errors import CorruptRecord
from barnabas.records.kernels.hashing import murmur2
from barnabas.records.record import read_columns
from barnabas.wire.events import (
    ID_HEADER,
    KEY_BYTES,
    OPERATIONS,
    READ_EVENTS,
    VERSION_HEADER,
    Append,
    Read,
)


class Place(NamedTuple):
    """Where one version of a key is stored.

    `position` and `size` are those of its batch in the segment. The position is only a hint, and is
    -1 if it is unknown.
    """

    version: int
    offset: int
    position: int
    size: int


#: The head of a key without events. A key's *head* is the place of its last event.
NO_EVENT: Final = Place(0, -1, -1, 0)


class Stamp(NamedTuple):
    """How far an index has read: the offsets, leader epoch and CRC of its last batch.

    A log that has this batch also has all the earlier ones. `strays` counts the records that were
    no events, and `lost` the offsets for which the log had no record.
    """

    end: int = 0
    base: int = 0
    epoch: int = 0
    crc: int = 0
    strays: int = 0
    lost: int = 0


class KeyRange(NamedTuple):
    """The keys of one `partition`, in a store whose keys are spread over `partitions`."""

    partition: int
    partitions: int

    def has(self, key: bytes) -> bool:
        """Whether `key` is valid, and Java's partitioner puts it here."""
        if not 0 < len(key) <= KEY_BYTES:
            return False
        spread = self.partitions > 1
        return self.partition == ((murmur2(key) & 0x7FFFFFFF) % self.partitions if spread else 0)

    def problem(self, operation: Append | Read) -> str:
        """Why an operation is invalid here, or "" if it is valid."""
        if isinstance(operation, Read):
            keys = [operation.key]
            if not (operation.first and 0 <= operation.count <= READ_EVENTS):
                return f"A read takes up to {READ_EVENTS} events, and cannot begin at version 0."
        else:
            keys = [change.key for change in operation.changes]
            if not 0 < len(operation.id) <= KEY_BYTES:
                return f"An append's id must have 1 to {KEY_BYTES} bytes."
            if not 0 < len(keys) == len(set(keys)) <= OPERATIONS:
                return f"An append must change 1 to {OPERATIONS} keys, each of them once."
            for change in operation.changes:
                if not change.events or change.expected < 0:
                    return "A change needs an event, and an expected version of 0 or more."
                names = (header.key for event in change.events for header in event.headers)
                if any(name in (VERSION_HEADER, ID_HEADER) for name in names):
                    return f"Only the store sets the headers {VERSION_HEADER} and {ID_HEADER}."
        if all(map(self.has, keys)):
            return ""
        return f"A key must have 1 to {KEY_BYTES} bytes, and belong to partition {self.partition}."


def records_of(append: Append, now_ms: int) -> list[NewRecord]:
    """The records that `append` stores if it wins."""
    records: list[NewRecord] = []
    for change in append.changes:
        for version, event in enumerate(change.events, change.expected + 1):
            own = [(header.key, header.value) for header in event.headers]
            headers = (*own, (VERSION_HEADER, b"%d" % version), (ID_HEADER, append.id))
            records.append((change.key, event.value, now_ms, headers))
    return records


class Term:
    """One leadership's own appends that the index lacks, whether they are committed or not.

    Invariant: the log from `start` to `end` has only this term's appends.
    """

    def __init__(self, epoch: int, end: int) -> None:
        self.epoch = epoch
        self.start = self.end = end
        self.recent: dict[bytes, list[Place]] = {}

    def head(self, key: bytes, indexed: Place) -> Place:
        """A key's head, given its head in the index."""
        recent = self.recent.get(key)
        return recent[-1] if recent else indexed

    def appended(self, append: Append, size: int) -> None:
        """Note that `append` was stored at `end`, as a batch of `size` bytes."""
        for change in append.changes:
            places = self.recent.setdefault(change.key, [])
            for version in range(change.expected + 1, change.expected + len(change.events) + 1):
                places.append(Place(version, self.end, -1, size))
                self.end += 1

    def indexed(self, keys: Iterable[bytes], end: int) -> None:
        """Forget the events of `keys` below the offset `end`, because the index has them now."""
        for key in keys:
            if left := [place for place in self.recent.pop(key, ()) if place.offset >= end]:
                self.recent[key] = left


class Claims(NamedTuple):
    """The records of some batches that claim to be a version of a key, and the stamp after them.

    The stamp still counts every one of these records as a stray.
    """

    by_key: dict[bytes, list[Place]]
    stamp: Stamp


def read_claims(
    data: bytes,
    position: int,
    stamp: Stamp,
    keys: KeyRange,
    aborted: Sequence[tuple[int, int, int, int]],
    limit: int,
) -> Claims:
    """Decode the batches after `stamp`, which begin at `position` of their segment.

    Markers and the `aborted` transactions are skipped. A batch may decompress to `limit` bytes.
    Raises `CorruptRecord` or `InflateLimit`.
    """
    by_key: dict[bytes, list[Place]] = {}
    end, base, epoch, crc, strays, lost = stamp
    for at, header in iter_batches(data):
        base, epoch, crc, size = header.base_offset, header.leader_epoch, header.crc, header.size
        if base < end or not crc_valid(data, at, size):
            raise CorruptRecord(f"the batch at offset {end} is damaged")
        lost += header.next_offset - end - header.records_count
        end = header.next_offset
        if header.is_transactional and (
            header.is_control
            or any(who == header.producer_id and a <= base <= b for who, a, b, _ in aborted)
        ):
            continue
        strays += header.records_count
        deltas, _, names, _, headers = read_columns(data, at, header, limit=limit)
        for delta, key, its_headers in zip(deltas, names, headers, strict=True):
            text = dict(its_headers).get(VERSION_HEADER)
            if key and text and text.isdigit() and len(text) < 19 and keys.has(key):
                place = Place(int(text), base + delta, position + at, size)
                by_key.setdefault(key, []).append(place)
    if end == stamp.end:
        raise CorruptRecord(f"the batch at offset {end} is cut off")
    return Claims(by_key, Stamp(end, base, epoch, crc, strays, lost))


def events_among(claims: list[Place], version: int, *, lost: bool) -> list[Place]:
    """The claims that continue a key from `version`. The others are strays.

    If the log has `lost` records, a version may be skipped. Otherwise one lost event would make
    strays of all the key's later ones, and their versions would be given out again.
    """
    events = []
    for place in claims:
        if place.version == version + 1 or (lost and place.version > version):
            events.append(place)
            version = place.version
    return events
