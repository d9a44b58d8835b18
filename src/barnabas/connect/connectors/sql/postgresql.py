"""The dialect of PostgreSQL, for the SQL source and sink."""

import re
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext
from functools import cached_property
from typing import Any, Final

from barnabas.connect import logical
from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.tables import OURS, Column
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.sql.dialect import (
    IS_VIEW,
    Cursor,
    Dialect,
    TableName,
    Traits,
    Violation,
)
from barnabas.connect.connectors.sql.failures import is_transient
from barnabas.connect.connectors.sql.postgresql_watcher import WATCH_MS, Watcher
from barnabas.connect.errors import ConnectError, require
from barnabas.connect.temporal import DAY_US, Date, Time, Timestamp

_FIRST_DAY: Final = Date.parse("4714-11-24 BC").days
_STAMPS: Final = types.timestamps(_FIRST_DAY, Date.parse("294276-12-31").days, special=True)
_TYPES: Final = {
    "bool": types.BOOLEAN,
    "int2": types.integer(16),
    "int4": types.integer(32),
    "int8": types.INT64,
    "oid": types.integer(32, unsigned=True),
    "float4": types.FLOAT32,
    "float8": types.FLOAT64,
    "numeric": Type("decimal", special=True),
    **{name: Type("other", carries=name) for name in ("bit", "point", "hstore")},
    "money": Type("other", scale=2),
    **dict.fromkeys(("text", "varchar", "bpchar"), types.TEXT.but(holds_nul=False)),
    "name": Type("text", octets=63),
    "char": Type("text", octets=1),
    "bytea": Type("bytes", special=True),
    "uuid": Type("uuid"),
    **dict.fromkeys(("json", "jsonb"), Type("json")),
    "date": types.dates(_FIRST_DAY, Date.parse("5874897-12-31").days, special=True),
    "time": types.TIME,
    "timestamp": _STAMPS,
    "timestamptz": _STAMPS.but(zoned=True),
    "interval": Type("interval", -(2**63), 2**63 - 1, special=True),
}
_CREATED: Final = {
    "boolean": "bool",
    "float32": "float8",
    "float64": "float8",
    "bytes": "bytea",
    "json": "jsonb",
    "uuid": "uuid",
    "date": "date",
    "time": "time",
    "interval": "interval",
}
_LAST_FIELD: Final = {"second": 1, "minute": 60_000_000, "hour": 3_600_000_000, "day": 2**64}
_DRIVER_READS: Final = (16, 17, 20, 21, 23, 26, 700, 701, 25, 1042, 1043)
"""The oids of the types that psycopg2 may convert: booleans, bytes, integers, floats and text."""
_NOT_THE_ROW: Final = ("25", "26", "28", "3D", "3F", "58", "XX", "42P01", "42703", "42P10", "42809")
_COLUMNS: Final = """
SELECT attname, atttypid, atttypmod, col_description(attrelid, attnum), attgenerated <> '', attnotnull,
  atthasdef OR attidentity <> ''
FROM pg_attribute WHERE attrelid = %s AND attnum > 0 AND NOT attisdropped ORDER BY attnum"""
_TYPE: Final = """
SELECT CASE WHEN typnamespace = 'pg_catalog'::regnamespace OR typname = 'hstore' THEN typname END,
  format_type(oid, %s),
  typbasetype, typtypmod, CASE WHEN typcategory = 'A' THEN typelem END, typtype = 'e'
FROM pg_type WHERE oid = %s"""
_NO_JIT: Final = "SET LOCAL jit = off"
"""The planner overestimates recursive queries, and would compile them for up to seconds."""
_TRIGGERS: Final = rf"""{_NO_JIT};
WITH RECURSIVE written (id) AS (SELECT %s::oid UNION SELECT child FROM written JOIN (
    SELECT inhparent, inhrelid FROM pg_inherits UNION ALL
    SELECT confrelid, conrelid FROM pg_constraint WHERE contype = 'f' AND confdeltype NOT IN ('a', 'r')
      AND current_setting('session_replication_role') <> 'replica') below (id, child) USING (id)),
  tables AS (SELECT * FROM pg_class WHERE oid = ANY(ARRAY(SELECT id FROM written))),
  triggers AS (SELECT * FROM pg_trigger WHERE tgrelid = ANY(ARRAY(SELECT id FROM written)) AND tgenabled::text
    IN ('A', CASE current_setting('session_replication_role') WHEN 'replica' THEN 'R' ELSE 'O' END)),
  functions AS (SELECT provolatile FROM pg_depend JOIN pg_proc p ON p.oid = refobjid
    JOIN pg_language l ON l.oid = prolang
    WHERE provolatile <> 'i' AND lanname NOT IN ('c', 'internal') AND (classid, objid) IN (
      SELECT tableoid, oid FROM pg_attrdef WHERE adrelid = ANY(ARRAY(SELECT id FROM written)) UNION ALL
      SELECT tableoid, oid FROM pg_constraint WHERE conrelid = ANY(ARRAY(SELECT id FROM written)) UNION ALL
      SELECT 'pg_trigger'::regclass, oid FROM triggers))
SELECT bool_or(relkind NOT IN ('r', 'p')),
  bool_or(relhasrules) OR EXISTS (SELECT FROM triggers JOIN pg_proc p ON p.oid = tgfoid
    WHERE NOT tgisinternal AND tgtype & 20 <> 0 AND (tgtype & 3 <> 3 OR provolatile = 'i'
      OR (EXISTS (SELECT FROM triggers WHERE tgisinternal) OR prosrc ~* '\m(conflict|exception\s+when)\M')
      AND prosrc ~* '\m((insert|merge)\s+into|delete\s+from|update(\s+\S+){{1,4}}\s+set|perform|execute|call)\M')),
  EXISTS (SELECT FROM functions WHERE provolatile = 's'),
  EXISTS (SELECT FROM functions) OR EXISTS (SELECT FROM triggers WHERE NOT tgisinternal),
  EXISTS (SELECT FROM triggers WHERE tgtype & 8 <> 0)
FROM tables"""
"""Asks what a write can reach, through partitions and the foreign keys that a delete follows:

1. A view or a foreign table.
2. A rule, or a trigger on INSERT or UPDATE (20) that can tell where a statement ends. A volatile
   one that runs BEFORE each ROW (3) can't, since it sees the statement's earlier rows. Unless it
   writes rows and there are foreign keys, which are checked at the end. Or unless it may skip a
   duplicate, such as a history's row with the same `statement_timestamp()`.
3. A user's STABLE function, which sees the tables as they were at the statement's start.
4. Any code of a user.
5. A trigger on DELETE (8), which includes those of foreign keys.
"""
_TRAITS: Final = """
SELECT row_security_active(oid),
  EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid
    AND (condeferrable AND contype NOT IN ('f', 't') OR confrelid = c.oid)),
  EXISTS (SELECT FROM pg_attrdef JOIN pg_attribute ON (adrelid, adnum) = (attrelid, attnum)
    WHERE adrelid = c.oid AND atttypid <> 'timestamptz'::regtype AND pg_get_expr(adbin, adrelid)
      ~* '^(?!.*(time ?zone[(]|at time zone|epoch)).*(now[(]|_timestamp[(]|current_(date|time)|localtime)'),
  CASE WHEN EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND condeferred) THEN 'writes'
    WHEN EXISTS (SELECT FROM pg_constraint WHERE confrelid = c.oid AND condeferred) THEN 'deletes' END,
  NOT (relhastriggers OR relhassubclass OR relkind = 'p')
    AND (SELECT count(*) FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)) = 1
    AND NOT EXISTS (SELECT FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
      WHERE attrelid = c.oid AND attname <> ALL(key)
        AND (attidentity <> '' OR attgenerated = '' AND pg_get_expr(adbin, 0) ~ 'nextval')),
  NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'c')
    AND NOT EXISTS (SELECT FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
      WHERE attrelid = c.oid AND (attgenerated <> '' OR typtype <> 'b')),
  EXISTS (SELECT FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
    WHERE attrelid = c.oid AND attname = ANY(key) AND (
      typtype <> 'e' AND coalesce(nullif(typbasetype, 0), t.oid) <> ALL(%s::regtype[])
      OR EXISTS (SELECT FROM pg_collation o WHERE NOT collisdeterministic AND (o.oid = attcollation
        OR o.oid IN (SELECT unnest(indcollation) FROM pg_index WHERE indrelid = c.oid AND indisunique)))))
FROM pg_class c, CAST(%s AS text[]) key WHERE oid = %s"""
_EXACT_KEYS: Final = (
    "{bool,int2,int4,int8,numeric,text,varchar,bytea,uuid,date,time,timestamp,timestamptz}"
)
"""The types in which two checked values are equal only if they are equal in Python."""
_VERSIONS: Final = f"""{_NO_JIT};
SELECT (SELECT (oid, relhastriggers, relhasrules, relrowsecurity, row_security_active(oid),
    pg_relation_filenode(oid), -- unlike the rest, this is current under REPEATABLE READ too
    ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
      UNION ALL SELECT xmin FROM pg_index WHERE indrelid = c.oid
      UNION ALL SELECT xmin FROM pg_constraint WHERE conrelid = c.oid
      UNION ALL SELECT xmin FROM pg_trigger WHERE tgrelid = ANY(tree)
      UNION ALL SELECT xmin FROM pg_description WHERE objoid = c.oid))::text
  FROM pg_class c WHERE oid = to_regclass(name)), tree
FROM unnest(%s::text[]) name, LATERAL (SELECT ARRAY(WITH RECURSIVE tree (id) AS (
    SELECT to_regclass(name)::oid UNION SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = id)
  SELECT id FROM tree) OFFSET 0) partitions (tree)"""
