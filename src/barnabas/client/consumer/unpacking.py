"""Decodes the bytes of a fetched batch into a `Batch` of records."""

from __future__ import annotations

from functools import partial
from typing import Final

from barnabas.client.consumer.records import Batch, EncodedRecords, Records, list_records
from barnabas.client.fetching.core import FetchedBatch
from barnabas.records.batch import BatchHeader
from barnabas.records.kernels import COMPILED
from barnabas.records.kernels.decoding import check_records

LAZY_MIN_RECORDS: Final = 8
"""A batch with at least this many records is only validated at first, and decoded on request."""
_INT64: Final = range(-(1 << 63), 1 << 63)


def decoded(batch: FetchedBatch, limit: int) -> Batch:
    """Decode a fetched batch, without the records before the fetch position.

    `limit` is the most bytes that the batch may decompress to. Raises `ClientError` for damaged
    data.
    """
    records = batch.read(limit, partial(_records, batch.header))
    made = Batch(batch.topic, batch.partition, batch.time_type, records)
    return made.cut(made.index(batch.first)) if batch.header.base_offset < batch.first else made


def _records(header: BatchHeader, data: bytes, count: int) -> Records:
    """Choose between decoding each column on request and decoding all records now.

    Decoding on request takes one pass per column, which pays off only with the compiled kernels.
    """
    if COMPILED and count >= LAZY_MIN_RECORDS and not header.log_append_time:
        lowest, highest, in_order, _ = check_records(data, count)
        base = header.base_timestamp
        if in_order and base + lowest in _INT64 and base + highest in _INT64:
            return EncodedRecords(header, data)
    return list_records(header, data)
