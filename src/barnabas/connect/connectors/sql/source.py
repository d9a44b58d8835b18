"""The SQL source: chooses the tables, divides them among the tasks, and polls them in turn.

A task has one connection, and one `Querier` for each table or query. `querier.py` explains how the
position is kept.
"""

import json
import re
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from barnabas.connect import forms
from barnabas.connect.config import Config, Refused, Setting, Unused, suggestion
from barnabas.connect.connector import Context
from barnabas.connect.connectors.sql.columns import GRANULARITIES
from barnabas.connect.connectors.sql.connect import connect
from barnabas.connect.connectors.sql.database import (
    ACCEPTED,
    CONNECTION,
    REFUSED,
    address_of,
    explained,
    open_engine,
    sa,
)
from barnabas.connect.connectors.sql.dialect import Dialect, TableName
from barnabas.connect.connectors.sql.parameters import unused_parameters
from barnabas.connect.connectors.sql.querier import LIMITS, MIN_SCALE, Querier, column_mapping
from barnabas.connect.connectors.sql.source_topics import PREFIX, QUERY, SourceBase
from barnabas.connect.errors import ConfigError, ConnectError
from barnabas.connect.patterns import check_distinct_topics, compile_pattern, name_parts
from barnabas.connect.records import Batch

_MODES: Final = ("bulk", "incrementing", "timestamp", "timestamp+incrementing")
_TABLE_TYPES: Final = ("TABLE", "VIEW", "PARTITIONED TABLE", "MATERIALIZED VIEW", "FOREIGN TABLE")
_RELATIONS: Final = """
    SELECT relname, strpos('rvpmf', relkind::text) FROM pg_class
    JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = %s"""
"""Lists a schema's relations, each with its type's position in `_TABLE_TYPES`, counted from 1."""
_SYSTEM_SCHEMAS: Final = ("information_schema", "mysql", "performance_schema", "sys")


def _patterns(texts: Sequence[str]) -> list[Any]:
    return [compile_pattern(text) for text in texts]


