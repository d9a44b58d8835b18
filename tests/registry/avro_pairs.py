"""Random Avro schemas, each with a slightly changed successor, and values for them."""

import copy
import json
import random
import re
from collections.abc import Iterator
from itertools import count
from typing import Any

from barnabas.registry import formats
from barnabas.registry.errors import InvalidSchema

VALUES = {
    "null": None,
    "boolean": True,
    "int": 7,
    "long": 2**40,
    "float": 1.5,
    "double": 2.5,
    "bytes": b"b",
    "string": "s",
}


def parse(schema: object) -> Any:
    """The registry's parse of a new schema."""
    return formats.parse(formats.SchemaSource("AVRO", json.dumps(schema)), strict=True)


def _type(draw: random.Random, numbers: Iterator[int], depth: int) -> Any:
    kind = draw.randrange(9 if depth else 5) if depth < 3 else 8
    named: dict[str, Any] = {"name": f"N{next(numbers)}"}
    if draw.random() < 0.3:
        named["namespace"] = draw.choice(["p", "q.r"])
    if kind < 3:
        return draw.choice(list(VALUES))
    if kind == 3:
        return {"type": "enum", **named, "symbols": draw.sample("ABC", draw.randint(1, 3))}
    if kind == 4:
        return {"type": "fixed", **named, "size": draw.randint(1, 2), "note": "x"}
    inner = _type(draw, numbers, depth - 1)
    if kind == 5:
        return draw.choice([{"type": "array", "items": inner}, {"type": "map", "values": inner}])
    if kind in (6, 7):
        return [draw.choice(list(VALUES)), inner]
    fields = [{"name": name, "type": _type(draw, numbers, depth - 1)} for name in "ab"]
    if draw.random() < 0.3:
        fields.append({"name": "next", "type": ["null", named["name"]], "default": None})
    return {"type": "record", **named, "fields": fields}


def _nodes(node: Any) -> Iterator[Any]:
    if isinstance(node, dict | list):
        yield node
        for key, each in node.items() if isinstance(node, dict) else enumerate(node):
            if key not in ("symbols", "aliases", "default"):
                yield from _nodes(each)


def _change(draw: random.Random, schema: Any, numbers: Iterator[int]) -> None:
    node, choice = draw.choice(list(_nodes(schema))), draw.randrange(4)
    other = _type(draw, numbers, 0)
    if isinstance(node, list):
        is_fields = (
            bool(node)
            and isinstance(node[0], dict)
            and node[0]["type"] not in ("record", "enum", "fixed", "array", "map")
        )
        added = {
            "name": f"f{next(numbers)}",
            "type": "int",
            **({"default": 1} if choice > 2 else {}),
        }
        if choice < 2 and len(node) > 1:
            del node[draw.randrange(len(node))]
        else:
            node.append(added if is_fields else other)
    elif "name" in node and choice < 2:
        node["aliases"] = [node["name"]] * choice
        node["name"] += "x"
    elif "symbols" in node:
        node["symbols"] = draw.sample("ABC", draw.randint(1, 3))
        node.update({"default": node["symbols"][0]} if choice == 2 else {})
    elif "size" in node:
        node["size"] += 1
    elif "fields" in node:
        node["namespace"] = "moved"
    else:
        key = next(each for each in ("items", "values", "type") if each in node)
        node[key] = other if choice % 2 else [other, node[key]]


def pairs(seed: int, number: int) -> Iterator[tuple[Any, Any]]:
    """An old and a new schema, both of which the registry finds valid."""
    draw, numbers = random.Random(seed), count()
    while number:
        old = _type(draw, numbers, 3)
        new = copy.deepcopy(old)
        for _ in range(draw.randint(1, 2)):
            _change(draw, new, numbers)
        try:
            parse(old), parse(new)
        except InvalidSchema:
            continue
        number -= 1
        yield old, new


def value(draw: random.Random, schema: Any, depth: int = 0) -> Any:
    """A value of a schema of the `avro` library."""
    if schema.type == "union":
        return value(draw, schema.schemas[0] if depth > 5 else draw.choice(schema.schemas), depth)
    if schema.type == "record":
        return {each.name: value(draw, each.type, depth + 1) for each in schema.fields}
    if schema.type == "array":
        return [value(draw, schema.items, depth + 1)]
    if schema.type == "map":
        return {"k": value(draw, schema.values, depth + 1)}
    if schema.type == "enum":
        return draw.choice(schema.symbols)
    return b"f" * schema.size if schema.type == "fixed" else VALUES[schema.type]


def decorated(draw: random.Random, schema: Any) -> str:
    """Its text, with properties and numbers that Java drops or spells differently."""
    schema = copy.deepcopy(schema)
    defaults = ("1", "1e3", "0.10", "1e-7", "1e22", "0.1234567890123456789", '"NaN"')
    for kind in ("double", "float", {"type": "double", "unit": "m"}):
        field = {"name": f"d{len(schema['fields'])}", "type": kind, "default": "NUMBER"}
        schema["fields"].append(field | {"order": draw.choice(["ascending", "ignore"])})
    extras = {"name": "tag", "doc": "é\n", "size": 1, "values": "x", "aliases": [], "z": None}
    extras |= {"default": None, "limit": {"b": "NUMBER", "a": []}}
    for node in [each for each in _nodes(schema) if isinstance(each, dict)]:
        for name in draw.sample(sorted(extras), 2):
            if name != "default" or node["type"] in ("array", "map", "enum", "record"):
                node.setdefault(name, extras[name])
    return re.sub('"NUMBER"', lambda _: draw.choice(defaults), json.dumps(schema))