_CLOCK: Final = """
SELECT current_setting('TimeZone'), ARRAY(
  SELECT extract(timezone FROM now() + n * interval '1 month') FROM generate_series(0, 11) n)"""
_LEFT_TO_TRIGGERS: Final = ("DateStyle", "IntervalStyle", "extra_float_digits")
"""The settings that are reset to the server's defaults in a transaction with triggers."""
_PARSES_TIMES: Final = re.compile(
    r"(ts|tstz|date)(multi)?range|^time(\(\d\))? with time|^interval|^(timestamp|date).*\[\]"
)
_STAMP: Final = """
PREPARE barnabas_stamp(text[]) AS
SELECT to_regclass(name)::oid, row_security_active(to_regclass(name)), nullif('now', now())::text
FROM unnest($1) name WHERE ARRAY[{}] IS NOT NULL"""
_TABLES_AND_OLDEST_AGE: Final = """
SELECT nspname, relname,
  (SELECT max(age(xmin)) FROM pg_attribute WHERE attnum = -1 AND attrelid >= 16384)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid >= 16384 AND relkind = 'r' AND relpersistence = 'p'
  AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
ORDER BY relpages DESC LIMIT 100"""
"""Lists the largest readable user tables, with the transaction age of the oldest user table.

Users' objects have oids from 16384. A table's age is taken from the catalog row of a system column,
which is as old as the table.
"""
_SEES_WRITERS: Final = """
SELECT NOT pg_is_in_recovery() AND has_table_privilege('pg_locks', 'SELECT')
  AND has_table_privilege('pg_stat_activity', 'SELECT')"""
