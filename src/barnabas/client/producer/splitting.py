"""Splits a batch that a broker finds too large (KIP-126).

The parts are re-encoded from the batch's bytes, which are all that it keeps.
"""

from __future__ import annotations

from typing import Final

from barnabas.client.producer.batches import ProducerBatch
from barnabas.records.batch import HEADER_SIZE, read_header
from barnabas.records.kernels.sending import record_size
from barnabas.records.record import Columns, read_columns, record_times

UNBOUNDED: Final = 1 << 31
"""No size limit is needed for a batch that this producer encoded."""


def split(batch: ProducerBatch) -> list[ProducerBatch]:
    """Two parts or more of a sent batch of at least two records, in order, without sequences.

    Each holds at most half of it, or one record. Java's producer cuts by `batch.size` at first,
    because its batches grow past that by the compression it expects; ours never do, so that the
    first cut halves already, and there is no estimate to correct. Parts keep the time at which the
    batch was begun, and have not been tried; but what may have been written as a whole may have
    been written part by part.
    """
    assert batch.data is not None
    header = read_header(batch.data)
    columns = read_columns(batch.data, 0, header, limit=UNBOUNDED)
    fields = zip(columns.keys, columns.values, columns.headers, strict=True)
    sizes = [record_size(key, value, headers) for key, value, headers in fields]
    times = record_times(header, columns)
    most = max(max(sizes), sum(sizes) // 2)
    parts: list[ProducerBatch] = []
    start = size = 0
    for index, each in enumerate(sizes):
        if size + each > most and index > start:
            parts.append(_part(batch, columns, times, start, index, size))
            start, size = index, 0
        size += each
    parts.append(_part(batch, columns, times, start, len(sizes), size))
    # What the records counted for in memory, the parts count for, to the byte.
    parts[-1].content.size += batch.size - HEADER_SIZE - sum(sizes)
    batch.cut(parts)
    return parts


def _part(
    batch: ProducerBatch, columns: Columns, times: list[int], start: int, end: int, size: int
) -> ProducerBatch:
    part = ProducerBatch(batch.topic, batch.partition, batch.created_ms, batch.deadline_ms)
    for at in range(start, end):
        part.content.add(columns.keys[at], columns.values[at], times[at], columns.headers[at])
    part.content.size += size
    part.maybe_written = batch.maybe_written
    part.last_error = batch.last_error
    part.whole = batch
    return part
