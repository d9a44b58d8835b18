"""Looks up the schema of a Protobuf record, which shows whether and how a class can read it.

No record is read before its schema is known, since it may be of another type or have moved fields.
All deserializers of a process that ask the same registry share this state, so a schema costs them
one request. The state holds no client.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import PROTOBUF, SchemaNotFound
from barnabas.serialization.registry.subjects import MAX_SUBJECTS


@dataclass
class _Fetched:
    """A schema's FileDescriptor, or None if no class has fetched it yet."""

    file: Any = None


class Lookup:
    """Finds the parsers for one schema and class. `parsers` has one for each message seen so far."""

    def __init__(self, registry: bytes, context: str, schema_id: int | str, kind: Any) -> None:
        from barnabas.serialization.registry.protobuf_classes import namesake

        self.parsers: dict[tuple[int, ...], Callable[[bytes], Any]] = {}
        self._kind, self._id = kind, schema_id
        self._shared = _fetched(registry, context, schema_id)
        self._file: Any = None
        # A test's registry may get the address of an earlier one, with other schemas under the same
        # ids. So a file that was fetched for another class counts only if it has this message.
        if self._shared.file and namesake(self._shared.file, kind.DESCRIPTOR):
            self._file = self._shared.file

    def waits(self) -> bool:
        """Whether `parser` would block."""
        return self._file is None

    def parser(
        self, registry: RegistryClient, subject: str, path: tuple[int, ...]
    ) -> Callable[[bytes], Any]:
        """Return the parser for a record of the message at `path`.

        Raises `ValueError` for a record of another type, and `RegistryError`.
        """
        from barnabas.serialization.registry.any_format import file_descriptor
        from barnabas.serialization.registry.protobuf_classes import class_parser

        if self._file is None:
            try:
                schema = registry.schema(self._id, "serialized", subject=subject)
            except SchemaNotFound:  # The record may have been copied from another topic.
                schema = registry.schema(self._id, "serialized")
            if schema.kind != PROTOBUF:
                raise ValueError(f"schema {self._id} is of type {schema.kind}, not {PROTOBUF}")
            self._file = self._shared.file = file_descriptor(registry, schema)
        self.parsers[path] = class_parser(self._file, self._id, path, self._kind)
        return self.parsers[path]


lookup: Final = lru_cache(maxsize=MAX_SUBJECTS)(Lookup)


@lru_cache(maxsize=MAX_SUBJECTS)
def _fetched(_registry: bytes, _context: str, _schema_id: int | str) -> _Fetched:
    return _Fetched()
