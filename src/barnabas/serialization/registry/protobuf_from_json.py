"""Encodes JSON text as Protobuf, for `from_json.SchemaEncoder`.

The Protobuf library's JSON parser rounds numbers and skips invalid characters in base64, so every
scalar is checked here first.
"""

import base64
import re
from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import Any, Final

from barnabas.serialization.library import library
from barnabas.serialization.registry.any_format import file_descriptor
from barnabas.serialization.registry.client import RegistryClient
from barnabas.serialization.registry.from_json import (
    NUMBER,
    Unfit,
    by_field_names,
    exact_float,
    from_base64,
    from_cell,
    integer_cell,
    padded,
    parse,
    rounded,
    whole,
)
from barnabas.serialization.registry.schemas import Schema
from barnabas.serialization.wire import message_indexes

_json_format = library("google.protobuf.json_format", "protobuf")
_factory = library("google.protobuf.message_factory", "protobuf")
_message = library("google.protobuf.message", "protobuf")
_INTEGER: Final = re.compile(r"0|-?[1-9][0-9]*")
_NOT_NANOS: Final = re.compile(r"\.(?!\d{1,9}(Z|s|[-+]\d\d:\d\d)$)")
_ENUM_NAME: Final = re.compile(r"[A-Za-z_]\w*")


class ProtobufEncoder:
    """Encodes JSON text, in Protobuf's JSON mapping, as one message type of a schema."""

    def __init__(
        self,
        registry: RegistryClient,
        schema: Schema,
        message: str | None,
        cells: bool,
        as_proxy: bool,
    ) -> None:
        file = file_descriptor(registry, schema)
        found = list(_messages(list(file.message_types_by_name.values()), ()))
        chosen = [
            (each, path)
            for each, path in found
            if message in (None, each.full_name, each.full_name.removeprefix(f"{file.package}."))
        ]
        if not chosen:
            names = ", ".join(each.full_name for each, _ in found) or "none"
            raise ValueError(f"the schema has no message {message or 'to write'}; it has {names}")
        self._descriptor, path = chosen[0]
        self._indexes = message_indexes(path)
        self._class = _factory.GetMessageClass(self._descriptor)
        self._cells, self._as_proxy = cells, as_proxy

    def encode(self, text: bytes) -> bytes:
        """Return the message indexes and bytes that follow the schema id. Raises `ValueError`."""
        value = self._message("", parse(text), self._descriptor)
        try:
            made = _json_format.ParseDict(value, self._class())
            return self._indexes + bytes(made.SerializeToString(deterministic=True))
        except (_json_format.Error, _message.Error, TypeError) as error:
            raise ValueError(" ".join(str(error).split())[:500].rstrip(".")) from None

    def _message(self, path: str, value: Any, descriptor: Any) -> Any:
        if descriptor.file.name.startswith("google/protobuf/"):
            return self._well_known(path, value, descriptor)
        if not isinstance(value, dict):
            raise Unfit(path, value, f"not a {descriptor.full_name}")
        fields = {name: each for each in descriptor.fields for name in (each.json_name, each.name)}
        value = by_field_names(value, fields) if self._cells else value
        made = {}
        for name, given in value.items():
            below = f"{path}.{name}" if path else name
            if name not in fields:
                raise Unfit(below, given, f"but {descriptor.full_name} has no such field")
            if fields[name].name in made:
                raise Unfit(below, given, f"but {fields[name].name} is given twice")
            made[fields[name].name] = self._field(below, given, fields[name])
        return made

    def _field(self, path: str, value: Any, field: Any) -> Any:
        entry = field.message_type
        if value is None or (self._cells and value == "" and field.type != field.TYPE_STRING):
            return None
        if entry is not None and entry.GetOptions().map_entry and isinstance(value, dict):
            keys, values = entry.fields_by_name["key"], entry.fields_by_name["value"]
            for key in value if keys.type != keys.TYPE_BOOL else ():
                self._single(f"a key of {path}", key, keys)
            return {k: self._single(f"{path}.{k}", v, values) for k, v in value.items()}
        repeated = getattr(field, "is_repeated", None)
        if not (field.label == field.LABEL_REPEATED if repeated is None else repeated):
            return self._single(path, value, field)
        if not isinstance(value, list):
            raise Unfit(path, value, "not a list or a map")
        return [self._single(f"{path}[{i}]", each, field) for i, each in enumerate(value)]

    def _single(self, path: str, value: Any, field: Any) -> Any:
        kind = field.cpp_type
        if kind == field.CPPTYPE_MESSAGE:
            return self._message(path, value, field.message_type)
        if self._as_proxy:
            value = _as_in_java(value, field)
        if field.type == field.TYPE_BYTES:
            return base64.b64encode(from_base64(path, value)).decode()
        if kind in (field.CPPTYPE_FLOAT, field.CPPTYPE_DOUBLE):
            if isinstance(value, str) and NUMBER.fullmatch(value):
                value = parse(value.encode())
            number = exact_float(path, value, 32 if kind == field.CPPTYPE_FLOAT else 64)
            return value if isinstance(value, str) else number
        if kind == field.CPPTYPE_BOOL:
            value = from_cell(value) if self._cells and isinstance(value, str) else value
            wanted, fits = "a boolean", isinstance(value, bool)
        elif kind == field.CPPTYPE_STRING:
            wanted, fits = "a string", isinstance(value, str)
        elif kind == field.CPPTYPE_ENUM:
            wanted, fits = f"a {field.enum_type.full_name}", _is_enum(value)
        else:
            value = integer_cell(value) if self._cells else value
            wanted = "an integer"
            fits = type(value) in (str, int) and bool(_INTEGER.fullmatch(str(value)))
        if not fits:
            raise Unfit(path, value, f"not {wanted}")
        return value

    def _well_known(self, path: str, value: Any, descriptor: Any) -> Any:
        """Check a value for one of Google's well-known types, which have special JSON forms."""
        if descriptor.file.name.endswith("/wrappers.proto"):
            return self._single(path, value, descriptor.fields_by_name["value"])
        if descriptor.name == "Any":
            raise Unfit(path, value, "but google.protobuf.Any can't be written from JSON")
        if descriptor.name in ("Timestamp", "Duration") and _NOT_NANOS.search(str(value)):
            raise Unfit(path, value, "whose fraction is not 1 to 9 digits")
        return _doubles(path, value, self._as_proxy)


