"""Interprets the Java Iceberg sink's settings for a table: partitioning, id columns and types."""

import re
from collections.abc import Mapping, Sequence
from functools import reduce
from typing import Any, Final, NamedTuple

from barnabas.connect import forms
from barnabas.connect.config import Config
from barnabas.connect.connectors.exact import types
from barnabas.connect.connectors.exact.types import Type
from barnabas.connect.errors import ConfigError
from barnabas.connect.schema import Schema

_BY_TIME: Final = re.compile(r"(year|month|day|hour)s?\(\s*([^(),]+?)\s*\)")
_BY_NUMBER: Final = re.compile(r"(bucket|truncate)\(\s*([^(),]+?)\s*,\s*([1-9][0-9]{0,8})\s*\)")


class Partition(NamedTuple):
    """A field of a partition spec. `transform` is in Iceberg's notation."""

    column: str
    transform: str
    name: str


def partitions_of(config: Config, key: str) -> list[Partition]:
    """Parse the partition fields in the setting `key`. Raises `ConfigError`."""
    found = []
    for text in filter(None, map(str.strip, re.split(r",(?![^()]*\))", config.raw.get(key, "")))):
        if call := _BY_TIME.fullmatch(text):
            found.append(Partition(call[2], call[1], f"{call[2]}_{call[1]}"))
        elif call := _BY_NUMBER.fullmatch(text):
            name = f"{call[2]}_{call[1].removesuffix('ate')}"
            found.append(Partition(call[2], f"{call[1]}[{call[3]}]", name))
        elif "(" not in text:
            found.append(Partition(text, "identity", text))
        else:
            forms = "FIELD, year(FIELD), month, day, hour, bucket(FIELD,N) and truncate(FIELD,N)"
            raise ConfigError(key, f"{text!r} is none of {forms}")
    return found


def _key(config: Config, table: str, name: str) -> str:
    short = table.removeprefix(f"{config['iceberg.namespace']}.")
    own = (f"iceberg.table.{each}.{name}" for each in (table, short))
    return next((key for key in own if key in config.raw), f"iceberg.tables.default-{name}")


def id_columns(config: Config, table: str) -> list[str]:
    """Return the id columns that the config names for `table`. The list may be empty."""
    names = config.raw.get(_key(config, table, "id-columns"), "").split(",")
    return [name.strip() for name in names if name.strip()]


class Layout(NamedTuple):
    """The settings that decide how one table is created and written."""

    java_types: bool
    all_optional: bool
    partitions: Sequence[Partition]
    properties: Mapping[str, str]
    write_properties: Mapping[str, str]

    @staticmethod
    def of(config: Config, table: str) -> Layout:
        """Read the layout of a table, given by its dotted name, from the config."""
        return Layout(
            forms.Iceberg(config).java_column_types,
            not forms.Iceberg(config).required_columns
            or config["iceberg.tables.schema-force-optional"],
            partitions_of(config, _key(config, table, "partition-by")),
            config.prefixed("iceberg.tables.auto-create-props."),
            config.prefixed("iceberg.tables.write-props."),
        )


def _with_38_digits(kind: Type) -> Type:
    return kind.but(precision=None) if kind.kind == "decimal" else kind.nested(_with_38_digits)


def java_type_of(schema: Schema | None, value: Any) -> Type | None:
    """Return the column type that Java's sink would infer for a field.

    Returns None for a value without a schema that reveals no type, such as an empty list.
    """
    if schema is not None:
        return _with_38_digits(types.type_of_schema(types.without_debezium_names(schema)))
    if isinstance(value, dict):
        fields = tuple((n, kind) for n, each in value.items() if (kind := java_type_of(None, each)))
        return Type("struct", fields=fields) if fields else None
    if isinstance(value, list):
        items = [kind for each in value if (kind := java_type_of(None, each))]
        return Type("list", item=reduce(types.wider, items)) if items else None
    return None if value is None else types.type_of_value(value)
