"""Each refusal of a value names a setting, and with that setting the row is stored."""

import random
import re
from datetime import UTC, datetime, time
from decimal import Decimal
from itertools import product

import duckdb
import pyarrow.parquet as pq
import pytest

from barnabas.connect import ConnectError, Record, Schema
from barnabas.connect.change_events import UNAVAILABLE
from barnabas.connect.runtime.form_migration import traced_form
from barnabas.connect.testing import SinkHarness
from tests.connect.connectors.sql_checks import AUTO, UPSERT, sql
from tests.connect.connectors.stored_objects import objects, store
from tests.connect.connectors.targets import DuckDbTarget, SqlTarget
from tests.interop.connect.databases import MariaDb, Postgres

LOSSY = {"output.form": "java"}
CONFLUENT = "io.confluent.connect.jdbc.JdbcSinkConnector"
SERVERS = [pytest.param(name, marks=pytest.mark.interop) for name in ("postgres", "mariadb")]
COLUMNS = ["smallint", "decimal(5,2)", "float4", "boolean", "varchar(3)", "date", "time", "uuid"]
VALUES = [
    *(None, 1.1 * 3, 10**30 + 1, -1e300, float("nan"), "007", "yes", "a\0bcd", "\ud800", True),
    *({"a": 1}, b"\xff", "2024-02-29T01:02:03.123456789Z", "infinity", "25:00", 1_700_000_000_123),
]


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(scope="module")
def mariadb():
    with MariaDb() as server:
        yield server


@pytest.fixture
def target(request, tmp_path):
    if request.param == "duckdb":
        return DuckDbTarget(tmp_path)
    if request.param == "sqlite":
        return SqlTarget(f"jdbc:sqlite:{tmp_path}/test.db")
    server = request.getfixturevalue(request.param)
    return SqlTarget(server.url(server.database()))


def on(*names):
    return pytest.mark.parametrize("target", names, indirect=True)


def create(target, *statements):
    if isinstance(target, SqlTarget):
        sql(target.url, *statements)
    else:
        with duckdb.connect(target.path) as db:
            db.execute(";".join(statements))


def follow_advice(make, records, most=1):
    """Run a sink again with the setting that its refusal names last. Returns those settings."""
    more = {}
    for attempt in range(most + 1):
        with make(more | {"name": f"try-{attempt}"}) as sink:
            sink.put(records)
            sink.commit()
        if not sink.reported:
            return more
        records, text = [r for r, _ in sink.reported], str(sink.reported[0][1])
        named = re.findall(r"set ([a-z.]+)=([\w:,]+)", text)
        assert named, text
        more |= named[-1:]
    raise AssertionError(text)


@pytest.mark.slow
@on("sqlite", "duckdb", *SERVERS)
@pytest.mark.parametrize("count", [2, pytest.param(16, marks=pytest.mark.release)])
def test_the_advised_setting_stores_any_value_in_any_column(target, seed, count):
    """Each value has a field and a table of its own, so that it gets only its own advice."""
    kinds = [kind + null for kind in COLUMNS for null in ("", " NOT NULL")]
    cases = list(enumerate(product(random.Random(seed).sample(kinds, count), VALUES)))
    create(target, *(f"CREATE TABLE t{n} (id int, v{n} {kind})" for n, (kind, _) in cases))
    with target.sink("${topic}", {}) as first:
        first.put(Record(f"t{n}", {"id": 1, f"v{n}": value}) for n, (_, value) in cases)
        first.commit()
    advice = re.findall(r"adjustments=(\S+)", " ".join(str(error) for _, error in first.reported))
    with target.sink("${topic}", {"name": "again", "value.adjustments": advice}) as second:
        second.put(record for record, _ in first.reported)
        second.commit()
    assert not [(cases[int(record.topic[1:])], error) for record, error in second.reported]
    union = " UNION ALL ".join(f"SELECT id FROM t{n}" for n, _ in cases)
    create(target, f"CREATE VIEW stored_rows AS {union}")
    assert len(target.rows("stored_rows")) == len(cases)


@on(*SERVERS)
def test_rounding_gives_what_the_database_stores_for_other_clients(target, seed):
    chance, stamp = random.Random(seed), "timestamp" if "postgres" in target.url else "datetime"
    columns = f"n int, price decimal(9,2), at {stamp}(2), day date"
    create(target, *(f"CREATE TABLE {name} ({columns})" for name in ("ours", "theirs")))
    rows = [
        (
            number := chance.randint(-9999, 9999) / 8,
            number,
            at := f"2024-02-29 01:02:59.{chance.randrange(200) * 5:03}",
            at,
        )
        for _ in range(100)
    ]
    sql(target.url, f"INSERT INTO theirs VALUES {', '.join(map(str, rows))}")
    with SinkHarness(CONFLUENT, {"connection.url": target.url, "topics": "ours"} | LOSSY) as sink:
        sink.put(dict(zip(("n", "price", "at", "day"), row, strict=True)) for row in rows)
    assert target.rows("ours") == target.rows("theirs")


