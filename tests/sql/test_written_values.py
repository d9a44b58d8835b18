"""Whatever happens to a schema later, SQL and consumers give the values that were written."""

import io
import json
from base64 import b64encode
from datetime import UTC, date, datetime
from decimal import Decimal
from itertools import count, pairwise, permutations
from random import Random
from uuid import UUID

import fastavro
import pytest
from google.protobuf import message_factory

from barnabas.connect.schema import Schema as Type
from barnabas.serialization import Avro, Context, Protobuf, RegistryClient, Schema, header
from barnabas.sql import Session, SqlError
from barnabas.testing import Broker
from tests.connect.rows import converter
from tests.registry.calls import Calls
from tests.serialization.registry import unchecked_registry
from tests.sql.generated_topics import IMPORTS, protobuf_file
from tests.sql.querying import rows, send
from tests.support.sets import in_release

NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
# Each type has a function that makes a distinct value of a number.
COLUMNS = [
    (Type("string"), lambda n: f"{n:04}"),
    (Type("string"), lambda n: f"{n}.50"),
    (Type("int32"), lambda n: n),
    (Type("int64"), lambda n: 2**53 + n),
    (Type("float64"), lambda n: n + 0.5),
    (Type("boolean"), lambda n: n % 2 == 0),
    (Type.decimal(2), lambda n: Decimal(n) + Decimal("0.25")),
    (Type.decimal(4), lambda n: Decimal(n) + Decimal("0.0001")),
    (Type.DATE, lambda n: date.fromordinal(730_000 + n)),
    (Type.TIMESTAMP, lambda n: NOON.replace(year=2000 + n)),
]
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
AVRO = [
    ("int", 2**24 + 1),
    ("long", 2**53 + 1),
    ("float", 0.5),
    ("double", 0.1),
    ("string", "12.50"),
    (MONEY, Decimal("12.50")),
    (MONEY | {"scale": 4}, Decimal("0.0001")),
    ({"type": "string", "logicalType": "uuid"}, UUID(int=7)),
    ({"type": "enum", "name": "E", "symbols": ["OTHER", "HELD"], "default": "OTHER"}, "HELD"),
    ({"type": "enum", "name": "E", "symbols": ["OTHER", "PAID"], "default": "OTHER"}, "PAID"),
]
_topics = (f"t{n}" for n in count())


@pytest.fixture(scope="module")
def broker():
    with Broker() as running:
        yield running


@pytest.fixture(scope="module")
def url():
    with unchecked_registry() as registry:
        yield registry.url


@pytest.fixture(scope="module")
def session(broker, url):
    with Session(bootstrap_servers=broker.bootstrap_servers, schema_registry=url) as opened:
        yield opened


def says(found, written):
    """Whether `found` is the written value, as itself, as text or in a wider type."""
    if written is None or found is None or isinstance(written, str | UUID):
        return found == written or found == str(written) != "None"
    if isinstance(written, date):
        return datetime.fromisoformat(str(found)).timetuple()[:6] == written.timetuple()[:6]
    if isinstance(written, bool):
        return str(found).lower() == str(written).lower()
    return Decimal(str(found)) == Decimal(str(written))


