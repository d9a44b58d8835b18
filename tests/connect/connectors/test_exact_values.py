"""From PostgreSQL into each sink: the target equals the source, or the row is a bad record.

PostgreSQL is the judge. It reads the target's text of each value as the source column's type.
"""

import json
import random
import re
import sys
from contextlib import closing

import duckdb
import psycopg2
import pytest

from barnabas.connect import ConnectError, Record, Schema
from barnabas.connect.temporal import Timestamp
from barnabas.connect.testing import SinkHarness, SourceHarness
from tests.connect.connectors.sql_checks import UPSERT, sql
from tests.connect.connectors.targets import (
    DuckDbTarget,
    SqlTarget,
    as_postgres_reads,
    batch_cuts_change_nothing,
    duckdb_rows,
    put_in_random_cuts,
)
from tests.connect.round_trips import PLAIN, through_kafka
from tests.interop import outside
from tests.interop.connect.databases import MariaDb, Postgres
from tests.interop.kafka import HOST
from tests.support.sets import in_release
from tests.support.waiting import eventually

pytestmark = [pytest.mark.interop, pytest.mark.filterwarnings("ignore")]
UNWRAP = {"transforms": "u", "transforms.u.type": "io.debezium.transforms.ExtractNewRecordState"}
LARGE = random.Random(1).randbytes(6000).hex()
VALUES = {
    "smallint": ["-32768", "32767"],
    "bigint": ["-9223372036854775808", "9007199254740993"],
    "boolean": ["t", "f"],
    "real": ["0.1", "3.4e38"],
    "double precision": ["0.30000000000000004", "5e-324", "1e308"],
    "numeric(30,2)": ["-1234567890123456789012345678.90", "0"],
    "numeric": ["1.25", "100", "1234567890123456789.123456789", "0.000000000001"],
    "text": ["", "007", "'\"\\%s ö😀", LARGE],
    "bytea": ["\\x", "\\x00ff27"],
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
    "jsonb": ['{"wei": 1234567890123456789.123456789}', '"text"', "null"],
    "date": ["1969-12-31", "0001-01-01", "9999-12-31"],
    "time": ["00:00", "23:59:59.999999"],
    "timestamp": ["2024-10-27 02:30:00.000001", "1000-01-01"],
    "timestamptz": ["2024-02-29 01:02:03.25+02"],
    "interval": ["1 year 2 mons -3 days 04:05:06.7", "90 minutes"],
    "inet": ["10.0.0.1", "::1/64"],
    "mood": ["ok"],
    "text[]": ['{"a,\\"b\\\\",NULL,"NULL",""}', "{}"],
    "numeric[]": ["{1.25,NULL}"],
    "date[]": ["{2020-01-01}"],
    "uuid[]": ["{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}"],
    "mood[]": ["{ok}"],
}
BEYOND = {
    "double precision": ["NaN", "-Infinity"],
    "date": ["infinity", "-infinity", "0044-03-15 BC", "10000-01-01"],
    "time": ["24:00"],
    "timestamp": ["infinity", "0001-12-31 23:00 BC"],
    "timestamptz": ["-infinity", "0001-01-01 00:00+01", "20000-01-01 00:00+00"],
    "date[]": ["{infinity}"],
}
"""Values that MariaDB, Iceberg or dlt has no form for."""


class IcebergTarget:
    def __init__(self, folder):
        self.config = {
            "iceberg.catalog.uri": f"sqlite:///{folder}/catalog.db",
            "iceberg.catalog.warehouse": str(folder / "warehouse"),
        }

    def sink(self, table, more, name="IcebergSink"):
        return SinkHarness(name, self.config | {"table.name.format": table} | more)

    def catalog(self):
        from pyiceberg.catalog import load_catalog

        uri, warehouse = self.config.values()
        return load_catalog("iceberg", uri=uri, warehouse=f"file://{warehouse}")

    def rows(self, table):
        with self.catalog() as catalog, duckdb.connect() as db:
            db.register("found", catalog.load_table(("default", table)).scan().to_arrow())
            return duckdb_rows(db, "found")


class DltTarget(DuckDbTarget):
    def sink(self, table, more):
        config = {"destination": "duckdb", "destination.credentials": self.path}
        return SinkHarness("DltSink", config | {"table.name.format": table} | more)

    def rows(self, table):
        return super().rows(f"kafka.{table}")


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(scope="module")
def mariadb():
    with MariaDb() as server:
        yield server


