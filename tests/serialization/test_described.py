"""Avro, JSON Schema and Protobuf with a registry; MessagePack and pydantic."""

import datetime
import decimal
import json
import pickle
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from pydantic import BaseModel, Field, ValidationError

from barnabas.registry.server import RegistryThread
from barnabas.serialization import (
    Avro,
    Context,
    Json,
    JsonSchema,
    MsgPack,
    Protobuf,
    Reference,
    RegistryClient,
    SerializationError,
    header,
)
from barnabas.serialization.library import library
from barnabas.serialization.registry.schemas import RegistryUnavailable, SchemaNotFound
from tests.serialization.proto_samples import classes
from tests.serialization.registry import unchecked_registry

HERE = Context("orders", "value")
MONEY = json.dumps(
    {"type": "record", "name": "Money", "namespace": "shop", "fields": [{"name": "cents", "type": "long"}]}
)  # fmt: skip


def record(*fields: dict[str, Any]) -> str:
    return json.dumps({"type": "record", "name": "Order", "namespace": "shop", "fields": fields})


NUMBER = {"name": "number", "type": "int"}
NOTE = {"name": "note", "type": "string", "default": "none"}
PRICE = {"name": "price", "type": "shop.Money"}


@pytest.fixture
def registry() -> Iterator[RegistryThread]:
    with unchecked_registry() as running:
        yield running


@pytest.fixture
def client(registry: RegistryThread) -> RegistryClient:
    return RegistryClient(registry.url, retries=0)


@dataclass
class Payment:
    """All that Avro has types for."""

    id: uuid.UUID
    at: datetime.datetime
    amount: decimal.Decimal
    proof: bytes
    tags: list[str]


