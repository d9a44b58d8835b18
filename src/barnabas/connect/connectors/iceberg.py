"""A sink that writes topics to Iceberg tables through pyiceberg.

Each table stores, in its properties, the next offset of every partition that it has records from.
These properties change in the same Iceberg commit as the data.

The task resumes from its consumer group's offsets, so Kafka may deliver records again after a
crash. Before each write, the task loads the table and skips the records below the table's offsets.
No record is therefore stored twice.

`forms.Iceberg` lists what differs in the Java form.
`iceberg_table.py` writes a table, and `iceberg_layout.py` decides the layout of a new one.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import cache
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlencode

from barnabas.connect import forms
from barnabas.connect.changes import NULL_VALUES, ChangePolicy, nested_field
from barnabas.connect.config import Config, Refused, Setting, Unused, matches
from barnabas.connect.connector import ON_RESTORE, Context, SinkContext
from barnabas.connect.connectors.exact.adjustments import ADJUSTMENTS
from barnabas.connect.connectors.exact.rows import RowRules
from barnabas.connect.connectors.exact.tables import Evolution, Loader
from barnabas.connect.connectors.iceberg_layout import Layout, id_columns, partitions_of
from barnabas.connect.connectors.sql.failures import is_transient
from barnabas.connect.connectors.sql.parameters import attempts
from barnabas.connect.connectors.sql.urls import DatabaseUrl, parse_url
from barnabas.connect.connectors.stores import check_provider, local_path
from barnabas.connect.connectors.warehouse import (
    WarehouseSink,
    next_offsets,
    table_settings,
    unstored,
)
from barnabas.connect.errors import ConfigError, ConnectError, DataError, require
from barnabas.connect.patterns import compile_pattern
from barnabas.connect.records import Batch, Record, batched
from barnabas.wire.partitions import TopicPartition

if TYPE_CHECKING:
    from barnabas.connect.connectors.iceberg_table import IcebergTable

PREFIX: Final = "iceberg.catalog."
_SAFE: Final = (
    *("type", "uri", "warehouse", "credential", "token", "scope", "prefix", "oauth2-server-uri"),
    *("header.*", "rest.sig*", "s3.endpoint", "s3.region", "s3.force-virtual-addressing"),
    *("*.access-key-id", "*.secret-access-key", "*.session-token", "*.region", "glue.id"),
    *("adls.account-name", "adls.account-key", "adls.sas-token", "gcs.project-id"),
    "gcs.oauth2.token",
)
"""The catalog properties that a connector's config may set.