@pytest.fixture
def target_of(request, tmp_path, monkeypatch):
    def make(kind):
        if kind in ("postgres", "mariadb"):
            server = request.getfixturevalue(kind)
            return SqlTarget(server.url(server.database()))
        if kind in ("iceberg", "dlt"):
            monkeypatch.setattr(sys, "path", [*sys.path, str(outside.HEAVY_EXTRAS.need())])
            monkeypatch.setenv("DLT_DATA_DIR", str(tmp_path / "dlt"))
        if kind == "sqlite":
            return SqlTarget(f"jdbc:sqlite:{tmp_path}/copy.db")
        return {"duckdb": DuckDbTarget, "iceberg": IcebergTarget, "dlt": DltTarget}[kind](tmp_path)

    return make


class Shop:
    """A table with a column of each type, in random order, and random changes to it."""

    def __init__(self, postgres, chance, kinds):
        self.name, self.chance, self.columns = postgres.database(), chance, {}
        self._connection = psycopg2.connect(
            host=HOST, port=postgres.port, user="postgres", dbname=self.name
        )
        self._connection.autocommit = True
        self.run("SET lock_timeout = '60s'")
        self.run(
            "SET TimeZone = UTC; CREATE TYPE mood AS ENUM ('ok'); CREATE TABLE t (id int PRIMARY KEY)"
        )
        for kind in chance.sample(kinds, len(kinds)):
            self.add_column(kind)

    def close(self):
        self._connection.close()

    def run(self, statement, *values):
        with self._connection.cursor() as cursor:
            cursor.execute(statement, values or None)
            return cursor.fetchall() if cursor.description else None

    def add_column(self, kind):
        self.columns[name := f"c{len(self.columns)}"] = kind
        self.run(f"ALTER TABLE t ADD {name} {kind}")

    def value(self, kind, odd):
        return self.chance.choice(BEYOND[kind] if odd and kind in BEYOND else [*VALUES[kind], None])

    def insert(self, number, odd=False):
        values = [self.value(kind, odd) for kind in self.columns.values()]
        self.run(
            f"INSERT INTO t VALUES (%s{', %s' * len(values)}) ON CONFLICT DO NOTHING",
            number,
            *values,
        )

    def change(self):
        chance, number = self.chance, self.chance.randrange(12)
        draw, (name, kind) = chance.random(), chance.choice(list(self.columns.items()))
        if draw < 0.4:
            self.insert(number, odd=draw < 0.1)
        elif draw < 0.8:
            self.run(
                f"UPDATE t SET {name} = %s WHERE id = %s", self.value(kind, draw < 0.5), number
            )
        elif draw < 0.93:
            self.run("DELETE FROM t WHERE id = %s", number)
        else:
            self.add_column(kind)

    def differences(self, rows):
        """The columns that differ, by key."""
        rows = {int(row["id"]): row for row in rows}
        present = {number for (number,) in self.run("SELECT id FROM t")}
        found = dict.fromkeys(present ^ rows.keys(), "the whole row")
        for number in present & rows.keys():
            for name, kind in self.columns.items():
                text = rows[number].get(name)
                if text and kind.endswith("[]") and text.startswith("["):
                    text = [
                        x and as_postgres_reads(x)
                        for x in json.loads(text, parse_float=str, parse_int=str)
                    ]
                elif text and re.match("date|timestamp", kind):
                    text = as_postgres_reads(text)
                query = f"SELECT {name} IS NOT DISTINCT FROM %s::{kind}, {name}::text FROM t WHERE id = %s"
                same, expected = self.run(query, text, number)[0]
                if not same:
                    found[number] = (kind, expected and expected[:60], text and text[:60])
        return found


def captured(postgres, shop, steps):
    config = postgres.capture(shop.name, interval_handling_mode="string")
    records = []
    for number in range(4):
        shop.insert(number, odd=number == 3)
    with SourceHarness(config.pop("connector.class"), config) as source:

        def catch_up(number):
            shop.insert(number)
            key = {"id": number}
            eventually(lambda: records.extend(source.poll()) or any(r.key == key for r in records))

        eventually(lambda: records.extend(source.poll()) or len(records) >= 4)
        catch_up(98)  # the snapshot's transaction would hold up ALTER TABLE
        for _ in range(steps):
            shop.change()
        catch_up(99)
        assert source.reported == []
    return records


SINKS = ["postgres", "mariadb", "sqlite", "duckdb", "iceberg", "dlt"]
ROUNDS = [0, *in_release(1)]


