"""Parsing, printing and comparing the three formats."""

import json
from itertools import product
from pathlib import Path

import pytest
from google.protobuf.message_factory import GetMessageClass

from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import SchemaSource, compare, parse
from tests.registry.calls import rules

PROTO = """\
syntax = "proto2";
package shop;

import "confluent/meta.proto";
import "google/type/date.proto";

option java_package = "é\\"";

message Order {
  reserved 9, 20 to 29;
  reserved "old";

  required string id = 1 [default = "a\\n", (confluent.field_meta) = { tags: "PII" }];
  map<string, Line> lines = 2;
  optional google.type.Date day = 3 [json_name = "on"];
  repeated group Note = 4 {
    optional .shop.State state = 1 [default = NEW];
  }

  oneof payer {
    int32 card = 5;
  }

  extensions 100 to max;

  message Line {}
}
enum State {
  NEW = 0 [deprecated = true];
}

extend Order {
  optional bytes extra = 100;
}

service Shop {
  rpc Place (stream Order) returns (Order.Line);
}
"""


def test_protobuf_is_printed_as_written_and_survives_its_serialized_form() -> None:
    parsed = parse(SchemaSource("PROTOBUF", "\ufeff// note\r\n" + PROTO.replace("  ", "\t")))
    assert parsed.text == PROTO
    again = parse(SchemaSource("PROTOBUF", parsed.self_contained()))
    assert (again.file, again.normalized) == (parsed.file, parsed.normalized)
    edition = 'edition = "2023";\n\nmessage M {\n  int32 a = 1 [features = { field_presence: IMPLICIT }];\n}\n'
    assert parse(SchemaSource("PROTOBUF", edition)).text == edition


def test_protobuf_rules() -> None:
    for old, new, expected in [
        ("int32 a = 1;", "int64 b = 1; string c = 2;", ""),
        ("repeated M a = 1;", "M a = 1;", "FIELD_LABEL_CHANGED"),
        ("string a = 1;", "repeated string a = 1;", ""),
        ("map<string, int32> a = 1;", "map<string, int64> b = 1;", ""),
        ("map<string, int32> a = 1;", "map<string, M> a = 1;", "FIELD_KIND_CHANGED"),
        ("int32 a = 1;", "sint32 a = 1;", "FIELD_SCALAR_KIND_CHANGED"),
        ("repeated int32 a = 1;", "int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED"),
        ("message N {}", "", "MESSAGE_REMOVED"),
        ("M a = 1;", "N a = 1; message N {}", "FIELD_NAMED_TYPE_CHANGED"),
        ("oneof o { M a = 1; M b = 2; }", "oneof o { M a = 1; }", "ONEOF_FIELD_REMOVED"),
        ("M a = 1; M b = 2;", "oneof o { M a = 1; M b = 2; }", "MULTIPLE_FIELDS_MOVED_TO_ONEOF"),
    ]:
        texts = (f'syntax = "proto3"; message M {{ {each} }}' for each in (old, new))
        assert rules("PROTOBUF", *texts) == expected, (old, new)
    assert rules("PROTOBUF", "package a;", "package b;") == "PACKAGE_CHANGED"
    required = "message M { required int32 a = 1; }"
    assert rules("PROTOBUF", "message M {}", required) == "REQUIRED_FIELD_ADDED"


def test_a_protobuf_number_may_change_its_type_exactly_if_the_library_reads_every_value() -> None:
    ranges = {"bool": (False, True), "uint32": (0, 2**32 - 1), "uint64": (0, 2**64 - 1)}
    ranges |= {"fixed32": ranges["uint32"], "sfixed32": (-(2**31), 2**31 - 1)}
    ranges |= dict.fromkeys(("int32", "sint32", "E"), ranges["sfixed32"])
    ranges |= dict.fromkeys(("int64", "sint64"), (-(2**63), 2**63 - 1))
    text = 'syntax = "proto3"; enum E {{ Z = 0; }} message M {{ {} a = 1; }}'.format
    parsed = {kind: parse(SchemaSource("PROTOBUF", text(kind))) for kind in ranges}
    classes = {k: GetMessageClass(v.pool.FindMessageTypeByName("M")) for k, v in parsed.items()}
    for old, new in product(ranges, repeat=2):
        written = (classes[old](a=value).SerializeToString() for value in ranges[old])
        is_exact = tuple(classes[new].FromString(data).a for data in written) == ranges[old]
        assert (not compare(parsed[new], parsed[old])) == is_exact, (old, new)
    assert not compare(parsed["int32"], parsed["int64"], True)


def test_protobuf_encodings_extensions_and_public_imports_count() -> None:
    edition, feature = 'edition = "2023";', "features.message_encoding = DELIMITED"
    plain, mapped = "message M { M a = 1; }", "message M { map<string, M> a = 1; }"
    delimited = f"{edition} message M {{ M a = 1 [{feature}]; }}"
    whole = f"{edition} option {feature};"
    assert rules("PROTOBUF", edition + plain, delimited) == "FIELD_KIND_CHANGED"
    assert rules("PROTOBUF", edition + plain, whole + plain) == "FIELD_KIND_CHANGED"
    assert rules("PROTOBUF", delimited, whole + plain) == ""
    assert rules("PROTOBUF", edition + mapped, whole + mapped) == ""
    field = "message M { optional int32 a = 1; }"
    extended = "message M { extensions 1; } extend M { optional %s a = 1; }"
    assert rules("PROTOBUF", field, extended % "int64") == ""
    assert rules("PROTOBUF", field, extended % "string") == "FIELD_SCALAR_KIND_CHANGED"
    reader, writer = (
        parse(
            SchemaSource(
                "PROTOBUF", 'import public "m.proto";', (("m.proto", SchemaSource("PROTOBUF", m)),)
            )
        )
        for m in (extended % "string", field)
    )
    assert [each.path for each in compare(reader, writer)] == ["M.a (field 1)"]


