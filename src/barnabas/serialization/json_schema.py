"""The JSON Schema serializer and deserializer, which use a registry and validate with jsonschema."""

import json
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar, Unpack, cast, overload

from barnabas.serialization import json_drafts
from barnabas.serialization.base import Context
from barnabas.serialization.json_text import Loader, decimal, dumped, loaded
from barnabas.serialization.library import library
from barnabas.serialization.readers import bare
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.described import RegistrySerde
from barnabas.serialization.registry.schemas import JSON, Reference, Schema
from barnabas.serialization.registry.subjects import Writer, WriterOptions
from barnabas.serialization.shapes import Shape, shape_of

if TYPE_CHECKING:
    from typing_extensions import TypeForm

T = TypeVar("T")
_jsonschema = library("jsonschema", "jsonschema")
_referencing = library("referencing", "jsonschema")
MAX_SHOWN_CHARS: Final = 500
_unresolvable = library("referencing.exceptions", "jsonschema").Unresolvable


class _Exact(Decimal):
    """A number for the validator.

    It is a `Decimal` because, as a float, 19.99 would fail `multipleOf: 0.01`.
    """

    def __repr__(self) -> str:
        return str(self)


def _exact(text: str) -> int | Decimal:
    number = decimal(text)
    whole = abs(number.adjusted()) < 100 and number == number.to_integral_value()
    return int(number) if whole else _Exact(number)


_for_validation: Final = Loader(_exact).load


class PatternError(ValueError):
    """A schema has a regular expression in a syntax that is not supported."""


class _Parsed(NamedTuple):
    validator: Any
    fault: str | None
    """Why the schema is invalid, or None.

    With an invalid schema, records are read without validation and can't be written.
    """


class JsonSchema(RegistrySerde[_Parsed], Generic[T]):
    """Serializes and deserializes values as JSON in Confluent's wire format, and validates them.

    A value that does not fit the schema raises `ValueError`, both when it is written and when it is
    read.

    Args:
        registry, references, options: As for `Avro`.
        schema: A JSON Schema, as text. If it names no draft, the draft is inferred from its
            keywords. If it is None and `kind` is a pydantic model, the model's schema is used.
        kind: The class of the values, a dataclass or pydantic model. By default values are dicts,
            lists, strings and numbers.

    Raises:
        ValueError: The schema is not JSON, or an option is invalid.
        TypeError: `kind` is neither a dataclass nor a pydantic model.

    Example:
        serde = JsonSchema(RegistryClient(url), '{"type": "integer"}')
        data = serde.serialize(3, Context("counts", "value"))
    """

    @overload
    def __init__(
        self: JsonSchema[Any],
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
        self._shape: Shape[T] | None = None if kind is None else shape_of(kind)
        self._fallback: JsonSchema[T] | None = None
        if schema is None and kind is not None and hasattr(bare(kind), "model_json_schema"):
            from barnabas.serialization.model_schemas import schemas_of

            schema, fallback = schemas_of(bare(kind))
            registers = options.get("auto_register_schemas", True)
            if fallback and registers and not options.get("use_latest_version"):
                self._fallback = JsonSchema(
                    registry, fallback, kind, references=references, **options
                )
        own = None if schema is None else Schema(schema, JSON, tuple(references))
        title = "" if schema is None else _title(json.loads(schema))
        super().__init__(registry, Writer(registry, own, title, **options), JSON)

    def serialize(self, value: T, context: Context, /) -> bytes:
        """Encode `value` for the subject of `context`. May block, and raise `RegistryError`."""
        head, parsed = self._written_with(context)
        if parsed.fault is not None:
            raise ValueError(f"not a valid JSON Schema: {parsed.fault}")
        content = dumped(value) if self._shape is None else self._shape.to_json(value)
        try:
            check_document(parsed.validator, content)
        except ValueError:
            if self._fallback is None:
                raise
            return self._fallback.serialize(value, context)
        return head + content

    def serialize_waits(self, _value: object, context: Context, /) -> bool:
        """Return whether `serialize` would call the registry for this `context`."""
        if super().serialize_waits(_value, context):
            return True
        if self._fallback and self._shape and self._fallback.serialize_waits(_value, context):
            parsed = self._written_with(context)[1]
            try:
                check_document(parsed.validator, self._shape.to_json(cast(T, _value)))
            except Exception:
                # The value does not fit the usual schema. `serialize` will then use the more
                # lenient fallback schema (`model_schemas.py`), which it has yet to register, or
                # raise the error.
                return True
        return False

    def deserialize(self, data: bytes, context: Context, /) -> T:
        """Decode `data` from the topic in `context`. May block, and raise `RegistryError`."""
        parsed, content = self._read_with(data, context)
        if parsed.fault is None:
            with suppress(PatternError):
                check_document(parsed.validator, content)
        return cast(T, loaded(content)) if self._shape is None else self._shape.from_json(content)

    def _parse(self, schema: Schema) -> _Parsed:
        own = json_drafts.document(_for_validation(schema.text.encode()))
        used = {
            re.sub(r"^(\.{0,2}/)+|#$", "", name): json_drafts.document(
                _for_validation(one.schema.text.encode()), own
            ).resource
            for name, one in self._registry.referenced(schema).items()
        }

        def retrieve(uri: str) -> Any:
            """Return the referenced schema whose name matches `uri` best. Nothing is downloaded.

            `uri` is a `$ref` that has already been resolved against the enclosing `$id`s, so the
            names are matched by suffix.
            """
            names = [name for name in used if f"/{uri}".endswith(f"/{name}")]
            names = names or [name for name in used if name.endswith(f"/{uri}")]
            return used[max(names, key=len)]

        if fault := own.fault():
            return _Parsed(None, fault)
        known = _referencing.Registry(retrieve=retrieve).with_resources(used.items()).crawl()
        return _Parsed(own.validator(known), None)


def validator_of(registry: RegistryClient, schema: Schema) -> Callable[[bytes], None]:
    """Return a function that raises `ValueError` for JSON text that does not fit `schema`.

    `validator_of` itself may call the registry, and raises `ValueError` if the schema is invalid.
    """
    parsed = JsonSchema(registry)._parse(schema)
    if parsed.fault is not None:
        raise ValueError(f"not a valid JSON Schema: {parsed.fault}")
    return lambda content: check_document(parsed.validator, content)


def check_document(validator: Any, content: bytes) -> None:
    """Validate a JSON text. Raises `ValueError` with a one-line message.

    jsonschema's error is not passed on, because its message repeats the entire schema.
    """
    try:
        validator.validate(_for_validation(content))
    except _jsonschema.ValidationError as error:
        raise ValueError(f"{error.json_path}: {error.message[:MAX_SHOWN_CHARS]}") from error
    except _unresolvable as error:
        raise ValueError(f"the schema's $ref {error.ref!r} is not among its references") from None
    except re.error as error:
        raise PatternError(
            f"the schema's pattern {error.pattern!r} can't be used: {error}"
        ) from None
    except ArithmeticError, RecursionError:
        raise ValueError("the value is too large or nested too deep to be validated") from None


def _title(schema: Any) -> str:
    return str(schema.get("title", "")) if isinstance(schema, dict) else ""
