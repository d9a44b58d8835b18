"""The Protobuf serializer and deserializer, which use a registry and protoc's generated classes."""

import base64
from typing import Any, Final, Generic, TypeVar, Unpack, cast

from barnabas.serialization.base import Context, SerializationError
from barnabas.serialization.library import library
from barnabas.serialization.registry.admin import context_prefix
from barnabas.serialization.registry.any_format import file_descriptor
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.protobuf_lookups import Lookup, lookup
from barnabas.serialization.registry.schemas import PROTOBUF, Reference, Schema
from barnabas.serialization.registry.subjects import Writer, WriterOptions
from barnabas.serialization.wire import header, message_indexes, message_path, unframed

M = TypeVar("M")
_message = library("google.protobuf.message", "protobuf")
_KNOWN: Final = ("google/protobuf/", "google/type/", "confluent/")
"""Prefixes of the well-known imports. Every registry has these files, so they are not registered.
"""


class Protobuf(Generic[M]):
    """Serializes and deserializes Protobuf messages in Confluent's wire format.

    The schema is the .proto file of the class. Each file that it imports is registered, or looked
    up, under a subject with the file's name. Records are read by field number, and unknown fields
    are kept. A record of another message type raises `ValueError`. If Connect has generated the
    record's schema, and its columns have moved to each other's numbers, they are matched by name.

    The first record of each schema needs the registry. With None as the registry, every record is
    read as the class, unchecked.

    Args:
        registry, options: As for `Avro`.
        kind: A message class that protoc generated.

    Raises:
        TypeError: `kind` is not a message class.

    Example:
        serde = Protobuf(RegistryClient(url), StringValue)
        data = serde.serialize(StringValue(value="tea"), Context("items", "value"))
    """

    def __init__(
        self, registry: RegistryClient, kind: type[M], **options: Unpack[WriterOptions]
    ) -> None:
        self._kind = cast(Any, kind)
        if not issubclass(self._kind, _message.Message):
            raise TypeError(f"{kind!r} is no class of a Protobuf message")
        self._registry = registry
        self._register = options.get("auto_register_schemas", True)
        self._normalize = options.get("normalize_schemas", False)
        descriptor = self._kind.DESCRIPTOR
        self._path = _path(descriptor)
        self._latest = options.get("use_latest_version", False)
        self._heads: dict[tuple[int, str], bytes] = {}
        self._writer = Writer(registry, self._schema, descriptor.full_name, **options)
        # A program that only reads may pass None or a mock, and a mock can fool `isinstance`.
        self._has_registry = issubclass(type(registry), RegistryClient)

    def serialize(self, value: M, context: Context, /) -> bytes:
        """Encode `value` for the subject of `context`. May block, and raise `RegistryError`."""
        if not isinstance(value, self._kind):
            raise SerializationError(f"{type(value).__name__} is no {self._kind.__name__}")
        found = self._writer.registered(context)
        if (key := (found.id, found.subject)) not in self._heads:
            path = self._path_in(*key) if self._latest else self._path
            self._heads[key] = header(found.id) + message_indexes(path)
        return self._heads[key] + cast(bytes, value.SerializeToString())

    def serialize_waits(self, _value: M, context: Context, /) -> bool:
        """Return whether `serialize` would call the registry for this `context`."""
        return self._writer.waits(context)

    def deserialize(self, data: bytes, context: Context, /) -> M:
        """Decode `data` from the topic in `context`. May block, and raise `RegistryError`."""
        found, content = unframed(data, context, indexes=True)
        if not self._has_registry:
            return cast(M, self._kind.FromString(content))
        subject, path = self._writer.subject(context), message_path(data, context)
        known = self._lookup(subject, found)
        parse = known.parsers.get(path) or known.parser(self._registry, subject, path)
        return cast(M, parse(content))

    def deserialize_waits(self, data: bytes, context: Context, /) -> bool:
        """Return whether `deserialize` would call the registry for this `data` and `context`."""
        if not self._has_registry:
            return False
        try:
            return self._lookup(self._writer.subject(context), unframed(data, context)[0]).waits()
        except ValueError:
            return False

    def _lookup(self, subject: str, schema_id: int | str) -> Lookup:
        return lookup(self._registry._rest.identity, context_prefix(subject), schema_id, self._kind)

    def _path_in(self, schema_id: int, subject: str) -> tuple[int, ...]:
        """Return the class's place in another version, whose messages may have another order."""
        from barnabas.serialization.registry.protobuf_classes import namesake

        schema = self._registry.schema(schema_id, "serialized", subject=subject)
        found = namesake(file_descriptor(self._registry, schema), self._kind.DESCRIPTOR)
        return _path(found) if found else self._path

    def _schema(self) -> Schema:
        return self._described(self._kind.DESCRIPTOR.file)

    def _described(self, file: Any) -> Schema:
        """Return the `Schema` of a .proto file, with a reference for each import.

        The imports are registered or looked up first, so this may call the registry.
        """
        references = []
        for used in file.dependencies:
            if used.name.startswith(_KNOWN):
                continue
            schema = self._described(used)
            if self._register:
                self._registry.register(used.name, schema, normalize=self._normalize)
            found = self._registry.lookup(used.name, schema, normalize=self._normalize)
            references.append(Reference(used.name, used.name, found.version))
        text = base64.b64encode(file.serialized_pb).decode("ascii")
        return Schema(text, PROTOBUF, tuple(references))


def _path(descriptor: Any) -> tuple[int, ...]:
    """Return the message indexes that locate a message in its .proto file."""
    path = []
    while descriptor is not None:
        above = descriptor.containing_type
        beside = (
            descriptor.file.message_types_by_name if above is None else above.nested_types_by_name
        )
        path.append(list(beside).index(descriptor.name))
        descriptor = above
    return tuple(path[::-1])
