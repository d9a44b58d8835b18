"""Applies changes, whose values are already checked, to the tables of an SQL database.

The result must be the same as if the changes had been applied one at a time; `combining.py` says
which may share a statement. If the database refuses a transaction, it is split until the bad rows
are isolated. Those are reported, and all others are written.

A transaction is also split if it has to wait for a lock, or times out. Only a single change waits
for as long as it takes. It holds no other row meanwhile, so it can't deadlock with an application,
whose transaction the database might abort.

A transaction is committed only if the task still has its partitions. That is checked while the rows
are locked, so a task that takes them over later also writes later.

Descriptions of tables are cached. No row is committed or reported before its table's version has
been compared with the description's. The comparison is a transaction's last statement, when its
locks keep the tables from changing. If it fails, the transaction is rolled back, and the sink
converts the remaining records again. Versions come from the catalog, so a write of good rows skips
the tables whose stamp (see `Dialect.stamps`) is the same as at their last comparison.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from itertools import groupby
from typing import Any, Final, NamedTuple, TypeAlias

from barnabas.connect.connector import BulkSink
from barnabas.connect.connectors.exact.adjustments import Adjustments
from barnabas.connect.connectors.exact.orphans import Orphans
from barnabas.connect.connectors.exact.rows import COORDINATES
from barnabas.connect.connectors.exact.tables import (
    Alteration,
    Change,
    Column,
    Evolution,
    Refusal,
    Table,
    refused_by_constraint,
)
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.connectors.exact.values import MISFITS, converter
from barnabas.connect.connectors.sql.combining import runs_of
from barnabas.connect.connectors.sql.dialect import Dialect, TableName, Traits
from barnabas.connect.connectors.sql.failures import is_conflict, is_transient, reason
from barnabas.connect.connectors.sql.java_tables import Vendor, java_column
from barnabas.connect.errors import ConnectError, DataError, MismatchError
from barnabas.connect.schema import Schema
from barnabas.host.clock import monotonic_ms
from barnabas.wire.partitions import TopicPartition

_KEYS_PER_STATEMENT: Final = 500
_HOLD_MS: Final = 250
"""A transaction that writes row by row is committed after this long, to release its locks."""
_Part: TypeAlias = list[Change | Refusal]


@dataclass(frozen=True, kw_only=True)
class WriterOptions:
    """The parts of the sink's config that affect its statements."""

    evolution: Evolution
    adjustments: Adjustments
    rows: int
    """The most rows in one statement."""
    fold: bool
    """Whether the names of tables and new columns are folded to lower case."""
    vendor: Vendor | None
    """The Java sink whose table definitions are imitated, or None."""
    checks_foreign_keys: bool
    tolerant: bool
    """Whether the task goes on after a bad record."""
    names_zone: bool
    """Whether the config sets `db.timezone`."""


class TableChanged(Exception):
    """A table no longer matches its description. Load the records after `Writer.settled` again."""


class _Description(NamedTuple):
    version: object
    table: Table
    traits: dict[tuple[str, ...], Traits]
    """The table's traits, by the key columns of the changes."""
    stamp: object = None


class _MissingColumn(MismatchError):
    """A row lacks a column that is NOT NULL and has no default."""


class _Failed(Exception):
    """A transaction was rolled back for a bad row or, without an `error`, for a lock or time-out.

    `culprit` is the change at which that happened, if it is known.
    """

    def __init__(self, error: DataError | None, culprit: Change | None) -> None:
        self.error, self.culprit = error, culprit


