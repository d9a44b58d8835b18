"""Incremental snapshots, which read a table in chunks, in key order, while streaming continues.

The danger is that a row from a chunk is sent after a newer change of that row, and overwrites it in
every copy. Each chunk goes through three steps that prevent this without writing to the database:

1. `read` runs the chunk's query between two streamed transactions. It does so only if the query
   will see every transaction that has been streamed, so the rows are not older than any event
   already sent. It then notes where the log ends, as `end_of_log`.
2. The chunk is held while the stream catches up with `end_of_log`. If the stream sends a change of
   one of its rows, `note_sent` drops that row from the chunk. The streamed events give that row its
   current state.
3. `reached` sends the remaining rows once the stream has passed `end_of_log`.

DDL discards the held chunk, which is then read again.

The snapshot of one table is a *job*, and its position is the key of the last row sent. That
position advances only when a chunk is sent, and is saved in the same offset as the log position.
After a restart, a chunk that was still held is simply read again. A job stops at the largest key
that the table had when the job began, because the stream delivers all later rows.
"""

import re
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.events import Table
from barnabas.connect.connectors.capture.jobs import Jobs, SnapshotJob
from barnabas.connect.connectors.capture.kinds import Cells
from barnabas.connect.connectors.capture.output import (
    MakeEnvelopeFields,
    read_events,
    repeated_events,
)
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.mysql.binlog import BinlogPosition
from barnabas.connect.connectors.mysql.cells import selected, text_reader
from barnabas.connect.connectors.mysql.columns import INTEGERS, Column, Name, TableInfo, quoted
from barnabas.connect.connectors.mysql.connection import explain, literal, pymysql
from barnabas.connect.connectors.mysql.gtids import covers
from barnabas.connect.connectors.mysql.position import BinlogProgress
from barnabas.connect.connectors.mysql.server import Server
from barnabas.connect.connectors.mysql.snapshots import NO_TABLE, select_list
from barnabas.connect.connectors.mysql.statements import statement_of
from barnabas.connect.connectors.mysql.types import Types
from barnabas.connect.errors import Unavailable
from barnabas.connect.records import Record
from barnabas.host.clock import wall_ms

_TABLE_IS_BUSY: Final = (1205, 1412, 3572)
_NUMBERED: Final = ("enum", "set", "bit")
"""The column families that an index orders by their numeric value, not by their text."""


def _position(column: Column) -> str:
    """Return the SQL expression that selects a column's value as text for a job's position."""
    if column.family in ("bytes", "binary"):
        return f"HEX({quoted(column.name)})"
    return f"{quoted(column.name)} + 0" if column.family in _NUMBERED else selected(column)


def _constant(column: Column, text: str) -> str:
    """Turn the result of `_position` back into an SQL constant.

    Numbers are not quoted, because the server would then compare them as doubles.
    """
    if column.family in ("bytes", "binary"):
        return f"x{literal(text)}"
    is_number = column.family in (*INTEGERS, *_NUMBERED, "decimal", "float", "double")
    return text if is_number and re.fullmatch(r"[-+.\de]+", text) else literal(text)


def bound(order: Sequence[Column], sign: str, values: Sequence[str]) -> str:
    """Return the SQL condition that compares the key `order` with `values`, by `>` or `<=`.

    It is expanded column by column, because the server would use no index for `(a, b) > (1, 2)`.
    """
    name, value = quoted(order[0].name), _constant(order[0], values[0])
    if len(order) == 1:
        return f"{name} {sign} {value}"
    return (
        f"({name} {sign[0]} {value} OR {name} = {value} AND {bound(order[1:], sign, values[1:])})"
    )


class _Chunk(NamedTuple):
    """Rows of an incremental snapshot that have been read, but not sent yet.

    `rows` is keyed by the values of the columns `identity`, so that a streamed change can find its
    row. `following` is the job with its position after these rows, or None if this is the last
    chunk.
    """

    job: SnapshotJob
    following: SnapshotJob | None
    table: Table
    identity: Sequence[str]
    rows: dict[tuple[Any, ...], list[Cells]]
    end_of_log: BinlogPosition


