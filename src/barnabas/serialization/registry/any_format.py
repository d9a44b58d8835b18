"""Decodes keys and values with the schema that their id names.

It is meant for tools, which know neither the schema nor the format in advance.
"""

import base64
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, lru_cache
from importlib import import_module
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from barnabas.records.record import Headers
from barnabas.serialization.base import Context
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.schemas import AVRO, PROTOBUF, Schema, SchemaNotFound
from barnabas.serialization.wire import HEADER_BYTES, message_path, unframed

if TYPE_CHECKING:
    from barnabas.serialization.avro_schema import AvroSchema


@dataclass(frozen=True, eq=False)
class Description:
    """The schema that a record was written with. `kind` is its format.

    For Protobuf, `message` is the descriptor of the record's message. For the other formats,
    `texts` has the referenced schemas by name, followed by the schema itself under the name "".
    Only `NewestFormat` sets the fields after `message`.
    """

    id: int | str
    kind: str
    texts: dict[str, str]
    message: Any = None
    name: str = ""
    """The name of the record's type, if it has one."""
    subject: str = ""
    version: int | None = None
    """The version of `subject` that wrote the record, if that is known."""
    newest: Description | None = None
    """The later version of the type that the record is read as, if there is one."""
    renamed: frozenset[tuple[Any, Any]] = frozenset()
    """The Protobuf fields that `newest` has renamed, each as its old and its new descriptor."""
    avro: AvroSchema | None = None
    """The Avro schema of the decoded values. If it is not the writer's, that is `avro_writer`."""
    avro_writer: AvroSchema | None = None
    skip: int = 0
    """If the Avro schema is a union, this object describes one branch, and `skip` is the size of
    the branch index at the start of each record.
    """

    def parsed_avro(self) -> AvroSchema:
        """Return `avro`, or else parse the texts. Raises `ValueError`."""
        from barnabas.serialization.avro_schema import AvroSchema

        return self.avro or AvroSchema(self.texts[""], [t for n, t in self.texts.items() if n])


class Group(NamedTuple):
    """Decoded records of one schema. `indexes` has the place of each value among all records."""

    description: Description
    indexes: Sequence[int]
    values: list[Any]


Fields = Callable[[Description], frozenset[str] | None]
"""Chooses the top-level fields of a schema that must be decoded. None is all of them."""
Read = Callable[[bytes, int], Any]
"""Decodes a record whose content begins at a position. Its method `many`, if any, takes a list."""
_BAD_RECORD: Final = (ValueError, RecursionError, OverflowError)


