"""Describes, alters and writes the tables of an open DuckDB file, for the DuckDB sink."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Any, Final

from barnabas.connect.connector import Offsets, SinkContext
from barnabas.connect.connectors.arrow import DATES, TIMESTAMPS, pa, to_array
from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.orphans import Orphans
from barnabas.connect.connectors.exact.tables import (
    OURS,
    Alteration,
    Change,
    Column,
    Table,
    cannot_widen,
    refused_by_constraint,
)
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.warehouse import (
    MissingRow,
    NetChange,
    Transactions,
    columns_of,
    keys_of,
    net_changes,
)
from barnabas.connect.errors import DataError, MismatchError, require
from barnabas.connect.patterns import name_parts
from barnabas.connect.schema import Schema

duckdb: Any = require("duckdb", "duckdb")
_BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "INTEGER": 32, "BIGINT": 64, "HUGEINT": 128}
_STAMPS: Final = TIMESTAMPS.but(special=True)
_LONGEST_US: Final = 2**63 // 1000
"""The longest interval in microseconds. Arrow counts intervals in 64 bits of nanoseconds."""
_TYPES: Final = {
    **{name: types.integer(bits) for name, bits in _BITS.items()},
    **{f"U{name}": types.integer(bits, unsigned=True) for name, bits in _BITS.items()},
    "BOOLEAN": types.BOOLEAN,
    "FLOAT": types.FLOAT32,
    "DOUBLE": types.FLOAT64,
    "VARCHAR": types.TEXT,
    "BLOB": types.BYTES,
    "UUID": Type("uuid"),
    "JSON": Type("json"),
    "BIGNUM": Type("integer"),
    "DATE": DATES.but(special=True),
    "TIME": types.TIME,
    "TIMESTAMP": _STAMPS,
    "TIMESTAMP WITH TIME ZONE": _STAMPS.but(zoned=True),
    "TIMESTAMP_S": TIMESTAMPS.but(step=1_000_000),
    "TIMESTAMP_MS": _STAMPS.but(step=1000),
    "TIMESTAMP_NS": types.NANO_TIMESTAMPS,
    "INTERVAL": Type("interval", -_LONGEST_US, _LONGEST_US),
}
_CREATED: Final = {
    "float32": "FLOAT",
    "float64": "DOUBLE",
    "bytes": "BLOB",
    **{kind: kind.upper() for kind in ("boolean", "uuid", "json", "date", "time", "interval")},
}
_OF_FILE: Final = "database_name = current_database()"
_OF_TABLE: Final = (
    f"lower(schema_name) = lower($1) AND lower(table_name) = lower($2) AND {_OF_FILE}"
)


def quoted(name: str) -> str:
    """Quote any text as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


def _joined(schema: str, table: str) -> str:
    """Return the shortest name of a table that `_split` reads back."""
    parts = [table] if schema.lower() == "main" else [schema, table]
    return ".".join(quoted(each) if re.search('[."`]', each) else each for each in parts)


def _split(table: str) -> list[str]:
    return ["main", *(name_parts(table) or [""])][-2:]


def _type(kind: Any) -> Type:
    """Convert one of DuckDB's type objects to a `Type`."""
    found = _TYPES.get(str(kind), Type("other", scale=6 if "TIME" in str(kind) else None))
    if kind.id in ("decimal", "enum", "struct", "list", "array", "map"):
        parts = dict(kind.children)
        if kind.id == "decimal":
            found = Type("decimal", precision=parts["precision"], scale=parts["scale"])
        elif kind.id == "enum":
            found = Type("text", labels=tuple(parts["values"]))
        elif kind.id == "struct":
            found = Type(
                "struct", fields=tuple((name, _type(each)) for name, each in parts.items())
            )
        elif kind.id == "map":
            found = Type("map", key=_type(parts["key"]), item=_type(parts["value"]))
        else:
            size = parts.get("size")
            found = Type("list", item=_type(parts["child"]), length=size, fixed=size is not None)
    return found.but(name=str(kind))


def _sql_type(kind: Type) -> str:
    """Return the SQL type of a new column for values of `kind`."""
    if kind.kind == "integer":
        return next(name for name, bits in _BITS.items() if (kind.high or 0) < 2 ** (bits - 1))
    if kind.kind == "decimal" and (decimal := types.decimal_38(kind)):
        return f"DECIMAL({decimal.precision}, {decimal.scale})"
    if kind.kind == "timestamp":
        return "TIMESTAMPTZ" if kind.zoned else "TIMESTAMP"
    names = {name.lower() for name, _ in kind.fields if name and "\0" not in name}
    if kind.fields and len(names) == len(kind.fields):
        return f"STRUCT({', '.join(f'{quoted(n)} {_sql_type(each)}' for n, each in kind.fields)})"
    if kind.item is not None:
        item = _sql_type(kind.item)
        return f"MAP({_sql_type(kind.key)}, {item})" if kind.key else f"{item}[]"
    return _CREATED.get(kind.kind, "VARCHAR")


