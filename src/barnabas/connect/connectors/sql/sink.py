"""Inserts, upserts and deletes rows. Each batch is one transaction."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby
from typing import Any, Final, NamedTuple
from zoneinfo import ZoneInfo

from barnabas.connect.config import Config, Setting, suggestion
from barnabas.connect.connector import Context, Sink
from barnabas.connect.connectors.sql import columns
from barnabas.connect.connectors.sql.database import (
    ACCEPTED,
    CONNECTION,
    explained,
    open_engine,
    reason,
    sa,
    url_of,
)
from barnabas.connect.errors import ConfigError, ConnectError, DataError, require
from barnabas.connect.records import Batch, Record
from barnabas.connect.schema import Schema

UNAVAILABLE: Final = "__debezium_unavailable_value"
"""What change capture sends for a large value that an update left unchanged."""
_PLACEHOLDERS: Final = (
    UNAVAILABLE,
    UNAVAILABLE.encode(),
    [UNAVAILABLE],
    list(UNAVAILABLE.encode()),
)
UNKNOWN: Final = Schema("string", optional=True, name="unknown")
"""A field of JSON that has only been null. It gets no column until a value shows its type."""
_COORDINATES: Final = ("__connect_topic", "__connect_partition", "__connect_offset")
_MAX_NAME_BYTES: Final = {"postgresql": 63, "mysql": 64}
_MYSQL_BAD_VALUE: Final = (1292, 1364, 1366, 3819, 4025)


class _Change(NamedTuple):
    """`kind` is insert, upsert, update, delete, or patch: an upsert without some columns."""

    kind: str
    key: tuple[Any, ...]
    row: dict[str, Any]
    record: Record


class _Layout(NamedTuple):
    """The columns of a batch, by field name."""

    keys: dict[str, Schema]
    values: dict[str, Schema]


class SqlSink(Sink):
    """At least once; with `insert.mode=upsert` repeats change nothing."""

    settings = (
        *CONNECTION,
        Setting(
            "insert.mode",
            "string",
            "insert",
            "The statement.",
            choices=("insert", "upsert", "update"),
        ),
        Setting(
            "pk.mode",
            "string",
            "none",
            "Where the primary key comes from.",
            choices=("none", "kafka", "record_key", "record_value"),
        ),
        Setting("pk.fields", "list", (), "The key's fields; by default all of the record's key."),
        Setting("fields.whitelist", "list", (), "If set, the only fields of the value to write."),
        Setting("table.name.format", "string", "${topic}", "The table, or SCHEMA.TABLE."),
        Setting("auto.create", "boolean", False, "Create a table that is missing."),
        Setting("auto.evolve", "boolean", False, "Add columns that are missing."),
        Setting("delete.enabled", "boolean", False, "A tombstone deletes its row."),
        Setting("batch.size", "int", 3000, "The most rows in one statement.", minimum=1),
    )
    accepted = (*ACCEPTED, "max.retries", "retry.backoff.ms")

    _connection: Any = None

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Deletes and updates need a key."""
        url_of(config, context)
        if config["delete.enabled"] and config["pk.mode"] != "record_key":
            raise ConfigError("pk.mode", "must be record_key with delete.enabled=true")
        if config["insert.mode"] != "insert" and config["pk.mode"] == "none":
            raise ConfigError("pk.mode", f"can't be none with insert.mode={config['insert.mode']}")
        if config["pk.mode"] == "kafka" and len(config["pk.fields"]) not in (0, 3):
            raise ConfigError("pk.fields", "needs three names: for topic, partition and offset")

    def start(self) -> None:
        """Connect."""
        with explained():
            self._connection = open_engine(self.config, self.context).connect()
        self._dialect = self._connection.dialect.name
        self._zone = ZoneInfo(self.config["db.timezone"])
        self._tables: dict[Any, tuple[Any, dict[str, columns.Target]]] = {}

    def stop(self) -> None:
        """Disconnect."""
        if self._connection is not None:
            with suppress(sa.exc.SQLAlchemyError):
                self._connection.close()

    def put(self, batch: Batch) -> None:
        """If the database refuses a row, the rows are tried one by one to find it."""
        with explained():
            try:
                layout = self._layout(batch)
                table, targets = self._table(batch.topic, layout, batch.values)
            except DataError as error:
                for record in batch:
                    self.context.report(record, error)
                return
            changes = []
            for record in batch:
                try:
                    changes.append(self._change(record, layout, targets))
                except DataError as error:
                    self.context.report(record, error)
            if table is not None and self._write(table, layout, changes) is not None:
                for change in changes:
                    if refusal := self._write(table, layout, [change]):
                        self.context.report(change.record, refusal)

    def _layout(self, batch: Batch) -> _Layout:
        mode, wanted = self.config["pk.mode"], self.config["pk.fields"]
        values = _fields(batch.value_schema, batch.values) or {}
        keys: dict[str, Schema] = {}
        if mode == "kafka":
            kinds = (Schema.STRING, Schema.INT32, Schema.INT64)
            keys = dict(zip(wanted or _COORDINATES, kinds, strict=True))
        elif mode != "none":
            found = (
                values if mode == "record_value" else _fields(batch.key_schema, batch.keys or ())
            )
            if found is None:
                single = batch.key_schema or columns.schema_of_values(batch.keys or ())
                if len(wanted) != 1 or single is None:
                    raise DataError(
                        "the key is null, or is no struct and pk.fields has no one name"
                    )
                found = {wanted[0]: single}
            if missing := [name for name in wanted if name not in found]:
                raise DataError(
                    f"there is no key field {missing[0]!r}.{suggestion(missing[0], found)}"
                )
            keys = {name: found[name] for name in wanted or found}
        only = self.config["fields.whitelist"]
        kept = {n: kind for n, kind in values.items() if n not in keys and (not only or n in only)}
        return _Layout(keys, kept)

    def _change(
        self, record: Record, layout: _Layout, targets: dict[str, columns.Target]
    ) -> _Change:
        mode, kind, value = self.config["pk.mode"], self.config["insert.mode"], record.value
        if value is None and not self.config["delete.enabled"]:
            raise DataError("the record is a tombstone; set delete.enabled=true, or filter it out")
        if value is not None and not isinstance(value, dict):
            raise DataError(f"the value is {type(value).__name__}, not a struct or JSON object")
        source = value if mode == "record_value" else record.key
        if mode == "kafka":
            key = (*(record.origin or ()), record.offset)
        else:
            key = tuple(source.get(n) if isinstance(source, dict) else source for n in layout.keys)
        if None in key:
            raise DataError("a field of the primary key is null")
        row = dict(zip(layout.keys, key, strict=True))
        for name in layout.values if value is not None else ():
            item = record.value.get(name)
            if name not in targets:
                continue
            if kind != "insert" and isinstance(item, str | bytes | list) and item in _PLACEHOLDERS:
                kind = "update" if kind == "update" else "patch"
            else:
                row[name] = item
        for name, item in row.items():
            if item is not None and (convert := targets[name].convert) is not None:
                try:
                    row[name] = convert(item)
                except (ValueError, TypeError, OverflowError):
                    raise DataError(f"the value of {name!r} does not fit its column") from None
        key = tuple(row[name] for name in layout.keys)
        return _Change("delete" if value is None else kind, key, row, record)

    def _table(
        self, topic: str, layout: _Layout, values: Sequence[Any]
    ) -> tuple[Any, dict[str, columns.Target]]:
        """The table with the batch's columns, keyed by field; None if there is only to delete."""
        signature = (topic, *layout.keys.items(), None, *layout.values.items())
        if signature not in self._tables:
            targets = {
                name: columns.target_of(kind, self._dialect, self._zone, key=name in layout.keys)
                for name, kind in (layout.keys | layout.values).items()
            }
            schema, _, pattern = self.config["table.name.format"].rpartition(".")
            name, schema = (text.replace("${topic}", topic) for text in (pattern, schema))
            for each in (name, *targets):
                if "\0" in each or not 0 < len(each.encode()) <= _MAX_NAME_BYTES.get(
                    self._dialect, 999
                ):
                    raise DataError(f"the database can't have the name {each[:80]!r}")
            with self._connection.begin():
                has_rows = any(isinstance(value, dict) for value in values)
                if not (has_rows or sa.inspect(self._connection).has_table(name, schema or None)):
                    return None, targets
                actual = self._prepare(name, schema or None, layout, targets)
            targets = {field: target for field, target in targets.items() if actual[field]}
            bound = (sa.Column(actual[n], t.bound, key=n, quote=True) for n, t in targets.items())
            table = sa.Table(name, sa.MetaData(), *bound, schema=schema or None, quote=True)
            if not all(actual.values()):  # another task may add the column at any time
                return table, targets
            if len(self._tables) > 1000:
                self._tables.clear()
            self._tables[signature] = table, targets
        return self._tables[signature]

    def _prepare(
        self, name: str, schema: str | None, layout: _Layout, targets: dict[str, columns.Target]
    ) -> dict[str, str]:
        """Create or extend the table. Returns each field's column."""
        connection, inspector = self._connection, sa.inspect(self._connection)
        if self._dialect == "postgresql":  # several tasks may meet the same new table or column
            connection.execute(sa.select(sa.func.pg_advisory_xact_lock(sa.func.hashtext(name))))
        made = [
            sa.Column(n, t.created, primary_key=n in layout.keys, autoincrement=False, quote=True)
            for n, t in targets.items()
            if layout.values.get(n) != UNKNOWN
        ]
        table = sa.Table(name, sa.MetaData(), *made, schema=schema, quote=True)
        if not inspector.has_table(name, schema):
            if not self.config["auto.create"]:
                raise ConnectError(f"there is no table {name!r}; create it or set auto.create=true")
            connection.execute(sa.schema.CreateTable(table, if_not_exists=True))
        nothing = sa.select(sa.text("*")).select_from(table).where(sa.false())
        with connection.execute(nothing) as result:
            present = list(result.keys())
        known = {each.lower(): each for each in present} | {each: each for each in present}
        actual = {field: known.get(field) or known.get(field.lower(), "") for field in targets}
        for column in made:
            if actual[column.name]:
                continue
            if not self.config["auto.evolve"] or column.primary_key:
                raise DataError(
                    f"the table {name} has no column {column.name!r}; add it"
                    + ("" if column.primary_key else ", or set auto.evolve=true")
                )
            quoted = connection.dialect.identifier_preparer.format_table(table)
            definition = sa.schema.CreateColumn(column).compile(dialect=connection.dialect)
            connection.exec_driver_sql(f"ALTER TABLE {quoted} ADD COLUMN {definition}")
            actual[column.name] = column.name
        return actual

    def _write(self, table: Any, layout: _Layout, changes: Sequence[_Change]) -> DataError | None:
        """Apply changes in one transaction; the error if the database refuses their data."""
        keys, size = list(layout.keys), self.config["batch.size"]
        if self._dialect == "mysql" and any("%" in column.name for column in table.columns):
            size = 1  # PyMySQL's form for many rows mangles such names
        if self.config["insert.mode"] == "upsert":
            changes = _last_per_key(changes)
        try:
            with self._connection.begin():
                for kind, run in groupby(changes, lambda change: change.kind):
                    rows = [change.row for change in run]
                    for at in range(0, len(rows), size):
                        self._execute(table, keys, kind, rows[at : at + size])
        except (sa.exc.StatementError, ValueError, OverflowError) as error:
            if not _is_about_data(error):
                raise
            return DataError(f"the database refuses the row: {reason(error)}")
        return None

    def _execute(self, table: Any, keys: list[str], kind: str, rows: list[dict[str, Any]]) -> None:
        execute = self._connection.execute
        if kind in ("insert", "upsert"):
            execute(self._upsert(table, keys) if kind == "upsert" else table.insert(), rows)
        elif kind == "delete":
            wanted = [table.c[name] for name in keys]
            for at in range(0, len(rows), 500):
                found = [tuple(row[name] for name in keys) for row in rows[at : at + 500]]
                execute(table.delete().where(sa.tuple_(*wanted).in_(found)))
        else:
            for row in rows:
                update = table.update().where(*(table.c[name] == row[name] for name in keys))
                if not execute(update.values(row)).rowcount and kind == "patch":
                    self.context.log.warning("A new row of %s lacks a large value.", table.name)
                    execute(table.insert().values(row))

    def _upsert(self, table: Any, keys: list[str]) -> Any:
        insert = require(f"sqlalchemy.dialects.{self._dialect}", "jdbc").insert(table)
        others = [name for name in table.c.keys() if name not in keys] or keys  # noqa: SIM118
        if self._dialect == "mysql":
            # Not `insert.inserted`, which escapes a % in a name twice.
            return insert.on_duplicate_key_update({n: sa.func.values(table.c[n]) for n in others})
        changed = {table.c[name]: insert.excluded[name] for name in others}
        return insert.on_conflict_do_update(index_elements=[table.c[k] for k in keys], set_=changed)


