"""confluent-kafka's registry client and its three serializers, unchanged."""

import json
from collections.abc import Iterator

import pytest
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.rpc.context.attribute_context_pb2 import AttributeContext
from google.rpc.status_pb2 import Status

from barnabas.registry.server import RegistryThread
from tests.registry.calls import record

VALUE = SerializationContext("orders", MessageField.VALUE)


@pytest.fixture
def writer(registry: RegistryThread) -> Iterator[SchemaRegistryClient]:
    with SchemaRegistryClient({"url": registry.url}) as client:
        yield client


@pytest.fixture
def reader(registry: RegistryThread) -> Iterator[SchemaRegistryClient]:
    """A second client, whose cache is empty."""
    with SchemaRegistryClient({"url": registry.url}) as client:
        yield client


def test_the_client_registers_looks_up_configures_and_deletes(
    writer: SchemaRegistryClient, reader: SchemaRegistryClient
) -> None:
    schema = Schema(record("x"), "AVRO")
    assert writer.register_schema("a/b", schema) == reader.lookup_schema("a/b", schema).schema_id
    latest = reader.get_latest_version("a/b")
    assert json.loads(reader.get_schema_by_guid(latest.guid).schema_str) == json.loads(record("x"))
    assert not writer.test_compatibility("a/b", Schema('"int"', "AVRO"))
    with pytest.raises(SchemaRegistryError, match="incompatible with an earlier schema"):
        writer.register_schema("a/b", Schema('"int"', "AVRO"))
    writer.set_compatibility("a/b", "full")
    assert reader.get_compatibility("a/b") == "FULL"
    assert writer.update_global_mode("READWRITE") == reader.get_global_mode()
    assert (reader.get_subjects(), reader.get_contexts()) == (["a/b"], ["."])
    assert writer.delete_subject("a/b") == writer.delete_subject("a/b", permanent=True) == [1]


def test_avro_with_a_reference_and_a_guid_in_a_header(
    writer: SchemaRegistryClient, reader: SchemaRegistryClient
) -> None:
    writer.register_schema("inner", Schema(record("x", "y"), "AVRO"))
    outer = json.dumps({"type": "record", "name": "O", "fields": [{"name": "r", "type": "R"}]})
    schema = Schema(outer, "AVRO", [SchemaReference("R", "inner", 1)])
    for conf in ({}, {"schema.id.serializer": header_schema_id_serializer}):
        context = SerializationContext("orders", MessageField.VALUE, [])
        data = AvroSerializer(writer, schema, conf=conf)({"r": {"x": 2**30, "y": 1}}, context)
        assert AvroDeserializer(reader)(data, context) == {"r": {"x": 2**30, "y": 1}}


def test_json_schema_with_a_reference(
    writer: SchemaRegistryClient, reader: SchemaRegistryClient
) -> None:
    writer.register_schema("price", Schema('{"type": "number"}', "JSON"))
    text = json.dumps({"title": "O", "properties": {"p": {"$ref": "price.json"}}})
    schema = Schema(text, "JSON", [SchemaReference("price.json", "price", 1)])
    data = JSONSerializer(schema, writer)({"p": 1.5}, VALUE)
    assert JSONDeserializer(None, schema_registry_client=reader)(data, VALUE) == {"p": 1.5}


def test_protobuf(writer: SchemaRegistryClient, reader: SchemaRegistryClient) -> None:
    for message in (Status(code=5, message="é"), AttributeContext.Peer(labels={"a": "b"})):
        kind, context = type(message), SerializationContext(type(message).__name__, "value")
        data = ProtobufSerializer(kind, writer)(message, context)
        assert (
            ProtobufSerializer(kind, reader, {"auto.register.schemas": False})(message, context)
            == data
        )
        assert ProtobufDeserializer(kind, None, reader)(data, context) == message
    assert "message Status {" in reader.get_latest_version("Status-value").schema.schema_str
