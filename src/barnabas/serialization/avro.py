"""The Avro serializer and deserializer, which use a schema registry and encode with fastavro."""

from __future__ import annotations

import io
import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar, Unpack, cast, overload

from barnabas.serialization.avro_schema import AvroSchema, fastavro, full_name, type_of
from barnabas.serialization.avro_values import Check, Checks
from barnabas.serialization.base import Context
from barnabas.serialization.readers import Named
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.described import RegistrySerde
from barnabas.serialization.registry.schemas import AVRO, Reference, Schema
from barnabas.serialization.registry.subjects import Writer, WriterOptions
from barnabas.serialization.shapes import Shape, shape_of
from barnabas.serialization.wire import varint

if TYPE_CHECKING:
    from typing_extensions import TypeForm

T = TypeVar("T")


class _Parsed(NamedTuple):
    schema: AvroSchema
    check: Check
    raw: bool
    """Whether the schema is plain `bytes`. Confluent's serializers omit Avro's length prefix then.
    """


class Avro(RegistrySerde[_Parsed], Generic[T]):
    """Serializes and deserializes values as Avro in Confluent's wire format.

    A value must have the schema's types. It must have every field that has no default, and no field
    that the schema lacks.

    In a union of records, the tuple `("shop.Order", {...})` selects the record type for a dict. An
    object is written as the record that has the name of its class.

    Args:
        registry: The client of the registry that holds the schemas. The constructor sends no
            request.
        schema: The Avro schema, as JSON text. Values are written with it, unless
            `use_latest_version` is set. It is also the reader schema. Without it, values are read
            with the schema that wrote them.
        kind: The class of the values, a dataclass or pydantic model. By default values are dicts,
            with fastavro's types.
        references: The registered schemas that `schema` uses.
        **options: `subject_name_strategy` ("topic", "record", "topic-record" or a function),
            `auto_register_schemas` (True), `use_latest_version` and `normalize_schemas`.

    Raises:
        ValueError: The schema is not JSON, or an option is invalid.
        TypeError: `kind` is neither a dataclass nor a pydantic model.

    Example:
        avro, context = Avro(RegistryClient(url), '"string"'), Context("names", "value")
        assert avro.deserialize(avro.serialize("ann", context), context) == "ann"
    """

    @overload
    def __init__(
        self: Avro[Any],
        registry: RegistryClient,
        schema: str | None = None,
        *,
        references: Sequence[Reference] = (),
        **options: Unpack[WriterOptions],
    ) -> None: ...
    @overload
    def __init__(
        self,
        registry: RegistryClient,
        schema: str | None = None,
        kind: TypeForm[T] = ...,
        *,
        references: Sequence[Reference] = (),
        **options: Unpack[WriterOptions],
    ) -> None: ...
    def __init__(
        self,
        registry: RegistryClient,
        schema: str | None = None,
        kind: Any = None,
        *,
        references: Sequence[Reference] = (),
        **options: Unpack[WriterOptions],
    ) -> None:
        self._schema = None if schema is None else Schema(schema, AVRO, tuple(references))
        name = "" if schema is None else full_name(json.loads(schema))
        super().__init__(registry, Writer(registry, self._schema, name, **options), AVRO)
        self._shape: Shape[T] | None = None if kind is None else shape_of(kind)
        self._reader: _Parsed | None = None

    def __getstate__(self) -> dict[str, object]:
        return {**self.__dict__, "_reader": None}

    def serialize(self, value: T, context: Context, /) -> bytes:
        """Encode `value` for the subject of `context`. May block, and raise `RegistryError`."""
        head, parsed = self._written_with(context)
        shape = self._shape
        checked = parsed.check(value if shape is None else shape.as_native(value))
        if parsed.raw:
            return head + bytes(checked)
        out = io.BytesIO()
        fastavro.schemaless_writer(out, parsed.schema.wrapped, {"value": checked})
        content = out.getvalue()
        if shape is not None:
            floats32 = parsed.schema.has_floats
            shape.verify(value, lambda data: self._read(data, parsed), content, floats32=floats32)
        return head + content

    def deserialize(self, data: bytes, context: Context, /) -> T:
        """Decode `data` from the topic in `context`. May block, and raise `RegistryError`."""
        written, content = self._read_with(data, context)
        if self._reader is None and self._schema is not None:
            self._reader = self._parse(self._schema)
        if written.raw:
            content = varint(len(content)) + content
        return self._read(content, written, self._reader)

    def deserialize_waits(self, data: bytes, context: Context, /) -> bool:
        """Return whether `deserialize` would call the registry for this `data` and `context`."""
        asks = self._reader is None and self._schema is not None and self._schema.references
        return bool(asks) or super().deserialize_waits(data, context)

    def _read(self, content: bytes, written: _Parsed, wanted: _Parsed | None = None) -> T:
        reader = None
        if wanted is not None and wanted.schema.source != written.schema.source:
            reader = wanted.schema
        source, shape = io.BytesIO(content), self._shape
        try:
            plain = fastavro.schemaless_reader(
                source,
                written.schema.wrapped,
                reader and reader.wrapped,
                return_record_name=shape is not None,
            )["value"]
        except EOFError:
            raise ValueError("the record is cut off") from None
        except (IndexError, ArithmeticError) as error:
            raise ValueError(f"the record does not match its schema: {error}") from None
        if source.read(1):
            raise ValueError("extra bytes follow the record")
        if shape is None:
            return cast(T, _copy(plain, False) if reader and reader.has_mutable_defaults else plain)
        root = written.schema.root
        return shape.from_native(_copy((root, plain) if isinstance(root, str) else plain, True))

    def _parse(self, schema: Schema) -> _Parsed:
        used = self._registry.referenced(schema).values()
        made = AvroSchema(schema.text, [each.schema.text for each in used])
        return _Parsed(made, Checks(made).check(made.root), type_of(made.root) == "bytes")


def _copy(plain: Any, named: bool) -> Any:
    """Return a deep copy of a value that fastavro has read.

    fastavro returns a record in a union as a (name, record) pair. If the argument `named` is set,
    the pair becomes a `Named`, a dict that also carries the name. Otherwise it becomes a plain
    dict. The copy shares no lists or dicts with the schema's defaults.
    """
    if isinstance(plain, tuple):
        value = _copy(plain[1], named)
        return Named(plain[0], value) if named and isinstance(value, dict) else value
    if isinstance(plain, dict):
        return {key: _copy(each, named) for key, each in plain.items()}
    return [_copy(each, named) for each in plain] if isinstance(plain, list) else plain
