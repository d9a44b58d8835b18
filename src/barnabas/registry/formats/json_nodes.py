"""Converts JSON Schemas of any draft into one graph, in which equal subschemas share a node.

`$ref`s are resolved and annotations are dropped, so a comparison sees only the keywords that
constrain data.
"""

from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from functools import cached_property
from typing import Any, Final, NamedTuple

import jsonschema
import referencing.exceptions
import referencing.jsonschema

from barnabas.registry.formats import json_text
from barnabas.registry.formats.source import Budget

KINDS: Final = ("object", "array", "string", "integer", "fraction", "boolean", "null")
"""The kinds of JSON value. These are JSON's types, with `number` split into two disjoint kinds."""
_KIND_OF: Final = {dict: "object", list: "array", str: "string", int: "integer", bool: "boolean"}
_SIZES: Final = tuple(
    f"{end}{of}" for end in ("min", "max") for of in ("Length", "Items", "Properties", "Contains")
)
_SUBSCHEMAS: Final = (
    *("not", "contains", "propertyNames", "additionalProperties"),
    *("unevaluatedProperties", "unevaluatedItems"),
)
_FORMATS: Final = frozenset(
    {"date-time", "date", "time", "duration", "email", "idn-email", "hostname", "idn-hostname"}
    | {"ipv4", "ipv6", "uri", "uri-reference", "iri", "iri-reference", "uri-template", "regex"}
    | {"json-pointer", "relative-json-pointer", "uuid", *(f"uuid{each}" for each in range(1, 9))}
    | {"ipvanyaddress", "ipvanynetwork", "ipv4network", "ipv6network", "name-email", "base64"}
)
"""The formats that Java's validator or pydantic checks. Any other format is only an annotation."""


class Value(NamedTuple):
    """A member of an enum, which compares as JSON Schema says: 1 equals 1.0, but not true."""

    kind: str
    content: Any
    """The value itself or, for an object or an array, its JSON text."""

    def __str__(self) -> str:
        return self.content if self.kind in KINDS[:2] else json_text.dump(self.content)


class Bound(NamedTuple):
    """A `minimum` or a `maximum`. A maximum is negated, so that a greater bound is always tighter."""

    limit: int | Decimal
    is_exclusive: bool


class Node:
    """One subschema in the graph.

    `rules` has its keywords as in draft 2020-12, with these differences:

    - `type` is a set of `KINDS`, and `enum` is a set of `Value`s.
    - `minimum` and `maximum` are `Bound`s.
    - The target of a `$ref` is an entry of `allOf`.
    - `conditions` has an [if, then, else] list for the keyword `if` and for each dependency.
    - `defaults` names the required properties that have a default.
    - `unjudged` names a keyword that the comparison can't interpret.
    """

    def __init__(self, **rules: Any) -> None:
        self.rules = rules

    @cached_property
    def parts(self) -> tuple[Node, ...]:
        """This node and all nodes that it includes through `allOf`, directly or indirectly.

        A valid value satisfies the keywords of each. Nodes with no keyword but `allOf` are omitted.
        """
        found = self.closure(lambda node: node.rules.get("allOf", ()))
        return tuple(each for each in found if each.rules.keys() - {"allOf"})

    def closure(self, step: Callable[[Node], Sequence[Node]]) -> list[Node]:
        """Return this node and every node that can be reached by applying `step` repeatedly."""
        found, seen = [self], {self}
        for node in found:
            for each in step(node):
                if each not in seen:
                    seen.add(each)
                    found.append(each)
        return found


ANYTHING: Final = Node()
NOTHING: Final = Node(type=frozenset())


class Subschema(NamedTuple):
    """A subschema, the resolver of its `$ref`s, and jsonschema's validator class for its draft."""

    schema: Any
    resolver: Any
    draft: Any

    def inner(self, schema: Any) -> Subschema:
        """Return a schema that is nested in this one as a `Subschema`."""
        if not isinstance(schema, dict):
            return self._replace(schema=schema)
        dialect = referencing.jsonschema.specification_with(self.draft.META_SCHEMA["$schema"])
        resolver = self.resolver.in_subresource(dialect.create_resource(schema))
        return Subschema(schema, resolver, self.draft)

    def target(self) -> Subschema:
        """Return the subschema that this one's `$ref` points to. Raises `Unresolvable`."""
        found = self.resolver.lookup(self.schema["$ref"])
        draft = jsonschema.validators.validator_for(found.contents, self.draft)
        return Subschema(found.contents, found.resolver, draft)


