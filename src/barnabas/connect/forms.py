"""Lists how the two output forms differ, in one table for each built-in plugin.

The form `java` is what the Java plugin of the same name writes, so that a pipeline can move here
without changes to its readers. The form `barnabas` is the native output. `runtime/output_forms.py`
chooses a connector's form.

A class name chooses only the notation. Where the Java plugin drops or changes data, ours does so
only if the config itself sets `output.form=java`, which `is_lossy` detects. Those differences are
the rows `_IF_LOSSY`, and each setting's `lossy_default`.

A built-in plugin never asks which form it has. It asks its table for one behaviour, as in
`forms.SqlSink(config).topic_dots_qualify`, so every difference is listed here. Readers depend
on these rows: changing one changes the output of running connectors.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, ClassVar, Final

from barnabas.connect.config import BARNABAS, JAVA, OUTPUT_FORM, Setting

IMPLIED: Final = "output.form.implied"
"""The key that the worker adds to a config in which it has filled in `output.form` itself."""
_LOSSY: Final = "lossy"
USE_DEFAULTS: Final = Setting(
    "replace.null.with.default",
    "boolean",
    None,
    "Replace null with the field's default, if it has one. If unset, an optional field stays null.",
    lossy_default=True,
)


def is_lossy(raw: Mapping[str, str]) -> bool:
    """Return whether the user has asked for all of Java's behaviour, including its losses."""
    return raw.get(OUTPUT_FORM.name, "").strip().lower() == JAVA and IMPLIED not in raw


@dataclass(frozen=True)
class _Only:
    """A row of a table: a behaviour that is on in only one form, or only if losses are allowed."""

    form: str

    def __get__(self, table: _Table, owner: type) -> bool:
        return table.lossy if self.form == _LOSSY else table.form == self.form


_IN_JAVA: Final = _Only(JAVA)
_IN_BARNABAS: Final = _Only(BARNABAS)
_IF_LOSSY: Final = _Only(_LOSSY)

_CAPTURE_STOPS: Final = (
    "a TRUNCATE, if its topic is compacted or denies DescribeConfigs, or a transform or sink "
    "can't follow it (skipped.operations=t skips it)"
)
_ROUNDS: Final = "a value that must be rounded (value.adjustments=round rounds it)"
_TOMBSTONE: Final = "a tombstone (behavior.on.null.values=ignore skips it)"
_NEW_FIELD: Final = "a registry or sink that refuses a column which was left out so far"
STOPS: Final = {
    "PostgresSource": f"{_CAPTURE_STOPS}; an interval with months; {_NEW_FIELD}",
    "MySqlSource": (
        f"{_CAPTURE_STOPS}; a date of zeros (zero.date.handling.mode=null replaces it); a "
        "cascade that the server does not log (cascade.handling.mode=warn goes on without it)"
    ),
    "SqlSource": f"a number that a double can't hold; {_NEW_FIELD}",
    "SqlSink": f"{_ROUNDS}; a delete or TRUNCATE that it can't apply; a null in a NOT NULL column",
    "IcebergSink": (
        f"{_ROUNDS}; text such as 007 for a number (value.adjustments=convert converts it); "
        f"{_TOMBSTONE}; a field without a column; a record without a route"
    ),
    "ObjectStoreSink": _ROUNDS,
    "OpenSearchSink": _TOMBSTONE,
}
"""What can stop each connector under a Java class name, where releases up to 0.7 dropped data."""


class _Table:
    """The behaviours of a plugin in the form that its parsed or raw `config` names."""

    java_defaults: ClassVar[Mapping[str, object]] = {}
    """The settings that have another default in the Java form."""
    lossy_defaults: ClassVar[Mapping[str, object]] = {}

    def __init__(self, config: Mapping[str, Any]) -> None:
        self.form = JAVA if config.get(OUTPUT_FORM.name) == JAVA else BARNABAS
        self.lossy = is_lossy(getattr(config, "raw", config))

    @classmethod
    def settings(cls, *own: Setting) -> tuple[Setting, ...]:
        """Return a plugin's `own` settings with their Java defaults, and `output.form`."""
        return OUTPUT_FORM, *(
            replace(
                each,
                java_default=cls.java_defaults.get(each.name, each.java_default),
                lossy_default=cls.lossy_defaults.get(each.name, each.lossy_default),
            )
            for each in own
            if each != OUTPUT_FORM
        )


