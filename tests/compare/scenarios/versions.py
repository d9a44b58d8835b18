"""Registers a version of a schema in each format, and encodes its records. This holds no scenario."""

import io
import json
import re
from base64 import b64encode
from collections.abc import Callable
from typing import NamedTuple

import fastavro
from google.protobuf import json_format, message_factory

from barnabas.serialization import Schema, header
from tests.compare.scenarios import schema_changes
from tests.sql import generated_topics


def named(text, place):
    """Give the field at `place` in its record its own names."""
    return re.sub(r"\b([FG])(?=\b|_)", lambda found: f"{found[1].lower()}{place}", text)


class Version(NamedTuple):
    """What each format returns for a registered schema. `kind` is Protobuf's class."""

    names: list[str]
    encode: Callable
    kind: type | None = None


def avro(registry, topic, fields):
    listed = [json.loads(named(json.dumps(form), place)) for place, form in fields.items()]
    schema = {"type": "record", "name": "Row", "fields": listed}
    head = header(registry.register(f"{topic}-value", Schema(json.dumps(schema), "AVRO")))

    def encode(value):
        fastavro.schemaless_writer(out := io.BytesIO(), fastavro.parse_schema(schema), value)
        return head + out.getvalue()

    return Version([each["name"] for each in listed], encode)


def protobuf_version(registry, topic, body):
    """Register a message, and return its class and a function that encodes a record."""
    text = f'syntax = "proto3"; {generated_topics.IMPORTS} message Row {{ {body} }}'
    number = registry.register(f"{topic}-value", Schema(text, "PROTOBUF"))
    row = generated_topics.protobuf_file(registry, number).message_types_by_name["Row"]
    kind = message_factory.GetMessageClass(row)

    def encode(value):
        value = {k: b64encode(v).decode() if isinstance(v, bytes) else v for k, v in value.items()}
        return header(number) + b"\0" + json_format.ParseDict(value, kind()).SerializeToString()

    return kind, encode


def protobuf(registry, topic, fields):
    lines = [
        named(form, at)
        .replace("= 2;", f"= {at + 12};")
        .replace("= 1;", f"= {at + 2};")
        .replace("= 1 [", f"= {at + 2} [")
        for at, form in fields.items()
    ]
    kind, encode = protobuf_version(registry, topic, " ".join(lines))
    names = [each.name for each in kind.DESCRIPTOR.fields if not each.GetOptions().deprecated]
    return Version(names, encode, kind)


def plain_json(_registry, _topic, fields):
    names = [named(name, place) for place, form in fields.items() for name in form]
    return Version(names, lambda value: json.dumps(value).encode())


def json_schema(registry, topic, fields):
    names, encode, _ = plain_json(registry, topic, fields)
    forms = (each for form in fields.values() for each in form.values())
    schema = {"type": "object", "title": "Row", "properties": dict(zip(names, forms, strict=True))}
    head = header(registry.register(f"{topic}-value", Schema(json.dumps(schema), "JSON")))
    return Version(names, lambda value: head + encode(value))


class Format(NamedTuple):
    register: Callable[..., Version]
    changes: dict[str, schema_changes.Change]


FORMATS = {
    "avro": Format(avro, schema_changes.AVRO),
    "protobuf": Format(protobuf, schema_changes.PROTOBUF),
    "json schema": Format(json_schema, schema_changes.JSON),
    "plain json": Format(plain_json, schema_changes.JSON),
}
