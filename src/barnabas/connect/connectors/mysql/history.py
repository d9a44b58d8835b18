"""Searches the binary log before or after the stream's position.

Each search opens a separate connection, so the stream is not disturbed.
"""

from collections.abc import Iterator
from contextlib import closing

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.mysql import binlog
from barnabas.connect.connectors.mysql.binlog import BinlogPosition, Event
from barnabas.connect.connectors.mysql.connection import NEW_SNAPSHOT_ADVICE, Dump
from barnabas.connect.connectors.mysql.copies import Copies
from barnabas.connect.connectors.mysql.ddl import trace
from barnabas.connect.connectors.mysql.gtids import Gtids
from barnabas.connect.connectors.mysql.server import Server
from barnabas.connect.connectors.mysql.statements import Statement, statement_of
from barnabas.connect.connectors.mysql.transactions import STARTS, STATEMENTS, Assembler, Spool
from barnabas.connect.errors import ConnectError, Unavailable


def read_statement(server: Server, event: Event) -> tuple[Statement, str, str]:
    """Parse a statement event. Returns the `Statement`, its text and its default database."""
    query = binlog.query_of(event[0], event[4])
    try:
        text = server.decoder(server.charsets.get(query.collation))(query.text)
    except UnicodeDecodeError:  # the statement contains a binary constant
        text = query.text.decode(errors="replace")
    escaped = text if query.has_escapes else text.replace("\\", "\\\\")
    found = statement_of(
        escaped, query.database, fold=server.folds_names, is_strict=query.is_strict
    )
    return found, text, query.database


class History:
    """Looks up facts in the binary log. Methods raise PyMySQL's errors and `ConnectError`."""

    def __init__(self, config: Config, context: Context, server: Server) -> None:
        self._config, self._context, self._server = config, context, server
        self._found: list[tuple[BinlogPosition, Statement]] = []
        self._searched: BinlogPosition | None = None

    def _events(self, start: BinlogPosition | Gtids) -> Iterator[tuple[Event, Dump]]:
        with closing(Dump(self._config, self._context, start)) as dump:
            while not dump.ended:
                if self._context.stopping.is_set():
                    raise Unavailable("the task was stopped")
                if event := dump.read(1):
                    yield event, dump

    def created(self, start: BinlogPosition | Gtids) -> int:
        """Return the creation time of the log file in which streaming from `start` begins.

        If the server can't stream from there, this raises the error that `explain` turns into
        `LogGone`.
        """
        return next((dump.created for _, dump in self._events(start) if dump.created), 0)

    def find_prepared(self, xid: bytes, commit: BinlogPosition) -> Spool:
        """Find the events of the prepared XA transaction `xid`, which commits at `commit`.

        The log files are searched from newest to oldest. Raises `ConnectError` if the events were
        purged.
        """
        for file in reversed(self._server.files()):
            if (start := BinlogPosition.of(file, 4)) > commit:
                continue
            with closing(Assembler(lambda _xid, _place: Spool())) as assembler:
                for event, dump in self._events(start):
                    if dump.file != file or (file == commit.file and dump.pos > commit.pos):
                        break
                    if ended := assembler.feed(event, file):
                        ended.events.close()
                if xid in assembler.prepared:
                    return assembler.prepared.pop(xid)
        raise ConnectError(
            f"an XA transaction commits at {commit}, and the server has purged its rows. {NEW_SNAPSHOT_ADVICE}"
        )

    def replay(self, start: BinlogPosition | Gtids, protection: Protection) -> None:
        """Tell `protection` where data has moved between `start` and the end of the log."""
        copies = Copies(self._server, protection)
        for event, _ in self._events(start):
            if event[0] in STATEMENTS:
                trace(protection, read_statement(self._server, event)[0])
            elif event[0] in STARTS:
                copies = Copies(self._server, protection)
            else:
                copies.feed(event)

    def ddl_since(self, start: BinlogPosition) -> list[Statement]:
        """Return the DDL on tables between `start` and the end of the log.

        No part of the log is read twice, so `start` must not be before that of an earlier call.
        """
        self._found = [each for each in self._found if each[0] > start]
        start = max(start, self._searched or start)
        for event, dump in self._events(start) if start != self._server.status().place else ():
            self._searched = BinlogPosition.of(dump.file, dump.pos)
            if event[0] in STATEMENTS:
                statement = read_statement(self._server, event)[0]
                if statement.kind in ("create", "alter", "rename", "drop"):
                    self._found.append((self._searched, statement))
        return [statement for _, statement in self._found]
