"""Builds objects from plain data, following the type annotations of their classes.

*Plain data* is the dicts, lists and scalars that a format's decoder returns. A *reader* is a
function that converts plain data to one type.

msgspec parses the scalars. Containers and classes are handled here, because msgspec does not
support unions of untagged classes, which are common in Avro schemas.
"""

import dataclasses
import datetime
import decimal
import enum
import types
import typing
import uuid
from collections import abc
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any, Final, cast

import msgspec

from barnabas.serialization import json_text
from barnabas.serialization.json_text import Number

Reader = Callable[[Any], Any]
UNIONS: Final = (typing.Union, types.UnionType)
_SCALARS: Final = (
    *(datetime.datetime, datetime.date, datetime.time, datetime.timedelta),
    *(decimal.Decimal, uuid.UUID, bytes, bytearray),
)
_COLLECTIONS: Final[dict[object, type]] = {
    **{kind: kind for kind in (list, set, frozenset, tuple)},
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((abc.Set, abc.MutableSet), set),
}
_MAPPINGS: Final = (dict, abc.Mapping, abc.MutableMapping)


class Named(dict[str, Any]):
    """The fields of a record, with the name of its class or its Avro type."""

    __slots__ = ("name",)

    def __init__(self, name: str, fields: Any) -> None:
        super().__init__(fields)
        self.name = name


def is_model(kind: object) -> bool:
    """Whether `kind` is a pydantic model class. The check does not import pydantic."""
    return isinstance(kind, type) and hasattr(kind, "model_validate")


def is_record(kind: object) -> bool:
    """Whether `kind` is a dataclass or a pydantic model, with or without type arguments."""
    kind = typing.get_origin(kind) or kind
    return is_model(kind) or (isinstance(kind, type) and dataclasses.is_dataclass(kind))


def bare(kind: Any) -> Any:
    """Strip wrappers such as `Annotated`, `NewType`, `Final` and aliases from a type."""
    while True:
        wrappers = (typing.Annotated, typing.Final, typing.Required, typing.NotRequired)
        if typing.get_origin(kind) in wrappers:
            kind = typing.get_args(kind)[0]
        elif isinstance(kind, typing.NewType):
            kind = kind.__supertype__
        elif type(kind).__name__ == "TypeAliasType":
            kind = kind.__value__
        elif type(alias := typing.get_origin(kind)).__name__ == "TypeAliasType":
            given = dict(zip(cast(Any, alias).__type_params__, typing.get_args(kind), strict=False))
            kind = bare(alias)
            variables = tuple(given.get(each, Any) for each in getattr(kind, "__parameters__", ()))
            kind = kind[variables] if variables else kind
        else:
            return kind


def members_of(kind: Any) -> list[Any]:
    """Return the bare members of a union and of the unions in it, or else the bare type alone."""
    if typing.get_origin(kind := bare(kind)) not in UNIONS:
        return [kind]
    return [member for each in typing.get_args(kind) for member in members_of(each)]


def _is_scalar(kind: Any) -> bool:
    return all(each in (str, int, float, bool, type(None), *_SCALARS) for each in members_of(kind))


def untyped(plain: Any) -> Any:
    """Read a field of type `Any`, so that its value has only built-in and standard types.

    A `Named` becomes a plain dict. A `Number`, which is a float that remembers its JSON text,
    becomes a plain float or a `Decimal`.
    """
    if isinstance(plain, Number):
        return json_text.float_or_decimal(plain.text)
    if isinstance(plain, dict):
        return {key: untyped(each) for key, each in plain.items()}
    return [untyped(each) for each in plain] if isinstance(plain, list) else plain


