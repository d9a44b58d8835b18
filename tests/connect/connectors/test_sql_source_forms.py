"""The JDBC source under Java's name: its types, tables and queries."""

import json
from datetime import time
from decimal import Decimal

import pytest

from barnabas.connect.testing import SourceHarness
from tests.connect.connectors.sql_checks import sql
from tests.connect.workers import produce, read_topic, unique
from tests.interop.connect.databases import MariaDb, Postgres

pytestmark = pytest.mark.interop

TYPES = {
    "postgres": [
        ("smallint", "1", "int16"),
        ("real", "0.5", "float32"),
        ("numeric(2)", "1", "int8"),
        ("numeric(4)", "1", "int16"),
        ("numeric(18,9)", "123456789.123456789", "float64"),
        ("numeric(19,2)", "1", "bytes"),
        ("money", "-1234.5", "float64"),
        ("timetz", "01:00+02", "int32"),
        ("xml", "<a/>", "string"),
        ("int[]", "{1}", None),
        ("interval", "1 day", None),
    ],
    "mariadb": [
        ("tinyint", "1", "int8"),
        ("tinyint unsigned", "255", "int16"),
        ("int", "1", "int32"),
        ("int unsigned", "1", "int64"),
        ("float", "0.5", "float32"),
        ("decimal(5,2)", "1", "bytes"),
    ],
}


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(scope="module")
def mariadb():
    with MariaDb() as server:
        yield server


def polling(url, **more):
    config = {"connection.url": url, "mode": "bulk", "topic.prefix": "p", "poll.interval.ms": 10**9}
    return SourceHarness("JdbcSource", config | {k.replace("_", "."): v for k, v in more.items()})


def read(url, **more):
    with polling(url, **more) as source:
        return source.read() or [str(error) for _, error in source.reported]


@pytest.mark.parametrize("kind", TYPES)
def test_a_table_and_its_query_have_the_types_of_jdbc(request, kind):
    server, cases = request.getfixturevalue(kind), TYPES[kind]
    url = server.url(server.database())
    columns = ", ".join(f"c{n} {case[0]} {'NOT NULL' * (n % 2)}" for n, case in enumerate(cases))
    sql(url, f"CREATE TABLE t ({columns})", f"INSERT INTO t VALUES {tuple(c[1] for c in cases)}")
    javas = {"numeric_mapping": "best_fit", "output_form": "java"}
    (row,) = read(url, **javas)
    assert [each.schema.type for each in row.value_schema.fields] == [c[2] for c in cases if c[2]]
    (same,) = read(url, query="SELECT * FROM t WHERE 'a' LIKE '%'", **javas)
    assert (same.value, same.value_schema.fields) == (row.value, row.value_schema.fields)
    (outer,) = read(url, query="SELECT b.c1 FROM t a LEFT JOIN t b ON false")
    assert outer.value == {"c1": None}


def test_types_that_jdbc_lacks_are_optional_text(postgres):
    url = postgres.url(postgres.database())
    sql(url, "CREATE TABLE t (tags int[] NOT NULL, span interval)")
    sql(url, "INSERT INTO t VALUES ('{1}', '1 day')")
    (row,) = read(url)
    assert row.value == read(url, output_form="barnabas")[0].value
    assert [each.schema.optional for each in row.value_schema.fields] == [True, True]


def test_a_refused_number_names_the_setting_that_sends_it(postgres):
    url = postgres.url(postgres.database())
    third = {"query": "SELECT round(2 / 3::numeric(200,150), 130) n"}
    assert "numeric.unbounded.scale" in read(url, **third)[0]
    assert read(url, numeric_unbounded_scale=2, **third)[0].value == {"n": Decimal("0.67")}
    third |= {"numeric_mapping": "best_fit"}
    assert "output.form=java" in read(url, output_form="barnabas", **third)[0]
    assert "output.form=java" in read(url, **third)[0]
    assert read(url, output_form="java", **third)[0].value == {"n": 2 / 3}
    money = "SELECT 12345678901234567.89::money n"
    assert "output.form=barnabas" in read(url, query=money)[0]
    assert read(url, query=money, output_form="java")[0].value == {"n": 12345678901234567.89}
    nan = "SELECT 'NaN'::numeric n"
    assert "numeric.mapping=string" in read(url, query=nan)[0]
    assert read(url, query=nan, numeric_mapping="string")[0].value == {"n": "NaN"}