@pytest.mark.release
@pytest.mark.parametrize("turn", ROUNDS)
@pytest.mark.parametrize("kind", SINKS)
def test_a_captured_table_arrives_equal_or_is_refused(postgres, target_of, seed, kind, turn):
    chance, target = random.Random(f"{seed} {kind} {turn}"), target_of(kind)
    kinds = [each for each in VALUES if kind != "dlt" or not each.endswith("[]")]
    with closing(Shop(postgres, chance, kinds)) as shop:
        records = captured(postgres, shop, 40)
        with target.sink("t", UPSERT | UNWRAP) as sink:
            put_in_random_cuts(sink, records, chance, 60 if kind in ("iceberg", "dlt") else 9)
        reasons = {record.key["id"]: str(error) for record, error in sink.reported}
        assert {
            n: what for n, what in shop.differences(target.rows("t")).items() if n not in reasons
        } == {}
    assert not reasons or kind in ("mariadb", "iceberg", "dlt")
    allowed = "infinite|not finite|out of range|left out|rounded|can't\\s+hold"
    assert [text for text in reasons.values() if not re.search(allowed, text)] == []


@pytest.mark.parametrize("how", ["captured", "polled"])
def test_a_table_made_with_the_sources_own_statements_is_filled(postgres, seed, how):
    chance = random.Random(seed)
    with (
        closing(Shop(postgres, random.Random(seed), list(VALUES))) as shop,
        closing(Shop(postgres, random.Random(seed), list(VALUES))) as copy,
    ):
        if how == "captured":
            records, config = captured(postgres, shop, 0), UPSERT | UNWRAP
        else:
            for number in range(12):
                shop.insert(number, odd=number % 2)
            array = next(name for name, kind in shop.columns.items() if kind == "text[]")
            shop.run(
                f"UPDATE t SET {array} = (ARRAY['{{{{a}},{{b}}}}', '[0:0]={{c}}'])[id]::text[] WHERE id IN (1, 2)"
            )
            config = {"connection.url": postgres.url(shop.name), "time.precision.mode": "adaptive"}
            with SourceHarness("SqlSource", config | {"mode": "incrementing"}) as source:
                records = source.read()
            config = {"insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id"}
        target = SqlTarget(postgres.url(copy.name))
        with target.sink("t", config) as sink:
            put_in_random_cuts(sink, records, chance, 5)
        assert sink.reported == []
        query = "SELECT t::text FROM t ORDER BY id"
        assert copy.run(query) == shop.run(query)


@pytest.mark.parametrize("kind", SINKS)
def test_polled_microseconds_reach_each_sink_by_default(postgres, target_of, kind):
    target = target_of(kind)
    with closing(Shop(postgres, random.Random(0), [])) as shop:
        for each in ("time", "timestamp", "timestamptz"):
            shop.add_column(each)
        shop.run(
            "INSERT INTO t VALUES (1, '23:59:59.999999', '1969-12-31 23:59:59.999999', "
            "'2024-02-29 01:02:03.000001+02'), (2, '01:02', NULL, '2024-01-01 00:00:00.5+00')"
        )
        config = {"connection.url": postgres.url(shop.name), "mode": "incrementing"}
        with SourceHarness("JdbcSource", config) as source:
            records = through_kafka(source.read())
        with target.sink("t", {}) as sink:
            sink.put(records)
            sink.commit()
        assert sink.reported == []
        assert shop.differences(target.rows("t")) == {}


@pytest.mark.release
@pytest.mark.parametrize("kind", ["postgres", "mariadb", "iceberg"])
def test_batch_boundaries_do_not_change_the_target_table(target_of, seed, kind):
    batch_cuts_change_nothing(target_of(kind), random.Random(seed), 8 if kind == "iceberg" else 40)


@pytest.mark.parametrize(
    ("kind", "column", "good", "bad"),
    [
        ("postgres", "numeric(4,1)[]", [1.5], [[1.55], "{1.55}"]),
        ("postgres", "varchar(2)", "ab", ["ab ", "a\0"]),
        (
            "postgres",
            "timestamp(0)",
            "2024-01-01 00:00:01",
            ["2024-01-01 00:00:00.5", "01/02/2024"],
        ),
        ("postgres", "interval day", "P1D", ["P1DT1H"]),
        ("postgres", "money", 1.25, [1.255]),
        ("postgres", "real", 0.1, [0.123456789]),
        ("mariadb", "decimal(4,1)", 1.5, [1.55, 1000]),
        ("mariadb", "datetime", "0000-00-00 00:00:00", ["2024-01-01 00:00:00.5", "infinity"]),
        ("mariadb", "enum('a','1')", "a", ["A", 2]),
        ("mariadb", "binary(2)", "ab", ["a"]),
        ("mariadb", "year", 2024, [24]),
        ("mariadb", "varchar(2) CHARACTER SET latin1", "é", ["😀"]),
        ("mariadb", "longtext", "a", ["a" * (17 << 20)]),
    ],
)
def test_a_value_that_an_existing_column_cannot_hold_is_a_bad_record(
    target_of, kind, column, good, bad
):
    target = target_of(kind)
    sql(target.url, f"CREATE TABLE t (v {column})")
    with target.sink("t", {}) as sink:
        sink.put({"v": value} for value in (*bad, good))
    assert [record.offset for record, _ in sink.reported] == list(range(len(bad)))
    assert len(target.rows("t")) == 1