class SqlSource(SourceBase):
    """Polls tables, or a query, in PostgreSQL, MySQL, MariaDB or SQLite for new rows.

    Polling can't see deletes. New rows wait for open transactions that could still commit earlier
    ones. On MySQL and MariaDB, that needs the privilege PROCESS.

    In a column of local times without a zone, the hour that repeats in autumn is ambiguous. Polling
    waits until the clocks have been set back.
    """

    settings = forms.SqlSource.settings(
        *CONNECTION,
        Setting("mode", doc="How new rows are found.", choices=_MODES),
        Setting(
            "incrementing.column.name",
            "string",
            "",
            "The column whose numbers increase. The default is the integer primary key.",
        ),
        Setting(
            "incrementing.initial",
            "long",
            -1,
            "Without a stored offset, begin after this number. -1 reads all rows.",
        ),
        Setting(
            "incrementing.column.mapping",
            "list",
            (),
            "The incrementing column of each table, as a list of TABLE_PATTERN:COLUMN.",
            check=column_mapping,
        ),
        Setting(
            "timestamp.columns.mapping",
            "list",
            (),
            "The timestamp columns of each table, as a list of TABLE_PATTERN:[COLUMN|COLUMN].",
            check=column_mapping,
        ),
        Setting(
            "timestamp.column.name",
            "list",
            (),
            "The timestamp columns. In each row, the first one that is not null is used.",
        ),
        Setting(
            "timestamp.initial",
            "long",
            0,
            "Without a stored offset, begin at this time, in milliseconds since 1970. -1 "
            "means now.",
            minimum=-1,
            aliases=("timestamp.initial.ms",),
        ),
        Setting(
            "timestamp.delay.interval.ms",
            "long",
            0,
            "Read a row only when its timestamp is this old. If it is set, PostgreSQL's rows wait "
            "only for their table's writers, and not for every open transaction.",
            minimum=0,
        ),
        Setting("table.whitelist", "list", (), "The names of the tables to read."),
        Setting("table.blacklist", "list", (), "The names of tables to leave out."),
        Setting(
            "table.include.list",
            "list",
            (),
            "Regular expressions of the tables to read.",
            check=_patterns,
        ),
        Setting(
            "table.exclude.list",
            "list",
            (),
            "Regular expressions of the tables to leave out.",
            check=_patterns,
        ),
        Setting(
            "table.types", "list", ("TABLE",), "The kinds of table to read.", choices=_TABLE_TYPES
        ),
        Setting("schema.pattern", "string", None, "The schema to read from. % matches any text."),
        Setting(
            "catalog.pattern",
            "string",
            None,
            "In MySQL, the database to read from. Other systems read only the database in the URL.",
        ),
        QUERY,
        Setting(
            "query.suffix", "string", "", "Text to append to each statement, such as LIMIT 1000."
        ),
        PREFIX,
        Setting("poll.interval.ms", "long", 5000, "The wait between two queries.", minimum=0),
        Setting("batch.max.rows", "int", 1000, "The most rows in one batch.", minimum=1),
        Setting(
            "numeric.mapping",
            "string",
            "none",
            "How NUMERIC columns are sent. With best_fit, they become integers or doubles "
            "where those fit.",
            choices=("none", "precision_only", "best_fit", "best_fit_eager_double", "string"),
        ),
        Setting(
            "numeric.precision.mapping",
            "boolean",
            False,
            "An older way to set numeric.mapping=precision_only.",
        ),
        Setting(
            "numeric.unbounded.scale",
            "int",
            None,
            "Round a NUMERIC that declares no scale to a Decimal with this many places.",
            minimum=0,
            maximum=1000,
        ),
        Setting(
            MIN_SCALE,
            "int",
            20,
            "With output.form=barnabas, the minimum scale of a query's NUMERIC that declares "
            "none. The scale grows if a value needs more. The default stays 0 for a connector "
            "that has run on release 0.2.0 or earlier.",
            minimum=0,
            maximum=1000,
        ),
        Setting(
            "time.precision.mode",
            "string",
            None,
            "How times are sent. If unset, they have Connect's types, and a header carries "
            "the microseconds. connect truncates to milliseconds, adaptive uses Debezium's "
            "types, and isostring sends the database's text.",
            choices=("connect", "adaptive", "isostring"),
        ),
        Setting(
            "timestamp.granularity",
            "string",
            "connect_logical",
            "Whether timestamps are sent in a logical type, or as plain numbers or text.",
            choices=GRANULARITIES,
        ),
        Setting(
            "validate.non.null",
            "boolean",
            True,
            "Whether to fail if the incrementing or timestamp column allows null.",
        ),
    )
    accepted = ("tables",)
    unused = (
        Unused(" ".join((*ACCEPTED, "table.monitoring.* sql.quote.identifiers"))),
        Unused(
            "query.retry.attempts max.retries retry.backoff.ms",
            "errors.restart.* sets the restarts.",
        ),
        Unused("table.poll.interval.ms", "New tables are found within a minute."),
    )
    refused = (
        *REFUSED,
        Refused("date.calendar.system", "Dates are Gregorian.", unless=["PROLEPTIC_GREGORIAN"]),
        Refused(
            "transaction.isolation.mode",
            "Each query reads committed rows.",
            unless=["DEFAULT", "READ_UNCOMMITTED", "READ_COMMITTED", "REPEATABLE_READ"],
        ),
    )
    reconfigure_seconds = 60

    _db: Dialect | None = None

    @classmethod
    def ignored_settings(cls, raw: Mapping[str, str]) -> dict[str, str]:
        """Return the settings that have no effect in this config, each with the reason.

        The worker removes and reports them.
        """
        ignored, url = unused_parameters(raw), raw.get("connection.url", "")
        names_database = re.match(r"jdbc:(mysql|mariadb)://[^/]*/[^?]", url)
        overrides = forms.SqlSource(raw).schema_pattern_overrides_mysql_url
        if names_database and not overrides and raw.get("schema.pattern"):
            ignored["schema.pattern"] = (
                "Java's drivers ignore it; catalog.pattern names a database."
            )
        return ignored

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check the URL, and that the settings which the mode and the query need are present."""
        address_of(config, context)
        if "timestamp" in config["mode"] and not (
            config["timestamp.column.name"] or config["timestamp.columns.mapping"]
        ):
            raise ConfigError("timestamp.column.name", f"is required with mode={config['mode']}")
        if config["query"] and not config["topic.prefix"]:
            raise ConfigError("topic.prefix", "is required with a query: it is the topic's name")
        if config["query"] and "incr" in config["mode"] and not config["incrementing.column.name"]:
            raise ConfigError("incrementing.column.name", "is required with a query")
        if config["mode"] == "timestamp" and LIMITS.search(config["query.suffix"]):
            text = "could cut off rows that share a timestamp; use mode=timestamp+incrementing"
            raise ConfigError("query.suffix", text)

    @classmethod
    def task_configs(cls, config: Config, context: Context) -> Sequence[Mapping[str, str]]:
        """Divide the tables among the tasks. A query gets a single task."""
        if config["query"]:
            return [{"tables": "[null]", MIN_SCALE: str(config[MIN_SCALE])}]
        tables = chosen_tables(config, context)
        count = min(config["tasks.max"], len(tables))
        return [{"tables": json.dumps(tables[task::count])} for task in range(count)]

    def start(self) -> None:
        """Connect, and check the stored offsets."""
        config = self.config
        for key in (key for key in config.raw if key.startswith("table.") and config.get(key)):
            if config["query"]:
                self.context.log.warning("The setting %s is not used with a query.", key)
        self._queriers: deque[Querier] = deque()
        db = self._db = connect(config, self.context)
        with explained(), db.explained():
            for each in json.loads(config.raw["tables"]):
                own = not isinstance(each, list)
                table = each and (
                    TableName(config["schema.pattern"], each) if own else TableName(*each)
                )
                self._queriers.append(Querier(config, self.context, db, table, own))

    def poll(self) -> Batch | None:
        """Return the next batch of the open query, or start the next query that is due."""
        assert self._db is not None
        with explained(), self._db.explained():
            for _ in range(len(self._queriers)):
                querier = self._queriers[0]
                batch = querier.fetch() if querier.is_due() else None
                if querier.finished:
                    self._queriers.rotate(-1)
                if batch is not None:
                    return batch
        return None

    def stop(self) -> None:
        """Disconnect."""
        if self._db is not None:
            with suppress(Exception):  # the connection may be broken already
                for querier in self._queriers:
                    querier.close()
            self._db.close()


class _Catalog:
    """Lists a database's tables, each with all the names by which a config may refer to it."""

    def __init__(self, config: Config, connection: Any, types: Sequence[str]) -> None:
        self._types, self._inspector = types, sa.inspect(connection)
        self._database = connection.engine.url.database
        self._connection, self._form = connection, forms.SqlSource(config)
        self._is_postgres = connection.dialect.name == "postgresql"
        self._listed = {
            part for name in config["table.whitelist"] for part in name_parts(name)[-1:]
        }
        self.pattern, catalog = config["schema.pattern"], config["catalog.pattern"]
        if catalog and connection.dialect.name == "mysql":
            self.pattern = catalog
        self.schema: str = config["schema.pattern"] or self._inspector.default_schema_name
        self.spans_schemas = self.pattern not in (None, self.schema) or "%" in self.schema
        self.spans_schemas |= (
            self._form.reads_all_postgres_schemas and self._is_postgres and not self.pattern
        )

    def _names(self, schema: str) -> list[str]:
        if not self._is_postgres:
            names = self._inspector.get_table_names(schema) if "TABLE" in self._types else []
            return [
                *names,
                *(self._inspector.get_view_names(schema) if "VIEW" in self._types else ()),
            ]
        found = []
        for name, number in self._connection.exec_driver_sql(_RELATIONS, (schema,)):
            kind = ("", *_TABLE_TYPES)[number]
            is_table = kind == "PARTITIONED TABLE" and (
                self._form.partitioned_table_is_table or name in self._listed
            )
            if kind in self._types or (is_table and "TABLE" in self._types):
                found.append(name)
        return found

    def tables(self, schema: str) -> dict[TableName, set[str]]:
        return {
            TableName(schema, name): {f"{schema}.{name}", f"{self._database}.{schema}.{name}"}
            | ({name} if schema == self.schema or self.spans_schemas else set())
            for name in sorted(self._names(schema))
        }

    def all_tables(self) -> dict[TableName, set[str]]:
        """Return the tables of every schema that the pattern allows."""
        like = compile_pattern(".*".join(map(re.escape, (self.pattern or "%").split("%"))))
        schemas = filter(
            like.fullmatch, set(self._inspector.get_schema_names()) - {*_SYSTEM_SCHEMAS}
        )
        return {
            name: forms for each in sorted(schemas) for name, forms in self.tables(each).items()
        }