def altered(draw, columns, names):
    """A table's columns after some statements, which may add a column in any place."""
    columns = list(columns.items())
    for _ in range(draw.choice([1, 1, 2])):
        at, kind = draw.randrange(len(columns)), draw.choice(COLUMNS[:1] * 5 + COLUMNS)
        columns[at : at + 1] = draw.choice(
            [
                [(next(names), kind), columns[at]],
                [columns[at], (next(names), kind)],
                [(columns[at][0], kind)],
                [columns[at]] * (len(columns) == 1),
            ]
        )
    return dict(columns)


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("kind", ["Avro", "Protobuf", "JsonSchema"])
@pytest.mark.parametrize("turn", [0, *in_release(*range(1, 10))])
def test_an_altered_table_keeps_its_values(broker, url, session, kind, turn, seed):
    draw, names, numbers = Random(f"{seed}/{turn}"), (f"c{n}" for n in count()), count(1)
    made = converter(f"{kind}Converter", Calls(url), connect_meta_data="true")
    for topic in (next(_topics) for _ in range(8)):
        columns = {next(names): draw.choice(COLUMNS[:1] * 5 + COLUMNS) for _ in range(4)}
        written, stored = [], []
        for _ in range(4):
            schema = Type.struct({n: c[0].as_optional() for n, c in columns.items()}, name="Row")
            written.append({name: make(next(numbers)) for name, (_, make) in columns.items()})
            stored.append(made.encode(topic, schema, written[-1]))
            columns = altered(draw, columns, names)
        send(broker, topic, stored)
        # A column that takes a dropped one's place leaves the same schemas as a rename.
        versions = {data[:5]: row for data, row in zip(stored, written, strict=True)}
        swapped = {
            name
            for old, new in pairwise(versions.values())
            for pair in zip(old, new, strict=False)
            if kind == "Protobuf" and pair[0] not in new and pair[1] not in old
            for name in pair
        }
        for as_written in (False, True):
            result = session.execute(f"select columns('^c') from {topic}", as_written=as_written)
            doubted = "".join(each for each in result.warnings if "a new name" in each).split()
            assert not (as_written and doubted)
            for found, row in zip(result.table().to_pylist(), written, strict=True):
                unsure = {each.strip(",") for each in doubted} | (set() if as_written else swapped)
                for name in {*found, *row} - unsure:
                    assert says(found.get(name), row.get(name)), (name, found, written)


def avro_record(registry, topic, fields, value, **more):
    """Register a version, and return its text and a record that fastavro has encoded."""
    listed = [{"name": name, "type": kind} for name, kind in fields.items()]
    schema = {"type": "record", "name": "R", "fields": listed} | more
    number = registry.register(f"{topic}-value", Schema(json.dumps(schema), "AVRO"))
    fastavro.schemaless_writer(out := io.BytesIO(), fastavro.parse_schema(schema), value)
    return json.dumps(schema), header(number) + out.getvalue()


@pytest.mark.release
@pytest.mark.slow
def test_no_change_of_an_avro_type_changes_a_value(broker, url, session):
    registry, read = RegistryClient(url), 0
    for pair in permutations(AVRO, 2):
        topic = next(_topics)
        (_, old), (text, new) = (avro_record(registry, topic, {"f": k}, {"f": v}) for k, v in pair)
        send(broker, topic, [old, new])
        found = rows(session, f"select f from {topic}")
        assert all(says(row["f"], v) for row, (_, v) in zip(found, pair, strict=True)), pair
        try:
            value = Avro(registry, text).deserialize(old, Context(topic, "value"))["f"]
        except fastavro.read.SchemaResolutionError:
            continue
        # A consumer gets its own type: a float that may be rounded, or the enum's default.
        written, (wanted, _) = pair[0][1], pair[1]
        if wanted in ("float", "double"):
            written = float(written)
        assert str(value) == ("OTHER" if "symbols" in wanted else str(written)), pair
        read += 1
    assert read == 20


