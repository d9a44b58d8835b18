"""Reads table rows for the initial snapshot and for incremental snapshots.

The initial snapshot (`read_snapshot`) reads all tables in one transaction, before streaming starts.
An incremental snapshot (`IncrementalReader`) reads one table in chunks while streaming continues.
`incremental.py` explains where each chunk is placed in the stream, and why.

Each queued incremental snapshot is a *job*. The connector queues one after a schema change, and a
user requests one with a *signal*, which is a command written to a table or a Kafka topic.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from barnabas.connect import forms
from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.events import Table
from barnabas.connect.connectors.capture.jobs import Jobs, SnapshotJob
from barnabas.connect.connectors.capture.kinds import Cells
from barnabas.connect.connectors.capture.output import (
    MakeEnvelopeFields,
    marked,
    read_events,
    repeated_events,
)
from barnabas.connect.connectors.capture.selection import OVERRIDES, select_overrides
from barnabas.connect.connectors.postgres.catalog import Catalog, Published
from barnabas.connect.connectors.postgres.connection import TABLE_IS_CHANGING, explain, psycopg2
from barnabas.connect.connectors.postgres.incremental import (
    Streamed,
    Visibility,
    chunk_query,
    end_query,
    order_of,
)
from barnabas.connect.connectors.postgres.tables import TableInfo, quoted
from barnabas.connect.errors import ConnectError, Unavailable
from barnabas.connect.records import Record
from barnabas.host.clock import wall_ms


def snapshot_query(catalog: Catalog, config: Config, info: TableInfo) -> str:
    """Return the query that reads a table in the initial snapshot.

    It uses the query in `snapshot.select.statement.overrides` if the table has one. Columns that
    such a query lacks are null.
    """
    table = catalog.table(info, info.relation())
    if (query := select_overrides(config).get(info.full_name)) is None:
        return info.select(needed=table.needed)
    present, names = catalog.column_names(query), [each.name for each in info.relation().columns]
    if missing := set(table.key).difference(present):
        raise ConnectError(
            f"{OVERRIDES}.{info.full_name} must select {min(missing)}, which is in the key"
        )
    columns = ", ".join(quoted(name) if name in present else "NULL" for name in names)
    return f"SELECT {columns} FROM ({query}\n) q WHERE {info.row_filter or 'true'}"


def read_snapshot(
    catalog: Catalog,
    context: Context,
    tables: Sequence[TableInfo],
    exported: str | None,
    config: Config,
    facts_of: MakeEnvelopeFields,
) -> Iterator[list[Record]]:
    """Yield the events of the initial snapshot, a batch at a time.

    `exported` names the snapshot that a new slot has exported. With it, the rows are read exactly
    as of the position at which the stream starts.
    """
    began_us, size, form = wall_ms() * 1000, config["max.batch.size"], forms.Capture(config)

    def batches(done: int, info: TableInfo) -> Iterator[list[Record]]:
        context.progress = done, len(tables)
        table = catalog.table(info, info.relation())
        facts = facts_of(table, began_us, "true")
        facts["source"]["txId"] = xid if form.debezium_source_block else None
        # An override may leave columns out, and Debezium then sends their defaults.
        required = () if info.full_name in select_overrides(config) else table.not_null
        catalog.rows(
            f"DECLARE snapshot NO SCROLL CURSOR FOR {snapshot_query(catalog, config, info)}"
        )
        while rows := catalog.texts(f"FETCH {size} FROM snapshot"):
            if any(row[at] is None for row in rows if None in row for at in required):
                raise Unavailable(
                    f"a column of {info.full_name} became NOT NULL while the snapshot began"
                )
            yield read_events(context, table, rows, facts)
        catalog.rows("CLOSE snapshot")

    with catalog.reading():
        if exported is not None:
            catalog.rows("SET TRANSACTION SNAPSHOT %s", exported)
        _lock(catalog, tables)
        if altered := catalog.renamed(tables):
            raise Unavailable(f"the table {altered.full_name} was altered while the snapshot began")
        ((xid,),) = catalog.rows("SELECT txid_snapshot_xmax(txid_current_snapshot())")
        infos = (
            each.with_generated() if form.snapshot_has_generated_columns else each
            for each in tables
        )
        yield from marked(
            (batches(*each) for each in enumerate(infos)), per_table=form.debezium_source_block
        )
    context.progress = None


def _lock(catalog: Catalog, tables: Sequence[TableInfo]) -> None:
    """Lock the tables against ALTER until the transaction ends.

    An empty SELECT takes the lock. Unlike LOCK, it needs a privilege on only one column.

    Raises `Unavailable` if a table was rewritten between the start of the MVCC snapshot and the
    lock. That table would look empty in the snapshot.
    """
    for info in tables:
        catalog.rows(f"SELECT FROM {info.target} LIMIT 0")
    oids = [info.oid for info in tables]
    rewritten = catalog.rows(
        "SELECT relname FROM pg_class WHERE relkind = 'r' AND pg_relation_filenode(oid) <> relfilenode"
        " AND (oid = ANY(%s::oid[]) OR relispartition AND pg_partition_root(oid) = ANY(%s::oid[]))",
        oids,
        oids,
    )
    if rewritten:
        raise Unavailable(f"the table {rewritten[0][0]} was rewritten while the snapshot began")


class _Chunk(NamedTuple):
    """Rows of an incremental snapshot that have been read, but not sent yet.

    `following` is the job with its position after these rows, or None if this is the last chunk.
    `visibility` says which transactions the rows include. `end_of_log` is where the log ended when
    they were read.
    """

    job: SnapshotJob
    following: SnapshotJob | None
    table: Table
    rows: list[Cells]
    visibility: Visibility
    end_of_log: int


class IncrementalReader:
    """Reads the chunks of incremental snapshots, and releases each at its point in the stream.

    It holds at most one chunk. A job's position advances only when its chunk is returned as
    records.
    """

    def __init__(
        self,
        config: Config,
        context: Context,
        catalog: Catalog,
        jobs: Jobs,
        facts_of: MakeEnvelopeFields,
    ) -> None:
        self._size: int = config["incremental.snapshot.chunk.size"]
        self._context, self._catalog, self._jobs, self._facts_of = context, catalog, jobs, facts_of
        self.chunk: _Chunk | None = None
        self.streamed = Streamed()

    def read(self, tables: Mapping[int, TableInfo], published: Mapping[int, Published]) -> None:
        """Read the next chunk, unless one is still held or no job is active.

        If the table is locked, nothing is read and a later call tries again.
        """
        jobs = self._jobs
        if self.chunk is not None or jobs.paused or not jobs.queue:
            return
        job = jobs.queue[0]
        if (info := tables.get(int(job.oid))) is None:  # the table was dropped or deselected
            jobs.queue.pop(0)
            return
        try:
            with self._catalog.reading():
                self._catalog.rows("SET LOCAL lock_timeout = 1")
                _lock(self._catalog, [info])
                self.chunk = self._read(job, info, published[info.oid])
        except ValueError as error:
            self._give_up(job, info, str(error))
        except psycopg2.Error as error:
            if error.pgcode in TABLE_IS_CHANGING:
                return
            reason = explain(error)
            if isinstance(reason, Unavailable):
                raise reason from None
            self._give_up(job, info, str(reason))

    def _give_up(self, job: SnapshotJob, info: TableInfo, reason: str) -> None:
        """Handle a job whose table can't be read.

        If a user's signal requested the job, the error is logged and the job is dropped. Failing
        the task would not help, because every restart would take up the same request and fail
        again. A job that was queued after a schema change does fail the task.
        """
        text = f"the rows of {info.full_name} can't be read: {reason}"
        if not job.signalled:
            raise ConnectError(f"{text}; snapshot.on.schema.change=false goes on without them")
        self._context.log.error("The incremental snapshot has failed: %s", text)
        self._jobs.queue.pop(0)

    def _read(self, job: SnapshotJob, info: TableInfo, published: Published) -> _Chunk | None:
        catalog = self._catalog
        visibility = Visibility.parse(catalog.rows("SELECT txid_current_snapshot()::text")[0][0])
        # Try again later if the table was just altered, because `review.py` must first check that
        # the change does not expose a masked column. Do the same if a streamed transaction is not
        # visible yet.
        is_altered = catalog.describe([published]) != [info] or catalog.renamed([info])
        if is_altered or not self.streamed.is_current(visibility):
            return None
        table = catalog.table(info, info.relation())
        order = order_of(info, job, table.key)
        types = {each.name: each.oid for each in info.attributes}
        begun, signature = job, " ".join(f"{name}:{types[name]}" for name in order)
        if job.order != signature:
            end = catalog.texts(end_query(info, order))
            begun = job._replace(order=signature, last=None, end=end[0] if end else None)
        begun = begun._replace(secret=not table.clear.issuperset(order))
        rows = (
            catalog.texts(chunk_query(info, begun, order, self._size, table.needed))
            if begun.end
            else []
        )
        following = (
            begun._replace(last=rows[-1][-len(order) :]) if len(rows) >= self._size else None
        )
        return _Chunk(job, following, table, rows, visibility, catalog.end_of_log())

    def before_change(self, oids: Sequence[int], xid: int) -> list[Record]:
        """Return the held chunk's events if they must be sent before this change.

        That is so if transaction `xid` changes the chunk's table, and the chunk does not include
        that transaction.
        """
        chunk = self.chunk
        if chunk is None or chunk.job.oid not in oids or chunk.visibility.sees(xid):
            return []
        return self._hand_out(chunk)

    def reached(self, lsn: int) -> list[Record]:
        """Return the held chunk's events if the stream, at `lsn`, has passed its `end_of_log`."""
        chunk = self.chunk
        return [] if chunk is None or lsn < chunk.end_of_log else self._hand_out(chunk)

    def _hand_out(self, chunk: _Chunk) -> list[Record]:
        self.chunk, queue = None, self._jobs.queue
        if not queue or queue[0] is not chunk.job:  # a signal stopped or restarted the job
            return []
        self._jobs.advance(chunk.following)
        if chunk.following is None:
            self._context.log.info("The incremental snapshot of %s is done.", chunk.table.topic)
        facts = self._facts_of(chunk.table, wall_ms() * 1000, "incremental")
        make = repeated_events if chunk.job.repeats else read_events
        return make(self._context, chunk.table, chunk.rows, facts)
