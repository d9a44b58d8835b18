"""Writes topics to the tables of a DuckDB file. Rows and offsets share a transaction."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context, Offsets
from barnabas.connect.connectors.object_store import Superseded
from barnabas.connect.connectors.warehouse import (
    Changes,
    WarehouseSink,
    next_offsets,
    table_settings,
)
from barnabas.connect.errors import ConfigError, ConnectError, DataError, RetriableError, require
from barnabas.connect.records import Batch, TopicPartition

OFFSETS_TABLE: Final = "_connect_offsets"


def quoted(name: str) -> str:
    """Any text as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


@contextmanager
def _transaction(config: Config, context: Context) -> Iterator[Any]:
    """DuckDB locks the file against other processes, so it is open only while writing."""
    duckdb, path = require("duckdb", "duckdb"), context.path(config["database"])
    try:
        with duckdb.connect(str(path)) as db:
            db.execute("SET TimeZone = 'UTC'; BEGIN")
            db.execute(
                f"CREATE TABLE IF NOT EXISTS {OFFSETS_TABLE} "
                "(connector TEXT, topic TEXT, partition INTEGER, next_offset BIGINT)"
            )
            yield db
            db.commit()
    except duckdb.Error as error:
        if "lock on file" in str(error) or isinstance(error, duckdb.TransactionException):
            raise RetriableError(f"{path} is in use by another program: {error}") from None
        raise ConnectError(f"{path}: {error}") from None


def _store(db: Any, connector: str, name: TopicPartition, offset: int | None) -> None:
    where = "WHERE connector = ? AND topic = ? AND partition = ?"
    db.execute(f"DELETE FROM {OFFSETS_TABLE} {where}", [connector, *name])
    if offset is not None:
        db.execute(f"INSERT INTO {OFFSETS_TABLE} VALUES (?, ?, ?, ?)", [connector, *name, offset])