class AnyFormat:
    """Turns Avro, Protobuf and JSON Schema records into plain values."""

    def __init__(self, registry: RegistryClient) -> None:
        self._registry = registry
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
            found = Description(schema_id, schema.kind, texts | {"": schema.text})
            return self._described.setdefault((schema_id, ()), found)
        if (schema_id, path := message_path(data, context)) not in self._described:
            file = file_descriptor(self._registry, self._registry.schema(schema_id, "serialized"))
            found = Description(schema_id, PROTOBUF, {}, message_at(file, path))
            self._described[schema_id, path] = found
        return self._described[schema_id, path]

    def value(self, data: bytes, context: Context) -> Any:
        """Decode a record into Python values, or into `msgspec.Raw` if it has a JSON Schema.

        Raises `ValueError` for a bad record, and `RegistryError` if the registry fails.
        """
        described = self.describe(data, context)
        if described.kind == AVRO:
            return self._avro.deserialize(data, context)
        content = unframed(data, context, indexes=described.kind == PROTOBUF)[1]
        return self._reader(described, data, context, None)(content, 0)

    def groups(
        self, column: Sequence[Any], headers: Sequence[Headers], context: Context, fields: Fields
    ) -> Iterator[Group]:
        """Decode many keys or values, and look up each schema only once. Raises `RegistryError`.

        A record that is in no group is bad or unusual, and `value` decides which.
        """
        for left in _by_schema_id(column, headers, f"__{context.part}_schema_id"):
            while left:  # One Protobuf schema may have several messages.
                first, own = column[left[0]], Context(context.topic, context.part, headers[left[0]])
                try:
                    found = self.describe(first, own)
                    content = unframed(first, own, indexes=found.kind == PROTOBUF)[1]
                    start = len(first) - len(content) + found.skip
                    read = self._reader(found, first, own, fields(found))
                except _BAD_RECORD:
                    break
                some = column if len(left) == len(column) else [column[at] for at in left]
                indexes, head = left, first[:start]
                if (start > HEADER_BYTES or found.skip) and not _all_begin(some, head):
                    indexes = [at for at in left if column[at].startswith(head)]
                    some = [column[at] for at in indexes]
                left = [] if indexes is left else sorted({*left} - {*indexes})
                yield _group(found, read, indexes, some, start)

    def _reader(
        self, described: Description, data: bytes, context: Context, fields: frozenset[str] | None
    ) -> Read:
        if described.kind == PROTOBUF:
            from barnabas.serialization.registry.protobuf_values import reader

            return reader(described.message, fields)
        if described.kind != AVRO:
            return lambda each, start: msgspec.json.decode(each[start:].decode(), type=msgspec.Raw)
        codec, _ = self._avro._read_with(data, context)
        return _avro_reader(codec, fields)

    @cached_property
    def _avro(self) -> Any:
        return import_module("barnabas.serialization.avro").Avro(self._registry)


@lru_cache(maxsize=256)
def _avro_reader(codec: Any, fields: frozenset[str] | None) -> Read:
    from barnabas.serialization.avro_plans import reading_plan

    plan = None if codec.raw else reading_plan(codec.schema, fields=fields)
    return plan.read if plan else lambda data, start: codec.read(data[start:], None)


def _all_begin(column: Sequence[bytes], head: bytes) -> bool:
    return min(column).startswith(head) and max(column).startswith(head)


def _by_schema_id(
    column: Sequence[Any], headers: Sequence[Headers], name: str
) -> list[Sequence[int]]:
    """Group the records by the header `name`, or else by the bytes that would hold a schema's id."""
    ids = [dict(each).get(name) for each in headers] if any(headers) else []
    found: dict[tuple[bytes, bool], Any] = {}
    if ids.count(None) == len(ids) and all(column) and _all_begin(column, column[0][:HEADER_BYTES]):
        found[column[0][:HEADER_BYTES], True] = range(len(column))
    else:
        for at, (data, given) in enumerate(zip(column, ids or repeat(None), strict=False)):
            if data is not None:
                found.setdefault((given or data[:HEADER_BYTES], given is None), []).append(at)
    # Keep only plausible headers: the magic byte is 0 or 1, and no schema has the id 0.
    return [rows for (head, _), rows in found.items() if bytes(HEADER_BYTES) < head < b"\2"]


def _group(
    found: Description, read: Read, indexes: Sequence[int], column: Sequence[bytes], start: int
) -> Group:
    if many := getattr(read, "many", None):
        with suppress(*_BAD_RECORD):
            return Group(found, indexes, many(column, start))
    values: list[Any] = []
    results, bad = map(read, column, repeat(start)), set[int]()
    while len(values) + len(bad) < len(column):
        try:
            values.extend(results)
        except _BAD_RECORD:
            # `extend` keeps the values before the error, and `results` resumes at the next record.
            bad.add(indexes[len(values) + len(bad)])
    return Group(found, [at for at in indexes if at not in bad] if bad else indexes, values)


def message_at(file: Any, path: tuple[int, ...]) -> Any:
    """Return the message of a FileDescriptor that a record's indexes name. Raises `ValueError`."""
    try:
        found = list(file.message_types_by_name.values())[path[0]]
        for index in path[1:]:
            found = found.nested_types[index]
    except IndexError as error:
        raise ValueError(f"the record does not match its schema: {error}") from None
    return found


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
