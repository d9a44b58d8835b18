"""Schemas that Java's tools send, and that Confluent's registry has stored."""

import base64
import json

import msgspec
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from barnabas.cli.schemas import transfer
from barnabas.serialization import Context, RegistryClient
from barnabas.serialization.registry.admin import RegistryAdmin
from barnabas.serialization.registry.any_format import AnyFormat
from tests.registry.calls import Calls, avro, rules, uses
from tests.serialization.registry import unchecked_registry

HEAD = 'syntax = "proto3"; '
RULES = (
    'import "google/protobuf/descriptor.proto"; message Size { int32 low = 1; int32 high = 2; }'
    "message Rules { Size size = 1; } extend google.protobuf.FieldOptions { Rules rules = 50001; }"
)
META = '(confluent.field_meta) = { params: [{ value: "int16", key: "connect.type" }] }'


@pytest.mark.parametrize(
    "text",
    [
        f"{HEAD} message V {{ int32 a = 1 [{META}]; }} // no import",
        f"{HEAD} package io.confluent.x; message V {{ int32 a = 1 [{META}]; }}",
        HEAD + 'message V { int32 a = 1 [(confluent.field_meta).tags = ["a", "b"]]; }',
        HEAD + "message V { int32 a = 1 [(rules) = { size: [{low: 1}, {high: 9}] }]; }" + RULES,
        HEAD + "message V { int32 a = 1; bool Deleted = 2; optional string __deleted = 3; }",
        HEAD
        + 'import "confluent/type/decimal.proto"; message V { int32 a = 1; confluent.type.Decimal d = 2; }',
        'edition = "2023"; import "google/protobuf/go_features.proto";'
        "option features.(pb.go).api_level = API_OPAQUE; message V { int32 a = 1; }",
    ],
)
def test_protobuf_registers_is_found_and_decodes(call: Calls, text: str) -> None:
    assert call.register("s", text, schemaType="PROTOBUF") == 1
    for form in ("", "serialized"):
        served = call(f"GET /schemas/ids/1?format={form}")["schema"]
        assert call.register("s", served, schemaType="PROTOBUF") == 1
    value = AnyFormat(RegistryClient(call.url)).value(
        b"\0\0\0\0\1\0\x08\x07", Context("s", "value")
    )
    assert value["a"] == 7


def test_a_descriptor_keeps_confluents_options_without_their_import(call: Calls) -> None:
    call.register("s", f"{HEAD} message V {{ int32 a = 1 [{META}]; }}", schemaType="PROTOBUF")
    served = call("GET /schemas/ids/1?format=serialized")["schema"]
    file = FileDescriptorProto.FromString(base64.b64decode(served))
    file.ClearField("dependency")
    assert (
        call.register(
            "t", base64.b64encode(file.SerializeToString()).decode(), schemaType="PROTOBUF"
        )
        == 1
    )


FAULTY = [
    ("PROTOBUF", HEAD + 'message V { option (owner) = "billing"; int32 a = 1; }'),
    ("AVRO", avro("V", **{"user-agent": "string"})),
    ("AVRO", '{"type": "enum", "name": "V", "symbols": ["a b"]}'),
    ("JSON", '{"$ref": "other.json"}'),
]


@pytest.mark.parametrize(("kind", "text"), FAULTY)
def test_the_checks_for_new_schemas_can_be_turned_off(call: Calls, kind: str, text: str) -> None:
    body = {"schema": text, "schemaType": kind}
    assert "validateNewSchemas=false" in call.send("POST /subjects/s/versions", body)[1]["message"]
    assert not call("POST /compatibility/subjects/s/versions?verbose=true", **body)["is_compatible"]
    call("PUT /config/s", validateNewSchemas=False)
    call.register("s", **body)
    assert call("POST /compatibility/subjects/s/versions", **body)["is_compatible"]


@pytest.mark.parametrize(
    ("kind", "text"),
    [*FAULTY, ("PROTOBUF", HEAD + "enum A { X = 0; } enum B { X = 0; }"), ("JSON", "{'a': 1}")],
)
def test_import_mode_stores_schemas_that_would_be_refused_as_new(
    call: Calls, kind: str, text: str
) -> None:
    call("PUT /mode", mode="IMPORT")
    assert call.code("POST /subjects/s/versions", schema="oops!", schemaType=kind, id=8) == 42201
    for subject in "sst":
        call.register(subject, text, schemaType=kind, id=7, version=3)
    call("PUT /mode", mode="READWRITE")
    assert call("GET /schemas/ids/7")["schema"] == text
    assert call("POST /subjects/s", schema=text, schemaType=kind)["version"] == 3
    assert call.register("s", text, schemaType=kind) == 7