class Capture(_Table):
    """Change capture. MySQL's connector has only the Java form."""

    lossy_defaults: ClassVar = {"snapshot.on.schema.change": False}
    rounds_money = _IF_LOSSY
    debezium_types = _IN_JAVA  # `postgres/java_types.py`, and the settings that only it follows
    debezium_source_block = _IN_JAVA  # with `origin`, a snapshot's `txId`, marks for each table
    not_null_is_required = _IN_JAVA  # in the field's schema; an absent value is sent as empty
    masks_keys = _IN_BARNABAS
    mask_keeps_logical_type = _IN_JAVA
    unique_index_is_key = _IN_JAVA  # of a table without a primary key
    tombstones_without_key = _IN_JAVA
    context_headers = _IN_JAVA
    heartbeats_and_messages = _IN_JAVA  # messages come from `pg_logical_emit_message`
    snapshot_in_listed_order = _IN_JAVA
    snapshot_has_generated_columns = _IN_JAVA


class Unwrap(_Table):
    """The transform ExtractNewRecordState, in a source."""

    debezium_deletes = _IN_JAVA  # the schema and headers of deletes and tombstones
    drops_truncates = _IF_LOSSY


class Outbox(_Table):
    """The transform EventRouter, when it expands a JSON payload."""

    may_drop_empty_arrays = _IN_JAVA  # if its setting is given
    drops_empty_arrays = _IF_LOSSY
    unknown_type_is_string = _IN_JAVA  # otherwise bytes


class SqlSource(_Table):
    """The JDBC source."""

    jdbc_types = _IN_JAVA  # `sql/java_columns.py`
    drops_columns_and_digits = _IF_LOSSY  # types that JDBC lacks; numbers that become doubles
    reads_all_postgres_schemas = _IN_JAVA
    partitioned_table_is_table = _IN_BARNABAS  # for `table.types`, even if it is not listed
    schema_pattern_overrides_mysql_url = _IN_BARNABAS


class SqlSink(_Table):
    """The JDBC sink."""

    debezium_skips_deletes = _IF_LOSSY  # under Debezium's class name, without `delete.enabled`
    vendor_types = _IN_JAVA  # `sql/java_tables.py`
    ignores_other_vendors_settings = _IN_JAVA
    topic_dots_qualify = _IN_JAVA  # the topic `a.b` goes to the table `b` in the schema `a`


class Iceberg(_Table):
    """The Iceberg sink."""

    java_defaults: ClassVar = {"value.adjustments": ("epoch",)}
    java_column_types = _IN_JAVA  # and Java's rules for widening them
    required_columns = _IN_JAVA  # for required fields
    lenient_by_default = _IF_LOSSY  # skips tombstones; rounds and cuts values
    skips_unrouted_records = _IF_LOSSY


class ObjectStore(_Table):
    """The sinks for object stores. The last row is for Aiven's class name only."""

    java_defaults: ClassVar = {
        "keys.format.class": "Avro",
        "headers.format.class": "Avro",
        "report.null.values.to.dlq": True,
        "json.decimal.format": "BASE64",
    }
    converter_json = _IN_JAVA  # JSON as JsonConverter writes it
    parquet_through_avro = _IN_JAVA  # the types, lists, headers and suffixes of Java's writer
    avro_microseconds = _IN_BARNABAS
    escapes_all_folder_names = _IN_BARNABAS  # otherwise only those that are not valid paths
    orders_schemas_by_version = _IN_JAVA  # otherwise by first appearance
    confluent_rotation = _IN_JAVA  # at a new schema or folder, and on a schedule from midnight
    prefix_replaces_template = _IN_JAVA  # `aws.s3.prefix` selects Aiven's old object names


class Mirror(_Table):
    """MirrorMaker's connectors."""

    bare_client_prefixes = _IN_JAVA  # `consumer.*` counts without `source.` before it
    allows_empty_separator = _IN_JAVA
    copies_aborted_records = _IF_LOSSY  # unless `isolation.level` is set


class RegistryConverter(_Table):
    """The converters for Avro, Protobuf and JSON Schema. The defaults are Protobuf's."""

    java_defaults: ClassVar = {"flatten.unions": False}
    lossy_defaults: ClassVar = {"null.collections": "empty", "optional.for.nullables": False}
    confluent_schemas = _IN_JAVA  # see `AvroStyle`, `ProtobufStyle` and `json_schema.py`
    confluent_settings = _IN_JAVA  # follows `use.schema.id` and `decimal.format`