_WRITERS: Final = """
WITH locks AS (SELECT * FROM pg_locks), here AS (
  SELECT oid FROM pg_database WHERE datname = current_database()), tables AS (
  SELECT relation FROM locks WHERE pid = pg_backend_pid() AND relation >= 16384), watched AS (
  TABLE tables
  UNION SELECT objid FROM pg_depend JOIN tables ON refobjid = relation WHERE deptype IN ('a', 'i')
  UNION SELECT refobjid FROM pg_attrdef d JOIN tables ON adrelid = relation
    JOIN pg_depend ON classid = d.tableoid AND objid = d.oid)
SELECT virtualtransaction, coalesce('process ' || pid, 'a prepared transaction') FROM locks
WHERE pid IS DISTINCT FROM pg_backend_pid() AND (
  mode = 'RowExclusiveLock' AND database = (TABLE here) AND relation IN (TABLE watched)
  OR %s AND locktype = 'virtualxid'
  AND pid IN (SELECT pid FROM pg_stat_activity WHERE datid = (TABLE here) AND usesysid > 0))"""
"""Lists the writers of the tables that this transaction has read, and the users of their sequences.

If the parameter is true, it lists all transactions of the database's clients too. Each holds a lock
on its own id. Other locks, such as advisory ones, can outlast their transaction.
"""


