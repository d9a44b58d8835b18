"""Schemas evolve over a topic. A long-lived session, a new one and DuckDB on the resolved rows agree.

Avro is resolved by the deserializer, which `test_avro_beside_java.py` compares with Java's library.
Protobuf is resolved by Google's library.
"""

import json
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from random import Random

import duckdb
import pyarrow as pa
import pytest
from google.protobuf import message_factory

from barnabas.connect.schema import Schema as Type
from barnabas.serialization import Avro, Context, Reference, RegistryClient, Schema, header
from barnabas.serialization.registry.any_format import file_descriptor
from barnabas.sql import Session, spool
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.connect.rows import converter
from tests.registry.calls import Calls
from tests.serialization.registry import unchecked_registry
from tests.sql.querying import rows, send
from tests.support.sets import in_release

DAY_MS = 86_400_000
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
INSTANT, LABELS = pa.timestamp("us", "UTC"), pa.map_(pa.string(), pa.int64())
# Each list has the types that a field goes through: its schema, a value, and its type in Arrow.
AVRO = [
    [("int", 7, pa.int64()), ("long", 2**40, pa.int64()), ("double", 0.5, pa.float64())],
    [("long", 3 * DAY_MS, pa.int64()), (MILLIS, 5 * DAY_MS, INSTANT)],
    [(MILLIS, 2 * DAY_MS, INSTANT), ("long", 9, pa.int64())],
    [("int", 4, pa.int64()), ({"type": "int", "logicalType": "date"}, 6, pa.date32())],
    [(MONEY, Decimal("0.10"), pa.decimal128(38, 2))],
    [
        ({"type": "map", "values": "int"}, {"a": 1}, LABELS),
        ({"type": "map", "values": "long"}, {"b": 2}, LABELS),
    ],
    [("string", "tea", pa.string())],
]
PROTOBUF = [
    [("int32", 7, pa.int64()), ("int64", 2**40, pa.int64())],
    [("bool", True, pa.bool_())],
    [("optional double", 0.5, pa.float64())],
    [("map<string, int32>", {"a": 1}, LABELS), ("map<string, int64>", {"b": 2}, LABELS)],
    [("string", "tea", pa.string()), ("repeated string", ["a", "b"], pa.list_(pa.string()))],
    [("google.protobuf.Duration", {"seconds": 90}, pa.duration("us"))],
]
QUERIES = {
    pa.int64(): ["sum({})", "count(*) filter ({} > 5)"],
    pa.float64(): ["sum({})"],
    pa.bool_(): ["count(*) filter (not {})"],
    INSTANT: ["count(*) filter ({} >= '1970-01-04')", "max(date_trunc('day', {}))::text"],
    pa.date32(): ["min({} + 1)"],
    pa.decimal128(38, 2): ["sum({})"],
    LABELS: ["sum({}['a'])", "count({}.b)"],
    pa.string(): ["max({})"],
    pa.list_(pa.string()): ["sum(len({}))"],
    pa.duration("us"): ["epoch(max({}))"],
}


@pytest.fixture(scope="module")
def broker():
    with Broker({"log.retention.ms": -1}) as running:
        yield running


@pytest.fixture(scope="module")
def url():
    with unchecked_registry() as registry:
        yield registry.url


def opened(broker, url, **options):
    return Session(bootstrap_servers=broker.bootstrap_servers, schema_registry=url, **options)


@pytest.fixture(scope="module")
def session(broker, url):
    with opened(broker, url) as made:
        yield made


