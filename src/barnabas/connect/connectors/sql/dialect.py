"""The interface to what differs between databases: catalogs, types, statements and error codes.

Statements go straight to the driver, because SQLAlchemy's types would convert values on the way. A
"checked value" is one that `exact.values` has already converted for its column.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Any, ClassVar, Final, Literal, NamedTuple, Protocol

from barnabas.connect.connectors.exact.tables import Column
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.sql.failures import explain
from barnabas.connect.temporal import Timestamp

_PLAIN: Final = frozenset((int, str, bool, bytes, type(None)))
IS_VIEW: Final = "it is no ordinary table, and may hide triggers. Name the table behind it"


class TableName(NamedTuple):
    """A table's name. Without a `schema`, the table is in the connection's default schema."""

    schema: str | None
    name: str

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}" if self.schema else self.name


class Traits(NamedTuple):
    """What is known about a table that limits how its changes are combined (see `combining.py`)."""

    obstacle: str | None = None
    """Why each change needs its own statement, and what would remove that need."""
    repeats_keys: bool = False
    """An upsert statement may have a key several times. It applies its rows in order, and no history
    needs a time for each.
    """
    loose_keys: bool = False
    """Texts that differ may be one key, and the database does not refuse a statement with both."""
    deletes_commute: bool = False
    """No trigger or foreign key notices the order of consecutive deletes."""
    independent: bool = False
    """Rows with different keys don't affect each other, so their order does not matter. That is not
    so if keys that differ in Python may be equal in the database.
    """
    foldable: bool = False
    """An upsert may be skipped if a later change replaces its row. That holds if only NOT NULL can
    refuse a checked row, and a replaced row leaves no trace.
    """
    triggers: bool = False
    """A write may run users' code, which could notice the settings of the sink's session."""
    parses_times: bool = False
    """A column parses text by the session's settings, as a range of timestamps does."""
    shows_zone: bool = False
    """A default or a trigger may store local time, in a session that lacks the server's zone."""
    alone: bool = False
    """Each change needs a separate transaction."""
    rolls_back: bool = True
    native_upsert: bool = True
    """The database's upsert statement can be used."""
    loose_upsert: bool = False
    """The upsert statement also matches rows by other unique indexes, so it needs a guard."""
    key_index: str | None = None
    """The index of the key, for a database that may scan the table unless it is told to use it."""
    secured: bool = False
    """Row security can make a delete or an update skip a row without an error."""
    checks_late: Literal["writes", "deletes"] | None = None
    """Which changes a constraint checks only at the end of the transaction.

    Whether one of them passes then depends on the changes that are committed together with it.
    """
    warning: str | None = None


class Violation(NamedTuple):
    """The kind of constraint that a row has violated. `column` is set only for NOT NULL."""

    kind: Literal["not null", "foreign key", "unique", "check"]
    column: str = ""


class Cursor(Protocol):
    """The part of a driver's cursor that reads rows."""

    def fetchmany(self, size: int, /) -> Sequence[Sequence[Any]]:
        """Return up to `size` further rows."""

    def close(self) -> None:
        """Discard the remaining rows."""


