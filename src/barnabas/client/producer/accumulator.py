"""Collects records into batches, one open batch per partition. It uses no socket and no clock.

A record is appended on one of two paths. If it fits in its partition's open batch, the compiled
`OpenBatches` (`records/kernels/sending.py`) writes it there, without this module. Otherwise
`Accumulator` closes the full batch, begins a new one, and lets `OpenBatches` try again. An empty
batch accepts any record, so a record that is larger than `batch.size` gets a batch to itself.

A batch is open (`BatchState.OPEN`) until one of these events makes it `READY`:

  event                                         method
  the next record does not fit                  `close`
  the linger period ends, or memory is full     `shut`, called by the core
  the producer is flushed                       `close_all`

A *linger period* starts with a first open batch, and lasts `linger.ms`. The batches that begin during
it are due at its end too, so that they share a request, as they do in Java's producer.

Invariants:

* A partition has at most one open batch, and the core queues each batch as soon as it is begun.
  Batches are therefore sent in the order in which their records were appended.
* A record counts against `buffer.memory` from its append until its batch is delivered or fails,
  because the batch is kept for retries. The size that is counted is an upper bound of the record's
  size before compression.
* The accumulator never refuses a record for lack of memory. Callers check `full` before they
  append, so the last record or chunk may exceed the limit.

The accumulator sends nothing. It sets `needs_drain` when the sender should look for batches to send
before its timer fires.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final

from barnabas.client.config import ProducerConfig
from barnabas.client.errors import RecordTooLarge
from barnabas.client.producer.batches import BatchState, ProducerBatch
from barnabas.client.producer.partitioner import BY_MURMUR2, Partitioner
from barnabas.client.producer.rows import Chunk
from barnabas.records.batch import HEADER_SIZE
from barnabas.records.kernels import COMPILED
from barnabas.records.kernels.sending import OpenBatches, Receipt, record_size
from barnabas.records.record import Headers
from barnabas.wire.partitions import TopicPartition

Piece = tuple[ProducerBatch, int, int]
"""The records that one call added to one batch: (batch, index of the first record, count)."""
SMALL_BATCH_BYTES: Final = 16_384
"""The lower limit for the batch size when `too_large` reduces it. This is Java's default.

All topics share one batch size, so one topic's low limit should not shrink it any further.
"""
NEVER: Final = 1 << 60
"""A time in milliseconds that is never reached. It means that no timer is set."""


class _ScratchReceipt:
    """A `Receipt` for callers that pass none. It receives the record's batch and index."""

    index: int
    batch: ProducerBatch