class Graph:
    """The nodes of one or more schemas and of all their subschemas.

    `roots` has the node of each given schema. `unresolved` lists the `$ref`s that have no target.
    """

    def __init__(self, *schemas: Subschema) -> None:
        self.unresolved: list[str] = []
        self._nodes: dict[int, Node] = {}
        self._places: list[Subschema] = []
        self.roots = [self._node(each) for each in schemas]
        for place in self._places:  # the list grows as `_rules` finds subschemas
            self._nodes[id(place.schema)].rules = dict(self._rules(place))

    def merge_equal(self) -> list[Node]:
        """Replace each group of equal nodes with a single node, and return the new roots.

        This uses partition refinement, which also works for cycles. All nodes start in one class,
        and classes are split by their nodes' rules until nothing changes.
        """
        nodes, budget = [ANYTHING, NOTHING, *self._nodes.values()], Budget()
        chosen, count = dict.fromkeys(nodes, ANYTHING), 1
        while True:
            budget.spend(len(nodes) // 8)
            classes: dict[object, Node] = {}
            chosen = {each: classes.setdefault(_key(each.rules, chosen), each) for each in nodes}
            if len(classes) == count:
                break
            count = len(classes)
        for each in self._nodes.values():
            each.rules = _replaced(each.rules, chosen)
        return [chosen[each] for each in self.roots]

    def _node(self, place: Subschema) -> Node:
        if isinstance(place.schema, bool):
            return ANYTHING if place.schema else NOTHING
        if id(place.schema) not in self._nodes:
            self._nodes[id(place.schema)] = Node()
            self._places.append(place)
        return self._nodes[id(place.schema)]

    def _rules(self, place: Subschema) -> Iterator[tuple[str, object]]:
        def node(inner: object) -> Node:
            return self._node(place.inner(inner))

        if place.draft is jsonschema.Draft3Validator:
            yield "unjudged", ("$schema (draft 3)", object())
            return
        schema = _in_effect(place)
        yield from _scalar_rules(schema)
        yield from ((name, node(schema[name])) for name in _SUBSCHEMAS if name in schema)
        for name in schema.keys() & ("properties", "patternProperties"):
            yield name, {key: node(each) for key, each in schema[name].items()}
        for name in schema.keys() & ("anyOf", "oneOf", "prefixItems"):
            yield name, list(map(node, schema[name]))
        rest = schema.get("items")
        if isinstance(rest, list):
            yield "prefixItems", list(map(node, rest))
            rest = schema.get("additionalItems")
        if rest is not None:
            yield "items", node(rest)
        if conditions := {name: list(map(node, each)) for name, each in _conditions(schema)}:
            yield "conditions", conditions
        required = list(map(node, schema.get("allOf", ())))
        if "$ref" in schema:
            try:
                required.append(self._node(place.target()))
            except referencing.exceptions.Unresolvable:
                if "//json-schema.org/" not in schema["$ref"]:
                    self.unresolved.append(schema["$ref"])
                yield "unjudged", ("$ref", schema["$ref"])
        if required:
            yield "allOf", required
        for name in schema.keys() & ("$dynamicRef", "$recursiveRef"):
            # The target of such a reference depends on the rest of the schema. The new `object()`
            # keeps it from comparing equal to any other.
            yield "unjudged", (name, object())


def value_of(value: Any) -> Value:
    """Wrap a parsed JSON value as a `Value`. Its fractions must be `Decimal`s."""
    if isinstance(value, Decimal):
        return Value("integer" if value == value.to_integral_value() else "fraction", value)
    content = json_text.dump(value, sort=True) if isinstance(value, dict | list) else value
    return Value(_KIND_OF.get(type(value), "null"), content)


def _in_effect(place: Subschema) -> dict[str, Any]:
    known = {*place.draft.VALIDATORS, "then", "else", "exclusiveMinimum", "exclusiveMaximum"}
    if "unevaluatedItems" in known:
        known |= {"minContains", "maxContains"}
    elif "$ref" in place.schema:
        known = {"$ref"}
    return {k: v for k, v in place.schema.items() if k in known or k == "discriminator"}


def _scalar_rules(schema: dict[str, Any]) -> Iterator[tuple[str, object]]:
    for name in schema.keys() & (*_SIZES, "pattern", "multipleOf", "uniqueItems"):
        yield name, schema[name]
    if schema.get("format") in _FORMATS:
        yield "format", schema["format"]
    if "type" in schema:
        kinds = {schema["type"]} if isinstance(schema["type"], str) else set(schema["type"])
        kinds |= {"integer", "fraction"} if "number" in kinds else set()
        yield "type", frozenset(kinds - {"number"})
    if schema.keys() & ("enum", "const"):
        values = frozenset(map(value_of, schema.get("enum", [schema.get("const")])))
        yield "enum", values & {value_of(schema["const"])} if "const" in schema else values
    if "required" in schema:
        yield "required", frozenset(schema["required"])
        named = schema.get("properties", {}).items()
        with_default = {
            name for name, each in named if isinstance(each, dict) and "default" in each
        }
        if defaults := frozenset(with_default.intersection(schema["required"])):
            yield "defaults", defaults
    if "oneOf" in schema and isinstance(tag := schema.get("discriminator"), dict):
        yield "discriminator", str(tag.get("propertyName"))
    for name, sign in (("minimum", 1), ("maximum", -1)):
        exclusive = schema.get(f"exclusive{name.title()}", False)
        bounds = [] if isinstance(exclusive, bool) else [Bound(sign * exclusive, True)]
        bounds += [Bound(sign * schema[name], exclusive is True)] if name in schema else []
        if bounds:
            yield name, max(bounds)


def _conditions(schema: dict[str, Any]) -> Iterator[tuple[str, list[object]]]:
    if "if" in schema:
        yield "if", [schema.get(each, True) for each in ("if", "then", "else")]
    for keyword in ("dependencies", "dependentRequired", "dependentSchemas"):
        for name, then in schema.get(keyword, {}).items():
            present = {"type": "object", "required": [name]}
            yield (
                f"{keyword}/{name}",
                [present, {"required": then} if type(then) is list else then, True],
            )


def _key(rules: object, chosen: dict[Node, Node]) -> object:
    if isinstance(rules, dict):
        return frozenset((name, _key(each, chosen)) for name, each in rules.items())
    if isinstance(rules, list):
        return tuple(_key(each, chosen) for each in rules)
    return chosen[rules] if isinstance(rules, Node) else rules


def _replaced(rules: Any, chosen: dict[Node, Node]) -> Any:
    if isinstance(rules, dict):
        return {name: _replaced(each, chosen) for name, each in rules.items()}
    if isinstance(rules, list):
        return [_replaced(each, chosen) for each in rules]
    return chosen[rules] if isinstance(rules, Node) else rules
