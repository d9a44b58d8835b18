"""Polls tables or a query for new rows."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Final
from zoneinfo import ZoneInfo

from barnabas.connect import logical
from barnabas.connect.config import Config, Setting, suggestion
from barnabas.connect.connector import Context, Source
from barnabas.connect.connectors.sql import columns
from barnabas.connect.connectors.sql.database import (
    ACCEPTED,
    CONNECTION,
    explained,
    open_engine,
    sa,
    url_of,
)
from barnabas.connect.errors import ConfigError, ConnectError
from barnabas.connect.patterns import compile_pattern, topic_name
from barnabas.connect.records import Batch
from barnabas.connect.schema import Schema
from barnabas.host.clock import monotonic_ms

_MODES: Final = ("bulk", "incrementing", "timestamp", "timestamp+incrementing")
_SQLITE_TIME: Final = "%Y-%m-%d %H:%M:%f"


def _patterns(texts: Sequence[str]) -> list[Any]:
    return [compile_pattern(text) for text in texts]


class SqlSource(Source):
    """One query at a time is streamed in batches. Polling sees neither deletes nor late commits."""

    settings = (
        *CONNECTION,
        Setting("mode", doc="How new rows are found.", choices=_MODES),
        Setting("incrementing.column.name", "string", "", "By default the integer primary key."),
        Setting("timestamp.column.name", "list", (), "The first of these that is not null counts."),
        Setting("timestamp.initial", "long", 0, "Where to begin, in ms; -1 for now.", minimum=-1),
        Setting("timestamp.delay.interval.ms", "long", 0, "How long commits may take.", minimum=0),
        Setting("table.whitelist", "list", (), "The names of the tables to read."),
        Setting("table.blacklist", "list", (), "The names of tables to leave out."),
        Setting("table.include.list", "list", (), "Patterns of tables to read.", check=_patterns),
        Setting("table.exclude.list", "list", (), "Patterns to leave out.", check=_patterns),
        Setting("table.types", "list", ("TABLE",), "What counts.", choices=("TABLE", "VIEW")),
        Setting("schema.pattern", "string", None, "The schema; by default the connection's."),
        Setting("query", "string", "", "A SELECT to read instead of tables."),
        Setting("topic.prefix", "string", "", "Goes before a table's name; a query's whole topic."),
        Setting("poll.interval.ms", "long", 5000, "The wait between two queries.", minimum=0),
        Setting("batch.max.rows", "int", 1000, "The most rows in one batch.", minimum=1),
        Setting(
            "numeric.mapping",
            "string",
            "none",
            "best_fit uses int and float.",
            choices=("none", "best_fit"),
        ),
        Setting("validate.non.null", "boolean", True, "Refuse a mode's column that allows null."),
    )
    accepted = (*ACCEPTED, "tables", "table.poll.interval.ms")
    reconfigure_seconds = 60

    _connection: Any = None

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """The mode needs its columns."""
        url_of(config, context)
        if "timestamp" in config["mode"] and not config["timestamp.column.name"]:
            raise ConfigError("timestamp.column.name", f"is required with mode={config['mode']}")
        if config["query"] and not config["topic.prefix"]:
            raise ConfigError("topic.prefix", "is required with a query: it is the topic's name")
        if config["query"] and "incr" in config["mode"] and not config["incrementing.column.name"]:
            raise ConfigError("incrementing.column.name", "is required with a query")

    @classmethod
    def task_configs(cls, config: Config, context: Context) -> Sequence[Mapping[str, str]]:
        """Divide the tables."""
        if config["query"]:
            return [{"tables": "[null]"}]
        tables = _chosen_tables(config, context)
        count = min(config["tasks.max"], len(tables))
        return [{"tables": json.dumps(tables[task::count])} for task in range(count)]

    def start(self) -> None:
        """Connect, and find the stored offsets."""
        self._queriers: deque[_Querier] = deque()
        with explained():
            self._connection = open_engine(self.config, self.context).connect()
        tables = json.loads(self.config.raw["tables"])
        self._queriers = deque(_Querier(self, self._connection, table) for table in tables)

    def poll(self) -> Batch | None:
        """The next batch of the running query, or of the next that is due."""
        with explained():
            while self._queriers[0].is_due():
                querier = self._queriers[0]
                batch = querier.fetch()
                if querier.finished:
                    self._queriers.rotate(-1)
                if batch is not None or not self.config["poll.interval.ms"]:
                    return batch
        return None

    def stop(self) -> None:
        """Disconnect."""
        if self._connection is not None:
            with suppress(Exception), self._connection:  # it may be broken already
                for querier in self._queriers:
                    querier.close()


def _chosen_tables(config: Config, context: Context) -> list[str]:
    with explained(), open_engine(config, context).connect() as connection:
        inspector, schema = sa.inspect(connection), config["schema.pattern"]
        names = inspector.get_table_names(schema) if "TABLE" in config["table.types"] else []
        names += inspector.get_view_names(schema) if "VIEW" in config["table.types"] else []
        schema, database = schema or inspector.default_schema_name, connection.engine.url.database
    forms = {name: {name, f"{schema}.{name}", f"{database}.{schema}.{name}"} for name in names}

    def listed(name: str, exact: str, patterns: str) -> bool:
        matches = (p.fullmatch(form) for p in _patterns(config[patterns]) for form in forms[name])
        return bool(forms[name] & set(config[exact])) or any(matches)

    everything = not (config["table.whitelist"] or config["table.include.list"])
    chosen = [
        name
        for name in sorted(names)
        if (everything or listed(name, "table.whitelist", "table.include.list"))
        and not listed(name, "table.blacklist", "table.exclude.list")
    ]
    for wanted in config["table.whitelist"]:
        if not any(wanted in each for each in forms.values()):
            text = f"the schema {schema} has no table {wanted!r}.{suggestion(wanted, names)}"
            raise ConfigError("table.whitelist", text)
    if not chosen:
        raise ConnectError(f"no table of the schema {schema} matches; it has {len(names)} tables")
    return chosen


def _unescape(_inspector: Any, _table: Any, column: dict[str, Any]) -> None:
    """SQLAlchemy leaves the backticks of MySQL's column names doubled."""
    column["name"] = column["name"].replace("``", "`")