class Dialect:
    """One connection to a database. Each database has a subclass.

    In statements, write `mark` for each value, and pass names through `quote`.
    """

    name: ClassVar[str]
    mark: ClassVar[str] = "%s"
    max_name_bytes: ClassVar[int] = 999
    max_values: ClassVar[int] = 1_000_000
    case_sensitive: ClassVar[bool] = False
    insert_option: ClassVar[str] = ""
    no_foreign_keys: ClassVar[str] = "PRAGMA foreign_keys = OFF"
    """The statement that suspends foreign keys."""

    def __init__(self, connection: Any) -> None:
        """`connection` is an SQLAlchemy connection."""
        self.connection = connection
        self.driver = connection.connection.driver_connection
        self.error: type[Exception] = connection.dialect.loaded_dbapi.Error

    def close(self) -> None:
        """Disconnect; the connection may be broken already."""
        with suppress(Exception):
            self.connection.invalidate()
            self.connection.close()

    @contextmanager
    def explained(self) -> Iterator[None]:
        """Turn the driver's errors into `Unavailable`, which restarts the task, or `ConnectError`."""
        try:
            yield
        except self.error as error:
            raise explain(error) from None

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Commit at the end of the block, or roll back if it raises."""
        try:
            yield
            self.driver.commit()
        except BaseException:
            with suppress(self.error):
                self.driver.rollback()
            raise

    def text(self, sql: str) -> str:
        """Escape SQL from elsewhere, such as a user's query, for use inside a statement."""
        return sql.replace("%", "%%") if self.mark == "%s" else sql

    def quote(self, name: str | TableName) -> str:
        """Quote any text, or a table's name, as an identifier."""
        if isinstance(name, TableName):
            return ".".join(self.quote(part) for part in name if part)
        return self.text('"' + name.replace('"', '""') + '"')

    def _send(self, cursor: Any, statement: str, values: Sequence[Any]) -> None:
        if values:
            cursor.execute(statement, self.bound_all(values))
        else:
            cursor.execute(statement % () if self.mark == "%s" else statement)

    def execute(self, statement: str, values: Sequence[Any] = ()) -> int:
        """Run a statement. Returns how many rows it matched."""
        with closing(self.driver.cursor()) as cursor:
            self._send(cursor, statement, values)
            return int(cursor.rowcount)

    def query(self, statement: str, *values: Any) -> list[Any]:
        """Run a query, and return all its rows."""
        with closing(self.driver.cursor()) as cursor:
            self._send(cursor, statement, values)
            return list(cursor.fetchall())

    def bound_all(self, values: Sequence[Any]) -> tuple[Any, ...]:
        """Convert values for the driver, with `bound` for those that are not of a plain type."""
        return tuple([value if type(value) in _PLAIN else self.bound(value) for value in values])

    def bound(self, value: Any) -> Any:
        """Convert a checked value to what the driver must receive."""
        raise NotImplementedError

    def columns(self, table: TableName) -> list[Column] | None:
        """Return a table's columns, or None if there is no such table."""
        raise NotImplementedError

    # The sink uses the methods below.

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the type of the column to create for values of `kind`.

        The result's `name` is the SQL to write in CREATE TABLE.
        """
        raise NotImplementedError

    def named_type(self, spelled: str) -> Type:
        """Return the type for an SQL type name, as `java_tables` writes it."""
        raise NotImplementedError

    def literal(self, kind: Type, value: Any) -> str:
        """Format a checked value as a literal, because a DEFAULT clause takes no parameters."""
        raise NotImplementedError

    def broken_rule(self, error: Exception) -> Violation | None:
        """Return the constraint violation that a write's error reports, or None if it reports none."""
        raise NotImplementedError

    def traits(self, table: TableName, key: Sequence[str]) -> Traits:
        """Return the table's traits, for changes that have these key columns."""
        raise NotImplementedError

    def versions(self, tables: Sequence[TableName]) -> list[object]:
        """Return a value for each table that changes whenever its `columns` or `traits` do."""
        raise NotImplementedError

    def stamps(self, tables: Sequence[TableName]) -> Sequence[object]:
        """Return a value for each table that changes with its version, without a catalog query.

        A stamp may also change for no reason. It is None if only `versions` can tell.
        """
        return [None] * len(tables)

    def prepare_writes(self) -> None:
        """Make a new connection ready for the sink."""

    def write_transaction(self, traits: Traits, *, patient: bool) -> AbstractContextManager[None]:
        """Run a transaction that writes tables with these traits. Only the first may have `triggers`.

        Unless `patient`, it gives up on a lock early, so as not to cause a deadlock. It does that
        in no way that a trigger can catch.
        """
        del traits, patient
        return self.transaction()

    def locks_ahead(self, traits: Traits) -> bool:
        """Whether a transaction can avoid waiting for rows only by calling `lock_rows` first."""
        del traits
        return False

    def lock_rows(self, table: str, where: str, values: Sequence[Any]) -> None:
        """Lock rows by their keys, and fail at once if another transaction holds one."""
        raise NotImplementedError

    def delete_from(self, table: TableName, traits: Traits) -> str:
        """Return the start of a DELETE by key."""
        del traits
        return f"DELETE FROM {self.quote(table)}"

    def check_rights(self, table: TableName, rights: Sequence[str]) -> None:
        """Raise `ConnectError` if the user lacks one of `rights`, such as INSERT, on a table."""

    def suspend_foreign_keys(self) -> None:
        """Turn off foreign key checks for this connection's later writes. Other clients keep them."""
        self.execute(self.no_foreign_keys)

    def follow_server_zone(self) -> None:
        """Give the session the local time of the server's other clients, unless it has `db.timezone`."""

    def other_zone(self) -> str | None:
        """Return the server's time zone if its clock differs from the session's. See `shows_zone`."""

    def lock(self, table: TableName) -> None:
        """Keep other tasks from changing the table's columns until the transaction ends."""

    def definition(self, column: Column) -> str:
        """Return the definition of a new column, for CREATE TABLE or ADD COLUMN."""
        return f"{self.quote(column.name)} {column.type.name}"

    def claim(self, table: TableName, column: Column) -> None:
        """Mark a new column as created by the sink, if `definition` can't include that mark."""

    def widen(self, table: TableName, old: Column, new: Column) -> None:
        """Change a column's type. Raises `DataError` if a value would change."""
        raise NotImplementedError

    def on_conflict(self, key: Sequence[str], others: Sequence[str], traits: Traits) -> str:
        """Return the clause that makes an INSERT an upsert. The names must already be quoted."""
        del traits
        changed = ", ".join(f"{name} = excluded.{name}" for name in others)
        return (
            f"ON CONFLICT ({', '.join(key)}) DO {f'UPDATE SET {changed}' if others else 'NOTHING'}"
        )

    def is_about_row(self, error: Exception) -> bool:
        """Return whether a write failed because of a row, rather than the table or the server."""
        raise NotImplementedError

    # The source uses the methods below.

    def read_columns(self, table: TableName) -> list[Column] | None:
        """Return a table's columns, with the types in which the source reads their values."""
        return self.columns(table)

    def query_columns(self, query: str) -> list[Column]:
        """Return the columns of a SELECT statement's result."""
        raise NotImplementedError

    def selected(self, column: Column) -> str:
        """Return the expression that selects a column."""
        return self.quote(column.name)

    def stream(self, statement: str, values: Sequence[Any]) -> Cursor:
        """Start a query, and return a cursor over its rows.

        Booleans, integers, floats and bytes arrive as Python values. Everything else arrives as
        text.
        """
        raise NotImplementedError

    def comparable(self, stamp: str) -> str:
        """Wrap a timestamp expression, if necessary, so that it compares in order of time."""
        return stamp

    def now(self) -> Timestamp:
        """Return the current time by the database's clock."""
        raise NotImplementedError

    def open_writers(self, source: str, *, future: bool) -> dict[str, str] | None:
        """Return the open transactions that may have written to `source`, a table or a subquery.

        The result maps an id that lasts as long as each transaction to a description. It is None if
        the database won't tell. `future` adds the transactions that could still write rows with the
        time at which they began.
        """

    def server_time(self, at: Timestamp) -> Timestamp | None:
        """Convert an instant to local time in the server's zone. None if there is no server."""

    def is_named(self, name: str) -> bool:
        """Return whether `name` is the name of the connected database."""
        return bool(name == self.connection.engine.url.database)

    def identity(self, table: TableName | None) -> str:
        """Return a text that distinguishes this database, and this table in it, from others.

        Offsets store it, so that a position is not applied to different data.
        """
        raise NotImplementedError

    def was_upgraded(self, before: str, now: str) -> bool:
        """Return whether two identities differ only because the database was upgraded in place.

        Each argument is a text that ends in a result of `identity`.
        """
        del before, now
        return False

    def next_number(self, table: TableName, column: str) -> int | None:
        """Return the next value of an auto-incrementing column, or None for any other column."""
        raise NotImplementedError
