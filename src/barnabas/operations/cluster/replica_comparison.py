"""Compares the replicas of one partition, batch by batch in offset order. Pure.

Without compaction, the replicas must hold the same bytes from their log starts on.
`ExactComparison` checks that.

In a compacted topic the bytes may differ, because each replica compacts independently.
`KeyComparison` checks two weaker rules. Records at the same offset must be equal, and every key
must have the same last committed value on all replicas.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from struct import Struct
from typing import Final, NamedTuple

from xxhash import xxh3_128_intdigest

from barnabas.records.batch import LOG_OVERHEAD, MAGIC, MAGIC_OFFSET, crc_valid, read_header
from barnabas.records.errors import CorruptRecord
from barnabas.records.legacy import message_crc_valid, read_message, unwrap
from barnabas.records.record import Record, read_records

MAX_INFLATED: Final = 128 << 20
MAX_DIFFERENCES: Final = 10
_PREFIX: Final = Struct(">qi")

MISSING: Final = "missing"
DAMAGED: Final = "damaged"
DIFFERENT: Final = "different"


class ReplicaBatch(NamedTuple):
    """A batch as one replica stores it, with its first and last offsets.

    `visible` is True if a read_committed consumer of this replica would get its records.
    """

    first: int
    last: int
    max_timestamp: int
    data: bytes
    visible: bool

    @property
    def legacy(self) -> bool:
        """Whether this is a message from before Kafka 0.11. Its header has only its last offset."""
        return self.data[MAGIC_OFFSET] < MAGIC

    @property
    def sound(self) -> bool:
        """Whether the batch's checksum is valid."""
        return (message_crc_valid if self.legacy else crc_valid)(self.data, 0, len(self.data))

    def records(self) -> list[Record]:
        """Decode the batch's records. Raises `CorruptRecord`."""
        if self.legacy:
            return unwrap(read_message(self.data), limit=MAX_INFLATED)
        return read_records(self.data, limit=MAX_INFLATED)


class Difference(NamedTuple):
    """A finding: the offsets `first` to `last` are missing, damaged or different on `brokers`."""

    kind: str
    brokers: tuple[int, ...]
    first: int
    last: int
    detail: str = ""

    def __str__(self) -> str:
        one = self.first == self.last
        offsets = f"offset {self.first} is" if one else f"offsets {self.first} to {self.last} are"
        brokers = f"broker{'s' * (len(self.brokers) > 1)} {', '.join(map(str, self.brokers))}"
        return f"{offsets} {self.kind} on {brokers}{f' ({self.detail})' if self.detail else ''}"


def split_batches(data: bytes, aborted: Iterable[tuple[int, int]] = ()) -> Iterator[ReplicaBatch]:
    """Split the records of a fetch response into batches, ignoring an incomplete last one.

    `aborted` has the response's aborted transactions, as (producer id, first offset). Raises
    `CorruptRecord` if a batch's length or magic is invalid.
    """
    waiting = sorted(aborted, key=lambda each: -each[1])
    aborting: set[int] = set()
    at = 0
    while len(data) - at > MAGIC_OFFSET:
        offset, length = _PREFIX.unpack_from(data, at)
        if length + LOG_OVERHEAD <= MAGIC_OFFSET or data[at + MAGIC_OFFSET] > MAGIC:
            raise CorruptRecord("a batch header is broken")
        whole = data[at : at + LOG_OVERHEAD + length]
        if len(whole) < LOG_OVERHEAD + length:
            return
        at += len(whole)
        if whole[MAGIC_OFFSET] < MAGIC:
            yield ReplicaBatch(offset, offset, -1, whole, True)
            continue
        header = read_header(whole)
        while waiting and waiting[-1][1] <= header.last_offset:
            aborting.add(waiting.pop()[0])
        if header.is_control:
            aborting.discard(header.producer_id)
        hidden = header.is_control or (header.is_transactional and header.producer_id in aborting)
        yield ReplicaBatch(offset, header.last_offset, header.max_timestamp, whole, not hidden)


class Differences:
    """Collects the differences of one partition, up to `MAX_DIFFERENCES`.

    Adjacent differences of the same kind are merged.
    """

    def __init__(self) -> None:
        self.found: list[Difference] = []

    def add(
        self, kind: str, brokers: Iterable[int], first: int, last: int, detail: str = ""
    ) -> None:
        """Record a difference. Does nothing if `brokers` is empty."""
        new = Difference(kind, tuple(sorted(brokers)), first, last, detail)
        for at, old in enumerate(self.found):
            if old[:2] == new[:2] and old.detail == detail and old.first <= first <= old.last + 1:
                self.found[at] = old._replace(last=max(old.last, last))
                return
        if new.brokers and len(self.found) < MAX_DIFFERENCES:
            self.found.append(new)

    def sound(self, copies: Mapping[int, ReplicaBatch]) -> dict[int, ReplicaBatch]:
        """Return the copies of a batch whose checksum is valid, and record the others as damaged."""
        sound = {broker: batch for broker, batch in copies.items() if batch.sound}
        for broker in copies.keys() - sound.keys():
            batch = next(iter(sound.values()), copies[broker])
            self.add(DAMAGED, [broker], batch.first, batch.last, "wrong checksum")
        return sound


def dissenters(values: Mapping[int, object]) -> list[int]:
    """The brokers that disagree with the majority; all of them if there is no majority."""
    listed = list(values.values())
    return [broker for broker, value in values.items() if 2 * listed.count(value) <= len(listed)]


