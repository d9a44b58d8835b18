"""Builds row decoders and event converters from the log's table maps.

A table map is the log event that describes a table before its row events. `columns.py` explains how
it is combined with the catalog, `information_schema`.
"""

import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final, NamedTuple

from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.events import Table
from barnabas.connect.connectors.capture.protection import Protection, originals
from barnabas.connect.connectors.capture.selection import table_topic
from barnabas.connect.connectors.mysql.binlog import BinlogPosition
from barnabas.connect.connectors.mysql.cells import Reader, log_reader
from barnabas.connect.connectors.mysql.columns import (
    Column,
    Name,
    TableInfo,
    TableMap,
    completed,
    mapped_name,
    parse_table_map,
)
from barnabas.connect.connectors.mysql.connection import NEW_SNAPSHOT_ADVICE
from barnabas.connect.connectors.mysql.ddl import trace
from barnabas.connect.connectors.mysql.history import History
from barnabas.connect.connectors.mysql.server import Server
from barnabas.connect.connectors.mysql.statements import Statement
from barnabas.connect.connectors.mysql.types import Types
from barnabas.connect.errors import ConnectError
from barnabas.connect.patterns import check_distinct_topics

_HASH_COLUMN: Final = re.compile(r"DB_ROW_HASH_\d+")
"""The name of a hidden column that MariaDB appends for each unique index on long values."""
_SEQUENCE_COLUMNS: Final = b"\x15next_not_cached_value\x0dminimum_value"
"""The first column names in a sequence's table map. They identify one that was dropped since."""


class Mapped(NamedTuple):
    """The decoders for a table that is captured, is the signal table, or both.

    The signal table is the one in which users insert commands for the connector. `readers` has one
    decoder for each column. `table` builds the events, and is None if the table is not captured.
    """

    name: Name
    readers: list[Reader]
    table: Table | None
    has_signals: bool
    oid: str
    """`name.oid`, which every row event needs."""