def test_a_query_tells_versions_apart_and_reads_them_as_written(broker, url, session):
    registry, topic = RegistryClient(url), next(_topics)
    millis = {"type": "long", "logicalType": "timestamp-millis"}
    old = avro_record(registry, topic, {"t": "long", "n": "int"}, {"t": 1000, "n": 1})[1]
    new = avro_record(registry, topic, {"t": millis, "n": "int"}, {"t": NOON, "n": 2})[1]
    send(broker, topic, [old, new, {"n": 3}])
    for _ in range(2):  # The second time, the session has kept the columns.
        found = rows(session, f"select n, _schema_version v, _type from {topic} order by n")
        assert [(each["n"], each["v"]) for each in found] == [(1, 1), (2, 2), (3, None)]
    assert "_schema_version" not in rows(session, f"select *, 1 db_schema_version from {topic}")[0]
    sql = f"select t::text t from {topic} where _schema_version = 1"
    result = session.execute(sql)
    assert result.table().to_pylist() == [{"t": "1970-01-01 00:00:01+00"}]
    assert "t of version 2" in result.warnings[0]
    assert "version 1; `--as-written`" in result.warnings[0]
    assert rows(session, sql, as_written=True) == [{"t": "1000"}]
    assert not session.execute(f"select n from {topic}").warnings
    send(broker, own := next(_topics), [{"_schema_version": "mine"}])
    assert rows(session, f"select _schema_version from {own}") == [{"_schema_version": "mine"}]


def test_types_of_one_name_in_two_namespaces_are_not_versions(broker, url, session):
    registry, topic = RegistryClient(url), next(_topics)
    send(broker, topic, [avro_record(registry, topic, {"n": "int"}, {"n": 1}, name="a.R")[1]])
    for name, aliases, expected in (("b.R", [], "a.R"), ("c.S", ["a.R"], "c.S")):
        avro_record(registry, topic, {"n": "int"}, {"n": 1}, name=name, aliases=aliases)
        assert rows(session, f"select _type from {topic}") == [{"_type": expected}]


def protobuf_class(registry, topic, fields):
    """Register a version, and return its class and a function that encodes a record."""
    text = f'syntax = "proto3"; {IMPORTS} message R {{ {fields} }}'
    number = registry.register(f"{topic}-value", Schema(text, "PROTOBUF"))
    kind = message_factory.GetMessageClass(
        protobuf_file(registry, number).message_types_by_name["R"]
    )
    return kind, lambda **value: header(number) + b"\0" + kind(**value).SerializeToString()


@pytest.mark.parametrize(
    ("versions", "value", "expected"),
    [
        (["int32 a = 1; int32 z = 2;", "int64 b = 1; int32 z = 2;"], {"a": 5}, {"b": 5, "z": 0}),
        (["int32 a = 1;", "int32 z = 2;", "int32 b = 1;"], {"a": 5}, {"a": 5, "b": 0}),
        (["int32 a = 1;", "int32 b = 1; int32 a = 2;", "int32 b = 1;"], {"a": 5}, {"a": 5, "b": 0}),
        (["int32 a = 1; int32 b = 2; int32 z = 3;", "int32 c = 1; int32 z = 3; int32 b = 4;"], {"a": 5, "b": 6}, {"c": 5, "b": 6, "z": 0}),
        (["int32 a = 1; int32 b = 2; int32 z = 3;", "int32 a = 2; int32 z = 3;"], {"a": 5, "b": 6}, {"a": 6, "a_1": 5, "z": 0}),
        (["string x = 1; int32 a = 2; int32 z = 3;", "int64 a = 1; int32 c = 2; int32 b = 3;"], {"a": 5, "z": 6}, {"a": 5, "b": 0, "c": 0, "x": "", "z": 6}),
        (["int32 a = 1;", "bool a = 1;"], {"a": 5}, {"a": 5}),
        (["optional int32 a = 1;", "int32 a = 1;"], {}, {"a": None}),
        (["string a = 1;", "bytes a = 1;"], {"a": "tea"}, {"a": "tea"}),
        (["bytes a = 1;", "string a = 1;"], {"a": b"tea"}, {"a": "tea"}),
        (["bytes a = 1;", "string a = 1;"], {"a": b"\xff"}, {"a": b64encode(b"\xff").decode()}),
        ([f"enum E {{ N = 0; {n} = 1; }} E a = 1;" for n in ("HELD", "PAID")], {"a": 1}, {"a": "HELD"}),
    ],
)  # fmt: skip
def test_a_protobuf_number_counts_only_for_a_rename(
    broker, url, session, versions, value, expected
):
    registry, topic = RegistryClient(url), next(_topics)
    (_, encode), *_ = [protobuf_class(registry, topic, each) for each in versions]
    send(broker, topic, [encode(**value)])
    result = session.execute(f"select columns('^[a-z]') from {topic}")
    assert (result.table().to_pylist(), result.warnings) == ([expected], [])


