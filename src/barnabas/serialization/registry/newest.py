"""Reads each value of a topic as the newest version of its type would have it.

The versions of a type are in the subject that has the record's own schema. A subject may hold several
types, so the newest version is the last that has a type of this name. Keys stay as they were written.

No value may change on the way. A match that the schemas suggest but don't prove is in `assumed`.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final

from barnabas.serialization.base import Context
from barnabas.serialization.registry.admin import RegistryAdmin
from barnabas.serialization.registry.any_format import AnyFormat, Description, Read
from barnabas.serialization.registry.schemas import (
    AVRO,
    PROTOBUF,
    RegistryError,
    RegistryUnavailable,
)
from barnabas.serialization.wire import header, unframed, varint

if TYPE_CHECKING:
    from barnabas.serialization.avro_schema import AvroSchema

_RENAMED: Final = "is taken for a new name of {}, which has its number in version"
_REPLACED: Final = "is taken for a new field; {} has the values that had this name in version"
_RETYPED: Final = "is taken to hold the same number, although it has another type in version"


class NewestFormat(AnyFormat):
    """An `AnyFormat` for one topic. It looks for each type's newest version once."""

    def __init__(self, registry: RegistryAdmin, topic: str) -> None:
        super().__init__(registry)
        self._admin, self._topic = registry, topic
        self._resolved: dict[tuple[Description, int], Description] = {}
        self._numbers: dict[str, list[int]] = {}
        self._owners: dict[int | str, dict[str, int]] = {}
        self._branches = cache(_branches)
        self.problem = ""
        """Why the versions of some schema could not be listed, if the registry has refused."""
        self.as_written = False
        """If set before the first record, versions are only looked up, and no record is resolved."""
        self.assumed: set[tuple[str, str]] = set()
        """The name of each field that is resolved without proof, and a sentence about it."""

    def is_current(self) -> bool:
        """Whether the subjects are unchanged since they were read. True if the registry fails."""
        with suppress(RegistryError):
            return all(self._subjects(n) == seen for n, seen in self._owners.items()) and all(
                self._admin.numbers(name) == seen for name, seen in self._numbers.items()
            )
        return True

    def _subjects(self, schema_id: int | str) -> dict[str, int]:
        try:
            return self._admin.versions_of(schema_id)
        except RegistryUnavailable:
            raise
        except RegistryError as error:
            self.problem = str(error)
        return {}

    def of_topic(self) -> Description | None:
        """Return the latest schema of the subject that is named after the topic, if there is one."""
        subject = f"{self._topic}-value"
        with suppress(RegistryError, ValueError):
            for number in self._admin.numbers(subject)[-1:]:
                data = header(self._admin.version(subject, number).id) + b"\0"
                return self.describe(data, Context(self._topic, "value"))
        return None

    def describe(self, data: bytes, context: Context) -> Description:
        """Return the schema that `value` reads a record with."""
        written, index = super().describe(data, context), 0
        if context.part == "key":
            return written
        if written.kind == AVRO and (heads := self._branches(written)):
            content = unframed(data, context)[1]
            index = next((at for at, head in enumerate(heads) if content.startswith(head)), -1)
            if index < 0:
                raise ValueError("the record does not match its schema: it names no branch")
        if (written, index) not in self._resolved:
            self._resolved[written, index] = self._resolve(written, index)
        return self._resolved[written, index]

    def value(self, data: bytes, context: Context) -> Any:
        """As `AnyFormat.value`. An Avro time that Python cannot hold stays a number."""
        found = self.describe(data, context)
        if found.avro is not None:
            self._avro._read_with(data, context)  # refuses a schema that has rules
            with suppress(ValueError):
                content = unframed(data, context)[1]
                return _avro_reader(found, None, lenient=True)(content, found.skip)
        return super().value(data, context)

    def _reader(
        self, described: Description, data: bytes, context: Context, fields: frozenset[str] | None
    ) -> Read:
        if described.newest is not None and described.kind == PROTOBUF:
            from barnabas.serialization.registry.protobuf_versions import reader

            return reader(described.message, described.newest.message, described.renamed, fields)
        usual = super()._reader(described, data, context, fields)
        if described.kind == AVRO and (described.newest or described.skip):
            return _avro_reader(described, fields, lenient=False)
        return usual

    def _resolve(self, written: Description, index: int) -> Description:
        if written.kind == AVRO:
            from barnabas.serialization.registry.avro_versions import lenient_reader, with_root

            schema, heads = written.parsed_avro(), self._branches(written)
            schema = with_root(schema, schema.root[index]) if heads else schema
            written = replace(written, avro=schema, skip=len(heads[index]) if heads else 0)
        written = replace(written, name=_name(written))
        own = self._owners[written.id] = self._subjects(written.id)
        usual = f"{self._topic}-value", f"{self._topic}-{written.name}", written.name
        # A topic of copied records, such as dead letters, has no subject of its own. Then use the
        # schema's subject, if it has only one.
        for subject in [name for name in usual if name in own][:1] or [*own] * (len(own) == 1):
            written = replace(written, subject=subject, version=own[subject])
        later = self._later(written)
        if self.as_written or (newest := next(later, None)) is None:
            return written
        resolved, assumed = replace(written, newest=newest, name=_name(newest)), {}
        if written.kind == PROTOBUF:
            from barnabas.serialization.registry.protobuf_versions import renames

            renamed = renames(written.message, newest.message, (each.message for each in later))
            resolved = replace(resolved, renamed=renamed)
            # Dropping a table's last column and adding another looks just like a rename.
            ends = {a.containing_type for a, _ in renamed if a == a.containing_type.fields[-1]}
            assumed = {
                b.name: _RENAMED.format(a.name) for a, b in renamed if a.containing_type in ends
            } | {
                a.name: _REPLACED.format(b.name)
                for a, b in renamed
                if a.name in b.containing_type.fields_by_name
            }
        elif written.avro and newest.avro:
            reader, fields = lenient_reader(written.avro, newest.avro)
            resolved = replace(resolved, avro=reader, avro_writer=written.avro)
            assumed = dict.fromkeys(fields, _RETYPED)
        for name, text in assumed.items():
            self.assumed.add((name, f"{name} of version {newest.version} {text} {written.version}"))
        return resolved

    def _later(self, written: Description) -> Iterator[Description]:
        """Yield the versions of the record's type after its own, the newest first."""
        subject, own = written.subject, written.version or 0
        try:
            if subject and subject not in self._numbers:
                self._numbers[subject] = self._admin.numbers(subject)
            for number in (n for n in reversed(self._numbers.get(subject, ())) if n > own):
                # A later version may be invalid, or in another format.
                with suppress(ValueError, KeyError):
                    if found := self._same_type(written, self._admin.version(subject, number).id):
                        yield replace(found, version=number)
        except RegistryUnavailable:
            raise
        except RegistryError as error:
            self.problem = str(error)

    def _same_type(self, written: Description, schema_id: int) -> Description | None:
        if self._admin.schema(schema_id).kind != written.kind:
            return None
        found = super().describe(header(schema_id) + b"\0", Context(self._topic, "value"))
        if written.kind == PROTOBUF:
            message = found.message.file.pool.FindMessageTypeByName(written.name)
            return replace(found, message=message)
        if written.avro is None:
            return found if _name(found) == written.name else None
        from barnabas.serialization.avro_plans import branch_for
        from barnabas.serialization.registry.avro_versions import with_root

        schema = found.parsed_avro()
        options = schema.root if isinstance(schema.root, list) else [schema.root]
        if written.name:  # Avro itself would take `a.Event` and `b.Event` for the same type.
            options = [each for each in options if written.name in _names(schema, str(each))]
        root = branch_for(written.avro, written.avro.root, schema, options)
        return None if root is None else replace(found, avro=with_root(schema, root))


