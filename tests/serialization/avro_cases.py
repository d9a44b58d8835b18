"""Generated Avro schemas and values, and what the serializer and Connect's converter make of them."""

import json
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from random import Random
from types import SimpleNamespace
from uuid import UUID

from barnabas.connect.config import parsed
from barnabas.connect.converters.avro import AvroConverter
from barnabas.serialization.avro import Avro
from barnabas.serialization.base import Context
from barnabas.serialization.registry.schemas import AVRO, Registered, Schema

CONTEXT, HEAD = Context("t", "value"), b"\0\0\0\0\1"
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
INSTANTS = [
    NOON,
    NOON - timedelta(30_000, 0, 1000),
    datetime(9999, 12, 31, 23, 59, 59, 999000, UTC),
]
SCALARS = {
    "null": [None],
    "boolean": [True, False],
    "int": [0, -1, 63, 64, -65, 2**31 - 1, -(2**31)],
    "long": [1, 2**31, 2**53 + 1, 2**62, -(2**62) - 1, 2**63 - 1, -(2**63)],
    "float": [0.1, -0.0, 1.5, 1e-45, 3e38, float("nan")],
    "double": [0.1, 1e308, 5e-324, float("-inf")],
    "string": ["", "tea", "naïve \U0001f600\0", "x" * 70],
    "bytes": [b"", b"tea", b"\xff\0"],
}
LOGICAL = {
    "date": ("int", [date.min, date(2026, 1, 1), date.max]),
    "time-millis": ("int", [time(), time(23, 59, 59, 999000)]),
    "time-micros": ("long", [time(1, 2, 3, 4), time.max]),
    "timestamp-millis": ("long", INSTANTS),
    "timestamp-micros": ("long", [*INSTANTS, NOON.replace(microsecond=1)]),
    "local-timestamp-micros": ("long", [each.replace(tzinfo=None) for each in INSTANTS]),
    "timestamp-nanos": ("long", [2**61]),
    "uuid": ("string", [UUID(int=7)]),
    "decimal": ("bytes", [Decimal(text) for text in ("0.00", "-1.28", "1.28", "9999999.99")]),
}
ODD = [
    *(each for values in SCALARS.values() for each in values),
    *(each for _, values in LOGICAL.values() for each in values),
    *(2**63, 2.0, 1e39, "\ud800", "A", "2026-01-01", bytearray(b"abcd"), Decimal("0.001")),
    *([], (), {}, {1: 2}, {"f0": None}, ("int", 1), ("string", "a"), ("null", None), (1, 2, 3)),
]
DEFAULTS = {
    "null": None,
    "int": 7,
    "long": 8,
    "double": 1,
    "string": "d",
    "bytes": "ÿ",
    "enum": "B",
}
UNBOUNDED = [
    {"type": "array", "items": "null"},
    {"type": "array", "items": {"type": "record", "name": "Empty", "fields": []}},
    {"type": "record", "name": "List", "fields": [{"name": "next", "type": ["null", "List"]}]},
    {"type": "record", "name": "Endless", "fields": [{"name": "next", "type": "Endless"}]},
]
"""Schemas in which the size of the input bounds neither the memory nor the stack."""


def kind_of(node):
    return "union" if isinstance(node, list) else node if isinstance(node, str) else node["type"]


def _default(node):
    node = node[0] if isinstance(node, list) else node
    if kind_of(node) != "record":
        return (DEFAULTS | {"array": [], "map": {}}).get(kind_of(node), ...)
    fields = {field["name"]: _default(field["type"]) for field in node["fields"]}
    return ... if ... in fields.values() else fields


