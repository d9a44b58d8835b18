"""The converter for JSON whose JSON Schema is in a schema registry.

Attributes of Connect's schemas that JSON Schema lacks are stored as `connect.*` keywords.
"""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

from barnabas.connect import forms
from barnabas.connect.config import Setting, Unused
from barnabas.connect.converters.json_ import loads
from barnabas.connect.converters.json_data import JsonReader, JsonWriter, dumps, has_decimal
from barnabas.connect.converters.mapping import Convert, all_digits, mismatch, whole_milliseconds
from barnabas.connect.converters.registry import Decode, Encode, RegistryConverter
from barnabas.connect.errors import DataError
from barnabas.connect.schema import (
    DATE_NAME,
    DECIMAL_NAME,
    INTEGER_BITS,
    TIME_NAME,
    TIMESTAMP_NAME,
    TYPES,
    Schema,
)
from barnabas.serialization.registry import schemas

_CLOSED: Final = re.compile(r'"additionalProperties"\s*:\s*false')
_FROM_JSON: Final = {
    "integer": "int64",
    "number": "float64",
    "boolean": "boolean",
    "string": "string",
}
_TO_JSON: Final = {
    **dict.fromkeys(INTEGER_BITS, "integer"),
    "float32": "number",
    "float64": "number",
    "boolean": "boolean",
    "string": "string",
    "bytes": "string",
}


class _Untyped(Exception):
    """Raised for a JSON Schema that can't be expressed as a Connect schema."""


def _has_entries(schema: Schema) -> bool:
    """Whether `schema` is a map with non-string keys, which is stored as a list of entries."""
    return schema.keys is not None and schema.keys.type != "string"


def _is_plain(schema: Schema) -> bool:
    """Whether JSON of this `schema` gives the same values when it is read without the schema."""
    logical = schema.name in (DATE_NAME, TIME_NAME, TIMESTAMP_NAME, DECIMAL_NAME)
    if logical or schema.type == "bytes" or _has_entries(schema):
        return False
    return all(_is_plain(each) for each in (schema.values, *schema.by_name.values()) if each)


class _Writer(JsonWriter):
    def floating(self, schema: Schema) -> Convert:
        return all_digits(schema, super().floating(schema))

    def map(self, schema: Schema) -> Convert:
        inner = super().map(schema)
        if not _has_entries(schema):
            return inner
        return lambda value: [{"key": key, "value": item} for key, item in inner(value)]


class _ExactWriter(_Writer):
    def temporal(self, schema: Schema) -> Convert:
        return whole_milliseconds(super().temporal(schema))


class _Reader(JsonReader):
    def floating(self, schema: Schema) -> Convert:
        inner = super().floating(schema)
        return all_digits(schema, inner) if schema.type == "float64" else inner

    def map(self, schema: Schema) -> Convert:
        inner = super().map(schema)
        if not _has_entries(schema):
            return inner

        def convert(value: Any) -> Any:
            if not isinstance(value, list) or not all(isinstance(each, dict) for each in value):
                raise mismatch("a list of entries", value)
            return inner([[entry.get("key"), entry.get("value")] for entry in value])

        return convert


def _describe(schema: Schema, *, java: bool, closed: bool) -> dict[str, Any]:
    """Translate a Connect schema to a JSON Schema. `closed` forbids additional properties.

    With `java`, no property is marked as required. Confluent's converter marks none. If that
    converter has registered the schema before, a new version with required properties would be
    incompatible.
    """
    inner = partial(_describe, java=java, closed=closed)
    node: dict[str, Any]
    if schema.type == "struct":
        members = enumerate(schema.fields)
        properties = {name: {**inner(kind), "connect.index": i} for i, (name, kind) in members}
        node = {"type": "object", "properties": properties}
        if required := [name for name, kind in schema.fields if not (kind.optional or java)]:
            node["required"] = required
        if closed:
            node["additionalProperties"] = False
    elif schema.keys is not None and schema.values is not None:
        if _has_entries(schema):
            entry = Schema.struct({"key": schema.keys, "value": schema.values})
            node = {"type": "array", "connect.type": "map", "items": inner(entry)}
        else:
            values = inner(schema.values)
            node = {"type": "object", "connect.type": "map", "additionalProperties": values}
    elif schema.values is not None:
        node = {"type": "array", "items": inner(schema.values)}
    else:
        node = {"type": "number" if schema.name == DECIMAL_NAME else _TO_JSON[schema.type]}
        if schema.type not in ("string", "boolean"):
            node["connect.type"] = schema.type
    extras = {
        "title": schema.name,
        "description": schema.doc,
        "connect.version": schema.version,
        "connect.parameters": dict(schema.parameters) or None,
    }
    if schema.default is not None:
        extras["default"] = _Writer(numeric_decimals=True)(schema)(schema.default)
    node |= {key: value for key, value in extras.items() if value is not None}
    return {"oneOf": [{"type": "null"}, node]} if schema.optional else node


