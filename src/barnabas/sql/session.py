"""Runs queries: copies the topics that a query names to local files, and gives those to DuckDB.

The local copy of a topic is a *spool* (`spool.py`). A session keeps its spools (`spools.py`), and
their typed columns (`columns.py`), so a repeated query fetches and parses only new records.
"""

import difflib
import os
import re
import tempfile
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Self

import duckdb
import pyarrow as pa

from barnabas import AdminError
from barnabas.client.admin.settings import connection_settings
from barnabas.client.consumer.ranges import reader_settings
from barnabas.client.errors import is_denial
from barnabas.client.positions import Start, TimeRange, parse_start
from barnabas.client.positions import time_zone as zone_named
from barnabas.client.producer.settings import setting_name
from barnabas.client.record_formats import RecordDecoder
from barnabas.host.clock import wall_ms
from barnabas.host.credentials.environment import completed
from barnabas.security.layers import merged
from barnabas.serialization.registry.schemas import RegistryError
from barnabas.sql import views
from barnabas.sql.copying import Progress
from barnabas.sql.errors import NoFields, SqlError, UnknownTopic
from barnabas.sql.running import Query
from barnabas.sql.spool import THREADS
from barnabas.sql.spools import Selection, Source, Spools
from barnabas.sql.text_numbers import NUMBER_KEY
from barnabas.sql.text_times import SORT_KEY
from barnabas.sql.time_bounds import time_bounds
from barnabas.sync import Admin, Consumer
from barnabas.telemetry import get_logger

_BYTES_PER_THREAD: Final = 190_000_000
_OPERATOR_LIMIT: Final = "operator_memory_limit"
"""The name of a DuckDB setting that has to be set on each cursor, and not globally."""
_UNITS: Final = {"bytes": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}
_OFFLINE: Final = "{}: partition {} is offline, so its records are missing"
_FILE_NAME: Final = re.compile(
    r"\.(csv|tsv|parquet|json|jsonl|ndjson)(\.gz|\.zst)?$", re.IGNORECASE
)
_log = get_logger("barnabas.sql")


@dataclass(frozen=True)
class Result:
    """The result of a query. Read it before the session's next query."""

    reader: Any
    """The rows, as a `pyarrow.RecordBatchReader`."""
    unparsed: dict[str, int]
    """For each topic that has any, the number of values that are only in `_value`."""
    warnings: list[str]
    json_schema: Any = None
    """The reader's schema, but with `pyarrow.json_()` for JSON, which the reader gives as strings.
    """

    def batches(self) -> Iterator[Any]:
        """The rows as `pyarrow.RecordBatch`es. Raises `SqlError`."""
        with _as_sql_error():
            yield from self.reader

    def table(self) -> Any:
        """All rows as a `pyarrow.Table`. Raises `SqlError`."""
        return pa.Table.from_batches(list(self.batches()), self.reader.schema)