class DuckDbTables(Transactions):
    """Implements `exact.tables.Target` for an open DuckDB file.

    No other process can change the file while it is open, so table descriptions are cached. The
    methods take the table names that `name` returns.
    """

    case_sensitive = False

    def __init__(
        self, db: Any, context: SinkContext, orphans: Orphans, store: Callable[[Offsets], None]
    ) -> None:
        """`store` is a function that writes offsets within the current transaction."""
        super().__init__(context, orphans)
        self._db, self._store = db, store
        self._database: str = db.execute("SELECT current_database()").fetchall()[0][0]
        self._tables: dict[str, Table | None] = {}
        self.stored_offsets: Offsets = {}
        """The offsets that this object's transactions have committed so far."""

    def name(self, parts: Sequence[str]) -> str:
        """Resolve a qualified name. It may begin with the database, unless a schema has that name."""
        *qualifiers, table = parts
        if qualifiers and qualifiers[0].lower() == self._database.lower():
            query = f"FROM duckdb_schemas() WHERE lower(schema_name) = lower(?) AND {_OF_FILE}"
            if qualifiers[1:] or not self._db.execute(query, qualifiers).fetchall():
                del qualifiers[0]
        return _joined(".".join(qualifiers) or "main", table)

    def _sql_name(self, table: str) -> str:
        return ".".join(map(quoted, (self._database, *_split(table))))

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        self._db.begin()
        try:
            yield
            self._db.commit()
        except BaseException:
            with suppress(duckdb.Error):  # a failed commit has already rolled back
                self._db.rollback()
            raise

    def describe(self, table: str) -> Table | None:
        """Return the table's columns, or None if the table does not exist."""
        if table not in self._tables:
            query = (
                "SELECT column_name, comment, column_default IS NOT NULL, is_nullable "
                f"FROM duckdb_columns() WHERE {_OF_TABLE} ORDER BY column_index"
            )
            found = self._db.execute(query, _split(table)).fetchall()
            kinds = self._db.sql(f"SELECT * FROM {self._sql_name(table)}").types if found else []
            created = self._created(table) if any(row[2] for row in found) else ""
            columns = [
                Column(
                    name,
                    _type(kind).but(required=not null),
                    note == OURS,
                    default,
                    _is_generated(name, kind, created),
                )
                for (name, note, default, null), kind in zip(found, kinds, strict=True)
            ]
            self._tables[table] = Table(columns) if columns else None
        return self._tables[table]

    def _created(self, table: str) -> str:
        """Return the CREATE statements of a table and its indexes."""
        query = (
            f"SELECT sql FROM duckdb_tables() WHERE {_OF_TABLE} "
            f"UNION ALL SELECT sql FROM duckdb_indexes() WHERE {_OF_TABLE}"
        )
        return " ".join(row[0] or "" for row in self._db.execute(query, _split(table)).fetchall())

    def _foreign_keys(self) -> list[tuple[str, str, str]]:
        """Return each foreign key's table and referenced table in lower case, and its SQL."""
        query = (
            "SELECT lower(schema_name), lower(table_name), lower(referenced_table), constraint_text "
            f"FROM duckdb_constraints() WHERE constraint_type = 'FOREIGN KEY' AND {_OF_FILE}"
        )
        found = self._db.execute(query).fetchall()
        return [(_joined(s, child), _joined(s, parent), text) for s, child, parent, text in found]

    def drop_foreign_keys(self, tables: set[str]) -> None:
        """Remove the foreign keys from and to `tables`, whose names must be in lower case.

        DuckDB can't drop a constraint. Each table that has such a key is therefore dropped and
        rebuilt from a copy, and so is every table that refers to a rebuilt one.
        """
        keys = self._foreign_keys()
        parents = {child: {p for c, p, _ in keys if c == child != p} for child, _, _ in keys}
        copied: dict[str, list[str]] = {}
        for name in TopologicalSorter(parents).static_order():
            dropped = [text for c, p, text in keys if c == name and tables & {c, p}]
            if dropped or copied.keys() & parents.get(name, ()):
                copied[name] = dropped
        created = {name: self._created(name) + self._comments(name) for name in copied}
        with self._transaction():
            for name in reversed(copied):
                table = self.describe(name)
                assert table is not None
                columns = ", ".join(quoted(c.name) for c in table.columns if not c.generated)
                copy = quoted(f"connect {name}")
                self._db.execute(
                    f"CREATE TEMP TABLE {copy} AS SELECT {columns} FROM {self._sql_name(name)}"
                )
                self._db.execute(f"DROP TABLE {self._sql_name(name)}")
                created[name] += f"INSERT INTO {self._sql_name(name)} ({columns}) FROM {copy}"
            for name, dropped in copied.items():
                for text in dropped:
                    self._context.log.warning("Removing %s from the table %s.", text, name)
                    created[name] = created[name].replace(f", {text}", "")
                self._db.execute(created[name])

    def _comments(self, table: str) -> str:
        """Return the statements that restore the comments of a table and its columns."""
        query = (
            f"SELECT NULL, comment FROM duckdb_tables() WHERE {_OF_TABLE} "
            f"UNION ALL SELECT column_name, comment FROM duckdb_columns() WHERE {_OF_TABLE}"
        )
        statements = ""
        for column, text in self._db.execute(query, _split(table)).fetchall():
            what = (
                f"COLUMN {self._sql_name(table)}.{quoted(column)}"
                if column
                else f"TABLE {self._sql_name(table)}"
            )
            statements += f"COMMENT ON {what} IS {duckdb.ConstantExpression(text)};" if text else ""
        return statements

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the type of the column that would be created for values of `kind`."""
        del key
        return _type(self._db.sqltype(_sql_type(kind)))

    def java_type(self, schema: Schema | None, value: Any, *, key: bool) -> Type | None:
        """Return None: there is no Java sink for DuckDB whose types would have to be matched."""

    def alter(self, table: str, alteration: Alteration) -> None:
        """Create a table, or add and widen its columns, in a separate transaction.

        Pending changes are committed first. DuckDB can't commit a transaction that alters a table
        after deleting rows from it.
        """
        self.commit()
        known, name = self.describe(table), self._sql_name(table)
        new = [f"{quoted(column.name)} {column.type}" for column in alteration.added]
        try:
            with self._transaction():
                if known is None:
                    schema = f"{quoted(self._database)}.{quoted(_split(table)[0])}"
                    self._db.execute(f"CREATE SCHEMA IF NOT EXISTS {schema}")
                    self._db.execute(f"CREATE TABLE {name} ({', '.join(new)})")
                else:
                    for column in alteration.widened:
                        self._widen(name, known.by_name[column.name], column)
                    for each in new:
                        self._db.execute(f"ALTER TABLE {name} ADD COLUMN {each}")
                for column in (*alteration.added, *alteration.widened):
                    self._db.execute(f"COMMENT ON COLUMN {name}.{quoted(column.name)} IS '{OURS}'")
        except (
            duckdb.CatalogException,
            duckdb.BinderException,
            duckdb.DependencyException,
        ) as error:
            raise MismatchError(f"the table {table} can't be changed: {error}") from None
        self._tables.clear()

    def _widen(self, table: str, old: Column, new: Column) -> None:
        """Change a column's type, unless that would change a stored value.

        Numbers are cast through their text, so that 0.1 stays 0.1.
        """
        name, via = quoted(old.name), "::VARCHAR" if old.type.kind in types.NUMBERS else ""
        back = f"TRY_CAST(TRY_CAST({name}{via} AS {new.type}){via} AS {old.type})"
        if self._db.execute(
            f"SELECT 1 FROM {table} WHERE {back} IS DISTINCT FROM {name} LIMIT 1"
        ).fetchall():
            raise cannot_widen(old, new)
        self._db.execute(
            f"ALTER TABLE {table} ALTER {name} TYPE {new.type} USING {name}{via}::{new.type}"
        )

    def transact(self, changes: Sequence[Change], offsets: Offsets) -> None:
        """Apply the changes and store the offsets in one transaction.

        Raises `DataError`, and stores nothing, if DuckDB refuses a row.
        """
        tables: dict[str, list[Change]] = {}
        for change in changes:
            tables.setdefault(change.table, []).append(change)
        try:
            with self._transaction():
                for table, own in tables.items():
                    # With a UNIQUE constraint, a foreign key or a collation, rows with different
                    # keys can affect each other. Each change is then applied separately and in
                    # order.
                    in_order = own[-1].action != "insert" and re.search(
                        "UNIQUE|REFERENCES|COLLATE", self._created(table)
                    )
                    for run in ([each] for each in own) if in_order else [own]:
                        for net in net_changes(run):
                            self._apply(table, net)
                self._store(offsets)
        except duckdb.Error as error:
            refusals = duckdb.IntegrityError | duckdb.DataError | duckdb.InvalidInputException
            if not changes or not (isinstance(error, refusals) or "constraint" in str(error)):
                raise
            text = f"DuckDB refuses the row: {str(error).splitlines()[0]}"
            if "foreign key" in text:
                raise MismatchError(
                    f"{text}. Rows of different topics come in any order, and DuckDB can't suspend "
                    "the check: set foreign.keys.drop=true to remove the foreign keys of the sink's tables"
                ) from None
            if (unique := "duplicate key" in text.lower()) or "CHECK constraint" in text:
                raise refused_by_constraint(text, unique=unique) from None
            raise DataError(text) from None
        self.stored_offsets = {**self.stored_offsets, **offsets}

    def _run(self, table: Table, columns: Mapping[str, Sequence[object]], statement: str) -> int:
        """Run a statement that reads `columns` from the view "connect rows". Return its row count."""
        arrays = {
            name: to_array(values, table.by_name[name].type) for name, values in columns.items()
        }
        self._db.register("connect rows", pa.table(arrays))
        return int(self._db.execute(statement).fetchall()[0][0])

    @cached_property
    def _referenced(self) -> set[str]:
        return {parent for _, parent, _ in self._foreign_keys()}

    def _in_place(self, name: str, table: Table, net: NetChange, same: str) -> NetChange:
        """Turn the upserts of existing rows into updates.

        An upsert normally deletes the row and inserts it again. DuckDB refuses that for a row that
        a foreign key refers to.
        """
        keys = keys_of(net, net.rows)
        arrays = {n: to_array(values, table.by_name[n].type) for n, values in keys.items()}
        self._db.register("connect rows", pa.table(arrays | {"connect at": range(len(net.rows))}))
        query = f'SELECT r."connect at" FROM "connect rows" r SEMI JOIN {self._sql_name(name)} t ON {same}'
        found = {row[0] for row in self._db.execute(query).fetchall()}
        return net._replace(
            removed=[each for each in net.removed if each.action == "delete"],
            rows=[each for at, each in enumerate(net.rows) if at not in found],
            patches=[
                *net.patches,
                *(net.rows[at] for at in found if net.rows[at].columns != net.key),
            ],
        )

    def _apply(self, name: str, net: NetChange) -> None:
        table, target = self.describe(name), self._sql_name(name)
        assert table is not None
        same = " AND ".join(
            f"t.{quoted(n)} = r.{quoted(n)}::{table.by_name[n].type}" for n in net.key
        )
        if net.truncate:
            self._db.execute(f"DELETE FROM {target}")
        if net.key and net.rows and name.lower() in self._referenced:
            net = self._in_place(name, table, net, same)
        if net.removed:
            delete = f'DELETE FROM {target} AS t USING "connect rows" AS r WHERE {same}'
            self._run(table, keys_of(net, net.removed), delete)
        defaults = {column.name for column in table.columns if column.has_default}
        for rows in (
            _grouped(net.rows, defaults.intersection) if defaults else filter(None, [net.rows])
        ):
            self._run(table, columns_of(rows), f'INSERT INTO {target} BY NAME FROM "connect rows"')
        for rows in _grouped(net.patches, set):
            others = rows[0].columns[len(net.key) :] or net.key
            changed = ", ".join(f"{quoted(n)} = r.{quoted(n)}" for n in others)
            update = f'UPDATE {target} AS t SET {changed} FROM "connect rows" AS r WHERE {same}'
            if self._run(table, columns_of(rows), update) < len(rows):
                raise MissingRow


def _grouped(
    changes: Sequence[Change], by: Callable[[Sequence[str]], set[str]]
) -> list[list[Change]]:
    groups: dict[frozenset[str], list[Change]] = {}
    for change in changes:
        groups.setdefault(frozenset(by(change.columns)), []).append(change)
    return list(groups.values())


def _is_generated(name: str, kind: Any, created: str) -> bool:
    """Return whether the table's CREATE statement declares the column as generated.

    The catalog can't say, because it shows a generated column's expression as a default.
    """
    return any(
        f"{before}{each} {kind} GENERATED ALWAYS" in created
        for each in (name, quoted(name))
        for before in "( "
    )