def _branches(written: Description) -> list[bytes]:
    """If the schema is a union, return the bytes with which the records of each branch begin."""
    root = written.parsed_avro().root
    return [varint(at) for at in range(len(root))] if isinstance(root, list) else []


def _names(schema: AvroSchema, name: str) -> list[str]:
    """Return a type's full name, and those of its aliases."""
    aliases = schema.types.get(name, {}).get("aliases", ())
    return [name, *(e if "." in e else name[: name.rfind(".") + 1] + e for e in aliases)]


def _name(found: Description) -> str:
    if found.kind == PROTOBUF:
        return str(found.message.full_name)
    if found.avro is not None:
        return found.avro.root if str(found.avro.root) in found.avro.types else ""
    with suppress(ValueError, AttributeError, RecursionError):
        return str(json.loads(found.texts[""]).get("title", ""))
    return ""


@lru_cache(maxsize=256)
def _avro_reader(found: Description, fields: frozenset[str] | None, *, lenient: bool) -> Read:
    from barnabas.serialization.avro_plans import reading_plan

    assert found.avro is not None
    writer, reader = found.avro_writer or found.avro, found.avro_writer and found.avro
    plan = reading_plan(writer, reader, fields=fields, always=True, lenient=lenient)
    if plan is None or writer.root == "bytes":  # Plain bytes are written without their length.
        raise ValueError("no plan for this schema")
    return plan.read
