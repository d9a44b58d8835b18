"""What a producer does for every record: measure it, find its open batch, and write it there.

Only the common case is handled here. A record that needs a new batch, metadata or memory is left
untouched for `client/producer/accumulator.py`. So the order of records and the errors are the same
on both paths.
"""

from typing import TYPE_CHECKING, Any, Final, Protocol, final

from barnabas.records.kernels.decoding import Headers
from barnabas.records.kernels.encoding import NO_HEADERS, RecordWriter, encode_headers
from barnabas.records.kernels.hashing import murmur2

if TYPE_CHECKING:
    from mypy_extensions import i64

OVERHEAD: Final = 14
"""The most bytes that a short record needs in addition to its content.

They hold its length, attributes, two deltas, two lengths and the header count. The bound is valid
while the batch is less than a quarter of an hour old.
"""
LONG: Final = 8_000
"""From this size on, a record's length fields need more bytes, so `OVERHEAD_OF_LONG` applies."""
OVERHEAD_OF_LONG: Final = 24
CALLER_TIMESTAMP_BYTES: Final = 7
"""The extra bytes that the timestamp delta may need if the caller supplies the timestamp."""


class Chooser(Protocol):
    """The part of a topic's partitioner that is needed for each record.

    `count` is the number of partitions, and `sticky` is the current partition for records that may
    go anywhere. `of_null` is what the method `bound` returns for a record without a key.
    """

    count: int
    sticky: int
    of_null: int | None

    def bound(self, key: bytes) -> int | None:
        """The partition that a key must go to, or None if any partition will do."""

    def took(self, nbytes: int) -> None:
        """Count bytes against the sticky partition."""


class Receipt(Protocol):
    """Receives a queued record's batch, and its index in that batch.

    `index` is set before `batch`, because other threads may read the two at any time.
    """

    index: int
    batch: Any


def headers_size(headers: Headers) -> i64:
    """An upper bound on the size of a record's headers, without the field that counts them."""
    size: i64 = 0
    for name, content in headers:
        size += 10 + 4 * len(name) + (0 if content is None else len(content))
    return size


def record_size(key: bytes | None, value: bytes | None, headers: Headers) -> i64:
    """An upper bound on a record's size in a batch, before compression."""
    size: i64 = (0 if value is None else len(value)) + (0 if key is None else len(key))
    if len(headers):
        size += headers_size(headers)
    return size + (OVERHEAD if size < LONG else OVERHEAD_OF_LONG)


def longest_between(places: list[int]) -> int:
    """The largest difference between consecutive positions. Raises `ValueError` if they decrease."""
    longest, start = 0, places[0]
    for end in places:
        if end < start:
            raise ValueError("offsets go back")
        if end - start > longest:
            longest = end - start
        start = end
    return longest


def strings_between(data: bytes, places: list[int]) -> list[bytes | None]:
    """Split `data` at the positions in `places`. The first position is that of `data[0]`."""
    found: list[bytes | None] = []
    first, start = places[0], 0
    for index in range(1, len(places)):
        end = places[index] - first
        found.append(data[start:end])
        start = end
    return found


def _is_string(given: object) -> bool:
    return given is None or type(given) is bytes


@final
class RowLists:
    """Records as parallel lists, with one row for each record.

    `timestamps` is either one timestamp for all records, or a list that the caller supplied.
    """

    def __init__(
        self,
        values: list[bytes | None],
        keys: list[bytes | None] | None,
        timestamps: list[int] | int,
        headers: list[Headers] | None,
    ) -> None:
        self.values = values
        self.keys = keys
        self.timestamps = timestamps
        self.headers = headers
        self.extra: i64 = 0 if isinstance(timestamps, int) else CALLER_TIMESTAMP_BYTES

    def size(self, row: i64) -> i64:
        """An upper bound on the size of the record in `row`."""
        keys, headers = self.keys, self.headers
        own: Headers = () if headers is None else headers[row]
        return self.extra + record_size(None if keys is None else keys[row], self.values[row], own)

    def largest(self) -> i64:
        """The largest `size` of any row, or -1 if a key or a value is neither bytes nor None."""
        values: list[Any] = self.values
        keys: list[Any] | None = self.keys
        most: i64 = 0
        count: i64 = len(values)
        for row in range(count):
            if not _is_string(values[row]) or not (keys is None or _is_string(keys[row])):
                return -1
            size = self.size(row)
            if size > most:
                most = size
        return most

    def fitting(self, start: i64, end: i64, capacity: i64) -> i64:
        """The end of the longest run of rows from `start` on that fits into `capacity` bytes.

        The run includes at least one row, however large that is.
        """
        for row in range(start, end):
            capacity -= self.size(row)
            if capacity < 0 and row > start:
                return row
        return end


