"""The dialect of SQLite, for the SQL source and sink.

An SQLite column accepts values of any type, but its affinity converts some of them. For example,
007 becomes 7 in an integer column, and a long decimal becomes a float. The sink refuses values that
would be changed in this way.
"""

import math
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from decimal import Decimal
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, Final

from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.tables import Column
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import as_text, converter, to_float
from barnabas.connect.connectors.sql.dialect import (
    IS_VIEW,
    Cursor,
    Dialect,
    TableName,
    Traits,
    Violation,
)
from barnabas.connect.errors import Unavailable
from barnabas.connect.temporal import Date, Time, Timestamp

_LOOKS_NUMERIC: Final = re.compile(r"\s*[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?\s*", re.I | re.A)
_CREATED: Final = {
    "boolean": "BOOLEAN",
    "float32": "DOUBLE",
    "float64": "DOUBLE",
    "bytes": "BLOB",
    "date": "DATE",
    "time": "TIME",
    "timestamp": "DATETIME",
}
_READ_AS: Final = (
    ("BOOL", types.BOOLEAN),
    ("INT", types.INT64),
    ("CHAR|CLOB|TEXT", types.TEXT),
    ("BLOB", types.BYTES),
    ("REAL|FLOA|DOUB", types.FLOAT64),
    ("DATETIME|TIMESTAMP", Type("timestamp")),
    ("DATE", Type("date")),
    ("TIME", types.TIME),
    ("NUMERIC|DECIMAL", types.DECIMAL),
)
_BY_STORAGE: Final = {
    ("integer",): types.INT64,
    ("real",): types.FLOAT64,
    ("integer", "real"): types.FLOAT64,
    ("blob",): types.BYTES,
}


def _number(affinity: str, value: Any) -> int | float:
    if affinity != "REAL" and not (type(value) is Decimal and value != value.to_integral_value()):
        with suppress(ValueError):
            whole: int = converter(None, types.INT64)(value)
            return whole
    return to_float(value)


def _fit(affinity: str, value: Any, zone: tzinfo) -> Any:
    cls = type(value)
    if cls is int and affinity in ("NUMERIC", "BLOB") and -(2**63) <= value < 2**63:
        return value
    if cls is bytes or (cls is bool and affinity != "TEXT"):
        return value
    if cls is Timestamp:
        return str(value.in_zone(zone, zoned=False)).replace("T", " ")
    if affinity != "TEXT" and cls in (int, float, Decimal) and not math.isnan(value):
        return value if cls is float else _number(affinity, value)
    text = as_text(value)
    if affinity in ("NUMERIC", "REAL") and _LOOKS_NUMERIC.fullmatch(text):
        return _number(affinity, text)
    text.encode()
    return text


@lru_cache(maxsize=256)
def _type(declared: str) -> Type:
    """Return the type that the sink checks values against, by SQLite's rules for affinity."""
    rules = (
        ("INT", "NUMERIC"),
        ("CHAR|CLOB|TEXT", "TEXT"),
        ("BLOB|^$", "BLOB"),
        ("REAL|FLOA|DOUB", "REAL"),
    )
    affinity = next((name for words, name in rules if re.search(words, declared, re.I)), "NUMERIC")
    carries = (
        "io.debezium.time.MicroDuration" if declared.upper().endswith(("INT", "INTEGER")) else None
    )
    return Type("other", name=declared or "any", fit=partial(_fit, affinity), carries=carries)


@lru_cache(maxsize=256)
def _counting_type(declared: str) -> Type:
    """Return a type like `_type`, but one that stores times as numbers.

    Connect's times become milliseconds since 1970. Debezium's keep the value that they have in the
    record.
    """
    kind = _type(declared)

    def fit(value: Any, zone: tzinfo) -> Any:
        assert kind.fit is not None
        if type(value) is Date:
            value = value.days * 86_400_000
        elif type(value) in (Time, Timestamp):
            value = Decimal(value.micros) / 1000 if value.micros % 1000 else value.micros // 1000
        return kind.fit(value, zone)

    return kind.but(fit=fit, carries="io.debezium.time.")


