"""Splits a batch that a broker finds too large (KIP-126).

A sent batch keeps only its encoded bytes, so the records are decoded and then encoded again.
"""

from typing import Final

from barnabas.client.producer.batches import ProducerBatch
from barnabas.records.batch import HEADER_SIZE, read_header
from barnabas.records.kernels.sending import record_size
from barnabas.records.record import Columns, read_columns, record_times

UNBOUNDED: Final = 1 << 31
"""The size limit for decoding. A batch that this producer encoded needs no real limit."""


def split(batch: ProducerBatch) -> list[ProducerBatch]:
    """Split a sent batch of at least two records into two or more parts, and return them in order.

    A part's size limit is half of the batch's bytes, or the size of the batch's largest record if
    that is more. Java's producer first splits by `batch.size`, because it counts on compression and
    so fills its batches beyond that size. This producer does not overfill batches, so the first
    split already halves the batch.

    The parts have no sequence numbers and no attempts yet. They inherit the batch's deadline
    and `maybe_written`: if the batch may be in the log, so may each part's records.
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
    # Make the parts count against `buffer.memory` for exactly as many bytes as the batch did.
    parts[-1].content.size += batch.size - HEADER_SIZE - sum(sizes)
    batch.cut(parts)
    return parts


def _part(
    batch: ProducerBatch, columns: Columns, times: list[int], start: int, end: int, size: int
) -> ProducerBatch:
    part = ProducerBatch(batch.topic, batch.partition, batch.due_ms, batch.deadline_ms)
    for at in range(start, end):
        part.content.add(columns.keys[at], columns.values[at], times[at], columns.headers[at])
    part.content.size += size
    part.maybe_written = batch.maybe_written
    part.last_error = batch.last_error
    part.whole = batch
    return part
