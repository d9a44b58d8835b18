"""Translates Avro, Protobuf and JSON Schema to Connect's schemas, so that all get the same types.

Connect's converters keep a logical type's name in Avro's `connect.name`, in JSON Schema's `title`,
and among the parameters of a Protobuf field. A union or a recursive type becomes `ANY`.

A record that is read as a later version (`serialization/registry/newest.py`) keeps the writer's
types, unless that version's hold the same values.
"""

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from barnabas.rows.conversions import (
    ANY,
    DURATION,
    ISO_DATE,
    ISO_INSTANT,
    LONG_TEXT,
    MICRO_INSTANT,
    NANO_INSTANT,
    NUMBER,
    JsonConversion,
    Schema,
    plan_of,
)
from barnabas.rows.inference import includes
from barnabas.serialization.registry.any_format import Description
from barnabas.serialization.registry.schemas import AVRO, PROTOBUF
from barnabas.wire.logical_types import CONNECT, DEBEZIUM, DECIMAL, VARIABLE_DECIMAL

if TYPE_CHECKING:
    from barnabas.serialization.avro_schema import AvroSchema

_MAX_TYPES: Final = 20_000
"""Limits the size of a translated schema, since nested named types can expand exponentially."""
_TIMESTAMP: Final = f"{CONNECT}Timestamp"
_ENTRY: Final = "io.confluent.connect.avro.MapEntry"
_AVRO: Final = {"int": "int32", "long": "int64", "enum": "string", "fixed": "bytes"}
_AVRO_SCALARS: Final = (*_AVRO, "float", "double", "boolean", "string", "bytes")
_AVRO_LOGICAL: Final = {
    "int date": f"{CONNECT}Date",
    "int time-millis": f"{CONNECT}Time",
    "long time-micros": f"{DEBEZIUM}MicroTime",
    "long timestamp-millis": f"{CONNECT}Timestamp",
    "long timestamp-micros": MICRO_INSTANT,
    "long timestamp-nanos": NANO_INSTANT,
    "long local-timestamp-millis": f"{DEBEZIUM}Timestamp",
    "long local-timestamp-micros": f"{DEBEZIUM}MicroTimestamp",
    "long local-timestamp-nanos": f"{DEBEZIUM}NanoTimestamp",
    "bytes decimal": DECIMAL,
    "fixed decimal": DECIMAL,
    "fixed duration": DURATION,
}
_JSON: Final = {"integer": "int64", "number": NUMBER, "boolean": "boolean", "string": "string"}
_FORMATS: Final = {"date": ISO_DATE, "date-time": ISO_INSTANT}
_PROTOBUF: Final = {
    1: "int32",
    2: LONG_TEXT,
    3: "int64",
    4: LONG_TEXT,
    5: "double",
    6: "float",
    7: "boolean",
}
"""The schema type for each value of `FieldDescriptor.cpp_type`."""
_MESSAGES: Final = {
    "google.protobuf.Timestamp": Schema("struct", ISO_INSTANT),
    "google.protobuf.Duration": Schema("string", DURATION),
    "google.protobuf.FieldMask": Schema("string"),
    "google.type.Date": Schema("string", ISO_DATE),
    "google.type.TimeOfDay": Schema("int64", f"{DEBEZIUM}NanoTime"),
}
_MADE_TIMES: Final = {
    (LONG_TEXT, "google.protobuf.Timestamp"): _TIMESTAMP,
    ("int32", "google.type.Date"): f"{CONNECT}Date",
    ("int32", "google.type.TimeOfDay"): f"{CONNECT}Time",
}


@lru_cache(maxsize=256)
def plan_for(description: Description) -> JsonConversion:
    """Return the conversion to JSON for the values of a schema in the registry.

    It takes values that have been decoded by `AnyFormat` (`serialization/registry/any_format.py`).
    """
    try:
        plan = plan_of(_translated(description))
    except ValueError, TypeError, LookupError, AttributeError, RecursionError:
        # A registry may hold an invalid schema whose records still decode.
        plan = plan_of(Schema(ANY))
    declared = plan.declared._replace(name=description.name, version=description.version)
    if description.newest:
        types, newest = declared.types, plan_for(description.newest).declared
        wider = {p: kind for p, kind in newest.types.items() if includes(kind, types.get(p))}
        written = plan_for(replace(description, newest=None, renamed=frozenset())).declared.types
        declared = declared._replace(
            types={**types, **wider},
            counted=newest.counted,
            assumed=tuple(path for path in declared.counted if written.get(path) == "BIGINT"),
        )
    return plan._replace(declared=declared)


