"""Polls one table or query for new rows, and keeps the position in it.

Rows are read in the order of the mode's columns, and the position is their value in the last row
sent. Each query selects the rows after it:

  incrementing            number > last number
  timestamp               timestamp > last timestamp
  timestamp+incrementing  a later timestamp, or the same one with a higher number
  bulk                    all rows; there is no position

Four rules keep rows from being skipped:

- Several rows can share a position, so it is stored only after the last of them has been sent. The
  querier reads one row ahead to know that. After a crash, the earlier ones are repeated.
- Timestamps are read only up to the last complete second, minus `timestamp.delay.interval.ms`,
  because rows for the current second may still be written. `column_clock.py` finds that time for a
  column without a zone.
- An offset records its "identity": the columns, the database and, if it has no timestamp, the table
  that it belongs to. The task fails if the identity changes, or if the table's counter has gone
  back.
- A row can commit after one with a later position. So the querier notes a "ceiling", which is the
  current time or the highest number, and then the open writers. It reads up to that ceiling only
  when they have all ended. Writers that began later get positions above it.

Polling can't see a deleted row.
"""

import math
import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Any, Final
from zoneinfo import ZoneInfo

from barnabas.connect import forms
from barnabas.connect.config import Config, suggestion
from barnabas.connect.connector import SourceContext
from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.tables import Column
from barnabas.connect.connectors.exact.values import MISFITS, why
from barnabas.connect.connectors.sql import columns, java_columns
from barnabas.connect.connectors.sql.column_clock import ColumnClock
from barnabas.connect.connectors.sql.database import address_of, sa
from barnabas.connect.connectors.sql.dialect import Cursor, Dialect, TableName
from barnabas.connect.connectors.sql.mysql import MySql
from barnabas.connect.connectors.sql.parameters import zero_dates
from barnabas.connect.errors import ConnectError, DataError
from barnabas.connect.patterns import compile_pattern, topic_name
from barnabas.connect.records import Batch, Position, Record
from barnabas.connect.schema import Schema
from barnabas.connect.temporal import DAY_US, Timestamp
from barnabas.host.clock import monotonic_ms

IDENTITY: Final = "position_in"
"""The field of an offset that names the database, the table and the columns that it belongs to."""
MIN_SCALE: Final = "numeric.query.min.scale"
_WALL: Final = "timestamp_wall_micros"
"""The offset field that holds a column's raw local time, if no instant corresponds to it.

That happens for a time that a clock change in `db.timezone` skips.
"""
_SECOND: Final = 1_000_000
_DELAY: Final = "timestamp.delay.interval.ms"
LIMITS: Final = re.compile("limit|fetch", re.IGNORECASE)
"""Matches a `query.suffix` that may limit the number of rows."""
_FINAL_LIMIT: Final = re.compile(r"\b(limit\s+\d+|rows?\s+only)$", re.IGNORECASE)


def column_mapping(entries: Sequence[str]) -> list[tuple[re.Pattern[str], list[str]]]:
    """Parse entries of the form PATTERN:COLUMN or PATTERN:[COLUMN|COLUMN]. Raises `ValueError`."""
    parts = [entry.rpartition(":") for entry in entries]
    if not all(pattern and names for pattern, _, names in parts):
        raise ValueError("write each as TABLE_PATTERN:COLUMN or TABLE_PATTERN:[COLUMN|COLUMN]")
    return [
        (compile_pattern(p), [n.strip("[] ") for n in names.split("|")]) for p, _, names in parts
    ]