def _modified(name: str, spelled: str, modifier: int) -> Type:
    """Return a built-in type with the limits that its modifier sets, as in varchar(10)."""
    kind = _TYPES.get(name, Type("other"))
    if modifier < 0:
        return kind
    if name == "numeric":
        scale = (((modifier - 4) & 0x7FF) ^ 0x400) - 0x400
        return kind.but(precision=(modifier - 4) >> 16, scale=scale)
    if name in ("varchar", "bpchar"):
        return kind.but(length=modifier - 4)
    if name == "timetz":
        return kind.but(scale=modifier)
    if kind.kind not in ("time", "timestamp", "interval"):
        return kind
    if digits := re.search(r"\((\d)\)", spelled):
        return kind.but(step=10 ** (6 - int(digits[1])))
    last = spelled.rpartition(" ")[2]
    return kind.but(step=_LAST_FIELD.get(last, 1), month_step={"year": 12, "month": 1}.get(last, 0))


def _text(value: Any) -> str:
    """Format a checked value in PostgreSQL's input syntax."""
    if isinstance(value, list):
        return f"{{{','.join(map(_item, value))}}}"
    if isinstance(value, Date | Timestamp) and not value.infinite:
        days, clock = (
            divmod(value.micros, DAY_US) if isinstance(value, Timestamp) else (value.days, 0)
        )
        year, month, day = Date(days).civil()
        text = f"{year if year > 0 else 1 - year:04}-{month:02}-{day:02}"
        if isinstance(value, Timestamp):
            text += f" {Time(clock)}{'+00' if value.zoned else ''}"
        return text if year > 0 else f"{text} BC"
    if isinstance(value, bytes):
        return f"\\x{value.hex()}"
    return logical.text_of(value) if isinstance(value, bool) else str(value)


def _item(value: Any) -> str:
    if value is None or isinstance(value, list):
        return "NULL" if value is None else _text(value)
    return '"' + _text(value).replace("\\", "\\\\").replace('"', '\\"') + '"'