def test_a_mariadb_upsert_never_updates_another_row_on_a_unique_conflict(target_of):
    target = target_of("mariadb")
    sql(target.url, "CREATE TABLE t (id int PRIMARY KEY, name varchar(9) UNIQUE)")
    events = [(1, "ann"), (2, "new"), (3, "ann"), (1, "former"), (2, "ann")]
    with target.sink("t", UPSERT) as sink:
        sink.put(Record("test", {"name": name}, {"id": number}) for number, name in events)
    assert [record.offset for record, _ in sink.reported] == [2]
    assert sql(target.url, "SELECT * FROM t ORDER BY id") == [(1, "former"), (2, "ann")]


def test_a_change_that_row_security_skips_is_a_bad_record(target_of):
    target = target_of("postgres")
    sql(
        target.url,
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)",
        "CREATE ROLE tenant LOGIN; GRANT ALL ON t TO tenant",
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY reads ON t FOR SELECT USING (true)",
        "CREATE POLICY deletes ON t FOR DELETE USING (id = 2)",
    )
    config = UPSERT | {"connection.user": "tenant", "insert.mode": "update"}
    with target.sink("t", config) as sink:
        sink.put([Record("test", None, {"id": n}) for n in (1, 2, 3)])
        sink.put([Record("test", {"n": 1}, {"id": n}) for n in (1, 2)])
    assert [record.key["id"] for record, _ in sink.reported] == [1, 1]
    assert sql(target.url, "SELECT * FROM t") == [(1, 0)]


@pytest.mark.parametrize("kind", ["postgres", "duckdb"])
def test_microseconds_reach_a_table_without_a_schema(target_of, kind):
    schema, target = Schema.struct({"t": Schema.TIMESTAMP}), target_of(kind)
    with target.sink("copy", {}) as sink:
        for micros in (1_700_000_000_123_000, 1_700_000_000_123_456):
            record = Record("test", {"t": Timestamp(micros, True).native()}, value_schema=schema)
            sink.put(through_kafka([record], PLAIN))
            sink.commit()
    assert sorted(float(row["t"]) for row in target.rows("copy")) == [
        1700000000123,
        1700000000123.456,
    ]


def test_a_trigger_refuses_one_row_and_a_missing_privilege_stops_the_task(target_of):
    target = target_of("postgres")
    sql(
        target.url,
        "CREATE TABLE t (n int); CREATE ROLE reader LOGIN",
        "CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS "
        "$$ BEGIN IF NEW.n = 2 THEN RAISE EXCEPTION 'no'; END IF; RETURN NEW; END $$",
        "CREATE TRIGGER guard BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION guard()",
    )
    with target.sink("t", {}) as sink:
        sink.put({"n": n} for n in range(4))
    assert sql(target.url, "SELECT n FROM t ORDER BY n") == [(0,), (1,), (3,)]
    with (
        target.sink("t", {"connection.user": "reader"}) as sink,
        pytest.raises(ConnectError, match="lacks the right INSERT"),
    ):
        sink.task.open([("test", 0)])


@pytest.mark.parametrize(
    ("kind", "option"), [("postgres", "ssl=true"), ("mariadb", "sslMode=REQUIRED")]
)
def test_a_url_that_requires_tls_never_connects_in_plaintext(target_of, kind, option):
    sink = SinkHarness(
        "JdbcSink", {"connection.url": f"{target_of(kind).url}&{option}&socketTimeout=900"}
    )
    with pytest.raises(ConnectError, match="support") as raised:
        sink.__enter__()
    assert not sink.task.is_transient(raised.value)


