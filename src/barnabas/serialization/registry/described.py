"""The base class of the Avro and JSON Schema serializers.

It writes and reads the schema id in front of the data, and caches the parsed schemas.
"""

import threading
from typing import Final, Generic, TypeVar

from cachetools import FIFOCache

from barnabas.serialization.base import Context
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import Schema, SchemaNotFound
from barnabas.serialization.registry.subjects import Writer
from barnabas.serialization.wire import header, unframed

P = TypeVar("P")
MAX_PARSED: Final = 1_000
_WRITING: Final = threading.Lock()


class Cache(FIFOCache[tuple[int | str, str], P | None]):
    """A bounded cache of parsed schemas, by (id, subject). It is empty after pickling.

    The subject is part of the key because each schema context counts its ids separately.
    `cache[key]` is None for an unknown key. Unlike `get`, it is one lookup, and needs no lock.
    """

    def __missing__(self, _key: object) -> None:
        return None

    def __reduce__(self) -> tuple[type, tuple[int]]:
        return Cache, (MAX_PARSED,)

    def keep(self, key: tuple[int | str, str], parsed: P) -> P:
        """Add a schema and return it. If the cache is full, the oldest entry is evicted."""
        with _WRITING:
            self[key] = parsed
        return parsed


class RegistrySerde(Generic[P]):
    """The base of a format whose records carry the id of a registered schema. Thread-safe.

    `P` is the subclass's type for a parsed schema.
    """

    def __init__(self, registry: RegistryClient, writer: Writer, kind: str) -> None:
        self._registry = registry
        self._writer = writer
        self._kind = kind
        self._for_reading: Cache[P] = Cache(MAX_PARSED)
        self._for_writing: Cache[P] = Cache(MAX_PARSED)

    def _parse(self, schema: Schema) -> P:
        """Parse a schema. This may call the registry to fetch the schemas that it refers to."""
        raise NotImplementedError

    def serialize_waits(self, _value: object, context: Context, /) -> bool:
        """Return whether `serialize` would call the registry for this `context`."""
        return self._writer.waits(context)

    def deserialize_waits(self, data: bytes, context: Context, /) -> bool:
        """Return whether `deserialize` would call the registry for this `data` and `context`."""
        try:
            found, _ = unframed(data, context)
        except ValueError:
            return False
        subject = self._writer.subject(context)
        if (found, subject) in self._for_reading:
            return False
        return not all(self._registry.known_unknown(found, subject=s) for s in (subject, ""))

    def _written_with(self, context: Context) -> tuple[bytes, P]:
        """Return the schema id header for a new record, and the parsed schema to encode it with."""
        registered = self._writer.registered(context)
        key = (registered.id, registered.subject)
        parsed = self._for_writing[key]
        if parsed is None:
            parsed = self._for_writing.keep(key, self._checked(registered.id, registered.schema))
            if not registered.schema.rules:
                self._for_reading.keep(key, parsed)
        return header(registered.id), parsed

    def _read_with(self, data: bytes, context: Context) -> tuple[P, bytes]:
        """Return the parsed schema that `data` was written with, and `data` without its schema id.

        Raises `ValueError` or `RegistryError`.
        """
        found, content = unframed(data, context)
        subject = self._writer.subject(context)
        parsed = self._for_reading[found, subject]
        if parsed is None:
            try:
                schema = self._registry.schema(found, subject=subject)
            except SchemaNotFound:
                # The record may have been copied from another topic, so try again without the
                # subject.
                schema = self._registry.schema(found)
            schema.refuse_rules("READ")
            parsed = self._for_reading.keep((found, subject), self._checked(found, schema))
        return parsed, content

    def _checked(self, schema_id: int | str, schema: Schema) -> P:
        if schema.kind != self._kind:
            raise ValueError(f"schema {schema_id} is of type {schema.kind}, not {self._kind}")
        return self._parse(schema)
