"""What a serializer writes it reads back, as the same class and with every digit, or it refuses."""

import dataclasses
import datetime as dt
import enum
import json
import pickle
import re
import typing
import uuid
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Any

import pydantic
import pytest

from barnabas.serialization import (
    Avro,
    Context,
    Double,
    Json,
    JsonSchema,
    MsgPack,
    Reference,
    RegistryClient,
    Schema,
    SerializationError,
    header,
)
from tests.serialization.registry import LaxClient, unchecked_registry

HERE = Context("t", "value")
LONG = "1234567890.123456789012"
NOON = dt.datetime(2026, 1, 2, 12, tzinfo=dt.UTC)
T = typing.TypeVar("T")


@pytest.fixture(scope="module")
def client():
    with unchecked_registry() as running:
        yield RegistryClient(running.url, retries=0)


@pytest.fixture(scope="module")
def lax_client():
    with unchecked_registry() as running:
        yield LaxClient(running)


def dataclass_of(name, **fields):
    return dataclasses.make_dataclass(name, list(fields.items()))


def model_of(name, **fields):
    return pydantic.create_model(name, **{key: (kind, ...) for key, kind in fields.items()})


def strict_model_of(name, **fields):
    fields = {key: (kind, ...) for key, kind in fields.items()}
    return pydantic.create_model(name, __config__={"strict": True}, **fields)


class Colour(enum.Enum):
    RED = "red"


class Point(typing.NamedTuple):
    x: int
    y: Decimal


@dataclasses.dataclass
class Page(typing.Generic[T]):
    items: list[T]


@dataclasses.dataclass(eq=False)
class Tree:
    children: list[Tree]
    size: int = dataclasses.field(init=False, default=0)


def trip(form, value):
    return form.deserialize(form.serialize(value, HERE), HERE)


@pytest.mark.parametrize("form", [Json, MsgPack])
@pytest.mark.parametrize("make", [dataclass_of, model_of, strict_model_of])
def test_fields_round_trip(form, make):
    for kind, value in [
        (dict[int, str], {1: "tea"}),
        (dict[uuid.UUID, Decimal], {uuid.UUID(int=1): Decimal("1.10")}),
        (typing.NewType("UserId", int), 7),
        (Decimal, Decimal(LONG)),
        (dt.datetime | None, NOON),
        (dt.timedelta, dt.timedelta(days=1, microseconds=1)),
        (Colour, Colour.RED),
        (float | int, 2**62 + 1),
        (tuple[int, str], (1, "a")),
        (frozenset[int], frozenset({1})),
        (Sequence[int], [1]),
        (Mapping[str, bytes], {"a": b"b"}),
        (Point, Point(1, Decimal("0.10"))),
        (Any, {"a": [0.1, None]}),
    ]:
        cls = make("Row", field=kind)
        back = trip(form(cls), cls(field=value))
        assert re.sub(r"TzInfo\((0|UTC)\)", "datetime.timezone.utc", repr(back.field)) == repr(
            value
        )


def test_generic_and_recursive_dataclasses():
    assert trip(MsgPack(Page[Decimal]), Page([Decimal(1)])).items == [Decimal(1)]
    tree = Tree([Tree([])])
    tree.size = 2
    back = trip(pickle.loads(pickle.dumps(Json(Tree))), tree)
    assert (back.size, type(back.children[0])) == (2, Tree)


@pytest.mark.parametrize("form", [Json, MsgPack])
@pytest.mark.parametrize("make", [dataclass_of, model_of])
def test_a_value_that_would_not_round_trip_is_refused(form, make):
    credit, debit = make("Credit", cents=int), make("Debit", cents=int)
    child = type("Child", (credit,), {})
    for kind, value in [
        (credit | debit, debit(cents=1)),
        (credit, child(cents=1)),
        (Any, NOON),
        (dict[str, Any], {"a": Decimal("1.1")}),
    ]:
        cls = make("Row", field=kind)
        with pytest.raises(SerializationError, match="read back"):
            form(cls).serialize(cls(field=value), HERE)


