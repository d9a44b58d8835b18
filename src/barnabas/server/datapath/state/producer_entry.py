"""The state that a partition keeps for one producer, and the `.snapshot` file that stores it."""

from collections.abc import Iterable
from struct import Struct
from struct import error as StructError
from typing import Final, final

from barnabas.records.batch import (
    MAX_INT32,
    NO_SEQUENCE,
    NO_TIMESTAMP,
    BatchHeader,
    add_to_sequence,
)
from barnabas.records.checksum import crc32c
from barnabas.wire.primitives import Buffer

NO_EPOCH: Final = -1
NO_OFFSET: Final = -1
BATCHES_KEPT: Final = 5
"""The batches remembered for each producer: as many as an idempotent one may have in flight."""

RECENT_PRODUCERS: Final = 20_000
"""A snapshot includes all remembered batches only for this many of the most recent producers.

For any other producer it includes only the last batch.
"""

UNSTAMPED: Final = 2**61
"""The `written_ms` of a producer whose last write has no time yet. It is later than any real time."""

SNAPSHOT_VERSION: Final = 1
_WRITTEN_BELOW: Final = -2
_PREFIX: Final = Struct(">hI")
_COUNT: Final = Struct(">i")
_ENTRY: Final = Struct(">qhiqiqiq")


class CorruptSnapshot(ValueError):
    """A producer snapshot is unusable, so the caller falls back to an older one."""


@final
class SentBatch:
    """One appended batch of a producer, remembered so that a retry is recognised as a duplicate."""

    __slots__ = ("base_offset", "first_sequence", "last_offset", "last_sequence", "timestamp")

    def __init__(
        self,
        first_sequence: int,
        last_sequence: int,
        base_offset: int,
        last_offset: int,
        timestamp: int,
    ) -> None:
        self.first_sequence = first_sequence
        self.last_sequence = last_sequence
        self.base_offset = base_offset
        self.last_offset = last_offset
        self.timestamp = timestamp
        """The stored max timestamp, ms. It is returned as the append time of a duplicate."""


@final
class Verification:
    """A pending check of a transaction with its coordinator (KIP-890).

    The object itself is the guard: the append is allowed only if the partition still holds this
    same object. `lowest_sequence` keeps a later batch of the producer from overtaking one that is
    being retried.
    """

    __slots__ = ("epoch", "lowest_sequence", "started_ms", "supports_epoch_bump")

    def __init__(self, started_ms: int, sequence: int, epoch: int, bump: bool) -> None:
        self.started_ms = started_ms
        self.lowest_sequence = sequence
        self.epoch = epoch
        self.supports_epoch_bump = bump

    def saw(self, sequence: int, epoch: int) -> None:
        """Record another request that waits for this verification."""
        if epoch > self.epoch or (epoch == self.epoch and sequence < self.lowest_sequence):
            self.epoch = epoch
            self.lowest_sequence = sequence


