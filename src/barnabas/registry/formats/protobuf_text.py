"""Prints a FileDescriptorProto as .proto text, in the layout that Confluent's registry returns."""

import re
from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeAlias

from google.protobuf import descriptor_pb2, message_factory, text_encoding, text_format

_Field: Final = descriptor_pb2.FieldDescriptorProto
_MAX_FIELD: Final = 536_870_911
_MAX_ENUM: Final = 2**31 - 1
_Path: TypeAlias = tuple[int, ...]
"""The path of an element in SourceCodeInfo: field numbers of descriptor.proto, and list indexes."""


def scalar_name(field: Any) -> str:
    """Return the kind of a field's type, such as `int32`, `string`, `enum` or `message`."""
    return str(_Field.Type.Name(field.type)).removeprefix("TYPE_").lower()


def json_name(name: str) -> str:
    """The default JSON name of a field."""
    return re.sub("_+(.?)", lambda match: match[1].upper(), name)


def oneof_of(message: Any, field: Any) -> str | None:
    """Return the name of a field's oneof, or None.

    The synthetic oneof of a proto3 `optional` field does not count.
    """
    if not field.HasField("oneof_index") or field.proto3_optional:
        return None
    return str(message.oneof_decl[field.oneof_index].name)


class Printer:
    """Prints one file as .proto text.

    `pool` holds the file and its imports, which define the custom options. `written` is the text
    that was compiled. If it is given, type names are spelled as in that text, and otherwise they
    are full names.

    Records identify their message by its position in the file, so printing must not change the
    position of any nested message. Each map field has an *entry type*, a nested message that protoc
    generates for it, which takes a position too. Where printing `map<K, V>` would change a
    position, the entry type is written out as a message instead.

    Java's deserializer counts only the entry types that are written out. The argument
    `entries_count` is True if the file came from a serializer that counts all entry types. In that
    case, entry types are written out whenever one of them comes before a message.
    """

    def __init__(
        self,
        file: Any,
        pool: Any,
        *,
        written: str = "",
        sort: bool = False,
        entries_count: bool = False,
    ) -> None:
        self._file, self._pool, self._sort = file, pool, sort
        self._entries_count = entries_count
        self._lines = [each.expandtabs(8) for each in written.encode().split(b"\n")]
        places = file.source_code_info.location if written else ()
        self._spans = {tuple(each.path): list(each.span) for each in places}

    def text(self) -> str:
        """Return the .proto text of the file."""
        file = self._file
        head = [f'syntax = "{file.syntax or "proto2"}";']
        if file.syntax == "editions":
            head = [f'edition = "{descriptor_pb2.Edition.Name(file.edition).split("_", 1)[1]}";']
        head += [f"package {file.package};"] if file.package else []
        kinds = dict.fromkeys(file.public_dependency, "public ")
        kinds |= dict.fromkeys(file.weak_dependency, "weak ")
        imports = [f"import {kinds.get(i, '')}{_quoted(n)};" for i, n in enumerate(file.dependency)]
        imports += [f"import option {_quoted(n)};" for n in getattr(file, "option_dependency", ())]
        scope = _Scope(file, f".{file.package}" if file.package else "", (), is_file=True)
        sections = _sections(
            head,
            sorted(imports) if self._sort else imports,
            self._option_lines(file),
            self._types(scope),
            self._extensions(scope),
            [line for i, each in enumerate(file.service) for line in self._service(each, (6, i))],
        )
        return "\n".join(sections) + "\n"

    def _types(self, scope: _Scope) -> list[str]:
        fields = [*scope.owner.extension, *(() if scope.is_file else scope.owner.field)]
        groups = {each.type_name for each in fields if self._is_group(each)}
        lines = []
        for name, inner in scope.messages.items():
            if (scope.writes_entries or not inner.owner.options.map_entry) and name not in groups:
                lines += _block(f"message {inner.owner.name}", self._message(inner))
        return lines + [line for each in scope.owner.enum_type for line in self._enum(each)]

    def _message(self, scope: _Scope) -> list[str]:
        message = scope.owner
        fields = list(enumerate(message.field))
        groups = {each.type_name for each in message.field if self._is_group(each)}
        by_field = [s.owner.options.map_entry or n in groups for n, s in scope.messages.items()]
        fields_first = by_field == sorted(by_field, reverse=True)
        if by_field != sorted(by_field):
            scope.writes_entries = (self._entries_count and not groups) or not fields_first
        if self._sort:
            fields.sort(key=lambda each: each[1].number)
        grouped: dict[str | None, list[str]] = {None: []}
        for index, field in fields:
            oneof = oneof_of(message, field)
            lines = self._field(field, scope, (*scope.path, 2, index), in_oneof=oneof is not None)
            grouped.setdefault(oneof, []).extend(lines)
        declared = {each.name: each for each in message.oneof_decl}
        oneofs = [
            line
            for name, lines in grouped.items()
            if name is not None
            for line in _block(
                f"oneof {name}", _sections(self._option_lines(declared[name]), lines)
            )
        ]
        ranges = [
            f"extensions {_range(each.start, each.end - 1, _MAX_FIELD)}{self._inline(each)};"
            for each in message.extension_range
        ]
        own, types = _sections(grouped[None], oneofs, ranges), self._types(scope)
        return _sections(
            self._reserved(message, 1, _MAX_FIELD),
            self._option_lines(message),
            *((own, types) if fields_first or scope.writes_entries else (types, own)),
            self._extensions(scope),
        )

    def _is_group(self, field: Any) -> bool:
        return bool(field.type == _Field.TYPE_GROUP and self._file.syntax != "editions")

    def _field(self, field: Any, scope: _Scope, path: _Path, *, in_oneof: bool) -> list[str]:
        inner, label = scope.messages.get(field.type_name), ""
        if field.label == _Field.LABEL_REPEATED:
            label = "repeated "
        elif field.proto3_optional or (self._file.syntax in ("", "proto2") and not in_oneof):
            label = "required " if field.label == _Field.LABEL_REQUIRED else "optional "
        kind = self._type(field, (*path, 6))
        if inner is not None and inner.owner.options.map_entry and not scope.writes_entries:
            key, value = inner.owner.field
            label, kind = "", f"map<{scalar_name(key)}, {self._type(value, (*path, 6))}>"
        extra = []
        if field.HasField("default_value"):
            default = field.default_value
            quoted = {"string": _quoted(default), "bytes": f'"{default}"'}
            extra.append(f"default = {quoted.get(scalar_name(field), _without_plus(default))}")
        if field.json_name not in ("", json_name(field.name)) and not field.extendee:
            extra.append(f"json_name = {_quoted(field.json_name)}")
        tail = f" = {field.number}{self._inline(field, extra)}"
        if inner is not None and self._is_group(field):
            return _block(f"{label}group {inner.owner.name}{tail}", self._message(inner))
        return [f"{label}{kind} {field.name}{tail};"]

    def _type(self, field: Any, path: _Path) -> str:
        return self._spelled(field.type_name, path) if field.type_name else scalar_name(field)

    def _spelled(self, full: str, path: _Path) -> str:
        span = self._spans.get(path, ())
        if len(span) != 3:
            return full
        written = self._lines[span[0]][span[1] : span[2]].decode(errors="replace")
        # For `map<K, V>`, the source text has both types, so take the one after the comma.
        name = written.rpartition(",")[2].strip(" >")
        return name if name and full.endswith(f".{name.removeprefix('.')}") else full

    def _extensions(self, scope: _Scope) -> list[str]:
        grouped: dict[str, list[str]] = {}
        for index, field in enumerate(scope.owner.extension):
            path = (*scope.path, 7 if scope.is_file else 6, index)
            lines = grouped.setdefault(self._spelled(field.extendee, (*path, 2)), [])
            lines += self._field(field, scope, path, in_oneof=False)
        return [line for name, lines in grouped.items() for line in _block(f"extend {name}", lines)]

    def _enum(self, enum: Any) -> list[str]:
        values = list(enum.value)
        if self._sort:  # the first value is the default, so it stays first
            values[1:] = sorted(values[1:], key=lambda each: each.number)
        lines = [f"{each.name} = {each.number}{self._inline(each)};" for each in values]
        body = _sections(self._reserved(enum, 0, _MAX_ENUM), self._option_lines(enum), lines)
        return _block(f"enum {enum.name}", body)

    def _reserved(self, owner: Any, excess: int, most: int) -> list[str]:
        """Return the `reserved` statements of a message or an enum.

        `excess` is 1 if the descriptor's ranges exclude their end, as a message's do, and otherwise
        0. `most` is the number that is printed as `max`.
        """
        ranges = [(each.start, each.end - excess) for each in owner.reserved_range]
        names = list(owner.reserved_name)
        if self._sort:
            ranges, names = sorted(ranges), sorted(names)
        names = names if self._file.syntax == "editions" else [_quoted(each) for each in names]
        lists = ([_range(*each, most) for each in ranges], names)
        return [f"reserved {', '.join(each)};" for each in lists if each]

    def _service(self, service: Any, path: _Path) -> list[str]:
        lines = []
        for index, method in enumerate(service.method):
            takes = self._spelled(method.input_type, (*path, 2, index, 2))
            gives = self._spelled(method.output_type, (*path, 2, index, 3))
            head = (
                f"rpc {method.name} ({'stream ' * method.client_streaming}{takes}) "
                f"returns ({'stream ' * method.server_streaming}{gives})"
            )
            options = self._option_lines(method)
            lines += _block(head, options) if options else [f"{head};"]
        return _block(f"service {service.name}", _sections(self._option_lines(service), lines))

    def _option_lines(self, owner: Any) -> list[str]:
        return [f"option {each};" for each in self._options(owner)]

    def _inline(self, owner: Any, extra: Sequence[str] = ()) -> str:
        options = [*extra, *self._options(owner)]
        return f" [{', '.join(options)}]" if options else ""

    def _options(self, owner: Any) -> list[str]:
        """Return the options of a descriptor as sorted `name = value` strings.

        The options are parsed again with the file's pool, because custom options are unknown fields
        without it.
        """
        if not owner.HasField("options"):
            return []
        kind = self._pool.FindMessageTypeByName(owner.options.DESCRIPTOR.full_name)
        options = message_factory.GetMessageClass(kind).FromString(
            owner.options.SerializeToString()
        )
        printed = []
        for field, value in options.ListFields():
            name = f"({field.full_name})" if field.is_extension else field.name
            if field.is_extension and self._is_shadowed(field.full_name):
                name = f"(.{field.full_name})"
            is_list = hasattr(value, "append") and not hasattr(value, "ListFields")
            printed += [
                f"{name} = {_value(field, each)}" for each in (value if is_list else [value])
            ]
        return sorted(printed, key=lambda each: each.partition(" ")[0])

    def _is_shadowed(self, full_name: str) -> bool:
        """Whether an option's name needs a leading dot, because part of the package would hide it.

        protoc resolves the first component of a name starting from the innermost package. In the
        package `a.b`, for example, it would take `b.option` to mean `a.b.option`.
        """
        return full_name.partition(".")[0] in self._file.package.split(".")[1:]