class Session:
    """Queries over one cluster, for one thread. A repeated query fetches only new records.

    Args:
        settings: A consumer's settings, under Kafka's names.
        schema_registry: The URL of a Schema Registry, for records that name a schema. By default
            the setting `schema.registry.url`.
        memory_limit: DuckDB's memory. Beyond it, queries spill to `directory`.
        external_access: Whether queries may reach files and the network.
        directory: Holds the local copies of topics. By default the temporary directory.
        only_used_columns: Copy keys, timestamps, headers and the fields of Avro and Protobuf only for
            a query that uses them. That is faster, but a later query that uses others fetches the
            topic again.
        keep_columns: Keep the typed columns on disk, so that later queries need not parse the same
            values again. Turn it off for a session that runs one query.
        **options: More settings, with underscores for dots.

    Raises:
        ValueError: A setting is unknown or invalid.

    Example:
        with Session(bootstrap_servers="localhost:9092") as session:
            print(session.execute("select count(*) from orders", start="-1h").table())
    """

    def __init__(
        self,
        settings: Mapping[str, object] | None = None,
        /,
        *,
        schema_registry: str | None = None,
        memory_limit: str = "384MB",
        external_access: bool = True,
        directory: str | None = None,
        only_used_columns: bool = False,
        keep_columns: bool = True,
        **options: object,
    ) -> None:
        given = {setting_name(name): value for name, value in options.items()}
        self._settings = reader_settings(completed(merged(settings or {}, given)))
        self._decoder = RecordDecoder(schema_registry, self._settings)
        self._only_used_columns, self._has_files = only_used_columns, external_access
        self._keep_columns = keep_columns
        self._result = ExitStack()
        with ExitStack() as stack:
            scratch = tempfile.TemporaryDirectory(prefix="barnabas-sql-", dir=directory)
            folder = Path(stack.enter_context(scratch))
            pool = stack.enter_context(ThreadPoolExecutor(THREADS, "barnabas-sql"))
            with _as_sql_error():
                self._db = stack.enter_context(duckdb.connect(":memory:"))
                self._of_cursor = _configure(self._db, folder, memory_limit, external_access)
            self._admin = stack.enter_context(Admin(connection_settings(self._settings)))
            consumer = stack.enter_context(Consumer(self._settings))
            self._spools = Spools(
                self._admin, consumer, self._settings, self._decoder, folder / "topics", pool
            )
            stack.callback(self._result.close)
            self._stack = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Disconnect, and delete the local copies."""
        self._stack.close()

    def execute(
        self,
        sql: str,
        *,
        start: str | Start = "beginning",
        until: str | Start = "end",
        keep_unparsed: bool = False,
        progress: Progress | None = None,
        time_zone: str = "UTC",
        key_format: str = "auto",
        value_format: str = "auto",
        skip_offline: bool = False,
        as_written: bool = False,
    ) -> Result:
        """Run one SELECT over a range of records.

        Args:
            sql: DuckDB's SQL. A topic is a table.
            start, until: "beginning", "end", an offset, "-100" (records before the end), "-5m", or
                a date and time. `until` is not included.
            keep_unparsed: Take a value that cannot be decoded as a row without fields, instead of
                failing. `_value` has its text.
            progress: Called while a topic is copied, with its name, the offsets read and their
                total. An exception ends the query.
            time_zone: Applies to every time without a zone, in the bounds and in the query.
            key_format, value_format: How bytes are decoded; see docs/sql.md.
            skip_offline: Leave out a partition without a leader, with a warning, instead of waiting
                for it.
            as_written: Read each record by its own version of its schema, not by the newest.

        Raises:
            SqlError: The query is wrong or cannot run, such as `UnknownTopic` and `NoFields`, or a
                record cannot be decoded.
            ClientError: The cluster cannot be read.
        """
        self._result.close()
        try:
            zone_named(time_zone)
            self._decoder.check(key_format)
            self._decoder.check(value_format)
            start, until = (
                parse_start(each, time_zone) if isinstance(each, str) else each
                for each in (start, until)
            )
        except ValueError as error:
            raise SqlError(str(error)) from None
        now_ms, warnings = wall_ms(), []
        times = TimeRange(start.time_ms(now_ms), until.time_ms(now_ms))
        with _as_sql_error():
            cursor = self._cursor(time_zone)
            sql = views.with_topic_list(cursor, sql, self._admin.list_topics)
            query = Query(cursor, sql, times, keep_unparsed, time_zone, as_written)
            omitted, sources = self._omitted(query, key_format), {}
            fields = query.names if self._only_used_columns and not query.has_value else None
            for topic, topic_id in self._topics(views.table_names(cursor, sql)).items():
                key = Selection(topic, start, until, key_format, value_format, omitted, as_written)
                names, offline = self._partitions(topic, skip_offline)
                sources[topic.lower()] = Source(key, topic_id, names, fields, sql, now_ms, progress)
                warnings += [_OFFLINE.format(topic, partition) for partition in offline]
            bounds = {n: each for n, each in time_bounds(cursor, sql).items() if n in sources}
            if any(each != TimeRange() for each in bounds.values()):
                # The query may need a field or a type that only records outside its bounds have.
                with suppress(duckdb.BinderException, duckdb.ConversionException, NoFields):
                    return self._answer(query, sources, bounds, warnings)
            return self._answer(query, sources, {}, warnings)

    def _answer(
        self,
        query: Query,
        sources: dict[str, Source],
        bounds: dict[str, TimeRange],
        warnings: list[str],
    ) -> Result:
        spools = self._spools
        copies = [
            spools.copy(query.cursor, s, bounds.get(n, TimeRange())) for n, s in sources.items()
        ]
        spools.trim(len(copies))
        (reader, types), unparsed, own = query.run(copies, spools.columns() * self._keep_columns)
        self._result.callback(reader.close)
        fields = map(_with_json, reader.schema, types)
        return Result(reader, unparsed, warnings + own, pa.schema(fields))

    def _cursor(self, time_zone: str) -> Any:
        cursor = self._db.cursor()
        self._result.callback(cursor.close)
        for name, value in {"TimeZone": views.literal(time_zone), **self._of_cursor}.items():
            cursor.execute(f"set session {name} = {value}").fetchall()
        return cursor

    def _omitted(self, query: Query, key_format: str) -> frozenset[str]:
        """Return the metadata columns that the copy can leave empty for this query.

        If a key format was chosen, none is omitted, because every key must be checked against it. A
        time range needs `_timestamp`, to filter the copy.
        """
        if not self._only_used_columns or key_format != "auto" or query.names is None:
            return frozenset()
        unused = frozenset({"_key", "_timestamp", "_headers"} - query.names)
        return unused if query.times == TimeRange() else unused - {"_timestamp"}

    def _topics(self, names: list[str]) -> dict[str, bytes]:
        """Find the topic for each table name, and return the topics with their ids.

        Names ignore case, but an exact match is preferred.
        """
        there = self._admin.list_topics(list_internal=True) if names else {}
        found: dict[str, bytes] = {}
        for name in names:
            matches = [name] if name in there else [t for t in there if t.lower() == name.lower()]
            if not matches and self._is_file(name):
                continue
            if not matches:
                self._check_allowed(name)
            if len(matches) != 1:
                near = matches or difflib.get_close_matches(name, there, 1)
                hint = f" Did you mean {views.identifier(near[0])}?" if near else ""
                what = "topic or file" if self._has_files and _FILE_NAME.search(name) else "topic"
                raise UnknownTopic(f"There is no {what} {name}.{hint}")
            if twins := [t for t in found if t != matches[0] and t.lower() == name.lower()]:
                raise SqlError(
                    f"Table names ignore case, so one query cannot read both {twins[0]} and "
                    f"{matches[0]}. Write one to a Parquet file, and join the file."
                )
            found[matches[0]] = there[matches[0]].id
        return found

    def _is_file(self, name: str) -> bool:
        """Whether the table name is a file, which DuckDB reads itself.

        A path, a glob or a URL always is, because topic names cannot contain those characters.
        """
        is_path = re.search(r"[/\\*?\[]", name) is not None
        return self._has_files and (
            is_path or bool(_FILE_NAME.search(name) and os.path.isfile(name))
        )

    def _check_allowed(self, topic: str) -> None:
        """Raise `SqlError` if the topic is missing from the listing for lack of permission."""
        try:
            self._admin.describe_topics([topic])
        except AdminError as error:
            if is_denial(error.failures[topic]):
                raise SqlError(f"The user needs Read on the topic {topic}.") from None

    def _partitions(
        self, topic: str, skip_offline: bool
    ) -> tuple[list[tuple[str, int]], list[int]]:
        """Return the partitions to read, and the numbers of the offline ones that are skipped."""
        partitions = self._admin.describe_topics([topic])[topic].partitions
        offline = [each.partition for each in partitions if skip_offline and each.leader < 0]
        if len(offline) == len(partitions):
            raise SqlError(f"No partition of {topic} has a leader. Start its brokers.")
        return [(topic, p.partition) for p in partitions if p.partition not in offline], offline


def query(
    sql: str,
    settings: Mapping[str, object] | None = None,
    /,
    *,
    start: str = "beginning",
    until: str = "end",
    keep_unparsed: bool = False,
    time_zone: str = "UTC",
    key_format: str = "auto",
    value_format: str = "auto",
    as_written: bool = False,
    **options: Any,
) -> Any:
    """Run one query in a new `Session`, and return a `pyarrow.Table`.

    Warnings go to the logger `barnabas.sql`.

    Args:
        sql, start, until, keep_unparsed, time_zone, key_format, value_format, as_written: See
            `Session.execute`.
        settings: A consumer's settings.
        **options: See `Session`.

    Raises:
        SqlError: The query is wrong or cannot run.

    Example:
        table = query("select count(*) from orders", bootstrap_servers="localhost:9092")
    """
    options.setdefault("only_used_columns", True)
    options.setdefault("keep_columns", False)
    with Session(settings, **options) as session:
        result = session.execute(
            sql,
            start=start,
            until=until,
            keep_unparsed=keep_unparsed,
            time_zone=time_zone,
            key_format=key_format,
            value_format=value_format,
            as_written=as_written,
        )
        for warning in result.warnings:
            _log.warning("%s", warning)
        return result.table()


def _configure(
    db: Any, directory: Path, memory_limit: str, external_access: bool
) -> dict[str, object]:
    """Apply DuckDB's global settings, and return those that must be set on each cursor."""
    db.execute(f"set global memory_limit = {views.literal(memory_limit)}").fetchall()
    limits = _within_memory(db)
    for macro in (SORT_KEY, NUMBER_KEY):
        db.execute(macro).fetchall()
    (directory / "topics").mkdir()
    settings = {
        "temp_directory": views.literal(directory / "spill"),
        "TimeZone": "'UTC'",
        "enable_external_file_cache": "false",
        "python_enable_replacements": "false",
    }
    if not external_access:
        settings |= {
            "autoinstall_known_extensions": "false",
            "autoload_known_extensions": "false",
            "max_temp_directory_size": "'4GB'",
            "allowed_directories": f"[{views.literal(directory / 'topics')}]",
            "enable_external_access": "false",
            "allowed_configs": str(["TimeZone", *(limits.keys() & {_OPERATOR_LIMIT})]),
            "lock_configuration": "true",
        }
    for name, value in (limits | settings).items():
        if name != _OPERATOR_LIMIT:
            db.execute(f"set global {name} = {value}").fetchall()
    return {name: value for name, value in limits.items() if name == _OPERATOR_LIMIT}


