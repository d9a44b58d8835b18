"""A record is decoded once and only if it may match, and that changes no answer."""

import json
from random import Random

import duckdb
import pytest
from google.protobuf import any_pb2, duration_pb2, json_format, message_factory, timestamp_pb2
from google.protobuf.wrappers_pb2 import StringValue

from barnabas.client.positions import TimeRange
from barnabas.client.record_formats import RecordDecoder
from barnabas.host.clock import wall_ms
from barnabas.serialization import Avro, Context, RegistryClient, Schema, header
from barnabas.serialization.registry.any_format import AnyFormat
from barnabas.serialization.registry.protobuf_values import Parser
from barnabas.sql import Session, columns, spool
from barnabas.sync import Producer
from barnabas.testing import Broker
from tests.serialization.registry import unchecked_registry
from tests.sql.generated_topics import WRITERS, answers, fill
from tests.sql.querying import forget, rows, send

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def broker():
    with Broker({"log.retention.ms": "-1"}) as running:
        yield running


@pytest.fixture(scope="module")
def url():
    with unchecked_registry() as registry:
        yield registry.url


def opened(broker, url, **options):
    return Session(bootstrap_servers=broker.bootstrap_servers, schema_registry=url, **options)


@pytest.fixture
def session(broker, url):
    with opened(broker, url, only_used_columns=True, external_access=False) as made:
        yield made


def grown(broker, url, session, form, seed, topic):
    """The answers of a session that has also queried the topic before its second schema came."""
    draw = Random(f"{seed}/{topic}")
    writers = WRITERS[form](draw, RegistryClient(url))
    for some in (writers[:1], writers):
        fill(broker.bootstrap_servers, topic, draw, some)
        found = answers(session, topic)
    return found


@pytest.mark.parametrize("form", WRITERS)
def test_answers_are_those_of_one_record_at_a_time(broker, url, session, form, seed, monkeypatch):
    found = grown(broker, url, session, form, seed, form)
    monkeypatch.setattr(RecordDecoder, "groups", lambda *_: ())
    with opened(broker, url, keep_columns=False) as plain:
        assert found == answers(plain, form)


def test_protobuf_values_are_those_of_googles_library(url, seed):
    draw, registry, context = Random(seed), RegistryClient(url), Context("t", "value")
    reader = AnyFormat(registry)
    for write in [WRITERS["protobuf"](draw, registry)[1] for _ in range(12)] * 30:
        head, content = write()
        kind = reader.describe(head, context).message
        expected = json_format.MessageToDict(
            message_factory.GetMessageClass(kind).FromString(content),
            preserving_proto_field_name=True,
            always_print_fields_with_no_presence=True,
        )
        longs = {f.name for f in kind.fields if f.type in (f.TYPE_INT64, f.TYPE_UINT64)}
        expected |= {n: int(expected[n]) for n in longs if isinstance(expected.get(n), str)}
        assert json.dumps(reader.value(head + content, context)) == json.dumps(expected)


@pytest.mark.parametrize(
    ("odd", "shown"),
    [
        (any_pb2.Any(type_url="x/shop.Paid", value=b"\x08\x05"), "CAU="),
        (any_pb2.Any(type_url="x/Event", value=b"\x08\x05"), "'n': 5"),
        (timestamp_pb2.Timestamp(seconds=1_767_225_600_000), "57971-"),
        (duration_pb2.Duration(seconds=1, nanos=-1), "seconds: 1 nanos: -1"),
    ],
)
def test_a_protobuf_value_without_a_json_form_is_kept(broker, url, session, odd, shown):
    kind, data, topic = (
        odd.DESCRIPTOR,
        odd.SerializeToString(),
        f"odd{odd.ByteSize()}{odd.DESCRIPTOR.name}",
    )
    text = f'syntax = "proto3"; import "{kind.file.name}"; message Event {{ int32 n = 1; {kind.full_name} x = 2; }}'
    usual = header(RegistryClient(url).register("odd", Schema(text, "PROTOBUF"))) + b"\0\x08\1"
    send(broker, topic, [usual, usual + bytes([18, len(data)]) + data])
    [row] = rows(session, f"select sum(n) as n, any_value(x)::text as x from {topic}")
    assert row["n"] == 2
    assert shown in row["x"]


def test_usual_keys_and_values_are_not_decoded_one_at_a_time(broker, url, session, monkeypatch):
    fields = [{"name": "a", "type": {"type": "map", "values": ["long", "bytes"]}}]
    avro = Avro(RegistryClient(url), json.dumps({"type": "record", "name": "R", "fields": fields}))
    data = avro.serialize({"a": {"k": 1}}, Context("usual", "value"))
    send(broker, "usual", [data], key=data)
    monkeypatch.delattr(RecordDecoder, "decode")
    assert rows(session, "select a.k, _key from usual") == [{"k": 1, "_key": '{"a":{"k":1}}'}]


