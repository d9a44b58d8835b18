"""Kafka's transforms that add, remove, move and mask fields."""

import re
from collections.abc import Iterator
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Final, TypeAlias

from barnabas.connect import logical
from barnabas.connect.config import Setting, suggestion
from barnabas.connect.errors import ConfigError, DataError
from barnabas.connect.forms import USE_DEFAULTS
from barnabas.connect.records import Record
from barnabas.connect.schema import Schema
from barnabas.connect.transforms.base import PartTransform, for_keys
from barnabas.telemetry import get_logger

Part: TypeAlias = tuple[Schema | None, Any]
_STEP: Final = re.compile(r"`(.*?)(?<!\\)`(?:\.|$)|([^.]*)(?:\.|$)")
_log = get_logger("barnabas.connect")


def _member(schema: Schema, name: str) -> Schema:
    if name not in schema.by_name:
        raise DataError(f"the schema has no field {name!r}.{suggestion(name, schema.by_name)}")
    return schema.by_name[name]


class ExtractField(PartTransform):
    """Replaces a struct or map with the value of one of its fields."""

    settings = (
        Setting("field", doc="The field to extract."),
        USE_DEFAULTS,
        Setting(
            "field.syntax.version",
            "string",
            "V1",
            "With V2, dots separate the names of nested fields, and backticks quote a name.",
            choices=("V1", "V2"),
        ),
    )

    def configure(self) -> None:
        """Split the setting `field` into the names of the nested fields."""
        path = self.config["field"]
        self._steps = [path]
        if self.config["field.syntax.version"] == "V2":
            found = [m for m in _STEP.finditer(path) if m[0]]
            if any(m[1] is None and m[2].startswith("`") for m in found):
                raise ConfigError("field", "a backtick is not closed")
            self._steps = [m[2] if m[1] is None else m[1].replace("\\`", "`") for m in found]

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        del record
        for step in self._steps:
            value = None if value is None else self.fields(schema, value).get(step)
            schema = schema and _member(schema, step)
        return schema, value


class HoistField(PartTransform):
    """Wraps the value in a struct or map with one field."""

    settings = (Setting("field", doc="The name of the field."),)

    def make_schema(self, schema: Schema) -> Schema:
        """See `PartTransform`."""
        return Schema.struct({self.config["field"]: schema})

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        del record
        return schema and self.updated(schema), {self.config["field"]: value}


class Flatten(PartTransform):
    """Flattens nested structs into top-level fields, by joining their names.

    Arrays are unchanged.
    """

    settings = (
        Setting("delimiter", "string", ".", "The text to put between the names of nested fields."),
        USE_DEFAULTS,
    )

    def make_schema(self, schema: Schema) -> Schema:
        """See `PartTransform`."""
        return schema.with_fields(self._members(schema, "", schema.optional, schema.default))

    def _members(
        self, schema: Schema, prefix: str, optional: bool, defaults: Any
    ) -> Iterator[tuple[str, Schema]]:
        for name, kind in schema.fields:
            default = (defaults or {}).get(name) if kind.default is None else kind.default
            if kind.type == "map":
                raise DataError(f"Flatten can't flatten the map in field {prefix + name!r}")
            if kind.type == "struct":
                inner = prefix + name + self.config["delimiter"]
                yield from self._members(kind, inner, optional or kind.optional, default)
            else:
                yield (
                    prefix + name,
                    kind.replace(optional=optional or kind.optional, default=default),
                )

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        del record
        if value is None:
            return schema, value
        flat: dict[str, Any] = {}
        self._flatten(schema, value, "", flat)
        if made := schema and self.updated(schema):
            # The fields of a null struct are null. If they were absent, they would get defaults.
            flat |= {n: flat.get(n) for n, kind in made.fields if kind.default is not None}
        return made, flat

    def _flatten(
        self, schema: Schema | None, value: Any, prefix: str, flat: dict[str, Any]
    ) -> None:
        for name, item in self.fields(schema, value).items():
            kind = schema and schema.by_name[name]
            if kind.type == "struct" if kind else isinstance(item, dict):
                if item is not None:
                    self._flatten(kind, item, prefix + name + self.config["delimiter"], flat)
            elif prefix + name in flat:
                raise DataError(f"two fields would both be named {prefix + name!r}")
            else:
                flat[prefix + name] = item