def test_tables_are_chosen_as_jdbc_lists_them(postgres):
    url = postgres.url(postgres.database())
    sql(url, "CREATE SCHEMA sales", "CREATE TABLE sales.s AS SELECT 1 m")
    sql(
        url, "CREATE TABLE r (n int) PARTITION BY LIST (n)", "CREATE TABLE c PARTITION OF r DEFAULT"
    )
    sql(url, "INSERT INTO r VALUES (2)", "CREATE MATERIALIZED VIEW v AS TABLE r")
    mapped = {"mode": "incrementing", "incrementing_column_mapping": r".*sales\..*:m,.*:n"}
    for more, tables in (
        ({}, "cs"),
        ({"output_form": "barnabas"}, "cr"),
        ({"table_whitelist": "s,r"}, "rs"),
        ({"schema_pattern": "sal%"}, "s"),
        ({"table_types": "PARTITIONED TABLE,MATERIALIZED VIEW"}, "rv"),
        ({"validate_non_null": False, "incrementing_initial": 1, **mapped}, "c"),
    ):
        assert "".join(record.topic[1:] for record in read(url, **more)) == tables


@pytest.mark.parametrize("kind", [*TYPES, "sqlite"])
def test_a_query_picks_up_a_column_added_while_polling(request, kind, tmp_path):
    server = None if kind == "sqlite" else request.getfixturevalue(kind)
    url = server.url(server.database()) if server else f"jdbc:sqlite:{tmp_path}/db"
    sql(url, "CREATE TABLE t (id int)", "INSERT INTO t VALUES (1)")
    mode = {"mode": "incrementing", "incrementing_column_name": "o.id", "poll_interval_ms": 0}
    with polling(url, query="SELECT o.* FROM t o", **mode) as source:
        source.read()
        sql(url, "ALTER TABLE t ADD note text", "INSERT INTO t VALUES (2, 'a')")
        assert [record.value for record in source.read()] == [{"id": 2, "note": "a"}]


def test_a_mysql_database_is_a_catalog_and_not_a_schema(mariadb):
    own, other = mariadb.database(), mariadb.database()
    for n, database in enumerate((own, other)):
        sql(mariadb.url(database), f"CREATE TABLE t AS SELECT {n} AS n")

    def numbers(**more):
        return [record.value["n"] for record in read(mariadb.url(own), table_whitelist="t", **more)]

    assert numbers(schema_pattern="missing") == numbers(schema_pattern=other) == [0]
    assert numbers(catalog_pattern=other) == [1]
    assert numbers(schema_pattern=other, output_form="barnabas") == [1]


@pytest.mark.parametrize(
    ("kind", "bits"), [("postgres", [True, 101, b"0000000011"]), ("mariadb", [1, 5, 3])]
)
def test_bits_and_times_are_what_the_jdbc_drivers_read(request, kind, bits):
    """The values are those of pgJDBC 42.7.7 and Connector/J 9.1.0."""
    server = request.getfixturevalue(kind)
    url = server.url(server.database())
    sql(url, "CREATE TABLE t (a bit(1), b bit(3), c bit(10), d time)")
    sql(url, "INSERT INTO t VALUES (b'1', b'101', b'0000000011', '22:00')")
    for more in ({}, {"query": "SELECT * FROM t"}):
        (row,) = read(url, db_timezone="Asia/Tokyo", **more)
        assert repr(list(row.value.values())) == repr([*bits, time(13)])
    assert read(url, db_timezone="Asia/Tokyo", output_form="barnabas")[0].value["d"] == time(22)
    sql(url, "DROP TABLE t", "CREATE TABLE t (a bit(8), b bit(9))")
    sql(url, "INSERT INTO t VALUES (b'11001000', b'100000000')")
    assert "output.form=barnabas" in read(url)[0]
    assert read(url, output_form="barnabas")[0].value["a"] in (200, "11001000")
    if kind == "mariadb":
        assert read(url, query="SELECT a FROM t")[0].value == {"a": -56}


def test_a_computed_number_has_one_scale_unless_it_needs_more(postgres):
    numbers = ["1", "1.5", "0." + "0" * 30, "1e-25"]
    query = f"SELECT unnest(ARRAY[{', '.join(numbers)}]) n"
    rows = read(
        postgres.url(postgres.database()), query=query, output_form="barnabas", batch_max_rows=1
    )
    assert [row.value["n"] for row in rows] == list(map(Decimal, numbers))
    assert [row.value_schema.by_name["n"].parameters["scale"] for row in rows] == ["20"] * 3 + [
        "25"
    ]


@pytest.mark.parametrize(("earlier", "scale"), [(0, "20"), (1, "1")])
def test_a_query_keeps_its_scale_across_restarts(postgres, standalone, address, earlier, scale):
    config = {"connector.class": "SqlSource", "connection.url": postgres.url(postgres.database())}
    config |= {"mode": "bulk", "query": "SELECT 1.5 n", "topic.prefix": (topic := unique("t"))}
    config |= {"value.converter": "JsonConverter", "value.converter.schemas.enable": "true"}
    if earlier:
        produce(address, topic, [b"from an earlier release"])
    for run in (1, 2):
        with standalone() as worker:
            worker.create("c", config | {"poll.interval.ms": 10**9})
            last = json.loads(read_topic(address, topic, earlier + run)[-1].value)
        assert last["schema"]["fields"][0]["parameters"]["scale"] == scale
