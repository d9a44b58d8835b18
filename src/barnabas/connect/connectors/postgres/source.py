"""A consistent snapshot, then the changes from a replication slot.

The offset has `lsn_commit`, the end of the last complete transaction. Inside a transaction it also
has `lsn_tx`, the place of its commit record, and `changes`, how many of its changes were sent. The
slot is confirmed only up to offsets that are stored.
"""

from __future__ import annotations

import re
import select
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from barnabas import __version__
from barnabas.connect.config import Setting
from barnabas.connect.connector import Polled, Source, SourceOffsets
from barnabas.connect.connectors.postgres import pgoutput
from barnabas.connect.connectors.postgres.catalog import (
    Catalog,
    connect,
    explained,
    key_rules,
    patterns,
    psycopg2,
    quoted,
)
from barnabas.connect.connectors.postgres.events import Table, times
from barnabas.connect.errors import ConnectError, DataError
from barnabas.connect.records import Batch, Record
from barnabas.host.clock import wall_ms

MAX_POLL_BYTES: Final = 16 << 20
_SNAPSHOT_MODES: Final = ("initial", "initial_only", "always", "when_needed", "no_data", "never")


def _check_slot(name: str) -> None:
    if not re.fullmatch(r"[a-z0-9_]{1,63}", name):
        raise ValueError("may have only lower-case letters, digits and '_'")


def _check_host(name: str) -> None:
    if name.startswith(("/", "@")) or ",/" in name:
        raise ValueError("must be a host name or address")


