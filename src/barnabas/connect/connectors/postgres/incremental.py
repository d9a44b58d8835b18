"""The rules and queries of incremental snapshots. Pure.

An incremental snapshot reads a table in chunks, in key order, while streaming continues. The danger
is that a row from a chunk is sent after a newer change of that row, and overwrites it in every
copy. This module prevents that by comparing transaction ids, so nothing has to be written to the
database.

Each chunk is read in one MVCC snapshot, and `Visibility` records which transactions that snapshot
sees. `IncrementalReader` in `snapshots.py` then follows these steps:

1. It reads a chunk only if the snapshot sees every transaction that has been streamed (`Streamed`).
   Otherwise the rows could be older than events that were already sent.
2. It holds the chunk while the stream delivers transactions that the snapshot sees. The rows
   already include those changes.
3. It sends the chunk just before the first change of that table that the snapshot does not see. If
   there is no such change, it sends the chunk when the stream reaches the position at which the log
   ended when the chunk was read.

The snapshot of one table is a *job*, and its position is the key of the last row sent. That
position advances only when a chunk is sent, and is saved in the same offset as the log position.
After a restart, a chunk that was still held is simply read again.

A job stops at the largest key that the table had when the job began. Rows with larger keys were
written later, so the stream delivers them.
"""

from collections import deque
from collections.abc import Container, Sequence
from typing import Final, NamedTuple

from barnabas.connect.connectors.capture.jobs import SnapshotJob
from barnabas.connect.connectors.postgres.tables import TableInfo, literal, quoted

_XIDS: Final = 1 << 32


class Visibility(NamedTuple):
    """Which transactions an MVCC snapshot sees.

    `first_unknown` is the snapshot's xmax, and `running` has the transactions that were in
    progress. Ids are reduced to 32 bits, as in the replication stream.
    """

    first_unknown: int
    running: frozenset[int]

    @staticmethod
    def parse(text: str) -> Visibility:
        """Parse the text of `txid_current_snapshot()`, which is `xmin:xmax:xip,xip,...`."""
        _, xmax, running = text.split(":")
        ids = frozenset(int(each) % _XIDS for each in running.split(",") if each)
        return Visibility(int(xmax) % _XIDS, ids)

    def sees(self, xid: int) -> bool:
        """Whether the snapshot sees the changes of the committed transaction `xid`."""
        return 0 < (self.first_unknown - xid) % _XIDS < _XIDS // 2 and xid not in self.running


class Streamed:
    """Remembers streamed transactions until an MVCC snapshot is known to see them."""

    def __init__(self) -> None:
        self._xids: deque[int] = deque(maxlen=10_000)

    def note(self, xid: int) -> None:
        """Record that the stream has reached the transaction `xid`."""
        self._xids.append(xid)

    def is_current(self, visibility: Visibility) -> bool:
        """Whether an MVCC snapshot sees every transaction that has been streamed.

        It may not, because PostgreSQL writes a commit to the log before making it visible.
        """
        if not all(map(visibility.sees, self._xids)):
            return False
        self._xids.clear()
        return True


def order_of(info: TableInfo, job: SnapshotJob, key: Sequence[str]) -> tuple[str, ...]:
    """Return the columns that order the table's rows into chunks.

    Raises `ValueError` if the table has no suitable NOT NULL columns.
    """
    names = (job.surrogate,) if job.surrogate else info.primary_key or tuple(key)
    if not names or not {a.name for a in info.attributes if a.not_null}.issuperset(names):
        raise ValueError("it needs a primary key, or a surrogate-key column that is NOT NULL")
    return names


def end_query(info: TableInfo, order: Sequence[str]) -> str:
    """Return the query for the table's largest key, at which the job stops.

    Rows with larger keys are written after the job began, so the stream delivers them.
    """
    columns, backwards = map(quoted, order), (f"{quoted(name)} DESC" for name in order)
    return f"SELECT {', '.join(columns)} FROM {info.target} ORDER BY {', '.join(backwards)} LIMIT 1"


def chunk_query(
    info: TableInfo, job: SnapshotJob, order: Sequence[str], size: int, needed: Container[str]
) -> str:
    """Return the query for a job's next chunk.

    Each row ends with its `order` columns, which give the job its next position. Keys are compared
    only by the server, never in Python.
    """
    columns = ", ".join(map(quoted, order))
    bounds = [
        f"({columns}) {sign} ({', '.join(map(literal, values))})"
        for sign, values in ((">", job.last), ("<=", job.end))
        if values is not None
    ]
    unique = tuple(order) == info.primary_key
    limit = f"LIMIT {size}" if unique else f"FETCH FIRST {size} ROWS WITH TIES"
    return f"{info.select([job.condition, *bounds], order, needed)} ORDER BY {columns} {limit}"