def _identities(table: Table, names: Sequence[str], rows: Iterable[Cells]) -> list[tuple[Any, ...]]:
    """Return each row's values of the columns `names`. Raises `ValueError` if one is missing."""
    places = list(map([each.name for each in table.shape.columns].index, names))
    return [tuple(row[at] for at in places) for row in rows]


class IncrementalReader:
    """Reads the chunks of incremental snapshots, and releases each at its point in the stream.

    It holds at most one chunk. A job's position advances only when its chunk is returned as
    records.
    """

    def __init__(
        self,
        config: Config,
        context: Context,
        server: Server,
        protection: Protection,
        jobs: Jobs,
        types: Types,
        facts_of: MakeEnvelopeFields,
    ) -> None:
        self._size: int = config["incremental.snapshot.chunk.size"]
        self._context, self._server, self._jobs = context, server, jobs
        self._types, self._facts_of, self._protection = types, facts_of, protection
        self.chunk: _Chunk | None = None

    def has_key(self, name: Name) -> bool:
        """Whether a table can be read in chunks. One that is gone may come back with a key."""
        info, job = self._server.describe(name), SnapshotJob(name.oid, False)
        try:
            return info is None or bool(_order_of(info, job, self._types.table(info)))
        except ValueError:
            return False

    def read(self, progress: BinlogProgress) -> None:
        """Read the next chunk, unless one is still held or no job is active.

        If the table is busy, nothing is read and a later call tries again.
        """
        jobs, server = self._jobs, self._server
        if self.chunk is not None or jobs.paused or not jobs.queue:
            return
        job = jobs.queue[0]
        (name,) = statement_of(f"TRUNCATE {job.oid}", "").tables
        try:
            if (suffix := self._begin(progress)) is not None:
                self.chunk = self._read(job, name, suffix)
        except ValueError as error:
            self._give_up(name, error)
        except pymysql.Error as error:
            if error.args[0] == NO_TABLE and not job.signalled:
                # The DDL that removed the table ends this job, unless it is half of a swap.
                jobs.queue.append(jobs.queue.pop(0))
                return
            if error.args[0] in _TABLE_IS_BUSY:
                return
            if isinstance(reason := explain(error), Unavailable):
                raise reason from None
            self._give_up(name, reason)
        finally:
            server.rows("ROLLBACK")

    def _give_up(self, name: Name, reason: Exception) -> None:
        """Log the error and drop the job, instead of failing the task.

        A user requested the job, for example by inserting a row into the table that
        `signal.data.collection` names. A task that failed would take up the same request after
        every restart, and fail again.
        """
        text = "The incremental snapshot has failed: the rows of %s can't be read: %s"
        self._context.log.error(text, name.full_name, reason)
        self._jobs.queue.pop(0)

    def _begin(self, progress: BinlogProgress) -> str | None:
        """Begin the chunk's transaction, and return the suffix for its SELECT.

        Returns None if the transaction would not see everything that has been streamed. That can
        happen because the server logs a commit before making it visible. On MySQL without GTIDs,
        such a commit can be detected only by the row locks that it still holds. The suffix is then
        FOR SHARE NOWAIT, which makes the SELECT fail on those locks.
        """
        server = self._server
        if server.is_mariadb:
            server.rows("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            server.rows("START TRANSACTION WITH CONSISTENT SNAPSHOT")
            return (
                ""
                if not progress.last_commit or server.snapshot_place() >= progress.last_commit
                else None
            )
        executed = server.status().gtids
        server.rows("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        server.rows("START TRANSACTION")
        if executed is None or progress.gtids is None:
            return " FOR SHARE NOWAIT"
        return "" if covers(executed, progress.gtids) else None

    def _read(self, job: SnapshotJob, name: Name, suffix: str) -> _Chunk:
        server = self._server
        server.rows(f"SELECT 1 FROM {name.oid} LIMIT 0")  # its metadata lock keeps out DDL
        if not server.captures(name) or (info := server.describe(name)) is None:
            raise ValueError("it is not captured any more")
        table = self._types.table(info)
        order = _order_of(info, job, table)
        names, positions = [quoted(c.name) for c in order], ", ".join(map(_position, order))
        begun, signature = job, " ".join(f"{each.name}:{each.family}" for each in order)
        if job.order != signature:
            end = server.rows(
                f"SELECT {positions} FROM {name.oid} ORDER BY {' DESC, '.join(names)} DESC LIMIT 1"
            )
            begun = job._replace(order=signature, last=None, end=end[0] if end else None)
        begun = begun._replace(secret=not table.clear.issuperset(each.name for each in order))
        verbatim: Any = partial(bytes.decode, errors="surrogateescape")
        readers = [*map(text_reader, info.columns), *[verbatim] * len(order)]

        def fetch(end: Sequence[str], limit: str) -> list[Cells]:
            where = [
                job.condition,
                begun.last and bound(order, ">", begun.last),
                bound(order, "<=", end),
            ]
            query = (
                f"SELECT {select_list(info, table)}, {positions} FROM {name.oid} WHERE "
                + " AND ".join(f"({each}\n)" for each in where if each)
                + f" ORDER BY {', '.join(names)}{limit}{suffix}"
            )
            return [row for rows in server.batches(query, readers, self._size) for row in rows]

        rows = fetch(begun.end, f" LIMIT {self._size}") if begun.end else []
        following = (
            begun._replace(last=rows[-1][-len(order) :]) if len(rows) >= self._size else None
        )
        if following and following.last and tuple(each.name for each in order) != info.key:
            # The order may not be unique, so fetch again with all rows that tie with the last.
            rows = fetch(following.last, "")
        identity = (
            info.key if info.key and table.needed.issuperset(info.key) else sorted(table.needed)
        )
        found: dict[tuple[Any, ...], list[Cells]] = {}
        for key, row in zip(_identities(table, identity, rows), rows, strict=True):
            found.setdefault(key, []).append(row)
        return _Chunk(job, following, table, identity, found, server.status().place)

    def note_sent(self, table: Table, rows: Iterable[Cells | None]) -> None:
        """Drop from the held chunk the rows whose change the stream has just sent."""
        if self.chunk is not None and self.chunk.table.shape[:2] == table.shape[:2]:
            try:
                for key in _identities(table, self.chunk.identity, filter(None, rows)):
                    self.chunk.rows.pop(key, None)
            except ValueError:
                # The change was logged before the table was altered, and lacks one of the columns
                # in `chunk.identity`. Its row can't be found, so the chunk must be read again.
                self.chunk = None

    def reached(self, place: BinlogPosition) -> list[Record]:
        """Return the held chunk's events if the stream has passed the chunk's `end_of_log`."""
        chunk, queue = self.chunk, self._jobs.queue
        if chunk is None or place < chunk.end_of_log:
            return []
        self.chunk = None
        if not queue or queue[0] is not chunk.job:  # a signal stopped or restarted the job
            return []
        self._protection.check(chunk.table.full_name, (c.name for c in chunk.table.shape.columns))
        self._jobs.advance(chunk.following)
        if chunk.following is None:
            self._context.log.info("The incremental snapshot of %s is done.", chunk.table.topic)
        facts = self._facts_of(chunk.table, wall_ms() * 1000, "incremental")
        rows = [row for same in chunk.rows.values() for row in same]
        make = repeated_events if chunk.job.repeats else read_events
        return make(self._context, chunk.table, rows, facts)


def _order_of(info: TableInfo, job: SnapshotJob, table: Table) -> list[Column]:
    """Return the columns that order the table's rows into chunks.

    Raises `ValueError` if the table has no suitable NOT NULL columns.
    """
    names = (job.surrogate,) if job.surrogate else info.key or table.key
    usable = {each.name: each for each in info.columns if not each.nullable}
    if not names or not usable.keys() >= set(names):
        raise ValueError("it needs a primary key, or a surrogate-key column that is NOT NULL")
    return [usable[name] for name in names]