class PostgreSql(Dialect):
    """A connection to PostgreSQL.

    Values are sent as text, which the column's type parses directly. No cast is involved.
    """

    name = "postgresql"
    max_name_bytes = 63
    case_sensitive = True
    insert_option = "OVERRIDING SYSTEM VALUE"
    no_foreign_keys = "SET LOCAL session_replication_role = replica"

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self._types: dict[tuple[int, int], Type] = {}
        self._watched: set[int] = set()
        """The oids of the tables that the prepared statement of `stamps` depends on."""
        self._reached = {0}
        """The oids of the tables and partitions that `versions` has seen. 0 keeps it from being empty."""
        self._preamble = ""
        """A setting for this transaction. It goes with the next statement, to save a round trip."""

    def _send(self, cursor: Any, statement: str, values: Sequence[Any]) -> None:
        preamble, self._preamble = self._preamble, ""
        super()._send(cursor, preamble + statement, values)

    def bound(self, value: Any) -> Any:
        """Convert a value to text in PostgreSQL's input syntax."""
        return _text(value)

    def _oid(self, table: TableName) -> int | None:
        oid: int | None = self.query("SELECT to_regclass(%s)::oid", self.quote(table) % ())[0][0]
        return oid

    def _type(self, oid: int, modifier: int) -> Type:
        if (oid, modifier) not in self._types:
            name, spelled, base, inherited, item, is_enum = self.query(_TYPE, modifier, oid)[0]
            if base:
                kind = self._type(base, inherited)
            elif item:
                kind = Type("list", item=self._type(item, modifier), special=True)
            else:
                kind = types.TEXT if is_enum else _modified(name, spelled, modifier)
            self._types[oid, modifier] = kind.but(name=spelled)
        return self._types[oid, modifier]

    def columns(self, table: TableName) -> list[Column] | None:
        """Return a table's columns from pg_attribute, or None if there is no such table."""
        if (found := self._oid(table)) is None:
            return None
        return [
            Column(name, self._type(oid, size), note == OURS, default, made, not required)
            for name, oid, size, note, made, required, default in self.query(_COLUMNS, found)
        ]

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the type for a new column. Structs, maps and lists of them become JSON text."""
        name = _CREATED.get(kind.kind, "text")
        if kind.kind == "list" and kind.item and kind.item.kind not in ("struct", "map"):
            item = self.stored(kind.item, key=key)
            return (
                item
                if item.kind == "list"
                else Type("list", item=item, special=True, name=f"{item}[]")
            )
        if kind.kind == "integer":
            name = next(
                n for n in ("int2", "int4", "int8") if (kind.high or 0) <= (_TYPES[n].high or 0)
            )
        elif kind.kind == "timestamp":
            name = "timestamptz" if kind.zoned and not kind.name else "timestamp"
        elif kind.kind == "decimal":
            name = "numeric"
            if kind.precision is not None and kind.precision <= 1000:
                return kind.but(special=True, name=f"numeric({kind.precision}, {kind.scale})")
        return _TYPES[name].but(name=name)

    def named_type(self, spelled: str) -> Type:
        """Parse a type name, with its sizes and array brackets."""
        if spelled.endswith("[]"):
            return Type("list", item=self.named_type(spelled[:-2]), special=True, name=spelled)
        name, *sizes = re.findall(r"\w+", spelled)
        packed = sum(int(size) << 16 * at for at, size in enumerate(reversed(sizes)))
        return _modified(name, spelled, packed + 4 if sizes else -1).but(name=spelled)

    def literal(self, kind: Type, value: Any) -> str:
        """Format a value as a literal, quoted by the server."""
        del kind
        return self.text(self.query("SELECT quote_literal(%s::text)", _text(value))[0][0])

    def broken_rule(self, error: Any) -> Violation | None:
        """Return the kind of violated constraint, by the error's SQLSTATE."""
        if error.pgcode == "23502" and error.diag.column_name:
            return Violation("not null", error.diag.column_name)
        if error.pgcode in ("23505", "23514") and error.diag.constraint_name:
            return Violation("unique" if error.pgcode == "23505" else "check")
        return Violation("foreign key") if error.pgcode in ("23503", "23001") else None

    def traits(self, table: TableName, key: Sequence[str]) -> Traits:
        """Read a table's traits from the catalog."""
        oid, columns = self._oid(table), self.columns(table) or ()
        if not (found := self.query(_TRAITS, _EXACT_KEYS, list(key), oid)):
            # The table was just dropped. The check of its version will notice.
            return Traits(IS_VIEW)
        secured, by_statement, clock, checks_late, independent, foldable, loose = found[0]
        is_view, at_end, stable, has_code, sees_deletes = self.query(_TRIGGERS, oid)[0]
        obstacles = {
            IS_VIEW: is_view,
            "it has a trigger or rule that can tell where a statement ends. A BEFORE trigger for "
            "each row, or a staging table, would be faster": at_end,
            "it calls a STABLE function, which would miss the statement's earlier rows. A VOLATILE "
            "or IMMUTABLE one would be faster": stable,
            "it has row security. A user with BYPASSRLS would be faster": secured,
            "it has a deferrable unique constraint, or a foreign key to itself. A staging table "
            "without them would be faster": by_statement,
        }
        warning = (
            f"The table {table} has row security. Deletes and updates don't reach the rows that "
            "the user can't see; give it BYPASSRLS to reach all rows."
        )
        return Traits(
            next((text for text, applies in obstacles.items() if applies), None),
            deletes_commute=not sees_deletes,
            independent=independent and not (loose or has_code),
            foldable=foldable and all(each.type.kind != "other" for each in columns),
            triggers=is_view or at_end or has_code or secured,
            shows_zone=is_view or at_end or has_code or clock,
            parses_times=any(_PARSES_TIMES.search(each.type.name or "") for each in columns),
            secured=secured,
            checks_late=checks_late,
            warning=warning if secured else None,
        )

    def versions(self, tables: Sequence[TableName]) -> list[object]:
        """Return the ids of the transactions that last changed each table's definition."""
        found = self.query(_VERSIONS, [self.quote(table) % () for table in tables])
        self._reached.update(oid for _, tree in found for oid in tree if oid)
        return [version for version, _ in found]

    @cached_property
    def _pooled(self) -> bool:
        """A pooler is recognised by a process id that differs from the server's."""
        return self.query("SELECT pg_backend_pid()") != [(self.driver.info.backend_pid,)]

    @cached_property
    def _watcher(self) -> Watcher:
        return Watcher(self.connection.engine.raw_connection, self.driver.info.backend_pid)

    def stamps(self, tables: Sequence[TableName]) -> Sequence[object]:
        """Return each table's oid, and when the server last parsed a statement that names them all.

        The server parses a prepared statement again after any change to a table that it has as a
        regclass constant, and only then evaluates the literal 'now'. This takes no lock or
        privilege. Behind a connection pooler the statement would get lost, so there are no stamps.
        A partition can get a trigger of its own, so the statement names the partitions too.
        """
        if self._pooled:
            return super().stamps(tables)
        if new := self._reached - self._watched:
            constants = ", ".join(f"'{oid}'::regclass" for oid in self._reached)
            forget = "DEALLOCATE barnabas_stamp;" if self._watched else ""
            self.execute(forget + _STAMP.format(constants))
            self._watched |= new
        found = self.query("EXECUTE barnabas_stamp(%s)", [self.quote(each) % () for each in tables])
        # If the statement was parsed in this transaction, its time is null and the table gets no
        # stamp. The transaction's snapshot may be older than the change that caused the parse, so a
        # stamp could vouch for an outdated definition.
        return [row if row[2] and not new else None for row in found]

    def other_zone(self) -> str | None:
        """Compare the UTC offsets of a year. The transaction is left with the server's zone."""
        (_, ours), (name, theirs) = (
            self.query(before + _CLOCK)[0] for before in ("", "SET LOCAL TimeZone TO DEFAULT;")
        )
        return None if ours == theirs else str(name)

    @contextmanager
    def write_transaction(self, traits: Traits, *, patient: bool) -> Iterator[None]:
        """Run a transaction that, unless `patient`, gives up a lock wait before `deadlock_timeout`.

        Otherwise the server might abort an application's transaction. One with triggers is
        cancelled instead, because a trigger's WHEN OTHERS would catch a lock's time-out. Without a
        watcher, a statement's time-out does that, and ends slow statements too.
        """
        with self.transaction():
            cancels = traits.triggers and not patient
            watches = cancels and not self._pooled and self._watcher.works
            if cancels and not watches:
                self.execute(f"SET LOCAL statement_timeout = {WATCH_MS}")
            if traits.triggers:
                names = () if traits.parses_times else _LEFT_TO_TRIGGERS
                self._preamble = "".join(f"SET LOCAL {name} TO DEFAULT; " for name in names)
            else:
                self._preamble = "" if patient else "SET LOCAL lock_timeout = '10ms'; "
            with self._watcher.watching() if watches else nullcontext():
                yield

    def check_rights(self, table: TableName, rights: Sequence[str]) -> None:
        """Raise `ConnectError` if the user lacks one of the privileges on the table."""
        for right in rights:
            check = "has_table_privilege" if right == "DELETE" else "has_any_column_privilege"
            if not self.query(f"SELECT {check}(%s::oid, %s)", self._oid(table), right)[0][0]:
                raise ConnectError(f"the user lacks the right {right} on the table {table}")

    def suspend_foreign_keys(self) -> None:
        """Set `session_replication_role` for all later transactions.

        The statement is also run right away, so that a missing privilege is reported at the start.
        """
        super().suspend_foreign_keys()
        self.driver.settings["session_replication_role"] = "replica"

    def lock(self, table: TableName) -> None:
        """Take an advisory lock on the table's name until the transaction ends."""
        self.query("SELECT pg_advisory_xact_lock(hashtext(%s))", table.name)

    def claim(self, table: TableName, column: Column) -> None:
        """Add the comment that marks a column as created by the sink."""
        self.execute(
            f"COMMENT ON COLUMN {self.quote(table)}.{self.quote(column.name)} IS %s", [OURS]
        )

    def widen(self, table: TableName, old: Column, new: Column) -> None:
        """Change a column's type.

        An integer column that must take fractions becomes numeric instead of float8, because
        numeric holds both kinds of value exactly.
        """
        del old
        name, kind = self.quote(new.name), new.type.name
        if kind.startswith("float8"):
            kind = kind.replace("float8", "numeric")
        change = f"ALTER COLUMN {name} TYPE {kind} USING {name}::text::{kind}"
        self.execute(f"ALTER TABLE {self.quote(table)} {change}")

    def is_about_row(self, error: Exception) -> bool:
        """Return whether a write failed because of a row.

        An error that a trigger or a check option raises is blamed on the row, since a trigger may
        use any code. Only the codes of transaction conflicts are excepted.
        """
        code, origin = getattr(error, "pgcode", None), getattr(error, "diag", None)
        if code is None or origin is None:
            return False
        if origin.source_function in ("exec_stmt_raise", "ExecWithCheckOptions"):
            return not code.startswith("40")
        return not (is_transient(error) or code.startswith((*_NOT_THE_ROW, "42501")))

    def query_columns(self, query: str) -> list[Column]:
        """Return a query's columns, found by running it with LIMIT 0."""
        with closing(self.driver.cursor()) as cursor:
            self._send(cursor, f"SELECT * FROM ({query}\n) q LIMIT 0", ())
            found = list(cursor.description)
        columns = []
        for each in found:
            kind = self._type(each.type_code, -1)
            if kind.kind == "decimal" and 0 < (each.precision or 0) <= 1000:
                kind = self._type(each.type_code, (each.precision << 16 | each.scale) + 4)
            columns.append(Column(each.name, kind))
        return columns

    def selected(self, column: Column) -> str:
        """Return the expression that selects a column. Arrays are read as JSON where possible."""
        name, item = self.quote(column.name), column.type.item
        if item is None or item.kind in ("json", "other"):
            return name
        return f"CASE WHEN left({name}::text, 1) = '[' THEN {name}::text ELSE to_json({name})::text END"

    def stream(self, statement: str, values: Sequence[Any]) -> Cursor:
        """Start a query with a server-side cursor that returns most types as text."""
        extensions = require("psycopg2.extensions", "postgres")
        cursor = self.driver.cursor("connect")
        known = {*extensions.string_types, *self.driver.string_types} - {*_DRIVER_READS}
        extensions.register_type(extensions.new_type(tuple(known), "TEXT", lambda v, _: v), cursor)
        self._send(cursor, statement, values)
        return cursor  # type: ignore[no-any-return]

    def now(self) -> Timestamp:
        """Return the start time of the current transaction."""
        return Timestamp.of(self.query("SELECT now()")[0][0])

    def open_writers(self, source: str, *, future: bool) -> dict[str, str] | None:
        """Find the writers in `pg_locks`, which every user may read by default."""
        if not self.query(_SEES_WRITERS)[0][0]:
            return None
        # This locks every table behind a view or a query, and every partition, for `_WRITERS`.
        self.query(f"SELECT FROM {source} LIMIT 0")
        return dict(self.query(_WRITERS, future))

    def server_time(self, at: Timestamp) -> Timestamp:
        """Convert an instant to local time in the default zone of the server, database or user."""
        ours = self.driver.settings["TimeZone"]
        wall = self.query("SET LOCAL TimeZone TO DEFAULT; SELECT %s::timestamptz::timestamp", at)
        self.execute("SET LOCAL TimeZone TO %s", [ours])
        return Timestamp.of(wall[0][0])

    def is_named(self, name: str) -> bool:
        """Return whether `name` is the database's name, either in the URL or on the server.

        The two can differ if the connection goes through a pooler.
        """
        if super().is_named(name):
            return True
        with self.transaction():
            return self.query("SELECT current_database()")[0][0] in (name, name.lower())

    def identity(self, table: TableName | None) -> str:
        """Build an identity from the system identifier, the database's name and a table's oid.

        A table that is dropped and created again gets a new oid. A view's oid is not used, because
        views are often replaced.
        """
        system = "unknown"
        if self.query("SELECT has_function_privilege('pg_control_system()', 'EXECUTE')")[0][0]:
            system = self.query("SELECT system_identifier FROM pg_control_system()")[0][0]
        text = f"database {self.query('SELECT current_database()')[0][0]} of system {system}"
        tables = "SELECT oid FROM pg_class WHERE oid = %s AND relkind IN ('r', 'p')"
        found = self.query(tables, self._oid(table)) if table else []
        return f"table {found[0][0]} in {text}" if found else text

    def was_upgraded(self, before: str, now: str) -> bool:
        """Return whether the cluster was made from the earlier one by pg_upgrade.

        pg_upgrade creates a newer cluster with the same oids, and moves the rows into it. Those
        rows keep their transaction ids, so they are older than any table. A cluster that was filled
        from scratch may have the same oids too, but has no such rows.
        """
        (place, _, old), (same_place, _, new) = (t.rpartition(" system ") for t in (before, now))
        if place != same_place or not (old + new).isdecimal() or int(old) >= int(new):
            # An upgraded cluster has a higher system identifier, because the identifier begins with
            # the time of initdb.
            return False
        for schema, name, age in self.query(_TABLES_AND_OLDEST_AGE):
            sample = f"SELECT xmin FROM ONLY {self.quote(TableName(schema, name))} LIMIT 1000"
            if self.query(f"SELECT 1 FROM ({sample}) s WHERE age(xmin) > %s LIMIT 1", age):
                return True
        return False

    def next_number(self, table: TableName, column: str) -> int | None:
        """Return the next value of the column's sequence, or None if it has no readable sequence."""
        query = (
            "SELECT coalesce(pg_sequence_last_value(s), 0) + 1 FROM "
            "(SELECT pg_get_serial_sequence(%s, %s)::regclass s) q WHERE has_sequence_privilege(s, 'SELECT')"
        )
        found = self.query(query, self.quote(table) % (), column)
        return int(found[0][0]) if found else None