def test_a_wrong_type_and_a_masked_secret_are_refused():
    row = dataclass_of("Row", n=int)
    with pytest.raises(SerializationError, match=r"Row\.n: str"):
        Json(row).serialize(row("1"), HERE)
    login = model_of("Login", password=pydantic.SecretStr)
    with pytest.raises(SerializationError, match=r"^Login\.password \(SecretStr\) would be read"):
        Json(login).serialize(login(password="hunter2"), HERE)


@pytest.mark.parametrize("make", [dataclass_of, model_of, strict_model_of])
@pytest.mark.parametrize("text", [LONG, "1.10", "1E+400"])
def test_a_json_number_reaches_a_decimal_with_every_digit(make, text):
    for kind in (Decimal, Decimal | dt.date | None):
        cls = make("Row", amount=kind, rate=float)
        back = Json(cls).deserialize(b'{"amount":%b,"rate":0.50}' % text.encode(), HERE)
        assert (str(back.amount), repr(back.rate)) == (text, "0.5")


def test_json_without_a_class_keeps_digits():
    data = b'[%b,1E+400,0.1,%d,"\xc3\xbc"]' % (LONG.encode(), 10**30)
    value = Json().deserialize(data, HERE)
    assert value == [Decimal(LONG), Decimal("1e400"), 0.1, 10**30, "ü"]
    assert Json().serialize(value, HERE) == data
    assert Json().deserialize(b"\xef\xbb\xbf[0.10000000000000001]", HERE) == [0.1]
    assert Json().serialize({1: (2,)}, HERE) == b'{"1":[2]}'
    assert str(trip(Json(decimals=True), [Decimal("1.10")])[0]) == "1.10"
    for bad in (float("nan"), NOON, b"x", {1}, Decimal("1.1"), {1: 1, "1": 2}):
        with pytest.raises((ValueError, TypeError), match=r"JSON|Decimal"):
            Json().serialize({"a": bad}, HERE)
    with pytest.raises(SerializationError, match="does not fit"):
        Double().serialize(2**53 + 1, HERE)


def record(name, /, **fields):
    listed = [
        {"name": key, **(kind if "default" in kind else {"type": kind})}
        for key, kind in fields.items()
    ]
    return {"type": "record", "name": name, "namespace": "shop", "fields": listed}


def avro(client, schema, *kind):
    return Avro(client, json.dumps(schema), *kind)


MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}


@pytest.mark.parametrize("make", [dataclass_of, model_of])
def test_avro_keeps_the_branch_of_a_union(client, make):
    credit, debit = make("Credit", cents=int), make("Debit", cents=int)
    booking = make("Booking", one=credit | debit | None, many=dict[int, list[credit | debit]])
    many = {"type": "map", "values": {"type": "array", "items": ["Credit", "Debit"]}}
    union = [record("Credit", cents="int"), record("Debit", cents="int")]
    form = avro(client, record("Booking", one=[*union, "null"], many=many), booking)
    value = booking(one=debit(cents=1), many={7: [debit(cents=2), credit(cents=3)]})
    assert form.serialize(value, HERE)[5] == 2
    assert trip(form, value) == value
    assert trip(avro(client, union, credit | debit), debit(cents=1)) == debit(cents=1)
    others = make("In", cents=int) | make("Out", cents=int)
    data = avro(client, union).serialize(("Debit", {"cents": 1}), HERE)
    with pytest.raises(ValueError, match="fits both In and Out"):
        Avro(client, None, others).deserialize(data, HERE)


