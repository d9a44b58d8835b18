"""Converts dataclasses and pydantic models to the data of a format, and back.

The conversions for one class are its `Shape`. Before a serializer returns the bytes of an object,
it reads them back and compares the result with the object (`Shape.verify`). So a value that would
be read back changed, or could not be read at all, never reaches a topic.
"""

import datetime
import decimal
import enum
import json
import struct
import typing
import uuid
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import NoneType
from typing import Any, Final, Generic, TypeVar, cast

import msgspec

from barnabas.serialization.base import SerializationError
from barnabas.serialization.cut_times import CutTimes
from barnabas.serialization.json_text import dumped, encode, float_or_decimal, loaded_as_written
from barnabas.serialization.readers import (
    Named,
    Readers,
    bare,
    field_names,
    is_model,
    is_record,
    members_of,
)

T = TypeVar("T")
_TEXT_IN_JSON: Final = (
    *(datetime.date, datetime.time, datetime.timedelta),
    *(decimal.Decimal, uuid.UUID, bytes, bytearray),
)


def shape_of(kind: type[T], containers: bool = False) -> Shape[T]:
    """Return the `Shape` of a dataclass, a pydantic 2 model, or a union or an alias of them.

    With `containers`, scalars, `list[X]` and `dict[str, X]` are accepted too. Raises
    `TypeError` for any other type.
    """
    own = bare(kind)
    if containers and (origin := typing.get_origin(own)) in (list, set, frozenset, tuple, dict):
        return Shape(kind, (origin,))
    if containers and own in (str, int, float, bool, *_TEXT_IN_JSON, datetime.datetime):
        return Shape(kind, (float, int) if own is float else (own,))
    members = members_of(kind)
    if not all(map(is_record, members)):
        raise TypeError(f"{kind!r} is neither a dataclass nor a model of pydantic")
    classes = tuple(typing.get_origin(member) or member for member in members)
    return _ModelShape(own, classes) if is_model(own) else Shape(kind, classes)