class _Scope:
    """A file or a message, as a container of messages.

    `messages` has the messages that are defined directly in it, by full name.
    """

    def __init__(self, owner: Any, name: str, path: _Path, *, is_file: bool = False) -> None:
        self.owner, self.path, self.is_file = owner, path, is_file
        self.messages: dict[str, _Scope] = {}
        self.writes_entries = False
        """Whether maps in this scope are printed as repeated fields with explicit entry types."""
        number, inner = (4, owner.message_type) if is_file else (3, owner.nested_type)
        for index, each in enumerate(inner):
            full = f"{name}.{each.name}"
            self.messages[full] = _Scope(each, full, (*path, number, index))


def _value(field: Any, value: Any) -> str:
    if field.message_type is not None:
        text = text_format.MessageToString(value, as_one_line=True, as_utf8=True)
        return f"{{ {_without_plus(text)} }}"
    if field.enum_type is not None:
        return str(field.enum_type.values_by_number[value].name)
    if isinstance(value, str | bytes):
        return _quoted(value)
    return _without_plus(str(value).lower())


def _without_plus(text: str) -> str:
    """Remove the plus signs from exponents (`1e+5`), because Java's parser can't read them."""
    return re.sub(r'("(?:[^"\\]|\\.)*+")|(?<=\de)\+', lambda found: found[1] or "", text)


def _quoted(text: str | bytes) -> str:
    return f'"{text_encoding.CEscape(text, as_utf8=isinstance(text, str))}"'


def _range(first: int, last: int, most: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last >= most else last}"


def _block(head: str, body: Sequence[str]) -> list[str]:
    if not body:
        return [f"{head} {{}}"]
    return [f"{head} {{", *(f"  {line}" if line else "" for line in body), "}"]


def _sections(*sections: Iterable[str]) -> list[str]:
    """Join the non-empty sections into one list of lines, with an empty line between them."""
    return [line for each in sections if each for line in ("", *each)][1:]