def test_mariadbs_odd_values_are_polled_exactly(target_of):
    source, copy = target_of("mariadb"), target_of("mariadb")
    create = "CREATE TABLE t (id int PRIMARY KEY, a time, b date, c set('x','y'), d bit(3), e float, f timestamp(6) NULL)"
    sql(copy.url, create)
    sql(
        source.url,
        create,
        "INSERT INTO t VALUES (1, '-25:00', '0000-00-00', 'x,y', 5, 1.2345678, now(6))",
    )
    config = {"connection.url": source.url, "mode": "incrementing"}
    with SourceHarness("JdbcSource", config) as refusing:
        assert (refusing.read(), len(refusing.reported)) == ([], 1)
    with (
        SourceHarness("JdbcSource", config | {"time.precision.mode": "isostring"}) as poller,
        copy.sink("t", {}) as sink,
    ):
        sink.put(poller.read())
    query = "SELECT a, b, c, d, e + 0e0, f FROM t"
    assert sql(copy.url, query) == sql(source.url, query)


def test_a_mariadb_offset_in_the_servers_zone_skips_nothing(target_of):
    url = target_of("mariadb").url
    sql(
        url,
        "CREATE TABLE t (at timestamp NOT NULL)",
        "INSERT INTO t VALUES (from_unixtime(1000)), (from_unixtime(1001))",
    )
    source = SourceHarness(
        "JdbcSource", {"connection.url": url, "mode": "timestamp", "timestamp.column.name": "at"}
    )
    source.offsets = [
        ({"protocol": "1", "table": "t"}, {"timestamp": 8_200_000, "timestamp_nanos": 0})
    ]
    sql(url, "SET GLOBAL time_zone = '+02:00'")
    try:
        with source:
            assert [record.value["at"].timestamp() for record in source.read()] == [1001]
    finally:
        sql(url, "SET GLOBAL time_zone = SYSTEM")


@pytest.mark.parametrize("at", ["2024-10-27 02:30", "2024-03-31 02:30"])
def test_a_table_of_another_schema_is_read_once_when_the_clocks_change(target_of, at):
    url = target_of("postgres").url
    sql(
        url,
        "CREATE SCHEMA s; CREATE TABLE s.t (at timestamp NOT NULL)",
        f"INSERT INTO s.t VALUES ('{at}')",
    )
    config = {"connection.url": url, "mode": "timestamp", "timestamp.column.name": "at"}
    config |= {"table.whitelist": "s.t", "db.timezone": "Europe/Berlin"}
    with SourceHarness("JdbcSource", config) as source:
        assert len(source.read()) == 1
        source.commit()
        sql(url, "INSERT INTO s.t SELECT at + '1 minute' FROM s.t")
        source.restart()
        assert len(source.read()) == 1


def test_a_users_iceberg_table_under_javas_class_name(target_of):
    target = target_of("iceberg")
    from pyiceberg import partitioning, schema, transforms, types

    fields = [
        types.NestedField(1, "id", types.UUIDType(), required=True),
        types.NestedField(2, "at", types.TimestamptzType()),
        types.NestedField(3, "n", types.IntegerType()),
    ]
    by_day = partitioning.PartitionField(2, 1000, transforms.DayTransform(), "day")
    with target.catalog() as catalog:
        catalog.create_namespace("default")
        catalog.create_table(
            "default.t", schema.Schema(*fields), partition_spec=partitioning.PartitionSpec(by_day)
        )
    config = {"iceberg.tables": "default.t", "iceberg.tables.upsert-mode-enabled": True}
    config |= {"iceberg.tables.default-id-columns": "id,at", "value.adjustments": "none"}
    row = {"id": VALUES["uuid"][0], "at": "2025-01-31T10:00:00Z", "n": 1}
    with target.sink("unused", config, "org.apache.iceberg.connect.IcebergSinkConnector") as sink:
        for part in (
            [row, row | {"id": "x"}],
            [row | {"n": 2}, row | {"n": 2**31}, row | {"new": 1}],
        ):
            sink.put(part)
            sink.commit()
        assert [record.offset for record, _ in sink.reported] == [1, 3, 4]
        assert target.rows("t") == [row | {"at": "2025-01-31 10:00:00+00", "n": "2"}]
        sink.recreate_topic("test")
        with pytest.raises(ConnectError, match="created again"):
            sink.put([row])


def test_iceberg_adds_a_field_of_a_struct(target_of):
    def record(**after):
        inner = Schema.struct(dict.fromkeys(after, Schema.INT32))
        return Record("test", {"after": after}, None, Schema.struct({"after": inner}))

    with (target := target_of("iceberg")).sink("t", {}) as sink:
        sink.put([record(a=1), record(a=2, b=3)])
        sink.commit()
    assert sorted(row["after"] for row in target.rows("t")) == [
        "{'a': 1, 'b': NULL}",
        "{'a': 2, 'b': 3}",
    ]
