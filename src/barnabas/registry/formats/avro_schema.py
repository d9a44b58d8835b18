"""Avro schemas, parsed by Apache Avro's library and printed as its Java library prints them."""

import re
from contextlib import suppress
from decimal import Decimal
from functools import cached_property
from typing import Any, Final, Self

import avro.errors
import avro.schema

from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import json_text
from barnabas.registry.formats.avro_compatibility import LOGICAL, Resolution, logical_type
from barnabas.registry.formats.source import Budget, Parsed, Problem, SchemaSource

MAX_MEMBERS: Final = 10_000
"""The most fields in a record, or branches in a union.

The `avro` library's checks take quadratic time in this number.
"""
_PRIMITIVES: Final = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
_BODIES: Final = {"record": "fields", "error": "fields", "enum": "symbols", "fixed": "size"}
_ELEMENTS: Final = {"array": "items", "map": "values"}
_NAME: Final = re.compile(r"[^\W\d]\w*")
_DROPPED: Final = frozenset(
    {*_BODIES.values(), *_ELEMENTS.values(), "name", "namespace", "doc", "aliases"}
    | {"__fastavro_parsed", "__named_schemas"}
)
"""Keys that don't count as custom properties of a type when schemas are compared.

Most are reserved by Avro, and Java drops them from a type that has no use for them. The two that
start with `__` are added by fastavro.
"""
_STRING_CLASS: Final = "avro.java.string"
"""A property that Java's code generator adds to every string and map."""


class AvroSchema(Parsed):
    """A parsed Avro schema.

    `schema` is the `avro` library's schema object. The library never sees `logicalType`, because
    logical types are passed to it as the custom property `LOGICAL`.
    """

    def __init__(self, source: SchemaSource) -> None:
        self._names = _Names()
        for _, each in source.dependencies():
            self._names.read(_load(each.text), referenced=True)
        self._imported = frozenset(self._names.types)
        self._root = self._names.read(_load(source.text), referenced=False)
        try:
            plain = _Printer(self._names, plain=True).type(self._root, "")
            self.schema: Any = avro.schema.make_avsc_object(
                plain, validate_enum_symbols=False, validate_names=False
            )
        except (avro.errors.AvroException, TypeError, ValueError) as error:
            raise InvalidSchema(str(error).rpartition("valid Avro schema: ")[2]) from None
        self.text = self._print(self._imported - self._names.redefined)

    def _print(self, known: frozenset[str], *, sort: bool = False) -> str:
        return json_text.dump(_Printer(self._names, known, sort=sort).type(self._root, ""))

    @cached_property
    def normalized(self) -> str:  # type: ignore[override]
        """The schema's text, with custom properties and aliases sorted."""
        return self._print(self._imported - self._names.redefined, sort=True)

    def self_contained(self) -> str:
        """Return the schema's text, with each referenced type defined where it is first used."""
        return self._print(frozenset())

    def means(self, stored: Self, *, loose: bool) -> bool:
        """Whether this schema and `stored` differ only in how a library prints them.

        Both are compared with their references written out, and without the details that Java drops
        when it parses a schema.
        """
        return self._meanings[loose] == stored._meanings[loose]

    @cached_property
    def _meanings(self) -> list[str]:
        trees = (_MeaningPrinter(self._names, each).type(self._root, "") for each in (False, True))
        return [json_text.dump(json_text.as_doubles(each)) for each in trees]

    def validate(self) -> None:
        """Check that names are identifiers, and that every default fits its field's type."""
        budget = Budget()
        for name, definition in self._names.types.items():
            if name in self._imported - self._names.redefined:
                continue
            _check_name(name.rpartition(".")[2], "a type")
            for symbol in definition["symbols"] if definition["type"] == "enum" else ():
                _check_name(symbol, f"a symbol of {name}")
            for field in definition.get("fields", ()):
                _check_name(field["name"], f"a field of {name}")
                if "default" in field and not self._fits(field["default"], field["type"], budget):
                    default = json_text.dump(field["default"])
                    raise InvalidSchema(
                        f"the default of the field {name}.{field['name']} does not fit its type: "
                        f"{default}"
                    )

    def _fits(self, value: object, node: Any, budget: Budget) -> bool:
        budget.spend()
        if isinstance(node, list):
            return any(self._fits(value, branch, budget) for branch in node)
        node = self._names.types[node] if isinstance(node, str) else node
        kind = node["type"]
        if kind in ("int", "long"):
            limit = 2**31 if kind == "int" else 2**63
            return type(value) is int and -limit <= value < limit
        if kind in ("float", "double"):
            return type(value) in (int, Decimal) or value in ("NaN", "Infinity", "-Infinity")
        if kind == "array":
            return isinstance(value, list) and all(
                self._fits(v, node["items"], budget) for v in value
            )
        if kind == "map":
            return isinstance(value, dict) and all(
                self._fits(each, node["values"], budget) for each in value.values()
            )
        if kind in ("record", "error"):
            return isinstance(value, dict) and all(
                self._fits(value.get(each["name"], each.get("default")), each["type"], budget)
                for each in node["fields"]
            )
        if kind == "enum":
            return value in node["symbols"]
        return isinstance(value, {"null": type(None), "boolean": bool}.get(kind, str))

    def problems_reading(self, writer: Self, lenient: bool) -> list[Problem]:
        """Compare with `writer` by the Avro specification's rules of schema resolution."""
        return Resolution(lenient).problems(
            self.schema, writer.schema, getattr(self.schema, "name", "")
        )


