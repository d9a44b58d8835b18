"""Random JSON Schemas, each with a slightly changed successor, and values that often fit them."""

import copy
from collections.abc import Iterator
from random import Random
from typing import Any

DRAFTS = {
    4: "http://json-schema.org/draft-04/schema#",
    7: "http://json-schema.org/draft-07/schema#",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
NAMES = ("a", "b", "ab", "c")
SCALARS = {
    "string": ["", "a", "b", "ab", "abc", "2026-01-01"],
    "integer": [-1, 0, 1, 2, 3, 4],
    "number": [0, 1, 2, 0.5, 1.25, 2.5],
    "boolean": [True, False],
    "null": [None],
}
KINDS = (*SCALARS, "object", "object", "object", "array")


class Schemas:
    """Every schema of a value has a `type`; the parts of a combination may lack one."""

    def __init__(self, draw: Random, draft: int) -> None:
        self.draw, self.draft = draw, draft
        self.made: list[tuple[dict[str, Any], str]] = []

    def typed(self, depth: int) -> dict[str, Any]:
        draw, kind = self.draw, self.draw.choice(KINDS if depth > 0 else list(SCALARS))
        if draw.random() < 0.15 and depth > 0:
            return {draw.choice(["anyOf", "oneOf"]): [self.typed(depth - 1) for _ in "ab"]}
        schema = self.part(kind, depth, draw.randint(0, 2))
        schema["type"] = [kind, "null"] if draw.random() < 0.1 and kind != "null" else kind
        if kind == "object":
            schema.setdefault("properties", {draw.choice(NAMES): self.member(depth)})
        return schema

    def member(self, depth: int) -> Any:
        if self.draw.random() < 0.08:
            return {"$ref": self.draw.choice(["#", "#/definitions/d"])}
        return self.typed(depth - 1)

    def part(self, kind: str, depth: int, count: int = 1) -> dict[str, Any]:
        schema = dict(self.keyword(kind, depth) for _ in range(count))
        self.made.append((schema, kind))
        return schema

    def keyword(self, kind: str, depth: int) -> tuple[str, Any]:
        draw, modern = self.draw, self.draft == 2020

        def rest() -> Any:
            return False if draw.random() < 0.6 else self.member(depth)

        def part() -> Any:
            return self.part(kind, depth - 1, draw.randint(1, 2))

        def small() -> int:
            return draw.randint(0, 3)

        def some(names: Any) -> list[Any]:
            return draw.sample(names, min(len(names), draw.randint(1, 2)))

        makers: dict[str, Any] = {}
        if depth > 0 and draw.random() < 0.3:
            makers = {"allOf anyOf oneOf": lambda: [part(), part()], "not if then else": part}
        elif kind == "object":
            makers["properties " * 4] = lambda: {n: self.member(depth) for n in some(NAMES)}
            makers["required " * 3] = lambda: some(NAMES)
            makers["additionalProperties " * 2 + "unevaluatedProperties " * 3 * modern] = rest
            makers["patternProperties"] = lambda: {p: rest() or {} for p in some(["^a", "b", "^c"])}
            makers["minProperties maxProperties"] = small
            makers["propertyNames"] = lambda: self.part("string", 0)
            makers["dependentRequired" if modern else "dependencies"] = lambda: {"a": some(NAMES)}
            makers["dependentSchemas" if modern else "dependencies "] = lambda: {"b": part()}
        elif kind == "array":
            makers["items contains"] = lambda: self.member(depth)
            makers["prefixItems" if modern else "items"] = lambda: [self.member(depth)]
            makers["unevaluatedItems" if modern else "additionalItems"] = rest
            makers["minItems maxItems minContains maxContains"] = small
            makers["uniqueItems"] = lambda: True
        else:
            makers = {"enum": lambda: some(SCALARS[kind]), "const": lambda: some(SCALARS[kind])[0]}
            if kind == "string":
                makers |= {"minLength maxLength": small, "format": lambda: "date"}
                makers["pattern"] = lambda: draw.choice(["^a", "b$", "^(?!a)"])
            elif kind in ("integer", "number"):
                makers[
                    "minimum maximum" + " exclusiveMinimum exclusiveMaximum" * (self.draft > 4)
                ] = small
                makers["multipleOf"] = lambda: draw.choice([0.5, 1, 2])
        name, make = draw.choice([(n, m) for names, m in makers.items() for n in names.split()])
        return name, make()

    def change(self) -> None:
        schema, kind = self.draw.choice(self.made)
        own = sorted(schema.keys() - {"type", "$schema", "definitions"})
        name, made = self.keyword(kind, 1)
        if own and self.draw.random() < 0.3:
            del schema[self.draw.choice(own)]
        elif "if" in schema:
            schema[self.draw.choice(["if", "then", "else"])] = self.part(kind, 0)
        elif "type" in schema and self.draw.random() < 0.1:
            schema["type"] = self.draw.choice(KINDS)
        else:
            schema[name] = schema.get(name, {}) | made if name == "properties" else made


def pairs(draw: Random, draft: int, count: int) -> Iterator[tuple[Any, Any]]:
    """Readers and writers: each change in both directions."""
    while count > 0:
        schemas = Schemas(draw, draft)
        new = schemas.typed(2)
        new |= {"$schema": DRAFTS[draft], "definitions": {"d": schemas.typed(0)}}
        for _ in range(4):
            old = copy.deepcopy(new)
            schemas.change()
            if old != new and (
                "definitions/d" in str(new) or old["definitions"] == new["definitions"]
            ):
                count -= 2
                yield from ((old, copy.deepcopy(new)), (copy.deepcopy(new), old))


def value(draw: Random, schema: Any, depth: int = 0) -> Any:
    """It follows the schema's types, and leaves the rest to chance."""
    schema = schema if isinstance(schema, dict) else {}
    for name in ("allOf", "anyOf", "oneOf"):
        schema = draw.choice(schema.get(name, [{}])) | schema
    kind = schema.get("type") or draw.choice(KINDS if depth < 3 else list(SCALARS))
    kind = draw.choice(kind) if isinstance(kind, list) else kind
    if kind == "object":
        named = schema.get("properties", {})
        usual = {*named, *schema.get("required", ())}
        names = [n for n in (*NAMES, "z") if draw.random() < (0.7 if n in usual else 0.2)]
        return {n: value(draw, named.get(n), depth + 1) for n in names}
    if kind == "array":
        hints = [schema.get("items"), schema.get("contains"), *schema.get("prefixItems", ())]
        return [value(draw, draw.choice(hints), depth + 1) for _ in range(draw.randint(0, 3))]
    return draw.choice(SCALARS[kind])
