"""A share consumer's events and acknowledgement ranges, and the decoding of its fetches."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, repeat
from typing import Final, Generic, NamedTuple, TypeAlias

from barnabas.client.consumer.records import Batch, K, V
from barnabas.client.consumer.unpacking import decoded
from barnabas.client.errors import ClientError
from barnabas.client.fetching.core import FetchedBatch
from barnabas.client.processing.dead_letters import DUE
from barnabas.records.batch import BatchHeader, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import Headers
from barnabas.wire.messages.share_fetch_response import AcquiredRecords
from barnabas.wire.partitions import TopicPartition
from barnabas.wire.primitives import Buffer
from barnabas.wire.private_tags import find_tag
from barnabas.wire.share_tags import LAST_ATTEMPTS, OFFSET_RANGE

GAP: Final = 0
ACCEPT: Final = 1
RELEASE: Final = 2
REJECT: Final = 3
RENEW: Final = 4
Position: TypeAlias = tuple[str, int, int]
"""A record's topic, partition and offset."""


class ShareEvent(NamedTuple, Generic[K, V]):
    """One delivery of a record. It has the fields of `Event`, and two more.

    `delivery_count` starts at 1. It counts every delivery, including those that Barnabas doesn't
    count towards the limit on attempts, such as one that ended with `RetryAfter`. `timestamp_type` is
    "CreateTime" or "LogAppendTime".
    """

    topic: str
    partition: int
    offset: int
    timestamp: int
    key: K | None
    value: V | None
    headers: Headers
    delivery_count: int
    timestamp_type: str

    @property
    def is_last_attempt(self) -> bool:
        """Whether the job is given up if this attempt fails."""
        return isinstance(self, LastAttempt)


class LastAttempt(ShareEvent[K, V]):
    """A job's last attempt. It is a class and not a field, so other events pay nothing for it."""

    __slots__ = ()


def with_last_attempts(events: list[ShareEvent], tags: bytes) -> list[ShareEvent]:
    """Mark the events that the tagged fields of their partition name as last attempts."""
    payload = find_tag(tags, LAST_ATTEMPTS)
    if payload and not len(payload) % OFFSET_RANGE.size:
        offsets = [event.offset for event in events]
        for first, last in OFFSET_RANGE.iter_unpack(payload):
            part = slice(bisect_left(offsets, first), bisect_right(offsets, last))
            events[part] = [LastAttempt(*event) for event in events[part]]
    return events


class AcknowledgementFailed(ClientError):
    """The broker did not confirm some acknowledgements, so their records may be delivered again.

    The consumer stays usable.

    Attributes:
        failures: The cause for each (topic, partition, offset).
    """

    def __init__(self, failures: Mapping[Position, Exception]) -> None:
        self.failures = dict(failures)
        (topic, partition, offset), cause = next(iter(self.failures.items()))
        more = f" and {len(failures) - 1} more" if len(failures) > 1 else ""
        super().__init__(
            f"the acknowledgement of {topic}-{partition} at offset {offset}{more} was not "
            f"confirmed: {cause}"
        )


class AckRange(NamedTuple):
    """Offsets `first` to `last`, inclusive, with one type of acknowledgement."""

    first: int
    last: int
    kind: int


def merged(ranges: Iterable[tuple[int, int, int]]) -> list[AckRange]:
    """Return the ranges in ascending order, with adjacent ranges of the same type joined."""
    result: list[AckRange] = []
    start, end, current = 0, -1, -1
    for first, last, kind in sorted(ranges):
        if kind != current or first != end + 1:
            if current >= 0:
                result.append(AckRange(start, end, current))
            start, current = first, kind
        end = last
    return [*result, AckRange(start, end, current)] if current >= 0 else []


class Unpacked(NamedTuple):
    """The result of unpacking one partition's acquired offsets.

    Each offset is either in `events` or in `unused`, which has the acknowledgements to send for
    offsets without an event. `error` is set if a batch was damaged.
    """

    events: list[ShareEvent]
    unused: list[AckRange]
    error: ClientError | None
    has_due_times: bool
    """Whether any of the events may have the header `DUE`."""


class Unpacker:
    """Extracts the acquired records from fetched batches, which may contain other records too.

    It caches the last batch that it decoded, because a worker that takes a few records at a time
    receives the same batch many times.
    """

    def __init__(self, max_inflated_bytes: int) -> None:
        self._limit = max_inflated_bytes
        self._last: tuple[tuple[TopicPartition, BatchHeader], Batch] | None = None
        self._has_due_times = False

    def unpack(
        self, name: TopicPartition, data: Buffer, acquired: Sequence[AcquiredRecords]
    ) -> Unpacked:
        """Decode the acquired records of one partition.

        An offset is acknowledged as a gap only if an intact batch shows that it has no record,
        because the broker never delivers a gap again. If a batch is damaged or missing, its offsets
        and all later ones are released instead.
        """
        events: list[ShareEvent] = []
        unused: list[AckRange] = []
        error: ClientError | None = None
        has_due_times = False
        left = sorted(
            ((r.first_offset, r.last_offset, r.delivery_count) for r in acquired), reverse=True
        )
        try:
            for at, header in iter_batches(data):
                if not left or left[-1][0] > header.last_offset:
                    continue
                batch = self._batch(FetchedBatch(*name, data, at, header, header.base_offset, True))
                has_due_times |= self._has_due_times
                while left and left[-1][0] <= header.last_offset:
                    first, last, count = left.pop()
                    if last > header.last_offset:
                        left.append((header.next_offset, last, count))
                        last = header.last_offset
                    found = [] if batch is None else _events(batch, first, last, count)
                    events += found
                    if len(found) <= last - first:
                        unused += _gaps(found, first, last)
        except ClientError as damage:
            error = damage
        except CorruptRecord as damage:
            error = ClientError(f"{name[0]}-{name[1]} has a damaged batch: {damage}")
        unused += [AckRange(first, last, RELEASE) for first, last, _ in left]
        return Unpacked(events, unused, error, has_due_times)

    def _batch(self, fetched: FetchedBatch) -> Batch | None:
        """Decode a batch, or return None for a transaction marker.

        Raises `ClientError` for damaged data.
        """
        if fetched.header.is_control and fetched.intact:
            return None
        key = (fetched.topic, fetched.partition), fetched.header  # the header includes the CRC
        if self._last is None or self._last[0] != key:
            self._last = key, decoded(fetched, self._limit)
            headers = self._last[1].headers
            self._has_due_times = any(headers) and DUE in dict(chain.from_iterable(headers))
        return self._last[1]


def _events(batch: Batch, first: int, last: int, count: int) -> list[ShareEvent]:
    """Build the events for offsets `first` to `last`, with the delivery count `count`.

    The columns of the whole batch are decoded and cached, ready for the batch's next range.
    """
    part = slice(batch.index(first), batch.index(last + 1))
    rows = zip(
        repeat(batch.topic),
        repeat(batch.partition),
        batch.offsets[part],
        batch.timestamps[part],
        batch.keys[part],
        batch.values[part],
        batch.headers[part],
        repeat(count),
        repeat(batch.timestamp_type),
    )
    return list(map(tuple.__new__, repeat(ShareEvent), rows))


def _gaps(events: Sequence[ShareEvent], first: int, last: int) -> Iterable[AckRange]:
    for offset in (*(event.offset for event in events), last + 1):
        if offset > first:
            yield AckRange(first, offset - 1, GAP)
        first = offset + 1