def test_a_change_in_an_imported_message_counts() -> None:
    def importing(kind: str) -> SchemaSource:
        inner = SchemaSource("PROTOBUF", f'syntax = "proto3"; message N {{ {kind} a = 1; }}')
        text = 'syntax = "proto3"; import "n.proto"; message M { N n = 1; }'
        return SchemaSource("PROTOBUF", text, (("n.proto", inner),))

    (problem,) = compare(parse(importing("string")), parse(importing("int32")))
    assert problem.path == "N.a (field 1)"


def test_json_schema_rules() -> None:
    text, number = {"type": "string"}, {"type": "number"}
    closed = {"type": "object", "additionalProperties": False}
    one = {"properties": {"a": text}}

    def tree(leaf: object) -> object:
        return {"properties": {"leaf": leaf, "children": {"items": {"$ref": "#"}}}}

    # Each pair is (narrow, wide): widening passes, and narrowing breaks this rule.
    for narrow, wide, rule in [
        ({"type": "integer"}, number, "TYPE_NARROWED"),
        (text, {}, "TYPE_CHANGED"),
        (text, {"type": ["string", "null"]}, "TYPE_CHANGED"),
        (text, {"oneOf": [number, text]}, "TYPE_CHANGED"),
        ({"anyOf": [text]}, {"oneOf": [number, text]}, "SUM_TYPE_NARROWED"),
        ({**text, "maxLength": 2}, text, "MAX_LENGTH_ADDED"),
        ({**text, "pattern": "\\p{L}"}, text, "PATTERN_ADDED"),
        ({"exclusiveMinimum": 1}, {"minimum": 1}, "MINIMUM_INCREASED"),
        ({"multipleOf": 0.3}, {"multipleOf": 0.1}, "MULTIPLE_OF_CHANGED"),
        ({"const": 1}, {"enum": [1.0, True]}, "ENUM_ARRAY_NARROWED"),
        ({"allOf": [text, {"enum": ["a"]}]}, text, "ENUM_ADDED"),
        ({"not": number}, {"not": {"type": "integer"}}, "NOT_TYPE_EXTENDED"),
        (one, {"type": "object"}, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"),
        (closed, closed | one, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
        (closed, {"type": "object"}, "ADDITIONAL_PROPERTIES_REMOVED"),
        ({**one, "required": ["a"]}, one, "REQUIRED_ATTRIBUTE_ADDED"),
        ({"dependencies": {"a": ["b"]}}, {"type": "object"}, "DEPENDENCY_ARRAY_EXTENDED"),
        ({"items": [text]}, {"type": "array"}, "TYPE_CHANGED"),
        (tree({"type": "integer"}), tree(number), "TYPE_NARROWED"),
    ]:
        assert rules("JSON", narrow, wide) == "", (narrow, wide)
        assert rule in rules("JSON", wide, narrow), (narrow, wide)
    assert rules("JSON", {"type": "object"}, one, lenient=True) == ""


def test_numbers_keep_their_digits() -> None:
    text = (
        '{"type":"number","maximum":0.12345678901234567890123,"minimum":-123456789012345678901234}'
    )
    assert (
        parse(SchemaSource("JSON", text)).text
        == parse(SchemaSource("JSON", f" {text}")).text
        == text
    )


def test_invalid_schemas_say_why(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text("{}")
    (tmp_path / "a.proto").write_text("message A {}")

    def field(**more: object) -> str:
        return json.dumps({"type": "record", "name": "R", "fields": [{"name": "f", **more}]})

    for kind, text, reason in [
        ("AVRO", field(type="int", default="1"), "default of the field R.f"),
        ("AVRO", field(type="Gone"), "field R.f, the type 'Gone' is not defined"),
        ("AVRO", field(type=["int", "int"]), "already in Union"),
        ("AVRO", field(type="int", name="a-b"), "'a-b' is no name"),
        ("AVRO", '{"type":"array","items":' * 200 + '"int"' + "}" * 200, "128 levels"),
        ("JSON", "[" * 500_000, "128 levels"),
        ("JSON", '{"properties": {"a": {"type": "text"}}}', "#/properties/a/type"),
        ("JSON", json.dumps({"$ref": (tmp_path / "a.json").as_uri()}), "nothing is fetched"),
        ("JSON", '{"$id": 5}', "Invalid schema"),
        ("PROTOBUF", f'import "{tmp_path}/a.proto";', "no file is read"),
        ("PROTOBUF", "message M {" * 10_000, "32 levels"),
        ("PROTOBUF", "message M {\n optional Gone a = 1; }", 'line 2, column 11: "Gone"'),
        ("PROTOBUF", "nonsense", "Invalid schema"),
    ]:
        with pytest.raises(InvalidSchema, match=reason):
            parse(SchemaSource(kind, text), strict=True)
