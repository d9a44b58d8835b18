"""Checks whether one Protobuf schema can read the data of another.

Messages are matched by name, and their fields by number.
"""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from typing import Any, Final

from google.protobuf.descriptor_pb2 import FeatureSet, FieldDescriptorProto

from barnabas.registry.formats.protobuf_text import oneof_of, scalar_name
from barnabas.registry.formats.source import LENIENT_ALLOWS, Problem

_SAME_ENCODING: Final = (
    {"int32", "int64", "uint32", "uint64", "bool", "enum"},
    {"sint32", "sint64"},
    {"string", "bytes"},
    {"fixed32", "sfixed32"},
    {"fixed64", "sfixed64"},
)
_WIDER: Final = {
    "bool": ("int32", "int64", "uint32", "uint64", "enum"),
    "enum": ("int32", "int64"),
    "int32": ("int64", "enum"),
    "uint32": ("int64", "uint64"),
    "sint32": ("sint64",),
    "string": ("bytes",),
}
"""For each type, the others with the same encoding that hold all of its values."""
_MESSAGES: Final = ("message", "group")


class Comparison:
    """One comparison of a reader's schema with a writer's.

    Each side is given as a list of FileDescriptorProtos: the imports, and then the schema itself.
    """

    def __init__(self, reader: Sequence[Any], writer: Sequence[Any], lenient: bool) -> None:
        self._lenient = lenient
        self._closed, self._enums = dict(_enums(reader)), dict(_enums(writer))
        reader, writer = _as_encoded(reader), _as_encoded(writer)
        self._reader, self._writer = reader[-1], writer[-1]
        self._offered = _offered(writer)
        self._read = {name: each for file in reader for name, each in _messages(file)}
        self._written = {name: each for file in writer for name, each in _messages(file)}
        self._pending: list[tuple[str, str]] = []

    def problems(self) -> Iterator[Problem]:
        """Yield the reasons why the reader can't read all of the writer's messages."""
        if self._reader.package != self._writer.package:
            detail = (
                f"'{self._reader.package}' in the reader, '{self._writer.package}' in the writer"
            )
            yield Problem("PACKAGE_CHANGED", "the package", detail)
            return
        for name, message in self._offered:
            if message.options.map_entry:
                continue
            if name in self._read:
                self._pending.append((name, name))
            else:
                yield Problem("MESSAGE_REMOVED", name[1:], "the reader does not have this message")
        seen = set()
        # `_field` appends the message types of fields to this list, including imported types.
        for pair in self._pending:
            if pair not in seen:
                seen.add(pair)
                yield from self._message(self._read[pair[0]], self._written[pair[1]], pair[1][1:])

    def _message(self, reader: Any, writer: Any, path: str) -> Iterator[Problem]:
        read, written = ({each.number: each for each in side.field} for side in (reader, writer))
        for number in sorted(read.keys() | written.keys()):
            mine, theirs = read.get(number), written.get(number)
            place = f"{path}.{(theirs or read[number]).name} (field {number})"
            if mine is not None and _is_required(mine) and not (theirs and _is_required(theirs)):
                detail = "the reader requires this field, and the writer does not"
                yield Problem("REQUIRED_FIELD_ADDED", place, detail)
            elif mine is None and _is_required(theirs):
                detail = "the writer requires this field, and the reader does not have it"
                yield Problem("REQUIRED_FIELD_REMOVED", place, detail)
            elif mine is not None and theirs is not None:
                yield from self._field(mine, theirs, place)
        yield from _oneofs(reader, writer, path)

    def _field(self, reader: Any, writer: Any, place: str) -> Iterator[Problem]:
        mine, theirs = scalar_name(reader), scalar_name(writer)
        detail = f"the reader has {_type_of(reader)}, and the writer has {_type_of(writer)}"
        is_cut = writer.label == FieldDescriptorProto.LABEL_REPEATED != reader.label
        if is_cut and mine in ("string", "bytes", *_MESSAGES) and not self._lenient:
            text = f"it is repeated only in the writer, so values are lost. {LENIENT_ALLOWS}"
            yield Problem("FIELD_LABEL_CHANGED", place, text)
        if mine in _MESSAGES or theirs in _MESSAGES:
            if mine != theirs:
                yield Problem("FIELD_KIND_CHANGED", place, detail)
            elif reader.type_name.rpartition(".")[2] == writer.type_name.rpartition(".")[2] or (
                self._read[reader.type_name].options.map_entry
                or self._written[writer.type_name].options.map_entry
            ):
                self._pending.append((reader.type_name, writer.type_name))
            else:
                yield Problem("FIELD_NAMED_TYPE_CHANGED", place, detail)
        elif mine != theirs and not any({mine, theirs} <= each for each in _SAME_ENCODING):
            yield Problem("FIELD_SCALAR_KIND_CHANGED", place, detail)
        elif mine not in (theirs, *_WIDER.get(theirs, ())) and not self._lenient:
            why = "which may not be UTF-8" if mine == "string" else "whose values may not fit"
            yield Problem("FIELD_SCALAR_KIND_CHANGED", place, f"{detail}, {why}. {LENIENT_ALLOWS}")
        elif _is_required(reader) and self._lacks_values(reader, writer):
            detail = "the reader requires this field, and its enum lacks values of the writer"
            yield Problem("REQUIRED_ENUM_NARROWED", place, detail)
        elif mine not in ("string", "bytes") and reader.label != writer.label:
            # A reader with a repeated field accepts a single number, but a reader with a singular
            # field drops a packed list.
            is_implicit = (
                self._writer.syntax in ("proto3", "editions") and not writer.proto3_optional
            )
            if writer.label != FieldDescriptorProto.LABEL_OPTIONAL or not is_implicit:
                labels = (
                    FieldDescriptorProto.Label.Name(f.label)[6:].lower() for f in (reader, writer)
                )
                detail = "it is {} in the reader, and {} in the writer".format(*labels)
                yield Problem("FIELD_NUMERIC_LABEL_CHANGED", place, detail)

    def _lacks_values(self, reader: Any, writer: Any) -> bool:
        """Whether the reader's field is a closed enum that lacks a number which the writer may
        send.

        A closed enum treats an unknown number as a missing field.
        """
        known, written = self._closed.get(reader.type_name), self._enums.get(writer.type_name)
        return known is not None and (written is None or not written <= known)


