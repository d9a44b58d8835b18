"""Writes topics to Iceberg tables through pyiceberg.

A table's properties hold the offsets that it includes, and change in the same commit as its data.
Records that Kafka delivers again are recognised by them and skipped.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, Final

from barnabas.connect.config import Config, Setting
from barnabas.connect.connector import Context
from barnabas.connect.connectors.stores import local_path
from barnabas.connect.connectors.warehouse import WarehouseSink, next_offsets, table_settings
from barnabas.connect.errors import ConfigError, ConnectError, require
from barnabas.connect.records import Batch, TopicPartition

PREFIX: Final = "iceberg.catalog."
_SAFE: Final = (
    *("type", "uri", "warehouse", "credential", "token", "scope", "prefix", "oauth2-server-uri"),
    *("header.*", "rest.sig*", "s3.endpoint", "s3.region", "s3.force-virtual-addressing"),
    *("*.access-key-id", "*.secret-access-key", "*.session-token", "*.region", "glue.id"),
    *("adls.account-name", "adls.account-key", "adls.sas-token", "gcs.project-id"),
    "gcs.oauth2.token",
)
"""Other properties of pyiceberg can import code or read files, so they are not taken from a
connector's config. The worker's own `.pyiceberg.yaml` and environment may set them."""
_SECRETS: Final = ("uri", "credential", "token", "s3.secret-access-key", "adls.account-key")
_PASSING: Final = {
    *("CommitFailedException", "CommitStateUnknownException", "ServiceUnavailableError"),
    *("ServerError", "OperationalError", "ConnectionError", "Timeout", "ValidationException"),
    "TableAlreadyExistsError",
}


def _properties(config: Config, context: Context) -> dict[str, str]:
    properties = config.prefixed(PREFIX)
    for key in properties:
        if "impl" in key or not any(fnmatchcase(key, pattern) for pattern in _SAFE):
            raise ConfigError(
                PREFIX + key,
                "is not taken from a connector; put it in the worker's .pyiceberg.yaml",
            )
    uri, warehouse = properties.get("uri", ""), properties.get("warehouse", "")
    if uri.startswith("sqlite:///") and "?" not in uri:
        path = local_path(uri.removeprefix("sqlite:///"), context, PREFIX + "uri")
        properties["uri"] = f"sqlite:///{path}"
    elif uri and (not uri.startswith(("http", "thrift:", "postgresql")) or "?" in uri):
        text = "must be sqlite:///FILE, or an http, thrift or postgresql URL without a query"
        raise ConfigError(PREFIX + "uri", text)
    is_name = uri.startswith("http") and "/" not in warehouse  # a REST catalog's own warehouse
    if warehouse and not is_name and (path := local_path(warehouse, context, PREFIX + "warehouse")):
        properties["warehouse"] = f"file://{path}"
    return properties


def _catalog(config: Config, context: Context) -> Any:
    catalogs = require("pyiceberg.catalog", "iceberg")
    try:
        return catalogs.load_catalog(config["iceberg.catalog"], **_properties(config, context))
    except ValueError as error:
        raise ConfigError(PREFIX + "uri", str(error)) from None


def _offset_key(connector: str, name: TopicPartition) -> str:
    return f"connect.offset.{connector}/{name[0]}/{name[1]}"


class IcebergSink(WarehouseSink):
    """Creates tables and adds columns as records need them."""

    settings = (
        Setting("iceberg.catalog", default="iceberg", doc="The catalog's name."),
        Setting("iceberg.namespace", default="default", doc="The namespace of the tables."),
        *(Setting(PREFIX + key, "password", None, "See pyiceberg's manual.") for key in _SECRETS),
        *table_settings(linger_ms=60_000),
    )
    accepted = (PREFIX + "*",)

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check the catalog's properties."""
        super().validate(config, context)
        _properties(config, context)
        require("pyiceberg", "iceberg")
        require("pyarrow", "iceberg")

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Remove the offsets from the namespace's tables, so that the consumer group's apply."""
        catalog, namespace = _catalog(config, context), config["iceberg.namespace"]
        for identifier in (
            catalog.list_tables(namespace) if catalog.namespace_exists(namespace) else ()
        ):
            table = catalog.load_table(identifier)
            keys = {_offset_key(context.name, name) for name, _ in offsets} & set(table.properties)
            if keys:
                table.transaction().remove_properties(*keys).commit_transaction()
        return True

    @classmethod
    def is_transient(cls, error: Exception) -> bool:
        """Lost races and an unreachable catalog pass. The offsets tell what was committed."""
        names = {kind.__name__ for kind in type(error).__mro__}
        return bool(names & _PASSING) or super().is_transient(error)

    def start(self) -> None:
        """Open the catalog."""
        warnings.filterwarnings("ignore", "Delete operation did not match any records")
        self._catalog = _catalog(self.config, self.context)
        self._catalog.create_namespace_if_not_exists(self.config["iceberg.namespace"])

    def write(self, tables: Mapping[str, list[Batch]]) -> None:
        """One commit per table."""
        for name, batches in tables.items():
            # The name becomes a folder of the warehouse, and a dot would start a namespace.
            safe = "".join(c if c.isalnum() or c in "_-" else "_" for c in name)
            self._write((*self.config["iceberg.namespace"].split("."), safe), batches)

    def _write(self, identifier: tuple[str, ...], batches: list[Batch]) -> None:
        from barnabas.connect.connectors.arrow import in_microseconds

        offsets, connector = next_offsets(batches), self.context.name
        transaction, stored = None, {}
        if self._catalog.table_exists(identifier):
            table = self._catalog.load_table(identifier)
            transaction = table.transaction()
            stored = {n: int(table.properties.get(_offset_key(connector, n), 0)) for n in offsets}
        for changes in self.changes(batches, stored):
            existing = transaction.table_metadata.schema().as_arrow() if transaction else ()
            keys, rows = self.arrow_changes(changes, {f.name: f.type for f in existing})
            rows = in_microseconds(rows)
            if transaction is None:
                if not rows.num_rows:
                    continue
                transaction = self._create(identifier, rows.schema)
            elif rows.num_rows and not set(rows.column_names) <= {f.name for f in existing}:
                with transaction.update_schema() as update:
                    update.union_by_name(rows.schema)
            if keys is not None and transaction.table_metadata.current_snapshot():
                upserts = require("pyiceberg.table.upsert_util", "iceberg")
                transaction.delete(upserts.create_match_filter(keys, keys.column_names))
            if rows.num_rows:
                transaction.append(rows)
        newer = {name: offset for name, offset in offsets.items() if offset > stored.get(name, 0)}
        if transaction is not None and newer:
            self.context.flush_reports()
            transaction.set_properties(
                {_offset_key(connector, n): str(o) for n, o in newer.items()}
            )
            transaction.commit_transaction()

    def _create(self, identifier: tuple[str, ...], schema: Any) -> Any:
        try:
            # A commit that lost a race must not be repeated blindly: the winner may have its rows.
            properties = {"commit.retry.num-retries": "0"}
            return self._catalog.create_table(
                identifier, schema, properties=properties
            ).transaction()
        except ValueError as error:
            raise ConnectError(f"{'.'.join(identifier)} can't be created: {error}") from None

    def stop(self) -> None:
        """Close the catalog."""
        if hasattr(self, "_catalog"):
            self._catalog.close()