@pytest.mark.parametrize(
    ("schema", "value"),
    [
        (["float", "double"], 0.1),
        (["double", "long"], 2**53 + 1),
        (["int", "boolean"], True),
        (["null", {"type": "int", "logicalType": "date"}, MILLIS], NOON),
        (["string", MONEY], Decimal("-1234567890123456789012345678.90")),
        ({**MONEY, "type": "fixed", "name": "F", "size": 16}, Decimal("-1.28")),
        (MONEY, Decimal("1.28")),
        (MILLIS, dt.datetime(1969, 12, 31, 23, 59, 59, 1000, dt.UTC)),
        ({"type": "array", "items": ["null", "string"]}, ["null", None]),
        ({"type": "enum", "name": "E", "symbols": ["not-valid"]}, "not-valid"),
        ({"type": "bytes", "logicalType": "decimal"}, b"no precision"),
        (
            record("R", a=record("S", n="int"), b=record("S", n="int")),
            {"a": {"n": 1}, "b": {"n": 2}},
        ),
    ],
)
def test_avro_values_round_trip(lax_client, schema, value):
    assert repr(trip(avro(lax_client, schema), value)) == repr(value)


@pytest.mark.parametrize(
    ("schema", "value", "told"),
    [
        (MILLIS, NOON.replace(microsecond=1), "microseconds would be lost"),
        (["null", MILLIS], NOON.replace(tzinfo=None), "no time zone"),
        ({"type": "int", "logicalType": "date"}, NOON, "not date"),
        (MONEY, Decimal("1.001"), "digits would be lost"),
        (MONEY, Decimal("NaN"), "digits would be lost"),
        ("double", Decimal(LONG), "not double"),
        ("float", 2**24 + 1, "not float"),
        ("float", 1e300, "not float"),
    ],
)
def test_avro_refuses_to_lose_digits(client, schema, value, told):
    with pytest.raises(ValueError, match=told):
        avro(client, schema).serialize(value, HERE)


def test_top_level_avro_bytes_have_no_length_prefix(client):
    assert avro(client, "bytes").serialize(b"png", HERE)[5:] == b"png"


def test_avro_defaults_have_their_types_and_lax_ones_are_ignored(lax_client):
    lax = {"type": "string", "default": None}
    new = avro(
        lax_client,
        record(
            "Bill",
            note=lax,
            fee={"type": MONEY, "default": "\u00ff"},
            due={"type": ["null", MILLIS], "default": 0},
            seals={"type": {"type": "array", "items": "bytes"}, "default": ["\u00ff"]},
            rate={"type": record("Rate", n={"type": "double", "default": 1}), "default": {}},
        ),
    )
    epoch = dt.datetime.fromtimestamp(0, dt.UTC)
    right = {"note": "", "fee": Decimal("-0.01"), "due": epoch, "seals": [b"\xff"]}
    right["rate"] = {"n": 1.0}
    old = avro(lax_client, record("Bill", note=lax)).serialize({"note": ""}, HERE)
    new.deserialize(old, HERE)["seals"].clear()
    assert new.deserialize(old, HERE) == right == trip(new, {"note": ""})


@pytest.mark.parametrize("own", ["customers", "http://shop.invalid/a/customer.json", "urn:a:b"])
def test_json_schema_resolves_references_in_a_schema_with_an_id(lax_client, own):
    address = {"$id": "http://other.invalid/x", "required": ["town"]}
    lax_client.register("address", Schema(json.dumps(address), "JSON"))
    schema = {"$id": own, "properties": {"home": {"$ref": "./address.json"}, "x": {"$ref": "no"}}}
    uses = [Reference("address.json", "address", 1)]
    form = JsonSchema(lax_client, json.dumps(schema), references=uses)
    assert trip(form, {"home": {"town": "Ulm"}}) == {"home": {"town": "Ulm"}}
    with pytest.raises(ValueError, match="'town' is a required"):
        form.serialize({"home": {}}, HERE)
    with pytest.raises(ValueError, match="not among its references"):
        form.serialize({"x": 1}, HERE)


def test_json_schema_compares_exact_numbers_and_reads_lax_schemas(lax_client):
    assert trip(JsonSchema(lax_client, '{"multipleOf":0.01}'), 19.99) == 19.99
    lax = lax_client.register("lax", Schema('{"properties":{"a":{"required":true}}}', "JSON"))
    assert JsonSchema(lax_client).deserialize(header(lax) + b'{"a":1}', HERE) == {"a": 1}
