"""Builds row decoders and event converters from the log's table maps.

A table map is the log event that describes a table before its row events. `columns.py` explains how
it is combined with the catalog, `information_schema`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from barnabas.connect.config import Config
from barnabas.connect.connectors.capture.events import Table
from barnabas.connect.connectors.capture.selection import Selection, table_topic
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


class Tables:
    """Builds a `Mapped` for each table map, and caches it until the next DDL statement."""

    def __init__(
        self,
        config: Config,
        server: Server,
        selection: Selection,
        types: Types,
        history: History,
        warn: Callable[[str], object],
    ) -> None:
        self._config, self._server, self._types, self._history = config, server, types, history
        self._selection, self._warn = selection, warn
        self._known: dict[bytes, Mapped | None] = {}
        self._earlier: dict[Name, TableInfo] = {}
        self._version: tuple[int, ...] = ()
        from_table = "source" in config["signal.enabled.channels"]
        self._signals = config["signal.data.collection"] if from_table else None

    def forget(self) -> None:
        """Clear the cache. Call it after DDL, which may have changed the catalog's details."""
        self._known.clear()

    def begin_file(self, version: tuple[int, ...]) -> None:
        """Note which server version wrote the next events. It may have been upgraded since."""
        if version != self._version:
            self._version = version
            self.forget()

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
                    name, readers, self._types.table(info) if captured else None, signals
                )
            self._known[key] = mapped
        return self._known[key]

    def _is_sequence(self, name: Name, body: bytes) -> bool:
        server = self._server
        return server.is_sequence(name) or (_SEQUENCE_COLUMNS in body and not server.describe(name))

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
        elif now is not None and len(now.columns) == len(columns):
            present = {each.name for each in now.columns}
            for then, later in zip(columns, now.columns, strict=True):
                if then.name not in present and then.storage == later.storage:
                    self._selection.check_alias(
                        (name.full_name, later.name), (name.full_name, then.name)
                    )
        shown = len(columns)
        while server.is_mariadb and _HASH_COLUMN.fullmatch(columns[shown - 1].name):
            shown -= 1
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

    def remember(self, info: TableInfo) -> None:
        """Keep a table's description, for changes that are read after the table is dropped."""
        self._earlier[info.name] = info

    def check_renames(self, statement: Statement) -> None:
        """Raise `ConnectError` if DDL renames a masked or excluded column so that it is exposed."""
        for former, name in zip(
            statement.former or statement.tables, statement.tables, strict=True
        ):
            info = self._earlier.get(former) if statement.former else None
            kept = {each.name: each.name for each in info.columns} if info else {}
            pairs = kept | dict(statement.renamed_columns)
            for old, new in pairs.items() if self._server.captures(name) else ():
                self._selection.check_alias((former.full_name, old), (name.full_name, new))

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
            or self._history.is_altered_after(name, place)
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
