"""JSON that is written with a schema comes back as it was, or is refused."""

import json
import random
from decimal import Decimal

import pytest

from barnabas.client.record_formats import RecordDecoder
from barnabas.serialization import Context
from barnabas.serialization.registry.admin import Content, RegistryAdmin
from barnabas.serialization.registry.from_json import SchemaEncoder
from tests.serialization.registry import unchecked_registry

HERE = Context("t", "value")
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
MICROS = {"type": "long", "logicalType": "timestamp-micros"}
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
DURATION = {"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"}
PROTO = """syntax = "proto3"; import "google/protobuf/timestamp.proto";
import "google/protobuf/struct.proto";
message First { int32 other = 1; }
message M { int64 big_one = 1; float f = 2; bytes b = 3; map<int32, double> m = 4; bool yes = 5;
  google.protobuf.Timestamp at = 6; google.protobuf.Struct s = 7; repeated uint32 r = 8;
  enum E { A = 0; B = 1; } E e = 9; }"""


def record(kind, name="R"):
    return {"type": "record", "name": name, "fields": [{"name": "v", "type": kind}]}


@pytest.fixture(scope="module")
def trip():
    with unchecked_registry() as running:
        admin, decoder = RegistryAdmin(running.url), RecordDecoder(running.url)

        def make(schema, kind="AVRO", message=None, **options):
            text = schema if kind == "PROTOBUF" else json.dumps(schema)
            subject = f"s{len(running.store.records)}"
            admin.add(subject, Content(schema=text, schema_type=kind))
            encoder = SchemaEncoder(admin, HERE, subject, message, **options)
            return lambda t: decoder.decode(encoder.encode(t.encode()), HERE, "registry").text()

        yield make


@pytest.mark.parametrize(
    ("kind", "kept", "refused"),
    [
        ("long", ["9223372036854775807"], ["9223372036854775808", "1.5", '"1"', "true", "null"]),
        ("float", ["0.5", '"NaN"'], ["16777217", "0.123456789", "1e39", "1e-50", "NaN"]),
        ("double", ["0.1"], ["9007199254740993", "0.12345678901234567891", "1e999999999"]),
        ("bytes", ['"/wA="'], ['"a b"', "[1]"]),
        (MONEY, ["1234567890123456789012.34"], ["0.001", '"x"', "1e999999999"]),
        (MILLIS, ['"2026-01-02T03:04:05.006000Z"'], ['"2026-01-02T03:04:05"', '"2026-01-02"']),
        (MICROS, ['"2026-01-02T03:04:05.000006Z"'], ['"2026-01-02T03:04:05.000000007Z"']),
        (["null", "bytes", "string", "float", "long"], ['"abcd"', "16777217", "null"], ["[]"]),
        ([record("int", "A"), record("string", "B")], ['{"v":"x"}'], ['{"v":1,"w":2}', "{}"]),
        ([record("int", "A"), record("int", "B")], [], ['{"v":1}']),
        ({"type": "map", "values": "int"}, ['{"a":1}'], ['{"a":1,"a":2}', "[" * 5000]),
    ],
    ids=range(11),
)
def test_json_round_trips_through_avro_or_is_refused(trip, kind, kept, refused):
    there_and_back = trip(record(kind))
    for text in kept:
        assert there_and_back(f'{{"v":{text}}}') == f'{{"v":{text}}}'
    for text in refused:
        with pytest.raises(ValueError, match=r"^(v\b|it is|the field|NaN)"):
            there_and_back(f'{{"v":{text}}}')


def test_a_number_keeps_its_digits_or_is_refused(trip, seed):
    draw = random.Random(seed)
    for kind, always in (("float", 6), ("double", 15)):
        there_and_back = trip(kind)
        for _ in range(300):
            digits = draw.randint(1, 20)
            text = f"{draw.randrange(10 ** (digits - 1), 10**digits)}e{draw.randint(-20, 10)}"
            try:
                stored = float(there_and_back(text))
            except ValueError:
                assert digits > always
                continue
            significant = len(text.partition("e")[0].rstrip("0"))
            assert Decimal(f"{stored:.{significant}g}") == Decimal(text)


def test_branches_bare_strings_and_cells(trip):
    assert trip([record("int", "A"), record("int", "B")])('{"B":{"v":1}}') == '{"v":1}'
    assert trip("string")("007") == "007"
    cells = trip(record(["null", "int"]), cells=True)
    assert (cells('{"v":"12"}'), cells('{"v":""}')) == ('{"v":12}', '{"v":null}')
    with pytest.raises(ValueError, match="v is '007'"):
        cells('{"v":"007"}')


def test_cells_may_spell_names_and_integers_as_spreadsheets_do(trip):
    proto = 'syntax = "proto3"; message M { int32 v = 1; }'
    for cells in (trip(record(["null", "long"]), cells=True), trip(proto, "PROTOBUF", cells=True)):
        assert cells('{"V":"1.0"}') == '{"v":1}'
        for text in ('{"v":"1.5"}', '{"v":"1.000"}', '{"V":"1","v":"2"}'):
            with pytest.raises(ValueError, match=r"(?i)^v is"):
                cells(text)
    assert trip(record(["long", "string"]), cells=True)('{"v":"1.0"}') == '{"v":"1.0"}'
    assert trip({"required": ["v"]}, "JSON", cells=True)('{"V":"x"}') == '{"v":"x"}'


def test_a_number_in_a_cell_is_no_date(trip):
    cells = trip(record({"type": "int", "logicalType": "date"}), cells=True)
    assert cells('{"v":"2024-01-13"}') == '{"v":"2024-01-13"}'
    with pytest.raises(ValueError, match="v is 45304, not a date"):
        cells('{"v":"45304"}')


def test_an_avro_duration_is_given_as_its_bytes(trip):
    assert trip(record(DURATION))('{"v":"AAAAAAIAAAADAAAA"}') == '{"v":"P2DT0.003S"}'


def test_json_round_trips_through_protobuf_or_is_refused(trip):
    there_and_back = trip(PROTO, "PROTOBUF", "M")
    value = {"big_one": 2**53 + 1, "f": 0.1, "b": "/wA=", "m": {"1": 0.5}, "yes": True, "r": [1]}
    value |= {"at": "2026-01-02T03:04:05.000000007Z", "s": {"n": 1.5}, "e": "B"}
    assert json.loads(there_and_back(json.dumps(value))) == value
    for text in (
        '"big_one":"9007199254740993.0"',
        '"big_one":1,"bigOne":2',
        '"f":16777217',
        '"b":"a b"',
        '"m":{"01":1}',
        '"s":{"n":9007199254740993}',
        '"at":"2026-01-02T03:04:05.0000000007Z"',
        '"at":"2026-01-02T03:04:05.1e-12Z"',
        '"e":4294967297',
        '"e":"4294967297"',
        '"r":[-1]',
        '"other":1',
    ):
        with pytest.raises(ValueError, match=r" is |Failed to parse"):
            there_and_back(f"{{{text}}}")


def test_json_round_trips_through_json_schema_or_is_refused(trip):
    schema = {"type": "object", "properties": {"n": {"type": "number"}, "s": {"type": "string"}}}
    exact = '{"n":0.12345678901234567891,"s":"1"}'
    assert trip(schema, "JSON")(exact) == exact
    assert trip(schema, "JSON", cells=True)('{"n":"0.12345678901234567891","s":"1"}') == exact
    with pytest.raises(ValueError, match="not of type 'number'"):
        trip(schema, "JSON")('{"n":"1"}')