class _Interpreter:
    """Translates a JSON Schema to a Connect schema.

    `documents` has the schemas that `$ref` may refer to, by name. The name "" is the schema itself.
    """

    def __init__(self, documents: Mapping[str, Any]) -> None:
        self._documents = documents
        self._open: set[tuple[str, str]] = set()

    def schema(self, node: Any, document: str = "") -> Schema:
        if not isinstance(node, dict):
            raise _Untyped
        if "$ref" in node:
            return self._referred(node["$ref"], document)
        kinds = node.get("type")
        options = node.get("oneOf") or node.get("anyOf")
        if isinstance(kinds, list):
            options = [{**node, "type": kind} for kind in kinds]
        if options:
            others = [o for o in options if not isinstance(o, dict) or o.get("type") != "null"]
            if len(others) != 1:
                raise _Untyped
            return self.schema(others[0], document).as_optional(len(options) > 1)
        schema = self._plain(node, document).replace(
            name=node.get("title"),
            doc=node.get("description"),
            version=node.get("connect.version"),
            parameters=node.get("connect.parameters", {}),
        )
        if node.get("default") is not None:
            with suppress(DataError):  # JSON Schema allows a default of another type
                return schema.replace(default=_Reader().present(schema)(node["default"]))
        return schema

    def _referred(self, reference: str, document: str) -> Schema:
        name, _, pointer = reference.partition("#")
        place = (name or document, pointer)
        if place in self._open or place[0] not in self._documents:
            raise _Untyped
        node = self._documents[place[0]]
        for step in pointer.split("/")[1:]:
            node = node.get(step) if isinstance(node, dict) else None
        self._open.add(place)
        schema = self.schema(node, place[0])
        self._open.remove(place)
        return schema

    def _plain(self, node: dict[str, Any], document: str) -> Schema:
        kind, own = node.get("type"), node.get("connect.type")
        if kind == "array":
            item = self.schema(node.get("items"), document)
            if own == "map":
                return Schema.map(item.by_name["key"], item.by_name["value"])
            return Schema.array(item)
        if kind == "object" and "properties" not in node:
            values = self.schema(node.get("additionalProperties"), document)
            return Schema.map(Schema.STRING, values)
        if kind == "object":
            fields = []
            for name, member in node["properties"].items():
                schema = self.schema(member, document)
                optional = schema.optional or name not in node.get("required", ())
                fields.append((member.get("connect.index", 0), name, schema.as_optional(optional)))
            return Schema.struct(each[1:] for each in sorted(fields, key=lambda each: each[0]))
        if kind in _FROM_JSON:
            return Schema(own if own in TYPES[:9] else _FROM_JSON[kind])
        if node.get("enum") and all(isinstance(each, str) for each in node["enum"]):
            return Schema.STRING
        raise _Untyped


class JsonSchemaConverter(RegistryConverter):
    """Reads and writes JSON with a JSON Schema, in Confluent's wire format.

    If the JSON Schema has unions or recursion, records are read without a Connect schema.

    A record with properties that the schema does not list is also read without a schema. It is a
    bad record instead if the schema forbids additional properties anywhere, or uses Connect's
    bytes, decimals, times, or maps whose keys are not strings.

    A `number` with more digits than a double holds is a bad record too.
    """

    settings = (
        *RegistryConverter.settings,
        Setting(
            "decimal.format",
            default="BASE64",
            doc="How decimals are written with output.form=java. Otherwise they are written as "
            "numbers. Both formats can always be read.",
            choices=("BASE64", "NUMERIC"),
        ),
        Setting(
            "object.additional.properties",
            "boolean",
            True,
            "Whether registered schemas allow properties that they do not list. Only with "
            "output.form=java.",
        ),
    )
    unused = (
        *RegistryConverter.unused,
        Unused("use.optional.for.nonrequired", "A property that is not required is optional."),
        Unused("json.fail.*", "Each value is checked against its type."),
    )
    kind = schemas.JSON

    def describe(self, schema: Schema) -> str:
        """See `RegistryConverter`."""
        java = forms.RegistryConverter(self.config).confluent_schemas
        closed = java and not self.config["object.additional.properties"]
        return dumps(_describe(schema.as_optional(False), java=java, closed=closed))

    def _parse(self, registered: schemas.Schema) -> Schema | None:
        used = self.registry.referenced(registered)
        documents = {name: json.loads(each.schema.text) for name, each in used.items()}
        documents[""] = json.loads(registered.text)
        try:
            return _Interpreter(documents).schema(documents[""])
        except _Untyped:
            return None

    def encoder(self, registered: schemas.Schema, *, cuts: bool) -> Encode:
        """See `RegistryConverter`."""
        schema = self._parse(registered)
        if schema is None:
            raise DataError("the registered JSON Schema has no equivalent among Connect's schemas")
        writer = _Writer if cuts else _ExactWriter
        numeric = (
            not forms.RegistryConverter(self.config).confluent_settings
            or self.config["decimal.format"] == "NUMERIC"
        )
        convert = writer(use_defaults=self.use_defaults, numeric_decimals=numeric)(schema)
        return lambda value: dumps(convert(value)).encode()

    def decoder(self, registered: schemas.Schema) -> Decode:
        """See `RegistryConverter`."""
        schema = self._parse(registered)
        if schema is None:
            return lambda data: (None, loads(data))
        convert, decimals = _Reader(use_defaults=self.use_defaults)(schema), has_decimal(schema)
        check_listed = _Reader(selects_fields=True)(schema)
        is_open = _is_plain(schema) and not _CLOSED.search(registered.text)

        def decode(data: bytes) -> tuple[Schema | None, Any]:
            value = loads(data, decimals=decimals)
            try:
                return schema, convert(value)
            except DataError:
                if not is_open:
                    raise
            check_listed(value)
            return None, value  # the value has extra properties, which the schema allows

        return decode