def _fields(schema: Schema | None, values: Sequence[Any]) -> dict[str, Schema] | None:
    """A struct's fields. For JSON without a schema they are taken from the batch's objects."""
    if schema is not None:
        return schema.by_name if schema.type == "struct" else None
    objects = [value for value in values if isinstance(value, dict)]
    names = dict.fromkeys(name for each in objects for name in each)
    found = {name: columns.schema_of_values(each.get(name) for each in objects) for name in names}
    return {name: kind or UNKNOWN for name, kind in found.items()} if objects else None


def _last_per_key(changes: Sequence[_Change]) -> list[_Change]:
    """One statement can't touch a row twice. A patch builds on what came before, so it divides."""
    result: list[_Change] = []
    for is_patch, run in groupby(changes, lambda change: change.kind == "patch"):
        part = list(run)
        last = part if is_patch else {repr(change.key): change for change in part}.values()
        result += sorted(last, key=lambda change: change.kind != "delete")
    return result


def _is_about_data(error: Any) -> bool:
    if not isinstance(error, sa.exc.DBAPIError):  # a value that can't be bound
        return True
    cause = error.orig
    mismatch = getattr(cause, "pgcode", None) == "42804" or cause.args[:1] in [
        (c,) for c in _MYSQL_BAD_VALUE
    ]
    return mismatch or isinstance(error, sa.exc.IntegrityError | sa.exc.DataError)
