"""Decides how a consumer's Protobuf class reads the message that a record names.

A class reads only its own type, and reads it by number, as every Protobuf library does. Connect's
generated schemas are the one exception: their messages are not named by a person, and converters
that number columns by position move them. `protobuf_versions.py` says which schemas show that origin.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from google.protobuf import message_factory

from barnabas.serialization.registry.any_format import message_at
from barnabas.serialization.registry.protobuf_versions import copy_by_name, is_generated, moves


def class_parser(
    file: Any, schema_id: int | str, path: tuple[int, ...], kind: Any
) -> Callable[[bytes], Any]:
    """Return the function that parses the message at `path` of a schema's `file` as `kind`.

    Raises `ValueError` if that message is another type.
    """
    if not file.message_types_by_name:  # The file only exports what it imports.
        return kind.FromString  # type: ignore[no-any-return]
    old, new = message_at(file, path), kind.DESCRIPTOR
    if old.GetOptions().map_entry:  # The writer has not counted these types in its indexes.
        old = namesake(file, new) or old
    if not _is_same_type(old, new):
        raise ValueError(
            f"the record is a {old.full_name} of schema {schema_id}, not a {new.full_name}; read "
            "it with its own class, or pass None as the registry to read every record as this one"
        )
    if not (is_generated(file) and moves(old, new)):
        return kind.FromString  # type: ignore[no-any-return]
    return partial(_by_name, message_factory.GetMessageClass(old), schema_id, kind)


def namesake(file: Any, message: Any) -> Any:
    """Return the message of `file` that has the name of `message`, in any package, or None."""
    with suppress(KeyError):
        found = file.pool.FindMessageTypeByName(f"{file.package}.{_name(message)}".lstrip("."))
        return found if found.file is file else None
    return None


def _is_same_type(old: Any, new: Any) -> bool:
    """A message of another name counts as renamed only if nothing else tells the two apart."""
    if _name(old) == _name(new):
        return True
    if namesake(old.file, new) or namesake(new.file, old):
        return False
    ours, theirs = ({(f.number, f.name, f.type) for f in each.fields} for each in (old, new))
    return ours == theirs or (is_generated(old.file) and not is_generated(new.file))


def _name(message: Any) -> str:
    return str(message.full_name.removeprefix(f"{message.file.package}."))


def _by_name(writer: Any, schema_id: int | str, kind: Any, data: bytes) -> Any:
    try:
        copy_by_name(writer.FromString(data), found := kind())
    except ValueError as error:
        name = _name(kind.DESCRIPTOR)
        raise ValueError(f"schema {schema_id} and the class {name} differ: {error}") from None
    return found
