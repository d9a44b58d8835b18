"""A producer's batch for one partition, and its delivery state."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import Final, NamedTuple

from barnabas.records.batch import HEADER_SIZE
from barnabas.records.column_builder import assemble_batch, restamp_batch
from barnabas.records.compression import Codec, compress
from barnabas.records.kernels.sending import Content


class BatchState(Enum):
    """Where a batch stands."""

    OPEN = 0
    """Takes records."""
    READY = 1
    """Closed, without a sequence yet."""
    IN_FLIGHT = 2
    """In a request that has no answer yet."""
    WAITING = 3
    """Was sent, failed in a way that allows another attempt; keeps its sequence."""
    DONE = 4
    """Acknowledged or given up."""
    CUT = 5
    """Was too large for the node: its parts travel in its place."""


class Identity(NamedTuple):
    """The producer id and epoch (KIP-98)."""

    producer_id: int
    epoch: int


NO_IDENTITY: Final = Identity(-1, -1)


class ProducerBatch:
    """Records for one partition that travel together.

    Once it carries a sequence its bytes never change: a node that already has them recognises the
    repetition (KIP-98). `maybe_written` is set when an attempt ended without a definite answer.
    """

    __slots__ = (
        "attempts",
        "base_offset",
        "base_sequence",
        "content",
        "created_ms",
        "data",
        "deadline_ms",
        "encoded",
        "error",
        "last_error",
        "listeners",
        "log_append_time",
        "maybe_written",
        "open_parts",
        "packed",
        "packing",
        "partition",
        "parts",
        "result_checked",
        "retry_ms",
        "state",
        "topic",
        "whole",
    )

    def __init__(self, topic: str, partition: int, now_ms: int, deadline_ms: int) -> None:
        self.topic = topic
        self.partition = partition
        self.content = Content(HEADER_SIZE)
        self.encoded = b""
        """The records, once they were taken from `content`."""
        self.packed: bytes | None = None
        """All of that, compressed ahead of `stamp`."""
        self.packing = False
        """Another thread is compressing it."""
        self.created_ms = now_ms
        self.deadline_ms = deadline_ms
        self.state = BatchState.OPEN
        self.data: bytearray | None = None
        self.base_sequence = -1
        self.attempts = 0
        self.retry_ms = 0
        self.maybe_written = False
        self.base_offset = -1
        self.log_append_time = -1
        self.error: Exception | None = None
        self.last_error: Exception | None = None
        """Why the last attempt failed."""
        self.result_checked = False
        """The application has checked the result of one of its records."""
        self.listeners: list[Callable[[ProducerBatch], None]] = []
        self.parts: Sequence[ProducerBatch] = ()
        """What it was cut into (KIP-126), in order."""
        self.open_parts = 0
        self.whole: ProducerBatch | None = None
        """What it was cut from."""

    @property
    def done(self) -> bool:
        """Whether it was delivered or has failed."""
        return self.state is BatchState.DONE

    @property
    def count(self) -> int:
        """How many records it has."""
        return self.content.count

    @property
    def size(self) -> int:
        """A bound of its bytes before compression."""
        return self.content.size

    @property
    def runs(self) -> list[tuple[int, int]]:
        """The index of the first record and the timestamp of each run of records with one timestamp."""
        return self.content.runs

    def _records(self) -> bytes:
        self.encoded += self.content.take()
        return self.encoded

    def timestamp_of(self, index: int) -> int:
        """The timestamp of record `index` in ms: the log append time, if the broker set one."""
        if self.log_append_time >= 0:
            return self.log_append_time
        found = self.runs[0][1]
        for start, timestamp in self.runs:
            if start > index:
                break
            found = timestamp
        return found

    def pack(self, codec: Codec, level: int | None) -> Callable[[], bytes]:
        """Start compressing a closed batch. Returns the work for another thread."""
        records, self.packing = self._records(), True
        return lambda: b"" if self.done else compress(codec, records, level)

    def pack_ended(self, packed: bytes | None) -> None:
        """Store the compressed bytes. With None, `stamp` compresses again."""
        self.packing = False
        if packed is not None and not self.done:
            self.packed, self.encoded = packed, b""

    def stamp(
        self,
        codec: Codec,
        level: int | None,
        identity: Identity,
        sequence: int,
        *,
        transactional: bool = False,
    ) -> None:
        """Give it a sequence and make its bytes."""
        self.base_sequence = sequence
        if self.data is not None:
            self.data = restamp_batch(self.data, *identity, sequence)
            return
        records = self._records()
        if codec:
            records = self.packed or compress(codec, records, level)
        self._clear()
        self.data = assemble_batch(
            records,
            self.count,
            self.runs,
            codec=codec,
            producer_id=identity.producer_id,
            producer_epoch=identity.epoch,
            base_sequence=sequence,
            transactional=transactional,
        )

    # -- a batch that was cut --

    def cut(self, parts: Sequence[ProducerBatch]) -> None:
        """Replace it with these parts. It is done when they all are."""
        self.state = BatchState.CUT
        self.parts, self.open_parts = parts, len(parts)
        self.data = None

    @property
    def root(self) -> ProducerBatch:
        """The original batch that this one was split from, or itself."""
        found = self
        while found.whole is not None:
            found = found.whole
        return found

    def pieces(self, first: int, count: int) -> Iterator[tuple[ProducerBatch, int, int]]:
        """Where `count` records from `first` on travel: batch, index of the first, and how many."""
        if not self.parts:
            yield self, first, count
            return
        begin = 0
        for part in self.parts:
            low, high = max(first, begin), min(first + count, begin + part.count)
            if low < high:
                yield from part.pieces(low - begin, high - low)
            begin += part.count

    @property
    def lost(self) -> int:
        """How many of its records were given up."""
        if self.parts:
            return sum(part.lost for part in self.parts)
        return self.count if self.error is not None else 0

    def _part_finished(self) -> None:
        self.open_parts -= 1
        if self.open_parts:
            return
        failed = [part for part in self.parts if part.error is not None]
        self.base_offset = self.parts[0].base_offset
        self.maybe_written = any(part.maybe_written for part in failed)
        self.attempts += max(part.attempts for part in self.parts)
        self.finish(failed[0].error if failed else None)

    def finish(self, error: Exception | None) -> None:
        """Mark it done and call its listeners."""
        self.state = BatchState.DONE
        self.error = error
        self.data = None
        self._clear()
        listeners, self.listeners = self.listeners, []
        for listener in listeners:
            listener(self)
        if self.whole is not None:
            self.whole._part_finished()

    def _clear(self) -> None:
        self.content.clear()
        self.encoded, self.packed = b"", None
