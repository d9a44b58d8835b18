"""Which requests are valid, which appends win, and which stored records are events. Pure."""

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Final, NamedTuple, TypeAlias

from barnabas.records.batch import HEADER_SIZE, BatchHeader, crc_valid, iter_batches
from barnabas.records.builder import NewRecord
from barnabas.records.checksum import crc32c
from barnabas.records.errors import CorruptRecord
from barnabas.records.kernels.decoding import decode_keys
from barnabas.records.kernels.hashing import murmur2
from barnabas.records.record import as_int64, decode_columns, read_payload
from barnabas.wire.events import (
    ID_HEADER,
    KEY_BYTES,
    OPERATIONS,
    READ_EVENTS,
    VERSION_HEADER,
    Append,
    Read,
)

#: What the index looks up: a key, which has its events, or an `id_name`, which has the first event
#: that the key got with this id.
Name: TypeAlias = bytes | int


def id_name(key: bytes, id: bytes) -> int:
    """A number of 128 bits for an append's id and one of its keys. No client can make two collide."""
    return int.from_bytes(blake2b(bytes([len(key)]) + key + id, digest_size=16).digest())


class Place(NamedTuple):
    """Where one version of a key is stored.

    `position`, `size` and `crc` are those of its record in the segment, so that the record can be
    read and checked without the rest of its batch. The size is 0 if the record is compressed, or
    not indexed yet. It is then found by its offset, as it is if a repair has moved it.
    """

    version: int
    offset: int
    position: int = 0
    size: int = 0
    crc: int = 0
    timestamp: int = 0


#: The head of a name without events. A name's *head* is the place of its last event.
NO_EVENT: Final = Place(0, -1)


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
        self.recent: dict[Name, list[Place]] = {}

    def head(self, name: Name, indexed: Place, below: int) -> Place:
        """A name's head among the offsets below `below`, given its head in the index."""
        for place in reversed(self.recent.get(name, ())):
            if place.offset < below:
                return place
        return indexed

    def appended(self, append: Append, offset: int) -> None:
        """Note that `append` was stored at `offset`."""
        assert offset == self.end, "the log has a batch that this term did not write"
        for change in append.changes:
            versions = range(change.expected + 1, change.expected + len(change.events) + 1)
            places = [Place(version, at) for at, version in enumerate(versions, self.end)]
            self.recent.setdefault(change.key, []).extend(places)
            self.recent[id_name(change.key, append.id)] = places[:1]
            self.end += len(places)

    def indexed(self, names: Iterable[Name], end: int) -> None:
        """Forget the events of `names` below the offset `end`, because the index has them now."""
        for name in names:
            if left := [place for place in self.recent.pop(name, ()) if place.offset >= end]:
                self.recent[name] = left


class Unpacked:
    """The records of the batch at `at` in `data`. Raises `CorruptRecord` or `InflateLimit`."""

    def __init__(self, data: bytes, at: int, header: BatchHeader, limit: int) -> None:
        if not crc_valid(data, at, header.size):
            raise CorruptRecord(f"the batch at offset {header.base_offset} is damaged")
        self.header, self.payload = header, read_payload(data, at, header, limit=limit)
        self.keys, self.deltas, self._times, ends, _ = decode_keys(
            self.payload, header.records_count
        )
        self.starts = [0, *ends]

    def record(self, index: int) -> bytes:
        """The bytes of one record."""
        return self.payload[self.starts[index] : self.starts[index + 1]]

    def timestamp(self, index: int) -> int:
        """The time of one record."""
        if self.header.log_append_time:
            return self.header.max_timestamp
        return as_int64(self.header.base_timestamp + self._times[index])


class Claims(NamedTuple):
    """The records of some batches that claim to be a version of a key, and the stamp after them.

    `ids` has each one's append id, by offset. The stamp still counts all of them as strays.
    """

    by_key: dict[bytes, list[Place]]
    ids: dict[int, bytes | None]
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
    ids: dict[int, bytes | None] = {}
    end, base, epoch, crc, strays, lost = stamp
    for at, header in iter_batches(data):
        base, epoch, crc = header.base_offset, header.leader_epoch, header.crc
        batch = Unpacked(data, at, header, limit)
        if base < end:
            raise CorruptRecord(f"the batch at offset {end} is damaged")
        lost += header.next_offset - end - header.records_count
        end = header.next_offset
        if header.is_transactional and (
            header.is_control
            or any(who == header.producer_id and a <= base <= b for who, a, b, _ in aborted)
        ):
            continue
        strays += header.records_count
        headers = decode_columns(batch.payload, header.records_count).headers
        for index, (key, marks) in enumerate(zip(batch.keys, map(dict, headers), strict=True)):
            text = marks.get(VERSION_HEADER)
            if key and text and text.isdigit() and len(text) < 19 and keys.has(key):
                offset, record = base + batch.deltas[index], batch.record(index)
                start = position + at + HEADER_SIZE + batch.starts[index]
                where = (0, 0, 0) if header.codec else (start, len(record), crc32c(record))
                place = Place(int(text), offset, *where, batch.timestamp(index))
                by_key.setdefault(key, []).append(place)
                ids[offset] = marks.get(ID_HEADER)
    if end == stamp.end:
        raise CorruptRecord(f"the batch at offset {end} is cut off")
    return Claims(by_key, ids, Stamp(end, base, epoch, crc, strays, lost))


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


def entries_of(
    events: dict[bytes, list[Place]], ids: dict[int, bytes | None]
) -> dict[Name, list[Place]]:
    """What the index stores for `events`: each under its key, and the first of each id once more."""
    entries: dict[Name, list[Place]] = {}
    for key, places in events.items():
        entries[key] = places
        firsts = {ids[place.offset]: place for place in reversed(places)}
        entries.update((id_name(key, id), [place]) for id, place in firsts.items() if id)
    return entries