class Accumulator:
    """Keeps the open batch of each partition, and the partitioner of each topic.

    `below(n)` returns a random integer in [0, n). `begun` is called with each new batch. `waiting`
    returns the number of queued batches for each of the given partitions of a topic.

    The sender stores the time of its next timer in `next_look_ms`. `needs_drain` is set when a
    batch fills up, or when a new batch will be due before that time.
    """

    def __init__(
        self,
        config: ProducerConfig,
        below: Callable[[int], int],
        begun: Callable[[ProducerBatch], object],
        waiting: Callable[[str, Sequence[int]], Sequence[int]],
    ) -> None:
        self._config = config
        self.open = OpenBatches(
            min(config.batch_size, config.max_request_size), config.buffer_memory
        )
        """The compiled fast path, which appends the records that fit in an open batch."""
        self.memory: int = config.buffer_memory
        self._below = below
        self._begun = begun
        self._waiting = waiting
        self._partitioners: dict[str, Partitioner] = {}
        self._available: dict[str, Sequence[int]] = {}
        self._open: dict[TopicPartition, ProducerBatch] = {}
        self.needs_drain = False
        self.next_look_ms = NEVER
        self.due_ms = NEVER
        """When the linger period ends. `ProducerCore.drain` resets it after that time."""
        self.closed: list[ProducerBatch] = []
        """Closed batches that the sender has not yet passed to background compression."""

    # -- topics --

    def knows(self, topic: str, partition: int | None = None) -> bool:
        """Whether records for `topic`, and for this partition of it, can be appended."""
        known = self._partitioners.get(topic)
        return known is not None and (partition is None or partition < known.count)

    @property
    def topics(self) -> Iterable[str]:
        """The known topics."""
        return self._partitioners.keys()

    def learn(self, topic: str, partitions: int, available: Sequence[int] | None = None) -> None:
        """Add a topic, or update its number of partitions.

        `available` lists the partitions that have a leader. The default is all of them.
        """
        self._available[topic] = range(partitions) if available is None else available
        config, known = self._config, self._partitioners.get(topic)
        if known is None:
            known = self._partitioners[topic] = self._partitioner(topic, partitions)
        known.resize(partitions)
        # `hashed` makes `OpenBatches` hash the keys itself, which pays off only if it is compiled.
        # Otherwise it is faster to call the partitioner, which caches the partition of each key.
        hashed = COMPILED and config.partitioner in BY_MURMUR2 and not known.is_free(b"k")
        self.open.learn(topic, known, hashed)

    def _partitioner(self, topic: str, partitions: int) -> Partitioner:
        config = self._config
        return Partitioner(
            partitions,
            self._below,
            name="random" if config.partitioner_ignore_keys else config.partitioner,
            batch_size=config.batch_size,
            load=partial(self._load, topic)
            if config.partitioner_adaptive_partitioning_enable
            else None,
        )

    def _load(self, topic: str) -> tuple[Sequence[int], Sequence[int]]:
        targets = self._available[topic]
        return targets, self._waiting(topic, targets)

    # -- records --

    @property
    def buffered_bytes(self) -> int:
        """The number of bytes that count against `buffer.memory`."""
        return self.open.buffered_bytes

    @buffered_bytes.setter
    def buffered_bytes(self, nbytes: int) -> None:
        self.open.buffered_bytes = nbytes

    @property
    def full(self) -> bool:
        """Whether records must wait for memory."""
        return self.buffered_bytes >= self.memory

    def bytes_until_due(self) -> int:
        """How many bytes can be appended without making a batch due before `next_look_ms`."""
        if not self._open or not self.next_look_ms <= self.due_ms < NEVER:
            return 0
        free: int = self.open.batch_size - max([batch.size for batch in self._open.values()])
        return min(free, self.memory - self.buffered_bytes)

    def append(
        self,
        topic: str,
        partition: int | None,
        key: bytes | None,
        value: bytes | None,
        timestamp: int,
        headers: Headers,
        now: int,
        own_time: bool = False,
        receipt: Receipt | None = None,
    ) -> ProducerBatch:
        """Append a record and return its batch. The topic must be known.

        `own_time` means that the application chose the timestamp, which may take more bytes.
        `receipt` receives the record's batch and index.

        Raises `RecordTooLarge`, and `ValueError` for an unknown partition.
        """
        place: Receipt = _ScratchReceipt() if receipt is None else receipt
        while not self.open.add(place, topic, partition, key, value, timestamp, headers, own_time):
            self.roll_batch(topic, partition, key, record_size(key, value, headers), now)
        batch: ProducerBatch = place.batch
        return batch

    def roll_batch(
        self, topic: str, partition: int | None, key: bytes | None, size: int, now: int
    ) -> None:
        """Close the partition's open batch if it has records, and otherwise begin a new batch.

        Callers repeat this until the record fits.
        """
        if size > self._config.max_request_size:
            raise RecordTooLarge(
                f"a record of {size} bytes exceeds max.request.size "
                f"({self._config.max_request_size})"
            )
        if partition is not None:
            self._check(topic, partition)
        elif (partition := self.open.bound(topic, key)) is None:
            partitioner = self._partitioners[topic]
            is_open = (topic, partitioner.sticky) in self._open
            partition = partitioner.sticky if is_open else partitioner.batch_begins()
        full = self._open.get((topic, partition))
        if full is not None and full.count:
            self.close(full)
        else:
            self._begin((topic, partition), now)

    def _check(self, topic: str, partition: int) -> None:
        count = self._partitioners[topic].count
        if not 0 <= partition < count:
            raise ValueError(f"{topic} has partitions 0 to {count - 1}, not {partition}")

    def _begin(self, name: TopicPartition, now: int) -> ProducerBatch:
        if not self._open or self.due_ms == NEVER:
            self.due_ms = now + self._config.linger_ms
        batch = ProducerBatch(name[0], name[1], self.due_ms, now + self._config.delivery_timeout_ms)
        self._open[name] = batch
        self.open.open(name[0], name[1], batch, batch.content)
        if self.due_ms < self.next_look_ms:
            self.needs_drain = True
        self._begun(batch)
        return batch

    def extend(self, topic: str, partition: int | None, rows: Chunk, now: int) -> list[Piece]:
        """Append a chunk of records, and return which records went into which batch.

        The caller must check `full` first.
        """
        lists, at, end = rows
        if partition is not None:
            self._check(topic, partition)
        try:
            while (at := self.open.extend(topic, partition, lists, at, end)) < end:
                key = None if lists.keys is None else lists.keys[at]
                self.roll_batch(topic, partition, key, lists.size(at) - lists.extra, now)
        finally:
            touched = self.open.touched()
        return [(batch, first, batch.count - first) for batch, first in touched]

    # -- batches --

    def close(self, batch: ProducerBatch) -> None:
        """Close a full batch, and set `needs_drain`. The topic's sticky partition may change."""
        self.shut(batch)
        self.needs_drain = True
        self._partitioners[batch.topic].batch_full(batch.partition)

    def shut(self, batch: ProducerBatch) -> None:
        """Close a batch, full or not."""
        batch.state = BatchState.READY
        del self._open[batch.topic, batch.partition]
        self.open.shut(batch.topic, batch.partition)
        if self._config.compression:
            self.closed.append(batch)

    def close_all(self) -> None:
        """Close all open batches, so that they are sent without waiting for `linger.ms`."""
        for batch in list(self._open.values()):
            self.shut(batch)

    def too_large(self, batch: ProducerBatch) -> None:
        """Reduce the size of future batches, after a broker refused `batch` as too large."""
        self.open.batch_size = min(self.open.batch_size, max(batch.size // 2, SMALL_BATCH_BYTES))

    def released(self, batch: ProducerBatch) -> None:
        """Free the memory of a finished batch."""
        self.buffered_bytes -= batch.size - HEADER_SIZE