class Tables:
    """Builds a `Mapped` for each table map, and caches it until the next DDL statement."""

    def __init__(
        self,
        config: Config,
        server: Server,
        selection: Protection,
        types: Types,
        history: History,
        warn: Callable[[str], object],
    ) -> None:
        self._config, self._server, self._types, self._history = config, server, types, history
        self._selection, self._warn = selection, warn
        self._known: dict[bytes, Mapped | None] = {}
        self._earlier: dict[Name, TableInfo] = {}
        self._version: tuple[int, ...] = ()
        self._catalog: dict[str, list[str]] = {}
        self._changed: set[Name] = set()
        from_table = "source" in config["signal.enabled.channels"]
        self._signals = config["signal.data.collection"] if from_table else None

    def begin_file(self, version: tuple[int, ...]) -> None:
        """Note which server version wrote the next events. It may have been upgraded since."""
        if version != self._version:
            self._version = version
            self._known.clear()

    def of(self, body: bytes, file: str, pos: int) -> Mapped | None:
        """Return the `Mapped` for a TABLE_MAP event, or None if the table's rows are not needed.

        Raises `ConnectError` or one of `MALFORMED`.
        """
        if (key := body[8:]) not in self._known:
            name = mapped_name(body)[0]
            captured, signals = self._server.captures(name), name.full_name == self._signals
            mapped = None
            if (captured or signals) and not self._is_sequence(name, body):
                info, readers = self._read(name, body, BinlogPosition.of(file, pos))
                mapped = Mapped(
                    name, readers, self._types.table(info) if captured else None, signals, name.oid
                )
            self._known[key] = mapped
        return self._known[key]

    def _is_sequence(self, name: Name, body: bytes) -> bool:
        server = self._server
        return server.is_derived(name) or (_SEQUENCE_COLUMNS in body and not server.describe(name))

    def _read(
        self, name: Name, body: bytes, place: BinlogPosition
    ) -> tuple[TableInfo, list[Reader]]:
        server = self._server
        server.check_unversioned(name)
        if name not in self._earlier:
            topics = ((each, table_topic(self._config, *each)) for each in (*self._earlier, name))
            check_distinct_topics((each.oid, topic) for each, topic in topics)
        found, now = (
            parse_table_map(
                body, server.charsets, mariadb=server.is_mariadb, version=self._version
            ),
            server.describe(name),
        )
        columns, key = found.columns, found.key
        for at, labels in found.labels.items():
            columns[at] = columns[at]._replace(
                labels=tuple(map(server.decoder(columns[at].charset), labels))
            )
        if not found.described:
            now = self._unchanged(name, found, now, place)
            columns, key = list(now.columns), now.key
        shown = len(columns)
        while server.is_mariadb and _HASH_COLUMN.fullmatch(columns[shown - 1].name):
            shown -= 1
        if self._selection.is_needed and server.captures(name):
            self._check_protected(name, [each.name for each in columns[:shown]], now, place)
        for known in filter(None, (now, self._earlier.get(name))):
            added = completed(columns[:shown], known.columns)
            columns[:shown] = [
                a if a.declared.text else b for a, b in zip(columns, added, strict=False)
            ]
        info = self._earlier[name] = TableInfo(name, tuple(columns[:shown]), key)
        return info, [
            log_reader(each, width, server.decoder(each.charset), compressed=at in found.compressed)
            for at, (each, width) in enumerate(zip(columns, found.widths, strict=True))
        ]

    def _check_protected(
        self, name: Name, columns: list[str], now: TableInfo | None, place: BinlogPosition
    ) -> None:
        """Check a table map against the table's past, and against the DDL that follows it."""

        @cache
        def unrelated() -> set[str]:
            ddl = [
                each
                for each in self._history.ddl_since(place)
                if name == each.tables[0] or name.full_name in originals(each.tables[0].full_name)
            ]
            moved = {n.lower() for each in ddl for pair in each.renamed_columns for n in pair}
            return {n for each in ddl for n in each.added_columns + each.dropped_columns} - moved

        today = name
        for statement in self._history.ddl_since(place) if now is None else ():
            for former, later in zip(statement.former, statement.tables, strict=False):
                today = later if former == today else today
        self._selection.check(name.full_name, columns, unrelated, today.full_name)
        self._selection.accept(name.full_name, columns)

    def survey(self, names: Iterable[Name | None] = (None,)) -> None:
        """Read the column names of these tables from the catalog, by default those of all."""
        for name in names:
            self._catalog.pop(name.full_name if name else "", None)
            self._catalog |= self._server.columns(name)
        if self._selection.is_needed:
            self._selection.survey(self._catalog)

    def check(self, names: list[Name]) -> list[tuple[TableInfo, Table]]:
        """Check captured tables against the config and the server, at the start and after DDL."""
        selection, checked = self._selection, []
        self._server.check_tables(names, self._warn)
        for info in filter(None, map(self._server.describe, names)):
            checked.append((info, self._types.table(info)))
            self._earlier.setdefault(info.name, info)
        captured = {n: c for n, c in self._catalog.items() if selection.captures(*n.split(".", 1))}
        selection.warn_of_unmatched(self._warn, captured)
        databases = {each.partition(".")[0] for each in captured}
        for what, known in (("table", captured), ("database", databases)):
            for pattern in selection.lists[what, "include"]:
                if not any(map(pattern.matches, known)):
                    self._warn(
                        f"{what}.include.list: {pattern.text} matches no table that the user may "
                        "read, so none is in a snapshot."
                    )
        return checked

    def check_changed(self) -> None:
        """Check the tables that DDL has changed. One call covers a whole run of statements."""
        if self._changed:
            self.check(sorted(self._changed))
            self._changed.clear()

    def follow(self, statement: Statement) -> None:
        """Apply DDL. Raises `ConnectError` if it exposes a protected column."""
        server, named = self._server, (*statement.tables, *statement.former)
        for name in filter(server.captures, statement.tables):
            server.wait_for_ddl(name)
        self._known.clear()
        self.survey(named)
        trace(self._selection, statement)
        captured = list(filter(server.captures, statement.tables))
        if statement.kind in ("alter", "rename"):
            # The old table of a swap usually gets no more rows. If it does, they are checked.
            pairs = zip(statement.former, statement.tables, strict=False)
            retired = {name for former, name in pairs if former in statement.tables}
            for name in set(captured) - retired:
                self._selection.check_renamed(name.full_name)
        if statement.kind != "truncate":
            self._changed.update(filter(server.captures, named))
        if any(each.full_name == self._signals and not server.describe(each) for each in named):
            self._warn(f"signal.data.collection: the table {self._signals} is gone.")

    def remembered(self, name: Name) -> TableInfo | None:
        """Return the last known description of a table, or None."""
        return self._earlier.get(name)

    def _unchanged(
        self, name: Name, found: TableMap, now: TableInfo | None, place: BinlogPosition
    ) -> TableInfo:
        """Return the catalog's description `now`, for a table map that has no column names.

        Such a map was logged before `binlog_row_metadata=FULL` was set, as is usual after a switch
        from Debezium. Raises `ConnectError` if the table was altered or dropped after the map was
        logged.
        """
        if (
            now is None
            or _storage(now.columns) != _storage(found.columns)
            or any(name in each.tables + each.former for each in self._history.ddl_since(place))
        ):
            raise ConnectError(
                f"the rows of {name.full_name} at {place} were logged without "
                "binlog_row_metadata=FULL, and the table has been altered since, so their columns "
                f"are not known. {NEW_SNAPSHOT_ADVICE}"
            )
        for column in (each for each in now.columns if "?" in "".join(each.labels)):
            self._warn(
                f"Changes of {name.full_name} were logged without binlog_row_metadata=FULL, so the "
                f"labels of {column.name} come from the catalog, which shows an emoji as ?. If they "
                "have one, send a signal for a snapshot of the table."
            )
        return now


def _storage(columns: tuple[Column, ...] | list[Column]) -> list[object]:
    return [each.storage for each in columns]