@pytest.mark.slow
@on("duckdb")
@pytest.mark.parametrize(
    ("column", "value", "advice", "stored"),
    [
        ("decimal(10,2)", 1.1 * 3, "v:round", "3.30"),
        ("timestamp", 1_700_000_000_123, "v:convert", "2023-11-14 22:13:20.123"),
        ("struct(a int)", {"a": 1, "b": 2}, "v:cut", "{'a': 1}"),
        ("tinyint", 300, "v:clamp", "127"),
        ("date", 1_700_000_000_123, "v:null", None),
        ("int NOT NULL DEFAULT 7", None, "v:default", "7"),
    ],
)
def test_the_mildest_adjustment_is_advised(target, column, value, advice, stored):
    create(target, f"CREATE TABLE t (v {column}, id int)")
    more = follow_advice(lambda more: target.sink("t", more), [{"id": 1, "v": value}])
    assert (more["value.adjustments"], target.rows("t")[0]["v"]) == (advice, stored)


@on("duckdb")
def test_a_key_is_not_rounded_onto_another_row(target):
    create(target, "CREATE TABLE t (id int, n int)")
    with target.sink("t", UPSERT | {"value.adjustments": "round"}) as sink:
        sink.put(Record("test", {"n": n * 10.01}, {"id": n}) for n in (1, 1.2))
        sink.commit()
    assert (target.rows("t"), len(sink.reported)) == ([{"id": "1", "n": "10"}], 1)


@on(*SERVERS)
def test_a_row_may_come_before_the_row_that_it_refers_to(target):
    create(
        target,
        "CREATE TABLE t (id int PRIMARY KEY, boss int, FOREIGN KEY (boss) REFERENCES t (id))",
    )
    more = follow_advice(lambda more: target.sink("t", more), [{"id": 1, "boss": 2}])
    assert (more, target.rows("t")) == ({"foreign.keys.check": "false"}, [{"id": "1", "boss": "2"}])


@on(SERVERS[0])
def test_the_grant_for_suspending_foreign_keys_is_named(target):
    create(target, "CREATE USER copier")
    sink = target.sink("t", {"foreign.keys.check": False, "connection.user": "copier"})
    with pytest.raises(ConnectError) as caught:
        sink.__enter__()
    create(target, re.search("GRANT .* TO", str(caught.value))[0] + " copier")
    with sink:
        assert sink.task._db.query("SHOW session_replication_role") == [("replica",)]


@on("duckdb")
def test_duckdb_upserts_a_row_that_others_refer_to(target):
    create(
        target,
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)",
        "CREATE TABLE child (id int REFERENCES t); INSERT INTO child VALUES (1)",
    )
    with target.sink("t", UPSERT) as sink:
        sink.put(Record("test", {"n": 5}, {"id": n}) for n in (1, 2))
        sink.commit()
    assert target.rows("t") == [{"id": "1", "n": "5"}, {"id": "2", "n": "5"}]


@on("sqlite", *SERVERS)
def test_an_upsert_keeps_a_required_column_that_the_record_lacks(target):
    create(target, "CREATE TABLE t (id int PRIMARY KEY, name text NOT NULL, n int)")
    with target.sink("t", UPSERT) as sink:
        sink.put(Record("test", value, {"id": 1}) for value in ({"name": "a"}, {"n": 2}))
    assert target.rows("t") == [{"id": "1", "name": "a", "n": "2"}]


def test_a_parquet_column_takes_the_advised_type(tmp_path):
    rows = [{"userId": 1, "n": 1}, {"userId": 2**60 + 1, "n": 2**60 + 1}]
    more = follow_advice(
        lambda more: store(tmp_path, format_class="Parquet", flush_size=1, **more), rows
    )
    found = [pq.ParquetFile(each).read().to_pylist()[0] for each in objects(tmp_path).values()]
    assert (more, sorted(found, key=lambda row: row["n"])) == (
        {"parquet.column.types": "n:int64"},
        rows,
    )


