"""Turns committed transactions into records: row changes, TRUNCATEs and schema changes."""

from collections.abc import Callable, Iterator
from typing import Any

from barnabas import __version__
from barnabas.connect.config import Config
from barnabas.connect.connector import SourceContext
from barnabas.connect.connectors.capture.events import Table, times
from barnabas.connect.connectors.capture.jobs import Jobs
from barnabas.connect.connectors.capture.kinds import Cells
from barnabas.connect.connectors.capture.notices import Notices
from barnabas.connect.connectors.capture.output import Output, handle_signal
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.mysql import binlog
from barnabas.connect.connectors.mysql.binlog import MALFORMED, OPERATIONS, Event
from barnabas.connect.connectors.mysql.cells import read_rows
from barnabas.connect.connectors.mysql.columns import Name, TableInfo
from barnabas.connect.connectors.mysql.connection import NEW_SNAPSHOT_ADVICE
from barnabas.connect.connectors.mysql.copies import Copies
from barnabas.connect.connectors.mysql.ddl import Followed
from barnabas.connect.connectors.mysql.history import History, read_statement
from barnabas.connect.connectors.mysql.incremental import IncrementalReader
from barnabas.connect.connectors.mysql.position import BinlogProgress
from barnabas.connect.connectors.mysql.schema_changes import SchemaChanges
from barnabas.connect.connectors.mysql.server import Server
from barnabas.connect.connectors.mysql.statements import Statement
from barnabas.connect.connectors.mysql.tables import Mapped, Tables
from barnabas.connect.connectors.mysql.transactions import STATEMENTS, Transaction
from barnabas.connect.connectors.mysql.types import Types, source_schema
from barnabas.connect.errors import ConnectError, DataError
from barnabas.connect.records import Record
from barnabas.host.clock import wall_ms


def undecodable(file: str, event: Event, error: Exception) -> ConnectError:
    """Return the error for a log event that can't be decoded.

    The event may contain rows, so the task must fail instead of skipping it.
    """
    return ConnectError(
        f"the event at {file}:{event[3]} can't be decoded: {error}. {NEW_SNAPSHOT_ADVICE}"
    )


