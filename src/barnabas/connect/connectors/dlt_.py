"""Loads topics into any destination of dlt: BigQuery, Snowflake, Redshift, ClickHouse and others."""

import os
import re
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final

from barnabas.connect.changes import ChangePolicy
from barnabas.connect.config import Config, Setting, suggestion
from barnabas.connect.connector import Context
from barnabas.connect.connectors.dlt_values import DltColumns
from barnabas.connect.connectors.exact.rows import Row, missing_value, without_placeholders
from barnabas.connect.connectors.stores import local_path
from barnabas.connect.connectors.warehouse import WarehouseSink, table_settings
from barnabas.connect.errors import ConfigError, ConnectError, DataError, Unavailable, require
from barnabas.connect.records import Batch
from barnabas.host.clock import wall_ms

DELETED: Final = "_deleted"


def _dlt() -> Any:
    os.environ.setdefault("RUNTIME__DLTHUB_TELEMETRY", "false")
    return require("dlt", "dlt")


def _destination(config: Config, context: Context) -> Any:
    """Build the dlt destination that the config describes. Raises `ConfigError`.

    The name is looked up here among dlt's built-in destinations, because dlt itself would import a
    name with dots as Python code.
    """
    destinations, name = _dlt().destinations, config["destination"]
    known = [each for each in destinations.__all__ if each != "destination"]
    if name not in known:
        raise ConfigError("destination", f"dlt has no such destination.{suggestion(name, known)}")
    credentials, options = config["destination.credentials"], {}
    if credentials is not None:
        is_file = "://" not in credentials or credentials.startswith(("sqlite", "duck", "file"))
        if name == "duckdb" and "://" not in credentials:
            credentials = str(local_path(credentials, context, "destination.credentials"))
        elif context.access.folders is not None and (is_file or "?" in credentials):
            raise ConfigError(
                "destination.credentials",
                "must be a server's URL without a query where the worker limits the folders; "
                "put other credentials in the worker's environment, as dlt's manual describes",
            )
        options["credentials"] = credentials
    elif name in ("duckdb", "ducklake", "lancedb", "qdrant") and context.access.folders is not None:
        raise ConfigError("destination.credentials", "is required: the default is a local file")
    if (url := config["destination.bucket.url"]) is not None:
        options["bucket_url"] = str(local_path(url, context, "destination.bucket.url") or url)
    return getattr(destinations, name)(**options)