class InsertField(PartTransform):
    """Adds fields with the record's topic, partition, offset or timestamp, or with a constant."""

    _SCHEMAS: Final = {
        "topic": Schema.STRING,
        "partition": Schema.INT32,
        "offset": Schema.INT64,
        "timestamp": Schema.TIMESTAMP,
        "static": Schema.STRING,
    }
    settings = (
        *(
            Setting(
                f"{what}.field",
                "string",
                None,
                f"The field to add for the {what} value. A name that ends in ! makes it required.",
            )
            for what in _SCHEMAS
        ),
        Setting("static.value", "string", None, "The value of static.field."),
        USE_DEFAULTS,
    )

    def configure(self) -> None:
        """Parse the field names. The suffix `!` makes a field required, and `?` optional."""
        self._wanted = [
            (what, spec[:-1] if spec[-1] in "?!" else spec, spec[-1] != "!")
            for what in self._SCHEMAS
            if (spec := self.config[f"{what}.field"])
        ]
        if not self._wanted:
            raise ConfigError("static.field", "set this or another *.field")
        if self.config["static.field"] and "static.value" not in self.config.raw:
            raise ConfigError("static.value", "is required with static.field")

    def make_schema(self, schema: Schema) -> Schema:
        """See `PartTransform`."""
        added = [(name, self._SCHEMAS[what].as_optional(opt)) for what, name, opt in self._wanted]
        return schema.with_fields([*schema.fields, *added])

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        if value is None:
            return schema, value
        fields = self.fields(schema, value)
        for what, name, _ in self._wanted:
            item: Any = (
                (self.config["static.value"] or "") if what == "static" else getattr(record, what)
            )
            if item is None and what == "offset":
                raise DataError("offset.field works only in sink connectors")
            if item is not None:
                fields[name] = (
                    logical.from_epoch_ms(item) if schema and what == "timestamp" else item
                )
        return schema and self.updated(schema), fields


class MaskField(PartTransform):
    """Replaces fields with a constant, or with their type's zero or empty value.

    Nulls stay null.
    """

    settings = (
        Setting("fields", "list", doc="The fields to mask."),
        Setting(
            "replacement", "string", None, "The value that replaces masked strings and numbers."
        ),
        USE_DEFAULTS,
    )

    def configure(self) -> None:
        """Create the set that limits warnings to one for each topic and missing field."""
        self._warned: set[tuple[str, str]] = set()

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        fields = self.fields(schema, value)
        for name in self.config["fields"]:
            if name not in fields and (record.topic, name) not in self._warned:
                self._warned.add((record.topic, name))
                text = "MaskField: a record of %s has no field %r, so nothing is masked there.%s"
                _log.warning(text, record.topic, name, suggestion(name, map(str, fields)))
            if schema is None or name in fields:
                fields[name] = self._masked(name, fields.get(name), schema and schema.by_name[name])
        return schema, fields

    def _masked(self, name: str, value: Any, schema: Schema | None) -> Any:
        replacement, kind = self.config["replacement"], type(value)
        if value is None:
            return None
        if replacement is None and not (schema and schema.type == "struct"):
            zeros = {datetime: logical.EPOCH, date: logical.EPOCH.date(), time: time()}
            return zeros[kind] if kind in zeros else kind()
        if replacement is not None and kind in (str, int, float, Decimal):
            try:
                return kind(replacement)
            except ValueError, ArithmeticError:
                pass
        raise DataError(f"the {kind.__name__} in field {name!r} can't be masked this way")


def _renames(pairs: list[str]) -> dict[str, str]:
    split = [pair.split(":") for pair in pairs]
    if any(len(each) != 2 or not all(each) for each in split):
        raise ValueError("write each rename as old:new")
    return {each[0]: each[1] for each in split}


