"""The registry converters keep the values of other programs' schemas, or refuse them."""

import base64
import io
import json
from datetime import UTC, datetime, time
from decimal import Decimal

import fastavro
import msgspec
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from barnabas.connect import DataError, Schema
from barnabas.serialization import wire
from barnabas.serialization.registry import schemas
from barnabas.serialization.registry.admin import Content, RegistryAdmin
from tests.connect.rows import converter
from tests.serialization.registry import LaxClient, unchecked_registry

ENUM = {"type": "enum", "name": "E", "symbols": ["A"]}


@pytest.fixture(scope="module")
def registry():
    with unchecked_registry() as running:
        yield running


def register(registry, schema, kind=None, subject="t-value", **more):
    """Make `schema` the subject's latest version, and return the header of its records."""
    text = schema if isinstance(schema, str) else json.dumps(schema)
    admin = RegistryAdmin(registry.url)
    if admin.numbers(subject):
        admin.delete(subject)
    content = msgspec.convert({"schema": text, "schemaType": kind or "AVRO", **more}, Content)
    return wire.header(admin.add(subject, content))


def record(kind, name="R", **more):
    return {"type": "record", "name": name, "fields": [{"name": "v", "type": kind, **more}]}


def avro(kind, value):
    out = io.BytesIO()
    fastavro.schemaless_writer(out, kind, value)
    return out.getvalue()


def proto(*fields):
    file = FileDescriptorProto(name="default", syntax="proto3")
    file.dependency.append("google/protobuf/timestamp.proto")
    message = file.message_type.add(name="M")
    for number, options in enumerate(fields, 1):
        message.field.add(name=f"f{number}", number=number, label=1, **options)
    if "oneof_index" in fields[0]:
        message.oneof_decl.add(name="choice")
    return base64.b64encode(file.SerializeToString()).decode()


@pytest.mark.parametrize(
    ("union", "branch", "field", "value"),
    [
        (["double", "long"], "long", "long", 2**53 + 1),
        (["float", "double"], "double", "double", 1.23456789012),
        (["long", "null", "double"], "double", "double", 5.0),
        (["int", "long"], "long", "long", 1),
        (["null", "string", ENUM], "E", "E", "A"),
        ([record("int", "a.X"), record("string", "b.X")], "a.X", "a_X", {"v": 1}),
    ],
)
def test_a_union_keeps_its_branch(registry, union, branch, field, value):
    data = register(registry, record(union)) + avro(union, (branch, value))
    schema, read = converter("Avro", registry).decode("t", data)
    assert {k: v for k, v in read["v"].items() if v is not None} == {field: value}
    assert converter("Avro", registry, use_latest_version="true").encode("t", None, read) == data
    again = converter("Avro", registry).encode("copy", schema, read)
    assert converter("Avro", registry).decode("copy", again)[1] == read


def test_a_topic_of_several_referenced_types_is_read(registry):
    for name in ("a.X", "a.Y"):
        register(registry, record("int", name), subject=name)
    references = [{"name": name, "subject": name, "version": 1} for name in ("a.X", "a.Y")]
    data = register(registry, ["a.X", "a.Y"], references=references) + b"\2\2"
    assert converter("Avro", registry).decode("t", data)[1] == {"X": None, "Y": {"v": 1}}


@pytest.mark.parametrize(
    ("kind", "logical", "value"),
    [("long", "local-timestamp-millis", 1), ("string", "uuid", "ABCDEF00" * 4)],
)
def test_avro_with_other_logical_types_and_a_wrong_default_is_read(registry, kind, logical, value):
    schema = record({"type": kind, "logicalType": logical}, default=[])
    data = wire.header(
        LaxClient(registry).register("lax", schemas.Schema(json.dumps(schema), "AVRO"))
    )
    data += avro(kind, value)
    assert converter("Avro", registry).decode("t", data)[1] == {"v": value}


@pytest.mark.parametrize("name", ["Avro", "JsonSchema", "Protobuf"])
def test_long_decimals_and_nulls_round_trip(registry, name):
    schema = Schema.struct({"d": Schema.decimal(0, 70), "n": Schema("string", True, "default")})
    value = {"d": Decimal("1" * 70), "n": None}
    both = converter(name, registry, ignore_default_for_nullables="true")
    assert both.decode("own", both.encode("own", schema, value))[1] == value


@pytest.mark.parametrize("name", ["Avro", "JsonSchema", "Protobuf"])
def test_a_number_is_not_rounded_to_a_double(registry, name):
    schema, writer = Schema.struct({"v": Schema.FLOAT64}), converter(name, registry)
    assert writer.decode("own", writer.encode("own", schema, {"v": Decimal("0.10")}))[1]["v"] == 0.1
    with pytest.raises(DataError, match="lose digits"):
        writer.encode("own", schema, {"v": 2**53 + 1})