def _within_memory(db: Any) -> dict[str, object]:
    """Return the settings that make DuckDB spill to disk before it runs out of memory.

    By default DuckDB lets a sort or a hash table take nearly all of its memory limit, and does not
    count the buffers of the scan that feeds them. Each thread needs its own buffers, and reading
    ahead makes their size depend on timing.
    """
    ((limit, cores),) = db.execute(
        "select current_setting('memory_limit'), current_setting('threads')"
    ).fetchall()
    amount, _, unit = limit.partition(" ")
    if unit not in _UNITS:
        return {}
    size = int(float(amount) * _UNITS[unit])
    wanted: dict[str, object] = {
        "threads": max(1, min(int(cores), size // _BYTES_PER_THREAD)),
        "read_ahead_depth": 0,
        _OPERATOR_LIMIT: f"'{size * 2 // 3} bytes'",
    }
    known = {name for (name,) in db.execute("select name from duckdb_settings()").fetchall()}
    return {name: value for name, value in wanted.items() if name in known}


def _with_json(field: Any, kind: Any) -> Any:
    """Return the Arrow field with Arrow's JSON type wherever the DuckDB type `kind` has JSON."""
    if str(kind) == "JSON":
        return field.with_type(pa.json_(field.type))
    if kind.id not in ("struct", "list", "array", "map") or "JSON" not in str(kind):
        return field
    arrow, inner = field.type, [each for _, each in kind.children]
    if kind.id == "struct":
        return field.with_type(pa.struct(map(_with_json, arrow, inner)))
    if kind.id == "map":
        return field.with_type(pa.map_(arrow.key_field, _with_json(arrow.item_field, inner[1])))
    return field.with_type(pa.list_(_with_json(arrow.value_field, inner[0])))


@contextmanager
def _as_sql_error() -> Iterator[None]:
    try:
        yield
    except (duckdb.Error, pa.ArrowException, OSError, ImportError, RegistryError) as error:
        # DuckDB indents suggestions with tabs.
        text = str(error).replace("\t", " ")
        # Drop the rest of the message, which advises SET statements.
        if "Out of Memory Error" in text:
            text = f"{text.splitlines()[0]}. Raise the memory limit, or read a smaller range."
        raise SqlError(text) from None
    except RecursionError:
        raise SqlError("The query is nested too deeply.") from None