class ExactComparison:
    """Compares the replicas of a partition without compaction, byte for byte.

    Retention cannot yet have deleted a batch whose timestamp is later than `kept_since_ms`. If a
    follower's log starts after such a batch, the follower has lost the batch. `kept_since_ms` is
    None if retention may have deleted any batch.
    """

    def __init__(self, differences: Differences, leader: int, kept_since_ms: int | None) -> None:
        self._differences = differences
        self._leader = leader
        self._kept_since_ms = kept_since_ms
        self._next = 0
        self._cut_off: dict[int, tuple[int, int]] = {}

    def take(self, copies: Mapping[int, ReplicaBatch], starts: Mapping[int, int]) -> None:
        """Compare the copies of the next batch.

        `copies` has the batch from each broker that holds it. `starts` has every replica's log
        start offset.
        """
        differences = self._differences
        sound = differences.sound(copies)
        batch = next(iter((sound or copies).values()))
        if not batch.legacy:
            self._gap(batch.first, starts)
        self._next = max(self._next, batch.last + 1)
        absent = starts.keys() - copies.keys()
        lacking = [broker for broker in absent if starts[broker] <= batch.last]
        differences.add(MISSING, lacking, batch.first, batch.last)
        odd = dissenters({broker: each.data for broker, each in sound.items()})
        differences.add(DIFFERENT, odd, batch.first, batch.last)
        if self._kept_since_ms is not None and batch.max_timestamp > self._kept_since_ms:
            for broker in absent - {*lacking, self._leader}:
                self._cut_off[broker] = self._cut_off.get(broker, batch)[0], batch.last

    def finish(self, end: int, starts: Mapping[int, int]) -> None:
        """Record the remaining differences, once `take` has seen all batches below `end`.

        `starts` must have been read after those batches, because retention may have run meanwhile.
        """
        self._gap(end, starts)
        for broker, (first, last) in self._cut_off.items():
            if last >= starts[self._leader]:
                first = max(first, starts[self._leader])
                self._differences.add(MISSING, [broker], first, last, "not due for retention")

    def _gap(self, until: int, starts: Mapping[int, int]) -> None:
        first = max(self._next, *starts.values())
        if first < until:
            self._differences.add(MISSING, starts, first, until - 1, "no replica has them")


class KeyShard(NamedTuple):
    """A subset of the keys: those whose hash leaves `remainder` when divided by `modulus`."""

    modulus: int = 1
    remainder: int = 0

    def halves(self) -> list[KeyShard]:
        """Split this shard into two."""
        return [KeyShard(2 * self.modulus, self.remainder + n * self.modulus) for n in (0, 1)]


class KeyComparison:
    """One pass over the replicas of a compacted partition.

    The first pass (`watched` is None) collects `suspects`: the hashes of the keys whose last record
    is not on every replica. A later pass is given such hashes as `watched`. It tracks the last
    record of each of those keys on each replica, and `disputed` reports the result.
    """

    def __init__(
        self, differences: Differences, shard: KeyShard, watched: Collection[int] | None = None
    ) -> None:
        self.suspects: set[int] = set()
        self._differences = differences
        self._shard = shard
        self._watched = watched
        self._last: dict[int, dict[int, int]] = {}

    def take(self, copies: Mapping[int, ReplicaBatch], starts: Mapping[int, int]) -> None:
        """Compare the copies of the next batch.

        `copies` has the batch from each broker that holds it. `starts` has every replica's log
        start offset.
        """
        sound = self._differences.sound(copies)
        distinct = set(sound.values())
        everywhere = len(copies) == len(starts) and len(distinct) == 1
        if everywhere and not self.suspects and self._watched is None:
            return
        decoded = {batch: _visible_records(batch) for batch in distinct}
        by_offset: dict[int, dict[int, Record]] = {}
        for broker, batch in sound.items():
            for record in decoded[batch]:
                by_offset.setdefault(record.offset, {})[broker] = record
        start = max(starts.values())
        for offset in sorted(by_offset):
            records = by_offset[offset]
            if len(distinct) > 1:
                self._differences.add(DIFFERENT, dissenters(records), offset, offset)
            if offset >= start:
                # A damaged copy has already been reported. Treat it as holding the record, so that
                # it is not reported again as a different value.
                record = next(iter(records.values()))
                holders = [*records, *(copies.keys() - sound.keys())]
                self._record(record, holders, len(holders) == len(starts))

    def _record(self, record: Record, holders: Iterable[int], everywhere: bool) -> None:
        # A record without a key was written before compaction was turned on. Compaction drops it.
        if record.key is None:
            return
        key = xxh3_128_intdigest(record.key)
        if self._watched is not None:
            if key in self._watched:
                last = -1 if record.value is None else record.offset
                self._last.setdefault(key, {}).update(dict.fromkeys(holders, last))
        elif everywhere:
            self.suspects.discard(key)
        elif key % self._shard.modulus == self._shard.remainder:
            self.suspects.add(key)

    def disputed(self, starts: Mapping[int, int]) -> dict[int, dict[int, int]]:
        """The watched keys on whose last value the replicas disagree.

        Each key's hash maps to the offset of that value on each broker, or to -1 where the key has
        no value.
        """
        start = max(starts.values())
        found = {}
        for key, last in self._last.items():
            offsets = {b: last[b] if last.get(b, -1) >= start else -1 for b in starts}
            if len(set(offsets.values())) > 1:
                found[key] = offsets
        return found


def _visible_records(batch: ReplicaBatch) -> list[Record]:
    try:
        return batch.records() if batch.visible else []
    except CorruptRecord:  # the checksum is valid, so the producer sent the batch like this
        return []