def _translated(description: Description) -> Schema:
    newest = description.newest
    if description.kind == PROTOBUF:
        translation = _Protobuf(description.renamed)
        return translation.message(description.message, (newest or description).message)
    if description.kind == AVRO:
        schema = description.parsed_avro()
        return _Avro(schema).type(schema.root)
    documents = {name: json.loads(text) for name, text in description.texts.items()}
    own = _JsonSchema(documents).type(documents[""], "")
    return _combined(own, _translated(newest)) if newest else own


def _combined(old: Schema, new: Schema) -> Schema:
    """Return the JSON Schema for an old record. That format has neither aliases nor defaults."""
    if old.type != new.type:
        return new if old.type == "int64" and new.type == NUMBER and not old.name else old
    if old.items and new.items:
        return msgspec.structs.replace(new, items=_combined(old.items, new.items))
    if old.values and new.values:
        return msgspec.structs.replace(new, values=_combined(old.values, new.values))
    if old.type != "struct":
        # Each value is checked against an ISO format. Most other names would give it a new meaning.
        return new if not old.name and new.name in (*_FORMATS.values(), _TIMESTAMP) else old
    fields = {each.field: each for each in new.fields}
    fields |= {each.field: _combined(each, fields.get(each.field, each)) for each in old.fields}
    return _struct(fields, new.name)


class _Translation:
    def __init__(self) -> None:
        self._open: set[str] = set()
        self._count = 0

    def named(self, name: str, translate: Callable[[], Schema]) -> Schema:
        if name in self._open or self._count > _MAX_TYPES:
            return Schema(ANY)
        self._open.add(name)
        found = translate()
        self._open.remove(name)
        self._count += 1 + len(found.fields)
        return found


def _struct(fields: Mapping[str, Schema], name: str | None) -> Schema:
    return Schema("struct", name, fields=[each.called(field) for field, each in fields.items()])


def _map_of(entry: Schema) -> Schema:
    parts = {each.field: each for each in entry.fields}
    return Schema("map", keys=parts["key"], values=parts["value"])


class _Avro(_Translation):
    def __init__(self, schema: AvroSchema) -> None:
        super().__init__()
        self._schema = schema

    def type(self, node: Any) -> Schema:
        if isinstance(node, list):
            branches = [self.type(each) for each in node if each != "null"]
            return branches[0] if len(branches) == 1 else Schema(ANY)
        node = self._schema.resolved(node)
        node = node if isinstance(node, dict) else {"type": node}
        kind, stated = node["type"], node.get("stated", {})
        name = stated.get("connect.name")
        if kind in ("record", "error"):
            if node["name"] == _ENTRY or stated.get("connect.internal.type") == "MapEntry":
                name = _ENTRY
            return self.named(
                node["name"],
                lambda: _struct({f["name"]: self.type(f["type"]) for f in node["fields"]}, name),
            )
        if kind == "array":
            items = self.type(node["items"])
            return _map_of(items) if items.name == _ENTRY else Schema(kind, items=items)
        if kind == "map":
            return Schema(kind, values=self.type(node["values"]))
        if kind not in _AVRO_SCALARS or "widened" in node:
            return Schema(NUMBER if "widened" in node else ANY)
        name = _AVRO_LOGICAL.get(f"{kind} {stated.get('logicalType')}", name)
        return Schema(_AVRO.get(kind, kind), name, parameters={"scale": stated.get("scale", "0")})


