"""Connections to PostgreSQL, and what its catalog says about tables, types and the slot."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from barnabas.connect.config import Config
from barnabas.connect.connector import Context
from barnabas.connect.connectors.postgres.events import Table
from barnabas.connect.connectors.postgres.pgoutput import Column, Relation
from barnabas.connect.connectors.postgres.types import Described, Types
from barnabas.connect.errors import ConnectError, Unavailable, require
from barnabas.connect.patterns import compile_pattern

psycopg2: Any = require("psycopg2", "postgres")
extras: Any = require("psycopg2.extras", "postgres")
_SESSION: Final = (
    "-c TimeZone=UTC -c DateStyle=ISO -c IntervalStyle=iso_8601 -c bytea_output=hex "
    "-c extra_float_digits=3 -c statement_timeout=0 -c idle_in_transaction_session_timeout=0"
)
"""Fixes the text form of values, in the snapshot and in the log."""


@contextmanager
def explained() -> Iterator[None]:
    """Turn the driver's errors into `Unavailable`, which restarts the task, or `ConnectError`."""
    try:
        yield
    except psycopg2.Error as error:
        text, code = str(error).strip().partition("\n")[0], error.pgcode
        passing = not any(word in text for word in ("authentication failed", "does not exist"))
        if code:
            passing = code[:2] in ("08", "40", "53", "57") or code == "55006"  # the slot is in use
        if passing:
            raise Unavailable(f"the database is not available: {text}") from None
        raise ConnectError(f"the database refuses: {text}") from None


def connect(config: Config, context: Context, *, replication: bool = False) -> Any:
    """A connection without an open transaction."""
    files = {name: config[f"database.{name}"] for name in ("sslrootcert", "sslcert", "sslkey")}
    connection = psycopg2.connect(
        host=config["database.hostname"],
        port=config["database.port"],
        user=config["database.user"],
        password=config["database.password"],
        dbname=config["database.dbname"],
        sslmode=config["database.sslmode"],
        connect_timeout=10,
        keepalives_idle=30,
        client_encoding="UTF8",
        options=_SESSION,
        connection_factory=extras.LogicalReplicationConnection if replication else None,
        **{name: str(context.path(path)) for name, path in files.items() if path},
    )
    if not replication:
        connection.autocommit = True
    return connection


def quoted(*names: str) -> str:
    """A qualified identifier."""
    return ".".join('"' + name.replace('"', '""') + '"' for name in names)


def patterns(texts: Sequence[str]) -> list[Any]:
    """Debezium's lists ignore case."""
    return [compile_pattern(f"(?i){text}") for text in texts]


def key_rules(text: str) -> list[tuple[Any, list[Any]]]:
    """`message.key.columns`: TABLE:COLUMN,COLUMN;... Raises `ValueError`."""
    rules = [rule.strip().rpartition(":") for rule in text.split(";") if rule.strip()]
    if not all(table for table, _, _ in rules):
        raise ValueError("write it as schema.table:column,column;...")
    return [(patterns([table])[0], patterns(names.split(","))) for table, _, names in rules]