Other properties of pyiceberg can import code or read files. Only the worker's `.pyiceberg.yaml` and
environment may set those.
"""
_SECRETS: Final = (
    "uri",
    "credential",
    "token",
    "s3.secret-access-key",
    "adls.account-key",
    "jdbc.password",
    "client.secret-access-key",
    "client.credentials-provider.secret-access-key",
)
_TRANSIENT_ERRORS: Final = {
    *("CommitFailedException", "CommitStateUnknownException", "ServiceUnavailableError"),
    *("ServerError", "ConnectionError", "Timeout", "ValidationException"),
    "TableAlreadyExistsError",
}


_PERMANENT_PHRASES: Final = ("does not exist", "CERTIFICATE_VERIFY_FAILED")
"""Phrases that mark an error as permanent, even if its class is in `_TRANSIENT_ERRORS`."""
_JAVA_CLASSES: Final = {
    "catalog-impl": {
        "RESTCatalog": "rest",
        "GlueCatalog": "glue",
        "HiveCatalog": "hive",
        "JdbcCatalog": "sql",
    },
    "io-impl": dict.fromkeys(
        ("S3FileIO", "GCSFileIO", "ADLSFileIO", "ResolvingFileIO", "HadoopFileIO"), ""
    ),
}
_CREATE, _EVOLVE = "iceberg.tables.auto-create-enabled", "iceberg.tables.evolve-schema-enabled"
_ROUTE, _DYNAMIC = "iceberg.tables.route-field", "iceberg.tables.dynamic-enabled"
_UPSERT, _CDC = "iceberg.tables.upsert-mode-enabled", "iceberg.tables.cdc-field"
_DEFAULTS: Final = "iceberg.tables.replace-null-with-default"
_TUNING: Final = (
    "cache* clients client.pool.* http-client.* s3.staging-dir s3.multipart.* include-credentials "
    "token-refresh-enabled jdbc.schema-version"
)
_AUTH, _PROVIDER = "rest.auth.type", "client.credentials-provider"
_REMOTE: Final = re.compile(r"(http|thrift:)[^?]*|postgresql[^?]*(\?sslmode=[a-z-]+)?")
_INTERVAL: Final = "iceberg.control.commit.interval-ms"


def _translated(properties: dict[str, str]) -> dict[str, str]:
    """Translate the properties of Java's catalogs to pyiceberg's, and drop the tuning properties."""
    properties = {k: v for k, v in properties.items() if not matches(k, _TUNING.split())}
    if properties.get("type") in ("hadoop", "nessie") or "Nessie" in properties.get(
        "catalog-impl", ""
    ):
        raise ConfigError(
            PREFIX + "type", "must be rest, hive, glue or jdbc; Nessie has a REST catalog"
        )
    for key, known in _JAVA_CLASSES.items():
        package, _, name = properties.get(key, "").rpartition(".")
        if package.startswith("org.apache.iceberg.") and name in known:
            del properties[key]
            properties |= {"type": known[name]} if known[name] else {}
    if (path_style := properties.pop("s3.path-style-access", None)) is not None:
        properties["s3.force-virtual-addressing"] = str(path_style.lower() != "true").lower()
    return _with_logins(properties)


def _with_logins(properties: dict[str, str]) -> dict[str, str]:
    """Translate Java's authentication properties to pyiceberg's.

    Java's catalogs are told the type of login. pyiceberg infers it from the credentials that it
    gets.
    """
    kind = properties.pop(_AUTH, "").lower()
    if kind not in ("", "none", "oauth2", "sigv4"):
        text = "must be none, oauth2 or sigv4; set up another login in the worker's .pyiceberg.yaml"
        raise ConfigError(PREFIX + _AUTH, text)
    if kind == "sigv4":
        properties["rest.sigv4-enabled"] = "true"
    if kind == "none":
        properties = {k: v for k, v in properties.items() if k not in ("credential", "token")}
    if (provider := properties.pop(_PROVIDER, "")).endswith(".StaticCredentialsProvider"):
        return {k.replace(f"{_PROVIDER}.", "client."): v for k, v in properties.items()}
    try:
        if provider:
            check_provider(provider)
    except ValueError:
        text = f"is Java code. Remove it, and set {PREFIX}client.access-key-id or the worker's AWS profile"
        raise ConfigError(PREFIX + _PROVIDER, text) from None
    return properties


def _sqlalchemy_url(url: DatabaseUrl, context: Context) -> str:
    """Convert the URL of a JDBC catalog to pyiceberg's SQLAlchemy URL. Raises `ConnectError`."""
    if url.backend not in ("sqlite", "postgresql"):
        raise ConnectError("a JDBC catalog must be in PostgreSQL or SQLite")
    options = attempts(url, context)[0]
    if url.backend == "sqlite":
        return f"sqlite:///{url.database}"
    login = ":".join(quote(options.pop(name) or "", safe="") for name in ("user", "password"))
    options["host"] = ",".join(each.host for each in url.servers)
    options["port"] = ",".join(str(each.port) for each in url.servers)
    if schemas := url.parameters.get("currentSchema"):
        escaped = re.sub(r"([\\\s])", r"\\\1", schemas)
        options["options"] = f"{options.get('options', '')} -c search_path={escaped}".strip()
    options |= {"dbname": url.database} if url.database else {}
    return f"postgresql+psycopg2://{login}@/?{urlencode(sorted(options.items()))}"


