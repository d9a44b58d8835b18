"""Incremental snapshots: a table is read in chunks, in key order, beside the stream. Pure.

A chunk is read in one database snapshot, and enters the stream at the place that this snapshot
stands for: after the transactions that it sees, and before the first change of its table that it
does not see. No row can therefore overwrite a newer event, and nothing is written to the database.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Sequence
from typing import Final, NamedTuple

from barnabas.connect.connectors.capture.jobs import SnapshotJob
from barnabas.connect.connectors.postgres.tables import TableInfo, literal, quoted

_XIDS: Final = 1 << 32


class Visibility(NamedTuple):
    """Which transactions a database snapshot sees. Ids have 32 bits, as in the stream."""

    first_unknown: int
    running: frozenset[int]

    @staticmethod
    def parse(text: str) -> Visibility:
        """From xmin:xmax:xip,xip."""
        _, xmax, running = text.split(":")
        ids = frozenset(int(each) % _XIDS for each in running.split(",") if each)
        return Visibility(int(xmax) % _XIDS, ids)

    def sees(self, xid: int) -> bool:
        """For a committed transaction."""
        return 0 < (self.first_unknown - xid) % _XIDS < _XIDS // 2 and xid not in self.running


class Streamed:
    """The transactions that the stream has reached, and that a snapshot has not been seen to show."""

    def __init__(self) -> None:
        self._xids: deque[int] = deque(maxlen=10_000)

    def note(self, xid: int) -> None:
        """The stream has reached this transaction."""
        self._xids.append(xid)

    def is_current(self, visibility: Visibility) -> bool:
        """Whether a snapshot sees all that was streamed. A commit is in the log before it shows."""
        if not all(map(visibility.sees, self._xids)):
            return False
        self._xids.clear()
        return True


def order_of(info: TableInfo, job: SnapshotJob, key: Sequence[str]) -> tuple[str, ...]:
    """The columns by which the table is cut into chunks. Raises `ValueError`."""
    names = (job.surrogate,) if job.surrogate else info.primary_key or tuple(key)
    if not names or not {a.name for a in info.attributes if a.not_null}.issuperset(names):
        raise ValueError("it needs a primary key, or a surrogate-key column that is NOT NULL")
    return names


def end_query(info: TableInfo, order: Sequence[str]) -> str:
    """The largest key: rows beyond it are newer than the job, so the stream has them."""
    columns, backwards = map(quoted, order), (f"{quoted(name)} DESC" for name in order)
    return f"SELECT {', '.join(columns)} FROM {info.target} ORDER BY {', '.join(backwards)} LIMIT 1"


def chunk_query(
    info: TableInfo, job: SnapshotJob, order: Sequence[str], size: int, needed: Container[str]
) -> str:
    """The next rows, each followed by its `order` columns. The server compares the keys."""
    columns = ", ".join(map(quoted, order))
    bounds = [
        f"({columns}) {sign} ({', '.join(map(literal, values))})"
        for sign, values in ((">", job.last), ("<=", job.end))
        if values is not None
    ]
    unique = tuple(order) == info.primary_key
    limit = f"LIMIT {size}" if unique else f"FETCH FIRST {size} ROWS WITH TIES"
    return f"{info.select([job.condition, *bounds], order, needed)} ORDER BY {columns} {limit}"
