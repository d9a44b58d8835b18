"""Parses Protobuf schemas by compiling them with protoc.

An import must name one of the schema's references or a well-known file. It is never opened as a
path.
"""

import base64
import re
from collections.abc import Callable
from functools import cache, cached_property
from importlib.resources import files
from typing import Any, Final, Self

from google.protobuf import descriptor_pb2, descriptor_pool
from google.protobuf.message import DecodeError

from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import protobuf_dialect as dialect
from barnabas.registry.formats import protoc
from barnabas.registry.formats.protobuf_compatibility import Comparison
from barnabas.registry.formats.protobuf_text import Printer
from barnabas.registry.formats.source import Parsed, Problem, SchemaSource
from barnabas.serialization.registry.protobuf_files import (
    DESCRIPTOR,
    GOOGLE,
    META,
    META_NUMBER,
    well_known,
)

_META_TAG: Final = b"\x82\x44"
"""The encoded tag of Confluent's options (field 1088).

A descriptor may use these options without importing the file that declares them.
"""
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}")


class ProtobufSchema(Parsed):
    """A parsed Protobuf schema, given as .proto text or as a descriptor in base64.

    `file` is its FileDescriptorProto. `imports` has all files that it needs, by name and in
    dependency order. `pool` is a DescriptorPool with all these files, in which the schema itself is
    named `file.name`.
    """

    file: Any
    _fault: str | None = None
    """The error from protoc if it refuses the schema's options, otherwise None.

    After such an error, `file` is compiled without those options and `text` is the original text.
    """

    def __init__(self, source: SchemaSource, parse: Callable[[SchemaSource], Parsed]) -> None:
        self._meanings: dict[tuple[bool, bool], str] = {}
        self.imports: dict[str, Any] = {}
        self._import_well_known(DESCRIPTOR)
        for name, each in source.references:
            used = parse(each)
            assert isinstance(used, ProtobufSchema)
            for other, file in [*used.imports.items(), (name, _renamed(used.file, name))]:
                self.imports.setdefault(other, file)
        text = source.text.removeprefix("\ufeff")
        self._is_descriptor = bool(_BASE64.fullmatch(text.strip()))
        if self._is_descriptor:
            text = self._text_of_descriptor(text.strip())
        masked = dialect.mask_entries(text)
        has_entries = masked != text
        tokens = dialect.tokens_of(masked)
        names = dialect.imports_of(tokens)
        has_meta = any(each.package == "confluent" for each in self.imports.values())
        if (
            dialect.uses_meta(tokens)
            and META not in names
            and (META in self.imports or not has_meta)
        ):
            names, masked = [*names, META], f'{masked}\nimport "{META}";'
        for name in names:
            self._import_well_known(name)
        try:
            self.file = _compile(masked, self.imports)
        except InvalidSchema as error:
            masked = self._compile_as_java_reads(masked, error)
        if has_entries:
            dialect.unmask_entries(self.file)
        dialect.unmask_names(self.file)
        self.pool = _pool(self.imports, self.file)
        printer = Printer(self.file, self.pool, written=masked, entries_count=has_entries)
        self.text = text if self._fault else printer.text()
        self.file.ClearField("source_code_info")

    def _compile_as_java_reads(self, text: str, error: InvalidSchema) -> str:
        """Retry a text that protoc has refused, after rewriting the constructs only Java accepts.

        Sets `file` and returns the rewritten text. Raises `error` if the text does not even compile
        without its options.
        """
        tokens = dialect.mask_names(dialect.tokens_of(text))
        try:
            self.file = _compile(dialect.without_options(tokens), self.imports)
        except InvalidSchema:
            raise error from None
        repeated = {
            field.name
            for file in (*self.imports.values(), self.file)
            for _, message in dialect.messages_of(file)
            for field in message.field
            if field.label == field.LABEL_REPEATED and file.name != DESCRIPTOR
        }
        text = dialect.without_lists(tokens, repeated)
        try:
            self.file = _compile(text, self.imports)
        except InvalidSchema:
            self._fault = error.reason
        return text

    def validate(self) -> None:
        """Check that every option is declared and has a value of the declared type."""
        if self._fault:
            raise InvalidSchema(self._fault)

    def _import_well_known(self, name: str) -> None:
        if name not in self.imports:
            file = _well_known(name)
            for each in file.dependency:
                self._import_well_known(each)
            self.imports[name] = file

    def _text_of_descriptor(self, encoded: str) -> str:
        try:
            file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(encoded))
        except ValueError, DecodeError:
            raise InvalidSchema("it is neither .proto text nor a base64 descriptor") from None
        for name in file.dependency:
            self._import_well_known(name)
        file.name = protoc.FILE_NAME
        file.ClearField("source_code_info")
        dialect.unmask_names(file)
        declared = (each for one in (file, *self.imports.values()) for each in one.extension)
        if _META_TAG in file.SerializeToString() and all(f.number != META_NUMBER for f in declared):
            self._import_well_known(META)
        pool = _pool(self.imports, file)
        try:
            return Printer(file, pool, entries_count=True).text()
        except (LookupError, ValueError, TypeError, DecodeError) as error:
            raise InvalidSchema(f"the descriptor is not valid: {error!r}") from None

    @cached_property
    def normalized(self) -> str:  # type: ignore[override]
        """The schema's text with full type names, and with imports, options and fields sorted."""
        return self.text if self._fault else Printer(self.file, self.pool, sort=True).text()

    def means(self, stored: Self, *, loose: bool) -> bool:
        """Whether this schema and `stored` differ only in how a library prints them.

        The spelling of type names is ignored, and so are all imports but public ones.

        The order of nested messages matters, because records identify a message by its position.
        Each map field has an *entry type*, a nested message that protoc generates for it. Classes
        generated by protoc count entry types when they work out a position. Java does not count
        them, and moves them when it prints a schema. A `loose` comparison of .proto text therefore
        ignores where the entry types are.
        """
        if not loose and (self._fault or stored._fault):
            return dialect.tokens_of(self.text) == dialect.tokens_of(stored.text)
        moves_maps = loose and not self._is_descriptor
        return self._meaning(loose, moves_maps) == stored._meaning(loose, moves_maps)

    def _meaning(self, sort: bool, moves_maps: bool) -> str:
        if known := self._meanings.get((sort, moves_maps)):
            return known
        file = _renamed(self.file, "")
        public = sorted(file.dependency[index] for index in file.public_dependency)
        file.dependency[:], file.public_dependency[:], file.weak_dependency[:] = public, [], []
        for _, message in reversed(dialect.messages_of(file)) if moves_maps else ():
            message.nested_type.sort(key=lambda each: each.options.map_entry)
        return self._meanings.setdefault(
            (sort, moves_maps), Printer(file, self.pool, sort=sort).text()
        )

    def self_contained(self) -> str:
        """Return the schema's FileDescriptorProto in base64."""
        return base64.b64encode(_renamed(self.file, "default").SerializeToString()).decode()

    def problems_reading(self, writer: Self, lenient: bool) -> list[Problem]:
        """Compare with `writer`, matching messages by name and fields by number."""
        read, written = ([*each.imports.values(), each.file] for each in (self, writer))
        return list(Comparison(read, written, lenient).problems())


