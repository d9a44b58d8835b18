"""A share consumer's events and acknowledgement ranges, and the decoding of its fetches."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, repeat
from typing import Final, Generic, NamedTuple, TypeAlias

from barnabas.client.consumer.records import Batch, K, V
from barnabas.client.errors import ClientError
from barnabas.client.fetching.runs import Run, find_runs
from barnabas.client.processing.dead_letters import DUE
from barnabas.records.batch import read_header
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
    "CreateTime" or "LogAppendTime". A dead letter that is retried for its group alone has its original
    `topic`, the `partition` -1, and a new `offset`.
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
        self._last: tuple[object, Batch, int] | None = None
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
        runs: list[Run] = []
        try:
            if left and len(data):
                find_runs(runs, name, data, left[-1][0], [])
        except ClientError as damage:
            error = damage
        runs.reverse()
        while left and runs:
            run = runs.pop()
            if run.next_offset <= left[-1][0]:
                continue
            if run.next_offset > left[0][1] + 1:
                run.cut(left[0][1] + 1)
            try:
                batch, end = self._batch(run, runs)
            except ClientError as damage:
                # The damaged batch may be another member's, between two of the acquired ranges.
                rest = run.cut(run.first + 1)
                if run.next_offset > left[-1][0]:
                    error = damage
                    break
                runs += [rest] if rest else []
                continue
            has_due_times |= self._has_due_times
            while left and left[-1][0] < end:
                first, last, count = left.pop()
                if last >= end:
                    left.append((end, last, count))
                    last = end - 1
                events += (found := _events(batch, first, last, count))
                if len(found) <= last - first:
                    unused += _gaps(found, first, last)
        unused += [AckRange(first, last, RELEASE) for first, last, _ in left]
        return Unpacked(events, unused, error if left else None, has_due_times)

    def _batch(self, run: Run, later: list[Run]) -> tuple[Batch, int]:
        """Return a run's records and the offset after them, and add any rest of it to `later`.

        Raises `ClientError` for damaged data.
        """
        header = read_header(run.data, run.start)
        key = run.name, header, run.size  # the header includes the CRC
        if self._last is not None and self._last[0] == key:
            return self._last[1:]
        unpacked = run.unpack(self._limit)
        batch, rest = Batch(*run.name, run.time_type, unpacked.records), run.after(unpacked)
        self._has_due_times = any(batch.headers) and DUE in dict(chain.from_iterable(batch.headers))
        self._last = (key, batch, unpacked.next_offset) if header.size == run.size else None
        later += [rest] if rest else []
        return batch, unpacked.next_offset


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