class Changes:
    """Builds a task's records, and owns the helpers that this needs.

    The task must set `progress` and `followed` before the first record is built.
    """

    progress: BinlogProgress
    followed: Followed
    ending: list[Record]
    """The END record (Debezium's transaction metadata), if any, of the transaction that the method
    `records` has just finished. The task sends the record in the poll whose offset marks the
    transaction as complete.
    """

    def __init__(
        self,
        config: Config,
        context: SourceContext,
        server: Server,
        selection: Protection,
        connector: str,
        jobs: Jobs,
        notices: Notices,
        warn: Callable[[str], object],
    ) -> None:
        """`connector` is "mysql" or "mariadb". `warn` logs each distinct text only once."""
        self._config, self._context, self._server = config, context, server
        self._selection, self._jobs, self._notices, self._warn = selection, jobs, notices, warn
        self._skipped, source = config["skipped.operations"], source_schema(connector)
        self._constant = {
            "version": __version__,
            "connector": connector,
            "name": config["topic.prefix"],
        }
        self.output, self.history = (
            Output(config, context, connector),
            History(config, context, server),
        )
        self.types = Types(config, selection, source, warn)
        self.tables = Tables(config, server, selection, self.types, self.history, warn)
        self.schema_changes = SchemaChanges(config, server, selection, connector, source)
        self.incremental = IncrementalReader(
            config, context, server, selection, jobs, self.types, self.facts
        )

    def facts(self, table: Table | None, time_us: int, snapshot: str | None) -> dict[str, Any]:
        """Return an envelope's `source` and timestamps, at the stream's current position.

        Snapshot rows use the result as it is. `_streamed` adds the details of a log event.
        """
        place = self.progress.place
        source = {
            **self._constant,
            "snapshot": snapshot,
            "db": table.shape.schema if table else "",
            "table": table.shape.name if table else None,
            "server_id": 0,
            "file": place.file,
            "pos": place.pos,
            "row": 0,
            **times(time_us),
        }
        return {"source": source, **times(wall_ms() * 1000)}

    def _streamed(
        self, table: Table | None, transaction: Transaction, event: Event
    ) -> dict[str, Any]:
        facts = self.facts(table, transaction.time_us or event[1] * 1_000_000, None)
        source = facts["source"]
        source["server_id"], source["pos"], source["file"] = (
            event[2],
            event[3],
            transaction.place[0],
        )
        source["gtid"], source["thread"] = transaction.gtid, transaction.thread
        return facts

    def signal(self, cells: Cells) -> None:
        """Carry out a user's command, such as to take a snapshot, from a table or a topic."""
        handle_signal(self._context, self._jobs, cells, self._server.captured())

    def records(self, transaction: Transaction) -> Iterator[list[Record]]:
        """Yield the records of a transaction, one list for each event with rows or records.

        At every yield, `progress` has counted exactly the rows yielded so far. A poll can therefore
        end in the middle of a transaction, with a correct offset.
        """
        is_new, notices = self.progress.begin(transaction), self._notices
        maps: dict[bytes, Mapped | None] = {}
        has_boundaries = notices.counts_events and not transaction.is_single
        query, event, time_ms = None, None, (transaction.time_us or 0) // 1000
        copies = Copies(self._server, self._selection) if self._selection.is_needed else None
        uncounted = 0  # Debezium's offsets count only the events that Debezium has asked for
        try:
            for at, event in transaction.events.numbered():
                code, records, number = event[0], [], at - uncounted
                if has_boundaries and not number:
                    time_ms = time_ms or event[1] * 1000
                    records = notices.boundary("BEGIN", transaction.id, time_ms) if is_new else []
                if code == binlog.TABLE_MAP:
                    # The events of an XA transaction may come from an earlier file.
                    pos = event[3] if transaction.begin else transaction.place[1]
                    maps[event[4][:6]] = self.tables.of(event[4], transaction.place[0], pos)
                elif code in OPERATIONS and (mapped := maps[event[4][:6]]):
                    records += self._rows(mapped, transaction, number, event, query)
                elif code in STATEMENTS:
                    records += self._statement(transaction, number, event)
                elif (
                    code in (binlog.ROWS_QUERY, binlog.ANNOTATE_ROWS)
                    and self._config["include.query"]
                ):
                    query = event[4][code == binlog.ROWS_QUERY :].decode(errors="replace")
                elif code == binlog.ANNOTATE_ROWS:
                    uncounted += 1
                if copies:
                    copies.feed(event)
                if records or code in OPERATIONS:
                    yield records
        except MALFORMED as error:
            assert event is not None
            raise undecodable(transaction.place[0], event, error) from None
        finally:
            transaction.events.close()
        self.ending = (
            notices.boundary("END", transaction.id, time_ms) if has_boundaries and event else []
        )

    def _rows(
        self, mapped: Mapped, transaction: Transaction, number: int, event: Event, query: str | None
    ) -> list[Record]:
        op, (width, complete, data) = OPERATIONS[event[0]], binlog.rows_of(event[0], event[4])
        if not complete or width != len(mapped.readers):
            raise ValueError(
                f"a session has logged only parts of rows of {mapped.name.full_name}; all sessions "
                "need binlog_row_image=FULL and an empty binlog_row_value_options"
            )
        images: list[Any] = read_rows(data, mapped.readers)
        absent: list[Any] = [None] * len(images)
        olds, news = (
            (images[::2], images[1::2])
            if op == "u"
            else (absent, images)
            if op == "c"
            else (images, absent)
        )
        first = self.progress.old_rows(mapped.oid, number, len(news))
        for cells in news[first:] if mapped.has_signals and op == "c" else ():
            self.signal(cells)
        if (table := mapped.table) is None or op in self._skipped:
            return []
        records: list[Record] = []
        facts, incremental = self._streamed(table, transaction, event), self.incremental
        source = facts["source"]
        is_hidden = query and self._selection.may_quote_hidden(query, table.full_name)
        source["query"] = None if is_hidden else query
        for row in range(first, len(news)):
            facts["source"] = {**source, "row": row} if row else source
            try:
                made = table.events(op, olds[row], news[row], facts)
            except DataError as error:
                self._context.report(table.raw_record(news[row] or olds[row]), error)
                continue
            if made and incremental.chunk:
                incremental.note_sent(table, (olds[row], news[row]))
            records += made
        if self._notices.counts_events:
            self._notices.count(records, transaction.id)
        return self.output.with_headers(records)

    def _statement(self, transaction: Transaction, number: int, event: Event) -> list[Record]:
        statement, text, database = read_statement(self._server, event)
        if statement.kind == "other" or self.progress.old_rows("", number, 1):
            return []
        captured = list(filter(self._server.captures, statement.tables))
        if statement.kind == "rows":
            self._check_unlogged(statement, captured, f"{transaction.place[0]}:{event[3]}")
            return []
        self.tables.follow(statement)
        self.incremental.chunk = None
        facts = self._streamed(None, transaction, event)
        if statement.kind == "truncate":
            return self._truncate(captured, transaction, event)
        self.followed.follow(statement, binlog.BinlogPosition.of(*transaction.place))
        return self.output.with_headers(
            self.schema_changes.of_statement(statement, text, database, facts)
        )

    def _check_unlogged(self, statement: Statement, captured: list[Name], place: str) -> None:
        """Handle a write that was logged as a statement, without its rows.

        Raises `ConnectError` if it may change a captured table. Writes to other tables are allowed,
        because tools such as pt-table-checksum log the changes of their own tables this way.
        """
        if captured or not statement.tables:
            what = captured[0].full_name if captured else "captured tables"
            raise ConnectError(
                f"the statement at {place} may change {what}, and was logged without its rows; all "
                f"sessions need binlog_format=ROW. {NEW_SNAPSHOT_ADVICE}"
            )
        if self._server.is_users(statement.tables[0].database):
            self._warn(
                f"Changes of {statement.tables[0].full_name} are logged as statements. If their "
                "triggers or functions write captured tables, those changes are missed."
            )

    def _truncate(self, names: list[Name], transaction: Transaction, event: Event) -> list[Record]:
        records: list[Record] = []
        for name in names if self.output.wants_truncates() else ():
            info = (
                self._server.describe(name) or self.tables.remembered(name) or TableInfo(name, ())
            )
            table, others = self.types.table(info), set(self._server.captured()) - {name}
            records += self.output.truncate(
                table, self._streamed(table, transaction, event), others
            )
        return self.output.with_headers(records)
