"""Builds the schema with which a tool reads an old Avro record as the newest version's.

It has the newest version's names and defaults, but the writer's types, so that no value changes. A
removed field stays, and an added one without a default is null. Only `_Merger._scalar` takes a type
from the newest version.
"""

from copy import copy
from typing import Any, Final

from barnabas.serialization.avro_plans import branch_for, unit_of
from barnabas.serialization.avro_schema import RECORDS, AvroSchema, type_of

_INNER: Final = {"array": "items", "map": "values"}


def with_root(schema: AvroSchema, root: Any) -> AvroSchema:
    """Return a copy of the schema with `root` as its top type. fastavro can't read with it."""
    part = copy(schema)
    part.root, part.wrapped = root, None
    return part


def lenient_reader(writer: AvroSchema, newest: AvroSchema) -> tuple[AvroSchema, set[str]]:
    """Return the reader's schema for the records of `writer`, and the fields with an assumed unit."""
    merger = _Merger(writer, newest)
    reader = with_root(newest, merger.type(writer.root, newest.root, "value"))
    reader.types = newest.types | merger.types
    return reader, merger.assumed


class _Merger:
    def __init__(self, writer: AvroSchema, newest: AvroSchema) -> None:
        self._writer, self._newest = writer, newest
        self.types: dict[str, dict[str, Any]] = {}
        """The named types keep the writer's names, so that each matches the one that it reads."""
        self.assumed: set[str] = set()

    def type(self, written: Any, wanted: Any, field: str) -> Any:
        """`wanted` is None if the newest version has no such field."""
        if wanted is None and isinstance(written, str) and written in self._newest.types:
            wanted = written
        options = wanted if isinstance(wanted, list) else [] if wanted is None else [wanted]
        if written in ("null", ["null"]):
            return ["null", *(each for each in options if each != "null")]
        if isinstance(written, list):
            made = [each if each == "null" else self.type(each, wanted, field) for each in written]
            return [each for at, each in enumerate(made) if each not in made[:at]]
        ours = self._writer.resolved(written)
        if inner := _INNER.get(kind := type_of(ours)):
            items = next((each[inner] for each in options if type_of(each) == kind), None)
            return ours | {inner: self.type(ours[inner], items, field)}
        theirs = self._newest.resolved(branch_for(self._writer, written, self._newest, options))
        if ours is written:
            return self._scalar(ours, theirs, field)
        if written not in self.types:
            made_type = self.types[written] = dict(ours)
            if kind in RECORDS:
                is_record = type_of(theirs) in RECORDS
                made_type["fields"] = self._fields(ours, theirs["fields"] if is_record else [])
        return written

    def _scalar(self, ours: Any, theirs: Any, field: str) -> Any:
        if ours in ("int", "long") and theirs in ("float", "double"):
            # A conversion would round large integers, so only the column's type changes.
            return {"type": ours, "widened": True}
        if (ours, theirs) in (("int", "long"), ("bytes", "string")):
            return theirs
        both = [each if isinstance(each, dict) else {"type": each} for each in (ours, theirs)]
        units = {unit_of(each) for each in both} - {None}
        # An author who adds or removes a time's annotation describes the same stored number. So does
        # a transform that makes a time of the same width. One that makes a number may choose its unit.
        was_named, is_named = ("connect.name" in each.get("stated", ()) for each in both)
        kinds = {each["type"] for each in both}
        is_same = not was_named and not (is_named and (len(kinds) > 1 or unit_of(ours)))
        if is_same and len(units) == 1 and kinds <= {"int", "long"}:
            if ours != theirs:
                self.assumed.add(field)
            return theirs
        return ours

    def _fields(self, written: Any, wanted: list[Any]) -> list[dict[str, Any]]:
        left, made = {field["name"]: field for field in written["fields"]}, []
        taken = {field["name"] for field in wanted}
        for field in wanted:
            names = field["name"], *(each for each in field.get("aliases", ()) if each not in taken)
            old = next((left.pop(name) for name in names if name in left), None)
            kind = self.type(old["type"], field["type"], field["name"]) if old else field["type"]
            aliases = [old["name"]] if old else []
            made.append({"value": None} | field | {"type": kind, "aliases": aliases})
        return made + [{"name": n, "type": self.type(f["type"], None, n)} for n, f in left.items()]