def _matching(entry: Any, tables: Mapping[TableName, set[str]]) -> list[TableName]:
    """Return the tables that a name or a compiled pattern matches."""
    if isinstance(entry, str):
        spellings = {entry, ".".join(name_parts(entry))}
        return [table for table, forms in tables.items() if spellings & forms]
    return [table for table, forms in tables.items() if any(map(entry.fullmatch, forms))]


def _other_type(entry: Any, config: Config, connection: Any) -> str | None:
    """Return advice if an entry matches only a kind of table that `table.types` leaves out."""
    for kind in (each for each in _TABLE_TYPES if each not in config["table.types"]):
        catalog = _Catalog(config, connection, [kind])
        if found := _matching(entry, catalog.all_tables()):
            types = ",".join((*config["table.types"], kind))
            return f"{found[0]} is a {kind.lower()}; set table.types={types}"
    return None


def chosen_tables(config: Config, context: Context) -> list[str | TableName]:
    """Return the tables that the config selects. Those in the default schema are plain names.

    An entry that matches nothing in the default schema is looked for in the other schemas.
    """
    wanted = [*config["table.whitelist"], *_patterns(config["table.include.list"])]
    with explained(), open_engine(config, context).connect() as connection:
        catalog = _Catalog(config, connection, config["table.types"])
        own = catalog.all_tables() if catalog.spans_schemas else catalog.tables(catalog.schema)
        elsewhere = not catalog.pattern and not all(_matching(x, own) for x in wanted)
        known = own | (catalog.all_tables() if elsewhere else {})
        advice = {x: _other_type(x, config, connection) for x in wanted if not _matching(x, known)}
    chosen = set() if wanted else set(own)
    for entry in wanted:
        found = _matching(entry, own) or _matching(entry, known)
        if isinstance(entry, str):
            found = [each for each in found if each.schema == catalog.schema] or found
        chosen.update(found)
        if advice.get(entry) and isinstance(entry, str):
            raise ConfigError("table.whitelist", str(advice[entry]))
        if not found and isinstance(entry, str):
            names = [each.name if each in own else str(each) for each in known]
            text = f"the schema {catalog.schema} has no table {entry!r}.{suggestion(entry, names)}"
            raise ConfigError(
                "table.whitelist", f"{text} Use SCHEMA.TABLE or schema.pattern for others."
            )
        if not found:
            hint = f" {advice[entry]}." if advice[entry] else ""
            context.log.warning("No table matches %s of table.include.list.%s", entry.pattern, hint)
    for entry in (*config["table.blacklist"], *_patterns(config["table.exclude.list"])):
        chosen -= set(
            _matching(entry, {table: forms | {table.name} for table, forms in known.items()})
        )
    if not chosen:
        raise ConnectError(
            f"no table of the schema {catalog.schema} matches; it has {len(own)} tables"
        )
    check_distinct_topics(
        (str(each), config["topic.prefix"] + each.name) for each in sorted(chosen)
    )
    return [table.name if table.schema == catalog.schema else table for table in sorted(chosen)]
