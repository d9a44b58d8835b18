"""A producer's batch for one partition, and its delivery state."""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from functools import partial
from typing import Final, NamedTuple, final

from barnabas.records.batch import HEADER_SIZE
from barnabas.records.compression import Codec, compress
from barnabas.records.kernels.assembling import assemble_batch, restamp_batch
from barnabas.records.kernels.sending import Content


class BatchState(Enum):
    """The delivery state of a batch. `core.py` describes the transitions."""

    OPEN = 0
    """The batch accepts records."""
    READY = 1
    """The batch is closed, and gets its sequence number when it is sent."""
    IN_FLIGHT = 2
    """The batch is in a request that has no response yet."""
    WAITING = 3
    """An attempt failed, and the batch waits for a retry. It keeps its sequence number."""
    DONE = 4
    """The batch was acknowledged, or has failed permanently."""
    CUT = 5
    """The broker found the batch too large. It was split, and its parts are sent instead."""


class Identity(NamedTuple):
    """The producer id and epoch (KIP-98)."""

    producer_id: int
    epoch: int


NO_IDENTITY: Final = Identity(-1, -1)


@final
class ProducerBatch:
    """Records for one partition that are sent together, and the state of their delivery.

    A retry sends the same bytes with the same sequence number, so that a broker that already has
    the batch recognises the duplicate (KIP-98). `maybe_written` is set when an attempt ended
    without showing whether the broker appended the batch.
    """

    def __init__(self, topic: str, partition: int, due_ms: int, deadline_ms: int) -> None:
        self.topic = topic
        self.partition = partition
        self.content = Content(HEADER_SIZE)
        self.encoded = b""
        """The encoded, uncompressed records, after they were taken from `content`."""
        self.packed: bytes | None = None
        """The compressed records, if another thread compressed them before `stamp` was called."""
        self.packing = False
        """Whether another thread is compressing the records."""
        self.due_ms = due_ms
        """When the batch stops lingering."""
        self.deadline_ms = deadline_ms
        self.state = BatchState.OPEN
        self.data: bytearray | None = None
        self.base_sequence = -1
        self.attempts = 0
        self.node = -1
        """The node to which it was last sent."""
        self.retry_ms = 0
        self.maybe_written = False
        self.base_offset = -1
        self.log_append_time = -1
        self.error: Exception | None = None
        self.last_error: Exception | None = None
        """Why the last attempt failed."""
        self.result_checked = False
        """Whether the application has checked the result of one of the records."""
        self.listeners: list[Callable[[ProducerBatch], object]] = []
        self.parts: Sequence[ProducerBatch] = ()
        """The smaller batches that this one was split into (KIP-126), in order."""
        self.open_parts = 0
        self.whole: ProducerBatch | None = None
        """The batch that this one was split from, if any."""

    @property
    def done(self) -> bool:
        """Whether the batch was delivered or has failed."""
        return self.state is BatchState.DONE

    @property
    def count(self) -> int:
        """The number of records in the batch."""
        return self.content.count

    @property
    def size(self) -> int:
        """An upper bound of the batch's size in bytes, before compression."""
        return self.content.size

    @property
    def runs(self) -> list[tuple[int, int]]:
        """The timestamps, as (first index, timestamp) for each run of records that share one."""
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
        """Mark a closed batch as being compressed, and return the job to run in another thread."""
        self.packing = True
        return partial(self._compressed, codec, self._records(), level)

    def _compressed(self, codec: Codec, records: bytes, level: int | None) -> bytes:
        return b"" if self.done else compress(codec, records, level)

    def pack_ended(self, packed: bytes | None) -> None:
        """Store the records that the job from `pack` has compressed.

        If `packed` is None, `stamp` compresses the records later.
        """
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
        """Encode the batch into `data`, with this producer id, epoch and sequence number.

        If the batch is already encoded, only its header is rewritten.
        """
        self.base_sequence = sequence
        if self.data is not None:
            self.data = restamp_batch(self.data, identity.producer_id, identity.epoch, sequence)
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

    # -- split batches --

    def cut(self, parts: Sequence[ProducerBatch]) -> None:
        """Replace the batch with `parts`. It finishes when all of them have finished."""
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
        """Find the `count` records from index `first`, which a split may have moved into parts.

        Yields (batch, index of the first record, count) for each batch that holds some of them.
        """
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
        """The number of the batch's records that have failed."""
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
        """Mark the batch as done, free its bytes and call its listeners. None means success."""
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
