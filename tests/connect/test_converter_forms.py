"""The registry converters in the Java form, and what their types mean to a sink."""

import base64
import io
import json
import random
from decimal import Decimal

import fastavro
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from barnabas.connect import ConfigError, DataError, Schema
from barnabas.connect.config import parsed
from barnabas.connect.connectors.exact.types import type_of_schema
from barnabas.connect.plugins import Plugins
from barnabas.serialization import wire
from barnabas.serialization.registry import schemas
from tests.connect.workers import unique
from tests.interop.sinks.peers import random_fields, random_row
from tests.registry.calls import Calls
from tests.serialization.registry import unchecked_registry


@pytest.fixture(scope="module")
def make():
    def converter(name, form="java", **more):
        cls = Plugins().find(name, "converter").load()
        raw = {key.replace("_", "."): str(value) for key, value in more.items()}
        raw |= {"schema.registry.url": registry.url, "output.form": form}
        return cls(parsed([each.in_form(form, lossy=form == "java") for each in cls.settings], raw))

    with unchecked_registry() as registry:
        yield converter


def message_of(converter, schema):
    return FileDescriptorProto.FromString(
        base64.b64decode(converter.describe(schema))
    ).message_type[0]


@pytest.mark.parametrize(
    ("name", "more"),
    [
        ("Avro", {}),
        ("JsonSchema", {}),
        ("Protobuf", {"optional_for_nullables": True}),
        ("Protobuf", {"wrapper_for_nullables": True}),
    ],
)
def test_each_format_gives_a_sink_the_same_values_and_columns(make, seed, name, more):
    fields = random_fields(chance := random.Random(seed))
    row = Schema.struct(fields, name="shop.Value", optional=True)
    schema = Schema.struct({"before": row, "after": row}, name="shop.Envelope")
    value = {"before": None, "after": random_row(fields, chance)}
    data = make(name, **more).encode(unique("t"), schema, value)
    for form in ("java",) if "wrapper_for_nullables" in more else ("java", "barnabas"):
        read, got = make(name, form, **more).decode("t", data)
        assert (got, type_of_schema(read)) == (value, type_of_schema(schema))


@pytest.mark.parametrize(
    ("form", "names"), [("java", ["Value"]), ("barnabas", ["BeforeMessage", "AfterMessage"])]
)
def test_protobuf_messages_keep_the_names_that_their_subject_has(make, form, names):
    row = Schema.struct({"n": Schema.INT32}, name="shop.Value", optional=True)
    message = message_of(make("Protobuf", form), Schema.struct({"before": row, "after": row}))
    assert [each.name for each in message.nested_type] == names


def test_a_protobuf_schema_that_is_looked_up_has_no_additions(make):
    schema = Schema.struct({"day": Schema("int32", optional=True, name="io.debezium.time.Date")})
    [field] = message_of(make("Protobuf", auto_register_schemas=False), schema).field
    assert (field.proto3_optional, field.HasField("options")) == (False, False)


@pytest.mark.parametrize(
    ("more", "value"),
    [
        ({}, {"choice_0": {"a": 5, "b": None}, "e": "ON", "o": None}),
        ({"flatten_unions": True, "int_for_enums": True}, {"a": 5, "b": None, "e": 0, "o": None}),
    ],
)
def test_a_oneof_is_a_struct_unless_it_is_flattened(make, more, value):
    text = """syntax = "proto3"; enum E { ON = 0; }
        message M { oneof choice { int32 a = 1; string b = 2; } E e = 3; optional int32 o = 4; }"""
    converter = make("Protobuf", **more)
    number = converter.registry.register(unique("s"), schemas.Schema(text, schemas.PROTOBUF))
    assert converter.decode("t", wire.header(number) + b"\0\x08\x05")[1] == value


def test_a_json_schema_requires_nothing_that_confluents_did_not(make):
    described = make("JsonSchema").describe(Schema.struct({"n": Schema.INT32}))
    assert "required" not in json.loads(described)


@pytest.mark.parametrize("name", ["Avro", "Protobuf"])
def test_invalid_names_are_scrubbed_as_the_refusal_advises(make, name):
    schema = Schema.struct({"rows": Schema.array(Schema.struct({"1st prïce": Schema.INT32}))})
    value = {"rows": [{"1st prïce": 1}]}
    with pytest.raises(DataError, match=r"scrub\.invalid\.names=true"):
        make(name).encode("t", schema, value)
    data = make(name, scrub_invalid_names=True).encode(unique("t"), schema, value)
    assert make(name).decode("t", data)[1] == {"rows": [{"x1st_pr_C3_AFce": 1}]}


