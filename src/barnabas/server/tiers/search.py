"""Searches remote segments by timestamp, for ListOffsets.

A segment's keys include its largest timestamp, so a search for a recent time downloads nothing. A
*span* is a range of offsets in one remote segment (`layout.py`).

The searches block, and raise `DamagedObject` and `OSError`.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from barnabas.ports import ObjectStore
from barnabas.records.batch import BatchHeader, iter_batches
from barnabas.records.errors import CorruptRecord
from barnabas.records.record import read_records
from barnabas.server.log.timestamps import MAX_INFLATED, TimestampOffset
from barnabas.server.tiers import objects
from barnabas.server.tiers.layout import Span


def newest(span: Span) -> int:
    """An upper bound for the timestamps in a span: the largest timestamp of its segment."""
    stamp = span.segment.max_timestamp
    return -1 if stamp is None else stamp


def first_at(store: ObjectStore, spans: Sequence[Span], timestamp: int) -> TimestampOffset | None:
    """Find the first record whose timestamp is at least `timestamp`."""
    for span in spans:
        for header, data in _batches(store, span, timestamp):
            with suppress(CorruptRecord):
                for record in read_records(data, limit=MAX_INFLATED):
                    if record.timestamp >= timestamp and record.offset >= span.start:
                        return TimestampOffset(record.timestamp, record.offset, header.leader_epoch)
                continue
            # The batch's records cannot be decoded. Return its first offset, so that a consumer
            # that starts there misses nothing.
            offset = max(header.base_offset, span.start)
            return TimestampOffset(header.max_timestamp, offset, header.leader_epoch)
    return None


def first_with_max_timestamp(
    store: ObjectStore, spans: Sequence[Span], least: int
) -> TimestampOffset | None:
    """Find the first record with the largest timestamp. Returns None if that is below `least`."""
    largest = -1
    for span in sorted(spans, key=newest, reverse=True):
        if newest(span) < max(least, largest + 1):
            break
        if first_at(store, [span], newest(span)) is not None:
            largest = newest(span)
        else:
            # The segment's newest record is outside the span: below the log start, or cut off by an
            # unclean election. So scan the span's batches.
            stamps = (
                _newest_from(span.start, *each) for each in _batches(store, span, largest + 1)
            )
            largest = max(stamps, default=largest)
    return first_at(store, spans, largest) if largest >= max(least, 0) else None


def _newest_from(offset: int, header: BatchHeader, data: bytes) -> int:
    """The largest timestamp of a batch's records from `offset` on."""
    if header.base_offset < offset:
        with suppress(CorruptRecord):
            records = read_records(data, limit=MAX_INFLATED)
            return max((each.timestamp for each in records if each.offset >= offset), default=-1)
    return header.max_timestamp


def _batches(store: ObjectStore, span: Span, timestamp: int) -> Iterator[tuple[BatchHeader, bytes]]:
    """The span's batches whose largest timestamp is at least `timestamp`."""
    if newest(span) < timestamp:
        return
    opened = objects.open_segment(store, span.segment)
    for number in range(max(0, opened.chunk_of(span.start)), opened.chunk_of(span.end - 1) + 1):
        if opened.contents.chunks[number].max_timestamp >= timestamp:
            data = objects.read_chunk(store, opened, number).data
            for at, header in iter_batches(data):
                if (
                    span.start <= header.last_offset < span.end
                    and header.max_timestamp >= timestamp
                ):
                    yield header, data[at : at + header.size]
