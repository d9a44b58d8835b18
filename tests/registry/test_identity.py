"""An id, a GUID or a message index means the same schema to the writer and to every reader."""

import base64
import itertools
import json

import pytest
from google.protobuf import descriptor_pb2

from barnabas.registry.errors import InvalidSchema
from barnabas.registry.formats import SchemaSource, compare, parse
from barnabas.registry.server import RegistryThread
from barnabas.registry.validation.payloads import RecordNames
from tests.registry.calls import Calls, avro, uses


def proto(text: str) -> SchemaSource:
    return SchemaSource("PROTOBUF", f'syntax = "proto3"; {text}')


def store(registry: RegistryThread, subject: str, schema: str, **in_key: int) -> None:
    """Another registry's record with the id 7."""
    place = {"subject": subject, "version": 1}
    key, value = {"keytype": "SCHEMA", **place, **in_key}, {**place, "id": 7, "schema": schema}
    registry.store.state.apply(json.dumps(key).encode(), json.dumps(value).encode())


def test_nested_messages_keep_their_indexes_among_map_entries() -> None:
    parts = ("message A {}", "message B {}", "map<string, A> x = 2;", "map<int32, int32> y = 1;")
    for order in itertools.permutations(parts):
        if order.index(parts[0]) > order.index(parts[1]):
            continue
        given = parse(proto(f"package p; message M {{ {' '.join(order)} }}"))
        from_descriptor = parse(SchemaSource("PROTOBUF", given.self_contained()))
        for text in (given.text, given.normalized, from_descriptor.text):
            (names,) = RecordNames(SchemaSource("PROTOBUF", text))()
            assert names[0, order.index(parts[0])] == "p.M.A"
            assert names[0, order.index(parts[1])] == "p.M.B"
            assert parse(SchemaSource("PROTOBUF", text)).text == text
            assert not compare(given, parse(SchemaSource("PROTOBUF", text)))
        assert ("map<" in from_descriptor.text) == (order[:2] == parts[:2])


def test_a_map_as_java_writes_it_is_a_map() -> None:
    entry = "message XEntry { option map_entry = true; string key = 1; %s }"
    field = 'repeated XEntry x = 1 [json_name = "option map_entry = true"];'
    java = parse(proto(f"message M {{ {field} {entry % 'int64 value = 2;'} }}"))
    short = field.replace("repeated XEntry", "map<string, int64>")
    assert java.text == parse(proto(f"message M {{ {short} }}")).text
    assert short in java.text
    with pytest.raises(InvalidSchema, match="needs key = 1 and value = 2"):
        parse(proto(f"message M {{ {field} {entry % ''} }}"))


def test_descriptor_proto_can_be_registered_and_used(call: Calls) -> None:
    name = descriptor_pb2.DESCRIPTOR.name
    text = base64.b64encode(descriptor_pb2.DESCRIPTOR.serialized_pb).decode()
    call.register("d", text, schemaType="PROTOBUF")
    user = proto(f'import "{name}"; extend google.protobuf.FieldOptions {{ bool pii = 5000; }}')
    call.register("u", user.text, schemaType="PROTOBUF", references=[uses("d") | {"name": name}])


def test_an_id_that_another_registry_assigned_twice_needs_a_subject(
    registry: RegistryThread, call: Calls
) -> None:
    store(registry, "a", '"long"')
    store(registry, "same", '{"type": "long"}')
    assert call("GET /schemas/ids/7")["schema"] == '"long"'
    store(registry, "b", '"float"')
    assert call.code("GET /schemas/ids/7") == 50001
    assert call("GET /schemas/ids/7?subject=b")["schema"] == '"float"'
    assert call.register("c", '"float"') == 8
    guids = [call(f"GET /subjects/{each}/versions/1")["guid"] for each in "abc"]
    assert guids[0] != guids[1] == guids[2]
    call("DELETE /subjects/b")
    assert call("GET /schemas/ids/7")["schema"] == '"long"'


def test_the_loser_of_a_race_in_redpanda_is_skipped(registry: RegistryThread, call: Calls) -> None:
    store(registry, "a", '"long"', seq=3, node=0)
    store(registry, "a", '"float"', seq=3, node=1)
    assert call("GET /schemas/ids/7")["schema"] == '"long"'


def test_equal_text_with_other_referenced_schemas_has_another_guid(call: Calls) -> None:
    def guid(context: str, kind: str) -> str:
        call.register(f"{context}In", avro("In", v=kind))
        call.register(f"{context}Out", avro("Out", i="In"), references=[uses("In")])
        return call(f"GET /subjects/{context}Out/versions/1")["guid"]

    first, other = guid("", "int"), guid(":.b:", "string")
    assert other != first == guid(":.c:", "int")
    call.purge(":.b:Out")
    call.purge(":.b:In")
    assert guid(":.b:", "bytes") not in (first, other)


def test_the_first_reference_of_a_name_counts(call: Calls) -> None:
    call.register("C", avro("C", a="int"))
    call.register("C", avro("C", a="long"))
    call.register("Mid", avro("Mid", c="C"), references=[uses("C")])
    top = call.register("T", avro("T", c="C", m="Mid"), references=[uses("C", 2), uses("Mid")])
    assert '"long"' in call(f"GET /schemas/ids/{top}?format=resolved")["schema"]


def test_avro_with_references_written_out_finds_its_version(call: Calls) -> None:
    call.register("In", f"/* A comment. */ {avro('In', v='int')} // Another.")
    stored = call.register("Out", avro("Out", i="In"), references=[uses("In")])
    whole = avro("Out", i=json.loads(avro("In", v="int")))
    assert call("POST /subjects/Out", schema=whole)["id"] == call.register("Out", whole) == stored
    assert call.code("POST /subjects/Out", schema=whole.replace('"int"', '"long"')) == 40403


def test_an_avro_record_without_a_namespace_has_its_plain_name() -> None:
    assert list(RecordNames(SchemaSource("AVRO", avro("Order", a="int")))()) == [{(): "Order"}]


def test_json_schema_keywords_that_depend_on_others() -> None:
    def rules(old: dict[str, object], **more: object) -> list[str]:
        reader, writer = (
            parse(SchemaSource("JSON", json.dumps(each))) for each in (old | more, old)
        )
        return [each.rule for each in compare(reader, writer)]

    texts = {"^a": {"type": "string"}}
    assert rules({"type": "object"}, patternProperties=texts) == ["TYPE_CHANGED"]
    assert rules({"additionalProperties": {"type": "string"}}, patternProperties=texts) == []
    named = {"properties": {"a": {"type": "string"}}, "additionalProperties": False}
    assert rules(named, patternProperties={"^a": {"type": "integer"}}) == ["TYPE_CHANGED"]
    assert rules(named, patternProperties={"^a": {"type": "string"}}) == []
    assert rules({"contains": {"type": "string"}}, minContains=3) == ["MIN_CONTAINS_INCREASED"]
    assert rules({"contains": {"type": "string"}}, minContains=1) == []
    with pytest.raises(InvalidSchema, match=r"b\.json"):
        parse(
            SchemaSource("JSON", '{"$ref": "#/x/a", "x": {"a": {"$ref": "b.json"}}}'), strict=True
        )