@pytest.mark.parametrize(
    "later", ["double a = 3; int32 b = 1;", "int32 b = 1 [deprecated = true]; int32 a = 3;"]
)
def test_a_replaced_protobuf_field_is_read_as_consumers_read_it(broker, url, session, later):
    registry, topic = RegistryClient(url), next(_topics)
    send(broker, topic, [protobuf_class(registry, topic, "int32 a = 1; bool z = 2;")[1](a=5)])
    protobuf_class(registry, topic, f"{later} bool z = 2;")
    result = session.execute(f"select a, b from {topic}")
    assert result.table().to_pylist() == [{"a": 0, "b": 5}]
    assert "a of version 2 is taken for a new field; b has the values" in result.warnings[0]
    assert rows(session, f"select a from {topic}", as_written=True) == [{"a": 5}]


def test_a_protobuf_consumer_reads_a_replaced_field_by_its_number(url):
    registry, context = RegistryClient(url), Context(topic := next(_topics), "value")
    (before, old), (after, new) = (
        protobuf_class(registry, topic, each)
        for each in ("int32 a = 1;", "int32 old_a = 1 [deprecated = true]; int32 a = 2;")
    )
    assert Protobuf(registry, after).deserialize(old(a=5), context) == after(old_a=5)
    assert Protobuf(registry, before).deserialize(new(old_a=5, a=500), context).a == 5


@pytest.mark.parametrize("kind", ["object", "any values", "lists", "avro", "protobuf"])
def test_what_a_schema_leaves_open_is_typed_as_without_one(broker, url, session, kind):
    registry, topic, plain = RegistryClient(url), next(_topics), next(_topics)
    values = [{"page": "/a", "ms": n, "tags": ["x", "y"]} for n in (9, 120)]
    if kind == "avro":
        union = {"type": "map", "values": ["string", "long", {"type": "array", "items": "string"}]}
        stored = [avro_record(registry, topic, {"p": union}, {"p": each})[1] for each in values]
    elif kind == "protobuf":
        values = [each | {"ms": each["ms"] + 0.5} for each in values]
        encode = protobuf_class(registry, topic, "map<string, google.protobuf.Value> p = 1;")[1]
        tags = {"list_value": {"values": [{"string_value": each} for each in "xy"]}}
        fixed = {"page": {"string_value": "/a"}, "tags": tags}
        stored = [encode(p=fixed | {"ms": {"number_value": each["ms"]}}) for each in values]
    else:
        values = [{"ms": [9, 120], "tags": ["x"]}] if kind == "lists" else values
        inner = {"object": None, "any values": True, "lists": {"type": "array"}}[kind]
        node = {"type": "object"} | ({"additionalProperties": inner} if inner else {})
        text = json.dumps({"properties": {"p": node}})
        head = header(registry.register(f"{topic}-value", Schema(text, "JSON")))
        stored = [head + json.dumps({"p": each}).encode() for each in values]
    send(broker, topic, stored)
    send(broker, plain, [{"p": each} for each in values])
    sql = "select p, p.tags[1] tag, typeof(p.ms) t, max(p['ms']) over () most from {}"
    assert rows(session, sql.format(topic)) == rows(session, sql.format(plain))
    for key in ("p['coupon']", "p.coupon", "p['a coupon']"):
        result = session.execute(f"select count(*) n from {topic} where {key} is null")
        assert result.table().to_pylist() == [{"n": len(values)}]
        assert "so it is NULL" in result.warnings[0]
    for sql in (f"select p.coupon from {plain}", f"select coupon from {topic}"):
        with pytest.raises(SqlError):
            rows(session, sql)
