"""The Protobuf serializer and deserializer, which use a registry and protoc's generated classes."""

import base64
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Generic, TypeVar, Unpack, cast

from barnabas.serialization.base import Context, SerializationError
from barnabas.serialization.library import library
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.protobuf_lookups import lookup
from barnabas.serialization.registry.schemas import PROTOBUF, Reference, Schema
from barnabas.serialization.registry.subjects import Writer, WriterOptions
from barnabas.serialization.wire import header, message_indexes, unframed

M = TypeVar("M")
_message = library("google.protobuf.message", "protobuf")
_KNOWN: Final = ("google/protobuf/", "google/type/", "confluent/")
"""Prefixes of the well-known imports. Every registry has these files, so they are not registered.
"""


class Protobuf(Generic[M]):
    """Serializes and deserializes Protobuf messages in Confluent's wire format.

    The schema is the .proto file of the class. Each file that it imports is registered, or looked
    up, under a subject with the file's name. Data is always read as a message of the class,
    whichever schema it was written with. Unknown fields are kept. If the fields of that schema have
    moved to each other's numbers, as after a table has lost a column, they are matched by name.
    The first record of a schema waits up to 2 seconds for the registry to show that. Reading also
    works while the registry is down, and with None in its place.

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
        self._writer = Writer(registry, self._schema, descriptor.full_name, **options)
        # A program that only reads may pass None or a mock, and a mock can fool `isinstance`.
        self._has_registry = issubclass(type(registry), RegistryClient)

    def serialize(self, value: M, context: Context, /) -> bytes:
        """Encode `value` for the subject of `context`. May block, and raise `RegistryError`."""
        if not isinstance(value, self._kind):
            raise SerializationError(f"{type(value).__name__} is no {self._kind.__name__}")
        found = self._writer.registered(context)
        return header(found.id) + self._path + cast(bytes, value.SerializeToString())

    def serialize_waits(self, _value: M, context: Context, /) -> bool:
        """Return whether `serialize` would call the registry for this `context`."""
        return self._writer.waits(context)

    def deserialize(self, data: bytes, context: Context, /) -> M:
        """Decode `data` from the topic in `context`. May block for a schema's first record."""
        found, content = unframed(data, context, indexes=True)
        parse: Callable[[bytes], M] = self._kind.FromString
        if self._has_registry:
            known = lookup(self._registry, self._kind, found, context.topic)
            parse = known.parse or known.parser(partial(self._writer.subject, context))
        return parse(content)

    def deserialize_waits(self, data: bytes, context: Context, /) -> bool:
        """Return whether `deserialize` would call the registry for this `data` and `context`."""
        if not self._has_registry:
            return False
        try:
            known = lookup(self._registry, self._kind, unframed(data, context)[0], context.topic)
        except ValueError:
            return False
        return known.parse is None and known.waits()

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


def _path(descriptor: Any) -> bytes:
    """Return the encoded message indexes that locate a message in its .proto file."""
    path = []
    while descriptor is not None:
        above = descriptor.containing_type
        beside = (
            descriptor.file.message_types_by_name if above is None else above.nested_types_by_name
        )
        path.append(list(beside).index(descriptor.name))
        descriptor = above
    return message_indexes(path[::-1])