class Readers:
    """Builds the reader for a type, and collects facts about the types that it visits.

    A reader raises `ValueError` for data that does not fit its type. `native` says that the data
    comes from Avro, in which times and decimals are already Python objects and records have names.
    """

    def __init__(self, *, native: bool) -> None:
        self._native = native
        self._classes: dict[Any, Reader] = {}
        self.plain_classes = True
        """Whether all classes visited so far can be built without calling their `__init__`."""
        self.has_sets = False
        self.has_times = False
        """Whether any field may be a time or a duration. This is assumed for every pydantic model.
        """
        self.defaults: dict[object, dict[str, object]] = {}
        """The field defaults of each dataclass visited so far, without default factories."""
        self.nested: dict[object, list[str]] = {}
        """For each dataclass, the names of the fields that may contain other objects."""

    def reader(self, kind: Any, bound: dict[Any, Any] | None = None) -> Reader:
        """Return the reader for `kind`. Raises `TypeError` if that type is not supported.

        `bound` maps type variables to their types.
        """
        if type(kind).__name__ == "TypeAliasType":
            return self._class(kind, lambda alias: self.reader(alias.__value__))
        if any(getattr(each, "discriminator", None) for each in getattr(kind, "__metadata__", ())):
            self.plain_classes, self.has_times = False, True
            validate = import_module("pydantic").TypeAdapter(kind).validate_python
            return lambda plain: validate(self._for_pydantic(kind, plain), strict=False)
        kind, bound = bare(kind), bound or {}
        if isinstance(kind, typing.TypeVar):
            return self.reader(bound.get(kind, Any))
        variables = getattr(kind, "__parameters__", ())
        if bound and variables and typing.get_origin(kind) is not None:
            kind = kind[tuple(bound.get(each, Any) for each in variables)]
        origin, inner = typing.get_origin(kind) or kind, typing.get_args(kind)
        if kind is Any or kind is object:
            return untyped
        if origin in UNIONS:
            return self._class(tuple(members_of(kind)), partial(self._union, kind))
        if origin is typing.Literal:
            return _choice(kind, inner)
        if origin is tuple and inner and inner[1:] != (...,):
            return _tuple(kind, [self.reader(each) for each in inner])
        if origin in _COLLECTIONS:
            self.has_sets |= _COLLECTIONS[origin] in (set, frozenset)
            make, item = _COLLECTIONS[origin], self.reader(inner[0] if inner else Any)
            return lambda plain: make(map(item, _of(list, plain, kind)))
        if origin in _MAPPINGS:
            key, value = (self.reader(each) for each in inner or (Any, Any))
            return lambda plain: {
                _key(key, name): value(each) for name, each in _of(dict, plain, kind).items()
            }
        if is_record(kind) or typing.is_typeddict(kind) or hasattr(kind, "_field_defaults"):
            return self._class(kind, self._model if is_model(kind) else self._fields)
        return self._scalar(kind)

    def _scalar(self, kind: Any) -> Reader:
        if kind is str and self._native:
            return lambda plain: str(_of((str, uuid.UUID), plain, str))
        if kind in (str, bool, int, type(None), None):
            wanted = kind or type(None)
            return lambda plain: plain if type(plain) is wanted else _refuse(plain, wanted)
        if kind is float:
            return _float
        if isinstance(kind, type) and issubclass(kind, enum.Enum):
            return kind if issubclass(kind, enum.Flag) else _choice(kind, list(kind))
        if kind in _SCALARS:
            self.has_times |= kind in (datetime.datetime, datetime.time, datetime.timedelta)
            return lambda plain: _parsed(plain, kind)
        raise TypeError(
            f"a field of type {kind!r} cannot be read back: use dataclasses, models, str, int, "
            "float, bool, None, bytes, Decimal, datetime, date, time, timedelta, UUID, enums, "
            "list, set, tuple, dict and unions of these"
        )

    def _class(self, kind: Any, build: Callable[[Any], Reader]) -> Reader:
        if kind not in self._classes:
            # A class, an alias or a union may contain itself. It uses this placeholder while the reader is
            # being built.
            self._classes[kind] = lambda plain: self._classes[kind](plain)
            self._classes[kind] = build(kind)
        return self._classes[kind]

    def _fields(self, kind: Any) -> Reader:
        cls = typing.get_origin(kind) or kind
        bound = dict(zip(getattr(cls, "__parameters__", ()), typing.get_args(kind), strict=False))
        try:
            hints = typing.get_type_hints(cls, localns=_local_names(cls))
        except NameError as error:
            raise TypeError(
                f"the annotations of {cls.__name__} cannot be resolved: {error}"
            ) from None
        late: list[str] = []
        if dataclasses.is_dataclass(cls):
            fields = dataclasses.fields(cls)
            names, late = [f.name for f in fields], [f.name for f in fields if not f.init]
            unset = dataclasses.MISSING
            needed = {f.name for f in fields if f.init and f.default is f.default_factory is unset}
            self.plain_classes &= not late and not hasattr(cls, "__pydantic_validator__")
            self.defaults[cls] = {f.name: f.default for f in fields if f.default is not unset}
            self.nested[cls] = [name for name in names if not _is_scalar(hints.get(name, Any))]
        elif typing.is_typeddict(cls):
            names, needed = list(hints), set(cls.__required_keys__)
        else:
            names, needed = list(cls._fields), set(cls._fields) - set(cls._field_defaults)
        readers = {name: self.reader(hints.get(name, Any), bound) for name in names}

        def read(plain: Any) -> object:
            if isinstance(plain, list) and hasattr(cls, "_fields") and len(plain) <= len(names):
                plain = dict(zip(names, plain, strict=False))
            missing = needed - _of(dict, plain, cls).keys()
            if missing:
                raise ValueError(f"{cls.__name__} lacks {', '.join(sorted(missing))}")
            given = {}
            # Unknown fields in the data are ignored, because they come from a newer writer.
            for name, each in readers.items():
                if name in plain:
                    try:
                        given[name] = each(plain[name])
                    except ValueError as error:
                        raise ValueError(f"{cls.__name__}.{name}: {error}") from None
            afterwards = {name: given.pop(name) for name in late if name in given}
            made = cls(**given)
            for name, value in afterwards.items():
                object.__setattr__(made, name, value)
            return made

        return read

    def _model(self, kind: Any) -> Reader:
        self.plain_classes, self.has_times = False, True
        return lambda plain: kind.model_validate(self._for_pydantic(kind, plain), strict=False)

    def _for_pydantic(self, kind: Any, plain: Any) -> Any:
        """Prepare plain data for pydantic, by building the named records in unions in advance.

        pydantic itself would ignore a record's name, and take the first class that fits.
        """
        kind = bare(kind)
        inner = [bare(each) for each in typing.get_args(kind)]
        # Pydantic converts a float to a Decimal through str(), which keeps a `Number`'s digits.
        if isinstance(plain, Number):
            exact = json_text.float_or_decimal(plain.text)
            return plain if isinstance(exact, float) else exact
        if not isinstance(plain, dict | list):
            return plain
        if typing.get_origin(kind) in UNIONS:
            records = [each for each in inner if is_record(each)]
            if isinstance(plain, Named) and len(records) > 1 and _by_name(records, plain):
                return self.reader(_by_name(records, plain)[0])(plain)
            others = [each for each in inner if each is not type(None)]
            return self._for_pydantic(others[0] if len(others) == 1 else Any, plain)
        if isinstance(plain, list):
            return [self._for_pydantic(inner[0] if inner else Any, each) for each in plain]
        fields = kind.model_fields if is_model(kind) else {}
        hints = {field.alias or name: field.annotation for name, field in fields.items()}
        other = inner[-1] if inner else Any
        return {key: self._for_pydantic(hints.get(key, other), each) for key, each in plain.items()}

    def _union(self, kind: Any, members: Sequence[Any]) -> Reader:
        readers = {member: self.reader(member) for member in members}
        records = [member for member in members if is_record(member)]
        unchanged = {str, int, float, bool, type(None)} & readers.keys()

        def read(plain: Any) -> object:
            if type(plain) in unchanged:
                return plain
            if isinstance(plain, dict) and len(records) > 1:
                found = self._record(records, readers, plain)
                if found is not None:
                    return found
            # Try the member with exactly the data's type first, so 1 stays an int in `float | int`.
            for member in sorted(members, key=lambda member: member is not type(plain)):
                with suppress(ValueError, TypeError):
                    return readers[member](plain)
            real = [member for member in members if member is not type(None)]
            return readers[real[0]](plain) if len(real) == 1 else _refuse(plain, kind)

        return read

    def _record(self, records: list[Any], readers: dict[Any, Reader], plain: Any) -> object:
        """Read a dict as one of the classes in a union. Return None if no class fits.

        The class with the record's name is used if there is one, and otherwise the class whose
        fields fit best.
        """
        if named := _by_name(records, plain):
            return readers[named[0]](plain)
        fits = []
        for record in records:
            with suppress(ValueError, TypeError):
                made = readers[record](plain)
                fits.append((len(plain.keys() ^ set(field_names(made))), made))
        fits.sort(key=lambda fit: fit[0])
        if self._native and len(fits) > 1 and fits[0][0] == fits[1][0]:
            raise ValueError(
                f"the record {getattr(plain, 'name', '')} fits both {type(fits[0][1]).__name__} and "
                f"{type(fits[1][1]).__name__}; name the classes as the schema names its records"
            )
        return fits[0][1] if fits else None


