"""What the consumer returns: single events, or whole batches as columns."""

from __future__ import annotations

import sys
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, partial
from itertools import repeat
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol

from barnabas.client.column import Column
from barnabas.records.batch import BatchHeader
from barnabas.records.kernels.decoding import decode_packed
from barnabas.records.kernels.receiving import Events, headers_of, strings_of, timestamps_of
from barnabas.records.record import Columns, Headers, decode_columns, join, record_times

if TYPE_CHECKING:
    import pyarrow

    # `typing.TypeVar` supports defaults only from Python 3.13 on.
    from typing_extensions import TypeVar

    K = TypeVar("K", default=bytes)
    V = TypeVar("V", default=bytes)
else:
    from typing import TypeVar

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


class Records(Protocol):
    """The records of a batch, either decoded or still encoded."""

    @property
    def offsets(self) -> Sequence[int]:
        """The offset of each record. It is a `range` if there are no gaps."""

    def timestamps(self) -> list[int]:
        """The timestamp of each record, in ms."""

    def keys(self) -> list[bytes | None]:
        """The key of each record."""

    def values(self) -> list[bytes | None]:
        """The value of each record."""

    def headers(self) -> list[Headers]:
        """The headers of each record."""

    def part(self, start: int, end: int) -> Records:
        """The records from index `start` up to `end`."""

    def buffers(self) -> Buffers:
        """Offsets, timestamps, keys and values as buffers."""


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
        self._places = records.offsets

    def __len__(self) -> int:
        """How many records it has."""
        return len(self._places)

    @cached_property
    def offsets(self) -> list[int]:
        """The offset of each record."""
        return list(self._places)

    @cached_property
    def timestamps(self) -> list[int]:
        """The timestamp of each record, in milliseconds since the epoch."""
        return self._records.timestamps()

    @cached_property
    def keys(self) -> list[bytes | None]:
        """The key of each record, or None."""
        return self._records.keys()

    @cached_property
    def values(self) -> list[bytes | None]:
        """The value of each record. None is a tombstone."""
        return self._records.values()

    @cached_property
    def headers(self) -> list[Headers]:
        """The (name, value) pairs of each record."""
        return self._records.headers()

    def buffers(self) -> Buffers:
        """Return the offsets, timestamps, keys and values as buffers.

        `Producer.send_columns` accepts columns of this kind.
        """
        return self._records.buffers()

    def to_arrow(self) -> pyarrow.RecordBatch:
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
        untouched = vars(self).keys().isdisjoint(("timestamps", "keys", "values", "headers"))
        if untouched and isinstance(self._records, EncodedRecords):
            return self._records.events(self.topic, self.partition)
        rows = zip(
            repeat(self.topic),
            repeat(self.partition),
            self._places,
            self.timestamps,
            self.keys,
            self.values,
            self.headers,
        )
        return map(tuple.__new__, repeat(Event), rows)

    def index(self, offset: int) -> int:
        """The index of the first record at or after `offset`."""
        return bisect_left(self._places, offset)

    @property
    def next_offset(self) -> int:
        """The offset after the last record. The batch must not be empty."""
        return self._places[-1] + 1

    def cut(self, start: int, end: int | None = None) -> Batch:
        """The records from index `start` up to, but not including, `end`."""
        count = len(self._places)
        if start == 0 and (end is None or end >= count):
            return self
        part = self._records.part(start, count if end is None else min(end, count))
        return Batch(self.topic, self.partition, self.timestamp_type, part)


class ListRecords:
    """The records of a batch, fully decoded into one list per column."""

    def __init__(
        self, offsets: Sequence[int], columns: Columns, times: Callable[[Columns], list[int]]
    ) -> None:
        self.offsets = offsets
        self._columns = columns
        self._times = times

    def timestamps(self) -> list[int]:
        """The timestamp of each record, in ms."""
        return self._times(self._columns)

    def keys(self) -> list[bytes | None]:
        """The key of each record."""
        return self._columns.keys

    def values(self) -> list[bytes | None]:
        """The value of each record."""
        return self._columns.values

    def headers(self) -> list[Headers]:
        """The headers of each record."""
        return self._columns.headers

    def part(self, start: int, end: int) -> ListRecords:
        """The records from index `start` up to `end`."""
        columns = Columns._make(column[start:end] for column in self._columns)
        return ListRecords(self.offsets[start:end], columns, self._times)

    def buffers(self) -> Buffers:
        """Offsets, timestamps, keys and values as buffers."""
        keys, values = (Column(*join(each)) for each in (self._columns.keys, self._columns.values))
        return Buffers(array("q", self.offsets), array("q", self.timestamps()), keys, values)


def list_records(header: BatchHeader, data: bytes) -> ListRecords:
    """Decode the inflated records of a batch. Raises `CorruptRecord`."""
    columns = decode_columns(data, header.records_count)
    offsets = offsets_of(header, columns.offset_deltas)
    return ListRecords(offsets, columns, partial(record_times, header))


class EncodedRecords:
    """The records of a batch, validated but still encoded. Each column is decoded on request.

    Their offsets have no gaps, and their timestamps are the header's base plus their deltas.
    """

    def __init__(self, header: BatchHeader, data: bytes) -> None:
        self._header = header
        self.data = data
        self._count = header.records_count
        self.offsets = range(header.base_offset, header.base_offset + self._count)

    def timestamps(self) -> list[int]:
        """The timestamp of each record, in ms."""
        return timestamps_of(self.data, self._count, self._header.base_timestamp)

    def keys(self) -> list[bytes | None]:
        """The key of each record."""
        return strings_of(self.data, self._count, True)

    def values(self) -> list[bytes | None]:
        """The value of each record."""
        return strings_of(self.data, self._count, False)

    def headers(self) -> list[Headers]:
        """The headers of each record."""
        return headers_of(self.data, self._count)

    def events(self, topic: str, partition: int) -> Iterator[Event]:
        """The records as events, without a list for any column."""
        offset, base = self._header.base_offset, self._header.base_timestamp
        return Events(self.data, self._count, Event, (topic, partition), offset, base)

    @cached_property
    def _lists(self) -> ListRecords:
        return list_records(self._header, self.data)

    def part(self, start: int, end: int) -> ListRecords:
        """Return the records from index `start` up to `end`.

        The whole batch is decoded and cached, because the other parts are usually requested next.
        """
        return self._lists.part(start, end)

    def buffers(self) -> Buffers:
        """Offsets, timestamps, keys and values as buffers."""
        times = array("q", self.timestamps())
        keys, values = (packed_column(self.data, self._count, each) for each in (True, False))
        return Buffers(array("q", self.offsets), times, keys, values)


def packed_column(records: bytes, count: int, keys: bool) -> Column:
    """Decode the values of encoded records into one column, or their keys if `keys` is true."""
    data, ends, nulls = decode_packed(records, count, keys)
    offsets = array("q", ends)
    if sys.byteorder == "big":
        offsets.byteswap()
    return Column(data, offsets, nulls)


def offsets_of(header: BatchHeader, deltas: Sequence[int]) -> Sequence[int]:
    """Return the offsets of a batch's records, as a `range` unless compaction has left gaps."""
    base, count = header.base_offset, len(deltas)
    if count and (deltas[0] != 0 or deltas[-1] != count - 1):
        return [base + delta for delta in deltas]
    return range(base, base + count)


def empty_batch(topic: str, partition: int) -> Batch:
    """Return an empty batch."""
    return Batch(topic, partition, "", ListRecords((), Columns([], [], [], [], []), lambda _: []))
