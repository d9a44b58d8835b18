"""The checks that need a parsed schema: finding its record names, and decoding data with it.

A schema or a value can make these checks arbitrarily slow, so a broker runs them in another
process.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Final, TypeAlias

from barnabas.registry import formats
from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import SchemaSource
from barnabas.registry.validation import avro_data

Decode: TypeAlias = Callable[[bytes, tuple[int, ...]], None]
"""A function that raises `ValueError` if data does not decode with its schema.

It takes the data and, for Protobuf, the message indexes.
"""
Names: TypeAlias = dict[tuple[int, ...], str]
"""The record names of a schema.

Protobuf has a name for each message, keyed by its message indexes. The other formats have at most
one name, under the key `()`.
"""
_CACHED: Final = 256
_decoders: Final[dict[bytes, Decode]] = {}


@dataclass(frozen=True)
class RecordNames:
    """A job that finds a schema's record names, which the subject name strategies use.

    It can be pickled, to run in another process.
    """

    source: SchemaSource

    def __call__(self, _bench: object = None) -> Iterator[Names | str]:
        """Yield one item: the names, or the reason why the schema does not parse."""
        try:
            parsed: Any = formats.parse(self.source)
        except InvalidSchema as error:
            yield error.reason
            return
        if self.source.schema_type == "PROTOBUF":
            yield dict(_messages(parsed.file.message_type, (), parsed.file.package))
            return
        if self.source.schema_type == "AVRO":
            name = getattr(parsed.schema, "fullname", "").removeprefix(".")
        else:
            name = parsed.document.get("title") if isinstance(parsed.document, dict) else None
        yield {(): name} if isinstance(name, str) and name else {}


def _messages(
    messages: Any, outer: tuple[int, ...], scope: str
) -> Iterator[tuple[tuple[int, ...], str]]:
    for index, message in enumerate(messages):
        name = f"{scope}.{message.name}".removeprefix(".")
        yield (*outer, index), name
        yield from _messages(message.nested_type, (*outer, index), name)


def decoder(source: SchemaSource) -> Decode:
    """Return a function that checks data against a schema. The functions are cached."""
    found = _decoders.get(source.digest)
    if found is None:
        make = {"AVRO": _avro, "PROTOBUF": _protobuf}.get(source.schema_type, _json)
        try:
            found = partial(_bounded, make(formats.parse(source)))
        except InvalidSchema as error:
            found = partial(_refuse, f"the schema does not parse: {error.reason}")
        except RecursionError:
            found = partial(_refuse, "the schema is nested too deeply")
        if len(_decoders) >= _CACHED:
            _decoders.clear()
        _decoders[source.digest] = found
    return found


def _refuse(reason: str, _data: bytes, _path: tuple[int, ...]) -> None:
    raise ValueError(reason)


def _bounded(decode: Decode, data: bytes, path: tuple[int, ...]) -> None:
    try:
        decode(data, path)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _avro(parsed: Any) -> Decode:
    skip = avro_data.compile_schema(parsed.schema, {})
    return lambda data, _path: avro_data.check(skip, data)


def _protobuf(parsed: Any) -> Decode:
    from google.protobuf import message_factory
    from google.protobuf.message import DecodeError

    names = dict(_messages(parsed.file.message_type, (), parsed.file.package))

    @cache
    def message_class(name: str) -> Any:
        return message_factory.GetMessageClass(parsed.pool.FindMessageTypeByName(name))

    def decode(data: bytes, path: tuple[int, ...]) -> None:
        if path not in names:
            raise ValueError(f"it has no message at the indexes {list(path)}")
        try:
            message = message_class(names[path]).FromString(data)
        except DecodeError as error:
            raise ValueError(str(error)) from None
        if not message.IsInitialized():
            missing = ", ".join(message.FindInitializationErrors())
            raise ValueError(f"required fields of {names[path]} are missing: {missing}")

    return decode


def _json(parsed: Any) -> Decode:
    from barnabas.serialization.json_schema import check_document

    validator = parsed.validator()

    def decode(data: bytes, _path: tuple[int, ...]) -> None:
        try:
            check_document(validator, data)
        except (TypeError, AttributeError, LookupError) as error:
            raise ValueError(f"the schema has a keyword that can't be applied: {error}") from None

    return decode