def _load(text: str) -> Any:
    return json_text.load(json_text.without_comments(text) if "/" in text else text)


def _full_name(name: str, space: str) -> str:
    return name.removeprefix(".") if "." in name or not space else f"{space}.{name}"


class _Names:
    """Resolves type names across a schema and its references.

    `types` has the definition of each named type, by full name. `read` returns a tree in which a
    string is a key of `types`, a list is a union, and a dict is any other type.
    """

    def __init__(self) -> None:
        self.types: dict[str, dict[str, Any]] = {}
        self.redefined: set[str] = set()
        self._own: set[str] = set()

    def read(self, schema: object, *, referenced: bool) -> Any:
        before, self._own = set(self.types), set()
        node = self._type(schema, "")
        if not referenced:
            self.redefined = before & self._own
        return node

    def _type(self, node: Any, space: str) -> Any:
        if isinstance(node, list):
            branches = [self._type(each, space) for each in _members(node, "a union")]
            named = [each for each in branches if isinstance(each, str)]
            if len(set(named)) < len(named):
                raise InvalidSchema(f"a union has the same type twice: {named}")
            return branches
        node = {"type": node} if isinstance(node, str) else node
        kind = node.get("type") if isinstance(node, dict) else None
        if not isinstance(kind, str):
            raise InvalidSchema(
                f'this is not a type, or its "type" is not a name: {json_text.dump(node)}'
            )
        if kind in _PRIMITIVES:
            return node
        if kind in _ELEMENTS:
            if _ELEMENTS[kind] not in node:
                raise InvalidSchema(f'the type {kind} needs "{_ELEMENTS[kind]}"')
            return {**node, _ELEMENTS[kind]: self._type(node[_ELEMENTS[kind]], space)}
        if kind in _BODIES:
            return self._define(node, space)
        for name in (_full_name(kind, space), kind):
            if name in self.types:
                return name
        raise InvalidSchema(f"the type {kind!r} is not defined, here or in a reference")

    def _define(self, node: dict[str, Any], space: str) -> str:
        name, given = node.get("name"), node.get("namespace")
        if not isinstance(name, str) or not isinstance(given, str | None):
            raise InvalidSchema(f'a type {node["type"]} needs a "name"; a namespace is a string')
        full = _full_name(name, space if given is None else given)
        space = full.rpartition(".")[0]
        if full in self._own or full in _PRIMITIVES:
            raise InvalidSchema(f"the type {full} is defined twice")
        self._own.add(full)
        self.types[full] = definition = dict(node)
        definition["aliases"] = [_full_name(each, space) for each in _aliases(node)]
        body = _BODIES[node["type"]]
        if body == "size":
            if type(node.get(body)) is not int:
                raise InvalidSchema(f'the fixed type {full} needs a "size"')
        elif not isinstance(node.get(body), list):
            raise InvalidSchema(f'the type {full} needs a list of "{body}"')
        if body == "fields":
            fields = _members(node[body], f"the record {full}")
            definition[body] = [self._field(each, full, space) for each in fields]
        elif "fields" in definition:
            del definition["fields"]
        if body == "symbols" and node.get("default") not in (None, *node[body]):
            raise InvalidSchema(f"the default of the enum {full} is not one of its symbols")
        return full

    def _field(self, field: Any, record: str, space: str) -> dict[str, Any]:
        if not isinstance(field, dict) or "type" not in field or type(field.get("name")) is not str:
            raise InvalidSchema(f'each field of {record} needs a "name" and a "type"')
        try:
            return {**field, "type": self._type(field["type"], space), "aliases": _aliases(field)}
        except InvalidSchema as error:
            if error.reason.startswith("in the field "):
                raise
            raise InvalidSchema(f"in the field {record}.{field['name']}, {error.reason}") from None


def _members(members: list[Any], what: str) -> list[Any]:
    if len(members) > MAX_MEMBERS:
        raise InvalidSchema(f"{what} has more than {MAX_MEMBERS} members")
    return members


def _check_name(name: object, what: str) -> None:
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise InvalidSchema(
            f"{name!r} is no name for {what}: use letters, digits and _, and no digit first"
        )


def _aliases(node: dict[str, Any]) -> list[str]:
    found = node.get("aliases", [])
    if not isinstance(found, list) or not all(isinstance(each, str) for each in found):
        raise InvalidSchema(f"the aliases of {node['name']} must be a list of strings")
    return list(dict.fromkeys(found))


