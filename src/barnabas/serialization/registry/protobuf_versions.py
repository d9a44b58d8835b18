"""Reads a Protobuf message as another version's, without changing a value.

Protobuf identifies a field by its number. Confluent's converter, and ours before 0.8, number a table's
columns by position. A dropped or inserted column then *moves* the later ones to each other's numbers.

For SQL the writer's class parses, so each value keeps its type and each enum value its name. Fields
are matched by name, and a number identifies a renamed field unless the message's fields have moved.
A consumer follows a move only in a schema that Connect has generated (see `protobuf_classes.py`).
"""

import base64
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache, partial
from itertools import starmap
from typing import Any, Final, NamedTuple

from google.protobuf import descriptor_pb2, message_factory
from google.protobuf.descriptor import FieldDescriptor as Field

from barnabas.serialization.registry.protobuf_files import field_parameters
from barnabas.serialization.registry.protobuf_values import (
    Convert,
    Parser,
    field_converter,
    is_repeated,
    map_value,
    message_converter,
    value_converter,
)

Renames = frozenset[tuple[Any, Any]]
"""Each renamed field, as its old and its new descriptor."""
_COMPATIBLE: Final = (
    {Field.TYPE_INT32, Field.TYPE_INT64, Field.TYPE_UINT32, Field.TYPE_UINT64},
    {Field.TYPE_SINT32, Field.TYPE_SINT64},
    {Field.TYPE_STRING, Field.TYPE_BYTES},
)
_WELL_KNOWN: Final = ("google.", "confluent.")
_GENERATED: Final = re.compile(r"(.*\.)?ConnectDefault\d+|(\w+\.){2,}(?!v\d)\w+\.(Key|Value)")
"""The names of Connect's unnamed structs, and of a captured table's `prefix.schema.table.Value`."""


class Pair(NamedTuple):
    """A field in both versions. `old` is None if it was added, and `new` is `old` if it was removed
    or has a conflicting type.
    """

    name: str
    old: Any
    new: Any


def pairs(old: Any, new: Any, renamed: Renames) -> list[Pair]:
    """Match the fields of two versions of a message. Those of the newer one come first."""
    sources = {b: a for a, b in renamed if (a.containing_type, b.containing_type) == (old, new)}
    left, found = {f.name: f for f in old.fields if f not in sources.values()}, []
    for field in new.fields:
        before = sources.get(field) or left.pop(field.name, None)
        is_read = before is None or (
            _reads(before, field)
            and (before.number == field.number or is_repeated(before) == is_repeated(field))
        )
        found.append(Pair(field.name, before, field if is_read else before))
    return found + [
        Pair(f"{name}_{field.number}" if name in new.fields_by_name else name, field, field)
        for name, field in left.items()
    ]


def renames(old: Any, new: Any, between: Iterable[Any]) -> Renames:
    """Return the fields that have a new name, and have kept their number in all versions `between`."""
    found = {
        (field, other)
        for field, theirs in _numbered(old, new).items()
        if (other := theirs.fields_by_number[field.number]).name != field.name
        and _reads(field, other)
        and (
            (namesake := field.containing_type.fields_by_name.get(other.name)) is None
            or _is_retired(theirs, namesake.number)
        )
    }
    for kept in map(partial(_numbered, old), between if found else ()):
        found = {(a, b) for a, b in found if a in kept and _has_place(kept[a], b)}
    return frozenset(found)


def _has_place(message: Any, field: Any) -> bool:
    """Whether a version has no other field with this name, unless that has been retired since."""
    other = message.fields_by_name.get(field.name, field)
    return other.number == field.number or _is_retired(field.containing_type, other.number)


@lru_cache(maxsize=1024)
def is_generated(file: Any) -> bool:
    """Whether a schema shows that a converter of Connect has generated it."""
    if len(file.message_types_by_name) != 1:
        return False
    [top] = file.message_types_by_name.values()
    is_event = top.name == "Envelope" and {"before", "after", "op"} <= set(top.fields_by_name)
    return bool(is_event or _GENERATED.fullmatch(top.full_name)) or any(
        field.json_name.startswith("decimal_scale_") or "connect.name" in field_parameters(field)
        for field in top.fields
    )


@lru_cache(maxsize=1024)
def moves(old: Any, new: Any) -> dict[Any, Any]:
    """Map each field that can't be read by its number to the field that takes its value, or None."""
    if _has_moved(old, new):
        first = min(min(a.number, b.number) for a, b in _renumbered(old, new))
        moved = {f: new.fields_by_name.get(f.name) for f in old.fields if f.number >= first}
    else:
        moved = {}
    return {
        field: other
        for field in old.fields
        if field.message_type and (other := new.fields_by_number.get(field.number))
        if other.message_type
        and any(starmap(_has_moved, _messages(field.message_type, other.message_type)))
    } | moved


def copy_by_name(source: Any, target: Any) -> None:
    """Fill `target` from `source`, which is used up. Raises `ValueError` if a value doesn't fit."""
    target.SetInParent()
    targets = moves(source.DESCRIPTOR, target.DESCRIPTOR)
    for old, value in source.ListFields():
        if (new := targets.get(old)) is not None:
            try:
                _assign(target, old, new, value)
            except (TypeError, ValueError) as error:
                raise ValueError(f"{old.full_name} has moved, but {error}") from None
        if old in targets:
            source.ClearField(old.name)
    target.MergeFromString(source.SerializePartialToString())


