"""The dialect of MariaDB and MySQL, for the SQL source and sink."""

import re
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from decimal import Decimal
from typing import Any, Final

from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.tables import OURS, Column, cannot_widen
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import MISFITS, converted
from barnabas.connect.connectors.sql.dialect import (
    IS_VIEW,
    Cursor,
    Dialect,
    TableName,
    Traits,
    Violation,
)
from barnabas.connect.connectors.sql.failures import is_transient
from barnabas.connect.connectors.sql.mysql_grants import grants_trigger
from barnabas.connect.connectors.sql.mysql_triggers import (
    appended_tables,
    called_names,
    stays_in_row,
)
from barnabas.connect.errors import DataError, Unavailable, require
from barnabas.connect.temporal import Timestamp
from barnabas.host.clock import monotonic_ms

_BITS: Final = {"tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "bigint": 64}
_SIZES: Final = {"tiny": 2**8 - 1, "": 2**16 - 1, "medium": 2**24 - 1, "long": 2**32 - 1}
_SECOND: Final = 1_000_000
_ZONE_MINUTES: Final = range(-779, 781)
"""The UTC offsets, in minutes, that every server version accepts as a session's time zone."""
_LONGEST_TIME: Final = 839 * 3_600_000_000 - 1
_TYPES: Final = {
    "year": Type("integer", 1901, 2155, carries="year"),
    "date": types.dates(zero=True),
    "time": Type("time", -_LONGEST_TIME, _LONGEST_TIME),
    "datetime": types.timestamps(zero=True),
    "timestamp": Type("timestamp", _SECOND, 2**31 * _SECOND - 1, zoned=True, zero=True),
    "json": Type("json"),
    "uuid": Type("uuid"),
    **{f"{name}text": Type("text", octets=size) for name, size in _SIZES.items()},
    **{f"{name}blob": Type("bytes", length=size) for name, size in _SIZES.items()},
}
_CREATED: Final = {
    "boolean": "tinyint(1)",
    "float32": "double",
    "float64": "double",
    "date": "date",
    "time": "time(6)",
    "timestamp": "datetime(6)",
}
_BY_CODE: Final = {
    **dict.fromkeys((1, 2, 3, 8, 9, 13), "bigint"),
    4: "float",
    5: "double",
    7: "timestamp(6)",
    10: "date",
    11: "time(6)",
    12: "datetime(6)",
}
"""The SQL type of a result column, by the protocol's type code."""
_DECIMAL_CODES, _TEMPORAL_CODES = (0, 246), (7, 10, 11, 12)
_BINARY_CHARSET, _NO_SUCH_TABLE, _NO_GRANT_TABLES = 63, 1146, 1290
_NOT_THE_ROW: Final = (
    *(1030, 1036, 1044, 1045, 1046, 1049, 1054, 1064, 1142, 1143, _NO_SUCH_TABLE),
    *(1227, 1288, 1290, 1449, 1471),
)
"""Error codes that are not a row's fault.

They report missing privileges, a missing table or column, or a table that is broken or not
writable.
"""
_BUILT_IN: Final = (1064, 1582, 1583, 4161)
"""Error codes for an argument with an alias, after a keyword or the name of a built-in function."""
_ZONE_OFFSET: Final = """
SELECT timestampdiff(MINUTE, utc_timestamp(), convert_tz(utc_timestamp(), '+00:00', @@global.time_zone))"""
_TRIGGERS: Final = """
SELECT event_manipulation, action_timing, action_statement FROM information_schema.triggers
WHERE event_object_schema = %s AND event_object_table = %s"""
_IS_INNODB: Final = """
SELECT 1 FROM information_schema.tables WHERE table_schema = %s AND table_name = %s AND engine = 'InnoDB'"""
_REFERENCES: Final = """
SELECT table_name, referenced_table_name FROM information_schema.referential_constraints
WHERE constraint_schema = %s"""
_LINKS_MS: Final = 1000
"""How long a schema's foreign keys are cached. Listing them opens all its tables."""
_VARIABLES: Final = """
SHOW VARIABLES WHERE variable_name IN ('innodb_lock_wait_timeout', 'lock_wait_timeout',
  'transaction_isolation', 'tx_isolation', 'binlog_format')"""
_LEAVES_TRACE: Final = re.compile(
    r"CHECK \(|GENERATED ALWAYS|(?i:ON UPDATE current_timestamp)|SYSTEM VERSIONING"
    r"|PARTITION BY (?!HASH|KEY)|(CHARSET=|CHARACTER SET )(?!utf8mb4)"
)
"""Matches the parts of a CREATE TABLE that rule out `Traits.foldable`: those that may refuse a
checked row, or keep a trace of a replaced one.
"""
_MAX_PROBES: Final = 1000
"""The most prepared statements of a connection. By default, all clients together may have 16,382."""


def _type(spelled: str) -> Type:
    """Parse a type as SHOW COLUMNS prints it."""
    name = re.split(r"\W", spelled)[0]
    sizes = (
        []
        if name in ("enum", "set")
        else [int(n) for n in re.findall(r"\d+", spelled[len(name) :])]
    )
    kind = _TYPES.get(name, Type("other"))
    if name in _BITS:
        kind = types.integer(_BITS[name], unsigned="unsigned" in spelled).but(special=True)
    elif name == "bit":
        kind = types.integer(sizes[0], unsigned=True).but(special=True)
    elif name in ("decimal", "float", "double"):
        precision, scale = [*sizes, None, None][:2]
        kind = {"decimal": types.DECIMAL, "float": types.FLOAT32}.get(name, types.FLOAT64)
        kind = kind.but(precision=precision, scale=scale, special=False)
    elif name in ("char", "varchar"):
        kind = Type("text", length=sizes[0])
    elif name in ("binary", "varbinary"):
        kind = Type("bytes", length=sizes[0], fixed=name == "binary")
    elif name == "enum":
        labels = re.findall(r"'((?:[^']|'')*)'", spelled)
        kind = Type(
            "text", labels=tuple(x.replace("''", "'").replace("\\\\", "\\") for x in labels)
        )
    elif kind.kind in ("time", "timestamp"):
        kind = kind.but(step=10 ** (6 - (sizes[0] if sizes else 0)))
    elif re.search("geometry|point|linestring|polygon", name):
        kind = types.BYTES
    return kind.but(name=spelled)


class MySql(Dialect):
    """A connection to MariaDB or MySQL, in strict mode.

    The session's time zone is a fixed offset, so that a TIMESTAMP is unambiguous even when the
    clocks change. The source uses UTC, and the sink uses the server's current offset.
    """

    name = "mysql"
    max_name_bytes = 64
    no_foreign_keys = "SET foreign_key_checks = 0"

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self._packet, self._zone_minutes = 1 << 20, 0
        self._linked: dict[str, tuple[int, set[str]]] = {}
        self._own_variables: dict[str, object] = {}
        """The session's first values of the variables that `write_transaction` changes."""
        self._changed: dict[str, object] = {}
        self._first_grants: list[str] | None = None
        """The user's grants when the session began. None if it can see all triggers anyway."""
        self._may_relax_isolation = False
        self._probes: dict[TableName, str | None] = {}
        """The name of each table's prepared statement, or None if the server has refused it."""
        with self.explained():
            mode, self._packet, version, self._database = self.query(
                "SELECT @@sql_mode, @@max_allowed_packet, version(), database()"
            )[0]
            modes = {*mode.split(","), "STRICT_ALL_TABLES", "NO_AUTO_VALUE_ON_ZERO"}
            modes -= {"", "EMPTY_STRING_IS_NULL"}
            self.execute("SET time_zone = '+00:00', sql_mode = %s", [",".join(sorted(modes))])
        self._floors = "MariaDB" in version
        release = tuple(map(int, re.findall(r"\d+", version.removeprefix("5.5.5-"))[:2]))
        self._stamps_until_2106 = "MariaDB" in version and release >= (11, 5)
        self._recent_mariadb = "MariaDB" in version and release >= (10, 3)
        self._hides_triggers = "MariaDB" not in version or release < (10, 11)
        self._binary = "utf8mb4_nopad_bin" if "MariaDB" in version else "utf8mb4_0900_bin"
        for code in (*_TEMPORAL_CODES, *_DECIMAL_CODES):
            self.driver.decoders.pop(code, None)

    def quote(self, name: str | TableName) -> str:
        """Quote an identifier with backticks."""
        if isinstance(name, TableName):
            return super().quote(name)
        return self.text("`" + name.replace("`", "``") + "`")

    def _send(self, cursor: Any, statement: str, values: Sequence[Any]) -> None:
        """Run a statement, or raise `DataError` if it exceeds `max_allowed_packet`.

        The server would respond to such a statement by dropping the connection.
        """
        text = cursor.mogrify(statement, self.bound_all(values))
        if len(text) * 4 > self._packet <= len(text.encode(errors="replace")) + 1:
            raise DataError(
                f"the row is larger than the server's max_allowed_packet, {self._packet}"
            )
        cursor.execute(text)

    def bound(self, value: Any) -> Any:
        """Pass numbers as they are, and other values as text. Instants use the session's zone."""
        if isinstance(value, float | Decimal):
            return value
        if self._zone_minutes and isinstance(value, Timestamp) and value.zoned:
            value = Timestamp(value.micros + self._zone_minutes * 60 * _SECOND)
        return str(value).removesuffix("Z")

    def columns(self, table: TableName) -> list[Column] | None:
        """Return a table's columns from SHOW FULL COLUMNS, or None if there is no such table."""
        try:
            found = self.query(f"SHOW FULL COLUMNS FROM {self.quote(table)}")
        except self.error as error:
            if error.args[0] == _NO_SUCH_TABLE:
                return None
            raise
        columns = []
        for name, spelled, _, null, _, default, extra, _, note in found:
            kind = self.named_type(spelled.decode() if isinstance(spelled, bytes) else spelled)
            if null == "NO" and kind.zoned:  # the server would store the current time for null
                kind = kind.but(required=True)
            generated = bool(re.search("(VIRTUAL|STORED) GENERATED", extra))
            filled = default is not None or "auto_increment" in extra or kind.required
            columns.append(Column(name, kind, note == OURS, filled, generated, null == "YES"))
        return columns

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the type for a new column. Key columns compare byte by byte, as keys do in Kafka."""
        if kind.kind == "integer":
            fitting = (
                n for n in ("smallint", "int", "bigint") if (kind.high or 0) < 2 ** (_BITS[n] - 1)
            )
            return _type(next(fitting))
        if kind.kind == "decimal":
            if kind.precision is None:
                return _type(f"decimal(65, {30 if kind.scale is None else min(kind.scale, 30)})")
            if kind.precision <= 65 and (kind.scale or 0) <= 30:
                return _type(f"decimal({kind.precision}, {kind.scale})")
        if kind.kind == "bytes":
            return _type("varbinary(255)" if key else "longblob")
        if kind.kind in _CREATED:
            return _type(_CREATED[kind.kind])
        text = f"CHARACTER SET utf8mb4 COLLATE {self._binary}" if key else "CHARACTER SET utf8mb4"
        made = _type("varchar(255)" if key else "longtext")
        return made.but(name=f"{made} {text}")

    def named_type(self, spelled: str) -> Type:
        """Parse a type name, and apply this server version's range and rounding of times."""
        kind = _type(spelled)
        if kind.zoned and self._stamps_until_2106:
            kind = kind.but(high=2**32 * _SECOND - 1)
        return kind.but(floors=True) if self._floors and kind.step > 1 else kind

    def literal(self, kind: Type, value: Any) -> str:
        """Format a default value. TEXT, BLOB and JSON columns accept it only as an expression."""
        text = self.text(self.driver.escape(self.bound_all([value])[0]))
        return f"({text})" if kind.name.endswith(("text", "blob", "json")) else text

    def broken_rule(self, error: Exception) -> Violation | None:
        """Return the kind of violated constraint, by MySQL's error code."""
        if error.args[0] in (1048, 1364) and (named := re.search("'(.*?)' ", error.args[1])):
            return Violation("not null", named[1])
        if error.args[0] in (1062, 1586):
            return Violation("unique")
        if error.args[0] in (3819, 4025):
            return Violation("check")
        return Violation("foreign key") if error.args[0] in (1216, 1217, 1451, 1452) else None

    def traits(self, table: TableName, key: Sequence[str]) -> Traits:
        """Derive a table's traits from its indexes, collations, engine, triggers and foreign keys.

        ON DUPLICATE KEY UPDATE changes a row that any unique index matches. With several such
        indexes, `on_conflict` guards it. It is not used for such a table if an update would then
        fire an INSERT trigger or use up an AUTO_INCREMENT value.
        """
        name, unique = self.quote(table), dict[str, set[str]]()
        for row in self.query(f"SHOW INDEX FROM {name}"):
            if not int(row[1]):
                unique.setdefault(row[2], set()).add(row[4] if row[7] is None else "a prefix")
        sole = list(unique.values()) == [set(key)]
        index = next((each for each, columns in unique.items() if columns == set(key)), None)
        columns = self.query(f"SHOW FULL COLUMNS FROM {name}")
        keys = [row for row in columns if row[0] in key]
        warning = None
        if folding := [row[2] for row in keys if row[2] and not row[2].endswith(("_bin", "_cs"))]:
            warning = (
                f"The key of {table} has the collation {folding[0]}, so keys that differ in case or "
                f"accents are one row."
            )
        exact = all(self._is_exact(row[1], row[2]) for row in keys)
        created = self.query(f"SHOW CREATE TABLE {name}")[0][1]
        rolls_back = not re.search(r"ENGINE=(MyISAM|Aria|MEMORY|CSV|ARCHIVE)", created)
        is_view = not created.startswith("CREATE TABLE")
        triggers = None if is_view else self._triggers(table)
        events = "INSERT DELETE" if triggers is None else " ".join(each[0] for each in triggers)
        is_linked = self._is_linked(table)
        counts = any("auto_increment" in row[6] and row[0] not in key for row in columns)
        obstacle = None if rolls_back else "its engine has no transactions. InnoDB has"
        if not all(self._only_appends(table, *each[1:]) for each in triggers or ()):
            obstacle = "a trigger may lock or skip rows, or write a table without transactions"
        if triggers and re.search("bigint.* AS ROW START", created):
            obstacle = "it has a trigger, and keeps one version of a row for each transaction"
        # The rows of a statement share its time, by which a history tells a key's versions apart.
        has_history = "SYSTEM VERSIONING" in created or triggers is None
        has_history |= any(not body or appended_tables(at, body) for _, at, body in triggers or ())
        return Traits(
            IS_VIEW if is_view else obstacle,
            repeats_keys=not has_history,
            loose_keys=not exact or bool(triggers),
            deletes_commute=not is_linked and "DELETE" not in events,
            independent=sole and exact and not (events or counts or is_linked),
            foldable=not _LEAVES_TRACE.search(created),
            # A shorter lock time-out would apply inside a trigger too, which could catch the error.
            triggers=triggers is None or not all(stays_in_row(each[2]) for each in triggers),
            alone=bool(obstacle),
            rolls_back=rolls_back,
            native_upsert=sole or bool(index and not counts and "INSERT" not in events),
            loose_upsert=not sole,
            key_index=index,
            warning=warning,
        )

    def _is_exact(self, spelled: str | bytes, collation: str | None) -> bool:
        """Whether two checked values of a key column are equal only if they are equal in Python."""
        text = spelled.decode() if isinstance(spelled, bytes) else spelled
        if collation:  # CHAR drops trailing spaces, and most collations ignore them.
            return collation.endswith(("_nopad_bin", "_0900_bin")) and not text.startswith("char")
        return _type(text).kind not in ("float32", "float64", "json", "other")

    def _only_appends(self, table: TableName, timing: str, body: str | None) -> bool:
        """Whether a trigger seems at most to insert rows, which a rollback would remove."""
        targets, schema = appended_tables(timing, body), table.schema or self._database
        if targets is None or not all(map(self._is_built_in, called_names(body))):
            return False
        return all(self.query(_IS_INNODB, each.schema or schema, each.name) for each in targets)

    def _is_built_in(self, name: str) -> bool:
        """Ask the parser, because the catalog hides the stored functions that the user can't call."""
        try:
            if name.isidentifier():
                self.query(f"SELECT {name}(1 AS a) LIMIT 0")
        except self.error as error:
            if is_transient(error):
                raise
            return error.args[0] in _BUILT_IN
        return False

    def _triggers(self, table: TableName) -> list[tuple[str, str, str | None]] | None:
        """Return the event, timing and body of each trigger, or None if they may be hidden.

        The server shows triggers only to a user with the privilege. A session may not have what
        was granted after it began, so the privilege must have been there from the start.
        """
        schema = table.schema or self._database
        if (found := self.query(_TRIGGERS, schema, table.name)) or self._first_grants is None:
            return found
        grants = self._first_grants, self._grants() or ()
        return [] if all(grants_trigger(each, schema, table.name) for each in grants) else None

    def _grants(self) -> list[str] | None:
        """Return the user's grants, with those of its roles. None if the server checks none."""
        try:
            return [row[0] for row in self.query("SHOW GRANTS")]
        except self.error as error:
            if is_transient(error):
                raise
            return None if error.args[0] == _NO_GRANT_TABLES else []

    def _is_linked(self, table: TableName) -> bool:
        """Whether a foreign key involves the table."""
        schema = table.schema or self._database
        known = self._linked.get(schema)
        if known is None or monotonic_ms() - known[0] > _LINKS_MS:
            names = {name.lower() for row in self.query(_REFERENCES, schema) for name in row}
            known = self._linked[schema] = monotonic_ms(), names
        return table.name.lower() in known[1]

    def versions(self, tables: Sequence[TableName]) -> list[object]:
        """Return each table's CREATE statement, because the server keeps no version of a table."""
        return list(map(self._version, tables))

    def _version(self, table: TableName) -> object:
        try:
            created = self.query(f"SHOW CREATE TABLE {self.quote(table)}")[0][1]
        except self.error as error:
            if error.args[0] == _NO_SUCH_TABLE:
                return None
            raise
        if not created.startswith("CREATE TABLE"):  # a view's statement has no types
            return created, self.columns(table)
        created = re.sub(r" AUTO_INCREMENT=\d+", "", created)
        return created, self._triggers(table), self._is_linked(table)

    def stamps(self, tables: Sequence[TableName]) -> Sequence[object]:
        """Run an empty prepared query of each table, and count the session's re-preparations.

        The server prepares a statement again if its table's definition or triggers have changed.
        Other servers that speak this protocol, and proxies, may not count. They get no stamps.
        """
        if steps := [f"EXECUTE {name};" for name in map(self._probe, tables) if name]:
            if self._recent_mariadb:
                steps = [f"BEGIN NOT ATOMIC {' '.join(steps)} END"]
            with self._unless_refused():
                for step in steps:
                    self.execute(step)
                counts = dict(self.query("SHOW SESSION STATUS LIKE 'Com_stmt_%%prepare'"))
                count = counts.get("Com_stmt_reprepare")
                if count and counts.get("Com_stmt_prepare", "0") != "0":
                    return [self._probes.get(t) and (count, self._is_linked(t)) for t in tables]
        return super().stamps(tables)

    def _probe(self, table: TableName) -> str | None:
        if table not in self._probes and len(self._probes) < _MAX_PROBES:
            name, prepared = f"barnabas_{len(self._probes)}", None
            with self._unless_refused():
                query = f"DO (SELECT 1 FROM {self.quote(table) % ()} WHERE false)"
                self.execute(f"PREPARE {name} FROM %s", [query])
                prepared = name
            self._probes[table] = prepared
        return self._probes.get(table)

    @contextmanager
    def _unless_refused(self) -> Iterator[None]:
        """Leave the block at a permanent error, such as a missing table or SELECT privilege."""
        try:
            yield
        except self.error as error:
            if is_transient(error):
                raise

    def prepare_writes(self) -> None:
        """Read the session's variables and grants."""
        found = dict(self.query(_VARIABLES))
        # With binlog_format=STATEMENT, the server refuses writes under READ COMMITTED.
        self._may_relax_isolation = found.pop("binlog_format", "") != "STATEMENT"
        self._own_variables = {name: int(v) if v.isdecimal() else v for name, v in found.items()}
        self._first_grants = self._grants() if self._hides_triggers else None

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Run a transaction with the server's own lock waits and isolation."""
        self._change_variables({})
        with super().transaction():
            yield

    def write_transaction(self, traits: Traits, *, patient: bool) -> AbstractContextManager[None]:
        """Wait as briefly as possible, because InnoDB picks a deadlock's victim at once.

        MySQL's shortest wait is a second. Under READ COMMITTED, looking for an absent row locks no
        gap, into which another task may insert. A trigger then also reads current rows, as it would
        in a transaction of its own.
        """
        changed: dict[str, object] = {}
        for name in self._own_variables:
            if name.endswith("timeout") and not (patient or traits.triggers):
                changed[name] = 0 if self._recent_mariadb else 1
            elif name.endswith("isolation") and self._may_relax_isolation and not traits.alone:
                changed[name] = "READ-COMMITTED"
        self._change_variables(changed)
        return super().transaction()

    def _change_variables(self, changed: dict[str, object]) -> None:
        if changed != self._changed:
            values = self._own_variables | changed
            self.execute(f"SET {', '.join(f'{name} = %s' for name in values)}", [*values.values()])
            self._changed = changed

    def locks_ahead(self, traits: Traits) -> bool:
        """See `Dialect`. That is so unless the lock time-out can be set to 0.

        Only recent MariaDB allows 0, and the time-out is left alone for tables with triggers.
        """
        waits = traits.triggers or not self._recent_mariadb
        return waits and self._may_relax_isolation and not traits.alone and bool(traits.key_index)

    def lock_rows(self, table: str, where: str, values: Sequence[Any]) -> None:
        """Lock the rows, unless the server lacks NOWAIT or the user may not read them."""
        with self._unless_refused():
            self.query(f"SELECT count(*) FROM {table} WHERE {where} FOR UPDATE NOWAIT", *values)

    def delete_from(self, table: TableName, traits: Traits) -> str:
        """Name the key's index. MySQL would scan a small table, and wait for all its rows."""
        names = table.name, traits.key_index or ""
        if not all(re.fullmatch(r"[\w.$ -]+", each) for each in names):
            # A name with other characters, such as `*/`, could end the hint's comment.
            return super().delete_from(table, traits)
        return f"DELETE /*+ INDEX({' '.join(map(self.quote, names))}) */ FROM {self.quote(table)}"

    def check_rights(self, table: TableName, rights: Sequence[str]) -> None:
        """Check the DELETE privilege by running EXPLAIN DELETE, which needs the same privilege."""
        if "DELETE" in rights:
            self.execute(f"EXPLAIN DELETE FROM {self.quote(table)} WHERE false")

    def follow_server_zone(self) -> None:
        """Set the session's time zone to the server's current UTC offset.

        The offset changes with daylight saving time, so the sink calls this for each write.
        """
        minutes = self.query(_ZONE_OFFSET)[0][0]
        minutes = minutes if minutes in _ZONE_MINUTES else 0
        if minutes != self._zone_minutes:
            offset = "{}{:02}:{:02}".format("-" if minutes < 0 else "+", *divmod(abs(minutes), 60))
            self.execute("SET time_zone = %s", [offset])
            self._zone_minutes = minutes

    def definition(self, column: Column) -> str:
        """Return a column's definition, with the comment that marks it as created by the sink."""
        return f"{super().definition(column)} COMMENT '{OURS}'"

    def widen(self, table: TableName, old: Column, new: Column) -> None:
        """Check that every stored value fits the new type, and then change the column's type."""
        name, source = self.quote(old.name), self.quote(table)
        with closing(self.stream(f"SELECT {name} FROM {source}", ())) as cursor:
            while rows := cursor.fetchmany(10_000):
                try:
                    converted(None, new.type, [row[0] for row in rows])
                except MISFITS:
                    raise cannot_widen(old, new) from None
        self.execute(f"ALTER TABLE {source} MODIFY COLUMN {self.definition(new)}")

    def on_conflict(self, key: Sequence[str], others: Sequence[str], traits: Traits) -> str:
        """Return the ON DUPLICATE KEY UPDATE clause, which fails at a row with another key."""
        changed = [f"{name} = VALUES({name})" for name in others or key]
        if traits.loose_upsert:
            # Fail if the matched row has another key. An expression can't raise an error, so this
            # overflows the largest integer, ~0. The plain assignment still follows, in case IF
            # converts the value.
            same, name = " AND ".join(f"{n} <=> VALUES({n})" for n in key), (others or key)[0]
            changed.insert(0, f"{name} = IF(~0 + (NOT ({same})), VALUES({name}), NULL)")
        return f"ON DUPLICATE KEY UPDATE {', '.join(changed)}"

    def is_about_row(self, error: Exception) -> bool:
        """Blame the row for any server error that is neither transient nor in `_NOT_THE_ROW`."""
        code = error.args[0] if error.args else None
        is_client = not isinstance(code, int) or 2000 <= code < 3000
        return not (is_client or is_transient(error) or code in _NOT_THE_ROW)

    def query_columns(self, query: str) -> list[Column]:
        """Return a query's columns, found by running it with LIMIT 0."""
        with closing(self.driver.cursor()) as cursor:
            self._send(cursor, f"SELECT * FROM ({query}\n) q LIMIT 0", ())
            # `cursor.description` lacks the character sets.
            fields = cursor._result.fields
        columns = []
        for each in fields:
            spelled = "longblob" if each.charsetnr == _BINARY_CHARSET else "longtext"
            if each.type_code in _DECIMAL_CODES:
                spelled = f"decimal({min(each.length, 65)}, {each.scale})"
            elif each.type_code in (6, 245):  # NULL and JSON
                spelled = "longtext"
            columns.append(Column(each.name, _type(_BY_CODE.get(each.type_code, spelled))))
        return columns

    def selected(self, column: Column) -> str:
        """Return the expression that selects a column.

        FLOAT and BIT columns are converted by adding zero. Otherwise a FLOAT would arrive with only
        six digits, and a BIT as bytes.
        """
        name = self.quote(column.name)
        if column.type.kind == "float32":
            return f"{name} + 0e0"
        return f"{name} + 0" if column.type.name.startswith("bit") else name

    def stream(self, statement: str, values: Sequence[Any]) -> Cursor:
        """Start a query with an unbuffered cursor."""
        cursor = self.driver.cursor(require("pymysql.cursors", "mysql").SSCursor)
        self._send(cursor, statement, values)
        return cursor  # type: ignore[no-any-return]

    def now(self) -> Timestamp:
        """Return the server's current time."""
        return Timestamp.parse(self.query("SELECT utc_timestamp(6)")[0][0] + "Z")

    def open_writers(self, source: str, *, future: bool) -> dict[str, str] | None:
        """Find the writers of all tables in InnoDB's status, which needs the privilege PROCESS.

        `information_schema.innodb_trx` won't do: it is a cache that frequent reads keep stale.
        """
        del source, future
        self.driver.use_unicode = False  # the status quotes statements, which may hold any bytes
        try:
            status: bytes = self.query("SHOW ENGINE INNODB STATUS")[0][2]
        except self.error as error:
            if is_transient(error):
                raise
            return None
        finally:
            self.driver.use_unicode = True
        if b"\n... truncated...\n" in status:
            raise Unavailable("the server has too many open transactions to list them")
        # A transaction that only reads has a memory address in place of an id.
        ids = map(int, re.findall(rb"(?m)^---TRANSACTION (\d+), (?!not started)", status))
        return {str(each): f"transaction {each}" for each in ids if 0 < each < 1 << 48}

    def server_time(self, at: Timestamp) -> Timestamp | None:
        """Convert an instant to local time in the server's global time zone."""
        text = self.query("SELECT convert_tz(%s, '+00:00', @@global.time_zone)", at)[0][0]
        return Timestamp.parse(text) if text else None

    def from_server_time(self, wall: Timestamp) -> Timestamp:
        """Convert a local time in the server's global time zone to an instant."""
        text = self.query("SELECT convert_tz(%s, @@global.time_zone, '+00:00')", wall)[0][0]
        return Timestamp.parse(f"{text or wall}Z")

    def identity(self, table: TableName | None) -> str:
        """Identify the database by its name only, because a server and its replicas share no id."""
        return f"database {(table and table.schema) or self.query('SELECT database()')[0][0]}"

    def next_number(self, table: TableName, column: str) -> int | None:
        """Return the table's next AUTO_INCREMENT value, or None if `column` is not that column.

        It is read from SHOW CREATE TABLE, because information_schema may return a cached value.
        """
        created = self.query(f"SHOW CREATE TABLE {self.quote(table)}")[0][1]
        if not re.search(rf"\n  {re.escape(self.quote(column) % ())} .* AUTO_INCREMENT", created):
            return None
        found = re.search(r"\n\).* AUTO_INCREMENT=(\d+)", created)
        return int(found[1]) if found else 1