def field_names(value: Any) -> list[str]:
    """Return the names of the fields that are serialized for a dataclass or model instance."""
    if is_model(type(value)):
        fields = type(value).model_fields
        return [*(name for name in fields if not fields[name].exclude), *(value.model_extra or ())]
    return [field.name for field in dataclasses.fields(value)]


def _local_names(cls: type) -> dict[str, Any]:
    """Return the names, other than module globals, that the annotations of `cls` may use.

    These are the class itself and the classes nested in it.
    """
    inner = {name: value for name, value in vars(cls).items() if isinstance(value, type)}
    return {cls.__name__: cls, **inner}


def _by_name(records: list[Any], plain: Any) -> list[Any]:
    name = getattr(plain, "name", "").rpartition(".")[2]
    return [record for record in records if record.__name__ == name]


def _parsed(plain: Any, kind: type) -> object:
    if type(plain) is kind:
        return plain
    if kind is decimal.Decimal and isinstance(plain, str | Number | int) and plain is not True:
        return json_text.decimal(str(plain))
    if kind is bytearray and isinstance(plain, bytes):
        return bytearray(plain)
    if isinstance(plain, str):
        with suppress(ValueError, AttributeError):
            return kind.fromisoformat(plain)  # type: ignore[attr-defined]
        with suppress(msgspec.ValidationError):
            return msgspec.convert(plain, kind)
    return _refuse(plain, kind)


