"""A consumer gets what fastavro's own reader gets, and can write it again with its own schema."""

import io
import json
from datetime import UTC, datetime
from decimal import Decimal
from itertools import count, product
from random import Random

import fastavro
import pytest

from barnabas.records import kernels
from barnabas.serialization import Avro, RegistryClient
from tests.serialization.avro_cases import CONTEXT, HEAD, LOGICAL, NOON, SCALARS, serde_for
from tests.serialization.registry import unchecked_registry

pytestmark = pytest.mark.parametrize("compiled", [True, False])
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}


@pytest.fixture(autouse=True)
def _kernels(compiled, monkeypatch):
    monkeypatch.setattr(kernels, "COMPILED", compiled)


def row(kind, **more):
    return {"type": "record", "name": "R", "fields": [{"name": "f", "type": kind, **more}]}


def logical(name):
    return {"type": LOGICAL[name][0], "logicalType": name}


def library(writer, reader, data):
    try:
        return fastavro.schemaless_reader(io.BytesIO(data[5:]), writer, reader)
    except fastavro.read.SchemaResolutionError, UnicodeDecodeError:
        return "refused"


def consumer(writer, reader, data):
    try:
        value = serde_for(writer, reader).deserialize(data, CONTEXT)
    except fastavro.read.SchemaResolutionError, ValueError:
        return "refused"
    serde_for(reader).serialize(value, CONTEXT)
    return value


NEXT = {
    "int": ["long", "float", "double"],
    "long": ["float", "double", "int"],
    "float": ["double"],
    "string": ["bytes"],
    "bytes": ["string"],
}


class History:
    """Versions of a record. Each changes types, symbols, names and fields of the one before."""

    def __init__(self, seed):
        self.random, self._names = Random(seed), (f"n{n}" for n in count())
        self.versions = [self._record(0)]
        for _ in range(3):
            self.versions.append(self._changed(self.versions[-1]))

    def _record(self, depth):
        fields = [self._field(depth + 1) for _ in range(self.random.randint(1, 3))]
        return {"type": "record", "name": next(self._names), "fields": fields}

    def _field(self, depth):
        kind = self._type(depth)
        if self.random.random() < 0.6:
            return {"name": next(self._names), "type": ["null", kind], "default": None}
        return {"name": next(self._names), "type": kind}

    def _type(self, depth):
        match self.random.randrange(8 if depth < 3 else 5):
            case 0:
                return logical(self.random.choice(["date", "timestamp-micros", "uuid"]))
            case 1 | 2:
                symbols = {"symbols": list("OABC"), "default": "O"}
                return {"type": "enum", "name": next(self._names), **symbols}
            case 5:
                return self._record(depth)
            case 6:
                return {"type": "array", "items": self._type(depth + 1)}
            case 7:
                return {"type": "map", "values": self._type(depth + 1)}
        return self.random.choice(list(NEXT))

    def _changed(self, node):
        random, changes = self.random, self.random.random() < 0.4
        match node:
            case ["null", inner]:
                return ["null", self._changed(inner)]
            case {"symbols": _} if changes:
                return node | {"symbols": ["O", *random.sample("ABCD", 2)]}
            case {"items": inner} | {"values": inner}:
                return node | {"items" if "items" in node else "values": self._changed(inner)}
            case {"fields": fields}:
                fields = [each | {"type": self._changed(each["type"])} for each in fields]
                if changes:
                    fields[0] |= {"name": next(self._names), "aliases": [fields[0]["name"]]}
                if random.random() < 0.3:
                    fields = [*fields[random.randrange(2) :], self._field(2)]
                return node | {"fields": fields}
            case str() if changes:
                return random.choice(NEXT.get(node, [node]))
        return node

    def value(self, node):
        match node:
            case list():
                return self.value(self.random.choice([*node, node[1]]))
            case {"symbols": symbols}:
                return self.random.choice(symbols)
            case {"items": inner}:
                return [self.value(inner), self.value(inner)]
            case {"values": inner}:
                return {"k": self.value(inner)}
            case {"fields": fields}:
                return {each["name"]: self.value(each["type"]) for each in fields}
            case {"logicalType": name}:
                return self.random.choice(LOGICAL[name][1])
        return self.random.choice(SCALARS[node])