class DuckDbSink(WarehouseSink):
    """Creates tables and adds columns as records need them. It has one task."""

    settings = (
        Setting("database", "path", doc="The database file; it is created if it does not exist."),
        *table_settings(linger_ms=2000),
    )

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """The libraries and the file's folder must be there."""
        super().validate(config, context)
        require("duckdb", "duckdb")
        require("pyarrow", "duckdb")
        path = context.path(config["database"])
        if path.is_dir() or not path.parent.is_dir():
            raise ConfigError("database", f"{path} must be a file in a folder that exists")

    @classmethod
    def task_configs(cls, config: Config, context: Context) -> Sequence[Mapping[str, str]]:
        """A file has one writer."""
        del config, context
        return [{}]

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Change the offsets in the database too."""
        with _transaction(config, context) as db:
            for name, offset in offsets:
                _store(db, context.name, name, offset)
        return True

    def start(self) -> None:
        """See `Connector`."""
        self._stored: dict[TopicPartition, int] = {}

    def _offsets(self, db: Any) -> dict[TopicPartition, int]:
        query = f"SELECT topic, partition, next_offset FROM {OFFSETS_TABLE} WHERE connector = ?"
        return {
            (t, p): offset for t, p, offset in db.execute(query, [self.context.name]).fetchall()
        }

    def open(self, partitions: Sequence[TopicPartition]) -> Offsets:
        """Go on where the database says."""
        with _transaction(self.config, self.context) as db:
            stored = {name: at for name, at in self._offsets(db).items() if name in partitions}
        self._stored |= stored
        return stored

    def write(self, tables: Mapping[str, list[Batch]]) -> None:
        """One transaction for all tables."""
        offsets: dict[TopicPartition, int] = {}
        for batches in tables.values():
            offsets |= {n: max(at, offsets.get(n, 0)) for n, at in next_offsets(batches).items()}
        with _transaction(self.config, self.context) as db:
            stored = self._offsets(db)
            if any(stored.get(name) != self._stored.get(name) for name in offsets):
                raise Superseded("the offsets in the database have changed; going on from them")
            # DuckDB can't commit a table that was altered after rows were deleted from it.
            prepared = [
                (table, *self._prepare(db, table, changes))
                for table, batches in tables.items()
                for changes in self.changes(batches)
            ]
            for table, keys, rows in prepared:
                self._apply(db, quoted(table), keys, rows)
            for name, offset in offsets.items():
                _store(db, self.context.name, name, offset)
            self.context.flush_reports()
        self._stored |= offsets

    def _prepare(self, db: Any, table: str, changes: Changes) -> tuple[Any, Any]:
        """Create or widen the table. Returns the keys to delete and the rows to insert."""
        known = self._columns(db, table)
        spelled = self._spellings(table, changes)
        existing = {name: known[lower] for lower, name in spelled.items() if lower in known}
        for name, kind in existing.items():
            values = (record.value.get(name) for record in changes.records)
            if str(kind) == "int64" and float in map(type, values):
                existing[name] = self._widen(db, table, name) or kind
        if not changes.records:
            return None, None
        keys, rows = self.arrow_changes(changes, existing)
        if not rows.num_rows:
            return (keys if known else None), None
        relation = db.from_arrow(rows.slice(0, 0))
        types = zip(rows.column_names, relation.types, strict=True)
        new = [f"{quoted(name)} {kind}" for name, kind in types if name.lower() not in known]
        if not known:
            db.execute(f"CREATE TABLE {quoted(table)} ({', '.join(new)})")
        for column in new if known else ():
            db.execute(f"ALTER TABLE {quoted(table)} ADD COLUMN {column}")
        return keys, rows

    def _spellings(self, table: str, changes: Changes) -> dict[str, str]:
        """DuckDB ignores the case of names: give each column one spelling in all rows."""
        spelled: dict[str, str] = {}
        schema, kept = changes.records[0].value_schema, []
        seen: set[tuple[str, ...]] = set()
        for record in changes.records:
            names = tuple(schema.by_name if schema else record.value)
            if names not in seen:
                lower = {str(name).lower(): name for name in names}
                if table.lower() == OFFSETS_TABLE:
                    self.context.report(record, DataError(f"the table {table} is reserved"))
                    continue
                if len(lower) < len(names) or "" in lower or "\0" in "".join(lower):
                    problem = "field names are empty, have a NUL, or differ only in case"
                    self.context.report(record, DataError(problem))
                    continue
                if all(spelled.setdefault(key, name) == name for key, name in lower.items()):
                    seen.add(names)
                else:
                    items = record.value.items()
                    record.value = {spelled.setdefault(k.lower(), k): v for k, v in items}
            kept.append(record)
        changes.records = kept
        return spelled

    def _columns(self, db: Any, table: str) -> dict[str, Any]:
        query = (
            "SELECT 1 FROM duckdb_tables() WHERE lower(table_name) = lower(?) "
            "AND database_name = current_database() AND schema_name = current_schema()"
        )
        if not db.execute(query, [table]).fetchall():
            return {}
        empty = require("pyarrow", "duckdb").table(db.sql(f"SELECT * FROM {quoted(table)} LIMIT 0"))
        return {field.name.lower(): field.type for field in empty.schema}

    def _widen(self, db: Any, table: str, name: str) -> Any:
        """JSON writes 10.0 as 10, so a column of integers may turn out to hold fractions."""
        source, column = quoted(table), quoted(name)
        query = f"SELECT 1 FROM {source} WHERE {column} NOT BETWEEN -{2**53} AND {2**53} LIMIT 1"
        if db.execute(query).fetchall():
            return None
        db.execute(f"ALTER TABLE {source} ALTER COLUMN {column} TYPE DOUBLE")
        return self._columns(db, table)[name.lower()]

    def _apply(self, db: Any, table: str, keys: Any, rows: Any) -> None:
        if keys is not None:
            db.register("connect keys", keys)
            same = " AND ".join(f"t.{quoted(n)} = k.{quoted(n)}" for n in keys.column_names)
            db.execute(f'DELETE FROM {table} AS t USING "connect keys" AS k WHERE {same}')
        if rows is not None:
            db.register("connect rows", rows)
            db.execute(f'INSERT INTO {table} BY NAME SELECT * FROM "connect rows"')