def _properties(config: Config, context: Context) -> dict[str, str]:
    properties = _translated(config.prefixed(PREFIX))
    if properties.get("uri", "").startswith("postgres:"):  # SQLAlchemy lacks this spelling
        properties["uri"] = properties["uri"].replace("postgres", "postgresql", 1)
    if is_jdbc := properties.get("uri", "").startswith("jdbc:"):
        login = [properties.pop(f"jdbc.{name}", None) for name in ("user", "password")]
        try:
            uri = _sqlalchemy_url(parse_url(properties["uri"], *login), context)
        except (ValueError, ConnectError) as error:
            raise ConfigError(PREFIX + "uri", str(error)) from None
        properties |= {"type": "sql", "uri": uri}
    for key in properties:
        if "impl" in key or not any(fnmatchcase(key, pattern) for pattern in _SAFE):
            raise ConfigError(
                PREFIX + key,
                "is not taken from a connector; remove it, or put it in the worker's .pyiceberg.yaml",
            )
    uri, warehouse = properties.get("uri", ""), properties.get("warehouse", "")
    if uri.startswith("sqlite:///") and "?" not in uri:
        path = local_path(uri.removeprefix("sqlite:///"), context, PREFIX + "uri")
        properties["uri"] = f"sqlite:///{path}"
    elif uri and not is_jdbc and not _REMOTE.fullmatch(uri):
        text = "must be sqlite:///FILE, or an http, thrift or postgresql URL without a query other than sslmode"
        raise ConfigError(PREFIX + "uri", text)
    # With a REST catalog, `warehouse` may be a name instead of a location.
    is_name = uri.startswith("http") and ("/" not in warehouse or warehouse[:4] == "arn:")
    if warehouse and not is_name and (path := local_path(warehouse, context, PREFIX + "warehouse")):
        properties["warehouse"] = f"file://{path}"
    return properties


def open_catalog(config: Config, context: Context) -> Any:
    catalogs = require("pyiceberg.catalog", "iceberg")
    try:
        return catalogs.load_catalog(config["iceberg.catalog"], **_properties(config, context))
    except ValueError as error:
        raise ConfigError(PREFIX + "uri", str(error)) from None


def _has_java_class_name(config: Config) -> bool:
    """Return whether `connector.class` is a name of the Java sink.

    The Java sink neither creates nor alters tables by default, so under its names this one doesn't
    either.
    """
    return ".iceberg.connect." in config.raw.get("connector.class", "")


def identifier_of(config: Config, name: str) -> tuple[str, ...]:
    """Split a table's name into an identifier. A name without a dot is put in `iceberg.namespace`."""
    return tuple((name if "." in name else f"{config['iceberg.namespace']}.{name}").split("."))