class Writer:
    """Implements `exact.tables.Target` for an SQL database.

    Its methods take the table names that `register` returns.
    """

    def __init__(self, dialect: Dialect, sink: BulkSink, options: WriterOptions) -> None:
        self._db, self._sink, self._context, self._options = dialect, sink, sink.context, options
        self._evolution, self._rows, self._fold = options.evolution, options.rows, options.fold
        self.case_sensitive = dialect.case_sensitive and not options.fold
        self.orphans, self._quote = Orphans(), cache(dialect.quote)
        self._names: dict[str, TableName] = {}
        self._described: dict[str, _Description] = {}
        self._warned: set[str] = set()
        self._pending: _Part = []
        self.settled: Change | Refusal | None = None
        """The last record that was committed or reported as bad. All earlier ones were too."""

    def reconnected(self, dialect: Dialect) -> None:
        """Go on with a new connection, which may be to another server."""
        self._db = dialect
        self._described.clear()

    def discard(self) -> None:
        """Drop the changes that a failed write has left pending."""
        self._pending = []

    def register(self, table: TableName) -> str:
        """Return the name by which the other methods refer to a table.

        Raises `DataError` if the name is not valid in this database.
        """
        if self._fold:
            table = TableName(table.schema and table.schema.lower(), table.name.lower())
        # Truncate a long name, as PostgreSQL does for a Java sink.
        if self._options.vendor and self._db.name == "postgresql":
            table = table._replace(name=table.name.encode()[:63].decode(errors="ignore"))
        self._check_name(table.name)
        self._names[str(table)] = table
        return str(table)

    def _check_name(self, name: str) -> None:
        if "\0" in name or not 0 < len(name.encode(errors="replace")) <= self._db.max_name_bytes:
            raise MismatchError(f"the database can't have the name {name[:80]!r}")

    def check(self, table: str, rights: Sequence[str]) -> None:
        """Raise `ConnectError` for a missing privilege, or a table that may not be created."""
        if self._read(table) is not None:
            with self._db.transaction():
                self._db.check_rights(self._names[table], rights)
        else:
            self._evolution.check_create(table)

    def describe(self, table: str) -> Table | None:
        """Return the table's columns, or None if the table does not exist."""
        if table not in self._described:
            # The version is read first, so that a change between the two reads is noticed later.
            with self._db.transaction():
                (version,) = self._db.versions([self._names[table]])
                columns = self._db.columns(self._names[table])
            if columns is None:
                return None
            self._described[table] = _Description(version, Table(columns, self.case_sensitive), {})
        return self._described[table].table

    def _verify(self, tables: Iterable[str], *, by_stamps: bool = False) -> None:
        """Drop the outdated descriptions of these tables, and raise `TableChanged` if there are any."""
        known = [each for each in dict.fromkeys(tables) if each in self._described]
        stamps: dict[str, object] = {}
        if by_stamps and known:
            found = self._db.stamps([self._names[each] for each in known])
            stamps = dict(zip(known, found, strict=True))
            known = [t for t in known if stamps[t] is None or stamps[t] != self._described[t].stamp]
        versions = self._db.versions([self._names[each] for each in known]) if known else []
        for table, version in zip(known, versions, strict=True):
            if version != self._described[table].version:
                del self._described[table]
            elif stamps:
                self._described[table] = self._described[table]._replace(stamp=stamps[table])
        if not all(table in self._described for table in known):
            raise TableChanged

    def _read(self, table: str) -> Table | None:
        with self._db.transaction():
            columns = self._db.columns(self._names[table])
        return None if columns is None else Table(columns, self.case_sensitive)

    def last_offset(self, table: str, fields: Sequence[str], name: TopicPartition) -> int | None:
        """Return the highest offset that a table has for a partition, or None if that is unknown.

        `fields` names the columns for topic, partition and offset. The query fails for a user who
        may only insert. In that case the primary key still refuses a reused offset.
        """
        db, described = self._db, self._read(table)
        found = (
            [db.quote(c.name) for c in described.match(fields).values() if c] if described else []
        )
        if len(found) < 3:
            return None
        where = f"{found[0]} = {db.mark} AND {found[1]} = {db.mark}"
        query = f"SELECT max({found[2]}) FROM {db.quote(self._names[table])} WHERE {where}"
        try:
            with db.transaction():
                last = db.query(query, *name)[0][0]
        except db.error as error:
            if is_transient(error):
                raise
            return None
        return None if last is None else int(last)

    def stored(self, kind: Type, *, key: bool) -> Type:
        """Return the type of the column that would be created for values of `kind`."""
        return self._db.stored(kind, key=key)

    def java_type(self, schema: Schema | None, value: Any, *, key: bool) -> Type | None:
        """Return the type that the imitated Java sink would create, or None if there is none."""
        del value
        vendor = self._options.vendor
        spelled = vendor and schema and java_column(vendor, self._db.name, schema, key=key)
        return self._db.named_type(spelled) if spelled else None

    def _definition(self, column: Column, *, new_table: bool) -> str:
        """Return a column's definition.

        When a Java sink is imitated, it includes the field's default, and NOT NULL for a required
        field.
        """
        text, schema, vendor = self._db.definition(column), column.schema, self._options.vendor
        if vendor is None or schema is None:
            return text
        default = ""
        if schema.default is not None:
            # A default that does not fit the column is left out. An example is 1970-01-01, which
            # Debezium sends as the default of a column with DEFAULT now().
            with suppress(*MISFITS):
                value = converter(schema, column.type)(schema.default)
                default = f" DEFAULT {self._db.literal(column.type, value)}"
        required = not schema.optional and (vendor == "debezium" if default else new_table)
        return text + default + (" NOT NULL" if required else "")

    def alter(self, table: str, alteration: Alteration) -> None:
        """Create a table, or add and widen its columns.

        It is no error if another task has just added the same columns.
        """
        db, name = self._db, self._names[table]
        self.commit()
        try:
            with db.transaction():
                db.lock(name)
                self._verify([table])
                self._alter(name, alteration)
        except db.error as error:
            if is_transient(error):
                raise
            if not db.is_about_row(error):
                raise ConnectError(
                    f"the table {table} can't be changed: {reason(error)}. Create it yourself, or "
                    "name another in table.name.format"
                ) from None
            now = self._read(table)
            if (
                alteration.widened
                or not now
                or None in now.match(c.name for c in alteration.added).values()
            ):
                raise MismatchError(
                    f"the table {table} can't be changed: {reason(error)}"
                ) from None
        self._described.pop(table, None)

    def _alter(self, table: TableName, alteration: Alteration) -> None:
        db, spell = self._db, str.lower if self._fold else str
        present = db.columns(table)
        known = {column.name: column for column in present or ()}
        added = alteration.added
        if self._options.vendor == "confluent":
            order = dict.fromkeys((*COORDINATES, *alteration.order, *(c.name for c in added)))
            added = sorted(added, key=lambda column: list(order).index(column.name))
        added = [c._replace(name=spell(c.name)) for c in added if spell(c.name) not in known]
        for column in added:
            self._check_name(column.name)
        if present is None:
            self._evolution.check_create(str(table))
            parts = [self._definition(column, new_table=True) for column in added]
            if alteration.key:
                parts.append(
                    f"PRIMARY KEY ({', '.join(db.quote(spell(n)) for n in alteration.key)})"
                )
            db.execute(f"CREATE TABLE {db.quote(table)} ({', '.join(parts)})")
        else:
            for column in added:
                if column.name in map(spell, alteration.key):
                    raise MismatchError(
                        f"the table {table} has no key column {column.name!r}; add it"
                    )
                self._evolution.check_add(str(table), column.name)
            for column in alteration.widened:
                db.widen(table, known[column.name], column)
            for column in added:
                definition = self._definition(column, new_table=False)
                db.execute(f"ALTER TABLE {db.quote(table)} ADD COLUMN {definition}")
        for column in added:
            db.claim(table, column)

    def write(self, changes: list[Change]) -> None:
        """Hold the changes until the next `commit`."""
        self._pending += changes

    def refuse(self, refusal: Refusal) -> None:
        """Have a bad record reported once the records before it are written."""
        self._pending.append(refusal)
        if not self._options.tolerant:
            self.commit()

    def commit(self) -> None:
        """Apply the pending changes, in one transaction if their tables allow that.

        Raises `TableChanged`.
        """
        pending, self._pending, by_update = self._pending, [], set[str]()
        try:
            parts, patient = self._transactions(pending)[::-1], False
            while parts:
                part, waits, patient = parts.pop(), patient, False
                self._sink.between_writes(waits)
                try:
                    count = self._attempt(part, by_update, patient=waits)
                except _Failed as failed:
                    if len(part) > 1:
                        parts += reversed(_split(part, failed.culprit))
                    elif failed.error is None:
                        parts.append(part)
                        patient = True
                    else:
                        only = part[0]
                        parts.append([Refusal(only.table, only.batch, only.at, failed.error)])
                else:
                    self._settle(part[:count])
                    parts += [part[count:]] if part[count:] else []
        except self._db.error as failure:
            if not is_transient(failure):  # a table or column may have been dropped
                with self._db.transaction():
                    self._verify(each.table for each in pending)
            raise

    def _settle(self, committed: _Part) -> None:
        for each in committed:
            if isinstance(each, Refusal):
                self._context.report(each.batch.record(each.at), each.error)
            self.settled = each

    def _transactions(self, pending: _Part) -> list[_Part]:
        """Divide the changes, so that a table with triggers shares no transaction with another."""
        strict = self._options.checks_foreign_keys and self._options.vendor is None
        parts: list[_Part] = [[]]
        for (table, key), same in groupby(pending, _destination):
            traits, group = Traits() if key is None else self._traits_of(table, key), list(same)
            late = traits.checks_late if strict else None
            size = 1 if traits.alone else _KEYS_PER_STATEMENT
            changes = [each for each in group if isinstance(each, Change)] if late else []
            if late == "writes" or any(each.action == "delete" for each in changes):
                # With a commit after each statement, a deferred constraint acts as any other does.
                size = min(size, self._rows)
                for run in runs_of(changes, traits, self._described[table].table):
                    parts += [[*run[at : at + size]] for at in range(0, len(run), size)]
                parts.append([])
            elif traits.alone or traits.triggers:
                parts += [*(group[at : at + size] for at in range(0, len(group), size)), []]
            else:
                parts[-1] += group
            if (why := traits.obstacle) and group[1:]:
                self._warn_once(f"Each record for {table} gets its own statement, as {why}.")
        return list(filter(None, parts))

    def _traits_of(self, table: str, key: tuple[str, ...]) -> Traits:
        known = self._described[table].traits
        if key not in known:
            with self._db.transaction():
                traits = self._db.traits(self._names[table], key)
                asks = traits.shows_zone and not self._options.names_zone
                zone = self._db.other_zone() if asks else None
            if self._rows == 1 or traits.obstacle:
                traits = traits._replace(independent=False, deletes_commute=False)
            known[key] = traits
            if zone:
                self._warn_once(
                    f"The server's time zone is {zone}, but the defaults and triggers of {table} and "
                    "other tables see UTC. Set db.timezone to the server's zone to change that, which "
                    "also applies to records' times in columns without a zone. Or set it to UTC.",
                    about="zone",
                )
            if traits.warning:
                self._warn_once(traits.warning)
        return known[key]

    def _warn_once(self, text: str, about: str = "") -> None:
        if (about or text) not in self._warned:
            self._warned.add(about or text)
            self._context.log.warning("%s", text)

    def _attempt(self, part: _Part, by_update: set[str], *, patient: bool) -> int:
        """Run one transaction, and return how many of the part's records it has covered.

        `by_update` collects the tables whose upsert statement has failed. Raises `_Failed`.
        """
        changes = [each for each in part if isinstance(each, Change)]
        unwritten: list[Change] = []
        traits = self._traits_for(changes[0], by_update) if changes else Traits()
        run, culprit, count, due_ms = changes, None, len(part), monotonic_ms() + _HOLD_MS
        try:
            with self._db.write_transaction(traits, patient=patient or not changes):
                if not traits.rolls_back:
                    self._verify([part[0].table], by_stamps=True)
                for traits, run in self._runs(changes, by_update):
                    # A single change can be blamed only if the changes keep their order, because
                    # only then have all earlier ones been applied.
                    culprit = None if traits.independent or run[1:] else run[0]
                    self._execute(self._names[run[0].table], traits, run, unwritten)
                    last, culprit = culprit, None
                    if last is not None and monotonic_ms() >= due_ms:
                        count, changes = (
                            _index(part, last) + 1,
                            changes[: _index(changes, last) + 1],
                        )
                        break
                if traits.rolls_back:
                    # Backwards, because MySQL keeps only a connection's last 250 tables open.
                    tables = [each.table for each in reversed(part[:count])]
                    self._verify(tables, by_stamps=len(changes) == count)
                    if not self._sink.may_check():
                        # The check would have to wait for Kafka. Roll back first, to release the
                        # locks.
                        raise _Failed(None, None)
                    self._context.check_assignment()
        except DataError as error:
            raise _Failed(error, culprit) from None
        except (ValueError, OverflowError) as error:  # raised by the driver, as for a NUL in text
            refusal = DataError(f"the database can't take the row: {reason(error)}")
            raise _Failed(refusal, culprit) from None
        except self._db.error as error:
            if changes and is_conflict(error) and not (patient or self._db.is_about_row(error)):
                raise _Failed(None, culprit) from None
            if not changes or not self._db.is_about_row(error):
                raise
            refusal = self._refusal(error, run)
            if traits.native_upsert and (traits.loose_upsert or type(refusal) is _MissingColumn):
                # The error may be false: an upsert validates its new row even if a stored row would
                # only be updated. And its guard's error says nothing useful. So retry with UPDATE.
                by_update.add(run[0].table)
                return self._attempt(part, by_update, patient=patient)
            raise _Failed(refusal, culprit) from None
        self.orphans.note(changes, unwritten, monotonic_ms())
        return count

    def _traits_for(self, change: Change, by_update: set[str]) -> Traits:
        traits = self._described[change.table].traits[change.columns[: change.key_size]]
        return traits._replace(native_upsert=False) if change.table in by_update else traits

    def _runs(
        self, changes: list[Change], by_update: set[str]
    ) -> Iterator[tuple[Traits, list[Change]]]:
        """Yield the changes of each statement. Where necessary, their rows are locked first."""
        for (table, key), same in groupby(changes, _destination):
            group, target = list(same), self._quote(self._names[table])
            traits = self._traits_for(group[0], by_update)
            if key and changes[1:] and self._db.locks_ahead(traits):
                stored = [each for each in group if each.action != "insert"]
                for where, values in self._by_keys(stored):
                    self._db.lock_rows(target, where, values)
            for run in runs_of(group, traits, self._described[table].table):
                yield traits, run

    def _by_keys(self, changes: list[Change]) -> Iterator[tuple[str, list[Any]]]:
        """Yield conditions that together match the changes' rows, each with its values.

        They avoid `(a, b) IN (...)`, for which MariaDB and SQLite may scan the table.
        """
        for at in range(0, len(changes), _KEYS_PER_STATEMENT):
            chunk, mark = changes[at : at + _KEYS_PER_STATEMENT], self._db.mark
            key = list(map(self._quote, chunk[0].columns[: chunk[0].key_size]))
            if key[1:]:
                same = " AND ".join(f"{name} = {mark}" for name in key)
                where = " OR ".join([same] * len(chunk))
            else:
                where = f"{key[0]} IN ({', '.join([mark] * len(chunk))})"
            yield where, [value for change in chunk for value in change.key]

    def _refusal(self, error: Exception, changes: list[Change]) -> DataError:
        text, rule = f"the database refuses the row: {reason(error)}", self._db.broken_rule(error)
        if rule is None:
            return DataError(text)
        if rule.kind in ("unique", "check"):
            prefix = "primary.key" if self._options.vendor == "debezium" else "pk"
            if rule.kind == "unique" and changes[0].action == "insert":
                text = f"{text.rstrip('.')}. After a crash, the sink may have written it itself"
            return refused_by_constraint(text, unique=rule.kind == "unique", key_prefix=prefix)
        if rule.kind == "foreign key":
            return MismatchError(
                f"{text}. A row can come before the row that it refers to. To load such tables, set "
                f"foreign.keys.check=false; the sink then runs {self._db.no_foreign_keys}"
            )
        if any(rule.column not in each.columns for each in changes if each.action != "delete"):
            advice = "Give the column a default, or add the field with the transform InsertField"
            return _MissingColumn(f"{text}. {advice}")
        setting = self._options.adjustments.setting_with(rule.column, ["default"])
        return MismatchError(f"{text}. To store its default or an empty value, set {setting}")

    def _execute(
        self, table: TableName, traits: Traits, run: list[Change], unwritten: list[Change]
    ) -> None:
        db, first = self._db, run[0]
        target, names = self._quote(table), list(map(self._quote, first.columns))
        key, others = names[: first.key_size], names[first.key_size :]
        insert = f"INSERT INTO {target} ({', '.join(names)}) {db.insert_option} VALUES "
        if first.action == "truncate":
            db.execute(f"DELETE FROM {target}")
        elif first.action == "delete":
            head = db.delete_from(table, traits)
            for where, values in self._by_keys(run):
                db.execute(f"{head} WHERE {where}", values)
            if traits.secured:
                self._check_absent(target, key, first)
        elif first.action == "insert":
            self._in_chunks(insert, run, "")
        elif first.action == "upsert" and traits.native_upsert:
            self._in_chunks(insert, run, f" {db.on_conflict(key, others, traits)}")
        else:
            changed = ", ".join(f"{name} = {db.mark}" for name in others or key)
            same = " AND ".join(f"{name} = {db.mark}" for name in key)
            values = [*(first.values[first.key_size :] or first.key), *first.key]
            found = db.execute(f"UPDATE {target} SET {changed} WHERE {same}", values)
            if not found and traits.secured:
                self._check_absent(target, key, first)
            if not found and first.action == "patch":
                unwritten.append(first)
            elif not found and first.action != "update":
                self._in_chunks(insert, run, "")

    def _check_absent(self, target: str, key: list[str], change: Change) -> None:
        """Check that a row which an update or delete did not match really is absent.

        Raises `DataError` if the row exists, which means that row security has blocked the change.
        """
        same = " AND ".join(f"{name} = {self._db.mark}" for name in key)
        if self._db.execute(f"SELECT FROM {target} WHERE {same}", change.key):
            raise DataError(
                f"the row security of {target} does not let the user change or delete the row; "
                "add a policy, or give the user BYPASSRLS"
            )

    def _in_chunks(self, head: str, run: list[Change], tail: str) -> None:
        width = len(run[0].columns)
        row, size = (
            f"({', '.join([self._db.mark] * width)})",
            min(self._rows, self._db.max_values // width),
        )
        for at in range(0, len(run), size):
            chunk = run[at : at + size]
            values = [value for change in chunk for value in change.values]
            self._db.execute(f"{head}{', '.join([row] * len(chunk))}{tail}", values)


def _destination(each: Change | Refusal) -> tuple[str, tuple[str, ...] | None]:
    return each.table, each.columns[: each.key_size] if isinstance(each, Change) else None


def _index(records: Sequence[Change | Refusal], change: Change) -> int:
    return next(at for at, each in enumerate(records) if each is change)


def _split(part: _Part, culprit: Change | None) -> list[_Part]:
    """Divide a failed transaction: around its culprit, or else between tables, or else in half."""
    if culprit is not None:
        at = _index(part, culprit)
        return list(filter(None, (part[:at], [culprit], part[at + 1 :])))
    cuts = [at for at in range(1, len(part)) if part[at].table != part[at - 1].table]
    middle = cuts[len(cuts) // 2] if cuts else len(part) // 2
    return [part[:middle], part[middle:]]