@final
class Content:
    """The encoded records of one batch.

    * `size` is an upper bound on the batch's bytes, and counts against the producer's memory.
    * `runs` has the timestamps, run-length encoded as (index of the first record, timestamp).
    * `pinned` is set once a key or the caller has bound a record to this partition.
    """

    def __init__(self, size: i64) -> None:
        self.size: i64 = size
        self.count: i64 = 0
        self.pinned = False
        self.runs: list[tuple[int, int]] = []
        self._timestamp: int = 0
        self._writer: RecordWriter | None = None

    def add(self, key: bytes | None, value: bytes | None, timestamp: int, headers: Headers) -> None:
        """Encode a record. The caller adds the record's size bound to `size`."""
        self.add_encoded(key, value, timestamp, encode_headers(headers) if headers else NO_HEADERS)

    def add_encoded(
        self, key: bytes | None, value: bytes | None, timestamp: int, headers: bytes
    ) -> None:
        """Like `add`, for headers that are encoded already."""
        writer = self._writer
        if writer is None:
            base = self.runs[0][1] if self.runs else timestamp
            writer = self._writer = RecordWriter(base, self.count)
        writer.append_encoded(key, value, timestamp, headers)
        if not self.count or timestamp != self._timestamp:
            self.runs.append((self.count, timestamp))
            self._timestamp = timestamp
        self.count += 1

    def take(self) -> bytes:
        """The records that were written since the last call."""
        writer, self._writer = self._writer, None
        return b"" if writer is None else writer.getvalue()

    def clear(self) -> None:
        """Free the encoded records."""
        self._writer = None


@final
class OpenBatch:
    """A batch that accepts records.

    `call` is the value of `OpenBatches._call` when `extend` last added to this batch. It keeps
    `OpenBatches.touched` from listing the batch twice. `listed_in` does the same for an inbox's page.
    """

    def __init__(self, batch: object, content: Content) -> None:
        self.batch = batch
        self.batch_id = id(batch)
        self.content = content
        self.call: i64 = -1
        self.listed_in: object = None


@final
class _Topic:
    def __init__(self, chooser: Chooser) -> None:
        self.chooser = chooser
        self.open: dict[int, OpenBatch] = {}
        self.count: i64 = 0
        self.by_murmur2 = False

    def bound(self, key: bytes | None) -> int | None:
        """The partition that a key must go to, or None if any partition will do."""
        if key is None:
            return self.chooser.of_null
        if self.by_murmur2:
            return 0 if self.count == 1 else (murmur2(key) & 0x7FFFFFFF) % self.count
        return self.chooser.bound(key)


