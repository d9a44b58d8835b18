"""Gives a query the types of exactly the records in its range, whatever else the spool has held.

A spool's types fit every record that it has ever stored. Some of those may have left the range, so
the types are inferred again from the stored JSON. They can only come out narrower. The scan therefore
ends as soon as the fields that the query uses have their old types, usually after the first records.
"""

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import replace
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, Final

import pyarrow as pa

from barnabas.client.consumer.last_records import Offsets
from barnabas.client.positions import TimeRange
from barnabas.rows.inference import Schema
from barnabas.sql.spool import Spool

_COLUMNS: Final = ["_partition", "_offset", "_timestamp", "_declared", "_json"]
_READ_ROWS: Final = 16_384
_INFERRED_ROWS: Final = 512


def narrowed(
    spool: Spool, starts: Offsets, times: TimeRange, bounds: TimeRange, names: frozenset[str] | None
) -> Spool:
    """Return a spool for one query, which has only the records from `starts` on, in both ranges.

    `names` are the fields that the query uses, or None for all. The two spools share their files.
    """
    spool.finish()
    part = replace(spool, starts=starts, bounds=bounds)
    is_exact = (starts, times, bounds) == (*spool.inferred_for, TimeRange())
    if is_exact or (names is not None and not names & {*map(str.lower, spool.schema.fields)}):
        return part
    part.schema = _inferred(part, times, spool.schema, names)
    if not part.schema.is_like(spool.schema, names):
        # If the records that widened the types have left the spool, narrow its own schema too.
        # Later scans can then end early.
        is_all = (starts, bounds, times.high) == (spool.starts, spool.bounds, None)
        found = part.schema if is_all else _inferred(spool, TimeRange(), spool.schema, names)
        if not found.is_like(spool.schema, names):
            spool.schema, spool.inferred_for = deepcopy(found), ({}, TimeRange())
    return part


def _inferred(
    spool: Spool, times: TimeRange, widest: Schema, names: frozenset[str] | None
) -> Schema:
    found = Schema()
    for rows in _rows(spool, times):
        pairs = zip(rows["_declared"].to_pylist(), rows["_json"].to_pylist(), strict=True)
        for index, run in groupby(pairs, itemgetter(0)):
            values = [value.encode() for _, value in run]
            found.declare(spool.declarations[index], values)
            found.misfits(values)
        if found.is_like(widest, names):
            break
    return found


def _rows(spool: Spool, times: TimeRange) -> Iterator[Any]:
    import pyarrow.compute as pc

    count = 1 + max((partition for _, partition in spool.starts), default=0)
    starts = pa.array([spool.starts.get((spool.topic, at), 0) for at in range(count)], pa.int64())
    files = (
        each.path
        for each in spool.files
        if any(end > spool.starts.get(name, 0) for name, end in each.ends.items())
    )
    stored = chain.from_iterable(map(_batches, files))
    for batch in chain(stored, spool.tail().select(_COLUMNS).to_batches(_READ_ROWS)):
        wanted = pc.greater_equal(batch["_offset"], starts.take(batch["_partition"]))
        wanted = pc.and_(wanted, batch["_json"].is_valid())
        for low, high in (times, spool.bounds):
            for test, limit in ((pc.greater_equal, low), (pc.less, high)):
                if limit is not None:
                    wanted = pc.and_(wanted, test(batch["_timestamp"], limit))
        rows = batch.filter(wanted)
        yield from (rows.slice(at, _INFERRED_ROWS) for at in range(0, len(rows), _INFERRED_ROWS))


def _batches(path: object) -> Iterator[Any]:
    import pyarrow.parquet as pq

    with pq.ParquetFile(path) as file:
        yield from file.iter_batches(_READ_ROWS, columns=_COLUMNS, use_threads=False)
