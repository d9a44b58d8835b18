"""`Protobuf` reads a legal change as Protobuf does, and follows a move of Connect's."""

from itertools import count, product
from random import Random
from unittest.mock import Mock

import pytest
from google.protobuf import message_factory
from google.protobuf.wrappers_pb2 import StringValue

from barnabas.serialization import (
    Context,
    Protobuf,
    RegistryClient,
    RegistryUnavailable,
    Schema,
    SchemaNotFound,
    header,
    message_indexes,
)
from tests.compare.scenarios.schema_changes import LEGAL_PROTOBUF
from tests.serialization.registry import unchecked_registry
from tests.sql.generated_topics import IMPORTS, protobuf_file

CONTEXT = Context("t", "value")
WITH_FAX, WITHOUT_FAX = "string fax = 1; string city = 2;", "string city = 1;"


@pytest.fixture(scope="module")
def url():
    with unchecked_registry() as running:
        yield running.url


@pytest.fixture
def registry(url):
    return RegistryClient(url)


def version(registry, fields, package="package db.public.t;", name="Value"):
    """Register a version, and return its class and a function that encodes a record.

    By default it has the name that Connect gives to a captured table's rows.
    """
    text = f'syntax = "proto3"; {package} {IMPORTS} message {name} {{ {fields} }}'
    number = registry.register("t-value", Schema(text, "PROTOBUF"))
    message = protobuf_file(registry, number).message_types_by_name[name]
    kind = message_factory.GetMessageClass(message)
    return kind, lambda **value: header(number) + b"\0" + kind(**value).SerializeToString()


def by_hand(registry, fields):
    return version(registry, fields, "package acme.shop.v1;")


def hand_written_history(random):
    """Versions in which names pass freely between fields, while each number keeps its type."""
    kinds = [random.choice(["int64", "string", "repeated string"]) for _ in range(5)]
    for _ in range(3):
        numbers = (
            range(random.randint(2, 5)) if random.random() < 0.7 else random.sample(range(5), 3)
        )
        fields = list(zip(numbers, random.sample("abcde", 5), strict=False))
        values = {"int64": lambda n: n + 1, "string": str, "repeated string": lambda n: [str(n)]}
        text = " ".join(f"{kinds[n]} {name} = {n + 1};" for n, name in fields)
        yield text, {name: values[kinds[n]](n) for n, name in fields}


def test_every_version_reads_every_other_as_the_library_does(registry):
    for seed in range(8):
        versions = [(*by_hand(registry, t), v) for t, v in hand_written_history(Random(seed))]
        for (_, encode, value), (kind, *_) in product(versions, repeat=2):
            serde, data = Protobuf(registry, kind), encode(**value)
            found = serde.deserialize(data, CONTEXT)
            assert found == kind.FromString(data[6:])
            assert serde.deserialize(serde.serialize(found, CONTEXT), CONTEXT) == found


@pytest.mark.parametrize("name", LEGAL_PROTOBUF)
@pytest.mark.parametrize("step", [1, -1], ids=["old records", "new records"])
def test_a_legal_change_is_read_by_number(registry, name, step):
    (writer, value), (reader, _) = LEGAL_PROTOBUF[name][::step]
    data, kind = by_hand(registry, writer)[1](**value), by_hand(registry, reader)[0]
    # Equal messages also have the same unknown fields.
    assert Protobuf(registry, kind).deserialize(data, CONTEXT) == kind.FromString(data[6:])


@pytest.mark.parametrize(
    ("writer", "value", "reader", "expected"),
    [
        (WITH_FAX, {"fax": "5", "city": "Oslo"}, WITHOUT_FAX, {"city": "Oslo"}),
        (WITHOUT_FAX, {"city": "Oslo"}, WITH_FAX, {"city": "Oslo"}),
        ("int32 a = 1; int32 b = 2;", {"a": 1, "b": 2}, "int32 b = 1; int32 a = 2;", {"a": 1, "b": 2}),
        ("int32 x = 1; int32 n = 2;", {"x": 1, "n": 2}, "int64 n = 1;", {"n": 2}),
        ("string x = 1; optional int32 n = 2;", {"n": 0}, "optional int64 n = 1;", {"n": 0}),
        ("string x = 1; string s = 2;", {"x": "a", "s": "b"}, "repeated string s = 1;", {"s": ["b"]}),
        ("int32 id = 1; int32 x = 2; int32 n = 3;", {"id": 1, "x": 2, "n": 3}, "int32 key = 1; int32 n = 2;", {"key": 1, "n": 3}),
        ("int32 a = 1; int32 b = 2; int32 c = 3;", {"a": 1, "b": 2, "c": 3}, "int32 c = 1; int32 d = 2;", {"c": 3}),
        (WITH_FAX, {"fax": "5", "city": "Oslo"}, "string city = 1; string fax = 3;", {"fax": "5", "city": "Oslo"}),
        ("string city = 1; int32 z = 3;", {"city": "Oslo"}, WITH_FAX, {"city": "Oslo"}),
        ("int32 x = 1; map<int32, string> m = 2;", {"m": {1: "a"}}, "map<int32, string> m = 1;", {"m": {1: "a"}}),
        ("string x = 1; google.protobuf.Timestamp t = 2;", {"x": "a", "t": {}}, "google.protobuf.Timestamp t = 1;", {"t": {}}),
    ],
)  # fmt: skip
def test_a_moved_field_is_read_by_name(registry, writer, value, reader, expected):
    data, kind = version(registry, writer)[1](**value), version(registry, reader)[0]
    assert Protobuf(registry, kind).deserialize(data, CONTEXT) == kind(**expected)