class Shape(Generic[T]):
    """Converts objects of one class to and from JSON, MessagePack data and Avro data.

    The conversions raise `ValueError`, `TypeError` or `SerializationError`.
    """

    def __init__(self, kind: type[T], classes: tuple[type, ...]) -> None:
        self._kind: Any = kind
        self._classes = classes
        self._name = " | ".join(each.__name__ for each in classes)
        readers = Readers(native=False)
        read = readers.reader(kind)
        self._cuts = CutTimes(self._name, watching=readers.has_times)
        self.from_plain: Callable[[Any], T] = self._cuts.around(read)
        """Builds an object from decoded JSON or MessagePack."""
        self.from_native: Callable[[Any], T] = self._cuts.around(Readers(native=True).reader(kind))
        """Builds an object from decoded Avro."""
        self._decode: Callable[[bytes], T] | None = None
        self._has_sets, self._nested = readers.has_sets, readers.nested
        self._defaults = readers.defaults if any(readers.defaults.values()) else {}
        if readers.plain_classes:
            # Decode JSON directly with msgspec if possible. If msgspec does not support one of the
            # types, the functions from `readers.py` do all the decoding.
            with suppress(TypeError, NameError, RecursionError):
                self._decode = msgspec.json.Decoder(kind, float_hook=float_or_decimal).decode

    def __reduce__(self) -> tuple[Any, ...]:
        return shape_of, (self._kind, True)

    def to_json(self, value: T, *, as_read: bool = False) -> bytes:
        """Return JSON that `from_json` reads back as `value`.

        Times, decimals and UUIDs are written as text, bytes as base64, and sets in sorted order.
        Every field is written, even if it has its default. With `as_read`, fields that were missing
        in the JSON that `value` was read from are left out again.
        """
        if self._decode is not None and not self._has_sets:
            try:
                short = self._defaults and not as_read and self._lacks_defaults(value)
                data = encode(self._completed(value) if short else value)
                if self._decode(data) == value:
                    return data
            except TypeError, ValueError, ArithmeticError, RecursionError, msgspec.MsgspecError:
                pass
        data = dumped(self._as_json(self._instance(value)), decimals=True)
        self.verify(value, self.from_json, data)
        return data

    def _completed(self, value: Any) -> Any:
        """Return a copy of `value` for msgspec to encode, with each dataclass as a dict of all
        fields.

        `value` is not modified, so a later `to_json` with `as_read` can still tell which fields
        were missing.
        """
        if type(value) in self._defaults:
            fields = {name: getattr(value, name) for name in field_names(value)}
            return fields | {n: self._completed(fields[n]) for n in self._nested[type(value)]}
        if isinstance(value, dict):
            return {key: self._completed(each) for key, each in value.items()}
        return list(map(self._completed, value)) if isinstance(value, list | tuple) else value

    def _lacks_defaults(self, value: Any) -> bool:
        """Whether msgspec would omit a field of `value` that has its default.

        When msgspec decodes an object, it does not store the defaults of missing fields in the
        instance. When it encodes one, it writes only the fields that the instance stores.
        """
        if (defaults := self._defaults.get(type(value))) is not None:
            own = getattr(value, "__dict__", None)
            if own is not None and not own.keys() >= defaults.keys():
                return True
            return any(self._lacks_defaults(getattr(value, n)) for n in self._nested[type(value)])
        if isinstance(value, list | tuple | dict):
            members = value.values() if isinstance(value, dict) else value
            return any(map(self._lacks_defaults, members))
        return False

    def from_json(self, data: bytes) -> T:
        """Build an object from JSON text."""
        if self._decode is not None:
            try:
                value = self._decode(data)
            except msgspec.DecodeError, RecursionError:
                # Fall back to `from_plain`, which accepts more spellings than msgspec, and names
                # the field that is wrong.
                pass
            else:
                if self._cuts.watching:
                    self._cuts.check(data, value)
                return value
        return self.from_plain(loaded_as_written(data))

    def as_packed(self, value: T) -> object:
        """Convert `value` to plain data for MessagePack.

        The conversions are the same as for JSON, except that bytes stay bytes.
        """
        return _plain(self._instance(value), _packed_scalar)

    def as_native(self, value: T) -> object:
        """Convert `value` to plain data for Avro.

        Objects become `Named` dicts. Times, decimals, UUIDs and bytes are left unchanged.
        """
        return _plain(self._instance(value), _native_scalar)

    def verify(
        self, value: T, read: Callable[[bytes], T], data: bytes, *, floats32: bool = False
    ) -> None:
        """Raise `SerializationError` unless `read(data)` returns a value equal to `value`.

        Set `floats32` if the schema has a single-precision field. All floats are then compared at
        that precision.
        """
        try:
            back = read(data)
        except (ValueError, TypeError) as error:
            raise SerializationError(f"{self._name} could not be read back: {error}") from error
        if back != value and (found := _difference(value, back, self._name, floats32)):
            raise SerializationError(found)

    def _as_json(self, value: T) -> object:
        return _plain(value, _json_scalar)

    def _instance(self, value: T) -> T:
        if not isinstance(value, self._classes):
            raise SerializationError(f"{type(value).__name__} is no {self._name}")
        return value


class _ModelShape(Shape[T]):
    """The `Shape` of a pydantic model. It uses pydantic's JSON rules (strict fields, aliases)."""

    def __init__(self, kind: type[T], classes: tuple[type, ...]) -> None:
        super().__init__(kind, classes)
        self._kind.model_rebuild()
        schema = repr(self._kind.__pydantic_core_schema__)
        self._has_digits = "'type': 'decimal'" in schema or "'type': 'any'" in schema

    def from_json(self, data: bytes) -> T:
        """Build a model from JSON text, without losing digits of its decimals."""
        if self._has_digits or b"NaN" in data or b"Infinity" in data or data[:1] != b"{":
            plain = loaded_as_written(data)
            # Pydantic's JSON parser would round long numbers to floats, so avoid it if there are
            # any.
            if self._has_digits and _loses_digits(plain):
                return self.from_plain(plain)
            data = dumped(plain)
        value = cast(T, self._kind.model_validate_json(data))
        if self._cuts.watching:
            self._cuts.check(data, value)
        return value

    def _as_json(self, value: T) -> object:
        return _model_dump(value, "json")


def _loses_digits(plain: Any) -> bool:
    if isinstance(plain, dict | list):
        return any(map(_loses_digits, plain.values() if isinstance(plain, dict) else plain))
    return isinstance(plain, float) and str(plain) != float.__repr__(plain)


def _model_dump(value: Any, mode: str) -> Any:
    return value.model_dump(mode=mode, by_alias=True, warnings=False)