def _read_type(declared: str) -> Type:
    """Return the type in which the source reads a column, judging by its declared type."""
    kind = next((kind for words, kind in _READ_AS if re.search(words, declared, re.I)), types.TEXT)
    sizes = [int(each) for each in re.findall(r"\d+", declared)]
    if kind.kind == "decimal" and sizes:
        kind = kind.but(precision=sizes[0], scale=sizes[1] if sizes[1:] else 0)
    return kind.but(name=declared)


class Sqlite(Dialect):
    """SQLite's types, statements and catalog."""

    name = "sqlite"
    mark = "?"
    max_values = 30_000
    counts_times = False
    """Whether times are stored as numbers, as Confluent's sink and Java's driver write them."""

    _file: tuple[str, os.stat_result] | None = None

    def check_file(self) -> None:
        """Raise `Unavailable` if the file has been deleted or replaced since the first call.

        In WAL mode, SQLite would go on writing to the deleted file without an error.
        """
        with suppress(FileNotFoundError):
            if self._file is None:
                with self.transaction():
                    path = self.query("PRAGMA database_list")[0][2]
                self._file = (path, os.stat(path)) if path else None
            if self._file is None or os.path.samestat(os.stat(self._file[0]), self._file[1]):
                return
        raise Unavailable("the SQLite file was deleted or replaced")

    def bound(self, value: Any) -> Any:
        """Pass floats as they are, and other values as text."""
        return value if isinstance(value, float) else str(value)

    def _described(self, table: TableName) -> list[Any]:
        query = 'SELECT name, type, "notnull", pk, hidden, dflt_value FROM pragma_table_xinfo(?, ?)'
        return self.query(query, table.name, table.schema or "main")

    def columns(self, table: TableName) -> list[Column] | None:
        """Return a table's columns for writing, or None if there is no such table."""
        found = self._described(table)
        return [
            Column(
                name, self.named_type(kind), False, default is not None, hidden > 1, not required
            )
            for name, kind, required, _, hidden, default in found
        ] or None

    def read_columns(self, table: TableName) -> list[Column] | None:
        """Return a table's columns for reading, or None if there is no such table."""
        found = self._described(table)
        return [
            Column(name, _read_type(kind), nullable=not required)
            for name, kind, required, _, hidden, _ in found
            if hidden != 1
        ] or None

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the type for a new column. Decimals are stored as text, which keeps their digits."""
        del key
        if kind.kind == "integer":
            high = kind.high or 0
            return _type("SMALLINT" if high < 2**15 else "INTEGER" if high < 2**31 else "BIGINT")
        return _type(_CREATED.get(kind.kind, "TEXT"))

    def named_type(self, spelled: str) -> Type:
        """Return the type for a declared type name."""
        return _counting_type(spelled) if self.counts_times else _type(spelled)

    def literal(self, kind: Type, value: Any) -> str:
        """Format a value as a literal, quoted by SQLite."""
        del kind
        return str(self.query("SELECT quote(?)", value)[0][0])

    def broken_rule(self, error: Exception) -> Violation | None:
        """Return the kind of violated constraint, by the error's text.

        Foreign keys don't occur here, because SQLite checks them only in a session that turns them
        on.
        """
        text = str(error)
        if text.startswith("NOT NULL"):
            return Violation("not null", text.rpartition(".")[2])
        if text.startswith("UNIQUE"):
            return Violation("unique")
        return Violation("check") if text.startswith("CHECK") else None

    def traits(self, table: TableName, key: Sequence[str]) -> Traits:
        """Derive a table's traits from the words in its definition, and in those of its indexes."""
        del key
        query = "SELECT type, sql FROM sqlite_master WHERE tbl_name = ? COLLATE NOCASE"
        found = self.query(query, table.name)
        kinds = {kind for kind, _ in found}
        words = set(re.findall(r"\w+", " ".join(text or "" for _, text in found).upper()))
        # SQLite runs a row's triggers before it takes the statement's next row.
        loose = {"UNIQUE", "REFERENCES", "VIRTUAL", "NOCASE", "RTRIM"}
        return Traits(
            IS_VIEW if "view" in kinds else None,
            repeats_keys=True,
            deletes_commute=words.isdisjoint({"DELETE", "REFERENCES", "VIRTUAL"}),
            independent="trigger" not in kinds and words.isdisjoint(loose),
            foldable=words.isdisjoint({"CHECK", "STRICT", "AS", "CONFLICT", "AUTOINCREMENT"}),
        )

    def versions(self, tables: Sequence[TableName]) -> list[object]:
        """Return the file's count of schema changes for each table."""
        return self.query("PRAGMA schema_version") * len(tables)

    def lock(self, table: TableName) -> None:
        """Take the write lock of the entire database until the transaction ends."""
        del table
        self.execute("BEGIN IMMEDIATE")

    def is_about_row(self, error: Exception) -> bool:
        """Blame the row for constraint violations, data errors and malformed JSON."""
        refused = type(error).__name__ in ("IntegrityError", "DataError")
        return refused or "malformed JSON" in str(error)

    def query_columns(self, query: str) -> list[Column]:
        """Return a query's columns, found through a temporary view.

        An expression has no declared type, so its type is inferred from all its values.
        """
        self.execute(f"CREATE TEMP VIEW connect_query AS {query}")
        try:
            columns = []
            for name, declared, *_ in self._described(TableName("temp", "connect_query")):
                kind = _read_type(declared)
                if declared in ("", "BLOB", "NUM"):
                    kinds = (
                        f"SELECT DISTINCT typeof({self.quote(name)}) FROM connect_query ORDER BY 1"
                    )
                    found = tuple(row[0] for row in self.query(kinds) if row[0] != "null")
                    kind = _BY_STORAGE.get(found, types.TEXT)
                elif kind.kind not in ("integer", "float64"):
                    # A query's values are sent in the type in which SQLite stores them.
                    stored = {"decimal": types.FLOAT64, "boolean": types.INT64}
                    kind = stored.get(kind.kind, types.TEXT)
                columns.append(Column(name, kind))
            return columns
        finally:
            self.execute("DROP VIEW connect_query")

    def stream(self, statement: str, values: Sequence[Any]) -> Cursor:
        """Start a query, and return its cursor."""
        cursor = self.driver.cursor()
        self._send(cursor, statement, values)
        return cursor  # type: ignore[no-any-return]

    def comparable(self, stamp: str) -> str:
        """Normalise a timestamp for comparison, because SQLite keeps it as text in any format."""
        return f"strftime('%Y-%m-%d %H:%M:%f', {stamp})"

    def now(self) -> Timestamp:
        """Return the worker's current time, since SQLite has no server."""
        return Timestamp.of(datetime.now(UTC))

    def identity(self, table: TableName | None) -> str:
        """Identify the database by its file's name. The folder is left out, because it may move."""
        del table
        return f"file {Path(self.connection.engine.url.database).name}"

    def next_number(self, table: TableName, column: str) -> int | None:
        """Return the next value of an INTEGER PRIMARY KEY, or None for any other column.

        Without AUTOINCREMENT, SQLite reuses the numbers of the newest rows after they are deleted.
        """
        key = [(name, kind.upper()) for name, kind, _, place, *_ in self._described(table) if place]
        if key != [(column, "INTEGER")]:
            return None
        last = self.query(f"SELECT max({self.quote(column)}) FROM {self.quote(table)}")
        if self.query("SELECT 1 FROM sqlite_master WHERE name = 'sqlite_sequence'"):
            last += self.query("SELECT seq FROM sqlite_sequence WHERE name = ?", table.name)
        return int(max(row[0] or 0 for row in last)) + 1