def test_avro_takes_and_gives_dataclasses(client: RegistryClient) -> None:
    schema = record(
        {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {
            "name": "amount",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
        },
        {"name": "proof", "type": "bytes"},
        {"name": "tags", "type": {"type": "array", "items": "string"}},
    )
    avro = Avro(client, schema, Payment)
    value = Payment(
        uuid.UUID(int=5),
        datetime.datetime(2026, 1, 2, 3, 4, 5, tzinfo=datetime.UTC),
        decimal.Decimal("1.25"),
        b"\xff",
        ["a"],
    )
    assert avro.serialize_waits(value, HERE)
    data = avro.serialize(value, HERE)
    assert data[:5] == header(1)
    assert not avro.serialize_waits(value, HERE)
    assert not avro.deserialize_waits(data, HERE)
    assert avro.deserialize(data, HERE) == value
    copy = pickle.loads(pickle.dumps(avro))
    assert copy.deserialize(data, HERE) == value
    with pytest.raises(ValueError, match="extra bytes follow the record"):
        avro.deserialize(data + b"\0", HERE)
    with pytest.raises(ValueError, match="cut off"):
        avro.deserialize(data[:-1], HERE)


def test_avro_is_resolved_to_the_readers_schema(client: RegistryClient) -> None:
    old, new = Avro(client, record(NUMBER)), Avro(client, record(NUMBER, NOTE))
    data = old.serialize({"number": 5}, HERE)
    assert new.deserialize_waits(data, HERE)
    assert new.deserialize(data, HERE) == {"number": 5, "note": "none"}
    assert not new.deserialize_waits(data, HERE)
    assert Avro(client).deserialize(data, HERE) == {"number": 5}
    assert old.deserialize(new.serialize({"number": 6, "note": "x"}, HERE), HERE) == {"number": 6}


def test_avro_with_a_schema_reference_round_trips(client: RegistryClient) -> None:
    Avro(client, MONEY, subject_name_strategy="record").serialize({"cents": 1}, HERE)
    uses = [Reference("shop.Money", "shop.Money", 1)]
    avro = Avro(client, record(NUMBER, PRICE), references=uses)
    value = {"number": 1, "price": {"cents": 5}}
    data = avro.serialize(value, HERE)
    assert Avro(client).deserialize(data, HERE) == value
    assert avro.deserialize(data, HERE) == value


def test_an_avro_union_of_referenced_records_round_trips(client: RegistryClient) -> None:
    """As one topic has them whose order has to stay."""
    Avro(client, MONEY, subject_name_strategy="record").serialize({"cents": 1}, HERE)
    first = [Reference("shop.Money", "shop.Money", 1)]
    order = Avro(client, record(NUMBER, PRICE), references=first, subject_name_strategy="record")
    order.serialize({"number": 1, "price": {"cents": 5}}, HERE)
    uses = [*first, Reference("shop.Order", "shop.Order", 1)]
    avro = Avro(client, '["shop.Order", "shop.Money"]', references=uses)
    for value in ({"number": 1, "price": {"cents": 5}}, {"cents": 7}):
        data = avro.serialize(value, HERE)
        assert avro.deserialize(data, HERE) == value
        assert Avro(client).deserialize(data, HERE) == value
    assert avro.serialize(("shop.Money", {"cents": 7}), HERE) == header(3) + b"\x02\x0e"


@pytest.mark.parametrize(
    ("value", "told"),
    [
        ({"number": 1.5}, r"shop\.Order\.number is 1\.5, not int"),
        ({"number": 2**31}, r"shop\.Order\.number is 2147483648, not int"),
        ({}, r"shop\.Order\.number is None, not int"),
        ({"number": 1, "label": 5}, r"shop\.Order\.label is 5, not null or string"),
        ({"number": 1, "noet": "tea"}, "more fields than the schema specifies: noet"),
        (5, r"the value is 5, not shop\.Order"),
    ],
)
def test_avro_refuses_values_that_do_not_match_the_schema(
    client: RegistryClient, value: Any, told: str
) -> None:
    label = {"name": "label", "type": ["null", "string"], "default": None}
    with pytest.raises(ValueError, match=told):
        Avro(client, record(NUMBER, NOTE, label)).serialize(value, HERE)


def test_subject_names_follow_the_strategy(
    registry: RegistryThread, client: RegistryClient
) -> None:
    strategies: list[Any] = ["topic", "record", "topic-record", lambda _context, name: f"{name}!"]
    for strategy in strategies:
        avro = Avro(client, record(NUMBER), subject_name_strategy=strategy)
        avro.serialize({"number": 1}, Context("orders", "key"))
    assert list(registry.store.state.subjects) == [
        "orders-key",
        "shop.Order",
        "orders-shop.Order",
        "shop.Order!",
    ]
    with pytest.raises(ValueError, match="needs a schema with a name"):
        Avro(client, '{"type":"string"}', subject_name_strategy="record")
    with pytest.raises(ValueError, match="'x' is none of topic, record, topic-record"):
        Avro(client, subject_name_strategy="x")  # type: ignore[call-overload]


def test_without_auto_register_the_schema_has_to_be_there(
    registry: RegistryThread, client: RegistryClient
) -> None:
    careful = Avro(client, record(NUMBER), auto_register_schemas=False)
    with pytest.raises(SchemaNotFound):
        careful.serialize({"number": 1}, HERE)
    assert not registry.store.state.subjects
    data = Avro(client, record(NUMBER)).serialize({"number": 1}, HERE)
    assert careful.serialize({"number": 1}, HERE) == data


def test_use_latest_version_writes_with_the_latest_schema(registry: RegistryThread) -> None:
    client = RegistryClient(registry.url, latest_ttl_ms=0, retries=0)
    latest = Avro(client, use_latest_version=True)
    Avro(client, record(NUMBER)).serialize({"number": 1}, HERE)
    assert latest.serialize({"number": 1}, HERE) == header(1) + b"\x02"
    Avro(client, record(NUMBER, NOTE)).serialize({"number": 1}, HERE)
    newer = header(2) + b"\x02\x08none"
    assert latest.serialize({"number": 1}, HERE) == newer
    client._rest._places = [client._rest._places[0]._replace(port=1)]  # the registry is away
    assert latest.serialize({"number": 1}, HERE) == newer
    with pytest.raises(RegistryUnavailable):
        latest.serialize({"number": 1}, Context("other", "value"))


def test_json_schema_checks_what_is_written_and_read(client: RegistryClient) -> None:
    money = {"title": "Money", "type": "object", "properties": {"cents": {"type": "integer"}}}
    JsonSchema(client, json.dumps(money), subject_name_strategy="record").serialize({}, HERE)
    schema = {"type": "object", "properties": {"price": {"$ref": "money.json"}}}
    uses = [Reference("money.json", "Money", 1)]
    format_ = JsonSchema(client, json.dumps(schema), references=uses)
    data = format_.serialize({"price": {"cents": 5}}, HERE)
    assert data == header(2) + b'{"price":{"cents":5}}'
    assert JsonSchema(client).deserialize(data, HERE) == {"price": {"cents": 5}}
    with pytest.raises(ValueError, match=r"^\$\.price\.cents: 'x' is not of type 'integer'$"):
        format_.serialize({"price": {"cents": "x"}}, HERE)
    with pytest.raises(ValueError, match=r"^\$\.price\.cents: 'x' is not of type 'integer'$"):
        format_.deserialize(header(2) + b'{"price":{"cents":"x"}}', HERE)


class Item(BaseModel):
    """A model with all that is hard."""

    at: datetime.date
    count: int = Field(alias="n", ge=1)
    id: uuid.UUID


ITEM = Item(at=datetime.date(2026, 1, 2), n=3, id=uuid.UUID(int=1))


def test_a_model_of_pydantic_is_its_own_schema(client: RegistryClient) -> None:
    format_ = JsonSchema(client, None, Item)
    data = format_.serialize(ITEM, HERE)
    assert data[5:].startswith(b'{"at":"2026-01-02","n":3,')
    assert format_.deserialize(data, HERE) == ITEM
    assert json.loads(client.schema(1).text)["title"] == "Item"


@pytest.mark.parametrize("format_", [Json(Item), MsgPack(Item)])
def test_pydantic_without_a_registry(format_: Json[Item] | MsgPack[Item]) -> None:
    data = format_.serialize(ITEM, HERE)
    assert format_.deserialize(data, HERE) == ITEM
    with pytest.raises(SerializationError, match="dict is no Item"):
        format_.serialize({}, HERE)  # type: ignore[arg-type]
    with pytest.raises(ValidationError, match="greater than or equal to 1"):
        format_.deserialize(
            data.replace(b'"n":3', b'"n":0').replace(b"\xa1n\x03", b"\xa1n\0"), HERE
        )


def test_message_pack() -> None:
    plain = {"a": [1, b"\xff", None], 5: 1.5}
    assert MsgPack().deserialize(MsgPack().serialize(plain, HERE), HERE) == plain
    value = Payment(
        uuid.UUID(int=5),
        datetime.datetime(2026, 1, 2, tzinfo=datetime.UTC),
        decimal.Decimal("1.10"),
        b"\xff\0",
        [],
    )
    data = MsgPack(Payment).serialize(value, HERE)
    assert b"\xc4\x02\xff\0" in data
    assert MsgPack(Payment).deserialize(data, HERE) == value


def test_protobuf_names_the_message_and_registers_imports(
    registry: RegistryThread, client: RegistryClient
) -> None:
    made = classes()
    value = made["Order"](number=5, goods="tea", price=made["Money"](cents=7))
    protobuf = Protobuf(client, made["Order"])
    data = protobuf.serialize(value, HERE)
    assert data[:7] == header(2) + b"\x02\x02"  # one index, 1
    assert protobuf.deserialize(data, HERE) == value
    assert list(registry.store.state.subjects) == ["shop/money.proto", "orders-value"]
    assert client.schema(2).references == (Reference("shop/money.proto", "shop/money.proto", 1),)
    lines = Protobuf(client, made["Order.Line"])
    assert lines.serialize(made["Order.Line"](), HERE) == header(2) + b"\x04\x02\x02"
    with pytest.raises(SerializationError, match="Zebra is no Order"):
        protobuf.serialize(made["Zebra"](), HERE)
    with pytest.raises(TypeError, match="no class of a Protobuf message"):
        Protobuf(client, int)


def test_a_missing_library_gives_an_install_hint() -> None:
    with pytest.raises(ImportError, match=r"pip install -e '/.+\[avro\]'"):
        library("no_such_library", "avro")