def _as_in_java(value: Any, field: Any) -> Any:
    """Convert a scalar that Java's parser takes for this field into the exact form."""
    kind = field.cpp_type
    if field.type == field.TYPE_BYTES:
        return padded(value) if isinstance(value, str) else value
    if kind == field.CPPTYPE_STRING:
        return str(value).lower() if isinstance(value, int) else value
    if isinstance(value, str) and (NUMBER.fullmatch(value) or kind == field.CPPTYPE_BOOL):
        value = from_cell(value)
    if kind in (field.CPPTYPE_FLOAT, field.CPPTYPE_DOUBLE):
        return rounded(value, 32 if kind == field.CPPTYPE_FLOAT else 64)
    return whole(value)


def _is_enum(value: object) -> bool:
    """Whether `value` is a name or an int32, and so could be an enum value.

    Protobuf's parser would silently keep the low 32 bits of a larger number.
    """
    if type(value) in (str, int) and _INTEGER.fullmatch(str(value)):
        return -(2**31) <= int(str(value)) < 2**31
    return isinstance(value, str) and bool(_ENUM_NAME.fullmatch(value))


def _doubles(path: str, value: Any, rounds: bool) -> Any:
    """Convert all numbers in a JSON value to doubles, which is how a Struct stores them.

    Raises `Unfit` if a number would lose digits, unless it `rounds`.
    """
    if isinstance(value, dict):
        return {name: _doubles(f"{path}.{name}", each, rounds) for name, each in value.items()}
    if isinstance(value, list):
        return [_doubles(f"{path}[{i}]", each, rounds) for i, each in enumerate(value)]
    value = rounded(value, 64) if rounds else value
    return exact_float(path, value, 64) if type(value) in (int, Decimal) else value


def _messages(
    found: Sequence[Any], above: tuple[int, ...]
) -> Iterator[tuple[Any, tuple[int, ...]]]:
    """Yield each message, including nested ones, with its message indexes."""
    for index, each in enumerate(found):
        yield each, (*above, index)
        yield from _messages(each.nested_types, (*above, index))