def _enums(files: Sequence[Any]) -> Iterator[tuple[str, set[int]]]:
    """Yield the full name and the numbers of each enum that may be closed (all but proto3's)."""
    for file in (each for each in files if each.syntax != "proto3"):
        for name, scope in ((f".{file.package}" if file.package else "", file), *_messages(file)):
            for enum in scope.enum_type:
                yield f"{name}.{enum.name}", {each.number for each in enum.value}


def _as_encoded(files: Sequence[Any]) -> list[Any]:
    """Return copies of the files that describe their fields as they are encoded.

    Extensions become fields of the messages that they extend, and delimited message fields become
    groups.
    """
    copies = [deepcopy(each) for each in files]
    messages = {name: each for file in copies for name, each in _messages(file)}
    for file in copies:
        own = [each for _, each in _messages(file) if not each.options.map_entry]
        extensions = [each for scope in (file, *own) for each in scope.extension]
        for field in (*extensions, *(each for message in own for each in message.field)):
            encodings = (each.options.features.message_encoding for each in (field, file))
            if (
                field.type == FieldDescriptorProto.TYPE_MESSAGE
                and next(filter(None, encodings), None) == FeatureSet.DELIMITED
                and not messages[field.type_name].options.map_entry
            ):
                field.type = FieldDescriptorProto.TYPE_GROUP
        for field in extensions:
            messages[field.extendee].field.append(field)
    return copies


def _offered(files: Sequence[Any]) -> list[tuple[str, Any]]:
    """Return the messages that the schema, which is the last file, defines.

    A file without messages stands for the files that it re-exports with `import public`.
    """
    imports = {each.name: each for each in files[:-1]}
    pending = [files[-1]]
    found: list[tuple[str, Any]] = []
    for file in pending:
        found += _messages(file)
        if not file.message_type:
            names = (file.dependency[index] for index in file.public_dependency)
            pending += [imports.pop(name) for name in names if name in imports]
    return found


def _oneofs(reader: Any, writer: Any, path: str) -> Iterator[Problem]:
    read, written = ({f.number: oneof_of(side, f) for f in side.field} for side in (reader, writer))
    names = {each.number: each.name for each in writer.field}
    kept, existing = set(read.values()) - {None}, set(written.values()) - {None}
    # A oneof that the reader has renamed also counts as kept.
    kept |= {name for number, name in written.items() if name and read.get(number)}
    origins: dict[str, set[object]] = {}
    for number, before in written.items():
        place, after = f"{path}.{names[number]} (field {number})", read.get(number)
        if before in kept and number not in read:
            detail = f"the reader does not have this field of the oneof '{before}'"
            yield Problem("ONEOF_FIELD_REMOVED", place, detail)
        elif after in existing and after != before:
            detail = f"the writer can set it together with a field of the oneof '{after}'"
            yield Problem("FIELD_MOVED_TO_EXISTING_ONEOF", place, detail)
        elif after is not None:
            origins.setdefault(after, set()).add(before or number)
    for name, groups in origins.items():
        if len(groups) > 1:
            detail = "the writer can set several of its fields at once"
            yield Problem("MULTIPLE_FIELDS_MOVED_TO_ONEOF", f"{path}.{name}", detail)


def _type_of(field: Any) -> str:
    name = str(field.type_name[1:]) or scalar_name(field)
    return f"{name} (delimited)" if field.type == FieldDescriptorProto.TYPE_GROUP else name


def _is_required(field: Any) -> bool:
    return bool(
        field.label == FieldDescriptorProto.LABEL_REQUIRED
        or field.options.features.field_presence == FeatureSet.LEGACY_REQUIRED
    )


def _messages(file: Any) -> Iterator[tuple[str, Any]]:
    """Yield each message of a file, including nested ones, with its full name (`.pkg.Name`)."""
    pending = [(f".{file.package}" if file.package else "", each) for each in file.message_type]
    for scope, message in pending:
        yield f"{scope}.{message.name}", message
        pending += [(f"{scope}.{message.name}", each) for each in message.nested_type]