def _renamed(file: Any, name: str) -> Any:
    copy = descriptor_pb2.FileDescriptorProto()
    copy.CopyFrom(file)
    copy.name = name
    return copy


@cache
def _well_known(name: str) -> Any:
    if (file := well_known(name)) is not None:
        return file
    if GOOGLE.fullmatch(name) and (path := files("grpc_tools") / "_proto" / name).is_file():
        text = path.read_text("utf-8")
        used = dialect.imports_of(dialect.tokens_of(text))
        file = _compile(text, {each: _well_known(each) for each in used})
        file.ClearField("source_code_info")
        return _renamed(file, name)
    raise InvalidSchema(f"the import {name!r} is not among the references; no file is read")


def _compile(text: str, imports: dict[str, Any]) -> Any:
    given = descriptor_pb2.FileDescriptorSet(file=imports.values()).SerializeToString()
    try:
        return descriptor_pb2.FileDescriptorSet.FromString(protoc.compile_file(text, given)).file[0]
    except protoc.CompileError as error:
        lines = [
            each for each in str(error).splitlines() if not re.search("warning:|^W", each, re.I)
        ]
        reason = " ".join(lines[:5]).replace(f"source/{protoc.FILE_NAME}", protoc.FILE_NAME)
        reason = re.sub(rf"{protoc.FILE_NAME}:(\d+):(\d+)", r"line \1, column \2", reason)
        raise InvalidSchema(reason.replace(protoc.FILE_NAME, "the schema")) from None
    except DecodeError:
        raise InvalidSchema("it is nested too deeply") from None


def _pool(imports: dict[str, Any], file: Any) -> Any:
    pool = descriptor_pool.DescriptorPool()
    if file.package == "google.protobuf" and any(
        each.name == "FileDescriptorProto" for each in file.message_type
    ):
        # The schema is descriptor.proto itself, which serializers register when a file has custom
        # options. Leave out our copy, whose names would collide with it.
        imports = {}
    try:
        for each in (*imports.values(), file):
            pool.AddSerializedFile(each.SerializeToString())
    except (TypeError, KeyError, ValueError) as error:
        raise InvalidSchema(str(error)) from None
    return pool
