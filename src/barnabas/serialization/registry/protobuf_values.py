"""Turns Protobuf messages into plain values, in the form of Protobuf's JSON mapping.

The result is that of Google's `MessageToDict`, which inspects the descriptor again for each field of
each message. Here that happens once. A value that the mapping cannot express is kept in another form,
so that a message which parses is always readable, whichever of its fields are asked for.
"""

import base64
import math
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Any, Final

from google.protobuf import json_format, message_factory, text_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.internal.type_checkers import ToShortestFloat
from google.protobuf.message import DecodeError

Convert = Callable[[Any], Any]
_EPOCH: Final = datetime.fromisoformat("1970-01-01")
_SECONDS: Final = range(-62_135_596_800, 253_402_300_800)  # the years 1 to 9999
_NOT_FINITE: Final = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


@lru_cache(maxsize=256)
def reader(descriptor: Any, fields: frozenset[str] | None = None) -> Callable[[bytes, int], Any]:
    """Return a function that decodes a message from a position on, and raises `ValueError`.

    `fields` are the top-level fields to keep. 64-bit integers among them are numbers, not text.
    """
    return Parser(descriptor, _special(descriptor) or _regular(descriptor, fields, is_top=True))


class Parser:
    """Parses a message from a position on, and converts it. Raises `ValueError`."""

    def __init__(self, descriptor: Any, convert: Convert) -> None:
        self._descriptor, self._convert = descriptor, convert
        self._parse = message_factory.GetMessageClass(descriptor).FromString

    def __call__(self, data: bytes, start: int) -> Any:
        """Read one record."""
        try:
            return self._convert(self._parse(data[start:]))
        except DecodeError as error:
            raise ValueError(f"the record does not match its schema: {error}") from None

    def many(self, column: Sequence[bytes], start: int) -> list[Any]:
        """Read records as the items of one message, since a call costs more than parsing does."""
        data = b"".join([_item_head(len(each) - start) + each[start:] for each in column])
        try:
            return list(map(self._convert, _list_of(self._descriptor).FromString(data).items))
        except DecodeError as error:
            raise ValueError(f"a record does not match its schema: {error}") from None


@lru_cache(maxsize=4096)
def _item_head(size: int, head: bytes = b"\n") -> bytes:
    """Return the tag of field 1, followed by the size of a message as a varint."""
    if size < 128:
        return head + bytes([size])
    return _item_head(size >> 7, head + bytes([size & 127 | 128]))


@lru_cache(maxsize=256)
def _list_of(item: Any) -> Any:
    """Return the class of a message whose field 1, `items`, is a list of `item`."""
    name = f"barnabas_list.{item.full_name}_"
    file = FileDescriptorProto(name=name, package=name, dependency=[item.file.name])
    file.message_type.add(name="List").field.add(
        name="items", number=1, label="LABEL_REPEATED", type_name=f".{item.full_name}"
    )
    added = item.file.pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(added.message_types_by_name["List"])


@lru_cache(maxsize=1024)
def message_converter(descriptor: Any) -> Convert:
    """Return the conversion of a message within another."""
    return _special(descriptor) or _regular(descriptor, None, is_top=False)


def _special(descriptor: Any) -> Convert | None:
    if descriptor.full_name == "google.protobuf.Timestamp":
        return _timestamp
    if descriptor.file.name == "google/protobuf/wrappers.proto":
        inner = value_converter(descriptor.fields[0], str)
        return lambda message: inner(message.value) if inner else message.value
    return _by_library if descriptor.file.package == "google.protobuf" else None