class History:
    """A schema whose fields are added, renamed and retyped. A field is [names, steps, step]."""

    def __init__(self, draw, registry, topic, kinds):
        self.draw, self.registry, self.topic, self.kinds = draw, registry, topic, kinds
        self.fields = []

    def evolve(self):
        for field in self.fields:
            field[0] += [f"{field[0][-1]}x"] * (self.draw.random() < 0.3)
            field[2] = min(field[2] + (self.draw.random() < 0.4), len(field[1]) - 1)
        for _ in range(2):
            self.fields.append([[f"f{len(self.fields)}"], self.draw.choice(self.kinds), 0])
        self.now = {names[-1]: steps[step] for names, steps, step in self.fields}
        self.write, self.read = (self._avro if self.kinds is AVRO else self._protobuf)()

    def _avro(self):
        fields = [
            {
                "name": names[-1],
                "aliases": names[:-1],
                "type": ["null", steps[step][0]],
                "default": None,
            }
            for names, steps, step in self.fields
        ]
        for field in fields:
            if field["type"][1] == "string":
                field |= {"type": ["string", "null"], "default": "none"}
        schema = json.dumps({"type": "record", "name": "R", "fields": fields})
        avro, context = Avro(self.registry, schema), Context(self.topic, "value")
        avro.serialize({}, context)
        return lambda value: avro.serialize(value, context), lambda data: avro.deserialize(
            data, context
        )

    def _protobuf(self):
        lines = "".join(
            f"{k[0]} {name} = {at};" for at, (name, k) in enumerate(self.now.items(), 1)
        )
        text = (
            f'syntax = "proto3"; import "google/protobuf/duration.proto"; message R {{ {lines} }}'
        )
        number = self.registry.register(f"{self.topic}-value", Schema(text, "PROTOBUF"))
        file = file_descriptor(self.registry, self.registry.schema(number, "serialized"))
        kind = message_factory.GetMessageClass(file.message_types_by_name["R"])

        def plain(message, field):
            if field.has_presence and not message.HasField(field.name):
                return None
            value = getattr(message, field.name)
            if field.message_type:
                return value.ToTimedelta() if field.has_presence else dict(value)
            return list(value) if field.is_repeated else value

        def read(data):
            message = kind.FromString(data[6:])
            return {each.name: plain(message, each) for each in kind.DESCRIPTOR.fields}

        return lambda value: header(number) + b"\0" + kind(**value).SerializeToString(), read

    def record(self):
        return self.write({n: v for n, (_, v, _) in self.now.items() if self.draw.random() < 0.4})


@pytest.mark.release
@pytest.mark.slow
@pytest.mark.parametrize("kinds", [AVRO, PROTOBUF], ids=["avro", "protobuf"])
@pytest.mark.parametrize("turn", [0, *in_release(*range(1, 12))])
def test_sessions_agree_with_duckdb(broker, url, kinds, turn, seed, monkeypatch):
    monkeypatch.setattr(spool, "_FILE_BYTES", 3_000)
    topic, draw, stored = f"t{len(kinds)}_{turn}", Random(f"{seed}/{turn}"), []
    history, oracle = History(draw, RegistryClient(url), topic, kinds), duckdb.connect()
    oracle.execute("set TimeZone = 'UTC'")
    broker.create_topic(topic, 1)
    with (
        opened(broker, url) as lasting,
        Producer(bootstrap_servers=broker.bootstrap_servers) as producer,
    ):
        for _ in range(4):
            history.evolve()
            for _ in range(draw.choice([0, 3, 12])):  # A version may have no records yet.
                stored.append(history.record())
                producer.send(topic, stored[-1], timestamp_ms=len(stored)).result()
            types = {name: kind for name, (_, _, kind) in history.now.items() if kind}
            resolved = [
                history.read(d) | {"_timestamp": at * 1000} for at, d in enumerate(stored, 1)
            ]
            schema = pa.schema(types | {"_timestamp": INSTANT})
            for _ in range(4):
                names = draw.sample(sorted(types), min(3, len(types)))
                parts = [draw.choice(QUERIES[types[name]]).format(name) for name in names]
                parts += [
                    f"(select typeof(any_value({name})) from {topic})" for name in names[:1]
                ] * draw.randrange(2)
                where = draw.choice(["", f"where _timestamp > epoch_ms({draw.randrange(1, 20)})"])
                sql, last = (
                    f"select count(*), {', '.join(parts)} from {topic} {where}",
                    draw.choice([1, 4, 99]),
                )
                oracle.register(topic, pa.Table.from_pylist(resolved[-last:], schema))
                expected = oracle.execute(sql).fetchall()
                with opened(broker, url, only_used_columns=True, keep_columns=False) as new:
                    for each in (lasting, new):
                        result = each.execute(sql, start=f"-{last}")
                        found = [tuple(c[0].as_py() for c in result.table().columns)]
                        said = [each for each in result.warnings if "--as-written" not in each]
                        assert (found, said) == (expected, []), (sql, last)


