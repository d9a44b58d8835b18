"""What the consumer returns: single events, or whole batches as columns."""

import sys
from array import array
from bisect import bisect_left
from collections.abc import Iterator
from functools import cached_property
from itertools import repeat
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from barnabas.client.column import Column
from barnabas.client.fetching.runs import Run
from barnabas.records.kernels.decoding import decode_packed
from barnabas.records.kernels.receiving import (
    Events,
    Records,
)
from barnabas.records.record import Headers

if TYPE_CHECKING:
    import pyarrow

    K = TypeVar("K", default=bytes)
    V = TypeVar("V", default=bytes)
else:
    # With a default, pydantic would turn the text of a bare `Event` into bytes, and refuse a dict.
    K = TypeVar("K")
    V = TypeVar("V")


class Event(NamedTuple, Generic[K, V]):
    """One record.

    `timestamp` is in milliseconds since the epoch. A `value` of None is a tombstone. Keys and
    values are bytes, or the results of the consumer's deserializers.
    """

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: K | None
    value: V | None
    headers: Headers

    @property
    def is_last_attempt(self) -> bool:
        """In the `on_error` of `Consumer.process`, whether no retry follows. Elsewhere False."""
        return isinstance(self, ExhaustedEvent)


class ExhaustedEvent(Event[K, V]):
    """An event whose last attempt has failed."""

    __slots__ = ()


class Buffers(NamedTuple):
    """The columns of a batch as buffers, without a Python object per record.

    `offsets` and `timestamps` are each an `array` of 64-bit integers.
    """

    offsets: Any
    timestamps: Any
    keys: Column
    values: Column


class Batch:
    """Records of one partition as columns of equal length, without an object per record.

    Each list is built on first use; `buffers` and `to_arrow` build none. The consumer creates
    batches.

    Args:
        topic: The topic's name.
        partition: The partition's number.
        timestamp_type: "CreateTime" or "LogAppendTime".
        records: The decoded columns.

    Example:
        if batch := await consumer.get_batch():
            print(batch.cut(0, 10).values, batch.index(5), batch.next_offset)
    """

    def __init__(self, topic: str, partition: int, timestamp_type: str, records: Records) -> None:
        self.topic = topic
        self.partition = partition
        self.timestamp_type = timestamp_type
        """"CreateTime" or "LogAppendTime"."""
        self._records = records

    def __len__(self) -> int:
        """How many records it has."""
        return self._records.count

    @cached_property
    def offsets(self) -> list[int]:
        """The offset of each record."""
        return self._records.offsets()

    @cached_property
    def timestamps(self) -> list[int]:
        """The timestamp of each record, in milliseconds since the epoch."""
        return self._records.timestamps()

    @cached_property
    def keys(self) -> list[bytes | None]:
        """The key of each record, or None."""
        return self._records.strings(True)

    @cached_property
    def values(self) -> list[bytes | None]:
        """The value of each record. None is a tombstone."""
        return self._records.strings(False)

    @cached_property
    def headers(self) -> list[Headers]:
        """The (name, value) pairs of each record."""
        return self._records.headers()

    def buffers(self) -> Buffers:
        """Return the offsets, timestamps, keys and values as buffers.

        `Producer.send_columns` accepts columns of this kind.
        """
        records = self._records
        keys, values = (packed_column(records.data, records.count, each) for each in (True, False))
        return Buffers(
            array("q", records.offsets()), array("q", records.timestamps()), keys, values
        )

    def to_arrow(self) -> "pyarrow.RecordBatch":  # noqa: UP037
        """The records as Arrow's columns topic, partition, offset, timestamp, key, value and headers.

        Needs pyarrow.
        """
        from barnabas.client.consumer.arrow import record_batch

        return record_batch(self)

    def events(self) -> list[Event]:
        """The records as a list of events."""
        return list(self.each())

    def each(self) -> Iterator[Event]:
        """Iterate over the records as events, which are created lazily."""
        # Use the cached lists if there are any, because the caller may have modified them.
        if vars(self).keys().isdisjoint(("timestamps", "keys", "values", "headers")):
            return Events(self._records, Event, (self.topic, self.partition), 0, len(self))
        rows = zip(
            repeat(self.topic),
            repeat(self.partition),
            self._records.offsets(),
            self.timestamps,
            self.keys,
            self.values,
            self.headers,
        )
        return map(tuple.__new__, repeat(Event), rows)

    def index(self, offset: int) -> int:
        """The index of the first record at or after `offset`."""
        return bisect_left(range(self._records.count), offset, key=self._records.offset)

    @property
    def next_offset(self) -> int:
        """The offset after the last record. The batch must not be empty."""
        return self._records.offset(self._records.count - 1) + 1

    def cut(self, start: int, end: int | None = None) -> Batch:
        """The records from index `start` up to, but not including, `end`."""
        count = self._records.count
        if start == 0 and (end is None or end >= count):
            return self
        first, last, _ = slice(start, count if end is None else min(end, count)).indices(count)
        part = self._records.part(first, max(first, last))
        return Batch(self.topic, self.partition, self.timestamp_type, part)


def packed_column(records: bytes, count: int, keys: bool) -> Column:
    """Decode the values of encoded records into one column, or their keys if `keys` is true."""
    data, ends, nulls = decode_packed(records, count, keys)
    offsets = array("q", ends)
    if sys.byteorder == "big":
        offsets.byteswap()
    return Column(data, offsets, nulls)


def next_batch(run: Run, limit: int) -> tuple[Batch, int, Run | None]:
    """Unpack a run. Returns its records, the offset after them, and what is left of the run.

    `limit` is the most bytes that they may decompress to. Raises `ClientError` for damaged data.
    """
    unpacked = run.unpack(limit)
    wanted = unpacked.records.part(unpacked.records.find(run.first), unpacked.records.count)
    return Batch(*run.name, run.time_type, wanted), unpacked.next_offset, run.after(unpacked)
