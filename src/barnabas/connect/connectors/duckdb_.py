"""A sink that writes topics to the tables of a DuckDB file, exactly once.

Rows and their Kafka offsets are written in the same transaction. The offsets are kept in the table
`_connect_offsets`, and a task resumes from them in preference to its consumer group's offsets.

Before each write, the task checks that the stored offsets are still those that it last saw. If
another task has moved them, it raises `Superseded` and resumes from the new ones.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import ON_RESTORE, Context, Offsets
from barnabas.connect.connectors.exact.tables import Loader
from barnabas.connect.connectors.object_store import Superseded
from barnabas.connect.connectors.warehouse import (
    WarehouseSink,
    next_offsets,
    table_settings,
    unstored,
)
from barnabas.connect.errors import (
    ConfigError,
    ConnectError,
    MismatchError,
    RetriableError,
    require,
)
from barnabas.connect.records import Batch
from barnabas.wire.lineage import Position
from barnabas.wire.partitions import TopicPartition

OFFSETS_TABLE: Final = "_connect_offsets"


@contextmanager
def _opened(config: Config, context: Context) -> Iterator[Any]:
    """Open the database for one operation, and create or upgrade the table of offsets.

    DuckDB locks the file against other processes, so the sink does not keep it open between writes.
    """
    duckdb, path = require("duckdb", "duckdb"), context.path(config["database"])
    try:
        with duckdb.connect(str(path)) as db:
            db.execute(
                f"SET TimeZone = 'UTC'; CREATE TABLE IF NOT EXISTS {OFFSETS_TABLE} "
                "(connector TEXT, topic TEXT, partition INTEGER, next_offset BIGINT, topic_id TEXT, "
                "timestamp_ms BIGINT)"
            )
            columns = db.table(OFFSETS_TABLE).columns
            for name, kind in (("topic_id", "TEXT"), ("timestamp_ms", "BIGINT")):
                if name not in columns:
                    db.execute(f"ALTER TABLE {OFFSETS_TABLE} ADD COLUMN {name} {kind}")
            yield db
    except duckdb.Error as error:
        if "lock on file" in str(error) or isinstance(error, duckdb.TransactionException):
            raise RetriableError(f"{path} is in use by another program: {error}") from None
        raise ConnectError(f"{path}: {error}") from None


def _store(db: Any, connector: str, name: TopicPartition, at: Position | None) -> None:
    where = "WHERE connector = ? AND topic = ? AND partition = ?"
    db.execute(f"DELETE FROM {OFFSETS_TABLE} {where}", [connector, *name])
    if at is not None:
        row = [connector, *name, at.offset, at.history, at.timestamp_ms]
        db.execute(f"INSERT INTO {OFFSETS_TABLE} VALUES (?, ?, ?, ?, ?, ?)", row)


class DuckDbSink(WarehouseSink):
    """Writes topics to the tables of a DuckDB file. It runs one task.

    It creates tables and adds columns as records need them. An integer column that the sink created
    becomes DOUBLE when a fractional number arrives. If the record's key is not a struct,
    `pk.fields` must give one column name for it.

    A table with a UNIQUE constraint, a foreign key or a collation is upserted row by row, which is
    slow. DuckDB can't suspend foreign keys, but `foreign.keys.drop=true` removes them.
    """

    settings = (
        Setting("database", "path", doc="The database file; it is created if it does not exist."),
        *table_settings(linger_ms=2000),
        Setting(
            "foreign.keys.drop",
            "boolean",
            False,
            "Permanently remove the foreign keys from and to the sink's tables. DuckDB can't "
            "suspend them.",
        ),
        ON_RESTORE,
    )

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check that DuckDB and pyarrow are installed, and that the file's folder exists."""
        super().validate(config, context)
        require("duckdb", "duckdb")
        require("pyarrow", "duckdb")
        path = context.path(config["database"])
        if path.is_dir() or not path.parent.is_dir():
            raise ConfigError("database", f"{path} must be a file in a folder that exists")

    @classmethod
    def task_configs(cls, config: Config, context: Context) -> Sequence[Mapping[str, str]]:
        """Run a single task, because a DuckDB file can have only one writer."""
        del config, context
        return [{}]

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Remove the offsets from the database, so that the consumer group's offsets apply."""
        with _opened(config, context) as db:
            db.begin()
            for name, _ in offsets:
                _store(db, context.name, name, None)
            db.commit()
        return True

    def start(self) -> None:
        """Start with no known offsets. `open` reads them from the database."""
        self._stored: dict[TopicPartition, int] = {}

    def table_id(self, topic: str) -> str:
        """Return the table's name in lower case, because DuckDB ignores case."""
        return self.table_of(topic).lower()

    def _positions(self, db: Any) -> dict[TopicPartition, Position]:
        columns = "topic, topic_id, partition, next_offset, timestamp_ms"
        query = f"SELECT {columns} FROM {OFFSETS_TABLE} WHERE connector = ?"
        rows = db.execute(query, [self.context.name]).fetchall()
        return {(row[0], row[2]): Position(*row[1:]) for row in rows}

    def open(self, partitions: Sequence[TopicPartition]) -> Offsets:
        """Return the offsets stored in the database, so that the task resumes from them."""
        context, config, stored = self.context, self.config, {}
        with _opened(config, context) as db:
            db.begin()
            for name, at in self._positions(db).items():
                if name in partitions:
                    where, choice = str(config["database"]), config[ON_RESTORE.name]
                    stored[name] = offset = context.resume_offset(name[0], at, where, choice)
                    if offset != at.offset:
                        _store(db, context.name, name, context.position(name, offset))
            db.commit()
        self._stored |= stored
        return stored

    def write(self, batches: Sequence[Batch]) -> None:
        """Write the batches and their offsets, normally in one transaction for all tables.

        More transactions are needed if a table must be altered or DuckDB refuses a row.
        """
        from barnabas.connect.connectors.duckdb_tables import DuckDbTables

        context, end = self.context, next_offsets(batches)
        with _opened(self.config, context) as db:
            stored = {name: at.offset for name, at in self._positions(db).items()}
            if any(stored.get(name) != self._stored.get(name) for name in end):
                raise Superseded("the offsets in the database have changed; going on from them")

            def store(offsets: Offsets) -> None:
                for name, offset in offsets.items():
                    _store(db, context.name, name, context.position(name, offset))

            tables = DuckDbTables(db, context, self.orphans, store)
            names = {}
            for topic in {batch.topic for batch in batches}:
                name, earlier = map(tables.name, (self.table_parts(topic), [self.table_of(topic)]))
                keeps = name != earlier and tables.describe(earlier) is not None
                names[topic] = self.keep_table(earlier, name) if keeps else name
            if self.config["foreign.keys.drop"]:
                tables.drop_foreign_keys({name.lower() for name in names.values()})
            loader = Loader(tables, self.rules, self.adjustments)
            try:
                for batch in unstored(batches, stored):
                    if (table := names[batch.topic]).lower() != OFFSETS_TABLE:
                        loader.load(table, batch)
                        continue
                    for record in batch:
                        context.report(record, MismatchError(f"the table {table} is reserved"))
                tables.commit(end)
            finally:
                self._stored |= tables.stored_offsets
