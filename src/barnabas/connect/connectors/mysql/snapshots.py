"""The initial snapshot, which reads all captured tables in one transaction.

Streaming must start at the log position that this transaction sees. That position is found in one
of three ways:

- MariaDB reports the position of a consistent snapshot.
- MySQL does not, so writes are locked briefly while the transaction begins and the position is
  read.
- With `snapshot.locking.mode=none` on MySQL, the position is read before the transaction begins.
  Changes made in between are then in the rows and are also streamed after them, so copies still end
  up correct. Without GTIDs, a commit that is logged but not yet visible at that instant can be
  missed.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from typing import Final

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.capture.events import Table
from barnabas.connect.connectors.capture.output import MakeEnvelopeFields, marked, read_events
from barnabas.connect.connectors.capture.protection import Protection
from barnabas.connect.connectors.capture.selection import OVERRIDES, select_overrides
from barnabas.connect.connectors.mysql.cells import selected, text_reader
from barnabas.connect.connectors.mysql.columns import Name, TableInfo
from barnabas.connect.connectors.mysql.connection import Connection, pymysql
from barnabas.connect.connectors.mysql.history import History
from barnabas.connect.connectors.mysql.server import ACCESS_DENIED_CODES, Server, Status
from barnabas.connect.connectors.mysql.types import Types
from barnabas.connect.errors import ConnectError, Unavailable
from barnabas.connect.records import Record
from barnabas.host.clock import wall_ms

NO_TABLE: Final = 1146


def select_list(info: TableInfo, table: Table) -> str:
    """Return the SELECT list for a table's rows.

    Columns that no event needs are selected as NULL, so the user needs no privilege on them.
    """
    return ", ".join(selected(c) if c.name in table.needed else "NULL" for c in info.columns)


def snapshot_query(server: Server, config: Config, info: TableInfo, table: Table) -> str:
    """Return the query that reads a table in the initial snapshot.

    It uses the query in `snapshot.select.statement.overrides` if the table has one. Columns that
    such a query lacks are null.
    """
    if (query := select_overrides(config).get(info.name.full_name)) is None:
        return f"SELECT {select_list(info, table)} FROM {info.name.oid}"
    present = {each.lower() for each in server.column_names(query)}
    for column in (each for each in info.columns if each.name in table.needed):
        is_required = not column.nullable and column.declared.default is None
        if column.name.lower() not in present and (column.name in table.key or is_required):
            raise ConnectError(
                f"{OVERRIDES}.{info.name.full_name} must select {column.name}, which is in the key "
                "or NOT NULL"
            )
    columns = (selected(each) if each.name.lower() in present else "NULL" for each in info.columns)
    return f"SELECT {', '.join(columns)} FROM ({query}\n) q"


class Snapshot:
    """An open snapshot transaction. `status` is the position at which streaming must start."""

    def __init__(
        self, config: Config, context: Context, selection: Protection, resources: ExitStack
    ) -> None:
        """Begin the transaction. Closing `resources` closes the connections, which ends it."""
        self._config, self._context, self._selection = config, context, selection
        self._server = server = resources.enter_context(closing(Server(config, context, selection)))
        mode = config["snapshot.locking.mode"]
        server.rows("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        self.status: Status = server.status()
        with ExitStack() as briefly:
            if locks := mode == "extended" or (mode != "none" and not server.is_mariadb):
                holder = resources if mode == "extended" else briefly
                self._lock(holder.enter_context(closing(Connection(config, context))))
            server.rows("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            if server.is_mariadb:
                place = server.snapshot_place()
            elif locks:
                self.status = server.status()
        if server.is_mariadb:
            self.status = server.status_at(place)
        names = (each for each in server.captured() if selection.snapshots(each.full_name))
        self._names = sorted(names, key=lambda each: selection.rank(each.full_name))

    def _lock(self, connection: Connection) -> None:
        """Block writes until `connection` is closed.

        Hosted servers refuse the global read lock. In that case only the captured tables are
        locked.
        """
        tables = ", ".join(f"{each.oid} READ" for each in self._server.captured())
        for statement in (
            "FLUSH TABLES WITH READ LOCK",
            f"LOCK TABLES {tables}" if tables else "DO 0",
        ):
            try:
                connection.rows(statement)
            except pymysql.Error as error:
                if error.args[0] not in ACCESS_DENIED_CODES:
                    raise
            else:
                return
        raise ConnectError(
            "the user may not lock the tables while the snapshot begins. Run: "
            f"{self._server.grant('RELOAD, LOCK TABLES')}; or set snapshot.locking.mode=none"
        )

    def batches(self, types: Types, facts_of: MakeEnvelopeFields) -> Iterator[list[Record]]:
        """Yield the events of all rows, a batch at a time."""
        began_us, history = wall_ms() * 1000, History(self._config, self._context, self._server)

        def of_table(
            done: int, name: Name, names: Sequence[Name] = self._names
        ) -> Iterator[list[Record]]:
            server, context = self._server, self._context
            context.progress = done, len(names)
            try:
                # This takes a metadata lock, so no DDL can change the table from here on.
                server.rows(f"SELECT 1 FROM {name.oid} LIMIT 0")
            except pymysql.Error as error:
                if error.args[0] != NO_TABLE:
                    raise
            # The transaction would see a swapped-in table as it was at the start, half filled.
            if (info := server.describe(name)) is None or any(
                name in each.tables and (each.former or each.renamed_columns or each.partners)
                for each in history.ddl_since(self.status.place)
            ):
                raise Unavailable(
                    f"{name.full_name} was dropped, renamed or replaced, so the snapshot starts over"
                )
            self._selection.check(name.full_name, (each.name for each in info.columns))
            table = types.table(info)
            facts, readers = facts_of(table, began_us, "true"), list(map(text_reader, info.columns))
            query = snapshot_query(server, self._config, info, table)
            for rows in server.batches(query, readers, self._config["max.batch.size"]):
                yield read_events(context, table, rows, facts)

        yield from marked((of_table(*each) for each in enumerate(self._names)), per_table=True)
        self._context.progress = None
