"""Converts a batch to Arrow columns. Importing this module requires pyarrow."""

from collections.abc import Sequence
from itertools import accumulate, batched, chain
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from barnabas.client.column import Column
from barnabas.client.consumer.records import Batch

if TYPE_CHECKING:
    from barnabas.records.record import Headers

_NAMES = ["topic", "partition", "offset", "timestamp", "key", "value", "headers"]
_JOINED_RECORDS = 1024
"""So few Python objects at a time stay in the processor's cache, and need no new memory."""


def record_batch(batch: Batch) -> pa.RecordBatch:
    """Convert a batch to Arrow. The schema is always the same, so results can form one table."""
    count = len(batch)
    offsets, timestamps, keys, values = batch.buffers()
    indices = pa.repeat(pa.scalar(0, pa.int32()), count)
    columns = [
        pa.DictionaryArray.from_arrays(indices, pa.array([batch.topic], pa.string())),
        pa.repeat(pa.scalar(batch.partition, pa.int32()), count),
        _plain(pa.int64(), count, offsets),
        _plain(pa.timestamp("ms", tz="UTC"), count, timestamps),
        _strings(keys),
        _strings(values),
        _headers(batch.headers),
    ]
    return pa.RecordBatch.from_arrays(columns, _NAMES)


def payload_bytes(batch: Batch) -> int:
    """Return the approximate size of a batch's keys, values and headers."""
    return len(batch._records.data)


def joined_column(batches: Sequence[Batch], *, keys: bool) -> pa.BinaryArray:
    """Join the values of batches that have records into one array, or their keys if `keys` is true.

    The data must total less than 2 GiB.
    """
    items = chain.from_iterable(each._records.strings(keys) for each in batches)
    parts = batched(items, _JOINED_RECORDS, strict=False)
    return pa.concat_arrays([pa.array(each, pa.binary()) for each in parts])


def _plain(kind: Any, count: int, numbers: Any) -> Any:
    return pa.Array.from_buffers(kind, count, [None, pa.py_buffer(numbers)])


def _strings(column: Column) -> Any:
    count, valid = len(column), None
    if column.nulls is not None:
        import pyarrow.compute as pc

        valid = pc.equal(_plain(pa.uint8(), count, column.nulls), 0).buffers()[1]
    buffers = [valid, pa.py_buffer(column.offsets), pa.py_buffer(column.data)]
    return pa.Array.from_buffers(pa.large_binary(), count, buffers)


def _headers(headers: list[Headers]) -> Any:
    """Build the headers column, which has a list of (name, value) structs for each record."""
    ends = pa.array(accumulate(map(len, headers), initial=0), pa.int32())
    pairs = [pair for some in headers for pair in some]
    names = pa.array([name for name, _ in pairs], pa.string())
    contents = pa.array([content for _, content in pairs], pa.binary())
    items = pa.StructArray.from_arrays([names, contents], ["name", "value"])
    return pa.ListArray.from_arrays(ends, items)