def test_a_repeated_query_parses_only_new_records(broker, url, tmp_path, monkeypatch):
    monkeypatch.setattr(spool, "_FILE_BYTES", 150)
    monkeypatch.setattr(columns, "_MAX_SMALL_FILES", 2)
    broker.create_topic("ticks", 2)
    with opened(broker, url, directory=tmp_path) as session:
        for tick in range(8):
            send(broker, "ticks", [{"a": tick, "b": tick}], partition=tick % 2)
            assert rows(session, f"select {'ab'[tick % 2]} as n from ticks") == [
                {"n": n} for n in range(tick + 1)
            ]
            for path in (parsed := list(tmp_path.rglob("[0-9].parquet"))):
                path.write_bytes(b"")
        assert parsed
        assert len(list(tmp_path.rglob("columns-*"))) <= 2


def stamp(broker, topic, times):
    broker.create_topic(topic, 2)
    with Producer(bootstrap_servers=broker.bootstrap_servers) as producer:
        for n, at in enumerate(times):
            value = json.dumps({"n": n} if n else {"n": n, "old": 1}).encode()
            producer.send(topic, value, timestamp_ms=at, partition=n % 2)


BOUNDED = [
    "select n from t where _timestamp >= {x}",
    "select n from t where {x} < _timestamp and n % 2 = 0",
    "select n from t where _timestamp = {x}",
    "select n from t where _timestamp <= {x}",
    "select n from t where _timestamp between {x} and {x} + interval 40 millisecond",
    "select a.n from t a left join t b using (n) where a._timestamp > {x} and b._timestamp > {y}",
    "select n, old from t where _timestamp > {x}",
    "select n from t where _timestamp > {x} or n = 1",
    "select n from t where _timestamp > {x} + to_milliseconds(-n)",
    "select n, (select count(*) from t) from t where _timestamp > {x}",
    "select n, (select count(*) from t where _timestamp > {x}) from t",
    "select b.n from t a asof join t b on a.n > b.n where a._timestamp > {x} and b._timestamp > {x}",
    "select r from (select _timestamp, rank() over (order by n) r from t) where _timestamp > {x}",
]


def test_bounds_on_unordered_timestamps_change_no_row(broker, url, session, seed):
    draw = Random(seed)
    stamp(broker, "t", times := [1000 + n + draw.randint(-30, 30) for n in range(200)])
    with opened(broker, url) as whole, duckdb.connect() as plain:
        plain.execute("set TimeZone = 'UTC'")
        plain.register("t", whole.execute("select n, old, _timestamp from t").table())
        for text in BOUNDED:
            x, y = (f"epoch_ms({each})" for each in draw.sample(times[70:], 2))
            sql = f"{text.format(x=x, y=y)} order by all"
            assert rows(session, sql) == plain.sql(sql).to_arrow_table().to_pylist(), sql
            forget(session, lambda spool: spool.bounds == TimeRange())


def test_a_lower_bound_narrows_the_fetch(broker, session):
    stamp(broker, "recent", [1000] * 300 + [wall_ms()] * 4)
    for bound, count, fetched in [
        ("'2200-01-01'", 0, set()),
        ("now() - interval 2 day", 4, {4}),
        ("now() - interval 1 day", 4, set()),
    ]:
        totals = set()
        sql = f"select count(n) as n from recent where _timestamp > {bound}"
        assert rows(session, sql, progress=lambda *told, to=totals: to.add(told[2])) == [
            {"n": count}
        ]
        assert totals == fetched


@pytest.mark.parametrize("damaged", [[], [b"\x0a\x05cut"]])
def test_protobuf_records_that_are_parsed_together_keep_their_bounds(url, monkeypatch, damaged):
    registry, texts = RegistryClient(url), ["x" * size for size in (0, 125, 126, 16_380, 16_381)]
    text = 'syntax = "proto3"; package a.b; message Note { string value = 1; }'
    head = header(registry.register("notes", Schema(text, "PROTOBUF"))) + b"\0"
    column = [*(StringValue(value=each).SerializeToString() for each in texts), *damaged, b""]
    if not damaged:
        monkeypatch.delattr(Parser, "__call__")
    given = [head + each for each in column], [()] * len(column), Context("t", "value")
    (group,) = AnyFormat(registry).groups(*given, lambda _: None)
    assert group.values == [{"value": each} for each in [*texts, ""]]
    assert [*group.indexes] == [0, 1, 2, 3, 4, len(column) - 1]