class _Printer:
    """Turns a tree from `_Names.read` back into JSON, defining each named type at its first use.

    The types in `known` are only referred to by name. With `plain`, the output is meant for the
    `avro` library: it has no custom properties except `LOGICAL`, and every name contains a dot.
    """

    def __init__(
        self,
        names: _Names,
        known: frozenset[str] = frozenset(),
        *,
        plain: bool = False,
        sort: bool = False,
    ) -> None:
        self._types, self._known, self._plain, self._sort = names.types, set(known), plain, sort

    def type(self, node: Any, space: str) -> Any:
        if isinstance(node, list):
            return [self.type(each, space) for each in node]
        if isinstance(node, str):
            return self._name(node, space) if node in self._known else self._definition(node, space)
        printed = {"type": node["type"]}
        if element := _ELEMENTS.get(node["type"]):
            printed[element] = self.type(node[element], space)
        printed |= self._properties(node, *printed)
        return printed if len(printed) > 1 else node["type"]

    def _name(self, full: str, space: str) -> str:
        own, _, short = full.rpartition(".")
        if self._plain:
            return f"{own}.{short}"
        if own == space and short not in (*_PRIMITIVES, *_BODIES, *_ELEMENTS):
            return short
        return f".{short}" if not own and _full_name(short, space) in self._types else full

    def _definition(self, full: str, space: str) -> dict[str, Any]:
        self._known.add(full)
        node, (own, _, short) = self._types[full], full.rpartition(".")
        printed = {"type": node["type"], "name": short}
        if self._plain:
            printed = {"type": node["type"].replace("error", "record"), "name": f"{own}.{short}"}
        elif own != space:
            printed["namespace"] = own
        printed |= _present(node, "doc")
        body = _BODIES[node["type"]]
        printed[body] = (
            [self._field(f, own) for f in node[body]] if body == "fields" else node[body]
        )
        if body == "symbols":
            printed |= _present(node, "default")
        printed |= self._properties(node, *printed, "namespace", "doc", "aliases")
        aliases = [
            self._name(each, own) if "." in each or not own else f".{each}"
            for each in node["aliases"]
        ]
        return printed | self._aliases(aliases)

    def _field(self, field: dict[str, Any], space: str) -> dict[str, Any]:
        printed = {"name": field["name"], "type": self.type(field["type"], space)}
        printed |= _present(field, "doc")
        if "default" in field:
            printed["default"] = field["default"]
        if (order := str(field.get("order", "ascending")).lower()) != "ascending":
            printed["order"] = order
        printed |= self._aliases(field["aliases"])
        return printed | self._properties(field, *printed, "doc", "order", "aliases")

    def _aliases(self, aliases: list[str]) -> dict[str, Any]:
        return {"aliases": sorted(aliases) if self._sort else aliases} if aliases else {}

    def _properties(self, node: dict[str, Any], *reserved: str) -> dict[str, Any]:
        if self._plain:
            return {LOGICAL: logical} if (logical := logical_type(node)) else {}
        found = {k: v for k, v in node.items() if k not in reserved}
        return json_text.load(json_text.dump(found, sort=True)) if self._sort and found else found


class _MeaningPrinter(_Printer):
    """Prints a schema for comparison, without what Avro libraries add, drop or spell differently."""

    def __init__(self, names: _Names, loose: bool) -> None:
        super().__init__(names, sort=loose)
        self._ignored = _DROPPED | {_STRING_CLASS} if loose else _DROPPED

    def _definition(self, full: str, space: str) -> dict[str, Any]:
        printed = _with_real_doc(super()._definition(full, space))
        if self._sort and printed["type"] == "fixed":
            # Python's library drops the doc of a fixed type.
            printed.pop("doc", None)
        return printed

    def _field(self, field: dict[str, Any], space: str) -> dict[str, Any]:
        printed = _with_real_doc(super()._field(field, space))
        is_real = isinstance(field["type"], dict) and field["type"]["type"] in ("float", "double")
        if is_real and "default" in field:
            with suppress(ValueError, TypeError, OverflowError):
                printed["default"] = repr(float(field["default"]))
        return printed

    def _properties(self, node: dict[str, Any], *reserved: str) -> dict[str, Any]:
        is_field = "order" in reserved
        found = super()._properties(node, *reserved, *(() if is_field else self._ignored))
        if found.get("logicalType") == "decimal" and found.get("scale") == 0:
            del found["scale"]
        if node["type"] == "enum" and not is_field:
            found.pop("default", None)
        return found


def _with_real_doc(printed: dict[str, Any]) -> dict[str, Any]:
    return {k: v for k, v in printed.items() if k != "doc" or (v and isinstance(v, str))}


def _present(node: dict[str, Any], name: str) -> dict[str, Any]:
    return {} if node.get(name) is None else {name: node[name]}