def _regular(descriptor: Any, fields: Container[str] | None, *, is_top: bool) -> Convert:
    kept = [each for each in descriptor.fields if fields is None or each.name in fields]
    steps = [
        (each.name, each.has_presence, field_converter(each, None if is_top else str))
        for each in sorted(kept, key=lambda each: each.number)
    ]
    declared, has_extensions = [each.name for each in kept], bool(descriptor.extension_ranges)

    def convert(message: Any) -> object:
        found: dict[str, object] = {}
        unset: dict[str, object] = {}
        for name, has_presence, to in steps:
            if not has_presence or message.HasField(name):
                value = getattr(message, name)
                (found if has_presence or value else unset)[name] = to(value) if to else value
        if has_extensions:
            for field, value in message.ListFields():
                if field.is_extension:
                    to = field_converter(field, str)
                    found[f"[{field.full_name}]"] = to(value) if to else value
        if unset:  # Google's library puts the fields that have their default last.
            found |= {name: unset[name] for name in declared if name in unset}
        return found

    return convert


def is_repeated(field: Any) -> bool:
    """Whether a field is a list or a map. The attribute that says so depends on the library's age."""
    return bool(field.is_repeated if hasattr(field, "is_repeated") else field.label == 3)


def map_value(field: Any) -> Any:
    """Return the field that describes the values of a map, or None for any other field."""
    entry = field.message_type
    return entry.fields_by_name["value"] if entry and entry.GetOptions().map_entry else None


def field_converter(
    field: Any, long: Convert | None, single: Callable[..., Convert | None] | None = None
) -> Convert | None:
    """Return the function that converts a field, or None if it needs no conversion.

    `single` builds the converter of one value, and is `value_converter` by default.
    """
    single = single or value_converter
    if value := map_value(field):
        to = single(value, str)
        return lambda pairs: {
            key if type(key) is str else str(key).lower(): to(pairs[key]) if to else pairs[key]
            for key in pairs
        }
    if is_repeated(field):
        item = single(field, str)
        return (lambda items: list(map(item, items))) if item else list
    return single(field, long)


def value_converter(field: Any, long: Convert | None) -> Convert | None:
    """Return the conversion of one value of a field, if it needs any. `long` is for 64 bits."""
    if (inner := field.message_type) is not None:
        return lambda message: message_converter(inner)(
            message
        )  # bound late, as types may be recursive
    if (enum := field.enum_type) is not None:
        if enum.full_name == "google.protobuf.NullValue":
            return lambda _: None
        names = {each.number: enum.values_by_number[each.number].name for each in enum.values}
        return lambda number: names.get(number, number)
    if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64):
        return long
    scalars: dict[int, Convert] = {
        field.TYPE_STRING: str,  # In proto2, text that is not UTF-8 comes as bytes.
        field.TYPE_BYTES: lambda data: base64.b64encode(data).decode(),
        field.TYPE_DOUBLE: lambda n: n if math.isfinite(n) else _NOT_FINITE[str(n)],
        field.TYPE_FLOAT: lambda n: ToShortestFloat(n) if math.isfinite(n) else _NOT_FINITE[str(n)],
    }
    return scalars.get(field.type)


def _timestamp(message: Any) -> object:
    seconds, nanos = message.seconds, message.nanos
    if seconds not in _SECONDS or not 0 <= nanos < 10**9:
        return {"seconds": seconds, "nanos": nanos}
    fraction = f".{nanos:09}".removesuffix("000").removesuffix("000") if nanos else ""
    return f"{(_EPOCH + timedelta(0, seconds)).isoformat()}{fraction}Z"


def _by_library(message: Any) -> object:
    # The type in an `Any` may be one of the schema's, or one that this process has imported.
    for pool in (message.DESCRIPTOR.file.pool, None):
        with suppress(json_format.Error, DecodeError, TypeError, ValueError, RecursionError):
            return json_format.MessageToDict(
                message,
                preserving_proto_field_name=True,
                always_print_fields_with_no_presence=True,
                descriptor_pool=pool,
            )
    if message.DESCRIPTOR.name == "Any":
        return {"@type": message.type_url, "value": base64.b64encode(message.value).decode()}
    return text_format.MessageToString(message, as_one_line=True)