def test_avros_enums_unions_and_microseconds_are_written_again_as_they_were_read(make):
    kinds = {
        "e": {"type": "enum", "name": "shop.E", "symbols": ["A", "B"]},
        "u": ["null", "int", "shop.E"],
        "at": {"type": "long", "logicalType": "timestamp-micros"},
    }
    fields = [{"name": name, "type": kind} for name, kind in kinds.items()]
    avro, out = {"type": "record", "name": "R", "fields": fields}, io.BytesIO()
    fastavro.schemaless_writer(out, avro, {"e": "B", "u": "A", "at": 1234})
    converter = make("Avro", enhanced_avro_schema_support=True)
    number = converter.registry.register(
        unique("s"), schemas.Schema(json.dumps(avro), schemas.AVRO)
    )
    schema, value = converter.decode("t", wire.header(number) + out.getvalue())
    assert value == {"e": "B", "u": {"int": None, "shop.E": "A"}, "at": 1234}
    assert converter.encode(unique("t"), schema, value)[5:] == out.getvalue()


def test_a_chosen_schema_id_is_used(make):
    data = make("Avro").encode(unique("t"), Schema.INT64, 1)
    assert make("Avro", use_schema_id=wire.schema_id_of(data)).encode("t", Schema.INT32, 1) == data


@pytest.mark.parametrize("form", ["java", "barnabas"])
def test_an_unsupported_setting_is_refused_with_advice(make, form):
    with pytest.raises(ConfigError, match=r"use\.schema\.id"):
        make("Avro", form, use_latest_with_metadata="a=b")


def test_debeziums_binary_converter_passes_bytes_and_delegates_the_rest(make):
    with pytest.raises(DataError, match=r"delegate\.converter\.type"):
        make("BinaryData").encode("t", None, {"n": 1})
    more = {"delegate_converter_type": "org.apache.kafka.connect.json.JsonConverter"}
    converter = make("BinaryData", delegate_converter_type_schemas_enable=False, **more)
    assert converter.encode_many("t", None, [b"\xff", {"n": 1}]) == [b"\xff", b'{"n":1}']


def test_protobuf_writes_a_null_array_as_the_refusal_advises(make):
    schema = Schema.struct({"tags": Schema.array(Schema.STRING, optional=True)})
    with pytest.raises(DataError, match=r"null\.collections=empty"):
        make("Protobuf", "barnabas").encode(unique("t"), schema, {"tags": None})
    for each in (make("Protobuf"), make("Protobuf", "barnabas", null_collections="empty")):
        assert each.decode("t", each.encode(unique("t"), schema, {"tags": None}))[1] == {"tags": []}


def test_protobuf_writes_what_confluents_converter_wrote(make):
    schema = Schema.struct({"day": Schema("int32", optional=True, name="io.debezium.time.Date")})
    topic, value = unique("t"), {"day": None}
    javas = make("Protobuf", optional_for_nullables=False, connect_meta_data=False)
    data = javas.encode(topic, schema, value)
    assert make("Protobuf").encode(topic, schema, value) == data
    advised = make("Protobuf", optional_for_nullables=True)
    assert advised.decode(topic, advised.encode(topic, schema, value))[1] == value


@pytest.mark.parametrize("form", ["java", "barnabas"])
def test_protobuf_drops_null_elements_as_the_refusal_advises(make, form):
    item = Schema.STRING.as_optional()
    schema = Schema.struct({"a": Schema.array(item), "m": Schema.map(Schema.STRING, item)})
    for value in ({"a": [None, "x"], "m": {}}, {"a": ["x"], "m": {"k": None}}):
        with pytest.raises(DataError, match=r"null\.elements=drop"):
            make("Protobuf", form).encode(unique("t"), schema, value)
        data = make("Protobuf", form, null_elements="drop").encode(unique("t"), schema, value)
        assert make("Protobuf", form).decode("t", data)[1] == {"a": ["x"], "m": {}}


def test_avro_widens_a_decimal_as_the_refusal_advises(make):
    topic, value, narrow = unique("t"), Decimal("1234.50"), make("Avro")
    Calls(narrow.config["schema.registry.url"][0])(
        f"PUT /config/{topic}-value", compatibility="BACKWARD"
    )
    with pytest.raises(DataError, match=r"decimal\.min\.precision=6"):
        narrow.encode(topic, Schema.decimal(2, 4), value)
    data = make("Avro", decimal_min_precision=6).encode(topic, Schema.decimal(2, 4), value)
    assert narrow.decode(topic, data) == (Schema.decimal(2, 6), value)