def record(name, *fields):
    keys = ("name", "type", "default")
    return {
        "type": "record",
        "name": name,
        "fields": [dict(zip(keys, f, strict=False)) for f in fields],
    }


def write(broker, url, topic, schema, *values, **options):
    avro = Avro(RegistryClient(url), json.dumps(schema), **options)
    send(broker, topic, [avro.serialize(each, Context(topic, "value")) for each in values])


def test_what_the_newest_version_cannot_read_is_kept(broker, url, session):
    write(
        broker, url, "kept", record("R", ("gone", MILLIS), ("id", "string")), {"gone": 0, "id": "a"}
    )
    write(
        broker, url, "kept", record("R", ("id", "long"), ("needed", "int")), {"id": 1, "needed": 2}
    )
    assert rows(session, "select id, needed, year(gone) as y from kept") == [
        {"id": "a", "needed": None, "y": 1970},
        {"id": "1", "needed": 2, "y": None},
    ]
    assert rows(session, "select year(gone) as y from kept", start="-1") == [{"y": None}]


def test_a_change_of_unit_keeps_the_time(broker, url, session):
    def kind(name):
        return {"type": "long", "connect.name": f"io.debezium.time.{name}"}

    old = record("R", ("a", kind("Timestamp")), ("b", {"type": "int", "logicalType": "date"}))
    write(broker, url, "units", old, {"a": DAY_MS, "b": 1})
    write(
        broker,
        url,
        "units",
        record("R", ("a", kind("MicroTimestamp")), ("b", MILLIS)),
        {"a": DAY_MS * 1000, "b": DAY_MS},
    )
    moment = datetime(1970, 1, 2, tzinfo=UTC)
    for until, count in (("1", 1), ("end", 2)):
        found = rows(session, "select a, b from units", until=until)
        assert found == [{"a": moment.replace(tzinfo=None), "b": moment}] * count


def test_a_time_that_python_cannot_hold_loses_no_record(broker, url, session):
    micros = MILLIS | {"logicalType": "timestamp-micros"}
    write(
        broker,
        url,
        "far",
        record("R", ("a", MILLIS), ("b", micros)),
        {"a": 2**63 - 1, "b": 253_402_300_800 * 10**6},
    )
    assert rows(session, "select a::text a, year(b) b from far") == [{"a": "infinity", "b": 10_000}]


@pytest.mark.parametrize("strategy", ["topic", "record", "topic-record", "union"])
def test_a_column_names_each_records_type(broker, url, session, strategy):
    topic, registry = f"several_{strategy.replace('-', '_')}", RegistryClient(url)
    cancel, ship = (record(f"{topic}.{name}", ("id", "long")) for name in ("Cancel", "Ship"))
    later = record(cancel["name"], ("id", "long"), ("why", "string", "late"))
    for kinds, ids in (([cancel, ship], [1, 2]), ([later, ship], [3, 4])):
        for kind, number in zip(kinds, ids, strict=True):
            if strategy != "union":
                write(broker, url, topic, kind, {"id": number}, subject_name_strategy=strategy)
                continue
            references = []
            for each in kinds:
                registry.register(name := each["name"], schema := Schema(json.dumps(each), "AVRO"))
                references.append(Reference(name, name, registry.lookup(name, schema).version))
            union = [each["name"] for each in kinds]
            write(broker, url, topic, union, (kind["name"], {"id": number}), references=references)
    found = [(r["id"], r["why"], r["_type"]) for r in rows(session, f"from {topic}")]
    cancelled, shipped = ("late", cancel["name"]), (None, ship["name"])
    assert found == [(1, *cancelled), (2, *shipped), (3, *cancelled), (4, *shipped)]
    assert "_type" not in rows(session, f"from {topic}", start="-1")[0]
    assert rows(session, f"select why, _type from {topic}", start="-1") == [
        {"why": None, "_type": ship["name"]}
    ]