@final
class ProducerEntry:
    """The state of one producer: its epochs, its last batches (oldest first), and its transaction.

    `next_sequence` is the sequence that its next batch must start with, or -1 if no batch is
    remembered.

    `last_timestamp` comes from the records, and may be years old in a backfill. So expiry also needs
    `written_ms`, a time by which this node had stored the last batch. To keep the clock out of
    appends, they set it to `UNSTAMPED`, and `ProducerStates.stamp` fills it in later.
    """

    __slots__ = (
        "batches",
        "coordinator_epoch",
        "epoch",
        "last_timestamp",
        "next_sequence",
        "producer_id",
        "txn_first_offset",
        "written_ms",
    )

    def __init__(self, producer_id: int) -> None:
        self.producer_id = producer_id
        self.epoch = NO_EPOCH
        self.coordinator_epoch = -1
        self.last_timestamp = NO_TIMESTAMP
        self.written_ms: int = NO_TIMESTAMP
        self.txn_first_offset = NO_OFFSET
        self.batches: list[SentBatch] = []
        self.next_sequence = NO_SEQUENCE

    @property
    def last_sequence(self) -> int:
        """Sequence of the last record, or -1 when no batch is remembered."""
        return self.batches[-1].last_sequence if self.batches else NO_SEQUENCE

    def duplicate_of(self, header: BatchHeader) -> SentBatch | None:
        """The remembered batch with the same epoch, first and last sequence."""
        if header.producer_epoch != self.epoch:
            return None
        first = header.base_sequence
        last = header.last_sequence
        for batch in self.batches:
            if batch.first_sequence == first and batch.last_sequence == last:
                return batch
        return None

    def add(self, epoch: int, first: int, delta: int, base_offset: int, timestamp: int) -> None:
        """Remember an appended data batch of `delta` + 1 records, whose first sequence is `first`.

        If the epoch is new, the batches of the old epoch are forgotten.
        """
        batches = self.batches
        if epoch != self.epoch:
            self.epoch = epoch
            batches.clear()
        last = first + delta
        if not 0 <= first <= last < MAX_INT32:
            last = NO_SEQUENCE if first == NO_SEQUENCE else add_to_sequence(first, delta)
        if len(batches) < BATCHES_KEPT:
            batches.append(SentBatch(first, last, base_offset, base_offset + delta, timestamp))
        else:
            # Reuse the oldest object for the new batch, which saves an allocation and garbage
            # collection.
            newest = batches.pop(0)
            batches.append(newest)
            newest.first_sequence, newest.last_sequence = first, last
            newest.base_offset, newest.last_offset = base_offset, base_offset + delta
            newest.timestamp = timestamp
        self.next_sequence = _after(last)
        self.written_ms = UNSTAMPED
        self.last_timestamp = timestamp

    def end_transaction(self, epoch: int, coordinator_epoch: int, timestamp: int) -> None:
        """Apply a transaction marker. If it has a new epoch, the remembered batches are forgotten."""
        if epoch != self.epoch:
            self.epoch = epoch
            self.batches.clear()
            self.next_sequence = NO_SEQUENCE
        self.coordinator_epoch = coordinator_epoch
        self.last_timestamp = timestamp
        self.txn_first_offset = NO_OFFSET

    def idle(self, now_ms: int, expiration_ms: int) -> bool:
        """Whether the producer has expired: no open transaction, and no write for `expiration_ms`."""
        active_ms = max(self.written_ms, self.last_timestamp)
        return self.txn_first_offset < 0 and now_ms - active_ms >= expiration_ms


def _after(sequence: int) -> int:
    if sequence < 0:
        return NO_SEQUENCE
    return 0 if sequence == MAX_INT32 else sequence + 1


def encode_snapshot(entries: Iterable[ProducerEntry]) -> bytes:
    """Encode the producers' state as a `.snapshot` file.

    An entry in Kafka's format holds only one batch. So each earlier batch of a producer gets an
    extra entry, in front of the producer's real one. Kafka and earlier releases of Barnabas keep
    only the last entry of each producer id.

    A `written_ms` that is known and later than the records' timestamp gets an extra entry too, which
    comes first. The time is stored as a negative last offset, which to other readers means no batch.
    """
    body = bytearray(_COUNT.size)
    count = 0
    producers = list(entries)
    recent_from = _recent_from(producers)
    for entry in producers:
        if entry.last_timestamp < entry.written_ms < UNSTAMPED:
            count += 1
            body += _written_entry(entry)
        if entry.batches and entry.batches[-1].last_offset >= recent_from:
            for earlier in entry.batches[:-1]:
                count += 1
                body += _earlier_entry(entry, earlier)
        count += 1
        last_sequence, last_offset, delta = NO_SEQUENCE, NO_OFFSET, 0
        if entry.batches:
            batch = entry.batches[-1]
            last_sequence, last_offset = batch.last_sequence, batch.last_offset
            delta = batch.last_offset - batch.base_offset
        body += _ENTRY.pack(
            entry.producer_id,
            entry.epoch,
            last_sequence,
            last_offset,
            delta,
            entry.last_timestamp,
            entry.coordinator_epoch,
            entry.txn_first_offset,
        )
    _COUNT.pack_into(body, 0, count)
    return _PREFIX.pack(SNAPSHOT_VERSION, crc32c(body)) + body