class _Querier:
    """One table, or the query. Its position is a timestamp and a number; either may be None."""

    def __init__(self, source: SqlSource, connection: Any, table: str | None) -> None:
        self._config, self._connection, self._table = source.config, connection, table
        self._zone = ZoneInfo(self._config["db.timezone"])
        self._dialect = connection.dialect.name
        self._partition = {"protocol": "1", "table": table} if table else {"query": "query"}
        stored: Mapping[str, Any] = {}
        for partition, offset in source.context.offsets():  # Java's names are qualified
            named = str(partition.get("table")).rpartition(".")[2] == table
            if offset and (named or partition == self._partition):
                self._partition, stored = dict(partition), offset
        self._number: int | None = stored.get("incrementing")
        self._at: datetime | None = None
        initial = self._config["timestamp.initial"]
        if "timestamp" in stored:
            fraction = timedelta(microseconds=stored.get("timestamp_nanos", 0) // 1000 % 1000)
            self._at = logical.from_epoch_ms(stored["timestamp"]) + fraction
        elif initial:
            self._at = datetime.now(UTC) if initial == -1 else logical.from_epoch_ms(initial)
        self._result: Any = None
        self._due_ms = 0
        self._types: dict[str, Schema | None] = {}
        self._last_at: datetime | None = None

    @property
    def finished(self) -> bool:
        """Whether no query is open."""
        return self._result is None

    def close(self) -> None:
        if self._result is not None:
            self._result.close()

    def is_due(self) -> bool:
        return self._result is not None or monotonic_ms() >= self._due_ms

    def fetch(self) -> Batch | None:
        size = self._config["batch.max.rows"]
        if self._result is None:
            self._result = self._connection.execute(
                self._select().execution_options(yield_per=size)
            )
            self._last_at = None
        names, rows = list(self._result.keys()), self._result.fetchmany(size)
        if len(rows) < size:
            self._result.close()
            self._connection.rollback()
            self._result, self._due_ms = None, monotonic_ms() + self._config["poll.interval.ms"]
        before = self._offset()
        self._advance([row[-2:] for row in rows])
        if not rows and self._offset() == before:
            return None
        schema, values = self._values(names[:-2], rows)
        return Batch(
            topic_name(self._config["topic.prefix"] + (self._table or "")),
            values,
            value_schema=schema,
            source_partition=self._partition,
            source_offset=self._offset() or None,
        )

    def _advance(self, positions: list[Any]) -> None:
        """With a timestamp alone, a time is passed only once all its rows have been read."""
        mode = self._config["mode"]
        if mode == "timestamp":
            times = [self._last_at, *(self._aware(at) for at, _ in positions)]
            self._last_at = times[-1]
            done = [at for at in times if at and (self.finished or at != times[-1])]
            self._at = done[-1] if done else self._at
        elif positions and mode != "bulk":
            at, number = positions[-1]
            self._at, self._number = at and self._aware(at), int(number)

    def _aware(self, at: Any) -> datetime:
        if not isinstance(at, datetime):
            raise ConnectError("timestamp.column.name must name a column of dates with times")
        return at if at.tzinfo else at.replace(tzinfo=self._zone)

    def _offset(self) -> dict[str, int]:
        offset = {} if self._number is None else {"incrementing": self._number}
        if self._at is not None and "timestamp" in self._config["mode"]:
            offset["timestamp"] = logical.to_epoch_ms(self._at)
            offset["timestamp_nanos"] = self._at.microsecond * 1000
        return offset

    def _values(self, names: list[str], rows: Sequence[Any]) -> tuple[Schema, list[Any]]:
        data = [[row[index] for row in rows] for index in range(len(names))]
        fields = []
        for index, name in enumerate(names):
            if self._table is None:
                self._types[name] = columns.schema_of_values(data[index], self._types.get(name))
            schema = self._types[name] or Schema.STRING.as_optional()
            fields.append((name, schema))
            if read := columns.reader(schema, self._zone):
                data[index] = [None if value is None else read(value) for value in data[index]]
        values = [dict(zip(names, row, strict=True)) for row in zip(*data, strict=True)]
        return Schema.struct(fields, name=self._table), values

    def _reflect(self) -> Any:
        """The table as it is now, so that new columns appear."""
        schema, best_fit = self._config["schema.pattern"], self._config["numeric.mapping"] != "none"
        options = {"autoload_with": self._connection, "resolve_fks": False, "schema": schema}
        if self._dialect == "mysql":
            options["listeners"] = [("column_reflect", _unescape)]
        table = sa.Table(self._table, sa.MetaData(), **options)
        for column in table.columns:
            if isinstance(column.type, sa.Float):  # else MySQL's DOUBLE is rounded to ten places
                column.type = sa.Float()
            found = columns.schema_of_type(column.type, self._dialect, best_fit)
            self._types[column.name] = found.as_optional(column.nullable)
        return table

    def _column(self, table: Any, name: str, *, required: bool) -> Any:
        if table is None:
            return sa.column(name)
        found = {column.name.lower(): column for column in table.columns}.get(name.lower())
        if found is None:
            hint = suggestion(name, table.columns.keys())
            raise ConnectError(f"the table {self._table} has no column {name!r}.{hint}")
        if (
            required
            and found.nullable
            and not found.primary_key
            and self._config["validate.non.null"]
        ):
            raise ConnectError(
                f"{self._table}.{name} allows null, and such rows would never be read; "
                "make it NOT NULL, or set validate.non.null=false"
            )
        return found

    def _select(self) -> Any:
        """The columns, then the timestamp and the number that order the rows."""
        config, table = self._config, self._reflect() if self._table else None
        stamp, number, conditions = sa.null(), sa.null(), []
        if "incrementing" in config["mode"]:
            name = config["incrementing.column.name"]
            if not name and table is not None and len(table.primary_key) == 1:
                name = next(iter(table.primary_key)).name
            if not name:
                raise ConnectError(f"set incrementing.column.name for the table {self._table}")
            number = self._column(table, name, required=True)
            if table is not None and not isinstance(number.type, sa.Integer | sa.Numeric):
                raise ConnectError(f"{self._table}.{name} is not a number, so it can't increment")
            conditions = [number.is_not(None) if self._number is None else number > self._number]
        if "timestamp" in config["mode"]:
            names = config["timestamp.column.name"]
            stamps = [self._column(table, name, required=len(names) == 1) for name in names]
            stamp = self._comparable(sa.func.coalesce(*stamps) if len(stamps) > 1 else stamps[0])
            if self._at is not None:
                tie = sa.and_(stamp == self._bound(self._at), *conditions) if conditions else False
                conditions = [sa.or_(stamp > self._bound(self._at), tie)]
            else:
                conditions = []
            conditions.append(stamp < self._bound(self._limit()))
        position = stamp.label("connect_timestamp"), number.label("connect_number")
        if table is None:
            query = sa.text(config["query"].rstrip("; \n").replace(":", "\\:")).columns()
            select = sa.select(sa.literal_column("q.*"), *position).select_from(query.subquery("q"))
        else:
            select = sa.select(*table.columns, *position)
        order = [each for each in (stamp, number) if not isinstance(each, sa.Null)]
        return select.where(*conditions).order_by(*order)

    def _limit(self) -> datetime:
        """A whole second: a column without fractions can still get rows for the current one."""
        now = datetime.now(UTC)
        if self._dialect == "postgresql":
            now = self._connection.scalar(sa.select(sa.func.now()))
        delay = timedelta(milliseconds=self._config["timestamp.delay.interval.ms"])
        return (now - delay).replace(microsecond=0)

    def _comparable(self, stamp: Any) -> Any:
        """SQLite compares times as text, in whatever form they were written."""
        if self._dialect == "sqlite":
            return sa.func.strftime(_SQLITE_TIME, stamp, type_=sa.DateTime)
        return stamp

    def _bound(self, at: datetime) -> Any:
        if self._dialect != "postgresql":
            at = at.astimezone(self._zone).replace(tzinfo=None)
        return self._comparable(sa.literal(at, sa.DateTime(timezone=at.tzinfo is not None)))