@final
class OpenBatches:
    """The batches that accept records, by topic and partition, and the memory of all batches."""

    def __init__(self, batch_size: i64, memory: int) -> None:
        self.batch_size: i64 = batch_size
        self.memory = memory
        self.buffered_bytes: i64 = 0
        self._topics: dict[str, _Topic] = {}
        self._call: i64 = 0
        self._headers: Headers = ()
        self._encoded = NO_HEADERS
        self._touched: list[tuple[object, int]] = []

    def learn(self, topic: str, chooser: Chooser, by_murmur2: bool) -> None:
        """Register a new topic, or a change in its number of partitions.

        With `by_murmur2`, keys are hashed here, without a call to `chooser`.
        """
        known = self._topics.get(topic)
        if known is None:
            known = self._topics[topic] = _Topic(chooser)
        known.count, known.by_murmur2 = chooser.count, by_murmur2

    def knows(self, topic: str, partition: int | None) -> bool:
        """Whether the topic is known, and has this partition. Any thread may call this."""
        known = self._topics.get(topic)
        return known is not None and (partition is None or 0 <= partition < int(known.count))

    def bound(self, topic: str, key: bytes | None) -> int | None:
        """The partition that a key must go to, or None if any partition will do."""
        return self._topics[topic].bound(key)

    def open(self, topic: str, partition: int, batch: object, content: Content) -> None:
        """Send the partition's records to `batch` from now on."""
        self._topics[topic].open[partition] = OpenBatch(batch, content)

    def shut(self, topic: str, partition: int) -> None:
        """Stop adding records to the partition's open batch."""
        del self._topics[topic].open[partition]

    def add(
        self,
        receipt: Receipt,
        topic: str,
        partition: int | None,
        key: bytes | None,
        value: bytes | None,
        timestamp: int,
        headers: Headers,
        own_time: bool,
    ) -> bool:
        """Add a record to its partition's open batch.

        Returns False, and changes nothing, if there is no such batch or the record does not fit. An
        empty batch accepts a record of any size.
        """
        size = record_size(key, value, headers) + (CALLER_TIMESTAMP_BYTES if own_time else 0)
        found = self.place(topic, partition, key, value, timestamp, self._encode(headers), size)
        if found is None:
            return False
        receipt.index = found.content.count - 1
        receipt.batch = found.batch
        return True

    def _encode(self, headers: Headers) -> bytes:
        if not headers:
            return NO_HEADERS
        if headers is not self._headers:  # consecutive records often have the same headers
            self._encoded, self._headers = encode_headers(headers), headers
        return self._encoded

    def place(
        self,
        topic: str,
        partition: int | None,
        key: bytes | None,
        value: bytes | None,
        timestamp: int,
        headers: bytes,
        size: i64,
    ) -> OpenBatch | None:
        """Like `add`, for encoded headers and a known size. Returns the record's batch, or None."""
        known = self._topics.get(topic)
        if known is None:
            return None
        if partition is None:
            partition = known.bound(key)
        found = known.open.get(known.chooser.sticky if partition is None else partition)
        if found is None:
            return None
        content = found.content
        if content.count and content.size + size > self.batch_size:
            return None
        content.add_encoded(key, value, timestamp, headers)
        content.size += size
        self.buffered_bytes += size
        if partition is not None:
            content.pinned = True
        elif known.count > 1:
            known.chooser.took(size)
        return found

    def extend(
        self, topic: str, partition: int | None, rows: RowLists, start: i64, end: i64
    ) -> i64:
        """Add the rows from `start` to `end`. Returns the first row that was not added, or `end`."""
        known, keys, headers, stamps = self._topics[topic], rows.keys, rows.headers, rows.timestamps
        sticky, of_null = known.chooser.sticky, known.chooser.of_null
        free: i64 = 0
        row = start
        while row < end:
            key, place = None if keys is None else keys[row], partition
            if place is None:
                place = of_null if key is None else known.bound(key)
            found = known.open.get(sticky if place is None else place)
            if found is None:
                break
            value, content = rows.values[row], found.content
            own: Headers = () if headers is None else headers[row]
            size = record_size(key, value, own) + rows.extra
            if content.count and content.size + size > self.batch_size:
                break
            if found.call != self._call:
                found.call = self._call
                self._touched.append((found.batch, content.count))
            stamp = stamps if isinstance(stamps, int) else stamps[row]
            content.add_encoded(key, value, stamp, self._encode(own) if own else NO_HEADERS)
            content.size += size
            self.buffered_bytes += size
            if place is None:
                free += size
            else:
                content.pinned = True
            row += 1
        if free:
            known.chooser.took(free)
        return row

    def touched(self) -> list[tuple[Any, int]]:
        """The batches that `extend` has added to since `touched` was last called.

        Each comes with the number of records that it had before those additions.
        """
        touched, self._touched = self._touched, []
        self._call += 1
        return touched
