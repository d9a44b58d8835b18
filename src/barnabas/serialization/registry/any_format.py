"""Decodes keys and values with the schema that their id names.

It is meant for tools, which know neither the schema nor the format in advance.
"""

from __future__ import annotations

import base64
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from typing import Any

import msgspec

from barnabas.serialization.base import Context
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import AVRO, PROTOBUF, Schema, SchemaNotFound
from barnabas.serialization.wire import HEADER_BYTES, read_message_indexes, unframed


@dataclass(frozen=True, eq=False)
class Description:
    """The schema that a record was written with. `kind` is its format.

    For Protobuf, `message` is the descriptor of the record's message. For the other formats,
    `texts` has the referenced schemas by name, followed by the schema itself under the name "".
    """

    kind: str
    texts: dict[str, str]
    message: Any = None


class AnyFormat:
    """Turns Avro, Protobuf and JSON Schema records into plain values."""

    def __init__(self, registry: RegistryClient) -> None:
        self._registry = registry
        self._avro: Any = None
        self._described: dict[tuple[int | str, tuple[int, ...]], Description] = {}

    def describe(self, data: bytes, context: Context) -> Description:
        """Return the schema of a record. Raises the same errors as `value`.

        All records with the same schema id and Protobuf message get the same object.
        """
        schema_id, _ = unframed(data, context)
        if found := self._described.get((schema_id, ())):
            return found
        try:
            if unknown := self._registry.known_unknown(schema_id):
                raise ValueError(str(unknown))
            schema = self._registry.schema(schema_id)
        except SchemaNotFound as error:
            raise ValueError(str(error)) from None
        if schema.kind != PROTOBUF:
            texts = {}
            with suppress(SchemaNotFound):  # JSON is readable without its references
                texts = {n: v.schema.text for n, v in self._registry.referenced(schema).items()}
            found = Description(schema.kind, texts | {"": schema.text})
            return self._described.setdefault((schema_id, ()), found)
        prefix = dict(context.headers).get(f"__{context.part}_schema_id") or data
        path, _ = read_message_indexes(prefix, HEADER_BYTES if prefix[0] == 0 else 17)
        if (schema_id, path) not in self._described:
            self._described[schema_id, path] = Description(
                PROTOBUF, {}, self._message(schema_id, path)
            )
        return self._described[schema_id, path]

    def _message(self, schema_id: int | str, path: tuple[int, ...]) -> Any:
        file = file_descriptor(self._registry, self._registry.schema(schema_id, "serialized"))
        try:
            found = list(file.message_types_by_name.values())[path[0]]
            for index in path[1:]:
                found = found.nested_types[index]
        except IndexError as error:
            raise ValueError(f"the record does not match its schema: {error}") from None
        return found

    def value(self, data: bytes, context: Context) -> Any:
        """Decode a record into Python values, or into `msgspec.Raw` if it has a JSON Schema.

        Raises `ValueError` for a bad record, and `RegistryError` if the registry fails.
        """
        described = self.describe(data, context)
        if described.kind == AVRO:
            if self._avro is None:
                self._avro = import_module("barnabas.serialization.avro").Avro(self._registry)
            return self._avro.deserialize(data, context)
        if described.kind == PROTOBUF:
            return self._protobuf(described.message, unframed(data, context, indexes=True)[1])
        return msgspec.json.decode(unframed(data, context)[1].decode(), type=msgspec.Raw)

    def _protobuf(self, found: Any, content: bytes) -> Any:
        from google.protobuf import json_format, message, message_factory

        try:
            value = message_factory.GetMessageClass(found).FromString(content)
        except message.DecodeError as error:
            raise ValueError(f"the record does not match its schema: {error}") from None
        plain = json_format.MessageToDict(
            value, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
        )
        # Protobuf's JSON mapping turns 64-bit integers into strings, so convert them back.
        for field in found.fields:
            is_long = field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64)
            if is_long and isinstance(plain.get(field.name), str):
                plain[field.name] = int(plain[field.name])
        return plain


def file_descriptor(registry: RegistryClient, schema: Schema) -> Any:
    """Load a Protobuf schema in the "serialized" form, and return its FileDescriptor.

    Raises `ValueError` or `RegistryError`.
    """
    from google.protobuf import descriptor_pb2, descriptor_pool

    from barnabas.serialization.registry.protobuf_files import GOOGLE, well_known

    pool, make = descriptor_pool.DescriptorPool(), descriptor_pb2.FileDescriptorProto
    texts = {name: v.schema.text for name, v in registry.referenced(schema, "serialized").items()}
    added: set[str] = set()

    def add(name: str, text: str | None) -> Any:
        added.add(name)
        if text is not None:
            file = make.FromString(base64.b64decode(text))
            file.name = name
        elif (file := well_known(name)) is None:
            if not GOOGLE.fullmatch(name):
                raise ValueError(f"the schema imports {name}, which is not among its references")
            # This is one of Google's files that is not available here. Substitute an empty file,
            # which is enough if the real one only declares options for another language.
            file = make(name=name)
        for needed in file.dependency:
            if needed not in added:
                add(needed, texts.get(needed))
        return pool.AddSerializedFile(file.SerializeToString())

    try:
        return add("barnabas-value.proto", schema.text)
    except TypeError as error:
        raise ValueError(f"the schema cannot be loaded: {error}") from None