def test_queries_that_took_a_map_for_a_struct_keep_working(broker, url, session):
    labels = [{"env": "a", "At": "2026-01-01T09:00:00Z"}, {"At": "2026-01-01T21:00:00Z"}]
    write(
        broker,
        url,
        "maps",
        record("R", ("m", {"type": "map", "values": "string"})),
        *({"m": m} for m in labels),
    )
    assert rows(session, "select typeof(m) t from maps limit 1") == [{"t": "MAP(VARCHAR, VARCHAR)"}]
    for part in ("m.*", "unnest(m)", "m.env", "m->>'env' env", "struct_extract(m, 'env') env"):
        assert [r["env"] for r in rows(session, f"select {part} from maps")] == ["a", None]
    assert rows(session, "select _offset o from maps where m.\"At\" > '2026-01-01 18:00'") == [
        {"o": 1}
    ]


def test_a_wide_or_deep_record_is_a_struct(broker, url, session):
    kind, value = (
        record("Wide", *((f"c{n}", "int") for n in range(120))),
        dict.fromkeys((f"c{n}" for n in range(120)), 1),
    )
    for depth in range(7):
        kind, value = record(f"R{depth}", ("x", kind)), {"x": value}
    write(broker, url, "wide", kind, value)
    assert rows(session, f"select sum({'x.' * 7}c119) n from wide") == [{"n": 1}]


def test_protobuf_keeps_removed_and_conflicting_fields(broker, url, session):
    registry, imports = RegistryClient(url), 'import "google/protobuf/duration.proto";'
    old, new = (
        registry.register("proto-value", Schema(f'syntax = "proto3"; {imports} {text}', "PROTOBUF"))
        for text in (
            "message R { int32 gone = 1; int32 id = 2; I i = 3; google.protobuf.Duration d = 4; } message I { int32 a = 1; }",
            "message R { string id = 2; I i = 3; google.protobuf.Duration d = 4; } message I { int32 b = 1; bool c = 2; }",
        )
    )
    send(
        broker,
        "proto",
        [header(old) + b"\0\x08\1\x10\2\x1a\2\x08\3\x22\2\x08\4", header(new) + b"\0\x12\1x"],
    )
    assert rows(session, "select gone, id, i, epoch(d) d from proto") == [
        {"gone": 1, "id": "2", "i": {"b": 3, "c": False}, "d": 4},
        {"gone": None, "id": "x", "i": None, "d": None},
    ]
    assert rows(session, "select rtrim(d, 's') d from proto", until="1") == [{"d": "4"}]


def test_json_schema_gives_old_records_the_newest_types(broker, url, session):
    old, new = (
        RegistryClient(url).register(
            "described-value", Schema(json.dumps({"properties": each}), "JSON")
        )
        for each in (
            {"day": {"type": "string"}, "n": {"type": "integer"}},
            {
                "day": {"type": "string", "format": "date"},
                "n": {"type": "number"},
                "m": {"type": "integer"},
            },
        )
    )
    assert old != new
    send(broker, "described", [header(old) + b'{"day": "2026-01-01", "n": 1}'])
    assert rows(session, "select day, typeof(n) t, m + 1 m from described") == [
        {"day": date(2026, 1, 1), "t": "DOUBLE", "m": None}
    ]


CONVERTERS = ("Json", "Avro", "JsonSchema", "Protobuf")


def enveloped(field, value):
    inner = {"field": "o", "type": "struct", "fields": [{"field": "t"} | field]}
    return {"schema": {"type": "struct", "fields": [inner]}, "payload": {"o": {"t": value}}}


def test_numbers_among_times_of_an_unknown_unit_get_a_warning(broker, session):
    fields = {"type": "int64"}, {"type": "int64", "name": "io.debezium.time.Timestamp"}
    send(broker, "enveloped", [enveloped(each, DAY_MS) for each in fields])
    sql = "from enveloped where o.t > '1970-01-01'"
    assert "holds both" in session.execute(sql).warnings[0]
    assert not session.execute(sql, start="-1").warnings