class IcebergSink(WarehouseSink):
    """Writes topics to Iceberg tables. It creates tables and adds columns as records need them.

    Dots in a topic's name become `_` in the table's name. When a fractional number arrives for an
    integer column that the sink created, all of the table's files are rewritten once.

    Infinite dates and the time 24:00 are bad records. Intervals and Debezium's `ZonedTimestamp` are
    stored as text, unless you create the column yourself. When you read the tables, note that
    pyiceberg 0.12 returns a null list or map of structs as an empty one.

    Unlike the Java sink, it refuses branches, Hadoop's settings, and Hadoop and Nessie catalogs.
    """

    settings = forms.Iceberg.settings(
        Setting("iceberg.catalog", default="iceberg", doc="The catalog's name."),
        Setting("iceberg.namespace", default="default", doc="The namespace of the tables."),
        *(
            Setting(
                PREFIX + key,
                "password",
                None,
                "The catalog property of this name. See pyiceberg's manual.",
            )
            for key in _SECRETS
        ),
        *table_settings(linger_ms=60_000),
        ON_RESTORE,
        Setting(
            "iceberg.tables",
            "list",
            (),
            "The tables to write to, as NAMESPACE.TABLE. If unset, each topic has its own table.",
        ),
        Setting(
            _ROUTE,
            "string",
            None,
            "The field that routes a record: it goes to each table whose "
            "iceberg.table.TABLE.route-regex matches the field's value.",
        ),
        Setting(
            _DYNAMIC,
            "boolean",
            False,
            "Take the value of the route field as the name of the record's table.",
        ),
        Setting(
            _CREATE,
            "boolean",
            None,
            "Whether to create missing tables. The default is true, unless connector.class is "
            "a name of the Java sink.",
        ),
        Setting(
            _EVOLVE,
            "boolean",
            None,
            "Whether to add missing columns. The default is true, unless connector.class is a "
            "name of the Java sink.",
        ),
        Setting(
            _UPSERT,
            "boolean",
            False,
            "Whether a record replaces the row that has the same id columns.",
        ),
        Setting("iceberg.tables.default-id-columns", "list", (), "The fields that identify a row."),
        Setting(
            _INTERVAL,
            "long",
            None,
            "The Java sink's name for linger.ms, which it overrides.",
            minimum=0,
        ),
        Setting(
            _CDC,
            "string",
            None,
            "The field that holds a record's operation: I, U or D. The id columns identify "
            "the row to change.",
        ),
        Setting(
            "iceberg.tables.default-partition-by",
            default=None,
            doc="How new tables are partitioned, such as region,day(at),bucket(id,8).",
        ),
        Setting(
            "iceberg.tables.schema-force-optional",
            "boolean",
            False,
            "With output.form=java, create optional columns even for required fields.",
        ),
        Setting(
            _DEFAULTS,
            "boolean",
            False,
            "Whether to write a field's default value in place of null.",
            lossy_default=True,
        ),
    )
    accepted = (
        *(PREFIX + name for name in (*_SAFE, *_JAVA_CLASSES, "s3.path-style-access", "jdbc.user")),
        *(PREFIX + _AUTH, PREFIX + _PROVIDER),
        *(f"iceberg.table.*.{name}" for name in ("route-regex", "id-columns", "partition-by")),
        *("iceberg.tables.auto-create-props.*", "iceberg.tables.write-props.*"),
    )
    unused = (
        Unused(
            "iceberg.control.* iceberg.kafka.* iceberg.connect.group-id iceberg.coordinator.*",
            "Each task commits by itself, with no control topic.",
        ),
        Unused(
            "iceberg.tables.schema-case-insensitive",
            "A field goes to the column with its name, or else to one that differs in case.",
        ),
        Unused(" ".join(PREFIX + name for name in _TUNING.split())),
    )
    refused = (
        Refused(
            "iceberg.tables.*-props.*impl* iceberg.tables.*-props.*path iceberg.tables.*-props.*location*",
            "It names code or a folder; set it as a property of the table.",
        ),
        Refused("iceberg.*commit-branch", "Rows go to the main branch.", unless=["main"]),
        Refused("iceberg.hadoop*", "Use iceberg.catalog.*, or the worker's .pyiceberg.yaml."),
    )

    def __init__(self, config: Config, context: SinkContext) -> None:
        create, add = (
            not _has_java_class_name(config) if config[n] is None else config[n]
            for n in (_CREATE, _EVOLVE)
        )
        changed = {} if config[_INTERVAL] is None else {"linger.ms": config[_INTERVAL]}
        if forms.Iceberg(config).lenient_by_default:
            javas = {
                NULL_VALUES.name: "ignore",
                ADJUSTMENTS.name: ["convert", "round", *([] if add else ["cut"])],
            }
            changed |= {name: value for name, value in javas.items() if name not in config.raw}
        super().__init__(Config({**config, **changed}, config.raw), context)
        self.rules = replace(self.rules, defaults=config[_DEFAULTS])
        if config[_UPSERT] or config[_CDC]:
            self.rules = replace(self.rules, mode="upsert", key_mode="record_value")
        self._names: dict[str, str] = {}
        self._evolution = Evolution(create, add, f"{_CREATE}=true", f"{_EVOLVE}=true")
        self._checked: set[tuple[tuple[str, ...], TopicPartition]] = set()

    @classmethod
    def validate(cls, config: Config, context: Context) -> None:
        """Check the catalog's properties, the partitioning and the routing."""
        super().validate(config, context)
        _properties(config, context)
        for key in (key for key in config.raw if fnmatchcase(key, "iceberg.*partition-by")):
            partitions_of(config, key)
        if config[_DYNAMIC] and not config[_ROUTE]:
            raise ConfigError(_ROUTE, f"is required with {_DYNAMIC}=true")
        for table in config["iceberg.tables"] if config[_ROUTE] and not config[_DYNAMIC] else ():
            try:
                compile_pattern(config.raw[key := f"iceberg.table.{table}.route-regex"])
            except KeyError, ValueError:
                raise ConfigError(key, f"must be a pattern, because {_ROUTE} is set") from None
        require("pyiceberg", "iceberg")
        require("pyarrow", "iceberg")

    @classmethod
    def alter_offsets(
        cls, config: Config, context: Context, offsets: Sequence[tuple[Any, Any]]
    ) -> bool:
        """Remove the offsets from the tables, so that the consumer group's offsets apply."""
        from barnabas.connect.connectors.iceberg_table import position_keys

        catalog = open_catalog(config, context)
        spaces = {identifier_of(config, name)[:-1] for name in ("", *config["iceberg.tables"])}
        spaces.update(catalog.list_namespaces() if config[_DYNAMIC] else ())
        keys = {key for name, _ in offsets for key in position_keys(context.name, name)}
        for space in filter(catalog.namespace_exists, spaces):
            for table in map(catalog.load_table, catalog.list_tables(space)):
                if found := keys & set(table.properties):
                    table.transaction().remove_properties(*found).commit_transaction()
        return True

    @classmethod
    def is_transient(cls, error: Exception) -> bool:
        """Treat commit conflicts and an unreachable catalog as transient.

        A restart is safe even if a commit's outcome is unknown, because the table's offsets show
        which records it has.
        """
        names = {kind.__name__ for kind in type(error).__mro__}
        if "DBAPIError" in names:  # an error of a catalog in an SQL database
            return is_transient(error)
        if any(words in str(error) for words in _PERMANENT_PHRASES):
            return False
        return bool(names & _TRANSIENT_ERRORS) or super().is_transient(error)

    def start(self) -> None:
        """Open the catalog."""
        self._catalog = open_catalog(self.config, self.context)

    def change_policy(self) -> ChangePolicy:
        """Return the change policy. With a CDC field, each row says whether it is a delete."""
        policy, field = super().change_policy(), self.config[_CDC]
        return (
            replace(policy, deletes=True, deletes_by_row=True, operation_field=field)
            if field
            else policy
        )

    def open(self, partitions: Sequence[TopicPartition]) -> None:
        """Check the tables that the config determines in advance, and the offsets stored in them."""
        config = self.config
        self._checked = {each for each in self._checked if each[1] not in partitions}
        tables: dict[tuple[str, ...], list[TopicPartition]] = {}
        for name in partitions if not config[_DYNAMIC] else ():
            for identifier in self._identifiers(name[0]):
                tables.setdefault(identifier, []).append(name)
        for identifier, names in tables.items():
            table, _ = self._table(identifier, names)
            if table.describe("") is None and (
                config["iceberg.tables"] or not config.raw.get("transforms")
            ):
                self._evolution.check_create(".".join(identifier))

    def table_of(self, topic: str) -> str:
        """Return the name of a topic's table, or the names in `iceberg.tables` joined by commas.

        Special characters in a topic's name become `_`. The name is used as a folder in the
        warehouse, and a dot would separate a namespace.
        """
        if self.config["iceberg.tables"]:
            return ",".join(self.config["iceberg.tables"])
        if topic not in self._names:
            names = super().table_of(topic), *self.table_parts(topic)
            earlier, *parts = (re.sub(r"[^\w-]", "_", each) for each in names)
            name = ".".join(parts)
            if name != earlier and self._catalog.table_exists(identifier_of(self.config, earlier)):
                name = self.keep_table(earlier, name)
            self._names[topic] = name
        return self._names[topic]

    def table_id(self, topic: str) -> str:
        """Return the name that is compared to detect two topics colliding in one table.

        If `iceberg.tables` or a route field chooses the tables, topics are meant to share them. The
        result is then the name from before special characters are replaced, so that no collision is
        found.
        """
        shared = self.config["iceberg.tables"] or self.config[_ROUTE]
        return super().table_of(topic) if shared else self.table_of(topic)

    def _identifiers(self, topic: str) -> list[tuple[str, ...]]:
        return [identifier_of(self.config, name) for name in self.table_of(topic).split(",")]

    def _routed(self, batch: Batch) -> Iterator[tuple[tuple[str, ...], Batch]]:
        if not self.config[_ROUTE]:
            yield from ((identifier, batch) for identifier in self._identifiers(batch.topic))
            return
        tables: dict[str, list[Record]] = {}
        for record in batch:
            names = self._routes(record.value)
            if not names and not forms.Iceberg(self.config).skips_unrouted_records:
                text = (
                    "leads to no table. Add a route, or set output.form=java to skip such records"
                )
                self.context.report(record, DataError(f"its {self.config[_ROUTE]} {text}"))
            for name in names:
                tables.setdefault(name, []).append(record)
        for name, records in tables.items():
            yield from ((identifier_of(self.config, name), part) for part in batched(records))

    def _routes(self, value: Any) -> list[str]:
        config = self.config
        if (value := nested_field(value, config[_ROUTE])) is None:
            return []
        if config[_DYNAMIC]:
            return (
                [str(value).lower()]
                if re.fullmatch(r"[\w-]{1,200}(\.[\w-]{1,200})*", str(value))
                else []
            )
        patterns = (
            (name, config.raw[f"iceberg.table.{name}.route-regex"])
            for name in config["iceberg.tables"]
        )
        return [name for name, text in patterns if compile_pattern(text).fullmatch(str(value))]

    def _table(
        self, identifier: tuple[str, ...], partitions: Iterable[TopicPartition]
    ) -> tuple[IcebergTable, dict[TopicPartition, int]]:
        """Load a table. Also return, for each partition, the first offset that the table lacks."""
        from barnabas.connect.connectors.iceberg_table import IcebergTable

        layout = Layout.of(self.config, ".".join(identifier))
        table = IcebergTable(
            self._catalog, identifier, self.context, self.orphans, self._evolution, layout
        )
        stored, where = {}, f"the table {'.'.join(identifier)}"
        for name in partitions:
            at, choice = table.position(name), self.config[ON_RESTORE.name]
            is_current = at.history == self.context.topic_id(name[0])
            stored[name] = at.offset
            if at.offset and not (is_current and (identifier, name) in self._checked):
                stored[name] = self.context.resume_offset(name[0], at, where, choice)
            self._checked.add((identifier, name))
        return table, stored

    def _rules_of(self, name: str, table: IcebergTable) -> RowRules:
        rules, described = self.rules, table.describe(name)
        if self.config[_UPSERT] or self.config[_CDC]:
            if not (key := id_columns(self.config, name) or table.id_columns()):
                raise ConnectError(
                    f"{name} has no identifier fields to change its rows by; set "
                    "iceberg.tables.default-id-columns"
                )
            rules = replace(rules, key_fields=key)
        if described is None or self._evolution.add:
            return rules
        columns = {each.lower() for each in described.by_name}

        @cache
        def keeps(field: str) -> bool:
            if str(field).lower() in columns or "cut" not in self.adjustments.allowed(str(field)):
                return True
            self.adjustments.note(field, f"{name}, which has no column for them")
            return False

        return replace(rules, keeps=keeps)

    def write(self, batches: Sequence[Batch]) -> None:
        """Write the batches, normally with one commit for each table.

        More commits are needed if a table must be altered or a row is refused.
        """
        tables: dict[tuple[str, ...], list[Batch]] = {}
        for batch in batches:
            for identifier, part in self._routed(batch):
                tables.setdefault(identifier, []).append(part)
        for identifier, own in tables.items():
            end = next_offsets(own)
            table, stored = self._table(identifier, end)
            loader = Loader(table, self._rules_of(".".join(identifier), table), self.adjustments)
            try:
                for batch in unstored(own, stored):
                    loader.load(".".join(identifier), batch)
                table.commit({name: at for name, at in end.items() if at > stored[name]})
            except (ValueError, NotImplementedError, ImportError) as error:
                raise ConnectError(f"{'.'.join(identifier)} can't be written: {error}") from error

    def stop(self) -> None:
        """Close the catalog."""
        if hasattr(self, "_catalog"):
            self._catalog.close()
