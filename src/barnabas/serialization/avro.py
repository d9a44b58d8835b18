"""The Avro serializer and deserializer, which use a schema registry."""

import io
import json
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, TypeVar, Unpack, overload

from barnabas.records.kernels.avro import Plan
from barnabas.serialization.avro_plans import departs, limits_plan, reading_plan, writing_plan
from barnabas.serialization.avro_schema import AvroSchema, fastavro, full_name, type_of
from barnabas.serialization.avro_values import Checks, copied
from barnabas.serialization.base import Context
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.described import RegistrySerde
from barnabas.serialization.registry.schemas import AVRO, Reference, Schema
from barnabas.serialization.registry.subjects import Writer, WriterOptions
from barnabas.serialization.shapes import Shape, shape_of
from barnabas.serialization.wire import varint

if TYPE_CHECKING:
    from typing_extensions import TypeForm

T = TypeVar("T")


class _Codec:
    """Writes and reads the values of one schema. Each part is built when it is first needed."""

    def __init__(self, schema: AvroSchema, named: bool) -> None:
        self.schema, self._named = schema, named
        self.raw = type_of(schema.root) == "bytes"
        """Whether the schema is plain `bytes`, whose length Confluent's serializers leave out."""
        self._check = Checks(schema).check(schema.root)
        self._reading: dict[AvroSchema | None, Plan | None] = {}

    @cached_property
    def _writing(self) -> Plan | None:
        return None if self.raw else writing_plan(self.schema)

    @cached_property
    def _limits(self) -> Plan | None:
        return limits_plan(self.schema)

    def write(self, head: bytes, value: object) -> bytes:
        """Return `head`, followed by the encoded value. Raises `ValueError`."""
        if self._writing is not None:
            try:
                return self._writing.write(head, value)
            except ValueError:
                pass
        checked = self._check(value)
        if self.raw:
            return head + bytes(checked)
        out = io.BytesIO()
        fastavro.schemaless_writer(out, self.schema.wrapped, {"value": checked})
        return head + out.getvalue()

    def read(self, content: bytes, reader: AvroSchema | None) -> Any:
        """Return the value that `content` encodes, as the `reader` sees it."""
        if self.raw:
            content = varint(len(content)) + content
        if reader not in self._reading:
            self._reading[reader] = reading_plan(self.schema, reader, named=self._named)
        if (plan := self._reading[reader]) is not None:
            try:
                return plan.read(content if type(content) is bytes else bytes(content), 0)
            except ValueError as error:
                if reader is not None and departs(self.schema, reader):
                    # fastavro would return a wrong value here, but its errors are clearer. So run
                    # it only to let it raise for a damaged record or a schema conflict.
                    self._read_slowly(content, None)
                    with suppress(ValueError):
                        self._read_slowly(content, reader)
                    reason = (
                        f"the reader's schema cannot hold the record: {error.__context__ or error}"
                    )
                    raise ValueError(reason) from None
        return self._read_slowly(content, reader)

    def _read_slowly(self, content: bytes, reader: AvroSchema | None) -> Any:
        if self._limits is not None:
            self._limits.check_limits(bytes(content))
        if reader is not None and reader.source == self.schema.source:
            reader = None
        source = io.BytesIO(content)
        try:
            plain = fastavro.schemaless_reader(
                source,
                self.schema.wrapped,
                reader and reader.wrapped,
                return_record_name=self._named,
            )["value"]
        except EOFError:
            raise ValueError("the record is cut off") from None
        except (IndexError, ArithmeticError) as error:
            raise ValueError(f"the record does not match its schema: {error}") from None
        if source.read(1):
            raise ValueError("extra bytes follow the record")
        if not self._named:
            return plain
        root = self.schema.root
        return copied((root, plain) if isinstance(root, str) else plain, True)


class Avro(RegistrySerde[_Codec], Generic[T]):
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
        self._reader: AvroSchema | None = None

    def __getstate__(self) -> dict[str, object]:
        return {**self.__dict__, "_reader": None}

    def serialize(self, value: T, context: Context, /) -> bytes:
        """Encode `value` for the subject of `context`. May block, and raise `RegistryError`."""
        head, codec = self._written_with(context)
        shape = self._shape
        if shape is None:
            return codec.write(head, value)
        content = codec.write(b"", shape.as_native(value))
        if not codec.raw:
            floats32 = codec.schema.has_floats
            shape.verify(
                value,
                lambda data: shape.from_native(codec.read(data, None)),
                content,
                floats32=floats32,
            )
        return head + content

    def deserialize(self, data: bytes, context: Context, /) -> T:
        """Decode `data` from the topic in `context`. May block, and raise `RegistryError`."""
        codec, content = self._read_with(data, context)
        plain: T = codec.read(content, self._reader or self._own())
        return plain if self._shape is None else self._shape.from_native(plain)

    def deserialize_waits(self, data: bytes, context: Context, /) -> bool:
        """Return whether `deserialize` would call the registry for this `data` and `context`."""
        asks = self._reader is None and self._schema is not None and self._schema.references
        return bool(asks) or super().deserialize_waits(data, context)

    def _own(self) -> AvroSchema | None:
        if self._reader is None and self._schema is not None:
            self._reader = self._parse(self._schema).schema
        return self._reader

    def _parse(self, schema: Schema) -> _Codec:
        used = self._registry.referenced(schema).values()
        made = AvroSchema(schema.text, [each.schema.text for each in used])
        return _Codec(made, self._shape is not None)