def _plain(value: Any, scalar: Callable[[Any], object], dump: Any = None) -> object:
    """Convert `value` to dicts, lists and scalars, with `scalar` converting each scalar.

    If `value` is inside a pydantic model, `dump` is the matching part of the model's `model_dump`.
    """
    if dump is None and type(value) in (str, int, float, bool, NoneType):
        return value
    if dump is None and is_model(type(value)):
        dump = _model_dump(value, "json" if scalar is _json_scalar else "python")
    data = value if dump is None else dump
    if is_record(type(value)):
        fields = getattr(type(value), "model_fields", {})
        if dump is None:
            data = {name: getattr(value, name) for name in field_names(value)}
        elif not isinstance(dump, dict) or getattr(value, "__pydantic_root_model__", False):
            return _plain(dump, scalar)
        names = {field.serialization_alias or name: name for name, field in fields.items()}
        return Named(
            type(value).__name__,
            {
                key: _child(getattr(value, names.get(key, key), None), each, dump, scalar)
                for key, each in data.items()
            },
        )
    if isinstance(data, Mapping):
        source = value if isinstance(value, Mapping) else {}
        return {
            _key(key, scalar): _child(source.get(key), each, dump, scalar)
            for key, each in data.items()
        }
    if isinstance(data, list | tuple | set | frozenset):
        parallel = isinstance(value, list | tuple) and len(value) == len(data)
        pairs = zip(value if parallel else data, data, strict=True)
        items = [_child(original, each, dump, scalar) for original, each in pairs]
        return _in_order(items) if isinstance(value, set | frozenset) else items
    return _plain(data.value, scalar) if isinstance(data, enum.Enum) else scalar(data)


def _in_order(members: list[Any]) -> list[Any]:
    """Sort the members of a set, whose order would otherwise differ between processes."""
    try:
        return sorted(members)
    except TypeError:
        return sorted(members, key=repr)


def _child(original: Any, each: Any, dump: Any, scalar: Callable[[Any], object]) -> object:
    return _plain(each, scalar) if dump is None or each is None else _plain(original, scalar, each)


def _key(key: Any, scalar: Callable[[Any], object]) -> object:
    if scalar is not _native_scalar:
        return _plain(key, scalar)
    made = _plain(key, _json_scalar)
    return made if isinstance(made, str) else json.dumps(made)


def _json_scalar(value: Any) -> object:
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, _TEXT_IN_JSON):
        return msgspec.to_builtins(value)
    raise SerializationError(f"{type(value).__name__} has no form in JSON")


def _packed_scalar(value: Any) -> object:
    value = _native_scalar(value)
    return value if isinstance(value, bytes) else _json_scalar(value)


def _native_scalar(value: Any) -> object:
    if type(value).__module__.startswith(("pydantic", "ipaddress", "pathlib")):
        # Pydantic models support URLs, IP addresses and paths, which are written as text.
        return str(value)
    return bytes(value) if isinstance(value, bytearray) else value


def _difference(sent: Any, back: Any, path: str, floats32: bool) -> str | None:
    """Describe where and how `back` differs from `sent`, or return None if they are equal.

    The description does not show the values.
    """
    pairs: list[tuple[str, Any, Any]]
    if is_record(type(sent)) and type(back) is type(sent):
        pairs = [(f".{n}", getattr(sent, n), getattr(back, n, None)) for n in field_names(sent)]
    elif isinstance(sent, Mapping) and isinstance(back, Mapping):
        if sent.keys() != back.keys():
            return f"the keys of {path} would be read back changed; declare their type"
        pairs = [("[...]", each, back[key]) for key, each in sent.items()]
    elif isinstance(sent, list | tuple) and type(back) is type(sent) and len(sent) == len(back):
        pairs = [(f"[{at}]", each, back[at]) for at, each in enumerate(sent)]
    elif _same(sent, back, floats32):
        return None
    elif type(sent) is type(back):
        return f"{path} ({type(sent).__name__}) would be read back with another value"
    else:
        return f"{path} is {type(sent).__name__}, but would be read back as {type(back).__name__}"
    found = (_difference(one, other, path + step, floats32) for step, one, other in pairs)
    return next(filter(None, found), None)


def _same(sent: Any, back: Any, floats32: bool) -> bool:
    # NaN is not equal to itself.
    if sent == back or (sent != sent and back != back):
        return True
    if isinstance(sent, datetime.datetime) and isinstance(back, datetime.datetime):
        # During the hour that repeats when the clocks go back, == is false across time zones even
        # for the same instant.
        return bool(sent.tzinfo and back.tzinfo) and not sent - back
    if floats32 and isinstance(sent, float) and isinstance(back, float):
        with suppress(OverflowError):
            return struct.pack("f", sent) == struct.pack("f", back)
    return False
