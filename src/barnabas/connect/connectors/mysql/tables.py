"""Turns the log's table maps into what decodes their rows and makes their events."""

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
from barnabas.connect.connectors.mysql.connection import WAY_OUT
from barnabas.connect.connectors.mysql.history import History
from barnabas.connect.connectors.mysql.server import Server
from barnabas.connect.connectors.mysql.statements import Statement
from barnabas.connect.connectors.mysql.types import Types
from barnabas.connect.errors import ConnectError
from barnabas.connect.patterns import check_own_topics

_HASH_COLUMN: Final = re.compile(r"DB_ROW_HASH_\d+")
"""MariaDB adds one after the others for each unique index of long values."""


class Mapped(NamedTuple):
    """A table that is captured, or has signals, or both."""

    name: Name
    readers: list[Reader]
    table: Table | None
    has_signals: bool


class Tables:
    """Remembers each table map until DDL changes what the catalog would add to it."""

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
        from_table = "source" in config["signal.enabled.channels"]
        self._signals = config["signal.data.collection"] if from_table else None

    def forget(self) -> None:
        """After DDL."""
        self._known.clear()

    def of(self, body: bytes, file: str, pos: int) -> Mapped | None:
        """None for a table that is not wanted. Raises `ConnectError` or one of `MALFORMED`."""
        if (key := body[8:]) not in self._known:
            name = mapped_name(body)[0]
            captured, signals = self._server.captures(name), name.full_name == self._signals
            mapped = None
            if captured or signals:
                info, readers = self._read(name, body, BinlogPosition.of(file, pos))
                mapped = Mapped(
                    name, readers, self._types.table(info) if captured else None, signals
                )
            self._known[key] = mapped
        return self._known[key]

    def _read(
        self, name: Name, body: bytes, place: BinlogPosition
    ) -> tuple[TableInfo, list[Reader]]:
        server = self._server
        server.check_unversioned(name)
        if name not in self._earlier:
            topics = ((each, table_topic(self._config, *each)) for each in (*self._earlier, name))
            check_own_topics((each.oid, topic) for each, topic in topics)
        found, now = (
            parse_table_map(body, server.charsets, mariadb=server.is_mariadb),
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
        """What the catalog says now serves for changes that are read after the table is gone."""
        self._earlier[info.name] = info

    def check_renames(self, statement: Statement) -> None:
        """Raises `ConnectError` if DDL gives a masked or excluded column a name that exposes it."""
        for former, name in zip(
            statement.former or statement.tables, statement.tables, strict=True
        ):
            info = self._earlier.get(former) if statement.former else None
            kept = {each.name: each.name for each in info.columns} if info else {}
            pairs = kept | dict(statement.renamed_columns)
            for old, new in pairs.items() if self._server.captures(name) else ():
                self._selection.check_alias((former.full_name, old), (name.full_name, new))

    def remembered(self, name: Name) -> TableInfo | None:
        """The last description of a table."""
        return self._earlier.get(name)

    def _unchanged(
        self, name: Name, found: TableMap, now: TableInfo | None, place: BinlogPosition
    ) -> TableInfo:
        """For a map from before `binlog_row_metadata=FULL`, as when Debezium has read up to here."""
        if (
            now is None
            or _storage(now.columns) != _storage(found.columns)
            or self._history.is_altered_after(name, place)
        ):
            raise ConnectError(
                f"the rows of {name.full_name} at {place} were logged without "
                "binlog_row_metadata=FULL, and the table has been altered since, so their columns "
                f"are not known. {WAY_OUT}"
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