@pytest.mark.parametrize(
    ("form", "before", "number", "after", "moment"),
    [
        *(
            (form, "int64", 2 * DAY_MS, Type.TIMESTAMP, datetime(1970, 1, 3, tzinfo=UTC))
            for form in CONVERTERS
        ),
        *((form, "int32", 2, Type.DATE, date(1970, 1, 3)) for form in CONVERTERS),
        ("Json", "int32", 2000, Type.TIME, time(0, 0, 2)),
        ("Json", "int64", 20_454 * DAY_MS + 2000, Type.TIME, time(0, 0, 2)),
        ("Avro", "int64", 20_454 * DAY_MS + 2000, Type.DATE, date(2026, 1, 1)),
    ],
)
def test_a_number_that_a_transform_has_made_a_time_is_a_time(
    broker, url, session, form, before, number, after, moment
):
    topic = f"{form}_{before}_{type(moment).__name__}"
    made = converter(f"{form}Converter", Calls(url), connect_meta_data="true")
    for kind, value in ((Type(before), number), (after, moment)):
        schema = Type.struct({"o": Type.struct({"t": kind.as_optional()})})
        send(broker, topic, [made.encode(topic, schema, {"o": {"t": e}}) for e in (value, None)])
    result = session.execute(sql := f"select o.t from {topic} order by _offset")
    assert result.table().to_pylist() == [{"t": moment}, {"t": None}] * 2
    assert "--as-written" in "".join(result.warnings) or form == "Avro"
    assert rows(session, sql, as_written=True)[0] == {"t": str(number)}


def test_a_record_of_a_json_schema_may_have_nan(broker, url, session):
    schema = Schema('{"properties": {"x": {"type": "number"}}}', "JSON")
    head = header(RegistryClient(url).register("nan-value", schema))
    send(broker, "nan", [head + b'{"x": 1}', head + b'{"x": NaN}'])
    assert rows(session, "select count(x) n, min(x) x from nan") == [{"n": 2, "x": 1}]


def test_digits_in_a_string_do_not_become_a_time(broker, session):
    timed = {"type": "int64", "name": "org.apache.kafka.connect.data.Timestamp"}
    values = ({"type": "string"}, "20260101"), ({"type": "int64"}, 5), (timed, 0)
    send(broker, "digits", [enveloped(*each) for each in values])
    assert rows(session, "select o.t from digits limit 2") == [{"t": "20260101"}, {"t": "5"}]


def test_a_time_with_nanoseconds_can_be_used_as_a_time(broker, url, session):
    write(
        broker,
        url,
        "nanos",
        record("R", ("t", MILLIS | {"logicalType": "timestamp-nanos"})),
        {"t": 1},
    )
    assert rows(session, "select t from nanos") == [{"t": "1970-01-01T00:00:00.000000001Z"}]
    result = session.execute("select t + interval 1 day t from nanos")
    assert result.table()["t"][0].as_py() == datetime.fromtimestamp(0, UTC) + timedelta(1)
    assert "cuts them off" in result.warnings[0]


def test_a_change_between_numbers_keeps_the_digits(broker, url, session):
    write(
        broker, url, "reals", record("R", ("f", "float"), ("n", "int")), {"f": 0.1, "n": 2**24 + 1}
    )
    write(broker, url, "reals", record("R", ("f", "double"), ("n", "float")), {"f": 0.1, "n": 1.0})
    assert rows(session, "select n from reals where f = 0.1") == [{"n": 2**24 + 1}, {"n": 1}]


def test_a_map_of_unions_has_numbers_under_some_keys(broker, url, session):
    kind = {"type": "map", "values": ["string", "long"]}
    write(broker, url, "bags", record("R", ("m", kind)), {"m": {"z": "x", "n": 2}})
    assert rows(session, "select sum(m.n) n, max(m.z) z from bags") == [{"n": 2, "z": "x"}]
    assert list(rows(session, "select m.* from bags")[0]) == ["z", "n"]


def test_a_session_notices_that_a_schema_has_joined_the_topics_subject(broker, url, session):
    old = record("Moved", ("a", "int"))
    write(broker, url, "moved", old, {"a": 1}, subject_name_strategy="record")
    assert rows(session, "select a from moved") == [{"a": 1}]
    for schema in (old, record("Moved", ("a", "int"), ("b", "int", 7))):
        RegistryClient(url).register("moved-value", Schema(json.dumps(schema), "AVRO"))
    assert rows(session, "select b from moved") == [{"b": 7}]