def _recent_from(entries: list[ProducerEntry]) -> int:
    """The offset that a producer's last batch must reach to be among the `RECENT_PRODUCERS`."""
    if len(entries) <= RECENT_PRODUCERS:
        return 0
    ends = sorted([entry.batches[-1].last_offset if entry.batches else 0 for entry in entries])
    return ends[-RECENT_PRODUCERS]


def _written_entry(entry: ProducerEntry) -> bytes:
    """Encode the extra snapshot entry for `written_ms`.

    It has the timestamp of the real entry, so Kafka either replaces it or drops both as expired.
    """
    return _ENTRY.pack(
        entry.producer_id,
        entry.epoch,
        NO_SEQUENCE,
        _WRITTEN_BELOW - entry.written_ms,
        0,
        entry.last_timestamp,
        entry.coordinator_epoch,
        NO_OFFSET,
    )


def _earlier_entry(entry: ProducerEntry, batch: SentBatch) -> bytes:
    """Encode the extra snapshot entry for one of a producer's earlier batches.

    The entry has no open transaction. Its timestamp is never later than that of the real entry, so
    it cannot expire after the real one.
    """
    return _ENTRY.pack(
        entry.producer_id,
        entry.epoch,
        batch.last_sequence,
        batch.last_offset,
        batch.last_offset - batch.base_offset,
        min(batch.timestamp, entry.last_timestamp),
        entry.coordinator_epoch,
        NO_OFFSET,
    )


def decode_snapshot(data: Buffer) -> list[ProducerEntry]:
    """Parse a `.snapshot` file. Raises `CorruptSnapshot` if its version, CRC or length is wrong."""
    with memoryview(data) as view, view[_PREFIX.size :] as body:
        try:
            version, crc = _PREFIX.unpack_from(view)
            count = _COUNT.unpack_from(body)[0]
        except StructError:
            raise CorruptSnapshot("producer snapshot is cut off") from None
        if version != SNAPSHOT_VERSION:
            raise CorruptSnapshot(f"producer snapshot of version {version}")
        if crc32c(body) != crc:
            raise CorruptSnapshot("producer snapshot has a wrong CRC")
        if len(body) != _COUNT.size + count * _ENTRY.size:
            raise CorruptSnapshot(f"producer snapshot of {count} entries has {len(body)} bytes")
        stored = [_entry(*fields) for fields in _ENTRY.iter_unpack(body[_COUNT.size :])]
    entries: list[ProducerEntry] = []
    for entry in stored:
        if entries and entries[-1].producer_id == entry.producer_id:
            extra = entries.pop()
            entry.batches = (extra.batches + entry.batches)[-BATCHES_KEPT:]
            entry.written_ms = extra.written_ms
        entries.append(entry)
    return entries


def _entry(
    producer_id: int,
    epoch: int,
    last_sequence: int,
    last_offset: int,
    delta: int,
    timestamp: int,
    coordinator_epoch: int,
    txn_first_offset: int,
) -> ProducerEntry:
    entry = ProducerEntry(producer_id)
    entry.epoch = epoch
    entry.coordinator_epoch = coordinator_epoch
    entry.last_timestamp = timestamp
    entry.txn_first_offset = max(txn_first_offset, NO_OFFSET)
    if last_offset <= _WRITTEN_BELOW:
        entry.written_ms = _WRITTEN_BELOW - last_offset
    elif last_offset >= 0:
        first = last_sequence - delta if last_sequence >= delta else last_sequence - delta + 2**31
        entry.batches.append(
            SentBatch(first, last_sequence, last_offset - delta, last_offset, timestamp)
        )
        entry.next_sequence = _after(last_sequence)
    return entry