class ReplaceField(PartTransform):
    """Drops and renames fields."""

    settings = (
        Setting("exclude", "list", (), "Fields to drop.", aliases=("blacklist",)),
        Setting("include", "list", (), "If set, the only fields to keep.", aliases=("whitelist",)),
        Setting("renames", "list", (), "Fields to rename, as old:new pairs.", check=_renames),
        USE_DEFAULTS,
    )

    def configure(self) -> None:
        """Parse the fields to rename, include and exclude."""
        self._renames = _renames(self.config["renames"])
        self._include, self._exclude = set(self.config["include"]), set(self.config["exclude"])

    def _kept(self, fields: dict[str, Any]) -> list[tuple[str, Any]]:
        return [
            (self._renames.get(name, name), item)
            for name, item in fields.items()
            if name not in self._exclude and (not self._include or name in self._include)
        ]

    def make_schema(self, schema: Schema) -> Schema:
        """See `PartTransform`."""
        return schema.with_fields(self._kept(schema.by_name))

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        del record
        if value is None:
            return schema, value
        kept = self._kept(self.fields(schema, value))
        fields = dict(kept)
        if schema is None and len(fields) < len(kept):
            names = [name for name, _ in kept]
            raise DataError(f"two fields would both be named {max(names, key=names.count)!r}")
        return schema and self.updated(schema), fields


class SetSchemaMetadata(PartTransform):
    """Sets the schema's name or version."""

    settings = (
        Setting("schema.name", "string", None, "The name to set."),
        Setting("schema.version", "int", None, "The version to set."),
        USE_DEFAULTS,
    )

    def configure(self) -> None:
        """Check that `schema.name` or `schema.version` is set."""
        given = {"name": self.config["schema.name"], "version": self.config["schema.version"]}
        self._changes = {key: value for key, value in given.items() if value is not None}
        if not self._changes:
            raise ConfigError("schema.name", "set this or schema.version")

    def make_schema(self, schema: Schema) -> Schema:
        """See `PartTransform`."""
        return schema.replace(**self._changes)

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        del record
        if schema is None and value is not None:
            raise DataError("SetSchemaMetadata needs data with a schema")
        if schema is not None and schema.type == "struct" and value is not None:
            value = self.fields(schema, value)
        return schema and self.updated(schema), value


class ValueToKey(PartTransform):
    """Replaces the key with a struct or map of fields from the value."""

    settings = (Setting("fields", "list", doc="The fields of the new key."), USE_DEFAULTS)

    def make_schema(self, schema: Schema) -> Schema:
        """Return the schema of the new key, given the schema of the value."""
        return Schema.struct((name, _member(schema, name)) for name in self.config["fields"])

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        fields = self.fields(schema, value)
        record.key_schema = schema and self.updated(schema)
        record.key = {name: fields.get(name) for name in self.config["fields"]}
        return schema, value


class HeaderFrom(PartTransform):
    """Copies or moves fields into headers."""

    settings = (
        Setting("fields", "list", doc="The fields to copy or move."),
        Setting("headers", "list", doc="The header name for each field, in the same order."),
        Setting(
            "operation",
            doc="move removes the fields from the key or value, and copy keeps them.",
            choices=("move", "copy"),
        ),
        USE_DEFAULTS,
    )

    def configure(self) -> None:
        """Check that `fields` and `headers` have the same length."""
        if len(self.config["fields"]) != len(self.config["headers"]):
            raise ConfigError("headers", "must have as many entries as fields")

    def make_schema(self, schema: Schema) -> Schema:
        """Return the schema without the fields that are moved to headers."""
        return schema.with_fields(f for f in schema.fields if f.name not in self.config["fields"])

    def apply(self, schema: Schema | None, value: Any, record: Record) -> Part:
        """See `PartTransform`."""
        fields, names = self.fields(schema, value), self.config["fields"]
        for name in names if schema else ():
            assert schema is not None
            _member(schema, name)
        added = zip(self.config["headers"], map(fields.get, names), strict=True)
        record.headers = [*record.headers, *added]
        if self.config["operation"] == "copy":
            return schema, value
        return schema and self.updated(schema), {k: v for k, v in fields.items() if k not in names}


ExtractFieldKey = for_keys(ExtractField)
FlattenKey = for_keys(Flatten)
HeaderFromKey = for_keys(HeaderFrom)
HoistFieldKey = for_keys(HoistField)
InsertFieldKey = for_keys(InsertField)
MaskFieldKey = for_keys(MaskField)
ReplaceFieldKey = for_keys(ReplaceField)
SetSchemaMetadataKey = for_keys(SetSchemaMetadata)