def _float(plain: Any) -> float:
    if isinstance(plain, float) or type(plain) is int:
        with suppress(OverflowError):
            if not isinstance(plain, Number) or abs(plain) != float("inf"):
                return float(plain)
    return float(_refuse(plain, float))


def _choice(kind: Any, members: Sequence[Any]) -> Reader:
    """Return the reader for an enum or a `Literal`."""

    def read(plain: Any) -> object:
        for member in members:
            value = member.value if isinstance(member, enum.Enum) else member
            if value == plain and isinstance(value, bool) == isinstance(plain, bool):
                return member
        return kind(plain) if isinstance(kind, type) else _refuse(plain, kind)

    return read


def _key(read: Reader, key: Any) -> object:
    """Read a key of a mapping.

    JSON and Avro only have string keys, so a key that `read` refuses is parsed as JSON and tried
    again. This recovers keys such as 1 and True.
    """
    try:
        return read(key)
    except ValueError:
        if isinstance(key, str):
            with suppress(ValueError):
                return read(json_text.loaded_as_written(key.encode()))
        raise


def _tuple(kind: Any, readers: list[Reader]) -> Reader:
    def read(plain: Any) -> object:
        if len(_of(list, plain, kind)) != len(readers):
            _refuse(plain, kind)
        return tuple(each(part) for each, part in zip(readers, plain, strict=True))

    return read


def _of(wanted: type | tuple[type, ...], plain: Any, kind: Any) -> Any:
    return plain if isinstance(plain, wanted) else _refuse(plain, kind)


def _refuse(plain: object, kind: Any) -> Any:
    name = kind.__name__ if isinstance(kind, type) else str(kind)
    found = {Number: "float", Named: "dict"}.get(type(plain), type(plain).__name__)
    raise ValueError(f"{found} {str(plain)[:60]!r} is not {name}")