class Catalog:
    """Queries on an ordinary connection."""

    def __init__(self, config: Config, context: Context) -> None:
        self._config = config
        self.connection = connect(config, context)
        modes = config["decimal.handling.mode"], config["time.precision.mode"]
        self._types = Types(self._describe, *modes)

    def rows(self, query: str, *arguments: object) -> list[Any]:
        """Run a statement."""
        with self.connection.cursor() as cursor:
            cursor.execute(query, arguments or None)
            return list(cursor.fetchall()) if cursor.description else []

    def _describe(self, oid: int) -> Described:
        found = self.rows(
            "SELECT typbasetype, typtypmod, CASE WHEN typinput = 'array_in'::regproc THEN typelem END,"
            " ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid"
            " ORDER BY enumsortorder) FROM pg_type t WHERE oid = %s",
            oid,
        )
        return Described(*found[0]) if found else Described(0, -1, 0, None)

    def _passes(self, what: str, name: str) -> bool:
        include, exclude = (
            patterns(self._config[f"{what}.{s}.list"]) for s in ("include", "exclude")
        )
        wanted = not include or any(each.fullmatch(name) for each in include)
        return wanted and not any(each.fullmatch(name) for each in exclude)

    def captures(self, schema: str, table: str) -> bool:
        """Whether the include and exclude lists let a table through."""
        return self._passes("schema", schema) and self._passes("table", f"{schema}.{table}")

    def ensure_publication(self) -> None:
        """Create the publication as `publication.autocreate.mode` says."""
        name, mode = self._config["publication.name"], self._config["publication.autocreate.mode"]
        if self.rows("SHOW wal_level")[0][0] != "logical":
            raise ConnectError("set wal_level=logical in postgresql.conf, and restart PostgreSQL")
        found = self.rows("SELECT puballtables FROM pg_publication WHERE pubname = %s", name)
        if not found and mode == "disabled":
            raise ConnectError(f"there is no publication {name}; create it, or let the connector")
        if mode == "all_tables" and not found:
            self.rows(f"CREATE PUBLICATION {quoted(name)} FOR ALL TABLES")
        elif mode == "filtered" and not (found and found[0][0]):
            every = self.rows(
                "SELECT nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace"
                " WHERE relkind = 'r' AND relpersistence = 'p' AND c.oid >= 16384"
            )
            tables = ", ".join(quoted(*each) for each in every if self.captures(*each))
            if not tables:
                raise ConnectError("no table matches the include and exclude lists")
            verb, how = ("ALTER", "SET") if found else ("CREATE", "FOR")
            self.rows(f"{verb} PUBLICATION {quoted(name)} {how} TABLE {tables}")

    def slot_position(self) -> int | None:
        """How far the slot has been confirmed; None if there is no such slot."""
        name = self._config["slot.name"]
        found = self.rows(
            "SELECT confirmed_flush_lsn - '0/0', plugin, database = current_database()"
            " FROM pg_replication_slots WHERE slot_name = %s",
            name,
        )
        if found and tuple(found[0][1:]) != ("pgoutput", True):
            raise ConnectError(f"the slot {name} is of another database or plugin; set slot.name")
        if found and found[0][0] is None:
            raise Unavailable(f"the slot {name} is still being created")
        return int(found[0][0]) if found else None

    def published(self) -> list[Relation]:
        """The captured tables of the publication."""
        tables = self.rows(
            "SELECT format('%%I.%%I', schemaname, tablename)::regclass::oid, schemaname, tablename"
            " FROM pg_publication_tables WHERE pubname = %s ORDER BY 2, 3",
            self._config["publication.name"],
        )
        return [Relation(oid, s, t, []) for oid, s, t in tables if self.captures(s, t)]

    def with_columns(self, relation: Relation) -> Relation:
        """A relation as the log would describe it, which is without generated columns."""
        key = self._primary_key(relation.oid)
        columns = self.rows(
            "SELECT attname, atttypid, atttypmod FROM pg_attribute WHERE attrelid = %s"
            " AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum",
            relation.oid,
        )
        return relation._replace(columns=[Column(n, oid, mod, n in key) for n, oid, mod in columns])

    def _primary_key(self, oid: int) -> list[str]:
        found = self.rows(
            "SELECT attname FROM pg_constraint, unnest(conkey) WITH ORDINALITY k(number, place),"
            " pg_attribute WHERE conrelid = %s AND contype = 'p' AND attrelid = conrelid"
            " AND attnum = number ORDER BY place",
            oid,
        )
        return [name for (name,) in found]

    def table(self, relation: Relation) -> Table:
        """What makes the events of a relation."""
        full, names = f"{relation.schema}.{relation.name}", [c.name for c in relation.columns]
        key = self._primary_key(relation.oid)
        if not key or not set(key) <= set(names):  # dropped or renamed since this change
            identity = [column.name for column in relation.columns if column.identifies]
            key = identity if len(identity) < len(names) else []
        for table, wanted in key_rules(self._config["message.key.columns"]):
            if table.fullmatch(full):
                key = [name for each in wanted for name in names if each.fullmatch(name)]
        kept = [name for name in names if self._passes("column", f"{full}.{name}")]
        return Table(relation, self._config["topic.prefix"], key, kept, self._types)