class PostgresSource(Source):
    """One task reads one database."""

    settings = (
        Setting("database.hostname", doc="The server.", check=_check_host),
        Setting("database.port", "int", 5432, "Its port."),
        Setting("database.user", doc="A user with the REPLICATION attribute."),
        Setting("database.password", "password", None, "The password."),
        Setting("database.dbname", doc="The database."),
        Setting("database.sslmode", "string", "prefer", "As in libpq."),
        *(
            Setting(f"database.{name}", "path", None, "As in libpq.")
            for name in ("sslrootcert", "sslcert", "sslkey")
        ),
        Setting(
            "topic.prefix", doc="Topics are PREFIX.SCHEMA.TABLE.", aliases=("database.server.name",)
        ),
        Setting("plugin.name", "string", "pgoutput", "The decoder.", choices=("pgoutput",)),
        Setting("slot.name", "string", "debezium", "The replication slot.", check=_check_slot),
        Setting("publication.name", "string", "dbz_publication", "The publication."),
        Setting(
            "publication.autocreate.mode",
            "string",
            "all_tables",
            "Which tables a new publication has.",
            choices=("all_tables", "filtered", "disabled"),
        ),
        *(
            Setting(f"{what}.{side}.list", "list", (), f"Patterns to {side}.", check=patterns)
            for what in ("schema", "table", "column")
            for side in ("include", "exclude")
        ),
        Setting("message.key.columns", "string", "", "TABLE:COLUMN,...;...", check=key_rules),
        Setting(
            "snapshot.mode", "string", "initial", "When rows are read.", choices=_SNAPSHOT_MODES
        ),
        Setting("tombstones.on.delete", "boolean", True, "Follow each delete with a tombstone."),
        Setting(
            "skipped.operations", "list", ("t",), "What is not sent.", choices=(*"cudt", "none")
        ),
        Setting(
            "decimal.handling.mode",
            "string",
            "precise",
            "How NUMERIC is sent.",
            choices=("precise", "double", "string"),
        ),
        Setting(
            "time.precision.mode",
            "string",
            "adaptive",
            "connect uses Connect's types, with milliseconds.",
            choices=("adaptive", "adaptive_time_microseconds", "connect"),
        ),
        Setting("max.batch.size", "int", 2048, "The most events in one poll.", minimum=1),
    )
    accepted = (
        "heartbeat.interval.ms",
        "max.queue.size",
        "poll.interval.ms",
        "snapshot.fetch.size",
    )
    exactly_once = True

    @classmethod
    def alter_offsets(cls, config: Any, context: Any, offsets: Sequence[tuple[Any, Any]]) -> bool:
        """The slot is not moved back: after a reset a new snapshot is taken."""
        del config, context
        if any(offset and type(offset.get("lsn_commit")) is not int for _, offset in offsets):
            raise ConnectError("an offset must be null or have an integer 'lsn_commit'")
        return False

    def start(self) -> None:
        """Make sure of the publication and the slot, and decide on a snapshot."""
        self._connections: list[Any] = []
        self._partition = {"server": self.config["topic.prefix"]}
        self._tables: dict[int, Table | None] = {}
        self._snapshot: Iterator[list[Any]] | None = None
        self._streaming = False
        self._transaction = pgoutput.Begin(0, 0, 0)
        self._changes, self._inside = 0, False
        with explained():
            self._catalog = Catalog(self.config, self.context)
            self._connections.append(self._catalog.connection)
            self._catalog.ensure_publication()
            self._connections.append(connect(self.config, self.context, replication=True))
            self._stream = self._connections[-1].cursor()
            self._position(self.context.offset(self._partition) or {})

    def _position(self, stored: Any) -> None:
        mode, name = self.config["snapshot.mode"], self.config["slot.name"]
        finished = stored.get("snapshot_completed") or stored.get("last_snapshot_record")
        if stored.get("snapshot") and not finished:
            stored = {}
        confirmed, exported = self._catalog.slot_position(), None
        if confirmed is None:
            if stored and mode not in ("when_needed", "always"):
                raise ConnectError(
                    f"the slot {name} is gone, and with it the changes since the stored offset; "
                    "reset the connector's offsets, or set snapshot.mode=when_needed"
                )
            self._stream.execute(f"CREATE_REPLICATION_SLOT {name} LOGICAL pgoutput EXPORT_SNAPSHOT")
            _, point, exported, _ = self._stream.fetchone()
            high, low = point.split("/")
            confirmed, stored = int(high, 16) << 32 | int(low, 16), {}
        self._committed: int = stored.get("lsn_commit") or confirmed
        self._lsn: int = self._committed
        self._resume = stored.get("lsn_tx"), stored.get("changes", 0)
        if mode == "always" or (not stored and mode not in ("no_data", "never")):
            # With an older slot the log is replayed over the snapshot. That keeps the deletes of
            # rows that an interrupted snapshot has sent.
            self._snapshot, self._resume = self._read_snapshot(exported), (None, 0)

    def stop(self) -> None:
        """Disconnect. The slot stays, and keeps the log."""
        for connection in self._connections:
            with suppress(psycopg2.Error):
                connection.close()

    def poll(self) -> Polled:
        """Rows of the snapshot, then changes."""
        with explained():
            if self._snapshot is not None:
                polled = next(self._snapshot, None)
                if polled is not None:
                    return polled
                self._snapshot = None
                return self._checkpoint()
            if self.config["snapshot.mode"] == "initial_only":
                return None
            if not self._streaming:
                names = {
                    "proto_version": 1,
                    "publication_names": quoted(self.config["publication.name"]),
                }
                slot = self.config["slot.name"]
                self._stream.start_replication(slot, start_lsn=self._committed, options=names)
                self._streaming = True
            return self._read_changes()

    def commit(self, offsets: SourceOffsets) -> None:
        """Let the server drop the log up to the last complete transaction that is stored."""
        for _, offset in offsets:
            if self._streaming and offset and not offset.get("snapshot"):
                with explained():
                    self._stream.send_feedback(flush_lsn=offset["lsn_commit"], force=True)

    def _checkpoint(self, **more: Any) -> Batch:
        offset = {"lsn": self._lsn, "lsn_proc": self._lsn, "lsn_commit": self._committed, **more}
        if self._inside:
            sent = self._resume[1] if self._resume[0] == self._transaction.lsn else 0
            offset |= {"lsn_tx": self._transaction.lsn, "changes": max(self._changes, sent)}
        return Batch("", [], source_partition=self._partition, source_offset=offset)

    def _facts(self, table: Table, time_us: int, snapshot: str) -> dict[str, Any]:
        source = {
            "version": __version__,
            "connector": "postgresql",
            "name": self._partition["server"],
            "snapshot": snapshot,
            "db": self.config["database.dbname"],
            "sequence": f'["{self._committed}","{self._lsn}"]',
            "schema": table.relation.schema,
            "table": table.relation.name,
            "txId": self._transaction.xid or None,
            "lsn": self._lsn,
            **times(time_us),
        }
        return {"source": source, **times(wall_ms() * 1000)}

    def _read_snapshot(self, exported: str | None) -> Iterator[list[Any]]:
        catalog, began_us = Catalog(self.config, self.context), wall_ms() * 1000
        self._connections.append(catalog.connection)
        catalog.connection.set_session("REPEATABLE READ", readonly=True, autocommit=False)
        if exported is not None:
            catalog.rows("SET TRANSACTION SNAPSHOT %s", exported)
        relations = catalog.published()
        if not relations:
            self.context.log.warning("No table of the publication matches the include lists.")
        for relation in relations:
            catalog.rows(f"LOCK {quoted(relation.schema, relation.name)} IN ACCESS SHARE MODE")
        held: list[Record] = []  # one batch is held back, to know which record is the last
        for done, relation in enumerate(relations):
            self.context.progress = done, len(relations)
            table = catalog.table(catalog.with_columns(relation))
            facts = self._facts(table, began_us, "true")
            for rows in _text_rows(catalog, table.relation, self.config["max.batch.size"]):
                records = self._snapshot_events(table, rows, facts)
                if records and held:
                    yield [*held, self._checkpoint(snapshot=True)]
                elif records:
                    _mark(records[0], "first")
                held = records or held
        if held:
            _mark(held[-1], "last")
            yield [*held, self._checkpoint(snapshot=True)]
        self.context.progress = None
        catalog.connection.close()

    def _snapshot_events(
        self, table: Table, rows: list[Any], facts: dict[str, Any]
    ) -> list[Record]:
        records = []
        for cells in rows:
            try:
                row = table.row(cells)
            except DataError as error:
                self._report(table, cells, error)
            else:
                records.append(table.event("r", table.take_key(row), None, row, facts))
        return records

    def _report(self, table: Table, cells: Sequence[Any], error: DataError) -> None:
        pairs = zip(table.relation.columns, cells, strict=True)
        row = {column.name: text for column, text in pairs if text is not pgoutput.UNCHANGED}
        self.context.report(Record(table.topic, row), error)

    def _read_changes(self) -> list[Any] | None:
        records: list[Any] = []
        size = count = 0
        if (message := self._stream.read_message()) is None:
            select.select([self._stream], [], [], 0.1)
            message = self._stream.read_message()
        while message is not None:
            self._lsn = message.data_start or self._lsn
            records += self._handle(pgoutput.decode(message.payload))
            size, count = size + len(message.payload), count + 1
            if count >= self.config["max.batch.size"] or size >= MAX_POLL_BYTES:
                break
            message = self._stream.read_message()
        return [*records, self._checkpoint()] if count else None

    def _handle(self, message: Any) -> list[Record]:
        if isinstance(message, pgoutput.Change | pgoutput.Truncate):
            self._changes += 1
            if self._resume[0] != self._transaction.lsn or self._changes > self._resume[1]:
                return self._events(message)
        elif isinstance(message, pgoutput.Begin):
            self._transaction, self._changes, self._inside = message, 0, True
        elif isinstance(message, pgoutput.Commit):
            self._committed, self._inside = message.end_lsn, False
        elif isinstance(message, pgoutput.Relation):
            wanted = self._catalog.captures(message.schema, message.name)
            self._tables[message.oid] = self._catalog.table(message) if wanted else None
        return []

    def _events(self, change: pgoutput.Change | pgoutput.Truncate) -> list[Record]:
        time_us, skipped = self._transaction.time_us, self.config["skipped.operations"]
        if isinstance(change, pgoutput.Truncate):
            tables = [] if "t" in skipped else filter(None, map(self._tables.get, change.oids))
            return [
                t.event("t", None, None, None, self._facts(t, time_us, "false")) for t in tables
            ]
        table = self._tables[change.oid]
        if table is None or change.op in skipped:
            return []
        facts, tombstones = (
            self._facts(table, time_us, "false"),
            self.config["tombstones.on.delete"],
        )
        try:
            return table.events(change.op, change.old, change.new, facts, tombstones)
        except DataError as error:
            self._report(table, change.new or change.old or (), error)
            return []


def _mark(record: Record, place: str) -> None:
    record.value["source"] = {**record.value["source"], "snapshot": place}


def _text_rows(catalog: Catalog, relation: pgoutput.Relation, size: int) -> Iterator[list[Any]]:
    """A table's rows in the text form that the log has, a batch at a time."""
    types = psycopg2.extensions
    names = ", ".join(quoted(column.name) for column in relation.columns)
    kind = catalog.rows("SELECT relkind FROM pg_class WHERE oid = %s", relation.oid)[0][0]
    only = "" if kind == "p" else "ONLY "  # a table's children are published by themselves
    cursor = catalog.connection.cursor("snapshot")
    types.register_type(types.new_type(tuple(types.string_types), "TEXT", types.UNICODE), cursor)
    cursor.execute(f"SELECT {names} FROM {only}{quoted(relation.schema, relation.name)}")
    while rows := cursor.fetchmany(size):
        yield rows
    cursor.close()
