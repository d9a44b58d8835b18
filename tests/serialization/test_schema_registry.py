"""Our formats beside confluent-kafka's own serializers, on a registry that neither of us wrote: what
one writes the other reads, byte for byte the same."""

import asyncio
import json
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import DeserializingConsumer, SerializingProducer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from barnabas import Consumer, Producer
from barnabas.serialization import Avro, Context, JsonSchema, Protobuf, Reference, RegistryClient
from barnabas.serialization.registry.schemas import RegistryError, Schema, SchemaNotFound
from tests.interop.fixtures import MakeTopic
from tests.interop.kafka import Node
from tests.interop.schema_registry import apicurio
from tests.serialization.proto_samples import classes
from tests.support.waiting import PATIENCE_S

pytestmark = pytest.mark.interop


def record(name: str, *fields: dict[str, Any]) -> str:
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": fields})


NUMBER = {"name": "number", "type": "int"}
NOTE = {"name": "note", "type": "string", "default": "none"}
AVRO = record("Order", NUMBER, NOTE)
JSON = '{"title":"Order","type":"object","properties":{"number":{"type":"integer"}}}'
ORDER = {"number": 5, "note": "tea"}


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with apicurio(tmp_path_factory.mktemp("registry")) as running:
        yield running


@pytest.fixture
def ours(url: str) -> RegistryClient:
    return RegistryClient(url)


@pytest.fixture
def theirs(url: str) -> Iterator[SchemaRegistryClient]:
    with SchemaRegistryClient({"url": url}) as client:
        yield client


def pair(format_: str, ours: RegistryClient, theirs: SchemaRegistryClient) -> tuple[Any, ...]:
    """Our format, their serializer and deserializer, and a value."""
    if format_ == "avro":
        return Avro(ours, AVRO), AvroSerializer(theirs, AVRO), AvroDeserializer(theirs), ORDER
    if format_ == "json":
        reader = JSONDeserializer(None, schema_registry_client=theirs)
        return JsonSchema(ours, JSON), JSONSerializer(JSON, theirs), reader, ORDER
    made = classes()
    conf = {"use.deprecated.format": False}
    kind = made["Order.Line" if format_ == "nested" else "Order"]
    value = kind(goods="tea")
    if format_ == "protobuf":
        value.price.cents = 7
    return (
        Protobuf(ours, kind),
        ProtobufSerializer(kind, theirs, conf),
        ProtobufDeserializer(kind, conf, theirs),
        value,
    )


@pytest.mark.parametrize("first", ["ours", "theirs"])
@pytest.mark.parametrize("format_", ["avro", "json", "protobuf", "nested"])
def test_our_serializers_and_confluents_read_each_other(
    ours: RegistryClient, theirs: SchemaRegistryClient, format_: str, first: str
) -> None:
    mine, writer, reader, value = pair(format_, ours, theirs)
    topic = f"{format_}-{first}"
    here, there = Context(topic, "value"), SerializationContext(topic, MessageField.VALUE)
    # Whoever is first registers the schema; the other one has to find the same.
    if first == "ours":
        data = mine.serialize(value, here)
        assert writer(value, there) == data
    else:
        data = writer(value, there)
        assert mine.serialize(value, here) == data
    assert reader(data, there) == value
    assert mine.deserialize(data, here) == value


@pytest.mark.release
def test_confluents_deserializer_reads_our_avro_with_references(
    ours: RegistryClient, theirs: SchemaRegistryClient
) -> None:
    here = Context("used", "value")
    there = SerializationContext("used", MessageField.VALUE)
    money = record("Money", {"name": "cents", "type": "long"})
    Avro(ours, money, subject_name_strategy="record").serialize({"cents": 1}, here)
    uses = [Reference("shop.Money", "shop.Money", 1)]
    avro = Avro(ours, record("Bill", {"name": "sum", "type": "shop.Money"}), references=uses)
    value = {"sum": {"cents": 12}}
    data = avro.serialize(value, here)
    assert AvroDeserializer(theirs)(data, there) == value
    assert Avro(ours).deserialize(data, here) == value


def test_schema_versions_register_resolve_and_serve_as_latest(ours: RegistryClient) -> None:
    here = Context("versions", "value")
    old, new = Avro(ours, record("Order", NUMBER)), Avro(ours, AVRO)
    with pytest.raises(SchemaNotFound):
        Avro(ours, AVRO, auto_register_schemas=False).serialize(ORDER, here)
    data = old.serialize({"number": 5}, here)
    assert new.serialize(ORDER, here) != data
    assert new.deserialize(data, here) == {"number": 5, "note": "none"}
    assert ours.latest("versions-value").version == 2
    latest = Avro(ours, use_latest_version=True)
    assert latest.serialize(ORDER, here) == new.serialize(ORDER, here)
    with pytest.raises(RegistryError):
        ours.register("versions-value", Schema("no schema", "AVRO"))


def test_our_clients_and_confluents_exchange_avro_through_a_topic(
    node: Node, make_topic: MakeTopic, ours: RegistryClient, theirs: SchemaRegistryClient
) -> None:
    topic = make_topic()
    servers = node.address
    their_producer = SerializingProducer(
        {"bootstrap.servers": servers, "value.serializer": AvroSerializer(theirs, AVRO)}
    )
    their_producer.produce(topic, value=ORDER)
    assert their_producer.flush(PATIENCE_S) == 0

    async def main() -> None:
        avro = Avro(ours, AVRO)
        async with Producer(bootstrap_servers=servers, value_serializer=avro) as producer:
            await producer.send(topic, {"number": 6, "note": ""})
        async with Consumer(
            topic,
            bootstrap_servers=servers,
            group_id="ours",
            auto_offset_reset="earliest",
            value_deserializer=Avro(ours),
        ) as consumer:
            events = aiter(consumer)
            found = [(await anext(events)).value for _ in range(2)]
            assert found == [ORDER, {"number": 6, "note": ""}]

    asyncio.run(main())
    their_consumer = DeserializingConsumer(
        {
            "bootstrap.servers": servers,
            "group.id": "theirs",
            "auto.offset.reset": "earliest",
            "value.deserializer": AvroDeserializer(theirs),
        }
    )
    their_consumer.subscribe([topic])
    read = [their_consumer.poll(PATIENCE_S) for _ in range(2)]
    their_consumer.close()
    assert [message.value()["number"] for message in read if message is not None] == [5, 6]