class Case:
    """A schema, a reader's changed copy of it, and values."""

    def __init__(self, seed):
        self.random, self.named = Random(seed), {}
        self.schema = self._record(0) if seed % 8 else self._type(0)
        self.reader = self._changed(self.schema)

    def _define(self, kind, **rest):
        name = f"shop.N{len(self.named)}"
        return self.named.setdefault(name, {"type": kind, "name": name, **rest})

    def _field(self, name, node):
        default = _default(node) if self.random.random() < 0.6 else ...
        return {"name": name, "type": node} | ({} if default is ... else {"default": default})

    def _record(self, depth):
        made, count = self._define("record"), self.random.randint(depth == 0, 5)
        made["fields"] = [self._field(f"f{at}", self._type(depth + 1)) for at in range(count)]
        return made

    def _type(self, depth):
        random = self.random
        match random.randrange(16 if depth < 3 else 9):
            case 0 | 1:
                name = random.choice(list(LOGICAL))
                return {"type": LOGICAL[name][0], "logicalType": name, "precision": 9, "scale": 2}
            case 2:
                return self._define("enum", symbols=["A", "B", "C"])
            case 3:
                decimal = {"logicalType": "decimal", "precision": 9, "scale": 2}
                return self._define("fixed", size=4, **random.choice([{}, decimal]))
            case 4:
                return {"type": "int", "connect.type": "int8"} if random.random() < 0.2 else "long"
            case 9:
                return self._record(depth)
            case 10:
                item = self._type(depth + 1)
                # Each item takes a byte. `UNBOUNDED` has the arrays whose items take none.
                empty = kind_of(item) in ("null", "record")
                return {"type": "array", "items": [item] if empty else item}
            case 11:
                return {"type": "map", "values": self._type(depth + 1)}
            case 12 if self.named and random.random() < 0.5:
                return ["null", random.choice(list(self.named))]
            case 13 | 14 | 15:
                return self._union(depth)
        return random.choice(list(SCALARS))

    def _union(self, depth):
        branches = {"null": "null"} if self.random.random() < 0.6 else {}
        for _ in range(self.random.choice([1, 1, 3])):
            before = dict(self.named)
            node = self._record(depth) if self.random.random() < 0.3 else self._type(depth + 1)
            name = node["name"] if isinstance(node, dict) and "name" in node else kind_of(node)
            if name == "union" or branches.setdefault(name, node) is not node:
                self.named = before
        return list((branches | {"null": "null"} if len(branches) < 2 else branches).values())

    def _changed(self, node):
        random, kind = self.random, kind_of(node)
        changes = random.random() < 0.3
        if kind == "union":
            branches = [b if isinstance(b, str) else self._changed(b) for b in node]
            return random.choice([branches[::-1], branches[-1]]) if changes else branches
        if kind == "record":
            fields = [f | {"type": self._changed(f["type"])} for f in node["fields"]]
            if changes and fields:
                fields[0] |= {"name": "renamed", "aliases": ["f0"]}
            if random.random() < 0.3:
                fields = [self._field("new", self._type(2)), *fields[:-1]]
            return node | {"fields": fields}
        if inner := {"array": "items", "map": "values"}.get(kind):
            return node | {inner: self._changed(node[inner])}
        if kind == "enum" and changes:
            return node | {"symbols": ["C", "A"]} | random.choice([{}, {"default": "C"}])
        if changes and isinstance(node, str) and kind != "null":
            wider = {"int": "long", "string": "bytes", "bytes": "string"}.get(node, "double")
            return random.choice([wider, ["null", node]])
        return node

    def value(self, node=None, depth=0):
        random, node = self.random, node or self.schema
        node = self.named.get(node, node) if isinstance(node, str) else node
        kind, count = kind_of(node), range(random.randrange(3))
        if kind == "union":
            return None if depth > 5 and "null" in node else self.value(random.choice(node), depth)
        if kind == "record":
            return {f["name"]: self.value(f["type"], depth + 1) for f in node["fields"]}
        if kind == "array":
            return [self.value(node["items"], depth + 1) for _ in count]
        if kind == "map":
            return {f"é{at}": self.value(node["values"], depth + 1) for at in count}
        if isinstance(node, dict) and "logicalType" in node:
            return random.choice(LOGICAL[node["logicalType"]][1])
        return random.choice({**SCALARS, "enum": "ABC", "fixed": [b"ab\0d"]}[kind])

    def spoiled(self, value):
        """Return the value with one part replaced, added or left out."""
        random = self.random
        if value and isinstance(value, dict) and random.random() < 0.9:
            key = random.choice([*value, *value, "extra"])
            rest = {name: each for name, each in value.items() if name != key}
            return rest if random.random() < 0.2 else value | {key: self.spoiled(value.get(key))}
        if value and isinstance(value, list) and random.random() < 0.8:
            return [self.spoiled(value[0]), *value[1:]]
        return None if random.random() < 0.1 else random.choice(ODD)

    def damaged(self, data):
        at, byte = self.random.randint(5, len(data)), self.random.choice(b"\0\1\2\3\x7f\x80\xff")
        changed = data[:at] + bytes([byte]) + data[at + 1 :]
        return self.random.choice([data[:at], changed, changed])


def registry_with(schema):
    """A registry that has only this schema, with the id 1."""
    found = Registered(1, Schema(json.dumps(schema), AVRO), "t-value")
    return SimpleNamespace(
        schema=lambda *_, **__: found.schema,
        registered=lambda *_, **__: found,
        latest=lambda *_: found,
        lookup=lambda *_: found,
        referenced=lambda *_: {},
        latest_ttl_ms=None,
    )


def serde_for(schema, reader=None, named=False):
    kind = make_dataclass("Anything", []) if named else None
    serde = Avro(registry_with(schema), json.dumps(reader or schema), kind)
    if named:
        serde._shape.from_native = _with_names
    return serde


def _with_names(value):
    if isinstance(value, dict):
        return getattr(value, "name", None), {k: _with_names(v) for k, v in value.items()}
    return [_with_names(each) for each in value] if isinstance(value, list) else value


def converter_for(schema, seed=0):
    given = {"schema.registry.url": "http://127.0.0.1:1", "use.latest.version": "true"}
    given |= {"output.form": "java"} if seed & 1 else {}
    given |= {"ignore.default.for.nullables": "true"} if seed & 2 else {}
    converter = AvroConverter(parsed(AvroConverter.settings, given))
    converter.registry, converter.micros_in_header = registry_with(schema), bool(seed & 4)
    return converter


def outcomes(seed):
    """Return a line for each call: its name, its input, and its result or error."""
    case, lines = Case(seed), []

    def attempt(name, given, call):
        try:
            result = call(given)
        except Exception as error:
            lines.append(f"{seed} {name} {given!a} -> {type(error).__name__} {str(error)!a}")
            return None
        lines.append(f"{seed} {name} {given!a} -> {result!a}")
        return result

    readers = {
        f"read{' resolved' * bool(reader)}{' named' * named}": serde_for(case.schema, reader, named)
        for reader in (None, case.reader)
        for named in (False, True)
    }
    converter = converter_for(case.schema, seed // 8)
    for turn in range(12):
        value = case.spoiled(case.value()) if turn % 2 else case.value()
        data = attempt("write", value, lambda v: readers["read"].serialize(v, CONTEXT))
        if data is None:
            continue
        for state, each in ((" damaged", case.damaged(data)), ("", data)):
            for name, serde in readers.items():
                attempt(name + state, each, lambda d, serde=serde: serde.deserialize(d, CONTEXT))
            value = attempt("decode" + state, each, lambda d: converter.decode("t", d)[1])
        if value is not None:
            schema = converter.decode("t", data)[0]
            for each in (value, case.spoiled(value), case.spoiled(value)):
                attempt("encode", each, lambda v, schema=schema: converter.encode("t", schema, v))
    return lines