def ordered(value):
    if isinstance(value, dict):
        return {key: ordered(value[key]) for key in sorted(value)}
    return list(map(ordered, value)) if isinstance(value, list) else repr(value)


def test_every_version_reads_every_other_as_fastavro_does():
    refused = []
    for history in map(History, range(40)):
        for writer, reader in product(history.versions, repeat=2):
            fastavro.schemaless_writer(out := io.BytesIO(), writer, history.value(writer))
            data = HEAD + out.getvalue()
            found = consumer(writer, reader, data)
            assert ordered(found) == ordered(library(writer, reader, data)), (writer, reader, data)
            refused.append(found == "refused")
    assert 0.1 < sum(refused) / len(refused) < 0.5


def test_a_dropped_symbol_is_the_default_even_if_both_versions_are_registered():
    with unchecked_registry() as running:
        old, new = (
            Avro(
                RegistryClient(running.url),
                json.dumps(row({"type": "enum", "name": "E", "symbols": each, "default": "OTHER"})),
            )
            for each in (["OTHER", "HELD"], ["OTHER"])
        )
        data = old.serialize({"f": "HELD"}, CONTEXT)
        other = new.serialize({"f": "OTHER"}, CONTEXT)
        assert new.serialize(new.deserialize(data, CONTEXT), CONTEXT) == other


@pytest.mark.parametrize(
    ("written", "value", "wanted", "expected"),
    [
        ("long", 2**53 + 1, "double", float(2**53)),
        (MONEY, Decimal("12.50"), "string", "12.50"),
        (MONEY | {"scale": 8}, Decimal("1e-8"), "string", "0.00000001"),
        ("string", "12.50", MONEY, Decimal("12.50")),
        (logical("date"), NOON.date(), logical("timestamp-millis"), datetime(2026, 1, 1, tzinfo=UTC)),
        (logical("timestamp-millis"), 5, logical("timestamp-nanos"), 5_000_000),
        (logical("timestamp-nanos"), int(NOON.timestamp()) * 10**9, logical("timestamp-millis"), NOON),
        (logical("timestamp-millis"), NOON, logical("local-timestamp-micros"), NOON.replace(tzinfo=None)),
    ],
)  # fmt: skip
def test_a_value_takes_the_readers_type(written, value, wanted, expected):
    data = serde_for(row(written)).serialize({"f": value}, CONTEXT)
    assert repr(consumer(row(written), row(wanted), data)) == repr({"f": expected})


def test_digits_that_the_readers_type_lacks_are_never_dropped():
    exact, wanted = {"f": NOON.replace(microsecond=1)}, row(logical("timestamp-millis"))
    serde = serde_for(micros := row(logical("timestamp-micros")), wanted)
    assert serde.deserialize(serde_for(micros).serialize(exact, CONTEXT), CONTEXT) == exact
    with pytest.raises(ValueError, match="microseconds would be lost"):
        serde_for(wanted).serialize(exact, CONTEXT)
    data = serde_for(nanos := row(logical("timestamp-nanos"))).serialize({"f": 1}, CONTEXT)
    with pytest.raises(ValueError, match="has nanoseconds"):
        serde_for(nanos, wanted).deserialize(data, CONTEXT)


@pytest.mark.parametrize(
    ("kind", "default", "expected"),
    [
        (logical("date"), 0, datetime(1970, 1, 1).date()),
        ([logical("timestamp-millis"), "null"], 0, datetime(1970, 1, 1, tzinfo=UTC)),
        ({"type": "array", "items": MONEY}, ["\x05"], [Decimal("0.05")]),
    ],
)
def test_a_default_has_its_logical_type(kind, default, expected):
    empty = {"type": "record", "name": "R", "fields": []}
    data = serde_for(empty).serialize({}, CONTEXT)
    assert consumer(empty, row(kind, default=default), data) == {"f": expected}