class _JsonSchema(_Translation):
    def __init__(self, documents: Mapping[str, Any]) -> None:
        super().__init__()
        self._documents = documents

    def type(self, node: Any, document: str) -> Schema:
        if not isinstance(node, dict):
            return Schema(ANY)
        if "$ref" in node:
            name, _, pointer = node["$ref"].partition("#")
            target = self._documents.get(name := name or document)
            for step in pointer.split("/")[1:] if "/" in pointer else filter(None, [pointer]):
                target = target.get(step) if isinstance(target, dict) else None
            return self.named(f"{name}#{pointer}", lambda: self.type(target, name))
        kind, name = node.get("type"), node.get("title")
        if "properties" in node and kind in (None, "object"):
            fields = sorted(node["properties"].items(), key=lambda each: _index(each[1]))
            return _struct({field: self.type(each, document) for field, each in fields}, name)
        if not isinstance(kind, str):
            options = [node | {"type": each} for each in kind or ()]
            options = options or node.get("oneOf") or node.get("anyOf") or node.get("allOf", [])
            options = [o for o in options if not isinstance(o, dict) or o.get("type") != "null"]
            return self.type(options[0], document) if len(options) == 1 else Schema(ANY)
        if kind == "array" and "prefixItems" not in node:
            items = self.type(node.get("items"), document)
            return (
                _map_of(items) if node.get("connect.type") == "map" else Schema(kind, items=items)
            )
        if kind == "object" and "patternProperties" not in node:
            return Schema("map", values=self.type(node.get("additionalProperties"), document))
        name = _FORMATS.get(node.get("format", ""), name) if kind == "string" else name
        return Schema(_JSON.get(kind, ANY), name, parameters=node.get("connect.parameters"))


def _index(node: object) -> int:
    return node.get("connect.index", 0) if isinstance(node, dict) else 0


def _timed(old: Schema, later: Any) -> Schema:
    """Return a Protobuf field's schema, as a time if a transform has since made its integers one."""
    name = (
        later and later.message_type and _MADE_TIMES.get((old.type, later.message_type.full_name))
    )
    return Schema(old.type, name) if name and not old.name else old


class _Protobuf(_Translation):
    def __init__(self, renamed: frozenset[tuple[Any, Any]]) -> None:
        super().__init__()
        self._renamed = renamed

    def message(self, message: Any, newest: Any, name: str | None = None) -> Schema:
        """`message` is the version that the record was written with."""
        from barnabas.serialization.registry.protobuf_versions import is_generated, pairs

        if message.full_name in _MESSAGES:
            return _MESSAGES[message.full_name]
        if message.file.name == "google/protobuf/wrappers.proto":
            return Schema(_PROTOBUF.get(message.fields[0].cpp_type, "string"), name)
        # Protobuf's well-known types have special JSON forms.
        if message.file.package == "google.protobuf":
            return Schema(ANY)
        if message.name == "VariableScaleDecimal" and {*message.fields_by_name} == {
            "scale",
            "value",
        }:
            # Confluent's converter keeps only the last part of the type's name.
            name = VARIABLE_DECIMAL
        fields = pairs(message, newest, self._renamed)
        later = newest.fields_by_name if newest is not message and is_generated(newest.file) else {}
        found = ((n, _timed(self._field(old or new, new), later.get(n))) for n, old, new in fields)
        return self.named(message.full_name, lambda: _struct(dict(found), name))

    def _field(self, field: Any, newest: Any) -> Schema:
        from barnabas.serialization.registry.protobuf_values import is_repeated, map_value

        if value := map_value(field):
            return Schema("map", values=self._single(value, field, map_value(newest)))
        found = self._single(field, field, newest)
        return Schema("array", items=found) if is_repeated(newest) else found

    def _single(self, field: Any, declared: Any, newest: Any) -> Schema:
        from barnabas.serialization.registry.protobuf_files import field_parameters

        parameters = field_parameters(declared) | field_parameters(field)
        name, message = parameters.get("connect.name"), field.message_type
        if message is None:
            return Schema(_PROTOBUF.get(field.cpp_type, "string"), name)
        if message.full_name != "confluent.type.Decimal":
            return self.message(message, newest.message_type, name)
        # Barnabas's own converter puts the scale in the field's JSON name.
        if stated := re.match(r"decimal_scale_(-?\d+)_", field.json_name):
            parameters["scale"] = stated[1]
        return Schema(
            "bytes", DECIMAL if "scale" in parameters else VARIABLE_DECIMAL, parameters=parameters
        )
