"""Keeps the typed columns of a spool, so that a later query parses only the JSON of new records.

The columns are in Parquet files next to the spool's own, and so take no memory between queries. They
can always be made again from the spool. That happens when a query needs one that is missing, or whose
type has changed.
"""

from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import Any, Final, NamedTuple

import duckdb

from barnabas.client.consumer.last_records import Offsets
from barnabas.sql.spool import Spool
from barnabas.sql.views import (
    field_types,
    from_offsets,
    identifier,
    literal,
    parquet,
    tail_name,
    typed_rows,
)

_MAX_TYPES: Final = 200
"""The most scalar types that are kept, since writing a file takes memory for each of them."""
_MAX_SPARE_TYPES: Final = 40
"""If the spool has at most this many types, columns that this query does not need are kept too."""
_SMALL_BYTES: Final = 1 << 20
_MAX_SMALL_FILES: Final = 8


class _File(NamedTuple):
    path: Path
    ends: Offsets


@dataclass
class Columns:
    """A spool's typed columns. `_files` hold the columns in `_types`, in the records' order."""

    spool: Spool
    _types: dict[str, Any] = field(default_factory=dict)
    _time_zone: str = ""
    _files: list[_File] = field(default_factory=list)
    _written: int = 0

    def source(self, cursor: Any, time_zone: str, needed: dict[str, Any]) -> str | None:
        """Add the new records, and return the table, or None if the query has to read the JSON.

        `needed` is a result of `views.field_types`. The spool's tail must be registered.
        """
        spool = self.spool
        if _count(needed) > _MAX_TYPES:
            return None
        if time_zone != self._time_zone or any(self._types.get(n) != t for n, t in needed.items()):
            self._keep([])
            spare = field_types(spool, spool.names)
            # Two queries that take turns must not drop each other's columns.
            spare = spare if _count(spare) <= _MAX_SPARE_TYPES else self._types
            self._types = spare | needed if _count(spare | needed) <= _MAX_TYPES else needed
            self._time_zone = time_zone
        self._keep([each for each in self._files if _exceeds(each.ends, spool.starts)])
        parts = [(parquet([each.path]), each.ends) for each in spool.files]
        parts.append((identifier(tail_name(spool)), spool.tail_ends))
        try:
            for table, ends in parts:
                done = self._files[-1].ends if self._files else {}
                done = {name: max(at, done.get(name, 0)) for name, at in spool.starts.items()}
                if _exceeds(ends, done):
                    rows = f"from {table} where {from_offsets(spool, done)}"
                    typed = typed_rows(rows, self._types)
                    self._files.append(self._write(cursor, typed, done | ends))
            # Each tick of --watch adds a file, and opening hundreds would cost more than the query.
            small = len(list(takewhile(_is_small, reversed(self._files))))
            if small > _MAX_SMALL_FILES:
                rows = f"from {parquet(each.path for each in self._files[-small:])}"
                self._keep([*self._files[:-small], self._write(cursor, rows, self._files[-1].ends)])
        except duckdb.OutOfMemoryException, duckdb.IOException:
            self._keep([])
        return parquet(each.path for each in self._files) if self._files else None

    def _write(self, cursor: Any, rows: str, ends: Offsets) -> _File:
        self._written += 1
        path = self.spool.directory / f"columns-{self._written}.parquet"
        options = "compression lz4, row_group_size 65536, write_bloom_filter false"
        cursor.execute(f"copy ({rows}) to {literal(path)} ({options})").fetchall()
        return _File(path, ends)

    def _keep(self, files: list[_File]) -> None:
        self._files = files
        for path in {*self.spool.directory.glob("columns-*")} - {each.path for each in files}:
            path.unlink()


def _is_small(file: _File) -> bool:
    return file.path.stat().st_size < _SMALL_BYTES


def _exceeds(ends: Offsets, others: Offsets) -> bool:
    return any(end > others.get(name, 0) for name, end in ends.items())


def _count(kind: Any) -> int:
    if isinstance(kind, str):
        return 1
    return sum(map(_count, kind.values() if isinstance(kind, dict) else kind))