def _assign(target: Any, old: Any, new: Any, value: Any) -> None:
    if not _reads(old, new):
        raise ValueError("its type has changed")
    held, item = getattr(target, new.name), map_value(old)
    values = value if is_repeated(old) else [value]
    if item and item.message_type:
        for key in value:
            copy_by_name(value[key], held[key])
    elif item:
        held.update(value)
    elif old.message_type:
        for each in values:
            copy_by_name(each, held.add() if is_repeated(new) else held)
    elif is_repeated(new):
        held.extend(values)
    else:
        setattr(target, new.name, value)


def _numbered(old: Any, new: Any) -> dict[Any, Any]:
    """Return the fields whose numbers still identify them, each with its message's new version."""
    stable = (each for each in _messages(old, new) if not _has_moved(*each))
    return {f: b for a, b in stable for f in a.fields if f.number in b.fields_by_number}


def _has_moved(old: Any, new: Any) -> bool:
    """Whether a name has another number, and reading by number would confuse it with another field.

    Protobuf allows an author to give a name to a new field. That is what has happened if one of the
    two numbers is retired, or if the types fit better by number than by name.
    """
    for a, b in _renumbered(old, new):
        numbers = a.number, b.number
        shared = [n for n in numbers if n in old.fields_by_number and n in new.fields_by_number]
        if shared and is_generated(old.file):
            return True
        by_number = (_difference(old.fields_by_number[n], new.fields_by_number[n]) for n in shared)
        is_retired = _is_retired(new, a.number) or _is_retired(old, b.number)
        if not is_retired and _difference(a, b) <= max(by_number, default=-1):
            return True
    return False


def _renumbered(old: Any, new: Any) -> list[tuple[Any, Any]]:
    twins = ((f, new.fields_by_name[f.name]) for f in old.fields if f.name in new.fields_by_name)
    return [(a, b) for a, b in twins if a.number != b.number]


def _is_retired(message: Any, number: int) -> bool:
    """Whether a number is deprecated, reserved or skipped."""
    if field := message.fields_by_number.get(number):
        return bool(field.GetOptions().deprecated)
    message.CopyToProto(proto := descriptor_pb2.DescriptorProto())
    is_reserved = any(each.start <= number < each.end for each in proto.reserved_range)
    return is_reserved or number < max(message.fields_by_number, default=0)


def _difference(old: Any, new: Any) -> int:
    """Return 0 for fields of the same type, 1 if one type can read the other, and otherwise 2."""

    def kind(field: Any) -> object:
        if map_value(field):
            return list(map(kind, field.message_type.fields))
        named = field.message_type or field.enum_type
        return field.type, is_repeated(field), named and named.name

    return 0 if kind(old) == kind(new) else 1 if _reads(old, new) or _reads(new, old) else 2


def _messages(old: Any, new: Any) -> list[tuple[Any, Any]]:
    found = [(old, new)]
    for ours, theirs in found:
        for field in ours.fields:
            twin = theirs.fields_by_name.get(field.name) or theirs.fields_by_number.get(
                field.number
            )
            if (
                all(inner := (field.message_type, twin and twin.message_type))
                and inner not in found
            ):
                found.append(inner)
    return found


def _reads(old: Any, new: Any) -> bool:
    if map_value(old) or map_value(new):
        entries = (each.message_type.fields for each in (old, new))
        return bool(map_value(old) and map_value(new)) and all(map(_reads, *entries))
    if is_repeated(old) and not is_repeated(new):
        return False
    if old.message_type and new.message_type:
        names = {old.message_type.full_name, new.message_type.full_name}
        return len(names) == 1 or not any(each.startswith(_WELL_KNOWN) for each in names)
    return old.type == new.type or any({old.type, new.type} <= each for each in _COMPATIBLE)


@lru_cache(maxsize=256)
def reader(
    old: Any, new: Any, renamed: Renames, fields: frozenset[str] | None
) -> Callable[[bytes, int], Any]:
    """As `protobuf_values.reader`, for messages of `old` that become values of `new`."""
    return Parser(old, _message(old, new, renamed, fields))


@lru_cache(maxsize=1024)
def _message(old: Any, new: Any, renamed: Renames, fields: frozenset[str] | None = None) -> Convert:
    if old.full_name.startswith(_WELL_KNOWN):
        return message_converter(old)
    blank, defaults, steps = message_factory.GetMessageClass(new)(), {}, []
    for name, before, now in pairs(old, new, renamed):
        if fields is not None and name not in fields:
            continue
        if before is not None:
            steps.append((name, before.name, before.has_presence, _field(before, now, renamed)))
        if not (before or now).has_presence:  # This also puts the fields in the new order.
            to = field_converter(now, str) or _unchanged
            defaults[name] = None if before else to(getattr(blank, name))

    def convert(message: Any) -> object:
        found = defaults.copy()
        for name, source, has_presence, to in steps:
            if not has_presence or message.HasField(source):
                found[name] = to(getattr(message, source))
        if old.extension_ranges:
            found |= {n: v for n, v in message_converter(old)(message).items() if n[0] == "["}
        return found

    return convert


def _field(old: Any, new: Any, renamed: Renames) -> Convert:
    to = field_converter(old, str, partial(_value, map_value(new) or new, renamed)) or _unchanged
    if is_repeated(new) and not is_repeated(old):
        return lambda value: [to(value)] if value or old.has_presence else []
    return to


def _value(new: Any, renamed: Renames, old: Any, long: Convert | None) -> Convert | None:
    if old.message_type:
        return lambda message: _message(old.message_type, new.message_type, renamed)(message)
    is_text = (old.type, new.type) == (Field.TYPE_BYTES, Field.TYPE_STRING)
    return _text if is_text else value_converter(old, long)


def _text(data: bytes) -> str:
    with suppress(UnicodeDecodeError):
        return data.decode()
    return base64.b64encode(data).decode()


def _unchanged(value: Any) -> Any:
    return value