class Querier:
    """Polls one table or query.

    Its position is a timestamp (`_at`) and a number (`_number`). Either may be None.
    """

    def __init__(
        self,
        config: Config,
        context: SourceContext,
        db: Dialect,
        table: TableName | None,
        own: bool,
    ) -> None:
        """`table` is None if the setting `query` supplies the rows.

        `own` is true if the table is in the connection's default schema.
        """
        self._config, self._context, self._db, self._table = config, context, db, table
        self._zone, self._warned = ZoneInfo(config["db.timezone"]), set[str]()
        older = config["numeric.precision.mapping"] and "numeric.mapping" not in config.raw
        is_aiven = "aiven" in config["connector.class"]
        self._reading = columns.FieldSettings(
            self._zone,
            "precision_only" if older else config["numeric.mapping"],
            config["time.precision.mode"],
            config["timestamp.granularity"],
            zero_dates(address_of(config, context).url.parameters),
            config["numeric.unbounded.scale"],
            None if db.name != "postgresql" else 0 if is_aiven else 127,
            forms.SqlSource(config).drops_columns_and_digits,
        )
        self._query = db.text(config["query"].rstrip("; \n"))
        self._topic = topic_name(config["topic.prefix"] + (table.name if table else ""))
        self._cursor: Cursor | None = None
        self._due_ms = 0
        self._columns: list[Column] = []
        self._scales: dict[str, int] = {}
        self._number: int | None = None
        self._at: Timestamp | None = None
        self._ahead: list[Sequence[Any]] = []
        """The row that was read ahead from the open query, if there is one."""
        self._ceiling: Timestamp | int | None = None
        """How far the next query may read, once the `_awaited` transactions have ended."""
        self._awaited: dict[str, str] = {}
        self._noted_ms = 0
        self._from_java = False
        self._clock = ColumnClock(db, self._zone, self._has_rows_between, self._warn)
        self._version: object = None
        if config["mode"] != "bulk" and _FINAL_LIMIT.search(self._query):
            self._warn("Rows beyond its limit are never read. Move the limit to query.suffix.")
        with db.transaction():
            self._describe()
            self._resume(self._stored(own))

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            self._context.log.warning("%s: %s", self._table or "The query", text)

    def _stored(self, own: bool) -> Position:
        """Return the stored offset, or an empty one, and adopt its source partition.

        Qualified table names are looked for too, because Java's connector stores those.
        """
        table = self._table
        names: set[str] = set()
        self._partition: Position = {"query": "query"}
        if table is not None:
            self._partition = {"protocol": "1", "table": table.name if own else str(table)}
            names = {self._partition["table"], *self._names()[1:]}
        for partition, offset in self._context.offsets():
            if offset and (partition == self._partition or partition.get("table") in names):
                self._from_java = partition != self._partition
                self._partition = dict(partition)
                return offset
        return {}

    def _resume(self, stored: Mapping[str, Any]) -> None:
        if self._config["mode"] == "bulk":
            return
        if stored.get(IDENTITY, self._identity) != self._identity:
            self._check_upgrade(stored[IDENTITY])
            self._context.store(self._partition, {**stored, IDENTITY: self._identity})
        self._number, initial = stored.get("incrementing"), self._config["timestamp.initial"]
        if not stored and self._config["incrementing.initial"] != -1:
            self._number = self._config["incrementing.initial"]
        if not self._stamps:
            if stored:
                self._check_counter()
        elif _WALL in stored:
            self._at = Timestamp(stored[_WALL])
        elif "timestamp" in stored:
            at = Timestamp.from_number(stored["timestamp"], 1000, zoned=True)
            at = Timestamp(at.micros + stored.get("timestamp_nanos", 0) // 1000 % 1000, True)
            self._at = self._local(at if IDENTITY in stored else self._migrated(at))
        elif initial == -1:
            now = self._db.now()
            self._at = now if self._is_zoned else self._clock.time_at(now)
            self._context.store(self._partition, self._offset())
        elif initial:
            self._at = self._local(Timestamp(initial * 1000, True))

    def _check_upgrade(self, identity: str) -> None:
        """Raise `ConnectError` unless an upgrade of the database explains a different identity."""
        if not self._db.was_upgraded(str(identity), self._identity):
            raise self._mismatch(f"it belongs to {identity}, and this is {self._identity}")
        self._context.log.info("The database was upgraded; polling goes on from the stored offset.")

    def _migrated(self, at: Timestamp) -> Timestamp:
        """Correct the timestamp of an offset without an identity, for a MySQL TIMESTAMP column.

        In such an offset, earlier releases stored the server's local time, while Java's connector
        stores the instant. The source partition shows which of them wrote a table's offset, but not
        a query's. For a query, the earlier of the two possible times is used, which skips no rows.
        """
        if not isinstance(self._db, MySql) or not self._stamps[0].type.zoned or self._from_java:
            return at
        meant = self._db.from_server_time(at.in_zone(self._zone, zoned=False))
        return meant if self._table or meant.micros < at.micros else at

    def _check_counter(self) -> None:
        """Raise `ConnectError` if the table's counter has fallen back behind the stored position.

        A table that was emptied or restored reuses numbers, and rows with those numbers would be
        skipped.
        """
        db, table, counter = self._db, self._table, self._counter
        if table is None or counter is None or self._number is None:
            return
        following = db.next_number(table, counter.name)
        if following is not None and following <= self._number:
            highest = db.query(f"SELECT max({db.quote(counter.name)}) FROM {db.quote(table)}")[0][0]
            if highest is None or int(highest) < self._number:
                raise self._mismatch(
                    f"it is {self._number}, and the next row will have {following}"
                )

    def _mismatch(self, cause: str) -> ConnectError:
        return ConnectError(
            f"the stored offset of {self._table or 'the query'} can't be used: {cause}. Going on could "
            f"skip rows. Stop the connector, then reset its offsets to read all rows again (DELETE "
            f"/connectors/{self._context.name}/offsets), or set an offset without {IDENTITY} (PATCH)."
        )

    def _describe(self) -> None:
        """Read the current columns, so that new ones appear, and derive fields and identity."""
        config, db, table = self._config, self._db, self._table
        if table is None:
            self._columns = self._query_columns()
        elif (found := db.read_columns(table)) is None:
            raise ConnectError(f"the table {table} is gone")
        else:
            self._columns = found
        fields = [(column, self._field(column)) for column in self._columns]
        self._sent = [column for column, field in fields if field]
        self._fields = [field for _, field in fields if field]
        if not self._fields:
            raise ConnectError(
                f"{table or 'the query'} has no column to send; remove output.form=java"
            )
        names: list[str] = []
        if "timestamp" in config["mode"]:
            names = self._mapped("timestamp.columns.mapping") or config["timestamp.column.name"]
            if not names:
                raise ConnectError(f"add the table {table} to timestamp.columns.mapping")
        self._stamps = [self._column(name, required=len(names) == 1) for name in names]
        if db.name != "sqlite" and any(each.type.kind != "timestamp" for each in self._stamps):
            raise ConnectError("timestamp.column.name must name a column of dates with times")
        self._counter = self._counting_column() if "incrementing" in config["mode"] else None
        ordered = [each.name for each in (*self._stamps, self._counter) if each]
        # In the timestamp modes the identity leaves out the table, because the position stays valid
        # if the table is created again: new rows still have later timestamps. An incrementing
        # column would start again from its first number.
        place = db.identity(table if not self._stamps else None) if ordered else ""
        self._identity = f"{', '.join(ordered)} of {place}"

    def _query_columns(self) -> list[Column]:
        db = self._db
        # In SQLite, finding the type of an expression reads all rows, so do it only when the schema
        # has changed.
        if db.name == "sqlite":
            before, self._version = self._version, db.query("PRAGMA schema_version")
            if before == self._version:
                return self._columns
        elif forms.SqlSource(self._config).jdbc_types:
            return java_columns.of_query(db, self._query, db.query_columns(self._query))
        return list(map(_of_query, db.query_columns(self._query)))

    def _field(self, column: Column) -> columns.Field | None:
        if not forms.SqlSource(self._config).jdbc_types:
            return columns.field_of(column, self._reading)
        field = java_columns.field_of(column, self._reading, self._db.name)
        if field is None:
            self._warn(
                f"The column {column.name} ({column.type}) is left out, as in Java. Cast it in a "
                "query, or remove output.form=java, to send it as text."
            )
        elif column.type.precision is self._reading.scale is None and (
            scale := field.schema.parameters.get("scale")
        ):
            self._warn(
                f"The column {column.name} declares no scale, and gets {scale}. Java's connectors "
                "use 127 or 0: if the topic has another, set numeric.unbounded.scale."
            )
        return field

    def _mapped(self, setting: str) -> list[str]:
        """Return the columns that a mapping setting assigns to this table."""
        entries = column_mapping(self._config[setting])
        return next((names for p, names in entries if any(map(p.fullmatch, self._names()))), [])

    def _names(self) -> list[str]:
        """Return the table's names: TABLE, SCHEMA.TABLE and DATABASE.SCHEMA.TABLE."""
        table, connection = self._table, self._db.connection
        if table is None:
            return []
        path = f"{table.schema or connection.dialect.default_schema_name}.{table.name}"
        return [table.name, path, f"{connection.engine.url.database}.{path}"]

    def _key(self) -> list[str]:
        if self._table is None:
            return []
        inspector = sa.inspect(self._db.connection)
        key = inspector.get_pk_constraint(self._table.name, self._table.schema)
        return list(key["constrained_columns"])

    def _counting_column(self) -> Column:
        name, *_ = (
            *self._mapped("incrementing.column.mapping"),
            self._config["incrementing.column.name"],
        )
        if not name and len(key := self._key()) == 1:
            name = key[0]
        if not name:
            raise ConnectError(f"set incrementing.column.name for the table {self._table}")
        column = self._column(name, required=True)
        is_whole = column.type.kind in ("integer", "decimal") and not column.type.scale
        is_no_number = column.type.kind in ("date", "time", "timestamp", "uuid")
        if not is_whole and (self._table is not None or is_no_number):
            where = f"{self._table}." if self._table else "the query's "
            raise ConnectError(f"{where}{name} is not a whole number, so it can't increment")
        return column

    def _column(self, name: str, *, required: bool) -> Column:
        known = {each.name.lower(): each for each in self._columns}
        found = ({each.name: each for each in self._columns}).get(name) or known.get(name.lower())
        if found is None and (bare := name.rpartition(".")[2].strip('"`')) != name:
            # Configs for Java qualify a column of a join, as in `o.id`.
            return self._column(bare, required=required)
        if found is None:
            where = f"the table {self._table}" if self._table else "the query"
            raise ConnectError(f"{where} has no column {name!r}.{suggestion(name, known)}")
        checked = required and self._table and self._config["validate.non.null"]
        if checked and found.nullable and found.name not in self._key():
            raise ConnectError(
                f"{self._table}.{name} allows null, and such rows would never be read; "
                "make it NOT NULL, or set validate.non.null=false"
            )
        return found

    @property
    def _is_zoned(self) -> bool:
        return any(each.type.zoned for each in self._stamps)

    def _local(self, at: Timestamp) -> Timestamp:
        """Convert an instant to the column's form, which is local time if the column has no zone."""
        return at.in_zone(self._zone, zoned=self._is_zoned)

    def _offset(self) -> dict[str, Any]:
        offset: dict[str, Any] = {} if self._number is None else {"incrementing": self._number}
        if self._at is not None:
            instant = self._at.in_zone(self._zone, zoned=True)
            offset["timestamp"] = instant.number(1000)
            offset["timestamp_nanos"] = 0 if instant.infinite else instant.micros % _SECOND * 1000
            if self._local(instant) != self._at and not instant.infinite:
                offset[_WALL] = self._at.micros
        return offset and offset | {IDENTITY: self._identity}

    @property
    def finished(self) -> bool:
        """Whether no query is open."""
        return self._cursor is None

    def is_due(self) -> bool:
        """Return whether a query is open or the poll interval has passed."""
        return self._cursor is not None or monotonic_ms() >= self._due_ms

    def close(self) -> None:
        """End the open query."""
        cursor, self._cursor = self._cursor, None
        if cursor is not None:
            cursor.close()
            self._db.driver.rollback()

    def fetch(self) -> Batch | None:
        """Return the next batch of rows, starting a query if none is open.

        The batch is empty if only the position has moved. Returns None if there is nothing new.
        """
        config, size = self._config, self._config["batch.max.rows"]
        if self._cursor is None:
            identity = self._identity
            self._describe()
            if self._identity != identity and self._offset():
                self._check_upgrade(identity)
            # The query needs a new transaction, whose snapshot has the awaited writers' rows.
            with self._db.transaction():
                if config["mode"] != "bulk" and not self._may_read():
                    return None
            self._cursor, self._ahead = self._db.stream(*self._select()), []
        rows = [*self._ahead, *self._cursor.fetchmany(size + 1 - len(self._ahead))]
        rows, self._ahead = rows[:size], rows[size:]
        before = self._offset()
        if not self._ahead:
            self.close()
            cut_short = config["query.suffix"] and rows and config["mode"] != "bulk"
            self._ceiling = self._ceiling if cut_short else None
            self._due_ms = monotonic_ms() + (0 if cut_short else config["poll.interval.ms"])
        self._advance(rows)
        if not rows and self._offset() == before:
            return None
        schema, values = self._values(rows)
        offset = self._offset() or None
        return Batch(
            self._topic,
            values,
            value_schema=schema,
            source_partition=self._partition,
            source_offset=offset,
        )

    def _may_read(self) -> bool:
        """Note a ceiling if there is none. Return whether all rows below it are committed."""
        now, interval = monotonic_ms(), self._config["poll.interval.ms"]
        if self._ceiling is None:
            self._ceiling, self._noted_ms = self._limit() if self._stamps else self._highest(), now
            if self._ceiling is None:
                self._due_ms = now + interval
                return False
            self._awaited = self._writers()
        elif self._awaited:
            self._awaited = {k: v for k, v in self._writers().items() if k in self._awaited}
        if self._awaited and self._has_no_gap():
            self._awaited = {}
        if (waited := now - self._noted_ms) > 60_000 and self._awaited:
            names = ", ".join(sorted(set(self._awaited.values())))
            self._warn(f"New rows wait for open transactions that may add earlier ones: {names}.")
        self._due_ms = now + min(interval, waited + 20)
        return not self._awaited

    def _writers(self) -> dict[str, str]:
        # With a delay of their own, users have said how old a new row's timestamp can be.
        future = bool(self._stamps) and _DELAY not in self._config.raw
        found = self._db.open_writers(self._source(), future=future)
        if found is None and self._db.name != "sqlite" and _DELAY not in self._config.raw:
            self._warn(
                "Rows that commit late are missed, because the open writers can't be seen. Poll "
                "the primary server, with the privilege PROCESS or the right to read pg_locks."
            )
        return found or {}

    def _highest(self) -> int | None:
        """Return the highest committed number, or None if there are no new rows."""
        found = self._of_new_numbers("max(")
        return None if found is None else math.ceil(Decimal(found))

    def _has_no_gap(self) -> bool:
        """Whether every number up to the ceiling is committed, so that no writer can matter."""
        if not isinstance(self._ceiling, int) or self._number is None:
            return False
        return int(self._of_new_numbers("count(DISTINCT ")) == self._ceiling - self._number

    def _of_new_numbers(self, call: str) -> Any:
        """Return an aggregate of the new rows' numbers. `call` is its text before the argument."""
        number, where, values = self._new_numbers()
        statement = f"SELECT {call}{number}) FROM {self._source()} WHERE {' AND '.join(where)}"
        return self._db.query(statement, *values)[0][0]

    def _new_numbers(self) -> tuple[str, list[str], list[Any]]:
        """Return the incrementing column, the conditions for its new values, and their parameters."""
        assert self._counter is not None
        number, mark = self._db.quote(self._counter.name), self._db.mark
        where = [f"{number} IS NOT NULL" if self._number is None else f"{number} > {mark}"]
        values = [] if self._number is None else [self._number]
        if isinstance(self._ceiling, int):
            return number, [*where, f"{number} <= {mark}"], [*values, self._ceiling]
        return number, where, values

    def _stamp(self, text: str) -> Timestamp | None:
        try:
            return columns.stamp_of(text, self._stamps[0].type)
        except ValueError:  # a zero date, which sorts before all others
            return None

    def _advance(self, rows: Sequence[Sequence[Any]]) -> None:
        """Move the position to the last of `rows` whose position the next row does not share.

        A position may be stored only once all rows with that position are read. If the query is a
        join, even the incrementing column can have the same value in several rows.
        """
        following = tuple(self._ahead[0][-2:]) if self._ahead else None
        last = next((row for row in reversed(rows) if tuple(row[-2:]) != following), None)
        if last is not None and self._counter is not None:
            self._number = int(Decimal(last[-1]))
        if last is not None and self._stamps:
            passed = self._stamp(last[-2])
            if passed is None and self.finished:
                passed = Timestamp((types.FIRST_DAY + 1) * DAY_US, self._stamps[0].type.zoned)
            self._at = passed or self._at

    def _values(self, rows: Sequence[Sequence[Any]]) -> tuple[Schema, list[Any]]:
        fields, bad = list(self._fields), dict[int, DataError]()
        data = list[Sequence[Any]](zip(*rows, strict=True))[: len(fields)]
        for index, values in enumerate(data):
            if self._is_unbounded(self._sent[index]):
                fields[index] = self._scaled(fields[index], values)
            data[index] = _read(fields[index], values, bad)
        names = [field.name for field in fields]
        for at, error in sorted(bad.items()):
            raw = {
                n: bytes(v) if isinstance(v, memoryview) else v
                for n, v in zip(names, rows[at], strict=False)
            }
            self._context.report(Record(self._topic, raw), error)
        made = [dict(zip(names, row, strict=True)) for row in zip(*data, strict=True)]
        schema = Schema.struct(
            [field[:2] for field in fields], name=self._table and self._table.name
        )
        return schema, [row for at, row in enumerate(made) if at not in bad] if bad else made

    def _is_unbounded(self, column: Column) -> bool:
        kind, exact = column.type, self._reading.numbers == "none"
        exact = (
            exact and self._reading.scale is None and not forms.SqlSource(self._config).jdbc_types
        )
        return self._table is None and exact and kind.kind == "decimal" and kind.precision is None

    def _scaled(self, field: columns.Field, values: Sequence[str | None]) -> columns.Field:
        """Return the field for a query's NUMERIC without a declared scale, such as a sum.

        Its scale starts at `numeric.query.min.scale`, and grows only when a value needs more
        places.
        """
        # A task config from a release up to 0.2.0 lacks the setting.
        least = self._config[MIN_SCALE] if MIN_SCALE in self._config.raw else 0
        padding = "0" if least else ""
        places = (len(text.partition(".")[2].rstrip(padding)) for text in values if text)
        scale = self._scales[field.name] = max(self._scales.get(field.name, 0), least, *places)
        if scale > least:
            self._warn(
                f"The scale of {field.name} follows its values. For a fixed one, cast it in the "
                f"query, or set numeric.unbounded.scale or a higher {MIN_SCALE}."
            )
        read = columns.at_scale(scale, rounds=False) if least else Decimal
        return columns.Field(field.name, Schema.decimal(scale, optional=True), read)

    def _select(self) -> tuple[str, list[Any]]:
        """Build the statement for the rows after the position, and its parameters.

        It selects the columns to send, followed by the timestamp and the number that order the
        rows.
        """
        db, stamp, number = self._db, "NULL", "NULL"
        where, values = ["1 = 1"], list[Any]()
        if self._counter is not None:
            number, where, values = self._new_numbers()
        if self._stamps:
            stamp, bound = self._stamp_expression(), db.comparable(db.mark)
            if self._at is None:
                where, values = [f"{number} IS NOT NULL"] if self._counter else [], []
            elif self._counter is None:
                where, values = [f"{stamp} > {bound}"], [self._at]
            else:
                where = [f"({stamp} > {bound} OR ({stamp} = {bound} AND {where[0]}))"]
                values = [self._at, self._at, *values]
            where.append(f"{stamp} < {bound}")
            values.append(self._ceiling)
        listed = ", ".join(map(db.selected, self._sent))
        rows, suffix = (
            f"FROM {self._source()} WHERE {' AND '.join(where)}",
            db.text(self._config["query.suffix"]),
        )
        position = [each for each in (stamp, number) if each != "NULL"]
        if self._counter and LIMITS.search(suffix) and self._key() != [self._counter.name]:
            # Apply the limit in a subquery that selects positions, so that it can't separate rows
            # that share a position.
            named = ", ".join(f"{each} AS p{at}" for at, each in enumerate(position))
            first = f"SELECT {named} {rows} ORDER BY {'1, 2' if position[1:] else '1'} {suffix}"
            rows += f" AND ({', '.join(position)}) IN (SELECT * FROM ({first}\n) f)"
            suffix, values = "", values * 2
        places = enumerate((stamp, number), len(self._sent) + 1)
        order = ", ".join(str(at) for at, each in places if each != "NULL")
        statement = (
            f"SELECT {listed}, {stamp}, {number} {rows}{order and ' ORDER BY '}{order} {suffix}"
        )
        return statement, values

    def _source(self) -> str:
        return self._db.quote(self._table) if self._table else f"({self._query}\n) q"

    def _stamp_expression(self) -> str:
        names = ", ".join(self._db.quote(each.name) for each in self._stamps)
        return self._db.comparable(f"coalesce({names})" if self._stamps[1:] else names)

    def _has_rows_between(self, first: Timestamp, last: Timestamp) -> bool:
        db, stamp = self._db, self._stamp_expression()
        between = f"{stamp} BETWEEN {db.mark} AND {db.mark}"
        return bool(
            db.query(f"SELECT 1 FROM {self._source()} WHERE {between} LIMIT 1", first, last)
        )

    def _limit(self) -> Timestamp:
        """Return the exclusive upper bound for timestamps, rounded down to a second.

        A column without fractional seconds can still get rows for the current second.
        """
        now, delay = self._db.now(), self._config[_DELAY] * 1000
        limit = Timestamp((now.micros - delay) // _SECOND * _SECOND, True)
        return limit if self._is_zoned else self._clock.passed_at(limit, now)


def _of_query(column: Column) -> Column:
    """Widen a query's integer column to 64 bits."""
    return column._replace(type=types.INT64) if column.type.kind == "integer" else column


def _read(field: columns.Field, values: Sequence[Any], bad: dict[int, DataError]) -> Sequence[Any]:
    """Convert a column's values for its field. A row whose value does not fit is added to `bad`."""
    read = field.read
    if read is None:
        return values
    made = []
    for at, value in enumerate(values):
        try:
            made.append(None if value is None else read(value))
        except MISFITS as error:
            made.append(None)
            bad.setdefault(at, DataError(f"the column {field.name!r} can't be sent: {why(error)}"))
    return made