@pytest.mark.parametrize(
    ("package", "name", "more", "city"),
    [
        ("", "ConnectDefault1", "", "Oslo"),
        ("package db.public.t;", "Key", "", "Oslo"),
        ("package routed;", "Envelope", "string before = 7; string after = 8; string op = 9;", "Oslo"),
        ("", "customers", 'string n = 9 [json_name = "decimal_scale_2_n"];', "Oslo"),
        ("", "Envelope", "", "5"),
        ("package kv;", "Value", "", "5"),
        ("package db.public.t; message Other {}", "Value", "", "5"),
    ],
)  # fmt: skip
def test_only_a_schema_that_shows_connects_hand_is_read_by_name(
    registry, package, name, more, city
):
    data = version(registry, WITH_FAX + more, package, name)[1](fax="5", city="Oslo")
    if "Other" in package:
        data = data[:5] + message_indexes([1]) + data[6:]
    kind, _ = version(registry, WITHOUT_FAX + more, package, name)
    assert Protobuf(registry, kind).deserialize(data, CONTEXT).city == city


def test_the_messages_around_a_move_are_read_by_number(registry):
    around = "message I {{ {} }} I {} = 1; repeated I all = 2; map<string, I> by = 3; {}".format
    _, encode = version(registry, around(WITH_FAX, "row", "int32 op = 4; int32 extra = 5;"))
    kind, _ = version(registry, around(WITHOUT_FAX, "after", "int32 kind = 4;"), "package shop;")
    old, new = {"fax": "5", "city": "Oslo"}, {"city": "Oslo"}
    data = encode(row=old, all=[old, {}], by={"a": old}, op=7, extra=8)
    expected = kind(after=new, all=[new, {}], by={"a": new}, kind=7)
    expected.MergeFromString(encode(extra=8)[6:])
    for topic in ("t", "a copy of t"):
        assert Protobuf(registry, kind).deserialize(data, Context(topic, "value")) == expected


@pytest.mark.parametrize(
    ("written", "value", "read"),
    [("string", "12", "int32"), ("int64", 2**40, "int32"), ("int64", 1250, "double")],
)
def test_a_moved_field_that_the_class_cannot_hold_is_an_error(registry, written, value, read):
    data = version(registry, f"bytes x = 1; {written} n = 2;")[1](n=value)
    kind, _ = version(registry, f"{read} n = 1;")
    with pytest.raises(ValueError, match=r"schema \d+ and the class Value differ.*Value\.n"):
        Protobuf(registry, kind).deserialize(data, CONTEXT)


@pytest.mark.parametrize("absent", [None, Mock(), Mock(spec=RegistryClient)])
def test_reading_needs_no_registry(absent, caplog):
    serde, data = Protobuf(absent, StringValue), header(1) + b"\0\n\3tea"
    assert not serde.deserialize_waits(data, CONTEXT)
    assert serde.deserialize(data, CONTEXT).value == "tea"
    assert not caplog.records
    assert absent is None or not absent.mock_calls


def test_a_record_is_read_only_after_an_outage_and_then_needs_no_registry(url, registry):
    class Failing(RegistryClient):
        def schema(self, *args, **options):
            if next(requests) != 1:
                raise RegistryUnavailable("down")
            return super().schema(*args, **options)

    requests = count()
    data = version(registry, WITH_FAX)[1](fax="5", city="Oslo")
    serde = Protobuf(Failing(url, basic_auth="own:state"), version(registry, WITHOUT_FAX)[0])
    with pytest.raises(RegistryUnavailable):
        serde.deserialize(data, CONTEXT)
    for waits in (True, False):
        assert serde.deserialize_waits(data, CONTEXT) == waits
        assert serde.deserialize(data, CONTEXT).city == "Oslo"


def test_a_record_of_an_unknown_schema_is_not_read(registry):
    data = version(registry, WITH_FAX)[1](fax="5", city="Oslo")
    serde = Protobuf(registry, version(registry, WITHOUT_FAX)[0])
    with pytest.raises(SchemaNotFound):
        serde.deserialize(header(999_999) + data[5:], CONTEXT)