def test_versions_with_one_meaning_keep_their_ids(call: Calls) -> None:
    texts = [f"{HEAD} message V {{ {name} a = 1; }}" for name in ("V", ".V")]
    call("PUT /mode", mode="IMPORT")
    for number, text in enumerate(texts, 1):
        call.register("s", text, schemaType="PROTOBUF", id=number)
    call("PUT /mode", mode="READWRITE")
    assert [call.register("s", each, schemaType="PROTOBUF") for each in texts] == [1, 2]


def test_a_look_up_follows_references_by_their_content(call: Calls) -> None:
    def body(subject: str, kind: str) -> dict[str, object]:
        call.register(subject, f"{HEAD} message N {{ {kind} a = 1; }}", schemaType="PROTOBUF")
        text = HEAD + 'import "n.proto"; message V { N n = 1; }'
        return {
            "schema": text,
            "schemaType": "PROTOBUF",
            "references": [uses(subject) | {"name": "n.proto"}],
        }

    call.register("s", **body("by-ci", "int32"))
    assert call("POST /subjects/s", **body("n.proto", "int32"))["version"] == 1
    assert call.code("POST /subjects/s", **body("other", "string")) == 40403


def test_json_schemas_with_harmless_mistakes_register(call: Calls) -> None:
    call.register("a.json", "{}", schemaType="JSON")
    slips = [
        {"$schema": "https://json-schema.org/draft-04/schema", "required": [], "enum": [1, 1]},
        {"required": ["a", "a"], "properties": {"a": {"type": "string", "required": True}}},
        {"examples": "tea", "$defs": {"a": {"$id": "inner"}}, "items": {"$ref": "inner"}},
        {"$ref": "./a.json"},
    ]
    for subject, schema in enumerate(slips):
        call.register(
            str(subject), json.dumps(schema), schemaType="JSON", references=[uses("a.json")]
        )


def test_protobuf_refactorings() -> None:
    pair = "oneof o { M a = 1; M b = 2; }"
    moved = "message A { message N { optional int32 n = 1; } } message B { message N { optional %s n = 1; } }"
    for old, new, expected in [
        (pair, "oneof o { M a = 1; } optional M b = 2;", ""),
        (pair, "oneof renamed { M a = 1; }", "ONEOF_FIELD_REMOVED"),
        *(
            (f"{moved % kind} optional A.N a = 1;", f"{moved % kind} optional B.N a = 1;", rule)
            for kind, rule in (("int32", ""), ("string", "FIELD_SCALAR_KIND_CHANGED"))
        ),
        ("required int32 a = 1;", "required E a = 1; enum E { X = 0; }", "REQUIRED_ENUM_NARROWED"),
    ]:
        assert rules("PROTOBUF", f"message M {{ {old} }}", f"message M {{ {new} }}") == expected


def test_changes_that_readers_misread_need_the_lenient_policy() -> None:
    money = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    millis = {"type": "long", "logicalType": "timestamp-millis"}
    for kind, old, new in [
        ("AVRO", money, ["null", money | {"scale": 4}]),
        ("AVRO", money, money | {"precision": 5}),
        ("AVRO", millis, millis | {"logicalType": "timestamp-micros"}),
        ("AVRO", '"string"', {"type": "string", "logicalType": "uuid"}),
        ("PROTOBUF", HEAD + "message M { bytes a = 1; }", HEAD + "message M { string a = 1; }"),
    ]:
        assert rules(kind, old, new)
        assert not rules(kind, old, new, lenient=True)
    column = money | {"connect.name": "org.apache.kafka.connect.data.Decimal"}
    for old, new in [
        (money, money | {"precision": 12}),
        ('"long"', millis),
        (column, column | {"scale": 4}),
    ]:
        assert not rules("AVRO", old, new)


def test_a_dangling_reference_is_imported_and_exported(call: Calls) -> None:
    references = [{"name": "N", "subject": "gone", "version": 2}]
    body = {"schema": avro("V", n="N"), "references": references}
    assert call.code("POST /subjects/s/versions", **body) == 42201
    call("PUT /mode", mode="IMPORT")
    call("POST /subjects/s/versions", id=7, **body)
    text = msgspec.json.encode(transfer.export(RegistryAdmin(call.url), [])).decode()
    with unchecked_registry() as other:
        transfer.restore(RegistryAdmin(other.url), transfer.parse_export("file", text))
        assert Calls(other.url)("GET /schemas/ids/7")["references"] == references
        assert Calls(other.url)("POST /subjects/s", **body)["id"] == 7