@on(SERVERS[0])
@pytest.mark.parametrize(
    ("form", "table"), [("java", "sales.orders"), ("barnabas", '"sales.orders"')]
)
def test_the_output_form_is_detected_from_the_table_of_a_dotted_topic(target, form, table):
    create(target, "CREATE SCHEMA sales")
    config = AUTO | {"connection.url": target.url, "topics": "sales.orders", "output.form": form}
    with SinkHarness(CONFLUENT, config) as sink:
        assert traced_form(type(sink.task), sink.task.config, sink.task.context, ()) is None
        sink.put([{"id": 1}])
        assert traced_form(type(sink.task), sink.task.config, sink.task.context, ()) == form
    assert target.rows(table) == [{"id": "1"}]


@on("sqlite", *SERVERS)
def test_confluents_sink_knows_only_connects_types_and_writes_defaults(target):
    fields = {
        "day": Schema("int32", name="io.debezium.time.Date"),
        "id": Schema.INT32,
        "at": Schema.TIMESTAMP,
        "price": Schema.decimal(2),
        "note": Schema("string", optional=True, default="it's 5%"),
    }
    row = {
        "day": 3,
        "id": 1,
        "at": datetime(1970, 1, 1, 0, 0, 2, 125_000, UTC),
        "price": Decimal("1.25"),
    }
    config = AUTO | {"connection.url": target.url, "pk.mode": "record_value", "pk.fields": "id"}
    with SinkHarness(CONFLUENT, config | LOSSY) as sink:
        sink.put([Record("test", row | {"note": None}, None, Schema.struct(fields))])
    at = "2125" if "sqlite" in target.url else "1970-01-01 00:00:02.125"
    assert list(target.rows("test")[0].values()) == ["3", "1", at, "1.25", "it's 5%"]


@on(SERVERS[0])
def test_debeziums_own_types_reach_their_columns(target):
    create(
        target,
        "CREATE EXTENSION hstore",
        "CREATE TABLE t (id int PRIMARY KEY, h hstore, b bit(10), p point, d date)",
    )
    point = Schema.struct(
        dict.fromkeys("xy", Schema.FLOAT64), name="io.debezium.data.geometry.Point"
    )
    schema = Schema.struct(
        {
            "h": Schema.map(Schema.STRING, Schema.STRING),
            "b": Schema("bytes", name="io.debezium.data.Bits", parameters={"length": "10"}),
            "p": point,
            "d": Schema("string", name="io.debezium.time.IsoDate"),
        }
    )
    row = {"h": {'"': None}, "b": b"\3\1", "p": {"x": 1.5, "y": 2.0}, "d": "1969-12-31Z"}
    with target.sink("t", UPSERT) as sink:
        values = (row, row | {"h": {UNAVAILABLE: UNAVAILABLE}})
        sink.put(Record("test", value, {"id": 1}, schema) for value in values)
    assert [*target.rows("t")[0].values()] == [
        "1",
        r'"\""=>NULL',
        "0100000011",
        "(1.5,2)",
        "1969-12-31",
    ]


@on("sqlite")
def test_a_time_of_day_is_moved_to_the_databases_zone_only_if_that_is_chosen(target):
    record = Record("test", {"at": time(20)}, None, Schema.struct({"at": Schema.TIME}))
    config = AUTO | {"connection.url": target.url, "db.timezone": "Asia/Tokyo"}
    with SinkHarness(CONFLUENT, config) as sink, pytest.raises(ConnectError) as caught:
        sink.put([record])
    for name, choice in re.findall(r"(\S+)=(\w+)", str(caught.value)):
        with SinkHarness(CONFLUENT, config | {name: choice}) as sink:
            sink.put([record])
    assert [int(row["at"]) / 3_600_000 for row in target.rows("test")] == [5, 20]


@pytest.mark.slow
@on("sqlite", "duckdb", *SERVERS)
def test_unique_and_check_violations_advise_a_setting_that_works(target):
    def refusal(row, more):
        with target.sink("t", more | {"name": f"try-{row['id']}-{len(more)}"}) as sink:
            sink.put([row])
            sink.commit()
        return "".join(str(error) for _, error in sink.reported)

    create(target, "CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, n int CHECK (n >= 0))")
    create(target, "INSERT INTO t VALUES (1, 1, 1)")
    repeated, negative = {"id": 2, "u": 1, "n": 2}, {"id": 3, "u": 3, "n": -1}
    advice = dict(re.findall(r"(\w+\.mode)=(\w+)", refusal(repeated, {})))
    assert not refusal(repeated, advice | {"pk.fields": "u"})
    assert "MaskField" in refusal(negative, {})
    mask = {"transforms": "m", "transforms.m.type": "MaskField$Value", "transforms.m.fields": "n"}
    assert not refusal(negative, mask)
    assert sorted((row["id"], row["n"]) for row in target.rows("t")) == [("2", "2"), ("3", "0")]