def test_json_keeps_unlisted_properties_and_all_digits(registry):
    schema = {"type": "object", "properties": {"a": {"type": "number", "default": ""}}}
    head, reader = register(registry, schema, "JSON"), converter("JsonSchema", registry)
    assert reader.decode("t", head + b'{"a":0.10000000000000001}')[1] == {"a": 0.1}
    assert reader.decode("t", head + b'{"a":1,"b":2}') == (None, {"a": 1, "b": 2})
    closed = register(registry, schema | {"additionalProperties": False}, "JSON")
    for data in (head + b'{"a":12345678901234567.89}', head + b'{"a":[]}', closed + b'{"b":2}'):
        with pytest.raises(DataError):
            reader.decode("t", data)


def test_protobuf_drops_no_field(registry):
    member = {"type": 5, "oneof_index": 0}
    head = register(registry, proto(member, member), "PROTOBUF") + b"\0"
    both = converter("Protobuf", registry, use_latest_version="true")
    assert both.encode("t", None, {"f1": 1}) == head + b"\x08\1"
    with pytest.raises(DataError, match="oneof 'choice'"):
        both.encode("t", None, {"f1": 1, "f2": 2})
    with pytest.raises(DataError, match="schema lacks"):
        both.decode("t", head + b"\x08\1\x18\2")


def test_nanoseconds_are_refused_kept_as_text_or_cut_on_request(registry):
    schema = proto({"type": 11, "type_name": ".google.protobuf.Timestamp"})
    data = register(registry, schema, "PROTOBUF") + b"\0\n\2\x10\7"
    with pytest.raises(DataError, match=r"M\.f1 has nanoseconds"):
        converter("Protobuf", registry).decode("t", data)
    text, cut = "1970-01-01T00:00:00.000000007Z", datetime(1970, 1, 1, tzinfo=UTC)
    for mode, value in (("string", text), ("cut", cut)):
        assert converter("Protobuf", registry, nanoseconds=mode).decode("t", data)[1]["f1"] == value


@pytest.mark.parametrize("name", ["Avro", "JsonSchema"])
@pytest.mark.parametrize(
    ("kind", "value"),
    [(Schema.TIME, time(1, 2, 3, 4001)), (Schema.TIMESTAMP, datetime(1969, 1, 1, 0, 0, 0, 1, UTC))],
)
def test_microseconds_that_no_header_carries_are_refused(registry, name, kind, value):
    with pytest.raises(DataError, match="field 'v': the time has microseconds"):
        converter(name, registry).encode("own", Schema.struct({"v": kind}), {"v": value})


@pytest.mark.parametrize("zone", [UTC, None])
def test_avro_with_microseconds_gets_them(registry, zone):
    head = register(registry, record({"type": "long", "logicalType": "timestamp-micros"}))
    value = {"v": datetime(1970, 1, 1, 0, 0, 0, 1001, zone)}
    writer = converter("Avro", registry, use_latest_version="true")
    assert writer.encode("t", None, value) == head + avro("long", 1001)


@pytest.mark.parametrize("kind", [Schema.array(Schema.INT32), Schema.map(*[Schema.STRING] * 2)])
def test_protobuf_does_not_write_null_as_empty(registry, kind):
    schema = Schema.struct({"in": Schema.struct({"v": kind.as_optional()})})
    both, empty = converter("Protobuf", registry), {"in": {"v": {} if kind.keys else []}}
    assert both.decode("null", both.encode("null", schema, empty))[1] == empty
    for inner in ({"v": None}, {}):
        with pytest.raises(DataError, match=f"field 'v': Protobuf can't tell a null {kind.type}"):
            both.encode("null", schema, {"in": inner})


@pytest.mark.parametrize("more", [{}, {"connect.parameters": {"scale": "2"}}])
def test_an_avro_decimal_stays_within_its_precision(registry, more):
    kind = {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2, **more}
    register(registry, record(["null", kind]))
    both = converter("Avro", registry, use_latest_version="true")
    for good in (Decimal("99.99"), Decimal("-99.99"), Decimal("0E+5"), None):
        assert both.decode("t", both.encode("t", None, {"v": good}))[1] == {"v": good}
    for bad in (Decimal("100.00"), -100):
        with pytest.raises(DataError, match="field 'v': the Decimal has more than the 4 digits"):
            both.encode("t", None, {"v": bad})