class DltSink(WarehouseSink):
    """Loads topics into a destination of dlt, such as BigQuery. Delivery is at least once.

    dlt creates the tables, adds columns and normalises names. Its telemetry is turned off, and so
    is its detection of timestamps in text.

    Values are checked against the columns that dlt has recorded, so the sink does not see changes
    that you make to the tables yourself. A fractional number for an integer column goes to the
    extra column `NAME__v_double`.

    A record is a bad record if it has NaN, a time outside the years 1 to 9999, or a placeholder for
    a large value that change capture left out. So is a record whose key has different fields from
    the table's key, or that has a field `_deleted` while `delete.enabled` is set.

    dlt gives fields such as `userId` and `user_id` the same column. The field that arrives first
    keeps it, and records with the other field are bad records. Rename one of them with
    `ReplaceField`.
    """

    settings = (
        Setting("destination", doc="The name of a dlt destination, such as bigquery."),
        Setting(
            "destination.credentials",
            "password",
            None,
            "The destination's connection string. If unset, dlt looks in the worker's environment.",
        ),
        Setting(
            "destination.bucket.url",
            default=None,
            doc="The bucket or folder to write to, if the destination is filesystem.",
        ),
        Setting("dataset", default="kafka", doc="The dataset or schema of the tables."),
        *table_settings(linger_ms=60_000),
    )

    _folder: tempfile.TemporaryDirectory[str] | None = None

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check that the destination is built into dlt, and that its settings are allowed."""
        super().validate(config, context)
        _destination(config, context)

    def start(self) -> None:
        """Create the dlt pipeline, and fetch its state from the destination.

        The pipeline's working folder is temporary. Records that were not loaded are read from Kafka
        again.
        """
        if len(self.table_parts("topic")) > 1:
            self.context.log.warning(
                "dlt turns the dots of table.name.format into _. To choose a schema, set dataset."
            )
        self._folder = tempfile.TemporaryDirectory(prefix="barnabas-dlt-")
        name = re.sub(r"\W", "_", self.context.name, flags=re.ASCII)[:40].lower()
        self._name = f"connect_{name}_{self.context.task_id}"
        self._pipeline = _dlt().pipeline(
            self._name,
            pipelines_dir=self._folder.name,
            destination=_destination(self.config, self.context),
            dataset_name=self.config["dataset"],
        )
        with _explained():
            self._pipeline.sync_destination()

    def change_policy(self) -> ChangePolicy:
        """Return a policy without TRUNCATE: dlt can't empty a table during a load."""
        return replace(super().change_policy(), can_truncate=False)

    def _plain_name(self, topic: str) -> str:
        return re.sub(r"\W", "_", self.table_of(topic), flags=re.ASCII)

    def table_id(self, topic: str) -> str:
        """Return the name of a topic's table as dlt normalises it."""
        return str(self._pipeline.naming.normalize_table_identifier(self._plain_name(topic)))

    def _schema(self) -> Any:
        known = self._pipeline.schemas
        schema = known[self._name].clone() if self._name in known else _dlt().Schema(self._name)
        schema.remove_type_detection("iso_timestamp")  # text that looks like a time stays text
        return schema

    def write(self, batches: Sequence[Batch]) -> None:
        """Write all tables in one load. For upserts, only each key's last row is loaded.

        dlt learns about a column only from the rows that it loads. If a row that adds a column is
        about to be replaced by a later one, the rows so far are therefore loaded first.
        """
        columns = DltColumns(
            self._schema(), self.adjustments, [DELETED] if self.config["delete.enabled"] else []
        )
        tables: dict[str, dict[object, Row]] = {}
        founders: set[tuple[str, object]] = set()
        for batch in batches:
            table = columns.table_name(self._plain_name(batch.topic))
            for row, identity in self._rows(table, batch, columns):
                if (table, identity) in founders:
                    self._load(tables, columns)
                    tables, founders = {}, set()
                rows = tables.setdefault(table, {})
                rows.pop(identity, None)  # reinsert last: dlt infers types in row order
                rows[identity] = row
                if columns.grew:
                    founders.add((table, identity))
        self._load(tables, columns)

    def _load(self, tables: dict[str, dict[object, Row]], columns: DltColumns) -> None:
        resources = [
            self._resource(name, list(rows.values()), columns.hints(name)).apply_hints(
                additional_table_hints=columns.table_hints(name)
            )
            for name, rows in tables.items()
        ]
        if not resources:
            return
        try:
            with _explained():
                self._pipeline.run(resources, schema=self._schema()).raise_on_failed_jobs()
        except ConnectError as error:
            if "DatabaseUndefinedRelation" not in str(error):
                raise
            # dlt looks for missing tables only when it stores a schema with a new hash.
            with self._pipeline.destination_client(self._name) as client:
                client.schema.tables[next(iter(tables))]["x-created-again"] = wall_ms()
                client.schema = _dlt().Schema.from_dict(client.schema.to_dict())
                client.update_stored_schema()
            raise Unavailable(
                f"a table was dropped, and is created again: {', '.join(tables)}"
            ) from None

    def _rows(self, table: str, batch: Batch, columns: DltColumns) -> Iterator[tuple[Row, object]]:
        """Yield each valid row with its identity, and report the invalid rows.

        A row replaces earlier rows with the same identity. That is the key for upserts, and a
        unique object for inserts.
        """
        schemas, upsert = self.rules.schemas(batch), self.rules.mode == "upsert"
        for row in self.rules.rows(batch, lambda at, e: self.context.report(batch.record(at), e)):
            try:
                if without_placeholders(row, schemas).action == "patch":
                    raise missing_value()
                fields = columns.checked(table, row.fields, schemas, row.key if upsert else ())
            except DataError as error:
                self.context.report(batch.record(row.at), error)
            else:
                key = repr([fields[name] for name in sorted(row.key)]) if upsert else object()
                yield row._replace(fields=fields), key

    def _resource(self, table: str, rows: list[Row], columns: dict[str, Any]) -> Any:
        hints: dict[str, Any] = {}
        if self.rules.mode == "upsert":
            hints = {"primary_key": rows[-1].key, "write_disposition": "merge"}
            if self.config["delete.enabled"]:
                columns[DELETED] = {"data_type": "bool", "hard_delete": True}
        values = [
            row.fields | {DELETED: True} if row.action == "delete" else row.fields for row in rows
        ]
        return _dlt().resource([values], name=table, columns=columns or None, **hints)

    def stop(self) -> None:
        """Remove the working folder."""
        if self._folder is not None:
            self._folder.cleanup()


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except require("dlt.pipeline.exceptions", "dlt").PipelineStepFailed as error:
        raise _failure(error) from None


def _failure(error: BaseException) -> Exception:
    """Translate a failure of dlt to `Unavailable` if it is transient, or else to `ConnectError`.

    `Unavailable` restarts the task, which discards the pipeline's unfinished load and begins it
    again.
    """
    cause: BaseException | None = error
    names = set()
    while cause is not None:
        names |= {kind.__name__ for kind in type(cause).__mro__}
        cause = cause.__cause__
    passing = names & {"TransientException", "ConnectionError", "LoadClientJobRetry"}
    return (Unavailable if passing else ConnectError)(str(error))
